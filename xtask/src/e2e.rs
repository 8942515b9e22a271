//! `cargo xtask e2e`: builds the images, provides a Kubernetes cluster and runs the program
//! `chat-e2e`, which has the scenarios.

pub(crate) mod local;

use std::{
    env,
    path::PathBuf,
    process::{Command, ExitCode, Stdio},
};

use anyhow::{Context as _, Result, bail};

use crate::{
    image, native, released, seaweedfs,
    steps::{answers, exit_code, target},
};

/// The arguments of `cargo xtask e2e`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The scenarios to run. The default is all of them.
    #[arg(value_name = "SCENARIO")]
    scenarios: Vec<String>,
    /// Lists the scenarios and runs none.
    #[arg(long)]
    list: bool,
    /// Uses the current context of this file instead of the local cluster. That cluster must be
    /// able to pull the images of `cargo xtask image --e2e`.
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Leaves the local cluster running. The next run reuses it, and e2e/cluster/down.sh stops it.
    #[arg(long, conflicts_with = "kubeconfig")]
    keep: bool,
    /// Replays this many conversations instead of all 7,168.
    #[arg(long, value_name = "COUNT")]
    conversations: Option<usize>,
    #[command(flatten)]
    images: image::Options,
}

pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode> {
    let images = &arguments.images;
    let is_local = arguments.kubeconfig.is_none() && !arguments.list;
    if is_local {
        native::ensure();
        seaweedfs::ensure();
        if let Some(unsupported_reason) = local::unsupported_reason() {
            bail!("{unsupported_reason}\nTo use another cluster, pass --kubeconfig.");
        }
    }
    images.build(&["--bin=chat-e2e", "--example=memory"])?;
    // The list also rejects a misspelt scenario before a cluster is started for it.
    let mut list = scenarios(arguments);
    if !arguments.list {
        list.stdout(Stdio::null());
    }
    let listed = run_scenarios(list.arg("--list"))?;
    if arguments.list || listed != ExitCode::SUCCESS {
        return Ok(listed);
    }
    let mut run = scenarios(arguments);
    if let Some(kubeconfig) = &arguments.kubeconfig {
        if !answers("kubectl", &["version", "--client"]) || !answers("helm", &["version"]) {
            let path = env::var_os("PATH").unwrap_or_default();
            let clients = local::install_tools("clients").context("install kubectl and helm")?;
            let path = env::join_paths(env::split_paths(&path).chain([clients]))?;
            run.env("PATH", path);
        }
        return run_scenarios(run.arg("--kubeconfig").arg(kubeconfig));
    }
    // These must not replace the archives of `cargo xtask image`, which may have another profile.
    let folder = target().join("e2e");
    let mut archives = images.write_product(&folder)?;
    archives.extend(images.write_test_images(&folder)?);
    archives.push(images.write_pause(&folder)?);
    let names = &arguments.scenarios;
    if names.is_empty() || names.iter().any(|it| it == "previous-release") {
        archives.extend(images.write_previous(&folder)?);
        let sources = released::export(released::PREVIOUS)?;
        run.arg("--previous-sources").arg(sources);
        run.args(["--previous-tag", released::PREVIOUS_VERSION]);
    }
    let outcome = local::up(&archives).and_then(|()| run_scenarios(&mut run));
    if !arguments.keep {
        local::down()?;
    }
    outcome
}

fn scenarios(arguments: &Arguments) -> Command {
    let images = &arguments.images;
    let mut command = Command::new(images.program("chat-e2e"));
    command
        .args(["run", "--repository", &images.repository])
        .args(["--tag", &images.tag])
        .args(&arguments.scenarios);
    if let Some(count) = arguments.conversations {
        command.arg(format!("--conversations={count}"));
    }
    command
}

fn run_scenarios(command: &mut Command) -> Result<ExitCode> {
    let status = command.status().context("cannot run chat-e2e")?;
    Ok(exit_code(status.success()))
}
