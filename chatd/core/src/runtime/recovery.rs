//! The log entries and the topology by which one surviving member continues without the others.
//!
//! Every shard gets one more membership entry, which makes the local replica its sole voter, and its
//! whole log counts as committed. A follower learns the commit index late, so the tail of its log
//! usually holds acknowledged writes. The cluster keeps its ID and bans the other members, so that they
//! learn of their removal like any replaced node.

use chat_proto::ids::ReplicaId;

use crate::base::rules::Rules;
use crate::base::time::Now;
use crate::replication::placement::map::SYSTEM;
use crate::replication::replica::{MemberChange, membership_batch};
use crate::replication::store::{HardState, LogEntry, ShardStore, Unreadable};
use crate::replication::topology::change::TopologyChange;
use crate::replication::topology::placement::{PlacedReplica, Placement};
use crate::replication::topology::split::{SplitProgress, Stage};
use crate::replication::topology::{Member, ShardPlacement, Topology};
use crate::schema::command::{self, BatchBuilder, Command};
use crate::schema::rows::settings::current;
use crate::shard::{settings, topology};

/// The amount by which a recovery raises the revisions of the topology. The former members may
/// have gone on for a while, and must still find the survivor's topology newer than theirs.
const REVISION_STEP: u64 = 1 << 32;
/// The kind of a log entry that changes the members.
const MEMBERSHIP_ENTRY: u8 = 2;

/// A replica as it will be once its whole log is applied.
#[derive(Clone, Debug)]
pub struct LogEnd {
    id: ReplicaId,
    placement: Placement,
    /// The nodes that shard 0 has admitted or banned. The cached topology may lack the latest.
    known_nodes: Vec<u64>,
    /// The index of the last entry.
    pub position: u64,
    state: HardState,
    /// Whether the last change of the members is not known to be committed.
    has_pending_change: bool,
    /// The time of the newest unflushed entry, if there is one.
    pub newest_ms: Option<u64>,
    /// The epoch of the shard's map.
    pub epoch: u32,
    /// The placement at the Split to that epoch, if the Split is not flushed.
    at_split: Option<Placement>,
    /// The replica is an empty child, which takes its entry only after it has its parent's segments.
    pub awaits_parent: bool,
}

impl LogEnd {
    /// Reads the end of a replica's log.
    ///
    /// # Errors
    /// If a row or an entry cannot be read.
    pub fn read(id: ReplicaId, store: &impl ShardStore) -> Result<Self, Unreadable> {
        let initial = || Placement {
            voters: store.voters().to_vec(),
            ..Placement::default()
        };
        let stored = topology::read(store)?.unwrap_or_default();
        let members = stored.members.iter().map(Member::id);
        let mut end = Self {
            id,
            placement: settings::placed(store)?.unwrap_or_else(initial),
            known_nodes: members.chain(stored.removed.iter().copied()).collect(),
            position: store.last_position(),
            state: store.hard_state(),
            has_pending_change: false,
            newest_ms: None,
            epoch: current(store)?.map_or(1, |it| it.epoch),
            at_split: None,
            awaits_parent: false,
        };
        end.state.term = end.state.term.max(store.term(end.position).unwrap_or(1));
        let unflushed = (store.flushed() + 1).max(store.first_position())..=end.position;
        for entry in unflushed.filter_map(|position| store.entry(position)) {
            end.follow(&entry)?;
        }
        Ok(end)
    }

    fn follow(&mut self, entry: &LogEntry) -> Result<(), Unreadable> {
        let payload = match entry.kind {
            0 if entry.payload.is_empty() => return Ok(()),
            0 => entry.payload.clone(),
            _ => membership_batch(&entry.payload).unwrap_or_default(),
        };
        let batch = command::decode(&payload)
            .map_err(|error| Unreadable(format!("log index {}: {error}", entry.position)))?;
        self.newest_ms = self.newest_ms.max(Some(batch.ts_ms));
        self.has_pending_change |= entry.kind != 0 && entry.position > self.state.commit;
        for item in batch.items.into_iter().flatten() {
            match item.command {
                Command::Placement(next) if next.revision == self.placement.revision + 1 => {
                    self.placement = next;
                }
                Command::Split(split) if split.epoch == self.epoch + 1 => {
                    (self.epoch, self.at_split) = (split.epoch, Some(self.placement.clone()));
                }
                Command::TopologyChange(change) => {
                    self.known_nodes.extend(change.add.map(|node| node.node));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// What an empty child will be after this parent's Split to an epoch. It is `None` if the parent has skipped
    /// that entry, or if the child is not its own.
    #[must_use]
    pub fn forked(&self, child: &Self, epoch: u32) -> Option<Self> {
        let placement = if self.epoch < epoch {
            &self.placement
        } else {
            self.at_split.as_ref()?
        };
        (child.id == self.id && child.position == 0).then(|| Self {
            placement: placement.clone(),
            awaits_parent: true,
            ..self.clone()
        })
    }

    /// Whether the replica votes. A learner may have received only a part of the shard.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        let mut voters = self.placement.voters.iter();
        voters.any(|voter| voter.replica == self.id.0)
    }

    fn is_only_member(&self) -> bool {
        self.is_voter() && self.placement.members().count() == 1 && !self.has_pending_change
    }
}

/// What a surviving member must store to continue as the only member.
#[derive(Clone, Debug)]
pub struct Recovery {
    /// The topology in which the survivor is the only member.
    pub topology: Topology,
    /// For each shard, the entry to append and the hard state that commits it.
    pub entries: Vec<(LogEntry, HardState)>,
}

impl Recovery {
    /// Plans the recovery of `own` from its cached topology and a voter of every shard, shard 0 first.
    /// Returns `None` if nothing is left to do.
    ///
    /// # Panics
    /// If `ends` does not have a voter of every shard.
    #[must_use]
    pub fn plan(old: &Topology, own: &Member, ends: &[LogEnd], now: Now) -> Option<Self> {
        assert!(ends.len() >= old.shards.len() && ends.iter().all(LogEnd::is_voter));
        if old.members.len() == 1 && ends.iter().all(LogEnd::is_only_member) {
            return None;
        }
        let topology = alone(old, own, ends);
        let entries = (0..)
            .zip(ends)
            .map(|(shard, end)| entry(&topology, shard, end, now))
            .collect();
        Some(Self { topology, entries })
    }

    /// The entry for a child that was empty at the recovery, and has since got its parent's segments with the
    /// former members.
    pub fn of_child(
        topology: &Topology,
        shard: u16,
        id: ReplicaId,
        store: &impl ShardStore,
        now: Now,
    ) -> Option<(LogEntry, HardState)> {
        let is_new = store.flushed() > 0 && store.last_position() == store.flushed();
        if !is_new || !is_recovered(topology) || topology.split_stage() != Stage::Splitting {
            return None;
        }
        let end = LogEnd::read(id, store).ok()?;
        let reported = &topology.shard(shard)?.reported;
        let lacks_entry = reported.revision == end.placement.revision + 1
            && reported.members().map(|it| it.replica).eq([id.0]);
        lacks_entry.then(|| entry(topology, shard, &end, now))
    }
}

/// The entry that gives a shard its placement in the recovered topology, and the hard state that commits it.
fn entry(topology: &Topology, shard: u16, end: &LogEnd, now: Now) -> (LogEntry, HardState) {
    let placed = &topology.shards[usize::from(shard)].reported;
    // Every finalized cluster applies these rules, also in a shard that missed a later level.
    let mut batch = BatchBuilder::with_rules(Rules::Three, now.unix_ms, end.epoch);
    batch.push(&placed.clone().into(), &[]);
    if shard == SYSTEM.0 {
        batch.push(&TopologyChange::initialize(topology.clone()).into(), &[]);
    }
    // A replica takes its members from the row, however many of them change.
    let change = MemberChange::Promote(placed.voters[0]);
    let commit = end.position + 1;
    let entry = LogEntry {
        position: commit,
        term: end.state.term,
        kind: MEMBERSHIP_ENTRY,
        payload: change.encode(batch.finish()),
    };
    (
        entry,
        HardState {
            commit,
            ..end.state
        },
    )
}

/// Whether a topology descends from a recovery.
#[must_use]
pub const fn is_recovered(topology: &Topology) -> bool {
    topology.revision >= REVISION_STEP
}

fn alone(old: &Topology, own: &Member, ends: &[LogEnd]) -> Topology {
    let node = own.id();
    let mut removed: Vec<_> = old.members.iter().map(Member::id).collect();
    removed.extend(old.removed.iter().chain(&ends[0].known_nodes));
    removed.retain(|other| *other != node);
    removed.sort_unstable();
    removed.dedup();
    let placement_revision = old.placement_revision + REVISION_STEP;
    let shard = |end: &LogEnd| ShardPlacement {
        desired: vec![node],
        reported: Placement {
            revision: end.placement.revision + 1,
            voters: vec![PlacedReplica {
                replica: end.id.0,
                node,
            }],
            learners: Vec::new(),
            topology_revision: placement_revision,
        },
    };
    // A doubling that has begun is finished, and no further one follows.
    let has_doubled = ends.len() > old.shards.len();
    let is_splitting =
        has_doubled || matches!(old.split_stage(), Stage::Splitting | Stage::Trimming);
    let split = old.split.as_ref().map(|old| {
        Box::new(SplitProgress {
            target: u32::try_from(ends.len() - 1).expect("at most 4,095"),
            attempt: old.attempt + REVISION_STEP,
            ..old.next(if is_splitting {
                Stage::Splitting
            } else {
                Stage::Ended
            })
        })
    });
    Topology {
        revision: old.revision + REVISION_STEP,
        placement_revision,
        replication: 1,
        members: vec![Member {
            leaving: false,
            ..own.clone()
        }],
        removed,
        shards: ends.iter().map(shard).collect(),
        limits: old.limits,
        doublings: old.doublings + u32::from(has_doubled),
        split,
    }
}
