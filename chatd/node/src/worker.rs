//! The state machine of one shard thread. A worker steps its host's shards, and turns their outputs into
//! commits for the WAL writer, jobs for the flusher and the merger, and reads for the reader threads.

use std::sync::Arc;

use chat_proto::ids::{NodeId, ShardId};
use chatd_core::base::time::Now;
use chatd_core::replication::replica::ToPersist;
use chatd_core::rpc::session::MAX_RETAINED_ITEMS;
use chatd_core::runtime::{Effect, Host, HostError, ToHost};
use chatd_core::schema::rows::family;
use chatd_core::shard::audit::{INBOXES_PER_PAGE, WalkPage, WalkRequest, Walked};
use chatd_core::shard::settings;
use logstore::{
    engine::Append, flush::Flushed, reads::ReadError, replicas::ReplicaKey, segment::SegmentFiles,
    shard::Shard,
};

use crate::{
    generation_bump::Losses,
    identity::Identity,
    message::{ToFlusher, ToLog, ToWorker},
    reader::{Read, Work},
    rows::Rows,
    store::RaftStore,
};

mod cuts;
mod merge_queue;
mod merges;
mod repair;
mod replica_set;
mod replicas;
mod snapshots;
mod split_state;
mod splits;
mod state;
mod truncation;

pub use cuts::OpenCut;
pub use merge_queue::{MERGES_IN_FLIGHT, SegmentWrites, StorageUse};
pub use replica_set::ReplicaChange;
pub(crate) use replica_set::{ReplicaSet, Unopened};
pub(crate) use split_state::Volume;
pub use state::{FromWorker, Worker};

/// The most commits that a worker has in flight. Later records merge into one waiting commit. The shards
/// are still stepped, because a leader that went silent on a slow disk would lose its leadership.
pub const COMMITS_IN_FLIGHT: usize = 64;

impl Worker {
    /// Adds a shard to this worker, with its part of a generation bump after a data loss. `applies` is
    /// called with each log index before it is applied.
    ///
    /// # Errors
    /// [`HostError`] if Raft rejects the shard's log.
    pub(crate) fn own(
        &mut self,
        now: Now,
        shard: Shard,
        identity: Identity,
        losses: &mut Losses,
        applies: fn(ShardId, u64),
    ) -> Result<(), HostError> {
        let id = ShardId(shard.key().shard);
        let replica = identity.id;
        if id.0 > self.host.map().count()
            && shard.flushed() == 0
            && shard.log().hard_state().term == 0
        {
            self.own_unopened(Unopened::child(shard.key(), replica));
            return Ok(());
        }
        if shard.log().first_position() <= shard.flushed() {
            self.kept.insert(id);
        }
        let peers = identity.voters.iter().filter(|it| it.replica != replica.0);
        let peers = peers.map(|it| NodeId(it.node)).collect();
        self.repairs.add(id, peers, now.unix_ms);
        let store = RaftStore::new(shard, identity.voters, applies);
        // If the generations cannot be read, the shard does its own bump.
        let known = || settings::generations(&store).unwrap_or_default();
        self.renewals.extend(losses.part(id, known));
        self.merges.changed(id);
        self.host.add_shard(id, replica, store, now)?;
        self.stop_if_corrupt(now, id);
        Ok(())
    }

    /// Records a replica that could not be opened, so that it can be rebuilt or retired.
    pub(crate) fn own_unopened(&mut self, unopened: Unopened) {
        let shard = ShardId(unopened.key.shard);
        self.replicas.unopened.insert(shard, unopened);
    }

    /// The host that drives this worker's shards.
    #[must_use]
    pub const fn host(&self) -> &Host<RaftStore> {
        &self.host
    }

    /// The host, for collecting statistics and for configuration at start-up.
    pub const fn host_mut(&mut self) -> &mut Host<RaftStore> {
        &mut self.host
    }

    /// The segment files of the node, which all workers share.
    #[must_use]
    pub const fn segment_files(&self) -> &Arc<SegmentFiles> {
        &self.replicas.files
    }

    /// Reads one page of the audit. The page is empty if the shard is not on this worker.
    pub fn walk(&self, request: WalkRequest) -> Result<WalkPage, ReadError> {
        let Some(store) = self.host.store(request.shard) else {
            return Ok(WalkPage::default());
        };
        let rows = store.shard().rows();
        let listed = rows.inboxes(request.inbox, u64::MAX, family::EVENT, INBOXES_PER_PAGE)?;
        let listed = listed.into_iter().map(|span| Walked {
            inbox: span.inbox,
            last: span.last,
        });
        Ok(request.read(store, &listed.collect::<Vec<_>>()))
    }

    /// How many snapshots were installed since the last call.
    pub fn take_installed(&mut self) -> u64 {
        std::mem::take(&mut self.installed)
    }

    /// Commits that were asked for and not answered.
    #[must_use]
    pub const fn commits_in_flight(&self) -> usize {
        self.commits_sent - self.commits_done
    }

    /// Whether all that sessions have asked for is carried out.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.commits_in_flight() == 0 && !self.host.has_requests_waiting()
    }

    /// When it is to be [stepped](Self::step) if nothing happens before.
    #[must_use]
    pub fn deadline_ms(&self) -> Option<u64> {
        let deadlines = [
            self.host.deadline_ms(),
            self.repairs.deadline_ms(),
            self.replicas.check_ms,
            self.incoming.deadline_ms(),
            self.splits.due_ms,
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Handles one message.
    pub fn take(&mut self, now: Now, to: ToWorker, out: &mut Vec<FromWorker>) {
        match to {
            ToWorker::Host(ToHost::Peer { shard, .. }) | ToWorker::Segments(_, shard, _)
                if self.splits.expected.contains_key(&shard) => {}
            ToWorker::Fork(shard, step) => self.take_fork_step(now.mono_ms, shard, *step),
            ToWorker::Host(event) => {
                if let ToHost::FlushWanted { shard } = event {
                    if self.kept.contains(&shard) {
                        self.pinning.insert(shard);
                    }
                    // A flush frees no WAL file while a transfer pins the log.
                    if self.pins(now.mono_ms).contains_key(&shard) {
                        return;
                    }
                    if self.is_stalled(now, shard) || self.host.has_no_leader(shard) {
                        out.push(FromWorker::Log(ToLog::NoLeader(self.key(shard))));
                    }
                }
                if let ToHost::MemoryShort = event {
                    // Entries that are kept for lagging replicas use memory too, and no flush frees them.
                    self.pinning.extend(&self.kept);
                    self.is_memory_short = true;
                }
                if let ToHost::CannotFlush { shard, .. } = event {
                    self.replicas.corrupt.insert(shard);
                    self.replicas.check_soon();
                    self.merges.abandon(shard);
                    self.note_log_corrupt(shard);
                    self.give_up_installing(now, shard, out);
                }
                self.host.step(now, event);
            }
            ToWorker::Segments(from, shard, message) => {
                self.hear(now.mono_ms, from, shard, message, out)
            }
            ToWorker::Written(shard, written) => self.written(now.mono_ms, shard, written),
            ToWorker::Persisted(readies) => {
                assert!(
                    self.commits_in_flight() > 0,
                    "a commit is durable that was not asked for"
                );
                self.commits_done += 1;
                self.install_merge(now, out);
                self.install_arrived(now, out);
                self.install_repairs(now, &readies, out);
                for (shard, ready) in readies {
                    self.host.step(now, ToHost::Persisted { shard, ready });
                }
            }
            ToWorker::Flushed(flushed) => self.install(now, *flushed, out),
            ToWorker::RetryFlush(shard) => {
                self.flushing.remove(&shard);
                self.flush(shard, out);
            }
            ToWorker::Merge(shard, lane, outcome) => {
                self.merge_ended(now, shard, lane, outcome);
            }
            ToWorker::FlushBlocked(shard, error) => self.flush_blocked(now, shard, &error, out),
            ToWorker::Repair(shard, done) => self.repairs.job_done(now.mono_ms, shard, *done),
            ToWorker::Topology(topology) => self.adopt_topology(now, &topology, out),
            ToWorker::Created(key) => self.created(now, key, out),
            ToWorker::Retired(key) => self.retired(key, out),
            ToWorker::Finish => self.host.finish(),
        }
    }

    /// Whether a shard that is to be flushed waits for other nodes, or they for this one.
    fn is_stalled(&mut self, now: Now, shard: ShardId) -> bool {
        let has_peers = self
            .host
            .members(shard)
            .is_some_and(|it| it.voters().len() != 1);
        let Some(store) = self.host.store(shard).filter(|_| has_peers) else {
            return false;
        };
        let committed = store.shard().log().hard_state().commit;
        let frees_wal_space = self.flushing.contains(&shard) || self.kept.contains(&shard);
        self.stalls.flush_wanted(now.mono_ms, shard, committed) && !frees_wal_space
    }

    /// One pass over the shards.
    pub fn step(&mut self, now: Now, out: &mut Vec<FromWorker>) {
        self.compact(now.mono_ms, out);
        self.step_shards(now, out);
        self.follow_topology(now, out);
        let topology = self.host.take_topology();
        out.extend(topology.map(|topology| FromWorker::Topology(topology.into())));
        self.step_split(now, out);
        self.admit_arrived();
        self.step_repairs(now, out);
        self.start_merge(now.mono_ms, out);
        self.step_transfers(now.mono_ms, out);
        if self.commits_in_flight() < COMMITS_IN_FLIGHT && !self.commit.readies.is_empty() {
            self.commits_sent += 1;
            let commit = std::mem::take(&mut self.commit);
            out.push(FromWorker::Log(ToLog::Commit(commit)));
        }
        // This runs before the next event, so a shard that became leader in this pass has served nothing
        // yet.
        let host = &mut self.host;
        self.renewals.retain_mut(|generation_bump| {
            let renewed = generation_bump.advance(now, host);
            out.extend(renewed.map(|shard| FromWorker::Flusher(ToFlusher::Renewed(shard))));
            renewed.is_none()
        });
    }

    fn step_shards(&mut self, now: Now, out: &mut Vec<FromWorker>) {
        let mut effects = std::mem::take(&mut self.effects);
        self.host.lend(self.wal_space.lend());
        self.host.poll(now, &mut effects);
        self.wal_space.give_back(self.host.give_back());
        // A sent copy is with its worker before SENT leaves, so that a read behind SENT waits for it.
        // A new leader is announced before its outboxes, or their confirmations would go to the old one.
        let is_first =
            |effect: &mut Effect| matches!(effect, Effect::ToShard(_) | Effect::Led { .. });
        let to_shards = effects.extract_if(.., is_first);
        let to_shards: Vec<_> = to_shards.collect();
        for effect in to_shards.into_iter().chain(effects.drain(..)) {
            match effect {
                Effect::Persist(shard, persist) => {
                    self.commit.readies.push((shard, persist.ready));
                    let key = self.key(shard);
                    self.commit.appends.extend(appends(key, persist));
                }
                Effect::ToSession { session, message } => {
                    out.push(FromWorker::Session(session, message));
                }
                Effect::ToShard(message) => out.push(FromWorker::Shard(message)),
                Effect::ToPeer {
                    node,
                    shard,
                    message,
                } => out.push(FromWorker::Peer(node, shard, message)),
                Effect::Led { shard, term } => out.push(FromWorker::Led(shard, term)),
                Effect::Behind { shard, node } => self.ship(now.mono_ms, shard, node, out),
                Effect::Flush { shard, .. } => self.flush(shard, out),
                Effect::Fork { shard, child } => {
                    self.splits.parents.insert(shard, child);
                }
                Effect::MergePlanned { shard } => self.merges.changed(shard),
                Effect::DryRun { shard, request } => {
                    self.merges.dry_runs.insert(shard, request);
                }
                Effect::Warm {
                    shard,
                    ticket,
                    lookup,
                } => self.read(shard, ticket, |_| Work::Prefetch(lookup), out),
                Effect::Scan {
                    shard,
                    ticket,
                    scan,
                } => {
                    let work = |of: &Shard| {
                        let newest = scan.newest(&Rows::new(of.unfrozen()));
                        Work::Scan(scan, newest)
                    };
                    self.read(shard, ticket, work, out);
                }
                Effect::Stop { shard, reason } => {
                    self.note_stopped(shard);
                    self.replicas.check_soon();
                    if !self.replicas.transitions.contains_key(&shard) {
                        out.push(FromWorker::Stopped(shard, reason));
                    }
                    out.push(FromWorker::Log(ToLog::Stuck(self.key(shard))));
                }
            }
        }
        effects.shrink_to(MAX_RETAINED_ITEMS);
        self.effects = effects;
    }

    /// Replaces the memtable with the flushed segments, which the WAL has recorded.
    fn install(&mut self, now: Now, flushed: Flushed, out: &mut Vec<FromWorker>) {
        let shard = ShardId(flushed.key.shard);
        let was_asked = self.flushing.remove(&shard);
        assert!(
            was_asked,
            "segments are entered that no flush was asked for"
        );
        let Some(store) = self.host.store_mut(shard) else {
            return;
        };
        let written = flushed.segments().iter().map(|meta| meta.file_bytes);
        self.segment_writes.flushed_bytes += written.sum::<u64>();
        let retired = store.shard_mut().install(flushed);
        self.merges.changed(shard);
        self.kept.insert(shard);
        out.push(FromWorker::Flusher(ToFlusher::Free(retired)));
        self.host.step(now, ToHost::Flushed { shard });
        self.report_flush(shard, out);
        self.flush(shard, out);
    }

    fn read(
        &self,
        shard: ShardId,
        ticket: u64,
        work: impl FnOnce(&Shard) -> Work,
        out: &mut Vec<FromWorker>,
    ) {
        if let Some(store) = self.host.store(shard) {
            out.push(FromWorker::Read(Read {
                shard,
                ticket,
                work: work(store.shard()),
                segments: store.shard().reader(),
            }));
        }
    }
}

/// As the engine writes them: entries, then the hard state.
fn appends(key: ReplicaKey, persist: ToPersist) -> impl Iterator<Item = Append> {
    let ToPersist {
        ready: _,
        entries,
        hard_state,
    } = persist;
    let entries = (!entries.is_empty()).then_some(Append::Entries { key, entries });
    let state = hard_state.map(|state| Append::HardState { key, state });
    entries.into_iter().chain(state)
}

#[cfg(test)]
mod tests {
    use chatd_core::replication::store::{HardState, LogEntry};

    use super::*;

    /// A hard state names entries as committed, so those entries must precede it in the WAL.
    #[test]
    fn entries_go_to_the_log_before_the_hard_state_that_may_name_them() {
        let key = ReplicaKey {
            shard: 1,
            replica: 1,
        };
        let entry = LogEntry {
            position: 1,
            term: 1,
            kind: 0,
            payload: bytes::Bytes::new(),
        };
        let persist = ToPersist {
            ready: 1,
            entries: vec![entry],
            hard_state: Some(HardState::default()),
        };
        let written: Vec<_> = appends(key, persist).collect();
        let is_ordered = matches!(
            written[..],
            [Append::Entries { .. }, Append::HardState { .. }]
        );
        assert!(is_ordered);
    }
}
