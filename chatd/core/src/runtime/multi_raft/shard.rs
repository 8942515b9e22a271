//! One shard of a host: its replica, its leader state while it leads, and what waits for either.

use std::collections::VecDeque;

use chat_proto::ids::{NodeId, ReplicaId, ShardId};

use super::leaderless::Leaderless;
use super::prefetch::Prefetch;
use crate::base::time::Now;
use crate::replication::replica::{PeerMessage, Replica};
use crate::replication::store::ShardStore;
use crate::rpc::session::Attach;
use crate::runtime::leader::{Leader, Leading};
use crate::runtime::panic_context::ShardPosition;
use crate::runtime::replica_state::ReplicaState;
use crate::schema::settings::Settings;

/// One shard on this host: its replica, and its leader state while it leads.
pub(crate) struct Shard<S: ShardStore> {
    pub(crate) state: ReplicaState<S>,
    /// Present once the first entry of this leader's term is applied, and with it all earlier entries.
    pub(crate) leader: Option<Box<Leader>>,
    /// The log index up to which entries are committed and may be applied.
    pub(super) committed: u64,
    /// On a follower, since when committed entries have waited, and the size of the log at that time.
    pub(super) waits: Option<(u64, u64)>,
    /// The sessions that arrived before the shard serves, at most `MAX_WAITING`.
    pub(crate) early: VecDeque<Attach>,
    /// The settings that shard 0 sent before this replica led.
    pub(super) received_settings: Option<Settings>,
    /// Queued Raft messages, at most `MAX_INBOUND_MESSAGES`. Raft resends any that are dropped.
    pub(super) inbound: VecDeque<PeerMessage>,
    pub(super) leaderless: Leaderless,
    pub(super) prefetch: Prefetch,
    /// Whether the replay of the shard's log waits until other shards have been flushed.
    pub(super) awaits_turn: bool,
    /// Whether the shard has committed entries and applies none until memory is free.
    pub(crate) lacks_memory: bool,
}

impl<S: ShardStore> Shard<S> {
    pub(crate) fn new(id: ShardId, replica: Replica<S>) -> Self {
        Self {
            state: ReplicaState::new(id, replica),
            leader: None,
            committed: 0,
            waits: None,
            early: VecDeque::new(),
            received_settings: None,
            inbound: VecDeque::new(),
            leaderless: Leaderless::default(),
            prefetch: Prefetch::default(),
            awaits_turn: false,
            lacks_memory: false,
        }
    }

    /// The replica state together with the leader state, if this replica leads.
    pub(crate) fn leading(&mut self) -> Option<Leading<'_, S>> {
        let leader = self.leader.as_deref_mut()?;
        Some(Leading {
            state: &mut self.state,
            leader,
        })
    }

    /// Whether this replica is Raft's leader or the sole voter.
    pub(super) fn may_lead_soon(&self) -> bool {
        self.state.replica.is_leader() || self.state.replica.is_sole_voter()
    }

    /// Whether requests are served: it leads, knows its log, and has settings.
    pub(crate) fn serves(&self) -> bool {
        self.leader.is_some() && self.state.is_ready()
    }

    pub(super) fn leaderless_at(&self, now: Now) -> Leaderless {
        let replica = &self.state.replica;
        let follows = !replica.is_leader() && replica.leader().is_some();
        let is_served = replica.has_caught_up() && (follows || self.serves());
        self.leaderless.observe(is_served, now.mono_ms)
    }

    /// The node that leads, as far as is known here.
    pub(crate) fn led_by(&self) -> Option<NodeId> {
        self.node_of(self.state.replica.leader()?)
    }

    pub(crate) fn node_of(&self, replica: ReplicaId) -> Option<NodeId> {
        self.state.replica.members().node_of(replica)
    }

    /// Whether this is a running follower with no attachment, proposal or flush in progress.
    pub(crate) fn is_at_rest(&self) -> bool {
        let state = &self.state;
        self.leader.is_none()
            && self.early.is_empty()
            && state.stopped.is_none()
            && !state.replica.is_leader()
            && state.unsent.is_empty()
            && state.flushes.is_idle()
    }

    pub(crate) fn shard_position(&self) -> ShardPosition {
        ShardPosition {
            shard: self.state.id,
            position: self.state.applied,
            served: self.leader.is_some(),
        }
    }
}
