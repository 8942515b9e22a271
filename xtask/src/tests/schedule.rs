//! Decides which command runs a test, and which tests run beside each other.

use std::{num::NonZero, path::Path, process::Command, thread};

use anyhow::{Result, ensure};

/// The two commands of the suite. Each test belongs to exactly one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    /// `cargo xtask test`, whose tests need neither root nor a system tool.
    Light,
    /// `cargo xtask test-heavy`.
    Heavy,
}

const SYSTEM: &str = "tests/tests/system/main.rs";

/// The programs that have heavy tests, each with the name prefixes of its light tests. All other programs
/// are light.
const LIGHT_TESTS: &[(&str, &[&str])] = &[
    (
        "chatd/node/tests/simulator/main.rs",
        &["requests_that_come_twice", "world::regressions::"],
    ),
    ("client/app/tests/app/main.rs", &["features::", "outbox::"]),
    ("logstore/tests/suite/main.rs", &["engine::", "versions::"]),
    ("operator/tests/charts/main.rs", &[]),
    ("operator/tests/reconcile/main.rs", &[]),
    ("tests/tests/protocol_rules.rs", &[]),
    (
        SYSTEM,
        &[
            "apps::server_api::",
            "chatctl::",
            "client_example::",
            "cluster::",
        ],
    ),
];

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

/// Name prefixes of the tests of `system` that run one per core, after the others.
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
    "networks::",
    "presence::",
];
/// The other tests of `system` mostly wait, so several share a core.
const WAITING_TESTS_PER_CORE: usize = 3;

pub(super) fn has_timeouts(crate_folder: &Path) -> bool {
    !WITHOUT_CLOCK.iter().any(|it| crate_folder.ends_with(it))
}

/// One start of a test program.
pub(super) struct Run {
    pub(super) name: String,
    pub(super) arguments: Vec<String>,
}

/// The runs of a program that together have each of its tests of this part once.
pub(super) fn runs(part: Part, source: &str, program: &Path) -> Result<Vec<Run>> {
    let whole = |owner| {
        Vec::from_iter((part == owner).then(|| Run {
            name: source.into(),
            arguments: Vec::new(),
        }))
    };
    match LIGHT_TESTS.iter().find(|it| it.0 == source) {
        None => Ok(whole(Part::Light)),
        Some((_, [])) => Ok(whole(Part::Heavy)),
        Some((_, light)) => {
            let list = Command::new(program).arg("--list").output()?;
            ensure!(
                list.status.success(),
                "{} fails: {list:?}",
                program.display()
            );
            select(part, source, light, &String::from_utf8(list.stdout)?)
        }
    }
}

/// Selects from the output of `--list`. It fails if a filter matches no test, so that a renamed test does not
/// silently move.
fn select(part: Part, source: &str, light: &[&str], list: &str) -> Result<Vec<Run>> {
    let demanding = if source == SYSTEM { DEMANDING } else { &[] };
    let tests = list.lines().filter_map(|line| line.strip_suffix(": test"));
    for prefix in light.iter().chain(demanding) {
        ensure!(
            tests.clone().any(|it| it.starts_with(prefix)),
            "`{prefix}` in {} names no test of {source}",
            file!()
        );
    }
    let has = |prefixes: &[&str], test: &str| prefixes.iter().any(|it| test.starts_with(it));
    let (waiting, others): (Vec<_>, Vec<_>) = tests
        .filter(|test| has(light, test) == (part == Part::Light))
        .partition(|test| source == SYSTEM && !has(demanding, test));
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    let groups = [(waiting, WAITING_TESTS_PER_CORE), (others, 1)].into_iter();
    // Without a name, the program would run all its tests.
    let groups = groups.filter(|(tests, _)| !tests.is_empty());
    Ok(Vec::from_iter(groups.map(|(tests, per_core)| {
        let options = [
            "--exact".into(),
            format!("--test-threads={}", cores * per_core),
        ];
        Run {
            name: format!("{source}: {per_core} per core"),
            arguments: tests.into_iter().map(String::from).chain(options).collect(),
        }
    })))
}

#[cfg(test)]
mod unit {
    use super::*;

    #[test]
    fn each_test_runs_once_in_one_part() {
        let demanding = Vec::from_iter(DEMANDING.iter().map(|it| format!("{it}a")));
        let list = format!(
            "cluster::a: test\napps::cluster::a: test\n{}: test\n\n20 tests",
            demanding.join(": test\n")
        );
        let names = |part| {
            let runs = select(part, SYSTEM, &["cluster::"], &list).unwrap();
            let names = |run: &Run| {
                run.arguments
                    .join(" ")
                    .split_once(" --exact")
                    .unwrap()
                    .0
                    .to_owned()
            };
            Vec::from_iter(runs.iter().map(names))
        };
        assert_eq!(names(Part::Light), ["cluster::a"]);
        assert_eq!(
            names(Part::Heavy),
            ["apps::cluster::a", &demanding.join(" ")]
        );
        assert!(select(Part::Light, SYSTEM, &["renamed::"], &list).is_err());
    }

    #[test]
    fn an_undivided_program_runs_in_one_part() {
        let counts = |source| {
            [Part::Light, Part::Heavy].map(|part| runs(part, source, Path::new("")).unwrap().len())
        };
        assert_eq!(counts("new/src/lib.rs"), [1, 0]);
        assert_eq!(counts("tests/tests/protocol_rules.rs"), [0, 1]);
        assert!(
            LIGHT_TESTS
                .iter()
                .all(|it| crate::root().join(it.0).is_file())
        );
    }
}
