//! Carries outbox entries and marks between shards. Transfer is at least once, and the destination
//! applies each entry exactly once.

mod incoming;
pub(super) mod mark_relay;
pub(crate) mod outgoing;

use std::collections::BTreeSet;

use bytes::Bytes;
use chat_proto::ids::ShardId;

use self::incoming::Incoming;
use self::mark_relay::MarkRelay;
use self::outgoing::Outgoing;
use super::backpressure::charge::Charge;
use crate::rpc::between_shards::OutboxApplied;
use crate::schema::command::marks::RemoteMark;
use crate::shard::effects::NewOutboxEntry;

/// A leader's streams to and from other shards.
#[derive(Debug, Default)]
pub(super) struct OutboxState {
    pub(super) outgoing: Outgoing,
    pub(super) incoming: Incoming,
    pub(super) relay: MarkRelay,
}

impl OutboxState {
    /// Starts resending the marks that an earlier leader left unconfirmed.
    pub(super) fn begin(&mut self, now_ms: u64) {
        self.relay.begin(now_ms);
    }

    /// Queues a newly applied outbox entry for its destination.
    pub(super) fn add_entry(
        &mut self,
        now_ms: u64,
        entry: NewOutboxEntry,
        body: &Bytes,
        charge: Option<Charge>,
    ) {
        self.outgoing.add(now_ms, entry, body, charge);
    }

    /// Makes the charges of stalled destinations overdue, and ends old ones.
    pub(super) fn expire_charges(&mut self, now_ms: u64) {
        self.outgoing.expire_charges(now_ms);
    }

    /// Queues marks for other shards. Unconfirmed ones are resent at `repeat_ms`.
    pub(super) fn add_marks(&mut self, repeat_ms: u64, pending: Vec<(ShardId, RemoteMark)>) {
        self.relay.add(repeat_ms, pending);
    }

    /// Records that the entry of `source` that was proposed as number `proposed` has been
    /// applied, and queues the answer.
    pub(super) fn delivery_applied(
        &mut self,
        source: ShardId,
        applied: OutboxApplied,
        proposed: u64,
    ) {
        self.incoming
            .applied(source, applied.incarnation, applied.number, proposed);
        self.incoming.answer(source, applied);
    }

    /// Records that the state machine refused an entry of `source`.
    pub(super) fn delivery_refused(&mut self, source: ShardId) {
        self.incoming.refused(source);
    }

    /// Schedules resends to the new leaders of `shards`. Returns whether there are any.
    pub(super) fn leaders_changed(&mut self, now_ms: u64, shards: &BTreeSet<ShardId>) -> bool {
        let has_entries = self.outgoing.leaders_changed(now_ms, shards);
        let has_marks = self.relay.leaders_changed(now_ms, shards);
        has_entries || has_marks
    }

    /// The number of waiting entries, and since when the oldest has waited.
    pub(super) fn depth(&self) -> (u64, Option<u64>) {
        self.outgoing.depth()
    }

    /// Whether other shards have applied all entries and marks.
    pub(super) fn is_drained(&self) -> bool {
        self.depth().0 == 0 && self.relay.is_drained()
    }

    /// Makes [`Self::is_drained`] learn the number of pending marks soon.
    pub(super) fn count_marks(&mut self, now_ms: u64) {
        self.relay.scan_if_unknown(now_ms);
    }

    /// The memory of the streams.
    pub(super) fn bytes(&self) -> usize {
        self.outgoing.bytes() + self.incoming.bytes() + self.relay.bytes()
    }

    /// When the next timer expires.
    pub(super) fn due_ms(&self) -> Option<u64> {
        [self.outgoing.due_ms(), self.relay.due_ms()]
            .into_iter()
            .flatten()
            .min()
    }
}
