//! `cargo xtask upgrade`: rolling upgrades and rollbacks between a release and this tree.

use std::{fs, path::PathBuf, process::ExitCode};

use anyhow::Context as _;

use crate::{
    released,
    steps::{cargo, exit_code, step},
};

/// Where the old binary comes from.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The release to upgrade from, which is built from git once. The default is the previous release,
    /// and 156a033 is the oldest one that supports a rolling upgrade.
    #[arg(long, value_name = "COMMIT", default_value = released::PREVIOUS)]
    from: String,
    /// A built chatd to upgrade from.
    #[arg(long, value_name = "FILE", conflicts_with = "from")]
    old: Option<PathBuf>,
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let old = match &arguments.old {
        Some(old) => old.clone(),
        None => released::build(&arguments.from, &["chatd"])?.join("chatd"),
    };
    let old = fs::canonicalize(&old)
        .with_context(|| format!("the old chatd {} cannot be found", old.display()))?;
    let mut test = cargo(&[
        "test",
        "--quiet",
        "--locked",
        "--workspace",
        "--test",
        "system",
    ]);
    test.args([
        "--",
        "bootstrap::upgrade::",
        "--ignored",
        "--nocapture",
        "--test-threads=1",
    ]);
    let succeeded = step("upgrade", test.env("CHAT_TESTS_OLD_CHATD", old))?;
    Ok(exit_code(succeeded))
}
