//! `cargo xtask kotlin` and `cargo xtask swift`: test an SDK over the native library against a real chatd.

use std::process::{Command, ExitCode};

use crate::{
    npm, root,
    steps::{cargo, exit_code, must_pass, step, target},
};

/// The tests of the SDK in `client/LANGUAGE`. The library and chatd must be built.
fn tests(language: &str) -> Command {
    let library = format!("debug/libchat_ffi{}", std::env::consts::DLL_SUFFIX);
    let mut command = Command::new(root().join(format!("client/{language}/test.sh")));
    command
        .env("CHAT_FFI_LIBRARY", target().join(library))
        .env("CHATD", target().join("debug/chatd"));
    command
}

pub(crate) fn run(language: &str) -> anyhow::Result<ExitCode> {
    if let Some(missing) = npm::install()? {
        anyhow::bail!("the tests need the TypeScript SDK: {missing}");
    }
    // The examples select the features of `cargo test`, so both share their crates.
    must_pass(
        "build",
        &mut cargo(&[
            "build",
            "--locked",
            "--workspace",
            "--lib",
            "--bin=chatd",
            "--examples",
        ]),
    )?;
    Ok(exit_code(step(language, &mut tests(language))?))
}
