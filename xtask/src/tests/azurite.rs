//! Installs Azurite, the Azure Blob server of the tests, from npm.

use std::process::Command;

use crate::{
    root,
    steps::{answers, step},
};

const PACKAGE: &str = "azurite@3.38.0";

/// Installs it below `target` if it is missing. If that fails, the test that needs it is counted as skipped.
pub(super) fn ensure() {
    let prefix = root().join("target/tools/azurite");
    if prefix.join("node_modules/.bin/azurite-blob").exists() || !answers("npm", &["--version"]) {
        return;
    }
    let mut install = Command::new("npm");
    install.args(["install", PACKAGE, "--ignore-scripts", "--no-audit"]);
    install.args(["--no-fund", "--loglevel=error", "--prefix"]);
    if let Err(error) = step("installing Azurite", install.arg(prefix)) {
        println!("{error:#}");
    }
}
