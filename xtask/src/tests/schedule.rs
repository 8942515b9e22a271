//! Decides which tests run beside each other.

use std::{num::NonZero, path::Path, process::Command, thread};

use anyhow::{Result, ensure};

/// Folders of the crates whose tests run on virtual time, and can therefore run at a low priority.
const WITHOUT_CLOCK: &[&str] = &[
    "wire",
    "wire/proto",
    "libs/input",
    "logstore",
    "logstore/types",
    "chatd/core",
    "chatd/node",
    "operator",
];

/// Name filters for the tests of `system` that run one per core, after the others.
const DEMANDING: &[&str] = &[
    // These keep a core busy, and would starve their neighbours.
    "apps::erasure::",
    "apps::ranking::corpus::",
    "crowd::",
    "deployment::volume::",
    "histories::",
    "replay::",
    // A starved node sheds load, and these expect it not to.
    "first_screen::",
    "edge::budget::",
    // These depend on rates, or on timeouts of a few seconds.
    "apps::voice::",
    "edge::bounds::",
    "edge::full_disk::",
    "edge::quic::",
    "edge::refusals::",
    "edge::unauthenticated::",
    "edge::websocket::",
    "faults::",
    "limits::",
    "presence::",
];
/// The other tests of `system` mostly wait, so several share a core.
const WAITING_TESTS_PER_CORE: usize = 3;

pub(super) fn has_timeouts(crate_folder: &Path) -> bool {
    !WITHOUT_CLOCK.iter().any(|it| crate_folder.ends_with(it))
}

/// The names and arguments of the runs of `system`, which together have each of its tests once.
///
/// # Errors
/// If a filter matches no test, so that a renamed test does not silently get more neighbours.
pub(super) fn system_runs(program: &Path) -> Result<[(&'static str, Vec<String>); 2]> {
    let list = Command::new(program).arg("--list").output()?;
    ensure!(
        list.status.success(),
        "{} fails: {list:?}",
        program.display()
    );
    let list = String::from_utf8(list.stdout)?;
    let stale: Vec<_> = DEMANDING.iter().filter(|it| !list.contains(*it)).collect();
    ensure!(stale.is_empty(), "{} names no test: {stale:?}", file!());
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    let threads = format!("--test-threads={}", cores * WAITING_TESTS_PER_CORE);
    let skips = DEMANDING.iter().map(|it| format!("--skip={it}"));
    let demanding = DEMANDING.iter().map(ToString::to_string);
    Ok([
        ("waiting tests", skips.chain([threads]).collect()),
        ("demanding tests", demanding.collect()),
    ])
}
