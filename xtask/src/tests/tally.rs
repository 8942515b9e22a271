//! Counts passed, failed and skipped tests from libtest's output.
//!
//! A test that cannot run here prints `SKIPPED: name: why`. Libtest counts it as passed, but this module
//! counts it as skipped. A failed job that is not a test, such as a lint, counts as one failure. An ignored function
//! whose reason begins with `not a test` is the entry point of a command or a subprocess, and is not counted.

use std::time::Duration;

use super::times::Times;

/// The number of a failed job's last lines that the summary repeats.
const EXCERPT_LINES: usize = 60;

/// The counts of passed, failed and skipped tests.
#[derive(Default)]
pub(super) struct Tally {
    passed: u64,
    failed: u64,
    skipped: u64,
    skips: Vec<String>,
    failures: Vec<String>,
    /// The output of failed jobs. The summary repeats it, because a CI log may keep only its end.
    excerpts: Vec<String>,
    pub(super) times: Times,
}

impl Tally {
    /// Counts what a job has printed, and gives the lines that are worth showing.
    pub(super) fn count<'a>(
        &mut self,
        job: &str,
        succeeded: bool,
        output: &'a str,
    ) -> Vec<&'a str> {
        let before = self.failed;
        let mut reader = Reader::default();
        let shown: Vec<_> = output
            .lines()
            .filter(|line| reader.take(line, self))
            .collect();
        if !succeeded && self.failed == before {
            // It is no test, or it died: there is no line that says so.
            self.failed += 1;
            self.failures.push(job.to_owned());
        }
        if self.failed > before {
            self.excerpts.push(excerpt(job, &shown));
        }
        shown
    }

    pub(super) fn has_results(&self) -> bool {
        self.passed + self.failed > 0
    }

    /// Prints the last lines. True if nothing has failed.
    pub(super) fn conclude(&self, total: Duration) -> bool {
        for reason in &self.skips {
            println!("skipped: {reason}");
        }
        println!("{}", self.times.tables(total));
        for excerpt in &self.excerpts {
            println!("{excerpt}");
        }
        for name in &self.failures {
            println!("failed: {name}");
        }
        println!("{}", self.line());
        self.failed == 0
    }

    pub(super) fn skip(&mut self, reason: &str) {
        self.skipped += 1;
        self.skips.push(reason.to_owned());
    }

    fn line(&self) -> String {
        format!(
            "{} passed, {} failed, {} skipped",
            self.passed, self.failed, self.skipped
        )
    }
}

/// The end of a job's output, without successful tests and the stack frames of the standard library, libtest
/// and Tokio.
fn excerpt(job: &str, lines: &[&str]) -> String {
    let noise = [
        " ... ok",
        "at /rustc/",
        ": core::",
        ": std::",
        ": <core::",
        ": <std::",
        ": test::",
        ": tokio::runtime::",
    ];
    let is_useful = |line: &&str| !line.is_empty() && !noise.iter().any(|it| line.contains(it));
    let useful: Vec<_> = lines.iter().copied().filter(is_useful).collect();
    let end = &useful[useful.len().saturating_sub(EXCERPT_LINES)..];
    format!("--- {job} failed:\n    {}", end.join("\n    "))
}

/// Reads libtest's output.
#[derive(Default)]
struct Reader {
    /// Within what successful tests printed.
    quiet: bool,
    /// Of the present test binary.
    skipped_here: u64,
}

impl Reader {
    /// Counts a line; whether it is to be shown.
    fn take(&mut self, line: &str, tally: &mut Tally) -> bool {
        match line {
            "successes:" => self.quiet = true,
            "failures:" => self.quiet = false,
            _ => {}
        }
        if let Some(reason) = line.strip_prefix("SKIPPED: ") {
            tally.skip(reason);
            self.skipped_here += 1;
        }
        if let Some((name, reason)) = line
            .strip_prefix("test ")
            .and_then(|it| it.split_once(" ... ignored"))
            && !self.quiet
            && !reason.starts_with(", not a test")
        {
            tally.skip(&format!("{name}{}", reason.replacen(',', ":", 1)));
        }
        if let Some(counts) = line.strip_prefix("test result: ") {
            self.quiet = false;
            for part in counts.split([';', '.']) {
                let words: Vec<&str> = part.split_whitespace().collect();
                if let [count, what] = words[..]
                    && let Ok(count) = count.parse::<u64>()
                {
                    match what {
                        // libtest has those that said SKIPPED among the passed.
                        "passed" => tally.passed += count.saturating_sub(self.skipped_here),
                        "failed" => tally.failed += count,
                        _ => {}
                    }
                }
            }
            self.skipped_here = 0;
        }
        // The last line of `cargo xtask e2e`. Its SKIPPED lines have been counted above. What a
        // successful test printed is no result, whatever its form.
        if !self.quiet
            && let [passed, "passed,", failed, "failed,", _, "skipped"] =
                line.split(' ').collect::<Vec<_>>()[..]
            && let (Ok(passed), Ok(failed)) = (passed.parse::<u64>(), failed.parse::<u64>())
        {
            tally.passed += passed;
            tally.failed += failed;
            // Only the total of the whole run may have this form.
            return false;
        }
        if let Some((name, _)) = line
            .strip_prefix("test ")
            .and_then(|it| it.split_once(" ... FAILED"))
        {
            tally.failures.push(name.to_owned());
        }
        tally.times.add_test(line);
        !self.quiet
    }
}

#[cfg(test)]
mod unit {
    use super::*;

    #[test]
    fn results_are_summed_and_skips_are_not_passes() {
        let output = "running 3 tests\n\
            test a ... ok\ntest b ... FAILED <0.100s>\ntest c ... ok\n\nsuccesses:\n\n---- c stdout ----\n\
            SKIPPED: c: no ptrace here\n\n\nsuccesses:\n    a\n    c\n\nfailures:\n\n---- b stdout ----\n\
            boom\n\ntest result: FAILED. 2 passed; 1 failed; 0 ignored; 0 measured; 0 filtered out; \
            finished in 0.11s\n\ntest d ... ignored\ntest e ... ignored, it is slow\n\
            test f ... ignored, not a test: a command\n\
            test result: ok. 40 passed; 0 failed; 3 ignored; 0 measured; 0 filtered \
            out; finished in 1.00s\n";
        let mut tally = Tally::default();
        let shown = tally.count("both", false, output);
        assert_eq!(tally.line(), "41 passed, 1 failed, 3 skipped");
        assert!(!tally.conclude(Duration::ZERO));
        assert_eq!(tally.failures, ["b"]);
        assert_eq!(tally.skips, ["c: no ptrace here", "d", "e: it is slow"]);
        assert!(shown.contains(&"boom") && !shown.contains(&"---- c stdout ----"));
    }

    #[test]
    fn the_summary_keeps_the_cause_of_a_failure_that_many_tests_followed() {
        let later = "test b ... ok\n".repeat(2 * EXCERPT_LINES);
        let frames =
            "3: tokio::runtime::park\n14: test::run_test\n17: <std::thread::Thread>::new\n";
        let output =
            format!("test a ... FAILED\nENOENT\n{frames}{later}120 passed, 1 failed, 0 skipped\n");
        let mut tally = Tally::default();
        tally.count("fine", true, &later);
        tally.count("web", false, &output);
        let expected = "--- web failed:\n    test a ... FAILED\n    ENOENT";
        assert_eq!(tally.excerpts, [expected]);
    }

    #[test]
    fn scenarios_are_counted_like_tests() {
        let output = "test a ... ok\ntest b ... FAILED\nSKIPPED: c: no nodes\n\
            1 passed, 1 failed, 1 skipped\n";
        let mut tally = Tally::default();
        let shown = tally.count("scenarios", false, output);
        assert_eq!(tally.line(), "1 passed, 1 failed, 1 skipped");
        assert_eq!(tally.failures, ["b"]);
        assert_eq!(shown.len(), 3);
    }

    #[test]
    fn a_total_that_a_successful_test_prints_is_not_counted() {
        let output =
            "successes:\n41 passed, 1 failed, 3 skipped\ntest result: ok. 1 passed; 0 failed;\n";
        let mut tally = Tally::default();
        tally.count("xtask", true, output);
        assert_eq!(tally.line(), "1 passed, 0 failed, 0 skipped");
    }

    #[test]
    fn a_program_that_died_has_failed_whatever_failed_before_it() {
        let mut tally = Tally::default();
        tally.count("clippy", false, "error: no");
        tally.count("edge", false, "running 3 tests\ntest a ... ok");
        assert_eq!(tally.failures, ["clippy", "edge"]);
        assert_eq!(tally.line(), "0 passed, 2 failed, 0 skipped");
    }

    #[test]
    fn a_skip_line_before_its_result_does_not_underflow() {
        let mut tally = Tally::default();
        let mut reader = Reader::default();
        for line in [
            "successes:",
            "SKIPPED: a: x",
            "SKIPPED: b: y",
            "test result: ok. 2 passed; 0 failed; 0 ignored",
        ] {
            reader.take(line, &mut tally);
        }
        assert_eq!(tally.line(), "0 passed, 0 failed, 2 skipped");
        assert!(tally.conclude(Duration::ZERO));
    }
}
