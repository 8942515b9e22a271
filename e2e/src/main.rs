//! End-to-end scenarios on a real Kubernetes cluster. `cargo xtask e2e` runs this program.
//!
//! `run` drives kubectl and helm from outside the cluster. `load` is the other half: it runs in
//! a pod, where its clients reach chatd through the Service.

mod bucket;
mod chat;
mod clients;
mod harness;
mod images;
mod kube;
mod load;
mod operator;
mod runner;
mod scenarios;
mod skip;

use std::process::ExitCode;

use clap::Parser;

/// End-to-end scenarios on a real Kubernetes cluster. Start them with `cargo xtask e2e`.
#[derive(Parser)]
enum Command {
    /// Runs scenarios.
    Run(runner::Arguments),
    /// Runs test clients inside a pod.
    #[command(subcommand)]
    Load(load::Command),
}

fn main() -> ExitCode {
    let result = match Command::parse() {
        Command::Run(arguments) => runner::run(&arguments),
        Command::Load(command) => load::run(command),
    };
    result.unwrap_or_else(|error| {
        eprintln!("chat-e2e: {error:#}");
        ExitCode::FAILURE
    })
}
