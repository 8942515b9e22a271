//! Writes frozen memtables as segments, one at a time. A large node has several flushers. The
//! flusher also does the file I/O of scrub and repair. That of snapshot transfers keeps no state, so a
//! driver can run it on another thread.

use std::collections::VecDeque;

use chat_proto::ids::{NodeId, ShardId};
use chatd_core::rpc::peer::ToNode;
use chatd_core::runtime::ShardPosition;
use logstore::{
    flush::{FlushError, FlushJob},
    retire::Remains,
    snapshot::LinkJob,
};

use crate::{
    message::{ForkStep, ToLog, ToWorker},
    repair::DiskJob,
    segments::{Copying, Writing, Written},
};

/// How long a flush that found the disk full waits before it is tried again.
const FULL_RETRY_MS: u64 = 1_000;

/// An output of the flusher or the merger.
#[expect(
    clippy::large_enum_variant,
    reason = "boxing would cost every delivery an allocation"
)]
pub enum FromFlusher {
    /// To the worker of this shard.
    Worker(ShardId, ToWorker),
    /// To the log.
    Log(ToLog),
    /// To another node. May be lost.
    Node(NodeId, ToNode),
    /// A line for the operator's log.
    Remark(String),
    /// A write has failed. The node exits, because a failed write is never retried.
    Failed(String),
}

/// The shard and log index of a flush, for a crash report.
#[must_use]
pub fn place(job: &FlushJob) -> ShardPosition {
    ShardPosition {
        shard: ShardId(job.key().shard),
        position: job.position(),
        served: true,
    }
}

/// Executes flushes, and schedules the retry of those that found the disk full.
#[derive(Debug, Default)]
pub struct Flusher {
    /// Flushes that found the disk full, and when they are tried again: one a shard at most.
    retries: VecDeque<(u64, ShardId)>,
}

impl Flusher {
    /// When [`Flusher::due`] has something, if nothing happens before.
    #[must_use]
    pub fn deadline_ms(&self) -> Option<u64> {
        self.retries.front().map(|(due_ms, _)| *due_ms)
    }

    /// Has flushes tried again that are due.
    pub fn due(&mut self, now_ms: u64, out: &mut Vec<FromFlusher>) {
        while let Some((_, shard)) = self.retries.pop_front_if(|(due_ms, _)| *due_ms <= now_ms) {
            out.push(FromFlusher::Worker(shard, ToWorker::RetryFlush(shard)));
        }
    }

    /// Reads a piece of a segment for another node.
    pub fn copy(copying: Copying, out: &mut Vec<FromFlusher>) {
        let to = copying.to;
        match copying.read() {
            Ok((shard, piece)) => out.push(FromFlusher::Node(to, ToNode::Segments(shard, piece))),
            Err(error) => out.push(FromFlusher::Remark(format!(
                "a segment cannot be read for a snapshot transfer: {error}"
            ))),
        }
    }

    /// Writes a piece that has come from another node.
    pub fn write(writing: Writing, out: &mut Vec<FromFlusher>) {
        let (shard, is_retry) = (writing.shard, writing.is_retry);
        match writing.write() {
            Ok(written) => {
                if let Written::GivenUp(reason) | Written::NoSpace(reason) = &written
                    && !is_retry
                {
                    out.push(FromFlusher::Remark(format!(
                        "the snapshot transfer of shard {shard} will be retried: {reason}"
                    )));
                }
                out.push(FromFlusher::Worker(
                    shard,
                    ToWorker::Written(shard, written),
                ));
            }
            Err(error) => out.push(FromFlusher::Failed(error.to_string())),
        }
    }

    /// Gives a child its parent's segments.
    pub fn link(child: ShardId, job: LinkJob, out: &mut Vec<FromFlusher>) {
        let arrived = match job.run() {
            Ok(arrived) => Some(Box::new(arrived)),
            Err(error @ FlushError::DiskFull { .. }) => {
                out.push(FromFlusher::Remark(format!(
                    "the new shard {child} waits for its parent's segments: {error}"
                )));
                out.push(FromFlusher::Log(ToLog::ReleaseBallast));
                None
            }
            Err(error) => {
                return out.push(FromFlusher::Failed(format!(
                    "shard {child} cannot take its parent's segments: {error}"
                )));
            }
        };
        out.push(FromFlusher::Worker(
            child,
            ToWorker::Fork(child, Box::new(ForkStep::Linked(arrived))),
        ));
    }

    /// Deletes the files of a retired replica.
    pub fn delete(&self, remains: Remains, out: &mut Vec<FromFlusher>) {
        if let Err(error) = remains.delete() {
            out.push(FromFlusher::Remark(format!(
                "the files of a retired replica stay until the next purge round or start: {error}"
            )));
        }
    }

    /// Does a job of the scrub or of a repair.
    pub fn repair(&self, job: DiskJob, out: &mut Vec<FromFlusher>) {
        out.push(match job.run() {
            Ok((shard, done)) => {
                FromFlusher::Worker(shard, ToWorker::Repair(shard, Box::new(done)))
            }
            Err(error) => FromFlusher::Failed(error.to_string()),
        });
    }

    /// Writes the segments of one flush. What it wrote goes to the log, whose entry is the commit
    /// point.
    pub fn flush(&mut self, now_ms: u64, job: FlushJob, out: &mut Vec<FromFlusher>) {
        let shard = ShardId(job.key().shard);
        match job.run() {
            Ok(flushed) => out.push(FromFlusher::Log(ToLog::Flushed(Box::new(flushed)))),
            Err(error @ FlushError::DiskFull { .. }) => {
                // Space has to be freed from outside this process.
                self.retries.push_back((now_ms + FULL_RETRY_MS, shard));
                out.push(FromFlusher::Remark(format!(
                    "the flush of shard {shard} waits: {error}"
                )));
                out.push(FromFlusher::Log(ToLog::ReleaseBallast));
            }
            Err(FlushError::Older(error)) => {
                let blocked = ToWorker::FlushBlocked(shard, Box::new(error));
                out.push(FromFlusher::Worker(shard, blocked));
            }
            Err(error @ FlushError::Disk { .. }) => {
                let reason = format!("shard {shard} cannot be flushed: {error}");
                out.push(FromFlusher::Failed(reason));
            }
        }
    }
}
