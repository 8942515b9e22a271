//! A model of chatd's members and shard moves. It refuses little, so that the tests show the
//! operator's own checks, and it records what would have cost a real cluster data or a quorum.

use chat_admin::{BootstrapRequest, Move, Placement, PlacementNode, ShardPlacement};
use chat_operator::nodes::{MembershipChange, Refusal};
use serde_json::Value;

use super::{
    World,
    chatd::{LEVEL, Process},
    key, text,
};

/// The shards that take one step of their move in a tick.
const MOVES_PER_TICK: usize = 33;

/// Deals the replicas out to the nodes that stay, in the order of their addresses.
fn plan(placement: &mut Placement) {
    placement.nodes.sort_by_key(|it| it.address.clone());
    let staying: Vec<_> = placement.nodes.iter().filter(|it| !it.leaving).collect();
    for shard in &mut placement.shards {
        let nodes = staying.iter().cycle().skip(shard.shard.into());
        let nodes = nodes.take(placement.replication as usize);
        shard.desired = nodes.map(|it| it.node.clone()).collect();
    }
}

/// Derives the counts and the list of moves from the shards.
pub(super) fn derive(placement: &mut Placement) {
    for node in &mut placement.nodes {
        let shards = placement.shards.iter();
        let held = shards
            .clone()
            .flat_map(|it| it.voters.iter().chain(&it.learners));
        node.replicas = held.filter(|id| **id == node.node).count();
        node.desired_replicas = shards.filter(|it| it.desired.contains(&node.node)).count();
    }
    let unfinished = |shard: &ShardPlacement| {
        let mut held = shard.voters.iter().chain(&shard.learners);
        let from = held.find(|id| !shard.desired.contains(id)).cloned();
        let to = shard
            .desired
            .iter()
            .find(|id| !shard.voters.contains(id))
            .cloned();
        (from.is_some() || to.is_some()).then(|| Move {
            shard: shard.shard,
            from,
            to,
            ..Move::default()
        })
    };
    placement.moves = placement.shards.iter().filter_map(unfinished).collect();
}

impl World {
    /// A node's setting in the section `cluster`.
    pub(crate) fn configured(&self, id: &str, setting: &str) -> u32 {
        let pod = &self.process_of(id).expect("the node runs").pod;
        let name = text(&self.objects[pod]["metadata"]["annotations"]["chat.dev/config"]);
        let file = text(&self.objects[&key("configmaps", &pod.1, name)]["data"]["chatd.yaml"]);
        let file: Value = serde_yaml::from_str(file).expect("the configuration is YAML");
        serde_json::from_value(file["cluster"][setting].clone()).expect("a number")
    }

    pub(super) fn create_cluster(&mut self, request: &BootstrapRequest) {
        let first = &request.nodes[0];
        let replication = self.configured(first, "replicas");
        if request
            .nodes
            .iter()
            .any(|id| self.configured(id, "replicas") != replication)
        {
            self.violations
                .push("the nodes of a bootstrap differed in cluster.replicas".into());
        }
        let node = |id: &String| PlacementNode {
            node: id.clone(),
            address: format!(
                "{}.chat-nodes:7445",
                self.process_of(id).expect("the node runs").pod.2
            ),
            zone: request.zones.get(id).cloned().unwrap_or_default(),
            ..PlacementNode::default()
        };
        let count = self
            .restored_shards
            .unwrap_or_else(|| self.configured(first, "shards"));
        let shards = (0..).take(count as usize + 1).map(|shard| ShardPlacement {
            shard,
            ..ShardPlacement::default()
        });
        let mut placement = Placement {
            revision: u64::from(self.volumes[first].level >= LEVEL),
            replication,
            nodes: request.nodes.iter().map(node).collect(),
            shards: shards.collect(),
            ..Placement::default()
        };
        plan(&mut placement);
        for shard in &mut placement.shards {
            shard.voters = shard.desired.clone();
        }
        derive(&mut placement);
        self.clusters.insert(first.clone(), placement);
    }

    pub(super) fn change_membership(
        &mut self,
        asked: &Process,
        change: &MembershipChange,
        applies: bool,
    ) -> Result<(), Refusal> {
        let volume = self.volumes[&asked.volume].clone();
        let cluster = volume.cluster.clone().expect("a member is asked");
        let mut next = self.clusters[&cluster].clone();
        assert!(
            next.revision > 0 || matches!(change, MembershipChange::Split(_)),
            "a change before finalization: {change:?}"
        );
        match change {
            MembershipChange::Split(request) => return self.request_split(&next, request),
            MembershipChange::Add(request) => {
                let mut processes = self.processes.values();
                let process =
                    processes.find(|it| request.address == format!("{}.chat-nodes:7445", it.pod.2));
                let id = process.expect("a node waits at the address").volume.clone();
                if let Some(old) = &request.replaces {
                    self.judge_loss(old, "was replaced");
                    next.nodes.retain(|it| it.node != *old);
                    next.removed.push(old.clone());
                    let desired = next.shards.iter_mut().flat_map(|it| &mut it.desired);
                    desired
                        .filter(|it| *it == old)
                        .for_each(|it| it.clone_from(&id));
                }
                assert!(next.nodes.iter().all(|it| it.address != request.address));
                next.nodes.push(PlacementNode {
                    node: id.clone(),
                    address: request.address.clone(),
                    zone: request.zone.clone().unwrap_or_default(),
                    ..PlacementNode::default()
                });
                self.volumes.insert(id, volume);
            }
            MembershipChange::Rebalance(request) => {
                next.replication = request.replication.unwrap_or(next.replication);
                plan(&mut next);
            }
            MembershipChange::Decommission(id, request) => {
                if Some(100 - self.used_percent) < request.min_free_percent {
                    let text = "chat-0 would have too little free space".to_owned();
                    return Err(Refusal {
                        lacks_space: true,
                        text,
                    });
                }
                for node in &mut next.nodes {
                    node.leaving |= node.node == *id || request.with.contains(&node.node);
                }
                plan(&mut next);
            }
            MembershipChange::CancelDecommission(id) => {
                next.nodes
                    .iter_mut()
                    .for_each(|it| it.leaving &= it.node != *id);
            }
            MembershipChange::Remove(id) => {
                if next.member(id).is_some_and(|it| it.replicas > 0)
                    || self.process_of(id).is_some()
                {
                    self.violations.push(format!(
                        "{id} was removed while it held shards or served clients"
                    ));
                }
                next.nodes.retain(|it| it.node != *id);
                next.removed.push(id.clone());
            }
        }
        if applies {
            derive(&mut next);
            self.clusters.insert(cluster, next);
        }
        Ok(())
    }

    /// Adds a learner in one tick, and promotes it and drops a voter in the next.
    pub(super) fn move_shards(&mut self) {
        let mut clusters = std::mem::take(&mut self.clusters);
        let runs = |id: &&String| self.process_of(id).is_some();
        let moving = clusters.values_mut().filter(|it| !it.moves.is_empty());
        for placement in moving.filter(|_| !self.stalled.contains("moves")) {
            let possible = placement
                .moves
                .iter()
                .filter(|it| it.to.iter().all(|id| runs(&id)));
            for next in possible.take(MOVES_PER_TICK) {
                let shard = &mut placement.shards[usize::from(next.shard)];
                if 2 * shard.voters.iter().filter(runs).count() <= shard.voters.len() {
                    continue;
                }
                let learners = std::mem::take(&mut shard.learners);
                if next.to.as_ref().is_some_and(|to| !learners.contains(to)) {
                    shard.learners.extend(next.to.clone());
                } else {
                    shard.voters.extend(next.to.clone());
                    shard.voters.retain(|id| Some(id) != next.from.as_ref());
                }
            }
            derive(placement);
        }
        self.clusters = clusters;
    }

    pub(super) fn is_removed(&self, id: &String) -> bool {
        self.clusters.values().any(|it| it.removed.contains(id))
    }

    /// Records whether the loss of a node's data leaves a shard without a healthy quorum.
    fn judge_loss(&mut self, id: &str, how: &str) {
        let is_good = |other: &&String| {
            *other != id && self.process_of(other).is_some_and(Process::has_caught_up)
        };
        let shards = self.clusters.values().flat_map(|it| &it.shards);
        let mut shards = shards.filter(|it| it.voters.iter().any(|voter| voter == id));
        if shards.any(|it| 2 * it.voters.iter().filter(is_good).count() <= it.voters.len()) {
            self.violations
                .push(format!("{id} {how} while a shard needed it"));
        }
    }

    pub(super) fn judge_claim_deletion(&mut self, id: &str) {
        self.judge_loss(id, "lost its claim");
        if self.process_of(id).is_some()
            && self.volumes[id].cluster.is_some()
            && !self.is_removed(&id.to_owned())
        {
            self.violations
                .push(format!("the claim of the running member {id} was deleted"));
        }
    }

    pub(super) fn judge_scale_in(&mut self, pod: &str) {
        let mut nodes = self.clusters.values().flat_map(|it| &it.nodes);
        if nodes.any(|it| it.address.starts_with(&format!("{pod}.")) && it.replicas > 0) {
            self.violations
                .push(format!("{pod} was scaled away while it held shards"));
        }
    }
}
