//! A flush thread. It passes jobs to [`chat_node::flusher`], and delivers the results to the WAL
//! thread and the shard threads. A further one runs the jobs of snapshot transfers.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError, atomic::Ordering},
    time::Duration,
};

use chat_node::{
    flusher::{self, Flusher, FromFlusher},
    generation_bump::Losses,
    message::{ToFlusher, ToLog},
};
use chat_proto::ids::ShardId;
use chatd_core::rpc::peer::{Segments, ToNode};
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use logstore::shard::Retired;

use super::shared::Shared;
use crate::base::{clock, watchdog};

/// Large runs are unlinked at this many bytes per interval, so that flushes run in between and the disk's
/// discards do not delay the WAL's syncs.
const FREE_BYTES: u64 = 64 << 20;
const FREE_INTERVAL_MS: u64 = 50;

/// The state of a flush thread.
pub(super) struct FlushThread {
    pub(super) queue: Receiver<ToFlusher>,
    log: Sender<ToLog>,
    shared: Arc<Shared>,
    flusher: Flusher,
    /// `None` on the thread for snapshot transfers.
    losses: Option<Arc<Mutex<Losses>>>,
    outputs: Vec<FromFlusher>,
    /// The large runs that are being unlinked, oldest first.
    retired: VecDeque<Retired>,
    next_free_ms: u64,
}

impl FlushThread {
    pub(super) fn new(
        queue: Receiver<ToFlusher>,
        log: Sender<ToLog>,
        shared: Arc<Shared>,
        losses: Option<Arc<Mutex<Losses>>>,
    ) -> Self {
        Self {
            queue,
            log,
            shared,
            flusher: Flusher::default(),
            losses,
            outputs: Vec::new(),
            retired: VecDeque::new(),
            next_free_ms: 0,
        }
    }

    /// Runs until all senders are dropped or a write fails.
    pub(super) fn run(mut self) {
        loop {
            let free_ms = self.retired.front().map(|_| self.next_free_ms);
            let asked = match self.flusher.deadline_ms().into_iter().chain(free_ms).min() {
                None => watchdog::receive(&self.queue).map_err(|_| RecvTimeoutError::Disconnected),
                Some(due_ms) => {
                    let wait_ms = due_ms.saturating_sub(clock::mono_ms());
                    watchdog::receive_within(&self.queue, Duration::from_millis(wait_ms))
                }
            };
            let asked = match asked {
                Ok(asked) => Some(asked),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            if !self.step(clock::mono_ms(), asked) {
                return;
            }
        }
    }

    /// Runs one job and any retries that are due. Returns false if the thread must exit.
    pub(super) fn step(&mut self, now_ms: u64, asked: Option<ToFlusher>) -> bool {
        self.flusher.due(now_ms, &mut self.outputs);
        let disk = &*self.shared.disk;
        self.shared.scrub_positions.save(disk, now_ms);
        match asked {
            // A skipped flush runs after the next start.
            Some(ToFlusher::Flush(job)) if !self.shared.skips_flushes.load(Ordering::Acquire) => {
                watchdog::about(Some(flusher::place(&job)));
                self.flusher.flush(now_ms, *job, &mut self.outputs);
                watchdog::about(None);
            }
            Some(ToFlusher::Free(retired)) => self.retire(retired),
            Some(ToFlusher::Delete(remains)) => self.flusher.delete(remains, &mut self.outputs),
            Some(ToFlusher::Renewed(shard)) => self.renewed(shard),
            Some(ToFlusher::Copy(copying)) => Flusher::copy(copying, &mut self.outputs),
            Some(ToFlusher::Write(writing)) => Flusher::write(writing, &mut self.outputs),
            Some(ToFlusher::Link(child, job)) => Flusher::link(child, *job, &mut self.outputs),
            Some(ToFlusher::Repair(job)) => self.flusher.repair(*job, &mut self.outputs),
            Some(ToFlusher::Flush(_)) | None => {}
        }
        let goes_on = carry(&mut self.outputs, &self.shared, &self.log);
        self.free_due(now_ms);
        goes_on
    }

    /// Frees memtables and small runs at once, and large runs too if a whole queue of them waits already.
    fn retire(&mut self, mut retired: Retired) {
        if retired.file_bytes() > FREE_BYTES && self.retired.len() < self.shared.bounds.flusher {
            retired.free_some(0);
            self.retired.push_back(retired);
        }
    }

    /// Unlinks the next files, or all of them if the disk is full or the node stops.
    fn free_due(&mut self, now_ms: u64) {
        let flush_lacks_space = self.flusher.deadline_ms().is_some();
        if flush_lacks_space
            || self.shared.disk_full.load(Ordering::Acquire)
            || self.shared.stopping.load(Ordering::Acquire)
        {
            self.retired.clear();
        } else if now_ms >= self.next_free_ms
            && let Some(oldest) = self.retired.front_mut()
        {
            self.next_free_ms =
                now_ms + oldest.free_some(FREE_BYTES) * FREE_INTERVAL_MS / FREE_BYTES;
            self.retired.pop_front_if(|it| it.file_bytes() == 0);
        }
    }

    fn renewed(&self, shard: ShardId) {
        let Some(losses) = &self.losses else {
            return;
        };
        let mut losses = losses.lock().unwrap_or_else(PoisonError::into_inner);
        for (shard, settled) in losses.renewed(shard) {
            match settled {
                Ok(()) => tracing::warn!(
                    shard,
                    "a restore or an accepted data loss is now announced to clients and other shards"
                ),
                Err(error) => {
                    tracing::error!(shard, %error, "the marker of a restore or an accepted \
                    data loss cannot be removed: check the disk")
                }
            }
        }
        let renews = losses.are_untold();
        self.shared.renews.store(renews, Ordering::Release);
    }
}

/// Delivers the outputs of the flusher or the merger. Returns false if the thread must exit.
pub(super) fn carry(outputs: &mut Vec<FromFlusher>, shared: &Shared, log: &Sender<ToLog>) -> bool {
    let mut goes_on = true;
    for outputs in outputs.drain(..) {
        match outputs {
            FromFlusher::Worker(shard, to) => shared.tell(shard, to),
            FromFlusher::Log(to) => goes_on &= shared.send_to_log(log, to),
            FromFlusher::Node(node, outputs) => {
                if shared.peers.send_to_node(node, &outputs)
                    && let ToNode::Segments(_, Segments::Piece { piece, .. }) = &outputs
                {
                    let sent = &shared.metrics.snapshot_sent_bytes;
                    sent.inc_by(piece.len() as u64);
                }
            }
            FromFlusher::Remark(remark) => tracing::warn!("{remark}"),
            FromFlusher::Failed(reason) => {
                shared.fail(reason);
                goes_on = false;
            }
        }
    }
    goes_on
}
