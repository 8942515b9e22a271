//! `cargo xtask test` and `cargo xtask test-heavy`: together they run every check that must pass before a merge.
//!
//! The tools are installed while the programs are built that the process tests need. Those tests mostly
//! wait and have timeouts, so they start first and run one job at a time. The rest of the build, the
//! simulations and the lints only compute, and run beside them at a low priority. All jobs run even after a
//! failure, so one run shows every problem.

mod azurite;
mod build;
mod checks;
mod job;
mod kubernetes;
mod schedule;
pub(crate) mod stress;
mod tally;
mod times;
mod web;

use std::{
    ffi::OsString,
    process::ExitCode,
    sync::{Mutex, MutexGuard, mpsc},
    thread,
    time::Instant,
};

use anyhow::{Result, bail};

use crate::{native, npm, seaweedfs, steps::exit_code};
use build::{Build, Programs};
use job::{Job, Outcome};
pub(crate) use schedule::Part;
use tally::Tally;

/// Jobs that compute at once. The second one uses the core that a job's last test or crate leaves idle.
const COMPUTING_JOBS: usize = 2;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Runs the tests of `test` and `test-heavy` with one build and one schedule, as `.ci/run` does.
    #[arg(long)]
    all: bool,
    /// Adds the slowest checks, and runs the tests at their full size. It implies `--all`.
    #[arg(long)]
    long: bool,
    /// Runs only the jobs whose name contains this text. The option can be repeated.
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
}

type Variables = Vec<(&'static str, OsString)>;

/// What the threads of one run share.
struct Suite {
    parts: Vec<Part>,
    only: Vec<String>,
    start: Instant,
    tally: Mutex<Tally>,
    /// The texts of `only` that no job has matched yet.
    unmatched: Mutex<Vec<String>>,
}

pub(crate) fn run(part: Part, arguments: Arguments) -> Result<ExitCode> {
    let parts = if arguments.long {
        vec![Part::Light, Part::Heavy, Part::Long]
    } else if arguments.all {
        vec![Part::Light, Part::Heavy]
    } else {
        vec![part]
    };
    let suite = Suite::new(parts, arguments.only)?;
    let build = suite.build();
    let (first, tools) = thread::scope(|scope| {
        let tools = scope.spawn(|| anyhow::Ok((suite.install(), suite.tool_jobs()?)));
        let first = build.process_tests(&suite);
        (first, tools.join().expect("it has not panicked"))
    });
    let first = first?;
    let (variables, tool_jobs) = tools?;
    let (mut waiting, mut computing) = split(tool_jobs);
    if first.is_empty() {
        waiting.clear();
    }
    waiting.splice(..0, suite.test_jobs(&first, &variables, "")?);
    let (sender, later) = mpsc::sync_channel(1);
    thread::scope(|scope| {
        scope.spawn(|| {
            let jobs = waiting.into_iter().chain(later.into_iter().flatten());
            jobs.for_each(|job| suite.run(job));
        });
        // An early return must close the channel, or the other thread would wait for ever.
        let sender = sender;
        let mut rest = build.other_tests(&suite)?;
        if !first.is_empty() && !rest.is_empty() {
            schedule::check_built(&suite.parts, |it| {
                first.contains_key(it) || rest.contains_key(it)
            })?;
        }
        rest.retain(|source, _| !first.contains_key(source));
        let (with_timeouts, without) = split(suite.test_jobs(&rest, &variables, "")?);
        drop(sender.send(with_timeouts));
        computing.splice(..0, without);
        suite.run_all(computing, COMPUTING_JOBS);
        anyhow::Ok(())
    })?;
    if suite.has(Part::Long) {
        // These replace the programs in the target directory, so no test may run beside them.
        suite.run_all(checks::long()?, 1);
    }
    Ok(suite.conclude())
}

/// Builds `system` and `old_data` as `cargo xtask test` does. A failed build has no programs.
pub(crate) fn build_light_process_tests() -> Result<Programs> {
    Build::Unoptimised.process_tests(&Suite::new(vec![Part::Light], Vec::new())?)
}

/// Separates the jobs with timeouts from the others.
fn split(jobs: Vec<Job>) -> (Vec<Job>, Vec<Job>) {
    jobs.into_iter().partition(|job| job.has_timeouts)
}

impl Suite {
    /// Fails with the installation command if the build or the SDK's tests lack a tool.
    fn new(parts: Vec<Part>, only: Vec<String>) -> Result<Self> {
        if parts.contains(&Part::Heavy) {
            native::ensure_compilers();
        }
        native::check_compilers()?;
        if let Some(missing) = npm::missing() {
            bail!(missing);
        }
        Ok(Self {
            parts,
            unmatched: Mutex::new(only.clone()),
            only,
            start: Instant::now(),
            tally: Mutex::default(),
        })
    }

    fn has(&self, part: Part) -> bool {
        self.parts.contains(&part)
    }

    fn build(&self) -> Build {
        if self.has(Part::Heavy) {
            Build::Workspace
        } else {
            Build::Unoptimised
        }
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().expect("no job has panicked")
    }

    /// Installs the missing tools of the tests, and returns the environment of the test programs.
    fn install(&self) -> Variables {
        if let Err(error) = npm::install() {
            self.tally().count(&format!("{error:#}"), false, "");
        }
        let mut variables = vec![("CHAT_TESTS_BUILT", "1".into())];
        if self.has(Part::Heavy) {
            native::ensure();
            seaweedfs::ensure();
            variables.extend(kubernetes::chart_tools());
        }
        if self.has(Part::Long) {
            azurite::ensure();
            variables.push(("CHAT_TESTS_LONG", "1".into()));
        }
        variables
    }

    /// The jobs that are not test programs of the build.
    fn tool_jobs(&self) -> Result<Vec<Job>> {
        let mut jobs = web::tests(self, "");
        if self.has(Part::Heavy) {
            jobs.extend(kubernetes::scenarios(self));
            jobs.extend(web::checks());
            jobs.extend(checks::lints(self)?);
            jobs.push(build::doc_tests());
        }
        Ok(jobs)
    }

    /// A job for each program that has tests of this run whose names contain `filter`.
    fn test_jobs(
        &self,
        programs: &Programs,
        variables: &Variables,
        filter: &str,
    ) -> Result<Vec<Job>> {
        let mut jobs = Vec::new();
        for (source, program) in programs {
            jobs.extend(schedule::job(&self.parts, source, program, filter)?);
        }
        for job in &mut jobs {
            job.command.envs(variables.iter().cloned());
        }
        Ok(jobs)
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

    /// Runs a job, and records its times for the closing table.
    fn timed(&self, job: &mut Job) -> Outcome {
        println!("--- {}", job.name);
        let began = self.start.elapsed();
        let outcome = job.run();
        let during = began..self.start.elapsed();
        self.tally().times.add_job(&job.name, during, outcome.cpu);
        outcome
    }

    /// Runs a job unless `--only` excludes it, and shows its output in one piece when it has ended.
    fn run(&self, mut job: Job) {
        if !self.only.is_empty() && !self.only.iter().any(|it| job.name.contains(it)) {
            return;
        }
        (self.unmatched.lock().expect("no job has panicked")).retain(|it| !job.name.contains(it));
        let outcome = self.timed(&mut job);
        let mut output = outcome.output;
        // A linter or a crash reports only to the standard error.
        if !outcome.succeeded && !output.contains("test result: FAILED") {
            output += &outcome.errors;
        }
        let shown = self.tally().count(&job.name, outcome.succeeded, &output);
        let verdict = if outcome.succeeded { "ok" } else { "FAILED" };
        println!("{}\n--- {}: {verdict}", shown.join("\n"), job.name);
    }

    fn conclude(&self) -> ExitCode {
        let mut tally = self.tally();
        for text in self.unmatched.lock().expect("no job has panicked").iter() {
            tally.count(
                &format!("--only {text}"),
                false,
                "no job has this text in its name",
            );
        }
        exit_code(tally.conclude(self.start.elapsed()))
    }
}
