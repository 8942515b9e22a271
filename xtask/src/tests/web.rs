//! The jobs for `web/`: its tests against the chatd that was just built, its lints, and the check of its
//! generated files.

use super::{Job, Part, Suite};
use crate::{root, steps::target};

/// The suites of `web/scripts/test.ts`, whose reporter prints the lines that `Tally` counts.
const SUITES: [(&str, Part); 4] = [
    ("basic", Part::Light),
    ("sdk", Part::Heavy),
    ("browser", Part::Heavy),
    ("frameworks", Part::Long),
];

/// The jobs for the test files whose path contains `filter`.
pub(super) fn tests(suite: &Suite, filter: &str) -> Vec<Job> {
    let job = |(name, _): (&str, Part)| {
        let mut job = Job::waiting(&format!("web: npm test {name}"), "npm", "test --silent --");
        job.command.arg(name).arg(format!("--filter={filter}"));
        job.command.env("CHATD", target().join("debug/chatd"));
        job.command.current_dir(root().join("web"));
        job
    };
    let selected = SUITES.into_iter().filter(|it| suite.has(it.1));
    selected.map(job).collect()
}

pub(super) fn checks() -> [Job; 3] {
    ["check:lint", "check:types", "check:generated"].map(|script| {
        let mut job = Job::computing(&format!("web: npm run {script}"), "npm", "run --silent");
        job.command.arg(script).current_dir(root().join("web"));
        job
    })
}
