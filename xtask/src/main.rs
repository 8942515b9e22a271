//! The repository's `cargo xtask` commands, for testing, local clusters, packaging and code generation.
//!
//! This crate depends on no other crate of the workspace, so it builds in seconds even when they do not
//! compile. A command that needs those crates builds and runs a separate program.

mod api_fuzz;
mod bindings;
mod checksum;
mod cluster;
mod e2e;
mod fixtures;
mod generate;
mod histories;
mod image;
mod lifecycle;
mod membership;
mod memory;
mod mls;
mod native;
mod npm;
mod offline;
mod package;
mod release;
mod released;
mod replay;
mod seaweedfs;
mod semver_checks;
mod sim;
mod soak;
mod steps;
mod tests;
mod upgrade;
mod version;

use std::{path::Path, process::ExitCode};

use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "cargo xtask", about = "The commands of this repository")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Tests the server, the engine, the operator, chatctl, the Rust client, the SDK and a cluster of three nodes.
    /// It needs no root, and installs no system package.
    Test(tests::Arguments),
    /// Runs the lints and all other tests: browsers, proxies, faults, Kubernetes and the simulator.
    /// As root it installs the packages that they need.
    TestHeavy(tests::Arguments),
    /// Repeats process tests with delayed syncs, a busy loop and leadership transfers.
    Stress(tests::stress::Arguments),
    /// Runs a local cluster and injects faults into it: `cluster 3`, then for example `cluster kill 2`.
    Cluster(cluster::Arguments),
    /// Replays real conversations through a real node and verifies what every device received.
    Replay(replay::Arguments),
    /// Runs the deterministic cluster simulator with injected faults.
    Sim(sim::Arguments),
    /// Checks with Porcupine that an inbox is linearizable while nodes are killed. Needs Go.
    Histories(histories::Arguments),
    /// Tests the server API of a local node against its OpenAPI document with Schemathesis. Needs Python.
    ApiFuzz(api_fuzz::Arguments),
    /// Upgrades nodes of the previous release under load, rolls back, and finalizes.
    Upgrade(upgrade::Arguments),
    /// Bootstraps thirty nodes, then scales a cluster and replaces its members while nodes crash.
    Membership(membership::Arguments),
    /// Runs the manual's procedures in random orders on real nodes, and checks that none loses data.
    Lifecycle(lifecycle::Arguments),
    /// Races 1,000 MLS commits on three nodes while leaders are killed, and fails on a fork.
    Mls,
    /// Tests the Kotlin SDK. It needs JDK 25 and Maven 3.10.
    Kotlin,
    /// Tests the Swift SDK. It needs Swift 6, which root gets in a Debian chroot.
    Swift,
    /// Kills the offline-first client 1,000 times, and compares its views with the server after random operations.
    Offline(offline::Arguments),
    /// Writes ten times a small volume's size with retention on, and fails if the disk fills. Needs root.
    Soak(soak::Arguments),
    /// Loads three nodes in memory cgroups until they store four times their limit. It needs root.
    Memory,
    /// Packages the workspace, installs chatd and chatctl from the packages and from git, and runs the tour.
    Package(package::Arguments),
    /// Builds OCI image archives of chatd and the operator, without a container engine.
    Image(image::Arguments),
    /// Writes the binaries, images, charts, npm package and checksums of a release to target/publish.
    /// It fails unless `--tag` is the version of the workspace.
    Release(image::Options),
    /// Writes the licence texts of a crate and of its dependencies into a folder.
    Licenses(image::licenses::Arguments),
    /// Runs the end-to-end scenarios on a real Kubernetes cluster.
    E2e(e2e::Arguments),
    /// Raises the version of the crates, the charts and the npm package.
    Version {
        /// The new version, such as 1.2.3.
        version: String,
    },
    /// Checks with cargo-semver-checks that the stable crates are compatible with the previous release.
    Semver,
    /// Writes the fixtures of a release, which later versions must open.
    #[command(subcommand)]
    Fixtures(fixtures::Kind),
    /// Writes the files that are generated from code.
    Generate {
        /// Writes nothing, and fails if a generated file is out of date.
        #[arg(long)]
        check: bool,
    },
}

fn main() -> ExitCode {
    let result = match Arguments::parse().command {
        Command::Test(arguments) => tests::run(tests::Part::Light, arguments),
        Command::TestHeavy(arguments) => tests::run(tests::Part::Heavy, arguments),
        Command::Stress(arguments) => tests::stress::run(&arguments),
        Command::Cluster(arguments) => cluster::run(&arguments),
        Command::Replay(arguments) => replay::run(&arguments),
        Command::Sim(arguments) => sim::run(&arguments),
        Command::Histories(arguments) => histories::run(&arguments),
        Command::ApiFuzz(arguments) => api_fuzz::run(&arguments),
        Command::Upgrade(arguments) => upgrade::run(&arguments),
        Command::Membership(arguments) => membership::run(&arguments),
        Command::Lifecycle(arguments) => lifecycle::run(&arguments),
        Command::Mls => mls::run(),
        Command::Offline(arguments) => offline::run(&arguments),
        Command::Kotlin => bindings::run("kotlin"),
        Command::Swift => bindings::run("swift"),
        Command::Memory => memory::run(),
        Command::Soak(arguments) => soak::run(&arguments),
        Command::Package(arguments) => package::run(&arguments),
        Command::Image(arguments) => image::run(&arguments),
        Command::Release(options) => release::run(&options),
        Command::Licenses(arguments) => image::licenses::run(&arguments),
        Command::E2e(arguments) => e2e::run(&arguments),
        Command::Version { version } => version::run(&version),
        Command::Semver => semver_checks::run(),
        Command::Fixtures(kind) => fixtures::run(&kind),
        Command::Generate { check } => generate::run(check),
    };
    match result {
        Ok(code) => code,
        Err(error) => {
            eprintln!("cargo xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// The root of the workspace.
fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("xtask stands one below the root")
}
