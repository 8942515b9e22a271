//! The multi-Raft driver of one thread: `step` takes events, and `poll` returns their effects.
//!
//! ```text
//! step ─▶ queue of commands ─▶ poll: one entry a shard and pass ─▶ Effect::Persist
//!                                                                       │
//! answers, events, messages ◀─ poll: apply what is committed ◀─ step(Persisted)
//! ```
//! A host owns its shards exclusively. Messages for shards elsewhere leave as [`Effect::ToShard`].
//! Nothing that depends on this node's copy of a log entry leaves before `ToHost::Persisted` has
//! reported its sync.
//!
//! A session's read that would block on the disk leaves as [`Effect::Warm`], and runs once its data is
//! cached. A committed entry waits for its rows in the same way.

mod accessors;
mod catch_up;
mod control;
mod moves;
mod poll;
mod split;
mod step;
mod topology;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chat_proto::ids::{NodeId, ReplicaId, ShardId};

use super::interface::HostError;
use super::interface::settings::HostSettings;
use super::multi_raft::leadership_transfer::LeadershipTransfer;
use super::multi_raft::shard::Shard;
use super::multi_raft::ticks::Ticks;
use super::rate_limit::fair_queue::FairQueue;
use super::replica_state::ReplicaState;
use super::shared::Shared;
use super::storage::wal_space::{Returned, WalAllowance};
use super::timers::Timers;
use crate::base::plant::{self, is_planted};
use crate::base::time::Now;
use crate::replication::placement::map::ShardMap;
use crate::replication::replica::Replica;
use crate::replication::replica::members::Members;
use crate::replication::store::ShardStore;
use crate::runtime::interface::Effect;
use crate::schema::command::Command;
use crate::shard::leader::outbound::Backlog;
use crate::shard::settings::placed;

/// Drives the shards of one thread, without I/O.
///
/// The caller adds the shards and then repeats three steps: pass every event to [`Host::step`], call
/// [`Host::poll`] once, and carry out the effects in order. If no event arrives, the caller polls again
/// at [`Host::deadline_ms`].
pub struct Host<S: ShardStore> {
    shards: BTreeMap<ShardId, Shard<S>>,
    /// Shards with something to do.
    dirty: BTreeSet<ShardId>,
    timers: Timers,
    fair_queue: FairQueue,
    /// The local shards that cannot be stepped, each with the reason.
    down: BTreeMap<ShardId, Down>,
    ticks: Ticks,
    /// The shards that may use [`poll::RECOVERY_BYTES`].
    recovering: BTreeSet<ShardId>,
    leadership_transfer: LeadershipTransfer,
    memory: super::multi_raft::memory::Budget,
    pressure: super::multi_raft::pressure::Pressure,
    /// The shard that the next poll begins with.
    next_shard: ShardId,
    /// The last poll stopped at its limit of sessions, so the next one inherits its remaining apply
    /// budget.
    interrupted: bool,
    /// The interrupted poll has shards left to visit. The fair queue grants no new quanta, which would
    /// delay those shards.
    defers_new_quanta: bool,
    shared: Shared,
    /// A buffer for effects that are being handed out, kept to reuse its allocation.
    leaving: Vec<Effect>,
}

/// A shard that cannot be stepped.
struct Down {
    reason: String,
    /// Whether the shard has other replicas that may lead it.
    has_other_replicas: bool,
}

impl<S: ShardStore> Host<S> {
    /// A host without shards.
    #[must_use]
    pub fn new(settings: HostSettings) -> Self {
        Self {
            shards: BTreeMap::new(),
            dirty: BTreeSet::new(),
            timers: Timers::default(),
            fair_queue: FairQueue::new(settings.turn_units, settings.pass_units),
            down: BTreeMap::new(),
            ticks: Ticks::default(),
            recovering: BTreeSet::new(),
            leadership_transfer: LeadershipTransfer::default(),
            memory: super::multi_raft::memory::Budget::default(),
            pressure: super::multi_raft::pressure::Pressure::default(),
            next_shard: ShardId(0),
            interrupted: false,
            defers_new_quanta: false,
            shared: Shared::new(settings),
            leaving: Vec::new(),
        }
    }

    /// Adds a shard. Applying resumes after the flushed log index. A sole voter campaigns at once.
    ///
    /// # Errors
    /// [`HostError`]: the shard is not added.
    pub fn add_shard(
        &mut self,
        shard: ShardId,
        replica: ReplicaId,
        store: S,
        now: Now,
    ) -> Result<(), HostError> {
        if self.shards.contains_key(&shard) {
            return Err(HostError::Twice(shard));
        }
        let row = placed(&store);
        let has_founded = matches!(store.voters(), [sole] if sole.replica == replica.0);
        let recorded = row
            .iter()
            .flatten()
            .find_map(|it| it.sole_member_on(self.shared.settings.node));
        // If the sole member has a new id, the stored row is outdated. The member corrects it when it leads.
        let ignores_row = has_founded && recorded.is_some_and(|it| it != replica)
            || is_planted!(KeepsOldVoters) && self.down.contains_key(&shard);
        let members = match &row {
            Ok(Some(row)) if !ignores_row => Members::new(row.voters.clone(), row.learners.clone()),
            _ => Members::new(store.voters().to_vec(), Vec::new()),
        };
        let seed = self.shared.settings.seed;
        let mut member = Replica::with_members(shard, replica, store, members, seed)?;
        let topology = self.shared.topology.as_ref();
        if let Some(placed) = topology.and_then(|it| it.shards.get(usize::from(shard.0))) {
            member.prefer(&placed.desired);
        }
        // A sole voter need not wait for an election timeout.
        if member.is_sole_voter() && row.is_ok() {
            member.campaign()?;
            self.recovering.insert(shard);
        }
        self.down.remove(&shard);
        let mut new = Shard::new(shard, member);
        if let Err(unreadable) = row {
            new.state.stop(unreadable.to_string());
        }
        new.state
            .cache
            .limit_slots(self.shared.settings.cache_slots);
        self.pressure
            .add(now.mono_ms, &mut new, &self.shared.settings);
        new.state.cache = plant::kept((self.shared.settings.seed, shard.0), new.state.cache);
        // Adding a shard must not delay the ticks of the others: replicas that install snapshots are
        // added one after another.
        if self.shards.is_empty() {
            self.ticks.begin(now.mono_ms);
        }
        self.shards.insert(shard, new);
        self.ticks.misses_leader(shard);
        self.dirty.insert(shard);
        self.shared.now = now;
        Ok(())
    }

    /// Whether a shard is a follower with no attachment, proposal or flush in progress.
    #[must_use]
    pub fn is_at_rest(&self, shard: ShardId) -> bool {
        self.shards.get(&shard).is_some_and(Shard::is_at_rest)
    }

    /// Records that the leader offered a snapshot up to `position`, which this replica already has. The
    /// replica then tells the leader so.
    pub fn record_complete_up_to(&mut self, shard: ShardId, position: u64) {
        if let Some(shard) = self.shards.get_mut(&shard) {
            shard.state.replica.record_complete_up_to(position);
        }
    }

    /// Removes a shard that is [at rest](Self::is_at_rest), so that the caller can install a snapshot
    /// and [add](Self::add_shard) it again. Meanwhile, requests are redirected to another replica.
    pub fn take_shard(&mut self, shard: ShardId) -> Option<(ReplicaId, S)> {
        let taken = self.shards.remove(&shard)?;
        self.dirty.remove(&shard);
        self.timers.set(shard, None);
        self.set_down(shard, "this replica is installing a snapshot".into(), true);
        let ReplicaState { replica, cache, .. } = taken.state;
        plant::keep((self.shared.settings.seed, shard.0), cache);
        Some((replica.id(), replica.into_store()))
    }

    /// Marks a shard as unable to run. Requests are redirected if it has other replicas, and otherwise
    /// refused with `reason`.
    pub fn set_down(&mut self, shard: ShardId, reason: String, has_other_replicas: bool) {
        self.down.insert(
            shard,
            Down {
                reason,
                has_other_replicas,
            },
        );
    }

    /// Names the nodes whose links have a backlog. Their sessions get fewer events until the next call.
    /// The caller calls this before every [`Host::poll`] or never, because a node for which a poll
    /// produces many events also counts as busy until the next call.
    pub fn set_busy(&mut self, nodes: impl Iterator<Item = (NodeId, Backlog)>) {
        self.shared.out.set_busy(nodes);
    }

    /// Lends WAL space for the next [`Host::poll`]. The caller [takes back](Host::give_back) the rest
    /// afterwards. A host that was never lent any treats the WAL as unbounded.
    pub const fn lend(&mut self, wal_space: WalAllowance) {
        self.shared.wal_space.lend(wal_space);
    }

    /// Returns the WAL space that was lent and not used.
    pub const fn give_back(&mut self) -> Returned {
        self.shared.wal_space.give_back()
    }

    /// Begins a graceful shutdown. Requests of sessions still complete, shards without other replicas are
    /// flushed, and no other work starts.
    /// Queued deliveries from other shards are dropped, and stay in their outboxes.
    pub fn finish(&mut self) {
        self.shared.finishing = true;
        self.update_eligibility();
        for (id, shard) in &mut self.shards {
            if let Some(leader) = &mut shard.leader {
                leader.proposals.drop_own();
            }
            self.dirty.insert(*id);
        }
    }

    /// Runs `act` on a shard, if it is here, and marks the shard for the next poll.
    fn at(&mut self, id: ShardId, act: impl FnOnce(&mut Shard<S>, &mut Shared)) {
        let Some(shard) = self.shards.get_mut(&id) else {
            return;
        };
        self.dirty.insert(id);
        self.shared.panic_context.enter(shard.shard_position());
        act(shard, &mut self.shared);
        self.shared.panic_context.leave();
    }

    fn want_flush(&mut self, shard: ShardId) {
        self.at(shard, Shard::want_flush);
    }

    /// Decides again whether this node should lead.
    fn update_eligibility(&mut self) {
        self.leadership_transfer.update_eligibility(
            &mut self.shards,
            &self.shared,
            &mut self.dirty,
        );
    }

    /// Flushes the shards that use the most memory, a few at a time.
    fn flush_largest(&mut self) {
        for id in super::multi_raft::memory::when_short(
            super::multi_raft::memory::held(&self.shards),
            &self.shared.settings,
        ) {
            self.want_flush(id);
        }
    }

    /// Whether a shard is led here.
    #[must_use]
    pub fn leads(&self, shard: ShardId) -> bool {
        let shard = self.shards.get(&shard);
        shard.is_some_and(|shard| shard.leader.is_some())
    }

    /// The shard map, which says which shard owns which keys.
    #[must_use]
    pub fn map(&self) -> &ShardMap {
        &self.shared.settings.map
    }

    /// Whether a running shard without other replicas is being flushed.
    #[must_use]
    pub fn is_flushing_only_replica(&self) -> bool {
        self.shards.values().any(|Shard { state, .. }| {
            state.stopped.is_none() && state.replica.is_only_member() && !state.flushes.is_idle()
        })
    }

    /// Whether requests wait in a fair queue.
    #[must_use]
    pub fn has_requests_waiting(&self) -> bool {
        self.fair_queue.is_waiting() || self.shared.confirmed_reads.is_waiting()
    }

    /// The longest wait in a fair queue since the last call.
    pub fn take_waited_ms(&mut self, now: Now) -> u64 {
        let reads_ms = self.shared.confirmed_reads.take_waited_ms(now.mono_ms);
        self.fair_queue.take_waited_ms(now.mono_ms).max(reads_ms)
    }

    /// Proposes an administrative command, such as a retention floor, settings or a new incarnation.
    /// Returns false if the shard is not led here or its queue is full, and the caller then retries.
    pub fn propose(&mut self, now: Now, shard: ShardId, command: Command) -> bool {
        self.shared.now = now;
        let Some(to) = self.shards.get_mut(&shard) else {
            return false;
        };
        self.dirty.insert(shard);
        let leader = to.leader.as_mut();
        leader.is_some_and(|leader| leader.proposals.push_own(command, Bytes::new()))
    }

    /// Announces an accepted data loss. The generation changes, so that older cursors get GAP, and with
    /// `incarnation` the shard's outboxes restart. The call is idempotent, and returns false until the
    /// shard leads.
    pub fn renew(
        &mut self,
        now: Now,
        shard: ShardId,
        generation: u32,
        incarnation: Option<u64>,
    ) -> bool {
        let Some(to) = self.shards.get(&shard).filter(|to| to.leader.is_some()) else {
            return false;
        };
        // A shard serves nothing without settings. The caller retries once shard 0 has sent them.
        // A Split would drop the queued commands, so it goes first.
        let Some(settings) = to
            .state
            .settings
            .as_ref()
            .filter(|_| to.state.has_map(self.map()))
        else {
            return false;
        };
        super::leader::settings::generation_bump(shard, settings, now, generation, incarnation)
            .into_iter()
            .all(|command| self.propose(now, shard, command))
    }
}

#[cfg(test)]
mod tests;
