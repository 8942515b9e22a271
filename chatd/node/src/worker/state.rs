//! The state of a worker, and the messages that it emits.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use chat_proto::ids::{NodeId, ReplicaId, SessionId, ShardId};
use chatd_core::replication::replica::PeerMessage;
use chatd_core::replication::topology::Topology;
use chatd_core::rpc::between_shards::ShardMessage;
use chatd_core::rpc::peer::Segments;
use chatd_core::rpc::session::ToSession;
use chatd_core::runtime::{Effect, Host};
use logstore::{replicas::ReplicaKey, snapshot::Arrived};

use super::{
    merge_queue::{Merges, SegmentWrites},
    replica_set::{ReplicaChange, ReplicaSet},
    split_state::{Splits, Volume},
};
use crate::{
    generation_bump::GenerationBump,
    message::{Commit, Merge, ToFlusher, ToLog},
    reader::Read,
    repair::{Notice, Repairs},
    segments::{Incoming, Outgoing, ReceiveLimits},
    stalls::Stalls,
    store::RaftStore,
    wal_space::SharedWalSpace,
};

/// All shards together keep at most this fraction of the WAL for lagging replicas.
const KEPT_PART: u64 = 4;
/// They also take at most this fraction of the shards' memory, and so do the entries that transfers pin.
pub(super) const MEMORY_PART: u64 = 6;

/// A shard that waits for the record of its received snapshot to become durable.
pub(super) struct Installing {
    pub(super) shard: ShardId,
    pub(super) replica: ReplicaId,
    pub(super) store: RaftStore,
    pub(super) arrived: Box<Arrived>,
    /// The number of the commit that holds the record.
    pub(super) commit: usize,
}

/// An output of a worker. Outputs must be delivered in order.
#[expect(clippy::large_enum_variant, reason = "most outputs are the largest")]
pub enum FromWorker {
    /// To a session; if it is gone, it needs nothing any more.
    Session(SessionId, ToSession),
    /// To where a shard is led. May be lost.
    Shard(Box<ShardMessage>),
    /// To the replica of a shard on another node. May be lost.
    Peer(NodeId, ShardId, Box<PeerMessage>),
    /// This node now leads the shard in this term, or no longer leads it.
    Led(ShardId, Option<u64>),
    /// A snapshot or repair message for the shard's replica on another node. May be lost.
    Segments(NodeId, ShardId, Segments),
    /// To the log.
    Log(ToLog),
    /// To the flusher.
    Flusher(ToFlusher),
    /// To the merger.
    Merger(Merge),
    /// A prefetch or a scan. If no thread can take it, the worker's thread runs it.
    Read(Read),
    /// A replica was created or retired.
    Replica(ReplicaChange),
    /// A shard is not stepped any more, and why.
    Stopped(ShardId, String),
    /// A segment is corrupt or repaired, or a stopped shard runs again.
    Repair(Notice),
    /// The topology that the local replica of shard 0 has applied, for the [cache](crate::topology::Cache).
    Topology(Arc<Topology>),
}

/// The shards of one thread, and the work that they have outstanding.
pub struct Worker {
    pub(super) host: Host<RaftStore>,
    pub(super) wal_space: Arc<SharedWalSpace>,
    /// Shards with a flush under way: one at a time each.
    pub(super) flushing: BTreeSet<ShardId>,
    /// Shards that keep flushed entries in their log for lagging replicas.
    pub(super) kept: BTreeSet<ShardId>,
    /// The most bytes that those shards may keep together.
    pub(super) kept_bytes: u64,
    /// Those of them that must stop keeping entries, because they pin the oldest WAL files or memory is
    /// short.
    pub(super) pinning: BTreeSet<ShardId>,
    pub(super) stalls: Stalls,
    pub(super) replicas: ReplicaSet,
    /// Memory has become short since the last pass, so transfers must not pin their logs either.
    pub(super) is_memory_short: bool,
    pub(super) incoming: Incoming,
    pub(super) outgoing: Outgoing,
    /// The shards whose writes are throttled for a transfer.
    pub(super) throttled: BTreeMap<ShardId, u64>,
    pub(super) merges: Merges,
    pub(super) splits: Splits,
    pub(super) volume: Volume,
    pub(super) segment_writes: SegmentWrites,
    pub(super) repairs: Repairs,
    /// Received snapshots that are not yet recorded in the WAL.
    pub(super) arrived: BTreeMap<ShardId, Box<Arrived>>,
    pub(super) installing: VecDeque<Installing>,
    /// Snapshots that nobody has counted yet.
    pub(super) installed: u64,
    /// Commits that were asked for, and answered: in the same order.
    pub(super) commits_sent: usize,
    pub(super) commits_done: usize,
    /// The records that wait for the next commit.
    pub(super) commit: Commit,
    pub(super) effects: Vec<Effect>,
    /// The pending generation bumps after accepted data losses. It is empty except after start-up.
    pub(super) renewals: Vec<GenerationBump>,
}

impl Worker {
    /// One of so many `workers`, without shards.
    pub(crate) fn new(
        host: Host<RaftStore>,
        wal_space: Arc<SharedWalSpace>,
        limits: Arc<ReceiveLimits>,
        workers: usize,
        replicas: ReplicaSet,
        volume: Volume,
    ) -> Self {
        Self {
            kept_bytes: (wal_space.capacity() / KEPT_PART)
                .min(host.settings().max_memory_bytes / MEMORY_PART)
                / workers as u64,
            host,
            wal_space,
            flushing: BTreeSet::new(),
            kept: BTreeSet::new(),
            pinning: BTreeSet::new(),
            stalls: Stalls::default(),
            replicas,
            is_memory_short: false,
            incoming: Incoming::new(limits),
            outgoing: Outgoing::default(),
            throttled: BTreeMap::new(),
            merges: Merges::default(),
            splits: Splits::default(),
            volume,
            segment_writes: SegmentWrites::default(),
            repairs: Repairs::default(),
            arrived: BTreeMap::new(),
            installing: VecDeque::new(),
            installed: 0,
            commits_sent: 0,
            commits_done: 0,
            commit: Commit::default(),
            effects: Vec::new(),
            renewals: Vec::new(),
        }
    }

    /// How the engine names the replica of a shard that is here.
    pub(super) fn key(&self, shard: ShardId) -> ReplicaKey {
        let store = self.host.store(shard);
        store.expect("its host has said it").shard().key()
    }

    /// Starts the shard's next flush, unless one is under way.
    pub(super) fn flush(&mut self, shard: ShardId, out: &mut Vec<FromWorker>) {
        if self.flushing.contains(&shard) || self.replicas.is_ending(shard) {
            return;
        }
        let store = self.host.store(shard);
        let Some(job) = store.and_then(|store| store.shard().flush_job()) else {
            return;
        };
        self.flushing.insert(shard);
        out.push(FromWorker::Flusher(ToFlusher::Flush(Box::new(job))));
    }
}
