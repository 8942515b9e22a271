//! Finds the binaries of this workspace.
//!
//! The binary is the one next to the running executable. A test program has Cargo build it first, so that
//! it never runs against a stale binary, unless `CHAT_TESTS_BUILT` says that it is already built.

use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

use anyhow::{Context as _, bail};

/// A binary of this workspace, or `examples/…`, beside the running executable.
///
/// # Errors
/// If cargo cannot build it.
pub fn binary(name: &str) -> anyhow::Result<PathBuf> {
    static BUILT: OnceLock<Result<(), String>> = OnceLock::new();
    let executable = std::env::current_exe().context("the path of this program")?;
    let mut folder = executable.parent().context("a folder of this program")?;
    // Cargo writes a test program to PROFILE/build/PACKAGE/HASH/out.
    let is_test = folder.ends_with("out");
    if is_test {
        folder = folder.ancestors().nth(4).context("the target folder")?;
    }
    let path = folder.join(name);
    let profile = ["release", "dist"]
        .into_iter()
        .find(|profile| folder.ends_with(profile));
    let built = BUILT.get_or_init(|| {
        if !is_test || std::env::var_os("CHAT_TESTS_BUILT").is_some() {
            return Ok(());
        }
        build(profile)
    });
    if let Err(error) = built {
        bail!("{name} cannot be built: {error}");
    }
    if !path.is_file() {
        bail!(
            "there is no {}: run `cargo build` with the same profile first",
            path.display()
        );
    }
    Ok(path)
}

fn build(profile: Option<&str>) -> Result<(), String> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command
        .args([
            "build",
            "--quiet",
            "--locked",
            // Another selection of packages would compile everything once more.
            "--workspace",
            "--bins",
            "--examples",
        ])
        .current_dir(workspace());
    if let Some(profile) = profile {
        command.args(["--profile", profile]);
    }
    let output = command.output().map_err(|error| error.to_string())?;
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

/// The root of this workspace.
#[must_use]
pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the tests stand one below the root")
}
