//! Combines the moves of a topology with what the nodes report: sizes, progress and free space.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use chat_admin::{ErrorCode, Move, MoveStep, Moves};
use chatd_core::replication::topology::{self, Topology};

use super::error::ApiError;
use super::placement::{id, move_view};
use crate::peer::PeerStatuses;
use crate::shards::Summary;

/// Unless a request names a share, a target keeps a tenth of its disk free, but at most this much.
const DEFAULT_RESERVE_BYTES: u64 = 1 << 30;

/// The status of every member, including the node that was asked.
pub(super) struct Survey(pub PeerStatuses);

impl Survey {
    fn of(&self, node: u64) -> Result<&Summary, String> {
        match self.0.get(&id(node)) {
            Some(Ok(summary)) => Ok(summary),
            Some(Err(why)) => Err(format!("node {} does not answer: {why}", id(node))),
            None => Err(format!("node {} does not answer", id(node))),
        }
    }

    /// The size of the largest replica of each shard.
    pub(super) fn shard_bytes(&self, topology: &Topology) -> Vec<u64> {
        let mut bytes = vec![0; topology.shards.len()];
        for (shard, replica) in self.0.values().flatten().flat_map(|it| &it.replicas) {
            if let Some(most) = bytes.get_mut(usize::from(*shard)) {
                *most = replica.bytes.max(*most);
            }
        }
        bytes
    }

    /// The id and the `cluster.host` of each member that has answered with one.
    pub(super) fn hosts(&self, topology: &Topology) -> Vec<(u64, &str)> {
        let host = |node| Some((node, self.of(node).ok()?.host.as_deref()?));
        let members = topology.members.iter();
        members.filter_map(|it| host(it.id())).collect()
    }

    pub(super) fn moves(&self, topology: &Topology) -> Moves {
        let sizes = self.shard_bytes(topology);
        let measured =
            |planned: topology::Move| self.measured(planned, sizes[usize::from(planned.shard)]);
        let moves: Vec<_> = topology.moves().into_iter().map(measured).collect();
        let incoming = incoming_bytes(&moves);
        let most = incoming.values().copied().max().unwrap_or(0);
        Moves {
            bytes_left: incoming.values().sum(),
            seconds_left: most.div_ceil(topology.move_limits().bytes_per_second),
            moves,
        }
    }

    fn measured(&self, planned: topology::Move, size: u64) -> Move {
        let mut shown = move_view(planned);
        let replicas = self.0.values().flatten();
        let mut replicas = replicas.filter_map(|it| it.replicas.get(&planned.shard));
        if replicas.all(|replica| replica.leader.is_none()) {
            shown.problem = Some("the shard has no leader".into());
        }
        let Some(to) = planned.to else {
            return shown;
        };
        shown.bytes_total = size;
        match self.of(to) {
            Err(why) => shown.problem = Some(why),
            Ok(target) => {
                let replica = target.replicas.get(&planned.shard);
                let replica = replica.filter(|_| shown.step == MoveStep::Copying);
                shown.bytes_done = replica.map_or(0, |it| it.bytes.min(size));
                if let Some(transfer) = replica.and_then(|it| it.transfer.as_ref()) {
                    shown.bytes_total = transfer.total_bytes;
                    shown.bytes_done = transfer.received_bytes.min(transfer.total_bytes);
                    shown.problem = transfer.error.clone().or(shown.problem);
                }
            }
        }
        shown
    }

    /// Refuses a change that gives replicas to a node that is down or lacks the space for them.
    pub(super) fn check_targets(
        &self,
        before: &Topology,
        after: &Topology,
        min_free_percent: Option<u8>,
    ) -> Result<(), ApiError> {
        let moves = self.moves(after).moves;
        let incoming = incoming_bytes(&moves);
        let is_new = |it: &topology::Move| {
            let old = before.shard(it.shard);
            it.to
                .filter(|to| old.is_none_or(|old| !old.desired.contains(to)))
        };
        for node in after.moves().iter().filter_map(is_new) {
            let target = self.of(node).map_err(|why| {
                let text =
                    format!("{why}; it would receive replicas: start, replace or decommission it");
                ApiError::new(StatusCode::BAD_GATEWAY, ErrorCode::PeerUnreachable, text)
            })?;
            let needed = incoming.get(id(node).as_str()).copied().unwrap_or(0);
            let reserve = match min_free_percent {
                Some(percent) => target.disk_total_bytes / 100 * u64::from(percent),
                None => (target.disk_total_bytes / 10).min(DEFAULT_RESERVE_BYTES),
            };
            let cause = if target.cannot_write {
                "cannot write to its disk".to_owned()
            } else if target.disk_free_bytes < needed + reserve {
                let [free, needed, reserve] =
                    [target.disk_free_bytes, needed, reserve].map(|bytes| bytes.div_ceil(1 << 20));
                format!(
                    "has {free} MiB free, would receive {needed} MiB and must keep {reserve} MiB"
                )
            } else {
                continue;
            };
            return Err(ApiError::new(
                StatusCode::INSUFFICIENT_STORAGE,
                ErrorCode::InsufficientSpace,
                format!(
                    "node {} {cause}: enlarge its volume or lower the retention limits",
                    id(node)
                ),
            ));
        }
        Ok(())
    }

    /// Refuses a change that moves a shard which has no quorum, or that would cost a shard its quorum.
    pub(super) fn check_quorums(
        &self,
        before: &Topology,
        after: &Topology,
    ) -> Result<(), ApiError> {
        for ((shard, new), old) in after.numbered_shards().zip(&before.shards) {
            let is_target = |node: &u64| !old.desired.contains(node) && !old.votes_on(*node);
            let voters = &old.reported.voters;
            let live = voters.iter().filter(|it| self.of(it.node).is_ok()).count();
            let live_after = new
                .desired
                .iter()
                .filter(|it| self.of(**it).is_ok())
                .count();
            if new.desired.len() < old.desired.len() && live_after * 2 <= new.desired.len() {
                let text = format!(
                    "shard {shard} would lose its quorum, because it would keep nodes that do not \
                     answer: start or replace them before you lower the replication factor"
                );
                return Err(ApiError::new(
                    StatusCode::CONFLICT,
                    ErrorCode::Conflict,
                    text,
                ));
            }
            if new.desired.iter().any(is_target) && live * 2 <= voters.len() {
                let text = format!(
                    "shard {shard} has no quorum, because only {live} of its {} voters answer: \
                     bring one back before the shard moves",
                    voters.len()
                );
                return Err(ApiError::new(
                    StatusCode::CONFLICT,
                    ErrorCode::Conflict,
                    text,
                ));
            }
        }
        Ok(())
    }
}

/// The bytes that each target has yet to receive.
fn incoming_bytes(moves: &[Move]) -> BTreeMap<&str, u64> {
    let mut incoming = BTreeMap::new();
    for planned in moves {
        if let Some(to) = &planned.to {
            *incoming.entry(to.as_str()).or_default() += planned.bytes_total - planned.bytes_done;
        }
    }
    incoming
}

#[cfg(test)]
mod tests {
    use chatd_core::replication::topology::placement::{PlacedReplica, Placement};
    use chatd_core::replication::topology::registry::RegisteredNode;

    use super::*;
    use crate::shards::ReplicaSummary;

    #[test]
    fn a_target_must_answer_and_have_space_for_its_replicas() {
        let node = |node| RegisteredNode {
            node,
            ..RegisteredNode::default()
        };
        let placement = Placement {
            voters: vec![PlacedReplica {
                replica: 9,
                node: 1,
            }],
            ..Placement::default()
        };
        let before = Topology::initial(vec![node(1), node(2)], vec![placement]);
        let mut after = before.clone();
        after.shards[0].desired = vec![2];
        let check = |target: Result<Summary, String>, percent| {
            let replica = ReplicaSummary {
                bytes: 30 << 30,
                ..ReplicaSummary::default()
            };
            let source = Summary {
                replicas: [(0, replica)].into(),
                ..Summary::default()
            };
            let survey = Survey([(id(1), Ok(source)), (id(2), target)].into());
            assert_eq!(survey.moves(&after).seconds_left, 480);
            format!("{:?}", survey.check_targets(&before, &after, percent))
        };
        let disk = |free: u64, cannot_write| Summary {
            disk_free_bytes: free << 30,
            disk_total_bytes: 100 << 30,
            cannot_write,
            ..Summary::default()
        };
        for (target, percent, outcome) in [
            (Ok(disk(31, false)), None, "Ok"),
            (Ok(disk(30, false)), None, "must keep 1024 MiB"),
            (Ok(disk(50, false)), Some(20), "Ok"),
            (Ok(disk(49, false)), Some(20), "must keep 20480 MiB"),
            (Ok(disk(99, true)), None, "cannot write"),
            (Err("refused".into()), None, "does not answer: refused"),
        ] {
            let text = check(target, percent);
            assert!(text.contains(outcome), "{text}");
        }
    }
}
