//! Runs build steps with the cargo that started this program, in the workspace root, and forwards their
//! output.

use std::{
    path::PathBuf,
    process::{Command, ExitCode, Stdio},
    time::Instant,
};

use anyhow::Context as _;

use crate::root;

/// The cargo that runs this.
pub(crate) fn cargo(arguments: &[&str]) -> Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command
        .args(arguments)
        .current_dir(root())
        .stdin(Stdio::null());
    command
}

/// A test that takes too long for each change, by its own name and that of its program.
pub(crate) fn campaign(program: &str, name: &str) -> Command {
    let mut test = cargo(&["test", "--quiet", "--locked", "--workspace", "--test"]);
    test.args([program, "--", name, "--exact", "--ignored", "--nocapture"]);
    test
}

/// Cargo's target directory.
pub(crate) fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| root().join("target"), |folder| root().join(folder))
}

/// A program of the workspace that was built for release.
pub(crate) fn built(name: &str) -> PathBuf {
    target().join("release").join(name)
}

/// Runs a step, says how long it took, and whether it succeeded.
pub(crate) fn step(name: &str, command: &mut Command) -> anyhow::Result<bool> {
    println!("--- {name}");
    let start = Instant::now();
    let status = command
        .status()
        .with_context(|| format!("{name} does not start"))?;
    let seconds = start.elapsed().as_secs_f32();
    if status.success() {
        println!("--- {name}: ok in {seconds:.0} s");
    } else {
        println!("--- {name}: FAILED after {seconds:.0} s ({status})");
    }
    Ok(status.success())
}

/// Runs a step whose failure ends the command.
pub(crate) fn must_pass(name: &str, command: &mut Command) -> anyhow::Result<()> {
    anyhow::ensure!(step(name, command)?, "the step \"{name}\" failed");
    Ok(())
}

/// The trimmed standard output of a command that must succeed.
pub(crate) fn stdout(command: &mut Command) -> anyhow::Result<String> {
    let output = command
        .output()
        .with_context(|| format!("cannot run {command:?}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{command:?} failed: {errors}");
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

pub(crate) fn exit_code(succeeded: bool) -> ExitCode {
    if succeeded {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Whether a program starts and succeeds.
pub(crate) fn answers(program: &str, arguments: &[&str]) -> bool {
    Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}
