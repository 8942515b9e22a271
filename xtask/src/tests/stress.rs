//! `cargo xtask stress`: repeats process tests with delayed syncs, a busy loop and leadership transfers.

use std::{
    hint,
    process::{Command, ExitCode},
    thread,
};

use anyhow::{Result, ensure};

use super::{Part, Suite, web};
use crate::{
    root,
    steps::{must_pass, target},
};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Selects the tests whose name contains this text, and all tests of a program or a web test file whose
    /// path does. Without it, all process tests run.
    #[arg(default_value = "", hide_default_value = true)]
    filter: String,
    /// How often each test runs.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
}

pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode> {
    let Arguments { filter, runs } = arguments;
    let suite = Suite::new(vec![Part::Light, Part::Heavy], Vec::new())?;
    let variables = suite.install();
    let programs = suite.build().process_tests(&suite)?;
    ensure!(!programs.is_empty(), "the process tests cannot be built");
    let library = target().join("slow-sync.so");
    let mut compile = Command::new("cc");
    compile.args(["-shared", "-fPIC", "-Wall", "-Wextra", "-Werror", "-o"]);
    compile.arg(&library).arg(root().join("xtask/slow-sync.c"));
    must_pass("building the library that delays syncs", &mut compile)?;
    // The loader splits LD_PRELOAD at these characters, and only warns about a missing library.
    ensure!(
        !library.to_string_lossy().contains([' ', ':']),
        "set CARGO_TARGET_DIR to a path without a space or a colon"
    );
    // As a thread, the busy loop ends with this process, however that ends.
    thread::spawn(|| {
        loop {
            hint::black_box(());
        }
    });
    for run in 1..=*runs {
        let mut jobs = suite.test_jobs(&programs, &variables, filter)?;
        jobs.extend(web::tests(&suite, filter));
        for mut job in jobs {
            job.name = format!("run {run}: {}", job.name);
            job.command.env("LD_PRELOAD", &library);
            job.command.env("CHAT_TESTS_STRESS", "1");
            suite.run(job);
        }
        ensure!(
            suite.tally().has_results(),
            "no process test that can run here matches `{filter}`"
        );
    }
    Ok(suite.conclude())
}
