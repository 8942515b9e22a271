//! The parts of `cargo xtask test-heavy` that need Kubernetes tools.

use std::{env, ffi::OsString};

use super::{Job, Part, Suite};
use crate::{e2e::local, steps::target};

const IMAGE: &str = "the image in containerd";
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

/// Runs the image in containerd, and scenarios on a cluster of its own, with the binaries of the test build.
/// The jobs take their turns among the tests with timeouts, so they never compete with them for a processor.
pub(super) fn scenarios(suite: &Suite) -> Vec<Job> {
    let is_long = suite.has(Part::Long);
    let scenarios = if is_long { LONG_SCENARIOS } else { SCENARIOS };
    if let Some(reason) = local::unsupported_reason() {
        for name in scenarios.iter().chain([&IMAGE]) {
            suite.tally().skip(&format!("{name}: {reason}"));
        }
        return Vec::new();
    }
    // The build replaces the running program, whose own path then names a deleted file.
    let xtask = target().join("debug/xtask");
    let image = Job::waiting(IMAGE, &xtask, "image --profile=dev --no-build --test");
    let arguments = format!("e2e --profile=dev --no-build {}", scenarios.join(" "));
    let mut cluster = Job::waiting("Kubernetes scenarios", &xtask, &arguments);
    cluster.command.env("CHAT_E2E_CLUSTER", "test");
    vec![image, cluster]
}
