//! Sends snapshots to replicas that are too far behind for the log, and installs those that arrive.

use chat_proto::ids::{NodeId, ShardId};
use chatd_core::base::plant;
use chatd_core::base::time::Now;
use chatd_core::replication::store::HardState;
use chatd_core::replication::topology::MoveLimits;
use chatd_core::rpc::peer::Segments;
use chatd_core::runtime::ShardStatus;
use chatd_core::schema::rows::trimming;
use logstore::{
    engine::Append,
    snapshot::{ArrivalError, Arrived, SegmentList, Wanted},
};

use super::state::{FromWorker, Installing, Worker};
use crate::{
    message::ToFlusher,
    segments::{Follower, Next, Written},
};

/// A transfer ends when its follower has everything that is flushed, and lacks at most this much log.
const CAUGHT_UP_BYTES: u64 = 1024 * 1024;

impl Worker {
    /// The status of each shard, with the progress of the snapshot that it receives.
    #[must_use]
    pub fn status(&self) -> Vec<ShardStatus> {
        let mut shards = self.host.status();
        // A replica that has moved away stops before it is deleted, which must not fail readiness.
        shards.retain(|status| !self.host.is_removed(status.shard, status.replica));
        for status in &mut shards {
            status.transfer = self.incoming.status(status.shard);
        }
        shards
    }

    /// Sets how many snapshots the whole node receives at a time, and their combined bandwidth.
    pub fn set_move_limits(&self, limits: MoveLimits) {
        self.incoming.set_limits(limits);
    }

    /// Whether a merge of the shard would make a transfer send the same rows again.
    pub(super) fn is_in_transfer(&self, now_ms: u64, shard: ShardId) -> bool {
        self.outgoing.is_active(now_ms, shard) || self.incoming.is_active(now_ms, shard)
    }

    /// Offers a snapshot to a replica on another node.
    pub(super) fn ship(
        &mut self,
        now_ms: u64,
        shard: ShardId,
        node: NodeId,
        out: &mut Vec<FromWorker>,
    ) {
        let Some(store) = self.host.store(shard).map(|store| store.shard()) else {
            return;
        };
        if self.would_skip_split(shard) {
            return;
        }
        let (first, flushed) = (store.log().first_position(), || store.snapshot());
        let output = self.outgoing.offer(now_ms, (shard, node), first, flushed);
        out.extend(output.map(|output| FromWorker::Segments(node, shard, output)));
    }

    /// Whether a snapshot would take its receiver past a Split, although the child there may need that entry.
    fn would_skip_split(&self, shard: ShardId) -> bool {
        let awaits_child = self
            .host
            .topology()
            .is_some_and(|it| it.awaits_child_of(shard.0));
        self.host
            .store(shard)
            .filter(|_| awaits_child)
            .is_some_and(|store| {
                trimming::load(store).is_ok_and(|it| {
                    it.epoch == self.host.map().epoch && it.split_at <= store.shard().flushed()
                })
            })
    }

    pub(super) fn hear(
        &mut self,
        now_ms: u64,
        from: NodeId,
        shard: ShardId,
        to_node: Segments,
        out: &mut Vec<FromWorker>,
    ) {
        let key = (shard, from);
        match to_node {
            Segments::Offer { list } => {
                let Some(store) = self.host.store_mut(shard) else {
                    return;
                };
                let begin = |list: SegmentList| {
                    // Installing the snapshot would truncate the entries that the log has after it.
                    if store.shard().log().term(list.position()) == Some(list.term()) {
                        return Err(ArrivalError::Known);
                    }
                    store.shard_mut().receive(list)
                };
                // A refused offer is repeated by its sender.
                if let Ok(Some(position)) = self.incoming.offered(now_ms, shard, from, &list, begin)
                {
                    self.host.record_complete_up_to(shard, position);
                    out.push(FromWorker::Segments(
                        from,
                        shard,
                        Segments::Has { position },
                    ));
                }
            }
            Segments::Repair(message) => self.hear_repair(now_ms, from, shard, message),
            Segments::Has { position } => {
                if self.outgoing.is_there(now_ms, key, position) {
                    self.host.resume_after(shard, from, position);
                }
            }
            Segments::Want {
                position,
                segment,
                offset,
            } => {
                let wanted = Wanted { segment, offset };
                let copying = self.outgoing.wants(now_ms, shard, from, position, wanted);
                out.extend(copying.map(|copying| FromWorker::Flusher(ToFlusher::Copy(copying))));
            }
            Segments::Piece {
                position,
                segment,
                offset,
                piece,
            } => {
                let at = Wanted { segment, offset };
                self.incoming.came(now_ms, shard, from, position, at, piece);
            }
        }
    }

    pub(super) fn written(&mut self, now_ms: u64, shard: ShardId, written: Written) {
        if matches!(written, Written::GivenUp(_)) {
            self.suspect_sender(shard);
        }
        if let Some(arrived) = self.incoming.written(now_ms, shard, written) {
            self.arrived.insert(shard, arrived);
        }
    }

    /// One pass over the transfers in both directions.
    pub(super) fn step_transfers(&mut self, now_ms: u64, out: &mut Vec<FromWorker>) {
        self.incoming.poll(now_ms, |next| {
            out.push(match next {
                Next::Send(node, shard, message) => FromWorker::Segments(node, shard, message),
                Next::Write(writing) => FromWorker::Flusher(ToFlusher::Write(writing)),
            });
        });
        let host = &self.host;
        self.outgoing.poll(now_ms, |shard, node| {
            let (matched, store) = (host.matched(shard, node)?, host.store(shard)?.shard());
            let is_close =
                matched >= store.flushed() && store.log().bytes_after(matched) <= CAUGHT_UP_BYTES;
            Some(Follower { matched, is_close })
        });
        let before = std::mem::replace(&mut self.throttled, self.outgoing.throttles(now_ms));
        for shard in before.keys().chain(self.throttled.keys()) {
            let rate = self.throttled.get(shard).copied();
            self.host.throttle(*shard, rate);
        }
    }

    /// Adds the received snapshots to the next commit. Their shards are not stepped until it is durable.
    pub(super) fn admit_arrived(&mut self) {
        let (host, flushing) = (&self.host, &self.flushing);
        let is_swapping =
            |shard| self.merges.is_committing(shard) || self.repairs.is_committing(shard);
        let is_free = |shard: &ShardId, _: &mut Box<Arrived>| {
            !flushing.contains(shard) && !is_swapping(*shard) && host.is_at_rest(*shard)
        };
        let arrived: Vec<_> = self.arrived.extract_if(.., is_free).collect();
        for (shard, arrived) in arrived {
            // The replica may have caught up meanwhile, or received those entries through the log.
            let store = self.host.store(shard);
            let store =
                store.filter(|it| !it.shard().has(&arrived) || plant::installs_late_snapshot());
            let Some(Ok(append)) = store.map(|store| store.shard().admit(&arrived)) else {
                self.incoming.forget(shard);
                continue;
            };
            let taken = self.host.take_shard(shard);
            let (replica, mut store) = taken.expect("it is here");
            // A child has not heard of the term in which its parent's segments end.
            let log = store.shard_mut().log_mut();
            if let Append::Installed { key, term, .. } = append
                && log.hard_state().term < term
                && self.splits.children.contains_key(&shard)
            {
                let state = HardState {
                    term,
                    vote: 0,
                    ..log.hard_state()
                };
                log.set_hard_state(state);
                self.commit.appends.push(Append::HardState { key, state });
            }
            // No ready has the number 0. It only makes the WAL writer report the commit.
            self.commit.readies.push((shard, 0));
            self.commit.appends.push(append);
            self.installing.push_back(Installing {
                shard,
                replica,
                store,
                arrived,
                commit: self.commits_sent + 1,
            });
        }
    }

    /// Abandons a snapshot of a shard whose records the WAL no longer accepts. The shard returns in its old
    /// state, to be stopped.
    pub(super) fn give_up_installing(
        &mut self,
        now: Now,
        shard: ShardId,
        out: &mut Vec<FromWorker>,
    ) {
        let at = self.installing.iter().position(|it| it.shard == shard);
        let Some(Installing { replica, store, .. }) = at.and_then(|at| self.installing.remove(at))
        else {
            return;
        };
        if let Err(error) = self.host.add_shard(shard, replica, store, now) {
            out.push(FromWorker::Stopped(shard, error.to_string()));
        }
    }

    /// Installs the snapshots whose records have become durable.
    pub(super) fn install_arrived(&mut self, now: Now, out: &mut Vec<FromWorker>) {
        let done = self.commits_done;
        while let Some(installing) = self.installing.pop_front_if(|it| it.commit <= done) {
            let Installing {
                shard,
                replica,
                mut store,
                arrived,
                ..
            } = installing;
            let retired = store.shard_mut().replace(*arrived);
            self.installed += u64::from(!self.splits.children.contains_key(&shard));
            if let Some((from, position)) = self.incoming.installed(shard) {
                out.push(FromWorker::Segments(
                    from,
                    shard,
                    Segments::Has { position },
                ));
            }
            self.merges.changed(shard);
            out.push(FromWorker::Flusher(ToFlusher::Free(retired)));
            if let Err(error) = self.host.add_shard(shard, replica, store, now) {
                out.push(FromWorker::Stopped(shard, error.to_string()));
            }
        }
    }
}
