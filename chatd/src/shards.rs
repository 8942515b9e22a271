//! The shards of this node and the threads that run them.
//!
//! Shard threads step the Raft replicas. The WAL thread commits their entries with one write and one
//! sync. The flush thread writes segments, the compaction thread merges them, and reader threads load
//! data that is not in memory.
//!
//! Sessions reach the shards through [`Shards::submit`], and shards reach sessions through
//! [`Sessions::send`]. These two calls are the boundary between the async tasks and the threads.

use std::{
    fs::{File, OpenOptions},
    io::BufWriter,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::JoinHandle,
};

use arc_swap::ArcSwap;
use chat_admin::{DownShard, SegmentList};
use chat_node::{
    message::{ToLog, ToWorker},
    peers::{Forwarded, Peers},
    preparer::Prepare,
    reader::Read,
    startup::{self, Hooks},
};
use chat_proto::ids::{NodeId, SessionId, ShardId};
use chatd_core::replication::placement::map::{SYSTEM, ShardMap};
use chatd_core::replication::topology::Topology;
use chatd_core::replication::topology::change::TopologyChange;
use chatd_core::rpc::request::ToShard;
use chatd_core::rpc::session::ToSession;
use chatd_core::runtime::{
    ChangeOutcome, Counters, HostSettings, MemoryUse, ThrottledConversations, ToHost,
    TopologyOutcome,
};
use chatd_core::schema::settings::SettingsChange;
use chatd_core::shard::audit::{WalkPage, WalkRequest};
use commit::LogThread;
use crossbeam_channel::{Receiver, Sender, bounded};
use flusher::FlushThread;
use load::Load;
use logstore::{
    segment::SegmentFiles,
    storage::observed::{Observed, Observer},
};
use merger::MergeThread;
use shared::{Shared, ToThread, shard_thread};
use standby::Standby;
use thread::Thread;
use tokio::sync::{Notify, watch};
use wake::Sleepers;

use crate::{
    clock,
    mailboxes::{Mailbox, Sessions},
    metrics::{Metrics, load_source::LoadSource},
    overload::memory_limit,
    planted,
    watchdog::{self, Role, Watchdog},
};

mod commit;
mod corruption;
mod cuts;
mod flusher;
mod inline_commit;
mod load;
mod merger;
mod moves;
mod priority;
mod purge;
mod readers;
mod scrub_positions;
mod segments;
mod shared;
mod standby;
mod status;
mod storage;
mod summary;
mod thread;
mod wake;

pub(crate) use shared::StartError;
pub(crate) use status::NodeStatus;
pub(crate) use summary::{ReplicaSummary, SplitLimits, Summary};

/// The configuration from which a node's shards are started.
pub struct Config {
    /// The storage and shard configuration.
    pub node: startup::Config,
    /// How fast the node verifies its segments. 0 turns the scrub off.
    pub scrub_bytes_per_second: u64,
    /// A file that receives the size of each WAL write, one per line.
    pub trace_log_writes: Option<PathBuf>,
    /// The most bytes of messages and log entries that wait for the shard threads.
    pub max_queued_bytes: usize,
    /// The watchdog that monitors the threads.
    pub watchdog: Arc<Watchdog>,
    /// The other nodes of the cluster.
    pub peers: Arc<Peers>,
}

/// A handle to the shards of this node. It is cheap to clone.
#[derive(Clone)]
pub struct Shards {
    shared: Arc<Shared>,
    map: Arc<ArcSwap<ShardMap>>,
    /// Whether a doubling may pause writes now.
    pub(crate) is_doubling: Arc<AtomicBool>,
    pub(crate) memory: Arc<MemoryUse>,
    pub(crate) throttled: Arc<ThrottledConversations>,
    /// What the node throttles, for the diagnosis.
    pub(crate) load_sources: Arc<ArcSwap<Vec<LoadSource>>>,
    pub(crate) files: Arc<SegmentFiles>,
}

/// The handles with which the threads are stopped and joined.
pub struct Join {
    shared: Arc<Shared>,
    log: Sender<ToLog>,
    shard_threads: Vec<JoinHandle<()>>,
    log_thread: JoinHandle<()>,
    flush_thread: JoinHandle<()>,
    transfer_thread: JoinHandle<()>,
    merge_thread: JoinHandle<()>,
    pool_thread: JoinHandle<()>,
    reader_threads: Vec<JoinHandle<()>>,
}

impl Shards {
    fn new(
        shared: &Arc<Shared>,
        map: Arc<ShardMap>,
        host: HostSettings,
        files: Arc<SegmentFiles>,
    ) -> Self {
        Self {
            shared: Arc::clone(shared),
            map: Arc::new(ArcSwap::new(map)),
            is_doubling: Arc::default(),
            memory: host.memory,
            throttled: host.throttled,
            load_sources: Arc::default(),
            files,
        }
    }

    /// Opens the data directory, recovers it, and starts the threads. It returns before the shards
    /// have replayed their logs, which [`NodeStatus::ready`] reports.
    ///
    /// # Errors
    /// [`StartError`] if the data directory cannot be used or a thread cannot be spawned.
    pub fn start(
        config: Config,
        sessions: Arc<Sessions>,
        metrics: Arc<Metrics>,
    ) -> Result<(Self, Join), StartError> {
        let Parts {
            shards,
            threads,
            log_thread,
            log,
            flusher,
            transfers,
            merger,
            pool_queue,
            readers_queue,
            searchers_queue,
        } = Parts::new(config, sessions, metrics)?;
        let shared = Arc::clone(&shards.shared);
        let trails: Vec<_> = threads
            .iter()
            .map(|it| it.worker.host().panic_context())
            .collect();
        let threads: Vec<_> = threads.into_iter().map(Mutex::new).map(Arc::new).collect();
        let lent: Vec<_> = threads.iter().map(Arc::downgrade).collect();
        let log_thread = shared.spawn(Role::Log, Arc::default(), move || log_thread.run(&lent))?;
        let flush_thread = shared.spawn(Role::Flush, Arc::default(), move || flusher.run())?;
        let transfer_thread = shared.spawn(Role::Transfer, Arc::default(), || {
            priority::lower(priority::TRANSFER);
            transfers.run();
        })?;
        let merge_thread = shared.spawn(Role::Merge, Arc::default(), move || merger.run())?;
        let (pool_log, pool_shared) = (log.clone(), Arc::clone(&shared));
        let prepare = move || commit::prepare_files(&pool_queue, &pool_log, &pool_shared);
        let pool_thread = shared.spawn(Role::Pool, Arc::default(), prepare)?;
        let reader_threads =
            readers::start(&readers_queue, &searchers_queue, threads.len(), &shared)?;
        let shard_threads = threads
            .into_iter()
            .zip(trails)
            .enumerate()
            .map(|(index, (thread, panic_context))| {
                shared.spawn(shard_thread(index), panic_context, move || {
                    Thread::run(&thread)
                })
            })
            .collect::<Result<_, _>>()?;
        let join = Join {
            shared,
            log,
            shard_threads,
            log_thread,
            flush_thread,
            transfer_thread,
            merge_thread,
            pool_thread,
            reader_threads,
        };
        Ok((shards, join))
    }

    /// Routes a session's request to the leader of its shard. It never blocks.
    ///
    /// # Errors
    /// The request is returned if the queue is full, the memory is exhausted or the node is stopping.
    #[expect(clippy::result_large_err, reason = "as below")]
    pub fn submit(&self, mailbox: &Mailbox, to: ToShard) -> Result<(), ToShard> {
        if self.memory.is_exhausted() && to.request.describe().req.is_some() {
            return Err(to);
        }
        match self.shared.peers.forward(&mailbox.asked, to) {
            Forwarded::Here(to) => return self.submit_here(to),
            Forwarded::There => {}
            Forwarded::Full(to) => return Err(to),
            Forwarded::Not(node, shard) => {
                let not_led = ToSession::NotLed(shard);
                self.shared.tell_own(node, mailbox.session(), not_led);
            }
        }
        Ok(())
    }

    /// Sends a message to a shard's worker. A message that will be resent is dropped if the queue is
    /// full.
    pub(crate) fn tell(&self, shard: ShardId, to: ToWorker) {
        self.shared.tell(shard, to);
    }

    /// Queues a session's request for the local thread of its shard. It never blocks.
    ///
    /// # Errors
    /// The request is returned if the queue is full or the node is stopping.
    #[expect(
        clippy::result_large_err,
        reason = "it comes back by value: nothing is copied or boxed on the way in"
    )]
    pub fn submit_here(&self, to: ToShard) -> Result<(), ToShard> {
        let thread = self.shared.thread_of(to.shard);
        self.shared
            .offer(thread, ToWorker::Host(ToHost::Session(to)))
            .map_err(|to| {
                self.shared.count_full(thread);
                match to {
                    ToWorker::Host(ToHost::Session(to)) => to,
                    _ => unreachable!("what comes back is what was sent"),
                }
            })
    }

    /// The bytes of the messages and log entries that wait for the shard threads.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.shared.queued_bytes.load(Ordering::Relaxed)
    }

    /// The bytes of incoming snapshots that wait for the disk.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.shared.snapshots.held_bytes()
    }

    /// Returns the longest queueing delay of a shard thread in ms, and the percentage of the WAL
    /// budget in use. It also starts the next measurement.
    #[must_use]
    pub fn pressures(&self) -> (u64, u64) {
        let now_ms = clock::now().mono_ms;
        let load = &self.shared.load;
        let threads = load.queues.iter().zip(&self.shared.queues);
        let ages =
            threads.map(|(age, queue)| age.look(now_ms, || queue.try_send(ToThread::Age).is_ok()));
        let queue_ms = ages.max().unwrap_or(0);
        (0..self.threads()).for_each(|thread| self.shared.sleepers.wake_for(thread));
        (queue_ms, load.log_percent.load(Ordering::Relaxed))
    }

    /// Asks the shard threads to flush large memtables, because memory is low.
    pub fn memory_short(&self) {
        for thread in 0..self.shared.threads() {
            // If the queue is full, the next overload check repeats this.
            drop(
                self.shared
                    .offer(thread, ToWorker::Host(ToHost::MemoryShort)),
            );
        }
    }

    /// The durable end of the WAL when this node started.
    #[must_use]
    pub fn began_at(&self) -> u64 {
        self.shared.load.log_began_at
    }

    /// The durable end of the WAL now, or 0 before the first write.
    #[must_use]
    pub fn log_end(&self) -> u64 {
        self.shared.load.log_end.load(Ordering::Relaxed)
    }

    /// Publishes how far this node's clock is ahead of its peers' clocks.
    pub fn note_clock_ahead(&self, ahead_ms: i64) {
        self.shared.metrics.clock_ahead_ms.set(ahead_ms);
    }

    /// Sets whether this node declines leadership because of its clock or a partial partition.
    pub fn better_not_lead(&self, better_not: bool) {
        self.change_standby(|standby| standby.unfit = better_not);
    }

    /// Starts or ends a drain of leaderships. After it ends, they return to the preferred leader.
    pub(crate) fn set_drained(&self, drained: bool) {
        self.change_standby(|standby| standby.drained = drained);
    }

    /// Makes this node report its shutdown to the peers that ask for its status.
    pub(crate) fn announce_shutdown(&self) {
        self.standby().stopping = true;
    }

    fn change_standby(&self, change: impl FnOnce(&mut Standby)) {
        // The lock is held while the threads are told, so that an older state never arrives last.
        let mut standby = self.standby();
        change(&mut standby);
        for thread in 0..self.threads() {
            // If the queue is full, the peer heartbeat repeats this within a second.
            self.tell_thread(thread, ToHost::BetterNotLead(standby.declines_leadership()));
        }
    }

    fn standby(&self) -> MutexGuard<'_, Standby> {
        let standby = self.shared.standby.lock();
        standby.unwrap_or_else(PoisonError::into_inner)
    }

    /// Reports that a peer is down, so that the shards it led elect new leaders at once.
    pub fn node_is_gone(&self, node: NodeId) {
        for thread in 0..self.threads() {
            // If the queue is full, its shards wait for the election timeout instead.
            self.tell_thread(thread, ToHost::Gone { node });
        }
    }

    /// Sends an event to a shard thread. Returns false if its queue is full.
    pub(crate) fn tell_thread(&self, thread: usize, event: ToHost) -> bool {
        self.shared.offer(thread, ToWorker::Host(event)).is_ok()
    }

    /// The number of shard threads.
    pub(crate) fn threads(&self) -> usize {
        self.shared.threads()
    }

    /// The routing state and outbound queues for the other nodes.
    pub(crate) fn peers(&self) -> &Peers {
        &self.shared.peers
    }

    /// Delivers a message from a node to a local session.
    pub(crate) fn tell_own(&self, from: NodeId, session: SessionId, message: ToSession) {
        self.shared.tell_own(from, session, message);
    }

    /// The shard map of the topology that this node has adopted.
    #[must_use]
    pub fn map(&self) -> Arc<ShardMap> {
        self.map.load_full()
    }

    /// Resolves with the reason when the node must exit because a write failed.
    pub async fn failed(&self) -> String {
        loop {
            let told = self.shared.failure_told.notified();
            if let Some(reason) = self.shared.failure.get() {
                return reason.clone();
            }
            told.await;
        }
    }

    /// Returns the node's status. It waits for every shard thread, so call it off the event loop.
    #[must_use]
    pub fn status(&self) -> NodeStatus {
        let ask = |thread| self.shared.ask(thread, ToThread::Status);
        let threads: Vec<Option<Vec<_>>> = (0..self.threads()).map(ask).collect();
        let is_paused = threads
            .iter()
            .flatten()
            .flatten()
            .any(|it| it.retention_paused);
        // A thread that has not answered may still be paused, and a false 0 would reset the alert.
        if is_paused || threads.iter().all(Option::is_some) {
            let storage = &self.shared.metrics.storage;
            storage.retention_paused.set(is_paused.into());
        }
        let down = self.shared.down();
        let status = NodeStatus::new(
            self.shared.node,
            &self.map(),
            threads,
            down,
            self.shared.failure.get().cloned(),
            status::Conditions {
                disk_full: self.shared.disk_full.load(Ordering::Relaxed),
                disk_hangs: self.disk_hangs(),
                owes_generation: self.shared.renews.load(Ordering::Acquire),
            },
        );
        let status = status.with_corrupt(self.shared.corrupt.problems());
        status.show(&self.shared.metrics);
        status
    }

    /// Whether a WAL write has been in progress for seconds.
    #[must_use]
    pub fn disk_hangs(&self) -> bool {
        self.shared.load.disk_hangs(clock::mono_ms())
    }

    /// Condenses a status into the form that is sent to peers.
    pub(crate) fn summary(&self, status: &NodeStatus) -> Summary {
        Summary {
            level: self.peers().level().0,
            throttled: self.load_sources.load().to_vec(),
            missing_memory: memory_limit::describe_missing(&self.memory),
            ..Summary::new(status, &self.shared.metrics, self.standby().is_leaving())
        }
    }

    /// Lists the segments of a shard's local replica. It waits for the shard's thread, so call it off
    /// the event loop.
    pub fn in_segments(&self, shard: ShardId) -> Result<SegmentList, String> {
        let down = self.shared.down();
        if let Some(down) = down.iter().find(|down| down.shard == shard.0) {
            return Err(format!("the replica is down: {}", down.reason));
        }
        let thread = self.shared.thread_of(shard);
        let told = self
            .shared
            .ask(thread, |answer| ToThread::Segments(shard, answer));
        told.ok_or("the replica's shard thread does not answer in time")?
            .ok_or_else(|| "the replica is not running".into())
    }

    /// The newest topology that the local replica of shard 0 has applied. It starts at revision 0.
    pub(crate) fn committed_topology(&self) -> watch::Receiver<Arc<Topology>> {
        self.shared.committed_topology.subscribe()
    }

    /// Advances a change of the topology, if shard 0 is led here. It waits for that shard's thread, so
    /// call it off the event loop. Returns `None` if the thread does not answer in time.
    pub(crate) fn change_topology(&self, change: Arc<TopologyChange>) -> Option<TopologyOutcome> {
        let question = |answer| ToThread::ChangeTopology(change, answer);
        self.shared.ask(self.shared.thread_of(SYSTEM), question)
    }

    /// Stores this topology in shard 0, if that is led here and lacks it. It never blocks.
    pub(crate) fn initialize_topology(&self, topology: Arc<Topology>) {
        let thread = self.shared.thread_of(SYSTEM);
        let queue = &self.shared.queues[thread];
        // The caller repeats this, so it must not take the space that is reserved for completions.
        if queue.len() < self.shared.bounds.sessions {
            drop(queue.try_send(ToThread::InitializeTopology(topology)));
            self.shared.sleepers.wake_for(thread);
        }
    }

    /// Advances a change of the cluster's settings, if shard 0 is led here. Waits for its thread:
    /// call it off the event loop. `None` if the thread does not answer in time.
    pub(crate) fn change_settings(&self, change: SettingsChange) -> Option<ChangeOutcome> {
        let question = |answer| ToThread::ChangeSettings(change, answer);
        self.shared.ask(self.shared.thread_of(SYSTEM), question)
    }

    /// The shards that the background audit visits, in order.
    pub fn walk_order(&self) -> impl Iterator<Item = ShardId> + '_ {
        self.map().shards()
    }

    /// Reads one page for the background audit, or returns `None` if the shard's thread is busy or
    /// has exited. It waits for that thread, so call it off the event loop.
    #[must_use]
    pub fn walk_page(&self, request: WalkRequest) -> Option<WalkPage> {
        let thread = self.shared.thread_of(request.shard);
        if self.shared.queues[thread].len() >= self.shared.bounds.sessions {
            return None;
        }
        self.shared
            .ask(thread, |answer| ToThread::Walk(request, answer))
    }
}

/// The state of each thread before it is spawned. Tests step these parts on a single thread.
struct Parts {
    shards: Shards,
    threads: Vec<Thread>,
    log_thread: LogThread,
    log: Sender<ToLog>,
    flusher: FlushThread,
    transfers: FlushThread,
    merger: MergeThread,
    pool_queue: Receiver<Prepare>,
    readers_queue: Receiver<Read>,
    searchers_queue: Receiver<Read>,
}

const HOOKS: Hooks = Hooks {
    opens: watchdog::about,
    applies: planted::apply,
};

impl Parts {
    fn new(
        config: Config,
        sessions: Arc<Sessions>,
        metrics: Arc<Metrics>,
    ) -> Result<Self, StartError> {
        let Config {
            node: mut config,
            scrub_bytes_per_second,
            trace_log_writes,
            max_queued_bytes,
            watchdog,
            peers,
        } = config;
        config.storage = Arc::new(Observed::new(config.storage, Arc::new(DiskCalls)));
        let mut node = startup::open(&config, clock::now(), HOOKS)?;
        scrub_positions::resume(&mut node.workers, scrub_bytes_per_second, &*config.storage);
        report_removed(node.removed.len());
        let host = node.workers[0].host().settings().clone();
        let files = Arc::clone(node.workers[0].segment_files());
        let trace = open_trace(trace_log_writes.as_deref())?;
        let channels = node.workers.iter().map(|_| bounded(node.queues.worker));
        let (queues, receivers): (Vec<_>, Vec<_>) = channels.unzip();
        let (bounds, log_began_at) = (node.queues, node.log.stats().next_lsn.saturating_sub(2));
        let shared = Arc::new(Shared {
            memory: Arc::clone(&host.memory),
            snapshots: node.snapshots,
            queued_bytes: AtomicUsize::new(0),
            max_queued_bytes,
            scrub_positions: scrub_positions::ScrubPositions::default(),
            node: config.host.node,
            sessions,
            peers,
            metrics,
            queues,
            bounds,
            sleepers: Sleepers::new(node.workers.len()),
            disk_full: AtomicBool::new(node.disk_full),
            renews: AtomicBool::new(node.losses.are_untold()),
            stopping: AtomicBool::new(false),
            skips_flushes: AtomicBool::new(false),
            failed: AtomicBool::new(false),
            failure: OnceLock::new(),
            failure_told: Notify::new(),
            down: Mutex::new(node.down.into_iter().map(report_down).collect()),
            corrupt: corruption::CorruptSegments::default(),
            watchdog,
            standby: Mutex::default(),
            disk: Arc::clone(&config.storage),
            purged_round: 0.into(),
            committed_topology: watch::Sender::default(),
            load: Load::new(node.workers.len(), log_began_at),
        });

        // Droppable messages fill at most half of a queue. In inline mode the WAL thread would
        // otherwise wait for itself, or for a flush.
        let (log_sender, log_queue) = bounded(2 * bounds.log);
        let (flusher, flusher_queue) = bounded(2 * bounds.flusher);
        let (transfers, transfer_queue) = bounded(2 * bounds.flusher);
        let (merger, merger_queue) = bounded(bounds.merger);
        let (pool, pool_queue) = bounded(bounds.preparer);
        let (readers, readers_queue) = bounded(bounds.readers);
        let (searchers, searchers_queue) = bounded(bounds.readers);
        // Only the shard threads keep senders, so the flush and reader threads exit with the last of them.
        let threads = receivers.into_iter().zip(node.workers).enumerate();
        let threads = threads.map(|(index, (queue, worker))| Thread {
            index,
            worker,
            queue,
            log: log_sender.clone(),
            flusher: flusher.clone(),
            transfers: transfers.clone(),
            merger: merger.clone(),
            readers: readers.clone(),
            searchers: searchers.clone(),
            shared: Arc::clone(&shared),
            outputs: Vec::new(),
            counted: Counters::default(),
            stop_ms: None,
        });
        let threads = threads.collect();
        let log_thread = LogThread::new(node.log, log_queue, pool, Arc::clone(&shared), trace);
        Ok(Self {
            shards: Shards::new(&shared, node.map, host, files),
            threads,
            log_thread,
            log: log_sender.clone(),
            merger: MergeThread {
                queue: merger_queue,
                merger: node.merger,
                log: log_sender.clone(),
                shared: Arc::clone(&shared),
            },
            transfers: FlushThread::new(
                transfer_queue,
                log_sender.clone(),
                Arc::clone(&shared),
                None,
            ),
            flusher: FlushThread::new(flusher_queue, log_sender, shared, Some(node.losses)),
            pool_queue,
            readers_queue,
            searchers_queue,
        })
    }
}

impl Join {
    /// Makes [`Self::stop`] leave the memtables to the next start.
    pub fn skip_flushes(&self) {
        self.shared.skips_flushes.store(true, Ordering::Release);
    }

    /// Lets the shard threads finish their current work, syncs the WAL, and joins all threads. After
    /// a failure they have already exited.
    ///
    /// The time is bounded whatever the state of the WAL. Shard threads abandon flushes and
    /// unacknowledged commits after a few seconds. Flushes that have not begun by then run after the next
    /// start.
    pub fn stop(self) {
        self.shared.stopping.store(true, Ordering::Release);
        self.shared.watchdog.ask_to_end();
        for thread in 0..self.shared.threads() {
            self.shared.send_to_thread(thread, ToThread::Stop);
        }
        for thread in self.shard_threads {
            join(thread);
        }
        self.shared.skips_flushes.store(true, Ordering::Release);
        // The flush and reader threads exit when their last sender is dropped, and the pool thread
        // exits with the WAL thread.
        join(self.flush_thread);
        join(self.transfer_thread);
        join(self.merge_thread);
        for thread in self.reader_threads {
            join(thread);
        }
        self.shared.send_to_log(&self.log, ToLog::Stop);
        drop(self.log);
        join(self.log_thread);
        join(self.pool_thread);
    }
}

fn report_removed(files: usize) {
    if files > 0 {
        tracing::info!(
            files,
            "removed unfinished segments that a crash left behind"
        );
    }
}

fn report_down(down: startup::Down) -> DownShard {
    tracing::error!(shard = down.shard, reason = down.reason, "a shard is down");
    DownShard {
        shard: down.shard,
        reason: down.reason,
    }
}

fn open_trace(path: Option<&Path>) -> Result<Option<BufWriter<File>>, StartError> {
    let Some(path) = path else {
        return Ok(None);
    };
    let opened = OpenOptions::new().create(true).append(true).open(path);
    let file = opened.map_err(|source| StartError::Io {
        what: "the file in log.trace_writes cannot be opened",
        source,
    })?;
    Ok(Some(BufWriter::new(file)))
}

fn join(thread: JoinHandle<()>) {
    let name = thread.thread().name().unwrap_or_default().to_owned();
    if thread.join().is_err() {
        tracing::error!(name, "a thread has panicked");
    }
}

/// Tells the watchdog when a thread is in a disk call.
struct DiskCalls;

impl Observer for DiskCalls {
    fn begins(&self) {
        watchdog::disk_begins();
    }

    fn ends(&self) {
        watchdog::disk_ends();
    }
}

#[cfg(test)]
mod tests;
