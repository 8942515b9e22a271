//! Hands the segments of each parent to its local child, and reports a worker's replicas to the coordinator.
//!
//! A child installs hard links as it would a snapshot. Its parent applies Split only after that is durable, so it
//! repeats the offer after a crash. A child that has any state ignores the offer.

use chat_proto::ids::{ReplicaId, ShardId};
use chatd_core::base::level::Feature;
use chatd_core::base::time::Now;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::replication::store::ShardStore;
use chatd_core::replication::topology::Topology;
use chatd_core::replication::topology::split::Stage;
use chatd_core::rpc::between_shards::{ShardMessage, ShardPayload};
use chatd_core::rpc::capacity::{Capacity, Footprint};
use chatd_core::runtime::ENTRY_COST;
use chatd_core::runtime::recovery::Recovery;
use chatd_core::schema::rows::settings::current;
use chatd_core::schema::rows::trimming;
use logstore::engine::Append;

use super::{
    split_state::Child,
    state::{FromWorker, Worker},
};
use crate::message::{Fork, ForkStep, ToFlusher, ToLog};

/// How often replicas are reported, and links are tried again on a full disk.
const REPORT_INTERVAL_MS: u64 = 500;
/// The most segments that one pass measures, so that the shards of the thread keep serving.
const MEASURED_SEGMENTS: usize = 128;
/// How often a new child campaigns, and for how long.
const CAMPAIGN_INTERVAL_MS: u64 = 25;
const CAMPAIGN_MS: u64 = 3_000;

impl Worker {
    pub(super) fn take_fork_step(&mut self, now_ms: u64, shard: ShardId, step: ForkStep) {
        match step {
            ForkStep::Offered(fork) => {
                self.splits.children.entry(shard).or_insert(Child {
                    fork,
                    link_ms: Some(0),
                });
            }
            ForkStep::Linked(arrived) => {
                let child = self
                    .splits
                    .children
                    .get_mut(&shard)
                    .expect("a child stays while it is linked");
                child.link_ms = Some(now_ms + REPORT_INTERVAL_MS);
                if let Some(arrived) = arrived.filter(|_| self.takes_links(shard)) {
                    self.incoming.forget(shard);
                    self.splits.expect(now_ms, shard);
                    self.arrived.insert(shard, arrived);
                }
            }
            ForkStep::Released(epoch) => self.host.release_parent(shard, epoch),
        }
    }

    /// Whether a child runs, is empty, and has no snapshot to install.
    fn takes_links(&self, child: ShardId) -> bool {
        self.host.is_running(child)
            && self.host.store(child).is_some_and(|it| it.flushed() == 0)
            && !self.arrived.contains_key(&child)
    }

    /// One pass over the parents and children.
    pub(super) fn step_split(&mut self, now: Now, out: &mut Vec<FromWorker>) {
        let (now_ms, splits) = (now.mono_ms, &self.splits);
        let is_idle =
            splits.parents.is_empty() && splits.children.is_empty() && splits.due_ms.is_none();
        let Some(topology) = self
            .host
            .topology()
            .filter(|it| !is_idle || it.split_stage() != Stage::Ended)
            .cloned()
        else {
            return;
        };
        self.offer_forks(out);
        let mut children = std::mem::take(&mut self.splits.children);
        children.retain(|shard, child| self.advance_child(now_ms, &topology, *shard, child, out));
        self.splits.children = children;
        if now_ms >= self.splits.next_report_ms {
            self.splits.next_report_ms = now_ms + REPORT_INTERVAL_MS;
            let shards = self.replicas.shards_in(1..=2 * topology.map().count());
            self.report_replicas(&topology, &shards, out);
            self.recover_children(now, &topology, out);
        }
        let (splits, host) = (&mut self.splits, &mut self.host);
        splits.expected.retain(|_, until_ms| now_ms < *until_ms);
        splits
            .candidates
            .retain(|shard, until_ms| now_ms < *until_ms && host.has_no_leader(*shard));
        if splits.due_ms.take_if(|due_ms| *due_ms <= now_ms).is_some() {
            splits
                .candidates
                .keys()
                .for_each(|shard| host.campaign(*shard));
        }
        let has_work = topology.split_stage() != Stage::Ended
            || !splits.children.is_empty()
            || !splits.expected.is_empty();
        let campaign_ms = (!splits.candidates.is_empty()).then_some(now_ms + CAMPAIGN_INTERVAL_MS);
        splits.due_ms = [
            splits.due_ms,
            campaign_ms,
            has_work.then_some(splits.next_report_ms),
        ]
        .into_iter()
        .flatten()
        .min();
    }

    fn offer_forks(&mut self, out: &mut Vec<FromWorker>) {
        self.splits.parents.retain(|&parent, child| {
            let Some(epoch) = self.host.awaits_child(parent) else {
                return self.flushing.contains(&parent);
            };
            let snapshot = self
                .host
                .store(parent)
                .and_then(|it| it.shard().snapshot())
                .expect("the parent has flushed, and has the next entry");
            let fork = Fork {
                parent,
                epoch,
                snapshot,
                leads: self.host.leads(parent),
            };
            out.push(FromWorker::Log(ToLog::Fork(
                *child,
                Box::new(ForkStep::Offered(fork)),
            )));
            false
        });
    }

    /// Returns whether the parent still has to wait.
    fn advance_child(
        &mut self,
        now_ms: u64,
        topology: &Topology,
        shard: ShardId,
        child: &mut Child,
        out: &mut Vec<FromWorker>,
    ) -> bool {
        let Fork {
            parent,
            epoch,
            leads,
            ..
        } = child.fork;
        let Some(link_ms) = child.link_ms.filter(|_| epoch <= topology.map().epoch) else {
            return true;
        };
        let store = self.host.store(shard).map(|it| it.shard());
        if let Some(store) = store.filter(|_| self.takes_links(shard)) {
            if now_ms >= link_ms {
                child.link_ms = None;
                out.push(FromWorker::Flusher(ToFlusher::Link(
                    shard,
                    Box::new(store.link_job(&child.fork.snapshot)),
                )));
            }
            return true;
        }
        let is_installing = self.arrived.contains_key(&shard) && self.host.is_running(shard)
            || self.installing.iter().any(|it| it.shard == shard);
        // A child that is down here is rebuilt from its quorum. Until it has one, the parent keeps its rows.
        if is_installing
            || store.is_none_or(|it| it.flushed() == 0) && topology.awaits_child_of(parent.0)
        {
            return true;
        }
        self.splits.expected.remove(&shard);
        if leads {
            self.host.campaign(shard);
            self.splits.candidates.insert(shard, now_ms + CAMPAIGN_MS);
        }
        out.push(FromWorker::Log(ToLog::Fork(
            parent,
            Box::new(ForkStep::Released(epoch)),
        )));
        false
    }

    /// Whether a replica stores only the keys that it owns in the map of this epoch.
    fn is_trimmed(&self, shard: ShardId, epoch: u32) -> bool {
        // A shard that has started empty after a data loss has the map without any Split.
        let began_with_map = |store| {
            trimming::load(store).is_ok_and(|it| it.keys.is_none())
                && current(store).is_ok_and(|it| it.is_some_and(|it| it.epoch == epoch))
        };
        self.merges.trimmed_epochs.get(&shard) == Some(&Some(epoch))
            || self.host.store(shard).is_some_and(began_with_map)
    }

    /// What these replicas hold, without those that are not here or cannot be read. `None` asks for another call, which
    /// measures further segments.
    #[must_use]
    pub fn footprints(&self, shards: &[ShardId]) -> Option<Vec<(ShardId, Footprint)>> {
        let mut reads_left = MEASURED_SEGMENTS;
        let all = shards
            .iter()
            .filter_map(|it| Some((*it, self.footprint(*it, &mut reads_left)?)))
            .collect();
        (reads_left > 0).then_some(all)
    }

    fn footprint(&self, shard: ShardId, reads_left: &mut usize) -> Option<Footprint> {
        let own = self.host.store(shard)?.shard();
        // The bodies of unflushed rows are in the log, and any of them may be shared.
        let log_bytes = own.log().bytes_after(own.flushed());
        Some(Footprint {
            stored_bytes: own.segments().map(|it| it.file_bytes).sum(),
            unflushed_bytes: own.unflushed_row_bytes() + log_bytes,
            copied_bytes: own.indivisible_bytes(reads_left).ok()?? + log_bytes,
        })
    }

    /// Reports a flush at once, so that the pause begins before many new writes arrive.
    pub(super) fn report_flush(&self, shard: ShardId, out: &mut Vec<FromWorker>) {
        if let Some(topology) = self.host.topology()
            && topology.split_stage() == Stage::Preparing
            && self.host.settings().level.get().has(Feature::SplitChecks)
            && shard != SYSTEM
        {
            self.report_replicas(topology, &[shard], out);
        }
    }

    /// Tells the coordinator which of these replicas are ready for a doubling, or have finished trimming.
    fn report_replicas(&self, topology: &Topology, shards: &[ShardId], out: &mut Vec<FromWorker>) {
        let (map, split) = (topology.map(), topology.split_progress());
        let settings = self.host.settings();
        let is_checked =
            split.stage() == Stage::Preparing && settings.level.get().has(Feature::SplitChecks);
        let free_bytes = is_checked.then(|| self.volume.usable_bytes());
        let mut reads_left = MEASURED_SEGMENTS;
        for &from in shards {
            let trimmed = self
                .host
                .replica(from)
                .filter(|_| self.is_trimmed(from, map.epoch));
            let ready = match split.stage() {
                Stage::Preparing if from.0 > map.count() => self.idle_child(from).map(|(_, id)| id),
                Stage::Preparing => trimmed.filter(|_| {
                    self.host.may_split(from)
                        && self
                            .host
                            .store(from)
                            .is_some_and(|it| !it.shard().has_corrupt_segment())
                }),
                Stage::Trimming => trimmed,
                Stage::Splitting | Stage::Ended => None,
            };
            let attempt = split.attempt;
            let payload = ready.and_then(|ReplicaId(replica)| {
                Some(match free_bytes.filter(|_| from.0 <= map.count()) {
                    Some(free_bytes) => {
                        let footprint = self.footprint(from, &mut reads_left)?;
                        ShardPayload::ReplicaCapacity(Capacity {
                            attempt,
                            replica,
                            needed_bytes: footprint.needed_bytes(1),
                            free_bytes,
                            max_shards: settings.max_shards.into(),
                            doubled_bytes: footprint.bytes_after(1),
                            flushed: self.host.store(from)?.flushed(),
                        })
                    }
                    None => ShardPayload::ReplicaReady { attempt, replica },
                })
            });
            if let Some(payload) = payload {
                out.push(FromWorker::Shard(Box::new(ShardMessage {
                    from,
                    to: SYSTEM,
                    epoch: map.epoch,
                    payload,
                })));
            }
        }
    }

    /// Completes a forced recovery for the children that were still empty then.
    fn recover_children(&mut self, now: Now, topology: &Topology, out: &mut Vec<FromWorker>) {
        let count = topology.map().count();
        for shard in self.replicas.shards_in(count / 2 + 1..=count) {
            let replica = self
                .host
                .replica(shard)
                .zip(self.host.store(shard))
                .filter(|_| self.host.is_at_rest(shard));
            let Some((entry, state)) = replica
                .and_then(|(id, store)| Recovery::of_child(topology, shard.0, id, store, now))
            else {
                continue;
            };
            self.wal_space
                .change(-ENTRY_COST.of(entry.payload.len()).cast_signed());
            let (key, entries) = (self.key(shard), vec![entry]);
            let (id, mut store) = self.host.take_shard(shard).expect("it is at rest here");
            store.append(&entries);
            store.set_hard_state(state);
            self.commit.readies.push((shard, 0));
            self.commit.appends.extend([
                Append::Entries { key, entries },
                Append::HardState { key, state },
            ]);
            if let Err(error) = self.host.add_shard(shard, id, store, now) {
                out.push(FromWorker::Stopped(shard, error.to_string()));
            }
        }
    }
}
