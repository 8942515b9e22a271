//! Builds the test programs, and reports the lints that the build finds.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::{Job, Suite};
use crate::{root, steps::cargo};

const UNOPTIMISED_UNIT_TESTS: &str = "xtask/unoptimised-unit-tests.sh";

/// The two builds. All commands of one select the same packages and at least one test, so that they agree on
/// the features and nothing is compiled twice.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Build {
    /// Only what the light tests need, for which optimisation would cost more than it saves.
    Unoptimised,
    /// Every target. Clippy compiles the workspace's crates, which saves a second pass over all dependencies.
    Workspace,
}

/// The test programs of a build, by the path of their source.
pub(super) type Programs = BTreeMap<String, Program>;

pub(crate) struct Program {
    pub(crate) executable: PathBuf,
    pub(super) crate_folder: PathBuf,
}

impl Build {
    /// Builds the process tests and the programs that they start.
    pub(super) fn process_tests(self, suite: &Suite) -> Result<Programs> {
        let targets = match self {
            Self::Unoptimised => "--bin=chatd --bin=chatctl --example=echo --example=hello",
            Self::Workspace => "--bins --lib --examples --test=app --test=protocol_rules",
        };
        let arguments = format!("build --test=system --test=old_data {targets}");
        let job = self.job("building the process tests", &arguments);
        Ok(compile(suite, job)?.programs)
    }

    /// Builds the remaining tests. Cargo repeats the warnings of the crates that it has built before.
    pub(super) fn other_tests(self, suite: &Suite) -> Result<Programs> {
        let arguments = match self {
            Self::Unoptimised => "test --no-run --lib --bin=chatctl --test=cli --test=tidy",
            Self::Workspace => "build --bins --lib --examples --tests",
        };
        let built = compile(suite, self.job("building the other tests", arguments))?;
        if self == Self::Workspace && !built.programs.is_empty() {
            let lints = String::from_iter(built.diagnostics);
            suite.tally().count("clippy", lints.is_empty(), &lints);
        }
        Ok(built.programs)
    }

    fn job(self, name: &str, arguments: &str) -> Job {
        let options = match self {
            // The excluded packages have no light test, and many dependencies of their own.
            Self::Unoptimised => {
                "--config=xtask/unoptimised.toml --exclude=bench --exclude=chat-app --exclude=chat-e2e \
                --exclude=chat-ffi --exclude=xtask"
            }
            Self::Workspace => "--features=bench/compare,bench-engines/record",
        };
        let arguments =
            format!("{arguments} --workspace --locked --config=xtask/test-build.toml {options}");
        let mut job = Job::computing(name, cargo(&[]).get_program(), &arguments);
        if self == Self::Workspace {
            job.command.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
            // A denied lint fails the run like any warning, but must not keep the tests from running.
            job.command.env("CLIPPY_ARGS", "--cap-lints=warn");
            if env::var_os("RUSTC_WRAPPER").is_none() {
                let wrapper = root().join(UNOPTIMISED_UNIT_TESTS);
                job.command.env("RUSTC_WRAPPER", wrapper);
            }
        }
        job
    }
}

pub(super) fn doc_tests() -> Job {
    let mut job = Build::Workspace.job("doc tests", "test --doc --no-fail-fast");
    job.command.env("RUSTDOCFLAGS", "-D warnings");
    job
}

/// What the messages of cargo report.
#[derive(Default)]
struct Built {
    programs: Programs,
    /// A crate and its unit tests report the same warnings.
    diagnostics: BTreeSet<String>,
}

/// A failed build has no programs, and counts as a failure.
fn compile(suite: &Suite, mut job: Job) -> Result<Built> {
    job.command.arg("--message-format=json");
    let outcome = suite.timed(&mut job);
    let mut built = Built::default();
    for message in serde_json::Deserializer::from_str(&outcome.output).into_iter() {
        let message: Value = message.context("a message of cargo")?;
        let program = test_program(&message).filter(|_| outcome.succeeded);
        built.programs.extend(program);
        let diagnostic = message["message"]["rendered"].as_str();
        built.diagnostics.extend(diagnostic.map(String::from));
    }
    let diagnostics = String::from_iter(built.diagnostics.iter().cloned());
    eprint!("{diagnostics}");
    let errors = outcome.errors + &diagnostics;
    (suite.tally()).count(&job.name, !built.programs.is_empty(), &errors);
    Ok(built)
}

/// The source and the program in a message of cargo, if the message reports a program with tests.
fn test_program(message: &Value) -> Option<(String, Program)> {
    let is_test = message["profile"]["test"] == true;
    let program = Program {
        executable: message["executable"].as_str().filter(|_| is_test)?.into(),
        crate_folder: Path::new(message["manifest_path"].as_str()?)
            .parent()?
            .into(),
    };
    let source = Path::new(message["target"]["src_path"].as_str()?);
    let source = source.strip_prefix(root()).unwrap_or(source);
    Some((source.display().to_string(), program))
}
