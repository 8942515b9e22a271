//! Tracks the replicas of a worker that do not simply run: those that are down, being created or being
//! retired.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
};

use chat_proto::ids::{NodeId, ReplicaId, ShardId};
use logstore::{
    replicas::ReplicaKey,
    segment::{SegmentFiles, SegmentOptions},
    shard::Shard,
};

/// A replica was created or retired on this node while it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaChange {
    /// An empty learner of this shard has started.
    Created(ShardId, ReplicaId),
    /// The replica of this shard is gone, and its files are being deleted.
    Retired(ShardId),
}

/// A replica that is in the WAL and could not be opened, or an empty child before its doubling.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unopened {
    pub(crate) key: ReplicaKey,
    /// `None` if the WAL does not have it. It is then the id that the first topology names.
    pub(crate) id: Option<ReplicaId>,
    /// False for a replica that has panicked, which is kept as evidence.
    pub(crate) needs_rebuild: bool,
    /// It has neither segments nor a term.
    pub(crate) is_unused: bool,
}

impl Unopened {
    /// An empty child, which starts when the node's map has doubled.
    pub(super) const fn child(key: ReplicaKey, id: ReplicaId) -> Self {
        Self {
            key,
            id: Some(id),
            needs_rebuild: false,
            is_unused: true,
        }
    }

    /// The id of an intact empty child.
    pub(super) fn child_id(&self) -> Option<ReplicaId> {
        self.id.filter(|_| self.is_unused && !self.needs_rebuild)
    }
}

/// How far the creation or the retirement of a replica has come.
pub(super) enum Transition {
    /// The WAL is asked to record a new replica.
    Creating(ReplicaId),
    /// The replica is stopped, and its jobs have yet to end.
    Draining,
    /// The WAL is asked to record the retirement. The files must stay until it has.
    Retiring(Option<Box<Shard>>),
}

/// What a worker needs to create and retire replicas.
pub(crate) struct ReplicaSet {
    pub(super) node: NodeId,
    /// The shards that belong to this worker, whether or not the node has a replica of them. Those that later
    /// splits can add are included.
    pub(super) shards: Vec<ShardId>,
    pub(super) files: Arc<SegmentFiles>,
    pub(super) options: SegmentOptions,
    pub(super) applies: fn(ShardId, u64),
    pub(crate) unopened: BTreeMap<ShardId, Unopened>,
    pub(super) transitions: BTreeMap<ShardId, Transition>,
    /// Running replicas whose records the WAL no longer accepts.
    pub(super) corrupt: BTreeSet<ShardId>,
    /// Shards in which this node is a voter without a replica.
    pub(super) missing: BTreeSet<ShardId>,
    /// When the replicas are next compared with the topology. `None` while they match it.
    pub(super) check_ms: Option<u64>,
    pub(super) next_request_ms: u64,
}

impl ReplicaSet {
    pub(crate) fn new(
        node: NodeId,
        shards: Vec<ShardId>,
        files: Arc<SegmentFiles>,
        options: SegmentOptions,
        applies: fn(ShardId, u64),
    ) -> Self {
        Self {
            node,
            shards,
            files,
            options,
            applies,
            unopened: BTreeMap::new(),
            transitions: BTreeMap::new(),
            corrupt: BTreeSet::new(),
            missing: BTreeSet::new(),
            check_ms: None,
            next_request_ms: 0,
        }
    }

    /// This worker's shards with these numbers.
    pub(super) fn shards_in(&self, numbers: RangeInclusive<u16>) -> Vec<ShardId> {
        let shards = self
            .shards
            .iter()
            .copied()
            .take_while(|it| it.0 <= *numbers.end());
        shards.filter(|it| numbers.contains(&it.0)).collect()
    }

    pub(super) const fn check_soon(&mut self) {
        self.check_ms = Some(0);
    }

    /// Whether the shard's replica is on its way out, or its records would be dropped.
    pub(super) fn is_ending(&self, shard: ShardId) -> bool {
        self.transitions.contains_key(&shard) || self.corrupt.contains(&shard)
    }
}
