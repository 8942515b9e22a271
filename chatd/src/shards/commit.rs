//! The WAL thread. It passes the requests that arrived during the last sync to
//! [`chat_node::log_writer`], and delivers the results to the other threads. In [inline
//! mode](super::inline_commit) it also steps the shards.

use std::{
    fs::File,
    io::{BufWriter, Write as _},
    sync::{Arc, Mutex, Weak, atomic::Ordering},
    time::{Duration, Instant},
};

use chat_node::{
    log_writer::{FromLog, LogWriter, Written},
    message::{ToLog, ToWorker},
    preparer::Prepare,
};
use chatd_core::runtime::ToHost;
use crossbeam_channel::{Receiver, Sender};
use logstore::engine::LogError;

use super::inline_commit::InlineCommit;
use super::shared::{Shared, ToThread};
use super::thread::Thread;
use crate::base::clock;
use crate::base::watchdog::{self, Role};

/// The maximum number of requests in one group commit.
const MAX_GROUP_COMMIT_REQUESTS: usize = 256;
/// A group commit takes no more requests beyond this size, because the next commit waits for all of
/// it.
const MAX_GROUP_COMMIT_BYTES: u64 = 4 * 1024 * 1024;

/// The state of the WAL thread.
pub(super) struct LogThread {
    pub(super) writer: LogWriter,
    queue: Receiver<ToLog>,
    pool: Sender<Prepare>,
    shared: Arc<Shared>,
    /// Records the size of each write, so that a benchmark can replay the writes on a plain file.
    trace: Option<BufWriter<File>>,
    outputs: Vec<FromLog>,
}

impl LogThread {
    pub(super) fn new(
        writer: LogWriter,
        queue: Receiver<ToLog>,
        pool: Sender<Prepare>,
        shared: Arc<Shared>,
        trace: Option<BufWriter<File>>,
    ) -> Self {
        Self {
            writer,
            queue,
            pool,
            shared,
            trace,
            outputs: Vec::new(),
        }
    }

    /// Runs until it is stopped or a write or sync fails. After a failure nothing more is
    /// acknowledged, and the node exits.
    pub(super) fn run(mut self, threads: &[Weak<Mutex<Thread>>]) {
        if let Err(error) = self.serve(threads) {
            self.shared
                .fail(format!("the write-ahead log cannot be written: {error}"));
        }
    }

    fn serve(&mut self, threads: &[Weak<Mutex<Thread>>]) -> Result<(), LogError> {
        let shared = Arc::clone(&self.shared);
        let (sleepers, round_began_ms) = (&shared.sleepers, &shared.load.round_began_ms);
        sleepers.log.register();
        let (mut inline, mut rest_ms) = (
            InlineCommit::default(),
            clock::mono_ms() + self.writer.wait_ms(),
        );
        loop {
            let (began, began_ms, was_inline) =
                (Instant::now(), clock::mono_ms(), sleepers.is_inline());
            round_began_ms.store(began_ms, Ordering::Relaxed);
            let pass_ms = if was_inline {
                pass_for(threads)
            } else {
                u64::MAX
            };
            let first = self.queue.try_recv().ok();
            let commits = first.is_some();
            if commits || began_ms >= rest_ms {
                if self.step(began_ms, first)? {
                    // A commit that is still waiting has not been acknowledged.
                    return self.writer.rest();
                }
                rest_ms = clock::mono_ms() + self.writer.wait_ms();
            }
            round_began_ms.store(u64::MAX, Ordering::Relaxed);
            let is_inline = inline.next(clock::mono_ms(), was_inline, began.elapsed(), commits);
            sleepers.set_inline(is_inline && !shared.stopping.load(Ordering::Acquire));
            watchdog::park_until(if self.queue.is_empty() {
                rest_ms.min(pass_ms)
            } else {
                0
            });
        }
    }

    /// Commits the queued requests. Returns true if one of them asks the thread to stop.
    pub(super) fn step(&mut self, now_ms: u64, first: Option<ToLog>) -> Result<bool, LogError> {
        let mut stop = false;
        match first {
            Some(to) => stop |= self.writer.take(now_ms, to, &mut self.outputs),
            None => self.writer.rest()?,
        }
        for _ in 1..MAX_GROUP_COMMIT_REQUESTS {
            if self.writer.gathered_bytes() >= MAX_GROUP_COMMIT_BYTES {
                break;
            }
            let Ok(to) = self.queue.try_recv() else { break };
            stop |= self.writer.take(now_ms, to, &mut self.outputs);
        }
        let started = Instant::now();
        if let Some(written) = self.writer.commit(&mut self.outputs)? {
            self.count(started.elapsed(), written);
            let end = self.writer.stats().last_lsn;
            self.shared.load.log_end.store(end, Ordering::Relaxed);
        }
        // The results are delivered first, so that they do not wait for the housekeeping.
        self.carry();
        self.writer.run_housekeeping(now_ms, &mut self.outputs)?;
        self.carry();
        let purged = self.writer.purged_round();
        self.shared.purged_round.store(purged, Ordering::Release);
        let used = self.writer.stats().percent_used();
        self.shared.load.log_percent.store(used, Ordering::Relaxed);
        Ok(stop)
    }

    fn carry(&mut self) {
        for outputs in self.outputs.drain(..) {
            match outputs {
                FromLog::Worker(shard, to) => self.shared.tell(shard, to),
                FromLog::DiskFull(full) => {
                    tracing::warn!(
                        full,
                        "the disk-full state changed: writes are refused while full is true"
                    );
                    self.shared.disk_full.store(full, Ordering::Release);
                    for thread in 0..self.shared.threads() {
                        self.shared.send_to_thread(
                            thread,
                            ToThread::Work(ToWorker::Host(ToHost::DiskFull(full))),
                        );
                    }
                }
                FromLog::Prepare(job) => {
                    if watchdog::send(&self.pool, Role::Pool, job).is_err() {
                        tracing::debug!("the pool thread has ended: the node is stopping");
                    }
                }
                FromLog::Remark(remark) => tracing::warn!("{remark}"),
            }
        }
    }

    fn count(&mut self, took: Duration, written: Written) {
        let metrics = &self.shared.metrics;
        metrics.log_sync_seconds.observe(took.as_secs_f64());
        metrics.storage.wal_bytes.inc_by(written.bytes);
        #[expect(clippy::cast_precision_loss, reason = "for a histogram")]
        {
            metrics.log_batch_entries.observe(written.entries as f64);
            metrics.log_batch_bytes.observe(written.bytes as f64);
        }
        if let Some(trace) = &mut self.trace
            && let Err(error) = writeln!(trace, "{}", written.bytes).and_then(|()| trace.flush())
        {
            tracing::warn!(%error, "the file in log.trace_writes cannot be written, so tracing stops");
            self.trace = None;
        }
    }
}

/// Runs a pass for each shard thread that has work, on the calling thread. Returns when the next is
/// due.
fn pass_for(threads: &[Weak<Mutex<Thread>>]) -> u64 {
    let pass =
        |thread: &Weak<Mutex<Thread>>| Some(thread.upgrade()?.try_lock().ok()?.pass_inline());
    threads.iter().filter_map(pass).min().unwrap_or(u64::MAX)
}

/// The loop of the pool thread, which runs the jobs of [`chat_node::preparer`].
pub(super) fn prepare_files(jobs: &Receiver<Prepare>, log: &Sender<ToLog>, shared: &Shared) {
    while let Ok(job) = watchdog::receive(jobs) {
        if !shared.send_to_log(log, ToLog::Prepared(job.run())) {
            return;
        }
    }
}
