//! Installs the npm packages of `web/`, and builds the commands that run its scripts.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use crate::{root, steps::step};

/// The major version of Node.js that `web/package.json` requires.
const OLDEST_NODE: u32 = 26;

/// Says how to install Node.js and npm, if they are missing or too old.
pub(crate) fn missing() -> Option<String> {
    let has_npm = crate::steps::answers("npm", &["--version"]);
    (!has_npm || node_version().is_none_or(|version| version < OLDEST_NODE)).then(|| {
        format!(
            "Node.js {OLDEST_NODE} or later is needed, with npm: install it, for example with `nvm install {OLDEST_NODE}`"
        )
    })
}

/// Runs `npm ci` unless the installed packages are those of the lock file. If the scripts cannot run
/// here, the result says why and what to do.
///
/// # Errors
/// If the lock file cannot be read, or the installation fails.
pub(crate) fn install() -> anyhow::Result<Option<String>> {
    if let Some(missing) = missing() {
        return Ok(Some(missing));
    }
    let lock = fs::read(root().join("web/package-lock.json"))?;
    let installed = root().join("web/node_modules/.installed-lock.json");
    if fs::read(&installed).is_ok_and(|it| it == lock) {
        return Ok(None);
    }
    let mut install = npm();
    install.args(["ci", "--ignore-scripts", "--loglevel=error"]);
    anyhow::ensure!(
        step("npm ci", &mut install)?,
        "the npm packages cannot be installed: run `npm ci` in web/ to see why"
    );
    fs::write(installed, lock)?;
    Ok(None)
}

/// The command that runs a script of `web/package.json`.
pub(crate) fn script(name: &str) -> Command {
    let mut command = npm();
    command.args(["run", "--silent", name]);
    command
}

/// The command that builds the SDK's package into a folder.
pub(crate) fn pack(folder: &Path) -> Command {
    let mut command = npm();
    command
        .args(["pack", "--silent", "--pack-destination"])
        .arg(folder);
    command
}

fn npm() -> Command {
    let mut command = Command::new("npm");
    command.current_dir(root().join("web")).stdin(Stdio::null());
    command
}

fn node_version() -> Option<u32> {
    let output = Command::new("node").arg("--version").output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    text.strip_prefix('v')?.split_once('.')?.0.parse().ok()
}
