//! Runs one command of the suite, and measures its CPU time.

use std::{
    ffi::OsStr,
    fs,
    io::{self, BufRead as _, BufReader, Read as _},
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use crate::root;

/// How long the errors of a job that has ended may take to arrive.
const LAST_ERROR_WAIT: Duration = Duration::from_secs(1);
/// So many lines of a job's errors are repeated if it fails.
const KEPT_ERROR_LINES: usize = 10_000;
/// The unit of the times in `/proc/PID/stat`.
const CLOCK_TICK: Duration = Duration::from_millis(10);

pub(super) struct Job {
    pub(super) name: String,
    pub(super) command: Command,
    pub(super) has_timeouts: bool,
}

#[derive(Default)]
pub(super) struct Outcome {
    pub(super) succeeded: bool,
    pub(super) output: String,
    /// The standard error, which is also passed on as it comes.
    pub(super) errors: String,
    /// The CPU time of the process and of the descendants that were waited for.
    pub(super) cpu: Duration,
}

impl Job {
    /// A job whose tests wait on the real clock.
    pub(super) fn waiting(name: &str, program: impl AsRef<OsStr>, arguments: &str) -> Self {
        let mut command = Command::new(program);
        command.args(arguments.split_whitespace());
        command.current_dir(root());
        Self {
            name: name.to_owned(),
            command,
            has_timeouts: true,
        }
    }

    /// A job without timeouts, which runs at the lowest CPU priority.
    pub(super) fn computing(name: &str, program: impl AsRef<OsStr>, arguments: &str) -> Self {
        let mut job = Self::waiting(name, "nice", "-n 19");
        job.command.arg(program).args(arguments.split_whitespace());
        job.has_timeouts = false;
        job
    }

    pub(super) fn run(&mut self) -> Outcome {
        self.try_run().unwrap_or_else(|error| Outcome {
            errors: format!("it cannot be run: {error}"),
            ..Outcome::default()
        })
    }

    fn try_run(&mut self) -> io::Result<Outcome> {
        let command = self.command.stdin(Stdio::null()).stdout(Stdio::piped());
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
        let mut output = Vec::new();
        let mut pipe = child.stdout.take().expect("it is piped");
        pipe.read_to_end(&mut output)?;
        let cpu = cpu_at_exit(child.id()).unwrap_or_default();
        Ok(Outcome {
            succeeded: child.wait()?.success(),
            output: String::from_utf8_lossy(&output).into_owned(),
            errors: std::iter::from_fn(|| errors.recv_timeout(LAST_ERROR_WAIT).ok()).collect(),
            cpu,
        })
    }
}

/// Waits until a child is a zombie, whose times are final and can still be read.
fn cpu_at_exit(pid: u32) -> Option<Duration> {
    loop {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let mut fields = stat.rsplit_once(") ")?.1.split(' ');
        if fields.next()? == "Z" {
            // These are utime, stime, cutime and cstime.
            let ticks = fields.skip(10).take(4).map(|it| it.parse::<u32>().ok());
            return Some(CLOCK_TICK * ticks.sum::<Option<u32>>()?);
        }
        thread::sleep(CLOCK_TICK);
    }
}

#[cfg(test)]
mod unit {
    use super::*;

    #[test]
    fn the_cpu_time_includes_children_and_excludes_waits() {
        let mut job = Job::waiting("", "sh", "-c");
        let script = "(ulimit -t 1; while :; do :; done); sleep 1; echo ended; exit 1";
        job.command.arg(script);
        let outcome = job.run();
        assert_eq!((outcome.succeeded, &*outcome.output), (false, "ended\n"));
        let cpu_ms = outcome.cpu.as_millis();
        assert!((300..1_900).contains(&cpu_ms), "{cpu_ms}");
    }
}
