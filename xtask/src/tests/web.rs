//! The jobs for `web/`: its tests against the chatd that was just built, its lints, and the check of its
//! generated files.

use super::{Job, Part, Suite, low_priority};
use crate::{npm, root, steps::target};

/// The scripts of `web/package.json` that only compute.
const CHECKS: [&str; 3] = ["check:types", "check:lint", "check:generated"];

pub(super) fn jobs(suite: &Suite, part: Part) -> Vec<Job> {
    match npm::install() {
        Ok(None) => {}
        Ok(Some(missing)) => {
            suite
                .tally()
                .skip(&format!("the SDK and the web chat: {missing}"));
            return Vec::new();
        }
        Err(error) => {
            suite.tally().count(&format!("{error:#}"), false, "");
            return Vec::new();
        }
    }
    let (script, checks) = match part {
        Part::Light => ("test:sdk", &[][..]),
        Part::Heavy => ("test:browser", &CHECKS[..]),
    };
    // Its reporter prints the lines that `Tally` counts.
    let mut command = npm::script(script);
    command.env("CHATD", target().join("debug/chatd"));
    let mut jobs = vec![Job {
        name: format!("web: npm run {script}"),
        command,
        has_timeouts: true,
    }];
    for script in checks {
        let mut command = low_priority("npm".as_ref());
        command
            .args(["run", "--silent", script])
            .current_dir(root().join("web"));
        jobs.push(Job {
            name: format!("web: npm run {script}"),
            command,
            has_timeouts: false,
        });
    }
    jobs
}
