//! Exports and builds earlier releases below the target directory.

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Context as _, Result, ensure};

use crate::{
    root,
    steps::{cargo, must_pass, step, target},
};

/// The commit of the previous release.
pub(crate) const PREVIOUS: &str = "3b3db29e";
/// Its version.
pub(crate) const PREVIOUS_VERSION: &str = "0.1.6";

/// Returns a folder with the sources of a commit.
pub(crate) fn export(commit: &str) -> Result<PathBuf> {
    let folder = target().join("releases").join(commit);
    fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let archive = folder.join("source.tar");
    let mut git = Command::new("git");
    git.current_dir(root())
        .args(["archive", commit, "--output"])
        .arg(&archive);
    ensure!(
        step("export the release", &mut git)?,
        "git lacks commit {commit}: check its name, or run `git fetch --unshallow`"
    );
    // The files get the time of the commit, so exporting them again causes no rebuild.
    let mut tar = Command::new("tar");
    must_pass(
        "unpack it",
        tar.current_dir(&folder).arg("-xf").arg(&archive),
    )?;
    Ok(folder)
}

/// Builds programs of a commit, and returns their folder.
pub(crate) fn build(commit: &str, programs: &[&str]) -> Result<PathBuf> {
    let folder = export(commit)?;
    let mut build = cargo(&["build", "--locked", "--target-dir=target"]);
    build.args(programs.iter().map(|name| format!("--package={name}")));
    must_pass("build the release", build.current_dir(&folder))?;
    Ok(folder.join("target/debug"))
}
