//! Moves replicas: a leader changes its shard's members, one at a time, until they match the desired
//! placement of the node's cached topology.
//!
//! After each change the leader commits an empty entry, reports the new placement to shard 0, and waits
//! until its topology shows the report. The empty entry carries the commit index of the change to a
//! quorum. Without it, a removed voter could be retired while the others still count on its vote.

use std::sync::Arc;

use bytes::Bytes;
use chat_proto::ids::{ReplicaId, ShardId, mix64};

use super::Leading;
use crate::base::level::Feature;
use crate::base::plant::is_planted;
use crate::replication::placement::map::SYSTEM;
use crate::replication::replica::MemberChange;
use crate::replication::store::{ShardStore, Unreadable};
use crate::replication::topology::change::Report;
use crate::replication::topology::placement::{PlacedReplica, Placement};
use crate::replication::topology::split::Stage;
use crate::replication::topology::{ShardPlacement, Topology};
use crate::rpc::between_shards::ShardPayload;
use crate::runtime::moves::steps::{Situation, Step};
use crate::runtime::shared::Shared;
use crate::schema::command::BatchBuilder;
use crate::shard::settings;

/// How often a leader checks a move that waits for its turn.
const WAITING_INTERVAL_MS: u64 = 50;
/// How often a leader checks a move that is under way. Every step waits for the next check.
const RUNNING_INTERVAL_MS: u64 = 10;
/// How often a report is repeated until the topology shows it.
const REPORT_INTERVAL_MS: u64 = 500;
/// A member has caught up if it has what was committed at most this long ago.
const MAX_LAG_MS: u64 = 500;

impl<S: ShardStore> Leading<'_, S> {
    /// Records a request to rebuild a member, whose node has reported that the replica can never run again.
    pub(super) fn rebuild_wanted(&mut self, replica: u64) {
        if self.state.replica.members().contains(ReplicaId(replica)) {
            self.leader.moves.damaged.insert(replica);
            self.leader.moves.wake();
        }
    }

    /// Takes the placement that a shard's leader reports to shard 0. The leader repeats a report that is lost.
    pub(super) fn placement_reported(&mut self, from: ShardId, placement: Placement) {
        if self.state.id == SYSTEM && self.state.level().has(Feature::Membership) {
            let shard = from.0.into();
            let report = Report { shard, placement };
            self.leader.proposals.push_own(report, Bytes::new());
        }
    }

    /// Advances the shard's move, if a check is due.
    pub(super) fn advance_move(&mut self, shared: &mut Shared) -> Result<(), Unreadable> {
        let now_ms = shared.now.mono_ms;
        if self.leader.moves.due_ms().is_none_or(|due| now_ms < due) {
            return Ok(());
        }
        self.leader.moves.next_check_ms = match self.state.replica.members().learners() {
            [] => now_ms + WAITING_INTERVAL_MS,
            _ => now_ms + RUNNING_INTERVAL_MS,
        };
        let is_usable = |it: &Arc<Topology>| {
            it.revision > 0 && it.member(shared.settings.node.0).is_some() && !shared.finishing
        };
        let topology = shared.topology.clone().filter(is_usable);
        let shards = topology.as_ref().map(|it| &it.shards);
        let placed = shards.and_then(|it| it.get(usize::from(self.state.id.0)));
        // A doubling needs the newest revision, even if that has the same members.
        let needed = match shared.split_stage() {
            Stage::Preparing => {
                settings::placed(self.state.replica.store())?.map_or(0, |it| it.revision)
            }
            _ => 0,
        };
        let (Some(topology), Some(placed)) = (
            &topology,
            placed.filter(|it| !self.matches(it) || it.reported.revision < needed),
        ) else {
            self.leader.moves.is_idle = true;
            return Ok(());
        };
        if !self.state.level().has(Feature::Membership) {
            return Ok(());
        }
        if self.state.replica.has_pending_change() || !self.pass_barrier() {
            self.leader.moves.next_check_ms = now_ms + RUNNING_INTERVAL_MS;
            return Ok(());
        }
        // A replica with a new id corrects the row before a move builds on it.
        let own = self.state.replica.id().0;
        let row = settings::placed(self.state.replica.store())?;
        let Some(row) = row.filter(|it| it.voters.iter().any(|voter| voter.replica == own)) else {
            return Ok(());
        };
        let reported = placed.placement().revision;
        if row.revision > reported {
            if now_ms >= self.leader.moves.next_report_ms {
                self.leader.moves.next_report_ms = now_ms + REPORT_INTERVAL_MS;
                shared.send_to_shard(self.state.id, SYSTEM, ShardPayload::Placed(row));
            }
        } else if row.revision == reported
            && topology.placement_revision >= row.topology_revision
            && !self.is_paused(shared)
            && !topology.awaits_child_of(self.state.id.0)
        {
            self.state.replica.contact_new_learners();
            self.take_step(shared, topology, &placed.desired, &row);
        }
        Ok(())
    }

    /// Whether the members are as desired and as reported, and none needs a rebuild.
    fn matches(&self, placed: &ShardPlacement) -> bool {
        let own = self.state.replica.members();
        let reported = placed.placement();
        let is_settled = |voter: &PlacedReplica| {
            placed.desired.contains(&voter.node)
                && reported.voters.contains(voter)
                && !self.leader.moves.damaged.contains(&voter.replica)
        };
        let count = own.voters().len();
        (own.learners().is_empty() && reported.learners.is_empty())
            && (count, count) == (placed.desired.len(), reported.voters.len())
            && own.voters().iter().all(is_settled)
    }

    /// Whether this leader has applied an entry that it proposed after it had applied the last change.
    fn pass_barrier(&mut self) -> bool {
        let moves = &mut self.leader.moves;
        let state = &mut *self.state;
        if moves.barrier.is_none()
            && let Some((position, term)) = state.replica.propose(Bytes::new())
        {
            state.unsent.proposed(position, term, 0);
            (moves.barrier, moves.caught_up_at) = (Some(position), position);
        }
        moves.barrier.is_some_and(|it| it <= state.applied)
    }

    fn take_step(
        &mut self,
        shared: &mut Shared,
        topology: &Topology,
        desired: &[u64],
        row: &Placement,
    ) {
        let moves = &mut self.leader.moves;
        let replica = &self.state.replica;
        let is_current =
            |it: &&PlacedReplica| replica.is_current(ReplicaId(it.replica), moves.caught_up_at);
        let is_lost = |it: &&PlacedReplica| {
            moves.damaged.contains(&it.replica) || topology.is_removed(it.node)
        };
        let healthy = row.members().filter(|it| !is_lost(it));
        let situation = Situation {
            placement: row,
            desired,
            leader: replica.id().0,
            current: healthy.filter(is_current).map(|it| it.replica).collect(),
            lost: row.members().filter(is_lost).map(|it| it.replica).collect(),
        };
        if shared.now.mono_ms >= moves.next_raise_ms {
            moves.next_raise_ms = shared.now.mono_ms + MAX_LAG_MS;
            moves.caught_up_at = replica.positions().1;
        }
        let shard = self.state.id;
        let change = match situation.next_step(|| topology.may_add_learner(shard.0)) {
            None => return,
            Some(Step::Change(change)) => change,
            Some(Step::Add(node)) => MemberChange::AddLearner(PlacedReplica {
                replica: new_replica_id(shared.settings.seed, shard, row.revision, node),
                node,
            }),
            Some(Step::Transfer(successors)) => {
                for successor in successors {
                    if self.state.replica.transfer_to(ReplicaId(successor)) {
                        break;
                    }
                }
                return;
            }
        };
        let next = Placement {
            topology_revision: topology.placement_revision,
            ..crate::runtime::moves::steps::changed(row, change)
        };
        self.propose_change(shared, change, next);
    }

    /// Proposes a membership change. It is small and may be what frees a full disk, so it uses the WAL reserve.
    fn propose_change(&mut self, shared: &mut Shared, change: MemberChange, next: Placement) {
        let unix_ms = shared.now.unix_ms;
        let epoch = shared.settings.map.epoch;
        let mut batch = BatchBuilder::with_rules(self.state.rules(), unix_ms, epoch);
        batch.push(&next.into(), &[]);
        let payload = change.encode(batch.finish());
        let bytes = payload.len();
        if let Some((position, term)) = self.state.replica.propose_change(payload) {
            let reserved = shared.wal_space.take_reserve(bytes);
            self.state.unsent.proposed(position, term, reserved);
            (self.leader.moves.barrier, self.leader.moves.next_report_ms) = (None, 0);
            self.leader.moves.next_check_ms = shared.now.mono_ms + RUNNING_INTERVAL_MS;
            shared.counters.membership_changes += 1;
        }
    }
}

/// An id that the shard has never used. A reused one could receive a late message that counts on the
/// votes or the log of its predecessor. `seed` is random for each start.
fn new_replica_id(seed: u64, shard: ShardId, revision: u64, node: u64) -> u64 {
    let place = mix64(node) ^ u64::from(shard.0);
    if is_planted!(ReusesReplicaId) {
        return place;
    }
    mix64(mix64(mix64(seed) ^ revision) ^ place).max(1)
}
