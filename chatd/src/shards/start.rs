//! Opens the shards, starts their threads, and stops them again.

use std::{
    fs::{File, OpenOptions},
    io::BufWriter,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::JoinHandle,
};

use arc_swap::ArcSwap;
use chat_admin::DownShard;
use chat_node::{
    generation_bump::Losses,
    merger::Merger,
    message::{Merge, ToFlusher, ToLog},
    peers::Peers,
    preparer::Prepare,
    reader::Read,
    startup::{self, Hooks},
};
use chatd_core::replication::placement::map::ShardMap;
use chatd_core::runtime::{Counters, HostSettings};
use crossbeam_channel::{Receiver, Sender, bounded};
use logstore::{
    segment::SegmentFiles,
    storage::observed::{Observed, Observer},
};
use tokio::sync::{Notify, watch};

use super::commit::LogThread;
use super::flusher::FlushThread;
use super::load::Load;
use super::mailboxes::Sessions;
use super::merger::MergeThread;
use super::shared::{Shared, StartError, ToThread, shard_thread};
use super::thread::Thread;
use super::wake::Sleepers;
use super::{Shards, commit, corruption, priority, readers, scrub_positions};
use crate::base::watchdog::{self, Role, Watchdog};
use crate::base::{clock, planted};
use crate::telemetry::metrics::Metrics;

/// The configuration from which a node's shards are started.
pub struct Config {
    /// The storage and shard configuration.
    pub node: startup::Config,
    /// The number of flush threads, and of compaction threads. Each serves the same shard threads at all times, which
    /// keeps the jobs of a shard in order.
    pub background_threads: u16,
    /// Whether the pace of merges applies to all compaction threads together, and not to each.
    pub shares_merge_pace: bool,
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

/// The handles with which the threads are stopped and joined.
pub struct Join {
    shared: Arc<Shared>,
    log: Sender<ToLog>,
    shard_threads: Vec<JoinHandle<()>>,
    log_thread: JoinHandle<()>,
    pool_thread: JoinHandle<()>,
    /// The threads that exit with the last shard thread.
    helpers: Vec<JoinHandle<()>>,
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
            app_gate: Arc::default(),
            memory: host.memory,
            throttled: host.throttled,
            load_sources: Arc::default(),
            files,
        }
    }

    /// Opens the data directory, recovers it, and starts the threads. It returns before the shards
    /// have replayed their logs, which `NodeStatus::ready` reports.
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
            flushers,
            transfers,
            mergers,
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
        let mut helpers = readers::start(&readers_queue, &searchers_queue, threads.len(), &shared)?;
        helpers.push(shared.spawn(Role::Transfer, Arc::default(), || {
            priority::lower(priority::TRANSFER);
            transfers.run();
        })?);
        for (at, (flusher, merger)) in (0..).zip(flushers.into_iter().zip(mergers)) {
            helpers.push(shared.spawn(Role::Flush(at), Arc::default(), move || flusher.run())?);
            helpers.push(shared.spawn(Role::Merge(at), Arc::default(), move || merger.run())?);
        }
        let pool_log = log.clone();
        let pool_shared = Arc::clone(&shared);
        let prepare = move || commit::prepare_files(&pool_queue, &pool_log, &pool_shared);
        let pool_thread = shared.spawn(Role::Pool, Arc::default(), prepare)?;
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
            pool_thread,
            helpers,
        };
        Ok((shards, join))
    }
}

/// The state of each thread before it is spawned. Tests step these parts on a single thread.
pub(super) struct Parts {
    pub(super) shards: Shards,
    pub(super) threads: Vec<Thread>,
    pub(super) log_thread: LogThread,
    pub(super) log: Sender<ToLog>,
    pub(super) flushers: Vec<FlushThread>,
    pub(super) transfers: FlushThread,
    pub(super) mergers: Vec<MergeThread>,
    pub(super) pool_queue: Receiver<Prepare>,
    pub(super) readers_queue: Receiver<Read>,
    pub(super) searchers_queue: Receiver<Read>,
}

const HOOKS: Hooks = Hooks {
    opens: watchdog::about,
    applies: planted::apply,
};

impl Parts {
    pub(super) fn new(
        config: Config,
        sessions: Arc<Sessions>,
        metrics: Arc<Metrics>,
    ) -> Result<Self, StartError> {
        let Config {
            node: mut config,
            background_threads,
            shares_merge_pace,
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
        let bounds = node.queues;
        let log_began_at = node.log.stats().next_lsn.saturating_sub(2);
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
        let (transfers, transfer_queue) = bounded(2 * bounds.flusher);
        let Background {
            senders,
            flushers,
            mergers,
        } = Background::new(
            (0..background_threads).map(|_| node.merger.sibling(shares_merge_pace)),
            node.losses,
            &log_sender,
            &shared,
        );
        let (pool, pool_queue) = bounded(bounds.preparer);
        let (readers, readers_queue) = bounded(bounds.readers);
        let (searchers, searchers_queue) = bounded(bounds.readers);
        // Only the shard threads keep senders, so the flush and reader threads exit with the last of them.
        let threads = receivers.into_iter().zip(node.workers).enumerate();
        let threads = threads.zip(senders.iter().cycle());
        let threads = threads.map(
            |((index, (queue, worker)), (flush_role, flusher, merger))| Thread {
                index,
                worker,
                queue,
                log: log_sender.clone(),
                flusher: flusher.clone(),
                flush_role: *flush_role,
                transfers: transfers.clone(),
                merger: merger.clone(),
                readers: readers.clone(),
                searchers: searchers.clone(),
                shared: Arc::clone(&shared),
                outputs: Vec::new(),
                counted: Counters::default(),
                stop_ms: None,
            },
        );
        let threads = threads.collect();
        let log_thread = LogThread::new(node.log, log_queue, pool, Arc::clone(&shared), trace);
        Ok(Self {
            shards: Shards::new(&shared, node.map, host, files),
            threads,
            log_thread,
            log: log_sender.clone(),
            mergers,
            flushers,
            transfers: FlushThread::new(transfer_queue, log_sender, shared, None),
            pool_queue,
            readers_queue,
            searchers_queue,
        })
    }
}

/// The flush and compaction threads, and the senders of each pair.
#[derive(Default)]
struct Background {
    senders: Vec<(Role, Sender<ToFlusher>, Sender<Merge>)>,
    flushers: Vec<FlushThread>,
    mergers: Vec<MergeThread>,
}

impl Background {
    fn new(
        mergers: impl Iterator<Item = Merger>,
        losses: Losses,
        log: &Sender<ToLog>,
        shared: &Arc<Shared>,
    ) -> Self {
        let (losses, mut all) = (Arc::new(Mutex::new(losses)), Self::default());
        for (at, merger) in (0..).zip(mergers) {
            let (flushes, queue) = bounded(2 * shared.bounds.flusher);
            let losses = Some(Arc::clone(&losses));
            all.flushers.push(FlushThread::new(
                queue,
                log.clone(),
                Arc::clone(shared),
                losses,
            ));
            let (merges, queue) = bounded(shared.bounds.merger);
            all.mergers.push(MergeThread {
                queue,
                merger,
                log: log.clone(),
                shared: Arc::clone(shared),
            });
            all.senders.push((Role::Flush(at), flushes, merges));
        }
        all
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
        self.helpers.into_iter().for_each(join);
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
