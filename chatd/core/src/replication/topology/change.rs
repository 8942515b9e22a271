//! The commands that change the topology, and the rules by which a change is refused.

use std::{collections::BTreeSet, ops::RangeInclusive};

use prost::Message as _;

use super::placement::Placement;
use super::registry::RegisteredNode;
use super::split::{SplitProgress, SplitStep, Stage, doublings_to};
use super::{Member, MoveLimits, Topology};

/// The highest number of members.
pub const MAX_MEMBERS: usize = 1000;
/// The highest number of replicas of a shard.
pub const MAX_REPLICATION: u32 = 9;
/// The longest description of a member, chosen so that it fits into a row of 4 KiB.
const MAX_MEMBER_BYTES: usize = 3072;
const MOVES_PER_NODE: RangeInclusive<u32> = 1..=64;
const MIN_BYTES_PER_SECOND: u64 = 1 << 20;

/// An atomic change of the topology. Repeating a change has no further effect.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TopologyChange {
    /// The change applies only at this [`Topology::placement_revision`].
    #[prost(uint64, optional, tag = "1")]
    pub expected_revision: Option<u64>,
    /// The first topology. It is ignored once shard 0 has this revision or a higher one.
    #[prost(message, optional, boxed, tag = "2")]
    pub initial: Option<Box<Topology>>,
    /// A node that becomes a member.
    #[prost(message, optional, boxed, tag = "3")]
    pub add: Option<Box<RegisteredNode>>,
    /// The member whose place in the desired placement the added node takes.
    #[prost(fixed64, optional, tag = "4")]
    pub replaces: Option<u64>,
    /// The members whose decommission begins.
    #[prost(fixed64, repeated, tag = "5")]
    pub leave: Vec<u64>,
    /// The members whose decommission is cancelled.
    #[prost(fixed64, repeated, tag = "6")]
    pub stay: Vec<u64>,
    /// A member without replicas that is removed.
    #[prost(fixed64, optional, tag = "7")]
    pub removes: Option<u64>,
    /// The new desired placement of some shards.
    #[prost(message, repeated, tag = "8")]
    pub desired: Vec<Desired>,
    /// The new replication factor.
    #[prost(uint32, optional, tag = "9")]
    pub replication: Option<u32>,
    /// The new limits on moves.
    #[prost(message, optional, tag = "10")]
    pub limits: Option<MoveLimits>,
    /// A member with its new addresses. Its name and zone stay. Older versions ignore this field, so it
    /// is proposed only from feature level 4 on.
    #[prost(message, optional, boxed, tag = "11")]
    pub new_addresses: Option<Box<RegisteredNode>>,
    /// The number of shards that a split is to reach. The current number cancels the remaining doublings. It is
    /// proposed only from feature level 5 on.
    #[prost(uint32, optional, tag = "12")]
    pub split_to: Option<u32>,
}

/// The desired placement of one shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Desired {
    /// The number of the shard.
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    /// The nodes, with the preferred leader first.
    #[prost(fixed64, repeated, tag = "2")]
    pub nodes: Vec<u64>,
}

/// A shard's report of the placement that it has committed. Shard 0 takes only a higher revision.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Report {
    /// The number of the shard.
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    /// The shard's own placement row.
    #[prost(message, required, tag = "2")]
    pub placement: Placement,
}

/// Why a change was refused. Each text names the cause and the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The change is not valid in any topology.
    #[error("{0}")]
    Invalid(String),
    /// The change names a node that is not a member.
    #[error("{0}")]
    UnknownNode(String),
    /// The change was computed from an older topology.
    #[error("{0}")]
    Stale(String),
    /// The change is not safe in this topology.
    #[error("{0}")]
    Conflict(String),
}

impl TopologyChange {
    /// Stores the topology of revision 0 in shard 0.
    #[must_use]
    pub fn initialize(topology: Topology) -> Self {
        Self {
            initial: Some(Box::new(topology)),
            ..Self::default()
        }
    }

    /// Admits a node, which gets no replicas yet.
    #[must_use]
    pub fn add(node: RegisteredNode) -> Self {
        Self {
            add: Some(Box::new(node)),
            ..Self::default()
        }
    }

    /// Admits a node in the place of a member, and bans that member's id.
    #[must_use]
    pub fn replace(old: u64, node: RegisteredNode) -> Self {
        Self {
            replaces: Some(old),
            ..Self::add(node)
        }
    }

    /// Removes a member that no placement names, and bans its id.
    #[must_use]
    pub fn remove(node: u64) -> Self {
        Self {
            removes: Some(node),
            ..Self::default()
        }
    }
}

impl Topology {
    /// The topology after a change. It equals this one if the change has already been made.
    ///
    /// Shard 0 starts from `Topology::default()`, which takes only an initial topology.
    ///
    /// # Errors
    /// A [`Refusal`]. Nothing of the change applies then.
    pub fn apply(&self, change: &TopologyChange) -> Result<Self, Refusal> {
        if let Some(initial) = &change.initial {
            return self.initialized(initial);
        }
        if self.shards.is_empty() {
            return Err(Refusal::Conflict(
                "shard 0 has not stored the topology yet: try again in a few seconds".into(),
            ));
        }
        let changed = self.changed(change);
        if changed.as_ref() == Ok(self) {
            return changed;
        }
        let current = self.placement_revision;
        if let Some(expected) = change.expected_revision.filter(|it| *it != current) {
            return Err(Refusal::Stale(format!(
                "the placement is at revision {current}, not {expected}: read it again and repeat \
                 the change"
            )));
        }
        Ok(Self {
            revision: self.revision + 1,
            placement_revision: current + 1,
            ..changed?
        })
    }

    fn initialized(&self, initial: &Self) -> Result<Self, Refusal> {
        if self.revision > 0 && self.revision >= initial.revision {
            return Ok(self.clone());
        }
        for member in &initial.members {
            check_description(&member.node)?;
        }
        // A node offers a higher revision after shard 0 has lost its rows in an accepted data loss.
        Ok(Self {
            revision: initial.revision + 1,
            placement_revision: initial.placement_revision + 1,
            ..initial.clone()
        })
    }

    fn changed(&self, change: &TopologyChange) -> Result<Self, Refusal> {
        let mut next = self.clone();
        if let Some(old) = change.replaces {
            let new = change.add.as_ref().ok_or_else(|| {
                Refusal::Invalid("a replacement must name the node that is added".into())
            })?;
            next.replace_member(old, new.node)?;
        }
        if let Some(node) = &change.add {
            next.admit(node)?;
        }
        if let Some(node) = &change.new_addresses {
            next.set_addresses(node)?;
        }
        for (nodes, leaving) in [(&change.stay, false), (&change.leave, true)] {
            for node in nodes {
                let at = next.position(*node)?;
                next.members[at].leaving = leaving;
            }
        }
        next.replication = change.replication.unwrap_or(next.replication);
        next.check_replication()?;
        for desired in &change.desired {
            next.place(desired)?;
        }
        if let Some(target) = change.split_to {
            next.set_split_target(target)?;
        }
        if let Some(node) = change.removes {
            next.expel(node)?;
        }
        if let Some(limits) = change.limits.filter(|it| *it != self.move_limits()) {
            next.limits = Some(checked_limits(limits)?);
        }
        for (shard, placement) in next.numbered_shards() {
            next.check_desired(shard, &placement.desired)?;
        }
        Ok(next)
    }

    fn set_split_target(&mut self, target: u32) -> Result<(), Refusal> {
        let doublings = doublings_to(self.map().count(), target).map_err(Refusal::Invalid)?;
        let split = SplitProgress {
            target,
            ..self.split_progress()
        };
        self.split = Some(Box::new(match (split.stage(), doublings) {
            (Stage::Ended, 0) if split.reason.is_empty() => return Ok(()),
            (Stage::Ended | Stage::Preparing, 0) => split.next(Stage::Ended),
            (Stage::Ended, _) => split.next(Stage::Preparing),
            _ => split,
        }));
        Ok(())
    }

    /// The topology after a step of a split, or `None` if the step is outdated.
    pub(crate) fn after_step(&self, step: &SplitStep) -> Option<Self> {
        let mut next = (step.revision == self.revision).then(|| self.clone())?;
        if (self.split_stage(), step.next.stage()) == (Stage::Preparing, Stage::Splitting) {
            next.shards.extend_from_within(1..);
            next.doublings += 1;
            next.placement_revision += 1;
        }
        next.revision += 1;
        next.split = Some(Box::new(step.next.clone()));
        Some(next)
    }

    fn position(&self, node: u64) -> Result<usize, Refusal> {
        let at = self.members.binary_search_by_key(&node, Member::id);
        at.map_err(|_| {
            let cause = match self.is_removed(node) {
                true => "was removed from",
                false => "is not a member of",
            };
            Refusal::UnknownNode(format!(
                "node {node:016x} {cause} the cluster: `chatctl cluster status` lists the members"
            ))
        })
    }

    fn admit(&mut self, node: &RegisteredNode) -> Result<(), Refusal> {
        let id = node.node;
        if self.is_removed(id) {
            return Err(Refusal::Conflict(format!(
                "node {id:016x} was removed from the cluster and cannot return: move its data \
                 directory aside, so that it starts as a new node"
            )));
        }
        let Err(at) = self.members.binary_search_by_key(&id, Member::id) else {
            return Ok(());
        };
        check_description(node)?;
        let address = &node.peer_address;
        let mut members = self.members.iter();
        if let Some(other) = members.find(|it| it.node.peer_address.eq_ignore_ascii_case(address)) {
            let other = other.id();
            return Err(Refusal::Conflict(format!(
                "member {other:016x} already has the address {address}: if it has lost its disk, \
                 run `chatctl cluster replace {other:016x}`"
            )));
        }
        if self.members.len() >= MAX_MEMBERS {
            let text = format!("a cluster can have at most {MAX_MEMBERS} members");
            return Err(Refusal::Conflict(text));
        }
        let node = node.clone();
        let leaving = false;
        self.members.insert(at, Member { node, leaving });
        Ok(())
    }

    /// Sets a member's addresses. Another member may still have the same one, because two members can swap theirs.
    fn set_addresses(&mut self, new: &RegisteredNode) -> Result<(), Refusal> {
        let at = self.position(new.node)?;
        let node = &mut self.members[at].node;
        node.peer_address.clone_from(&new.peer_address);
        node.client_address.clone_from(&new.client_address);
        node.admin_address.clone_from(&new.admin_address);
        check_description(node)
    }

    /// Bans `old`, and gives its place in the desired placement to `new`.
    fn replace_member(&mut self, old: u64, new: u64) -> Result<(), Refusal> {
        match (self.is_removed(old), self.member(new).is_some()) {
            (true, true) => return Ok(()),
            (false, true) => {
                return Err(Refusal::Conflict(format!(
                    "node {new:016x} is already a member: a replacement must be a new node with an \
                     empty data directory"
                )));
            }
            (_, false) => self.ban(old)?,
        }
        for (shard, placement) in self.numbered_shards() {
            let voters = &placement.reported.voters;
            let left = voters.iter().filter(|it| !self.is_removed(it.node)).count();
            if placement.votes_on(old) && left * 2 <= voters.len() {
                return Err(Refusal::Conflict(format!(
                    "shard {shard} would keep {left} of its {} voters without node {old:016x}, \
                     which is not a quorum: bring the node back, or wait for the moves that are \
                     running",
                    voters.len()
                )));
            }
        }
        let desired = self.shards.iter_mut().flat_map(|it| &mut it.desired);
        desired
            .filter(|node| **node == old)
            .for_each(|node| *node = new);
        Ok(())
    }

    fn expel(&mut self, node: u64) -> Result<(), Refusal> {
        if self.is_removed(node) {
            return Ok(());
        }
        match self.shards.iter().filter(|it| it.names(node)).count() {
            0 => self.ban(node),
            shards => Err(Refusal::Conflict(format!(
                "node {node:016x} still holds or is due to hold replicas of {shards} shards: run \
                 `chatctl cluster decommission {node:016x}`"
            ))),
        }
    }

    fn ban(&mut self, node: u64) -> Result<(), Refusal> {
        let at = self.position(node)?;
        self.members.remove(at);
        let at = self.removed.partition_point(|other| *other < node);
        self.removed.insert(at, node);
        Ok(())
    }

    fn place(&mut self, desired: &Desired) -> Result<(), Refusal> {
        let last = self.shards.len() - 1;
        let placement = self.shards.get_mut(desired.shard as usize).ok_or_else(|| {
            let shard = desired.shard;
            Refusal::Invalid(format!("there is no shard {shard}: the last one is {last}"))
        })?;
        placement.desired.clone_from(&desired.nodes);
        Ok(())
    }

    fn check_replication(&self) -> Result<(), Refusal> {
        let replication = self.replication;
        if !(1..=MAX_REPLICATION).contains(&replication) {
            return Err(Refusal::Invalid(format!(
                "the replication factor must be from 1 to {MAX_REPLICATION}, not {replication}"
            )));
        }
        let staying = self.members.iter().filter(|it| !it.leaving).count();
        if staying < replication as usize {
            return Err(Refusal::Conflict(format!(
                "the cluster would have {staying} active nodes, fewer than its replication factor \
                 of {replication}: add a node first"
            )));
        }
        Ok(())
    }

    fn check_desired(&self, shard: u16, nodes: &[u64]) -> Result<(), Refusal> {
        let mut seen = BTreeSet::new();
        for node in nodes {
            if self.members[self.position(*node)?].leaving {
                return Err(Refusal::Conflict(format!(
                    "shard {shard} cannot be placed on node {node:016x}, which is being \
                     decommissioned"
                )));
            }
            if !seen.insert(node) {
                return Err(Refusal::Invalid(format!(
                    "shard {shard} names node {node:016x} twice: a node holds at most one replica \
                     of a shard"
                )));
            }
        }
        if nodes.len() != self.replication as usize {
            return Err(Refusal::Invalid(format!(
                "shard {shard} names {} nodes, but the replication factor is {}",
                nodes.len(),
                self.replication
            )));
        }
        Ok(())
    }
}

fn check_description(node: &RegisteredNode) -> Result<(), Refusal> {
    if node.encoded_len() > MAX_MEMBER_BYTES {
        return Err(Refusal::Invalid(format!(
            "the name, zone and addresses of a node can have at most {MAX_MEMBER_BYTES} bytes"
        )));
    }
    Ok(())
}

fn checked_limits(limits: MoveLimits) -> Result<MoveLimits, Refusal> {
    if !MOVES_PER_NODE.contains(&limits.moves_per_node) {
        let (least, most) = MOVES_PER_NODE.into_inner();
        let text = format!("moves_per_node must be from {least} to {most}");
        return Err(Refusal::Invalid(text));
    }
    if limits.bytes_per_second < MIN_BYTES_PER_SECOND {
        let text = "move_bytes_per_second must be at least 1Mi";
        return Err(Refusal::Invalid(text.into()));
    }
    Ok(limits)
}
