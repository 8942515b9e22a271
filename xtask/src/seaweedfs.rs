//! Installs SeaweedFS, the S3 server of the tests, from conda-forge.

use std::{env, path::PathBuf, process::Command};

use crate::{
    root,
    steps::{answers, step},
};

const PACKAGE: &str = "seaweedfs=4.18";

/// Returns the `weed` program, and installs it below `target` if there is none. If that fails, it
/// prints the command to run, and the tests that need S3 are counted as skipped.
pub(crate) fn ensure() -> Option<PathBuf> {
    if let Some(program) = env::var_os("WEED") {
        return Some(program.into());
    }
    let prefix = root().join("target/tools/seaweedfs");
    let path = env::var_os("PATH").unwrap_or_default();
    let find = || {
        let folders = env::split_paths(&path).chain([prefix.join("bin")]);
        folders.map(|it| it.join("weed")).find(|it| it.is_file())
    };
    let arguments = ["create", "--yes", "--channel", "conda-forge", PACKAGE];
    if find().is_none() && answers("micromamba", &["--version"]) {
        let mut create = Command::new("micromamba");
        create.args(arguments).args(["--quiet", "--prefix"]);
        if let Err(error) = step("installing SeaweedFS", create.arg(&prefix)) {
            println!("{error:#}");
        }
    }
    find().or_else(|| {
        println!(
            "the S3 tests need SeaweedFS; run this once:\n  micromamba {} --prefix {}",
            arguments.join(" "),
            prefix.display()
        );
        None
    })
}
