//! A shard thread: gives [`chat_node::worker`] what comes into its one bounded queue, and
//! carries what it says. It owns its shards without locks, and waits for its queue alone.
//!
//! The queue is shared by sessions, other shard threads and the log thread, so that
//! one wait serves them all. [`chat_node::queues`] says who finds it full, and who never does.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use chat_core::{
    host::{Counters, ShardStatus, ToHost},
    message::{LIST_KEEPS, Now},
    peer::ToNode,
    placement::map::SYSTEM,
    shard::walk::{WalkPage, WalkRequest},
};
use chat_node::{
    message::{ToFlusher, ToLog, ToWorker},
    reader::Read,
    worker::{FromWorker, Worker},
};
use chat_wire::ids::ShardId;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};

use crate::{
    clock,
    watch::{self, Role},
};

use super::{Shared, segments::InSegments};

/// At its end a thread waits for its commits for so long: a disk that takes nothing must not
/// keep the node.
const STOP_AT_MOST_MS: u64 = 5_000;
/// For so long it waits for other nodes to lead what it has led: else they would find out only that it is gone.
const HANDS_OVER_MS: u64 = 1_000;
/// Events taken before the shards are stepped: larger batches cost latency.
const EVENTS_A_PASS: usize = 1024;

/// What a shard thread is told.
pub(super) enum ToThread {
    /// What its worker is told.
    Work(ToWorker),
    /// Somebody wants to know how long one waits here: see `QueueAge`.
    Age,
    /// How the shards are.
    Status(Sender<Vec<ShardStatus>>),
    /// The next page of the sampled walk.
    Walk(WalkRequest, Sender<WalkPage>),
    /// What a shard has in segments; `None` if it is not here.
    Segments(ShardId, Sender<Option<InSegments>>),
    /// Registry and plan of the system shard.
    Registry(Sender<Result<serde_json::Value, String>>),
    /// Finish what is under way, and end.
    Stop,
}

/// See the module.
pub(super) struct Thread {
    pub(super) index: usize,
    pub(super) worker: Worker,
    pub(super) queue: Receiver<ToThread>,
    pub(super) log: Sender<ToLog>,
    pub(super) flusher: Sender<ToFlusher>,
    pub(super) readers: Sender<Read>,
    pub(super) shared: Arc<Shared>,
    pub(super) said: Vec<FromWorker>,
    /// What the metrics know of the host's counters.
    pub(super) counted: Counters,
}

impl Thread {
    /// Runs until it is told to stop, or the node fails.
    pub(super) fn run(mut self) {
        let mut told_ms: Option<u64> = None;
        self.step(clock::now());
        loop {
            let mut stop = false;
            match watch::receive_within(&self.queue, self.wait()) {
                Ok(event) => stop |= self.take(clock::now(), event),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            for _ in 1..EVENTS_A_PASS {
                let Ok(event) = self.queue.try_recv() else {
                    break;
                };
                stop |= self.take(clock::now(), event);
            }
            let now = clock::now();
            if stop {
                told_ms = Some(now.mono_ms);
            }
            if self.shared.failed.load(Ordering::Acquire) {
                return;
            }
            self.step(now);
            if let Some(told_ms) = told_ms {
                let hands_over =
                    now.mono_ms < told_ms + HANDS_OVER_MS && self.worker.host().is_handing_over();
                if self.worker.is_done() && !hands_over {
                    return;
                }
                if now.mono_ms >= told_ms + STOP_AT_MOST_MS {
                    let commits = self.worker.commits_in_flight();
                    tracing::warn!(commits, "the disk is behind: what it has not taken is left");
                    return;
                }
            }
        }
    }

    fn wait(&self) -> Duration {
        let now_ms = clock::mono_ms();
        let due_ms = self.worker.deadline_ms().unwrap_or(now_ms + 1000);
        Duration::from_millis(due_ms.saturating_sub(now_ms).min(1000))
    }

    /// Takes what has come. True if it says stop.
    pub(super) fn take(&mut self, now: Now, event: ToThread) -> bool {
        match event {
            ToThread::Work(to) => {
                self.worker.take(now, to, &mut self.said);
                self.carry(now);
            }
            ToThread::Age => {
                let waited_ms = self.worker.host_mut().take_waited_ms(now);
                self.shared.load.queues[self.index].answer(now.mono_ms, waited_ms);
            }
            // Whoever asked may have gone meanwhile.
            ToThread::Status(answer) => drop(answer.try_send(self.worker.host().status())),
            // Its leader walks it, so that what is missing is counted once.
            ToThread::Walk(request, answer) if !self.worker.host().leads(request.shard) => {
                drop(answer.try_send(WalkPage::default()));
            }
            ToThread::Walk(request, answer) => {
                let page = self.worker.walk(request).unwrap_or_else(|error| {
                    tracing::error!(shard = request.shard.0, %error, "a walk ends where inboxes cannot be listed");
                    WalkPage {
                        gaps: 1,
                        ..WalkPage::default()
                    }
                });
                drop(answer.try_send(page));
            }
            ToThread::Segments(shard, answer) => {
                let store = self.worker.host().store(shard);
                drop(answer.try_send(store.map(|store| InSegments::of(store.shard()))));
            }
            ToThread::Registry(answer) => {
                let system = self.worker.host().store(SYSTEM);
                drop(answer.try_send(super::registry::read(system)));
            }
            ToThread::Stop => {
                self.worker.take(now, ToWorker::Finish, &mut self.said);
                return true;
            }
        }
        false
    }

    /// One pass over the shards.
    pub(super) fn step(&mut self, now: Now) {
        let busy = self.shared.peers.busy();
        self.worker.host_mut().set_busy(busy);
        self.worker.step(now, &mut self.said);
        if !self.said.is_empty() {
            Arc::clone(&self.shared).peers.at_once(|| self.carry(now));
        }
        self.count();
    }

    fn carry(&mut self, now: Now) {
        let mut unread = Vec::new();
        for said in self.said.drain(..) {
            match said {
                FromWorker::Session(session, message) => self.shared.tell_session(session, message),
                FromWorker::Shard(message) => self.shared.tell_leader(message),
                FromWorker::Peer(node, shard, message) => {
                    self.shared
                        .peers
                        .say(node, &ToNode::Replica(shard, message));
                }
                FromWorker::Segments(node, shard, said) => {
                    self.shared.peers.say(node, &ToNode::Segments(shard, said));
                }
                FromWorker::Led(shard, term) => self.shared.peers.led_here(shard, term),
                FromWorker::Log(to) => {
                    // The log thread ends first only when it has failed; then this one does too.
                    if watch::send(&self.log, Role::Log, to).is_err() {
                        tracing::debug!("the log thread has ended: the node is stopping");
                    }
                }
                // With a full queue, or at the end, a memtable is freed here and now, and a piece for
                // another node is asked for again.
                FromWorker::Flusher(to @ (ToFlusher::Free(_) | ToFlusher::Copy(_))) => {
                    drop(self.flusher.try_send(to));
                }
                FromWorker::Flusher(to) => {
                    if watch::send(&self.flusher, Role::Flush, to).is_err() {
                        tracing::debug!("the flush thread has ended: the node is stopping");
                    }
                }
                // The queue of the readers has room for all that a host may have on its way.
                FromWorker::Read(read) => {
                    if let Err(error) = self.readers.try_send(read) {
                        tracing::error!(
                            "the reader threads have ended: a shard thread reads by itself"
                        );
                        let read = error.into_inner();
                        unread.push(ToWorker::Host(ToHost::Warmed {
                            shard: read.shard,
                            ticket: read.ticket,
                        }));
                    }
                }
                FromWorker::Stopped(shard, reason) => self.shared.shard_stopped(shard, reason),
            }
        }
        self.said.shrink_to(LIST_KEEPS);
        for warmed in unread {
            self.worker.take(now, warmed, &mut self.said);
        }
    }

    fn count(&mut self) {
        let (now, before) = (self.worker.host().counters(), &self.counted);
        let metrics = &self.shared.metrics;
        metrics
            .messages_acknowledged
            .inc_by(now.acknowledged - before.acknowledged);
        metrics
            .messages_delivered
            .inc_by(now.delivered - before.delivered);
        metrics
            .duplicates_suppressed
            .inc_by(now.duplicates - before.duplicates);
        let lost = |of: &Counters| of.outbox_lost + of.undeliverable;
        metrics.messages_lost.inc_by(lost(now) - lost(before));
        metrics
            .cold_reads
            .inc_by(now.cold_reads - before.cold_reads);
        metrics
            .cold_reads_again
            .inc_by(now.cold_again - before.cold_again);
        self.counted.clone_from(now);
        if let installed @ 1.. = self.worker.take_installed() {
            metrics.snapshots_installed.inc_by(installed);
        }
    }
}
