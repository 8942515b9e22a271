//! The command-line tool of chatd: a chat client, and the tool that administers and inspects nodes.
//!
//! Each command has a file under [`commands`]. [`options`] defines the global flags, and [`connect`]
//! opens a session from them. [`output`] prints tables or JSON, and [`failure`] holds error messages,
//! hints and exit codes.

#![deny(clippy::print_stdout, clippy::print_stderr)]

mod commands;
mod connect;
mod device;
mod failure;
mod names;
mod options;
mod output;
mod server_api;

use std::process::ExitCode;

use clap::Parser;
use commands::Arguments;
use rustix::fs::Mode;

fn main() -> ExitCode {
    // Files that hold messages must be readable by their owner only.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let arguments = match Arguments::try_parse() {
        Ok(arguments) => arguments,
        Err(error) => error.exit(),
    };
    let level = match arguments.global.verbose {
        0 => tracing::Level::ERROR,
        1 => tracing::Level::INFO,
        _ => tracing::Level::DEBUG,
    };
    tracing_subscriber::fmt()
        .with_writer(|| output::Log)
        .with_ansi(false)
        .with_max_level(level)
        .init();
    let runtime = match tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            output::remark(&format!("error: the runtime cannot start: {error}"));
            return ExitCode::from(failure::FAILED);
        }
    };
    let result = runtime.block_on(Box::pin(commands::run(arguments)));
    // A thread that is blocked on standard input must not delay the exit.
    runtime.shutdown_background();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            failure.lines().for_each(|line| output::remark(&line));
            ExitCode::from(failure.code)
        }
    }
}
