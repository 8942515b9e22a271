//! The parts of `cargo xtask test-heavy` that need Kubernetes tools.

use std::{env, ffi::OsString, process::Command};

use anyhow::Result;

use super::{Job, Suite};
use crate::e2e::local;

/// The scenarios of every run: installation and a first chat.
const SCENARIOS: &[&str] = &["quick-start"];
/// The long run adds a rolling restart.
const LONG_SCENARIOS: &[&str] = &["quick-start", "rollout-restart"];

/// The variables that tell the chart tests where helm and promtool are. Those that the user has
/// set stay. Without an installation, the tests search the PATH and otherwise skip themselves.
pub(super) fn chart_tools() -> Vec<(&'static str, OsString)> {
    let tools = [("HELM", "helm"), ("PROMTOOL", "promtool")].into_iter();
    let unset: Vec<_> = tools.filter(|it| env::var_os(it.0).is_none()).collect();
    if unset.is_empty() {
        return Vec::new();
    }
    match local::install_tools("clients") {
        Ok(folder) => unset
            .into_iter()
            .map(|(variable, program)| (variable, folder.join(program).into()))
            .collect(),
        Err(error) => {
            println!("cannot install helm and promtool: {error}");
            Vec::new()
        }
    }
}

/// Runs scenarios on a cluster of its own with the binaries of the test build. The job takes its
/// turn among the tests with timeouts, so it never competes with them for a processor.
pub(super) fn scenarios(suite: &Suite, is_long: bool) -> Result<Option<Job>> {
    let scenarios = if is_long { LONG_SCENARIOS } else { SCENARIOS };
    if let Some(unsupported_reason) = local::unsupported_reason() {
        for scenario in scenarios {
            suite
                .tally()
                .skip(&format!("{scenario}: {unsupported_reason}"));
        }
        return Ok(None);
    }
    let mut command = Command::new(env::current_exe()?);
    command
        .args(["e2e", "--profile=dev", "--no-build"])
        .args(scenarios)
        .env("CHAT_E2E_CLUSTER", "test");
    Ok(Some(Job {
        name: "Kubernetes scenarios".to_owned(),
        command,
        has_timeouts: true,
    }))
}
