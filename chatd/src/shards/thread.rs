//! A shard thread. It passes the messages in its bounded queue to [`chat_node::worker`] and delivers
//! the worker's output. It waits only for that queue. Its shards are behind one lock, which the WAL
//! thread takes in [inline mode](super::inline_commit).
//!
//! Sessions, other shard threads and the WAL thread share the queue, so that one wait serves them
//! all. [`chat_node::queues`] defines which senders can find it full.

use std::sync::{Arc, Mutex, atomic::Ordering};

use chat_node::{
    message::{Merge, ToFlusher, ToLog, ToWorker},
    reader::{Read, Work},
    worker::{FromWorker, Worker},
};
use chatd_core::base::time::Now;
use chatd_core::rpc::peer::ToNode;
use chatd_core::rpc::session::MAX_RETAINED_ITEMS;
use chatd_core::runtime::{Counters, ToHost};
use chatd_core::shard::audit::WalkPage;
use crossbeam_channel::{Receiver, Sender};

use super::inline_commit::STALL_MS;
use super::shared::{Shared, ToThread, shard_thread};
use super::{corruption, segments};
use crate::base::clock;
use crate::base::watchdog::{self, Role};

/// How long a stopping thread waits for its commits. A stalled disk must not block the shutdown.
const STOP_AT_MOST_MS: u64 = 5_000;
/// How long a stopping thread waits for leadership transfers, which spare the peers an election
/// timeout.
const LEADERSHIP_TRANSFER_TIMEOUT_MS: u64 = 1_000;
/// How long a stopping thread waits for flushes, which spare the next start a replay.
const FLUSHES_MS: u64 = 2_500;
/// The most events taken before the shards are stepped, because larger batches cost latency. Raft messages do not
/// count, because they are cheap to take, and one round of heartbeats can have more.
const EVENTS_PER_PASS: usize = 1024;
/// How often a thread without deadlines checks whether the node has failed.
const LONGEST_WAIT_MS: u64 = 1_000;

/// The state of one shard thread: its worker, its queue and the senders to the other threads.
pub(super) struct Thread {
    pub(super) index: usize,
    pub(super) worker: Worker,
    pub(super) queue: Receiver<ToThread>,
    pub(super) log: Sender<ToLog>,
    pub(super) flusher: Sender<ToFlusher>,
    pub(super) transfers: Sender<ToFlusher>,
    /// The thread that reads `flusher`.
    pub(super) flush_role: Role,
    pub(super) merger: Sender<Merge>,
    pub(super) readers: Sender<Read>,
    pub(super) searchers: Sender<Read>,
    pub(super) shared: Arc<Shared>,
    pub(super) outputs: Vec<FromWorker>,
    /// The host's counters as last added to the metrics.
    pub(super) counted: Counters,
    /// When the thread was told to stop.
    pub(super) stop_ms: Option<u64>,
}

impl Thread {
    /// Runs until it is told to stop, or the node fails.
    pub(super) fn run(this: &Mutex<Self>) {
        let lock = || watchdog::lock(this, Role::Log);
        let (index, shared) = {
            let this = lock();
            (this.index, Arc::clone(&this.shared))
        };
        let sleepers = &shared.sleepers;
        sleepers.shards[index].register();
        while !shared.failed.load(Ordering::Acquire) {
            if sleepers.is_inline() {
                let began_ms = shared.load.round_began_ms.load(Ordering::Relaxed);
                if clock::mono_ms() >= began_ms.saturating_add(STALL_MS) {
                    sleepers.set_inline(false);
                }
                watchdog::park_until(clock::mono_ms() + STALL_MS);
                continue;
            }
            let mut this = lock();
            let due_ms = this.pass_if_due();
            if this.is_over(clock::mono_ms()) {
                return;
            }
            drop(this);
            if sleepers.is_inline() {
                // The WAL thread may have found the lock taken and skipped this thread.
                sleepers.log.wake();
            } else {
                watchdog::park_until(due_ms);
            }
        }
    }

    /// Runs [`Self::pass_if_due`] on the WAL thread. A panic is attributed to this shard thread.
    pub(super) fn pass_inline(&mut self) -> u64 {
        let (role, panic_context) = (shard_thread(self.index), self.worker.host().panic_context());
        watchdog::in_place_of(role, panic_context, || self.pass_if_due())
    }

    /// Drains the queue and steps the shards. Returns when the next pass is due.
    fn pass_if_due(&mut self) -> u64 {
        let now = clock::now();
        if self.due_ms(now.mono_ms) <= now.mono_ms {
            let mut counted = 0;
            for _ in 0..self.shared.bounds.worker {
                let Ok(event) = self.queue.try_recv() else {
                    break;
                };
                let is_raft = matches!(event, ToThread::Work(ToWorker::Host(ToHost::Peer { .. })));
                self.take(now, event);
                counted += usize::from(!is_raft);
                if counted == EVENTS_PER_PASS {
                    break;
                }
            }
            if !self.shared.failed.load(Ordering::Acquire) {
                self.step(clock::now());
            }
        }
        self.due_ms(now.mono_ms)
    }

    fn due_ms(&self, now_ms: u64) -> u64 {
        if self.queue.is_empty() {
            self.worker
                .deadline_ms()
                .unwrap_or(now_ms + LONGEST_WAIT_MS)
        } else {
            now_ms
        }
    }

    /// Whether the thread was told to stop, and has nothing more to wait for.
    fn is_over(&self, now_ms: u64) -> bool {
        let Some(stop_ms) = self.stop_ms else {
            return false;
        };
        if now_ms >= stop_ms + STOP_AT_MOST_MS {
            let commits = self.worker.commits_in_flight();
            tracing::warn!(
                commits,
                "the disk is too slow: stopping without waiting for \
                unacknowledged commits"
            );
            return true;
        }
        let host = self.worker.host();
        let hands_over =
            now_ms < stop_ms + LEADERSHIP_TRANSFER_TIMEOUT_MS && host.is_transferring_leadership();
        let flushes = now_ms < stop_ms + FLUSHES_MS
            && !self.shared.skips_flushes.load(Ordering::Acquire)
            && !self.shared.disk_full.load(Ordering::Acquire)
            && host.is_flushing_only_replica();
        self.worker.is_done() && !hands_over && !flushes
    }

    /// Handles one message from the queue.
    pub(super) fn take(&mut self, now: Now, event: ToThread) {
        let bytes = event.payload_bytes();
        self.shared.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        match event {
            ToThread::Work(to) => {
                self.worker.take(now, to, &mut self.outputs);
                self.carry(now);
            }
            ToThread::Age => {
                let waited_ms = self.worker.host_mut().take_waited_ms(now);
                self.shared.load.queues[self.index].answer(now.mono_ms, waited_ms);
            }
            // The requester may have timed out meanwhile.
            ToThread::Status(answer) => drop(answer.try_send(self.worker.status())),
            // Only the leader audits a shard, so that missing messages are counted once.
            ToThread::Walk(request, answer) if !self.worker.host().leads(request.shard) => {
                drop(answer.try_send(WalkPage::default()));
            }
            ToThread::Walk(request, answer) => {
                let page = self.worker.walk(request).unwrap_or_else(|error| {
                    tracing::error!(shard = request.shard.0, %error, "the audit skips the rest of a \
                        shard whose inboxes cannot be listed");
                    WalkPage {
                        gaps: 1,
                        ..WalkPage::default()
                    }
                });
                // Messages in a segment that another replica can supply are not lost.
                let is_reliable = !self.worker.awaits_repair(request.shard);
                drop(answer.try_send(if is_reliable {
                    page
                } else {
                    WalkPage::default()
                }));
            }
            ToThread::Segments(shard, answer) => {
                let store = self.worker.host().store(shard);
                drop(answer.try_send(store.map(|store| segments::list(store.shard()))));
            }
            ToThread::OpenCuts(answer) => drop(answer.try_send(self.worker.open_cuts())),
            ToThread::Leads(shard, answer) => {
                answer.try_send(self.worker.host().leads(shard)).ok();
            }
            ToThread::Layouts(shards, answer) => {
                let layout = |shard| Some((shard, self.worker.layout(shard)?));
                drop(answer.try_send(shards.into_iter().filter_map(layout).collect()));
            }
            ToThread::Footprints(shards, answer) => {
                drop(answer.try_send(self.worker.footprints(&shards)));
            }
            ToThread::StorageUse(answer) => drop(answer.try_send(self.worker.storage_use())),
            ToThread::PurgeWal(round) => {
                self.shared.send_to_log(&self.log, ToLog::Purge(round));
            }
            ToThread::ChangeTopology(change, answer) => {
                drop(answer.try_send(self.worker.host_mut().change_topology(now, &change)));
            }
            ToThread::InitializeTopology(topology) => {
                self.worker.host_mut().initialize_topology(now, &topology);
            }
            ToThread::ChangeSettings(change, answer) => {
                drop(answer.try_send(self.worker.host_mut().change_settings(now, change)));
            }
            ToThread::Stop => {
                self.worker.take(now, ToWorker::Finish, &mut self.outputs);
                self.stop_ms = Some(now.mono_ms);
            }
        }
    }

    /// Runs one pass over the shards.
    pub(super) fn step(&mut self, now: Now) {
        let busy = self.shared.peers.busy();
        self.worker.host_mut().set_busy(busy);
        self.worker.step(now, &mut self.outputs);
        if !self.outputs.is_empty() {
            Arc::clone(&self.shared).peers.at_once(|| self.carry(now));
        }
        self.count();
    }

    fn carry(&mut self, now: Now) {
        let (mut unread, mut corruption_changed) = (Vec::new(), false);
        for outputs in self.outputs.drain(..) {
            match outputs {
                FromWorker::Session(session, message) => self.shared.tell_session(session, message),
                FromWorker::Shard(message) => self.shared.tell_leader(message),
                FromWorker::Peer(node, shard, message) => {
                    self.shared
                        .peers
                        .send_to_node(node, &ToNode::Replica(shard, message));
                }
                FromWorker::Segments(node, shard, outputs) => {
                    self.shared
                        .peers
                        .send_to_node(node, &ToNode::Segments(shard, outputs));
                }
                FromWorker::Led(shard, term) => self.shared.peers.led_here(shard, term),
                // These answers pile up while a thread is delayed. Dropping one is safe, because it
                // is repeated.
                FromWorker::Log(ToLog::NoLeader(_)) if self.log.len() >= self.shared.bounds.log => {
                }
                FromWorker::Log(to) => {
                    // The WAL thread exits first only after a failure, and then this thread exits
                    // too.
                    if !self.shared.send_to_log(&self.log, to) {
                        tracing::debug!("the log thread has ended: the node is stopping");
                    }
                }
                FromWorker::Flusher(to) => {
                    let (queue, role) = if to.is_transfer() {
                        (&self.transfers, Role::Transfer)
                    } else {
                        (&self.flusher, self.flush_role)
                    };
                    // If the queue is full or closed, the memtable is freed on this thread, and a
                    // peer requests its piece again.
                    if matches!(to, ToFlusher::Free(_) | ToFlusher::Copy(_)) {
                        if queue.len() < self.shared.bounds.flusher {
                            drop(queue.try_send(to));
                        }
                    } else if watchdog::send(queue, role, to).is_err() {
                        tracing::debug!("the {role} thread has ended: the node is stopping");
                    }
                }
                // The queue has space for all merges that the workers may have under way.
                FromWorker::Merger(merge) => {
                    if self.merger.try_send(merge).is_err() {
                        tracing::debug!("the compaction thread has ended: the node is stopping");
                    }
                }
                // Each queue has space for all reads that a host may have in flight.
                FromWorker::Read(read) => {
                    let queue = match read.work {
                        Work::Prefetch(_) => &self.readers,
                        Work::Scan(..) => &self.searchers,
                    };
                    if let Err(error) = queue.try_send(read) {
                        tracing::error!(
                            "the reader threads have ended: a shard thread reads by itself"
                        );
                        unread.push(error.into_inner().run().1);
                    }
                }
                FromWorker::Stopped(shard, reason) => self.shared.shard_stopped(shard, reason),
                FromWorker::Replica(change) => {
                    self.shared.replica_changed(change);
                    corruption_changed = true;
                }
                FromWorker::Topology(topology) => {
                    self.shared.committed_topology.send_replace(topology);
                }
                FromWorker::Repair(notice) => {
                    corruption::record(notice, &self.shared.metrics.scrub, &self.shared.down);
                    corruption_changed = true;
                }
            }
        }
        if corruption_changed {
            let (corrupt, metrics) = (self.worker.corrupt_segments(), &self.shared.metrics.scrub);
            self.shared.corrupt.publish(self.index, corrupt, metrics);
        }
        self.outputs.shrink_to(MAX_RETAINED_ITEMS);
        for warmed in unread {
            self.worker.take(now, warmed, &mut self.outputs);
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
        metrics
            .writes_delayed
            .inc_by(now.writes_delayed - before.writes_delayed);
        metrics
            .writes_refused
            .inc_by(now.writes_refused - before.writes_refused);
        let lost = |of: &Counters| of.outbox_lost + of.undeliverable;
        metrics.messages_lost.inc_by(lost(now) - lost(before));
        metrics
            .cold_reads
            .inc_by(now.cold_reads - before.cold_reads);
        metrics
            .cold_reads_again
            .inc_by(now.repeated_misses - before.repeated_misses);
        metrics
            .outbox_resends
            .inc_by(now.outbox_resends - before.outbox_resends);
        let changes = now.membership_changes - before.membership_changes;
        metrics.moves.membership_changes.inc_by(changes);
        self.counted.clone_from(now);
        metrics.storage.count(self.worker.take_segment_writes());
        let positions = &self.shared.scrub_positions;
        corruption::count_scrub(self.index, &mut self.worker, &metrics.scrub, positions);
        if let installed @ 1.. = self.worker.take_installed() {
            metrics.snapshots_installed.inc_by(installed);
        }
    }
}
