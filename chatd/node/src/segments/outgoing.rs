//! The sending side of snapshot transfers: offers, rounds, and what a transfer needs from its shard.
//!
//! A transfer lasts until the follower has caught up from the log. While it makes progress, the shard pins
//! its log at the snapshot and starts no merge, so that a further round sends only new segments.

use std::collections::BTreeMap;

use chat_proto::ids::{NodeId, ShardId};
use chatd_core::rpc::peer::Segments;
use logstore::snapshot::{Snapshot, Wanted};

use super::{
    ACTIVE_MS, Copying, GONE_MS, OFFER_MS, PIECE_BYTES, SILENT_MS, convergence::Convergence,
};

/// What the leader knows of a follower's log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Follower {
    /// The last log index that it has acknowledged.
    pub(crate) matched: u64,
    /// It lacks so little that the log is kept for it without a pin.
    pub(crate) is_close: bool,
}

/// One snapshot of a transfer.
struct Round {
    /// `None` once the receiver has installed it.
    snapshot: Option<Snapshot>,
    position: u64,
    /// The size of each segment, by its id.
    segments: BTreeMap<u64, u64>,
    /// The time of the last offer or request, or of the installation.
    offered_ms: u64,
    /// The time of the first request.
    began_ms: Option<u64>,
    requested_bytes: u64,
}

impl Round {
    fn new(snapshot: Snapshot) -> Self {
        let list = snapshot.list();
        let sizes = list.segments().iter().map(|it| (it.id(), it.file_bytes));
        Self {
            position: snapshot.position(),
            segments: sizes.collect(),
            snapshot: Some(snapshot),
            offered_ms: 0,
            began_ms: None,
            requested_bytes: 0,
        }
    }

    /// The size of the segments that an earlier round did not have.
    fn bytes_added_since(&self, earlier: &Self) -> u64 {
        let segments = self.segments.iter();
        let new = segments.filter(|(id, _)| !earlier.segments.contains_key(id));
        new.map(|(_, bytes)| bytes).sum()
    }
}

/// The catch-up of one follower.
struct Transfer {
    round: Round,
    /// When the round was made or last made progress.
    asked_ms: u64,
    active_until_ms: u64,
    /// The follower's last acknowledged log index. `None` while this replica does not lead.
    matched: Option<u64>,
    convergence: Convergence,
}

impl Transfer {
    const fn progressed(&mut self, now_ms: u64) {
        self.asked_ms = now_ms;
        self.active_until_ms = now_ms + ACTIVE_MS;
    }

    fn installed(&mut self, now_ms: u64) {
        if self.round.snapshot.take().is_some() {
            let ms = now_ms.saturating_sub(self.round.began_ms.unwrap_or(now_ms));
            self.convergence.round_ended(self.round.requested_bytes, ms);
            self.round.offered_ms = now_ms;
            self.progressed(now_ms);
        }
    }

    /// The follower needs the log after this index.
    fn needs_after(&self) -> u64 {
        self.round.position.max(self.matched.unwrap_or(0))
    }

    /// Whether the next offer needs a newer snapshot. The log begins at `first`.
    fn is_stale(&self, now_ms: u64, first: u64) -> bool {
        let is_due = now_ms >= self.round.offered_ms + OFFER_MS;
        match &self.round.snapshot {
            // A repair replaces a corrupt file in the shard, but not in a snapshot.
            Some(snapshot) => {
                now_ms >= self.asked_ms + SILENT_MS || (is_due && snapshot.has_corrupt_segment())
            }
            None => is_due || first > self.needs_after() + 1,
        }
    }
}

/// The snapshots that one worker sends.
#[derive(Default)]
pub(crate) struct Outgoing {
    transfers: BTreeMap<(ShardId, NodeId), Transfer>,
}

impl Outgoing {
    /// Returns the offer for a peer's replica that needs a snapshot, if one is due. The shard's log begins
    /// at `first`, and `flushed` captures its flushed state.
    pub(crate) fn offer(
        &mut self,
        now_ms: u64,
        key: (ShardId, NodeId),
        first: u64,
        flushed: impl FnOnce() -> Option<Snapshot>,
    ) -> Option<Segments> {
        match self.transfers.get_mut(&key) {
            Some(transfer) if transfer.is_stale(now_ms, first) => {
                let round = Round::new(flushed()?);
                if transfer.round.snapshot.is_none() {
                    let gap_bytes = round.bytes_added_since(&transfer.round);
                    transfer.convergence.round_begins(gap_bytes);
                }
                (transfer.round, transfer.asked_ms) = (round, now_ms);
            }
            Some(_) => {}
            None => {
                let transfer = Transfer {
                    round: Round::new(flushed()?),
                    asked_ms: now_ms,
                    active_until_ms: now_ms + GONE_MS,
                    matched: None,
                    convergence: Convergence::default(),
                };
                self.transfers.insert(key, transfer);
            }
        }
        let round = &mut self.transfers.get_mut(&key)?.round;
        if now_ms < round.offered_ms + OFFER_MS {
            return None;
        }
        let list = round.snapshot.as_ref()?.list().encode().into();
        round.offered_ms = now_ms;
        Some(Segments::Offer { list })
    }

    /// Handles a receiver's request for a piece.
    pub(crate) fn wants(
        &mut self,
        now_ms: u64,
        shard: ShardId,
        to: NodeId,
        position: u64,
        wanted: Wanted,
    ) -> Option<Copying> {
        let transfer = self.transfers.get_mut(&(shard, to))?;
        let round = &mut transfer.round;
        let snapshot = round.snapshot.clone();
        let snapshot = snapshot.filter(|_| round.position == position)?;
        let file_bytes = round.segments.get(&wanted.segment).copied().unwrap_or(0);
        let rest = file_bytes.saturating_sub(wanted.offset);
        round.requested_bytes += rest.min(PIECE_BYTES as u64);
        round.began_ms.get_or_insert(now_ms);
        // Whoever asks has the list.
        round.offered_ms = now_ms;
        transfer.progressed(now_ms);
        Some(Copying {
            snapshot,
            shard,
            wanted,
            to,
        })
    }

    /// Records that the receiver has everything up to `position`. Returns whether that ends the round.
    pub(crate) fn is_there(&mut self, now_ms: u64, key: (ShardId, NodeId), position: u64) -> bool {
        let transfer = self.transfers.get_mut(&key);
        let transfer = transfer.filter(|it| it.round.position == position);
        transfer.map(|it| it.installed(now_ms)).is_some()
    }

    /// The next offer to the node lists what the shard has by then.
    pub(crate) fn withdraw(&mut self, shard: ShardId, to: NodeId) {
        self.transfers.remove(&(shard, to));
    }

    /// Drops the transfers of a shard that leaves this node.
    pub(crate) fn forget(&mut self, shard: ShardId) {
        self.transfers.retain(|(of, _), _| *of != shard);
    }

    /// Ends the transfers whose followers have caught up or are silent, so that their files can be deleted.
    /// `follower` returns `None` unless the shard is led here.
    pub(crate) fn poll(
        &mut self,
        now_ms: u64,
        follower: impl Fn(ShardId, NodeId) -> Option<Follower>,
    ) {
        self.transfers.retain(|(shard, to), transfer| {
            let follower = follower(*shard, *to);
            let before = std::mem::replace(&mut transfer.matched, follower.map(|it| it.matched));
            if let Some(follower) = follower.filter(|it| it.matched >= transfer.round.position) {
                transfer.installed(now_ms);
                if before < transfer.matched {
                    transfer.progressed(now_ms);
                }
                if follower.is_close {
                    return false;
                }
            }
            now_ms < transfer.asked_ms + 2 * SILENT_MS
        });
    }

    fn active(&self, now_ms: u64) -> impl Iterator<Item = (ShardId, &Transfer)> {
        let all = self.transfers.iter().map(|((shard, _), it)| (*shard, it));
        all.filter(move |(_, it)| now_ms < it.active_until_ms)
    }

    /// Whether a transfer of the shard makes progress.
    pub(crate) fn is_active(&self, now_ms: u64, shard: ShardId) -> bool {
        self.active(now_ms).any(|(of, _)| of == shard)
    }

    /// For each transfer of a shard that is led here, the index after which it needs the log.
    pub(crate) fn pins(&self, now_ms: u64) -> impl Iterator<Item = (ShardId, u64)> {
        let led = self.active(now_ms).filter(|(_, it)| it.matched.is_some());
        led.map(|(shard, it)| (shard, it.needs_after()))
    }

    /// The shards whose writes must be throttled, with their rates in bytes per second.
    pub(crate) fn throttles(&self, now_ms: u64) -> BTreeMap<ShardId, u64> {
        let mut rates = BTreeMap::new();
        for (shard, transfer) in self.active(now_ms) {
            if let Some(rate) = transfer.convergence.throttle() {
                let lowest = rates.entry(shard).or_insert(rate);
                *lowest = rate.min(*lowest);
            }
        }
        rates
    }
}
