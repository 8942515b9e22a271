//! Writes lines on a thread of its own, so that a stalled reader stops no other thread.

use std::{
    io, thread,
    time::{Duration, Instant},
};

use crossbeam_channel::{Sender, bounded};
use prometheus_client::metrics::counter::Counter;

/// The most lines that wait. Further ones are dropped.
const MAX_LINES: usize = 8_192;
/// How long an exiting process waits for its last lines.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

enum Job {
    Write(Vec<u8>),
    Confirm(Sender<()>),
}

/// The sending end of the queue to the writer thread.
pub(super) struct Queue {
    jobs: Sender<Job>,
    dropped: &'static Counter,
}

impl Queue {
    /// Spawns the writer thread. `dropped` counts the lines that find the queue full or cannot be written.
    pub(super) fn start(
        dropped: &'static Counter,
        mut write: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        let (sender, jobs) = bounded(MAX_LINES);
        thread::Builder::new().name("log".into()).spawn(move || {
            for job in jobs {
                match job {
                    Job::Write(line) => {
                        dropped.inc_by(write(&line).is_err().into());
                    }
                    Job::Confirm(done) => drop(done),
                }
            }
        })?;
        Ok(Self {
            jobs: sender,
            dropped,
        })
    }

    pub(super) fn push(&self, line: Vec<u8>) {
        if self.jobs.try_send(Job::Write(line)).is_err() {
            self.dropped.inc();
        }
    }

    /// Waits briefly until the queued lines are written.
    pub(super) fn drain(&self) {
        let (done, written) = bounded(0);
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        if self
            .jobs
            .send_deadline(Job::Confirm(done), deadline)
            .is_ok()
        {
            written.recv_deadline(deadline).ok();
        }
    }
}
