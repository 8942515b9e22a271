//! The state that a node's threads share: their queues, the routes to sessions and peers, and the
//! failure flag.

use std::{
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};

use chat_admin::{DownShard, SegmentList};
use chat_node::{
    message::{ToLog, ToWorker},
    peers::Peers,
    queues::Queues,
    startup,
    worker::StorageUse,
};
use chat_proto::ids::{NodeId, SessionId, ShardId};
use chatd_core::replication::topology::Topology;
use chatd_core::replication::topology::change::TopologyChange;
use chatd_core::rpc::between_shards::ShardMessage;
use chatd_core::rpc::capacity::Footprint;
use chatd_core::rpc::peer::ToNode;
use chatd_core::rpc::session::ToSession;
use chatd_core::runtime::compaction::Layout;
use chatd_core::runtime::{
    ChangeOutcome, MemoryUse, PanicContext, ShardStatus, ToHost, TopologyOutcome,
};
use chatd_core::schema::settings::SettingsChange;
use chatd_core::shard::audit::{WalkPage, WalkRequest};
use crossbeam_channel::{Sender, TrySendError, bounded};
use tokio::sync::{Notify, watch};

use super::corruption::CorruptSegments;
use super::load::Load;
use super::mailboxes::Sessions;
use super::standby::Standby;
use super::wake::Sleepers;
use crate::base::watchdog::{self, Role, Watchdog};
use crate::telemetry::metrics::{self, Metrics};

/// How long a caller waits for a shard thread's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// A message to a shard thread.
pub(super) enum ToThread {
    /// An input for the thread's worker.
    Work(ToWorker),
    /// A probe that measures the queueing delay for `QueueAge`.
    Age,
    /// A request for the status of the thread's shards.
    Status(Sender<Vec<ShardStatus>>),
    /// A request for the next page of the background audit.
    Walk(WalkRequest, Sender<WalkPage>),
    /// A request for a shard's segments. The answer is `None` if no replica runs here.
    Segments(ShardId, Sender<Option<SegmentList>>),
    /// A request for the cuts that a backup is to upload from here.
    OpenCuts(Sender<Vec<chat_node::worker::OpenCut>>),
    /// Whether a shard is led here.
    Leads(ShardId, Sender<bool>),
    /// The runs and pending merges of these replicas.
    Layouts(Vec<ShardId>, Sender<Vec<(ShardId, Layout)>>),
    /// What these replicas would take in a split, or `None` if the question has to be repeated.
    Footprints(Vec<ShardId>, Sender<Option<Vec<(ShardId, Footprint)>>>),
    /// What each replica stores.
    StorageUse(Sender<Vec<StorageUse>>),
    /// A purge round, which the thread passes to the WAL thread.
    PurgeWal(u64),
    /// A change of the topology, for shard 0.
    ChangeTopology(Arc<TopologyChange>, Sender<TopologyOutcome>),
    /// The node's cached topology, for a leader of shard 0 that lacks it.
    InitializeTopology(Arc<Topology>),
    /// A change of the cluster's settings, for shard 0.
    ChangeSettings(SettingsChange, Sender<ChangeOutcome>),
    /// Asks the thread to finish its current work and exit.
    Stop,
}

impl ToThread {
    /// The bytes that the message counts in [`Shared::queued_bytes`].
    pub(super) fn payload_bytes(&self) -> usize {
        match self {
            Self::Work(to) => to.payload_bytes(),
            _ => 0,
        }
    }
}

/// Why the shards of a node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Open(#[from] startup::OpenError),
    /// A thread or a file could not be made.
    #[error("{what}: {source}")]
    Io {
        /// The operation that failed.
        what: &'static str,
        /// The error of the system call.
        source: std::io::Error,
    },
}

/// The state that all threads of a node share.
pub(super) struct Shared {
    pub(super) memory: Arc<MemoryUse>,
    pub(super) snapshots: Arc<chat_node::segments::ReceiveLimits>,
    pub(super) node: NodeId,
    pub(super) sessions: Arc<Sessions>,
    pub(super) peers: Arc<Peers>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) queues: Vec<Sender<ToThread>>,
    /// The bounds of the queues.
    pub(super) bounds: Queues,
    /// The bytes of the messages and log entries in all queues, and their bound.
    pub(super) queued_bytes: AtomicUsize,
    pub(super) max_queued_bytes: usize,
    pub(super) sleepers: Sleepers,
    pub(super) disk_full: AtomicBool,
    /// A restore or an accepted data loss has not yet been announced to clients by a new generation.
    pub(super) renews: AtomicBool,
    pub(super) stopping: AtomicBool,
    /// The shutdown does not wait for flushes, or no longer.
    pub(super) skips_flushes: AtomicBool,
    pub(super) failed: AtomicBool,
    pub(super) failure: OnceLock<String>,
    pub(super) failure_told: Notify,
    pub(super) down: Mutex<Vec<DownShard>>,
    pub(super) corrupt: CorruptSegments,
    pub(super) watchdog: Arc<Watchdog>,
    pub(super) load: Load,
    pub(super) scrub_positions: super::scrub_positions::ScrubPositions,
    pub(super) disk: Arc<dyn logstore::storage::Storage>,
    /// The last purge round since the start for which the WAL files were replaced.
    pub(super) purged_round: AtomicU64,
    pub(super) standby: Mutex<Standby>,
    /// The topology that the local replica of shard 0 has applied.
    pub(super) committed_topology: watch::Sender<Arc<Topology>>,
}

impl Shared {
    pub(super) fn threads(&self) -> usize {
        self.queues.len()
    }

    pub(super) fn thread_of(&self, shard: ShardId) -> usize {
        startup::worker_of(shard, self.queues.len())
    }

    /// Sends a message to a shard's worker. Messages that must not be lost have reserved space. Those
    /// that will be resent are dropped if the queue is full, so their sender never blocks.
    pub(super) fn tell(&self, shard: ShardId, to: ToWorker) {
        let thread = self.thread_of(shard);
        let is_owed = self.bounds.take(&to, usize::MAX);
        if is_owed {
            self.send_to_thread(thread, ToThread::Work(to));
        } else if self.offer(thread, to).is_err() {
            self.count_full(thread);
        }
    }

    /// Sends a message from a local shard to a session on any node.
    pub(super) fn tell_session(&self, session: SessionId, message: ToSession) {
        if self.peers.is_own(session) {
            self.tell_own(self.node, session, message);
        } else if let ToSession::Audio(_) = message {
            let to_node = ToNode::Session(session, message);
            if self.peers.send_to_node(session.node, &to_node) {
                self.metrics.voice.forwarded.inc();
            } else {
                self.metrics.voice.count_dropped("peer_link");
            }
        } else {
            // If the message is lost, the session's node learns that the link has broken.
            self.peers
                .send_to_node(session.node, &ToNode::Session(session, message));
        }
    }

    /// Delivers a message from a node to a local session. It is dropped if the session has closed.
    pub(super) fn tell_own(&self, from: NodeId, session: SessionId, mut message: ToSession) {
        if let ToSession::Audio(audio) = message {
            for (session, audio) in audio.split(session) {
                if !self.sessions.send(session, ToSession::Audio(audio)) {
                    self.metrics.voice.count_dropped("slow_client");
                }
            }
            return;
        }
        if let ToSession::NotLed(_) = message {
            let Some(mailbox) = self.sessions.mailbox(session) else {
                return;
            };
            message = self.peers.told(&mailbox.asked, from, message);
        }
        self.sessions.send(session, message);
    }

    /// Sends a message to the leader of its destination shard.
    pub(super) fn tell_leader(&self, message: Box<ShardMessage>) {
        match self.peers.leader_elsewhere(message.to) {
            Some(node) => {
                self.peers.send_to_node(node, &ToNode::Shard(message));
            }
            None => self.tell(message.to, ToWorker::Host(ToHost::Shard(message))),
        }
    }

    pub(super) fn send_to_thread(&self, thread: usize, to: ToThread) {
        if watchdog::send(&self.queues[thread], shard_thread(thread), to).is_err() {
            tracing::debug!(thread, "a shard thread has ended: the node is stopping");
        }
        self.sleepers.wake_for(thread);
    }

    /// Sends to the WAL thread and wakes it. Returns false if it has exited.
    pub(super) fn send_to_log(&self, log: &Sender<ToLog>, to: ToLog) -> bool {
        let sent = watchdog::send(log, Role::Log, to);
        self.sleepers.log.wake();
        sent.is_ok()
    }

    /// Sends a request to a shard thread and waits. Returns `None` if the thread is too busy or has
    /// exited.
    pub(super) fn ask<T>(
        &self,
        thread: usize,
        question: impl FnOnce(Sender<T>) -> ToThread,
    ) -> Option<T> {
        let (answer, told) = bounded(1);
        self.queues[thread].try_send(question(answer)).ok()?;
        self.sleepers.wake_for(thread);
        told.recv_timeout(ANSWER_TIMEOUT).ok()
    }

    /// Queues a message without blocking, and returns it if the queue is full.
    #[expect(
        clippy::result_large_err,
        reason = "it comes back by value: nothing is copied or boxed on the way in"
    )]
    pub(super) fn offer(&self, thread: usize, to: ToWorker) -> Result<(), ToWorker> {
        let queue = &self.queues[thread];
        let bytes = to.payload_bytes();
        let is_request = matches!(to, ToWorker::Host(ToHost::Session(_)));
        // Requests leave half of the bytes to replication, which does not slow down when it is refused.
        let max_bytes = self.max_queued_bytes >> u8::from(is_request);
        let lacks_memory = bytes > 0
            && (self.memory.is_exhausted()
                || self.queued_bytes.load(Ordering::Relaxed) > max_bytes);
        // An empty queue takes any message, so that a thread that keeps up gets its flush entries.
        if lacks_memory && !queue.is_empty() || !self.bounds.take(&to, queue.len()) {
            return Err(to);
        }
        self.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        queue.try_send(ToThread::Work(to)).map_err(|error| {
            self.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
            let (TrySendError::Full(to) | TrySendError::Disconnected(to)) = error;
            match to {
                ToThread::Work(to) => to,
                _ => unreachable!("what comes back is what was sent"),
            }
        })?;
        self.sleepers.wake_for(thread);
        Ok(())
    }

    pub(super) fn spawn(
        &self,
        role: Role,
        panic_context: Arc<PanicContext>,
        run: impl FnOnce() + Send + 'static,
    ) -> Result<JoinHandle<()>, StartError> {
        let spawned = self.watchdog.spawn(role, panic_context, run);
        spawned.map_err(|source| StartError::Io {
            what: "a thread cannot be started",
            source,
        })
    }

    pub(super) fn count_full(&self, thread: usize) {
        let thread = u32::try_from(thread).unwrap_or(u32::MAX);
        self.metrics
            .shard_queue_full
            .get_or_create(&metrics::Thread { thread })
            .inc();
    }

    pub(super) fn down(&self) -> Vec<DownShard> {
        self.down
            .lock()
            .expect("nothing panics while it holds this")
            .clone()
    }

    pub(super) fn shard_stopped(&self, shard: ShardId, reason: String) {
        tracing::error!(shard = shard.0, reason, "a shard has stopped");
        let mut down = self
            .down
            .lock()
            .expect("nothing panics while it holds this");
        down.push(DownShard {
            shard: shard.0,
            reason,
        });
    }

    /// Records a failed write or sync. Nothing more is acknowledged, and the node exits.
    pub(super) fn fail(&self, reason: String) {
        tracing::error!(
            reason,
            "the node stops, because a failed write is never retried: check the disk"
        );
        if self.failure.set(reason).is_ok() {
            self.watchdog.ask_to_end();
            self.failed.store(true, Ordering::Release);
            self.failure_told.notify_waiters();
        }
    }
}

pub(super) fn shard_thread(index: usize) -> Role {
    Role::Shards(u16::try_from(index).expect("settings allow 256"))
}
