//! `cargo xtask test` and `cargo xtask test-heavy`: together they run every check that must pass before a
//! merge, with one build profile.
//!
//! The tools are installed while the programs are built that the process tests need. Those tests mostly
//! wait and have timeouts, so they start first and run one job at a time. The rest of the build, the
//! simulations and the lints only compute, and run beside them at a low priority. All jobs run even after a
//! failure, so one run shows every problem.

mod azurite;
mod kubernetes;
mod schedule;
mod tally;
mod web;

use std::{
    collections::BTreeMap,
    env,
    ffi::OsString,
    io::{self, BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
    sync::{Mutex, MutexGuard, mpsc},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::{
    bindings, native, root, seaweedfs,
    steps::{answers, cargo, exit_code},
};
pub(crate) use schedule::Part;
use tally::Tally;

/// Builds the process tests and the programs that they start. One command gives them all the features of
/// the test build, so that nothing is compiled twice.
const BUILD_FIRST: &str = "build --bin=chatd --bin=chatctl --bin=chat-operator --bin=chat-e2e \
    --lib --examples --test=app --test=system --test=old_data --test=protocol_rules";
const BUILD_REST: &str = "test --no-run";
const UNOPTIMISED_UNIT_TESTS: &str = "xtask/unoptimised-unit-tests.sh";
/// Jobs that compute at once. The second one uses the core that a job's last test or crate leaves idle.
const COMPUTING_JOBS: usize = 2;
/// What cargo checks besides. `compare` is code that nothing else compiles.
const CHECKS: &[&str] = &[
    "fmt --all --check",
    "clippy --workspace --all-targets --features=bench/compare --locked --quiet -- -D warnings",
];
/// It runs last, because it would only wait for the build directory while clippy runs.
const DOC_TESTS: &str = "test --workspace --doc --locked --no-fail-fast";
/// This check compiles the metadata of most crates once more, so only the long run has it.
const LONG_CHECK: &str = "doc --workspace --no-deps --locked --quiet";

/// How long the errors of a job that has ended may take to arrive.
const LAST_ERROR_WAIT: Duration = Duration::from_secs(1);
/// So many lines of a job's errors are repeated if it fails.
const KEPT_ERROR_LINES: usize = 10_000;

const ACTIONLINT: &str = "1.7.12";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Runs the tests at their full size: more crash points, nodes and conversations.
    #[arg(long)]
    long: bool,
}

struct Job {
    name: String,
    command: Command,
    has_timeouts: bool,
}

/// The test programs of a build, by the path of their source.
type Programs = BTreeMap<String, Program>;

struct Program {
    executable: PathBuf,
    crate_folder: PathBuf,
}

/// What the threads of one run share.
struct Suite {
    start: Instant,
    tally: Mutex<Tally>,
}

pub(crate) fn run(part: Part, arguments: &Arguments) -> Result<ExitCode> {
    let is_long = arguments.long;
    let suite = Suite {
        start: Instant::now(),
        tally: Mutex::default(),
    };
    // A fresh CI machine has nobody to run the printed command.
    if part == Part::Heavy || env::var_os("CHAT_TESTS_INSTALL").is_some() {
        native::ensure_compilers();
    }
    native::check_compilers()?;
    let (first, tools) = thread::scope(|scope| {
        let tools =
            scope.spawn(|| suite.timed("installing the tools", || install(&suite, part, is_long)));
        let first = suite.build("building the process tests", cargo(&[]), BUILD_FIRST);
        (
            first,
            tools.join().expect("the installation has not panicked"),
        )
    });
    let (first, (tool_jobs, mut variables)) = (first?, tools?);
    variables.push(("CHAT_TESTS_BUILT", "1".into()));
    variables.extend(is_long.then(|| ("CHAT_TESTS_LONG", "1".into())));
    let (mut waiting, mut computing) = split(tool_jobs);
    if first.is_empty() {
        waiting.clear();
    }
    waiting.splice(..0, test_jobs(part, &first, &variables)?);
    let (sender, later) = mpsc::sync_channel(1);
    thread::scope(|scope| {
        scope.spawn(|| {
            let jobs = waiting.into_iter().chain(later.into_iter().flatten());
            jobs.for_each(|job| suite.run(job));
        });
        // An early return must close the channel, or the other thread would wait for ever.
        let sender = sender;
        let mut cargo = low_priority(cargo(&[]).get_program().as_ref());
        if env::var_os("RUSTC_WRAPPER").is_none() {
            cargo.env("RUSTC_WRAPPER", root().join(UNOPTIMISED_UNIT_TESTS));
        }
        let mut rest = suite.build("building the other tests", cargo, BUILD_REST)?;
        rest.retain(|source, _| !first.contains_key(source));
        let (with_timeouts, without) = split(test_jobs(part, &rest, &variables)?);
        drop(sender.send(with_timeouts));
        let checks = if part == Part::Heavy { CHECKS } else { &[] };
        computing.splice(..0, checks.iter().copied().map(check).chain(without));
        suite.run_all(computing, COMPUTING_JOBS);
        anyhow::Ok(())
    })?;
    let passed = suite.tally().conclude(suite.start.elapsed());
    Ok(exit_code(passed))
}

/// Separates the jobs with timeouts from the others.
fn split(jobs: Vec<Job>) -> (Vec<Job>, Vec<Job>) {
    jobs.into_iter().partition(|job| job.has_timeouts)
}

type Variables = Vec<(&'static str, OsString)>;

/// Installs what is missing. Returns the jobs of those tools and the doc checks, and the variables that tell the
/// test programs where their tools are.
fn install(suite: &Suite, part: Part, is_long: bool) -> Result<(Vec<Job>, Variables)> {
    if part == Part::Light {
        return Ok((web::jobs(suite, part), Variables::new()));
    }
    native::ensure();
    seaweedfs::ensure();
    azurite::ensure();
    let mut jobs = Vec::new();
    match native::cargo_deny()? {
        Some(program) => jobs.push(deny(&program)),
        None => (suite.tally())
            .skip("licences and bans: cargo-deny cannot be installed (cargo install cargo-deny)"),
    }
    match native::from_conda_forge("actionlint", ACTIONLINT)? {
        Some(program) => jobs.push(Job {
            name: "actionlint".to_owned(),
            command: actionlint(&program),
            has_timeouts: false,
        }),
        None => (suite.tally()).skip("the release workflow: actionlint is not installed"),
    }
    if answers("shellcheck", &["--version"]) {
        jobs.push(shellcheck()?);
    } else {
        (suite.tally()).skip("shell scripts: shellcheck is not installed");
    }
    if answers("python3", &["-c", "import venv, ensurepip"]) {
        jobs.push(Job {
            name: "ruff and mypy".to_owned(),
            command: low_priority(&root().join("tests/python/lint.sh")),
            has_timeouts: false,
        });
    } else {
        (suite.tally()).skip("ruff and mypy: python3-venv is not installed");
    }
    let web = web::jobs(suite, part);
    let has_peer = !web.is_empty();
    jobs.extend(web);
    if has_peer
        && answers("mvn", &["--version"])
        && answers("javac", &["--release", "17", "--version"])
    {
        jobs.push(Job {
            name: "the Kotlin SDK".to_owned(),
            command: bindings::tests("kotlin"),
            has_timeouts: true,
        });
    } else {
        (suite.tally()).skip("the Kotlin SDK: Maven, JDK 17 or Node.js is not installed");
    }
    jobs.extend(kubernetes::scenarios(suite, is_long)?);
    jobs.push(check(DOC_TESTS));
    jobs.extend(is_long.then(|| check(LONG_CHECK)));
    jobs.extend(is_long.then(|| check("xtask semver")));
    Ok((jobs, kubernetes::chart_tools()))
}

fn check(arguments: &str) -> Job {
    let mut command = low_priority(cargo(&[]).get_program().as_ref());
    command
        .args(arguments.split(' '))
        .env("RUSTDOCFLAGS", "-D warnings");
    Job {
        name: format!("cargo {arguments}"),
        command,
        has_timeouts: false,
    }
}

/// Advisories need the network and change by the day: they are checked by hand.
fn deny(program: &Path) -> Job {
    let mut command = low_priority(program);
    command.args("--log-level error --locked check bans licenses sources".split(' '));
    Job {
        name: "cargo-deny".to_owned(),
        command,
        has_timeouts: false,
    }
}

/// The workflow is named, because actionlint finds it by itself only in a git checkout.
fn actionlint(program: &Path) -> Command {
    let mut command = low_priority(program);
    command.arg(".github/workflows/release.yml");
    command
}

/// Lints `.ci/run` and every `*.sh` file outside build output and hidden folders.
fn shellcheck() -> io::Result<Job> {
    let mut command = low_priority("shellcheck".as_ref());
    command.args(["--external-sources", ".ci/run"]);
    let mut folders = vec![root().to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in folder.read_dir()? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.file_type()?.is_dir() {
                if !matches!(&*name, "target" | "node_modules") && !name.starts_with('.') {
                    folders.push(entry.path());
                }
            } else if name.ends_with(".sh") {
                command.arg(entry.path());
            }
        }
    }
    Ok(Job {
        name: "shellcheck".to_owned(),
        command,
        has_timeouts: false,
    })
}

fn low_priority(program: &Path) -> Command {
    let mut command = Command::new("nice");
    command.args(["-n", "19"]).arg(program).current_dir(root());
    command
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

fn test_jobs(part: Part, programs: &Programs, variables: &Variables) -> Result<Vec<Job>> {
    let mut jobs = Vec::new();
    for (source, program) in programs {
        let has_timeouts = schedule::has_timeouts(&program.crate_folder);
        let job = |name: String, arguments: &[String]| {
            let mut command = if has_timeouts {
                Command::new(&program.executable)
            } else {
                low_priority(&program.executable)
            };
            command.arg("--show-output").args(arguments);
            command.envs(variables.iter().cloned());
            command.current_dir(&program.crate_folder);
            Job {
                name,
                command,
                has_timeouts,
            }
        };
        let runs = schedule::runs(part, source, &program.executable)?;
        jobs.extend(runs.into_iter().map(|run| job(run.name, &run.arguments)));
    }
    Ok(jobs)
}

impl Suite {
    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().expect("no job has panicked")
    }

    /// Does some work, and records its time for the closing table.
    fn timed<T>(&self, name: &str, work: impl FnOnce() -> T) -> T {
        let began = self.start.elapsed();
        let result = work();
        self.tally().record_time(name, began..self.start.elapsed());
        result
    }

    /// Returns the test programs of a build. A failed build has none, and counts as a failure.
    fn build(&self, name: &str, mut cargo: Command, arguments: &str) -> Result<Programs> {
        cargo.args(arguments.split_whitespace());
        cargo.args([
            "--workspace",
            "--locked",
            "--message-format=json-render-diagnostics",
        ]);
        let (succeeded, output, errors) = self.timed(name, || output_of(cargo)).context("cargo")?;
        let mut programs = Programs::new();
        if succeeded {
            for message in serde_json::Deserializer::from_str(&output).into_iter() {
                programs.extend(test_program(&message.context("a message of cargo")?));
            }
        }
        self.tally().count(name, !programs.is_empty(), &errors);
        Ok(programs)
    }

    /// Runs the jobs in their order, several at once.
    fn run_all(&self, jobs: Vec<Job>, at_once: usize) {
        let jobs = Mutex::new(jobs.into_iter());
        let next = || jobs.lock().expect("no job has panicked").next();
        thread::scope(|scope| {
            for _ in 0..at_once {
                scope.spawn(|| std::iter::from_fn(next).for_each(|job| self.run(job)));
            }
        });
    }

    /// Runs a job, and shows its output in one piece when it has ended.
    fn run(&self, Job { name, command, .. }: Job) {
        println!("--- {name}");
        let (succeeded, output, errors) = (self.timed(&name, || output_of(command)))
            .unwrap_or_else(|error| (false, format!("it cannot be run: {error}"), String::new()));
        // A linter or a crash reports only to the standard error.
        let output = if succeeded || output.contains("test result: FAILED") {
            output
        } else {
            output + &errors
        };
        let shown = self.tally().count(&name, succeeded, &output).join("\n");
        let verdict = if succeeded { "ok" } else { "FAILED" };
        println!("{shown}\n--- {name}: {verdict}");
    }
}

/// Whether it succeeded, its standard output, and its errors, which are also passed on as they come.
fn output_of(mut command: Command) -> io::Result<(bool, String, String)> {
    let command = command.stdin(Stdio::null()).stdout(Stdio::piped());
    let mut child = command.stderr(Stdio::piped()).spawn()?;
    let lines = BufReader::new(child.stderr.take().expect("it is piped")).split(b'\n');
    let (sender, errors) = mpsc::sync_channel(KEPT_ERROR_LINES);
    // Nothing waits for this thread, because a daemon that the job has started may keep the pipe open.
    thread::spawn(move || {
        for line in lines.map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line).into_owned();
            eprintln!("{line}");
            drop(sender.try_send(line + "\n"));
        }
    });
    let output = child.wait_with_output()?;
    let errors = std::iter::from_fn(|| errors.recv_timeout(LAST_ERROR_WAIT).ok());
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    Ok((output.status.success(), text, errors.collect()))
}
