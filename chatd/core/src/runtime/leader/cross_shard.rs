//! Connects the streams of outbox entries and marks between shards to the leader's log and store.

use std::collections::BTreeMap;

use bytes::Bytes;
use chat_proto::ids::{ShardId, UserId};

use super::Leading;
use crate::replication::router;
use crate::replication::store::{ShardStore, Unreadable};
use crate::rpc::between_shards::{OutboxApplied, OutboxItem, ShardPayload};
use crate::runtime::outbox::mark_relay;
use crate::runtime::outbox::outgoing::{BYTES_PER_MESSAGE, ITEMS_PER_MESSAGE, Outgoing};
use crate::runtime::shared::Shared;
use crate::runtime::timers::align;
use crate::schema::command::marks::{Marks, MarksConfirm, RemoteMark};
use crate::schema::rows::keys::{self, Values as _};
use crate::shard::outbox;

/// The linger time of a sent copy when its sender has a second device connected. The sending device
/// already has SENT.
const WATCHED_MS: u64 = 2;
/// The linger time of other sent copies. A single device waits for one if the server API has sent the message.
pub(crate) const SENT_COPY_MS: u64 = 50;

impl<S: ShardStore> Leading<'_, S> {
    /// Rebuilds the outgoing streams from the store, so that all unconfirmed entries are resent.
    pub(crate) fn load_outboxes(&mut self, shared: &Shared) -> Result<(), Unreadable> {
        let outboxes = outbox::outboxes(self.state.replica.store())?;
        self.leader.outbox.outgoing = Outgoing::new(shared.now.mono_ms, outboxes)?;
        Ok(())
    }

    /// Sends outbox entries and marks, and the answers to other shards' outboxes.
    pub(crate) fn send_to_other_shards(&mut self, shared: &mut Shared) -> Result<(), Unreadable> {
        let id = self.state.id;
        let store = self.state.replica.store();
        let cut = &self.leader.cut;
        let ended = self.backup_ended();
        for (source, applied) in self.leader.outbox.incoming.take_answers() {
            shared.send_to_shard(
                id,
                source,
                cut.stamp(ended, ShardPayload::OutboxApplied(applied)),
            );
        }
        let read = |destination, after| {
            let items = ITEMS_PER_MESSAGE;
            let bytes = BYTES_PER_MESSAGE;
            outbox::entries(store, id, destination, after, items, bytes)
        };
        let outgoing = &mut self.leader.outbox.outgoing;
        for (destination, items) in outgoing.send(shared.now.mono_ms, &shared.settings, read)? {
            shared.counters.outbox_sent += items.len() as u64;
            shared.send_to_shard(
                id,
                destination,
                cut.stamp(ended, ShardPayload::Outbox(items)),
            );
        }
        for (destination, marks) in self.leader.outbox.relay.take_out() {
            shared.send_to_shard(
                id,
                destination,
                cut.stamp(ended, ShardPayload::Marks(marks)),
            );
        }
        Ok(())
    }

    /// Runs the confirmation and resend timers of outboxes and marks.
    pub(super) fn run_outbox_timers(&mut self, shared: &mut Shared) -> Result<(), Unreadable> {
        let now_ms = shared.now.mono_ms;
        let settings = &shared.settings;
        let leader = &mut *self.leader;
        let store = self.state.replica.store();
        let proposals = &mut leader.proposals;
        let confirm = |confirm| proposals.push_own(confirm, Bytes::new());
        shared.counters.outbox_resends += leader.outbox.outgoing.on_time(now_ms, settings, confirm);
        let confirm = |marks| proposals.push_own(MarksConfirm { marks }, Bytes::new());
        leader.outbox.relay.confirm(now_ms, confirm);
        leader.outbox.relay.repeat(now_ms, settings, store)
    }

    /// Proposes all confirmations and queued commands without the usual delays.
    pub(super) fn hurry_outboxes(&mut self, shared: &Shared) {
        let outbox = &mut self.leader.outbox;
        let proposals = &mut self.leader.proposals;
        let now_ms = shared.now.mono_ms;
        outbox
            .outgoing
            .confirm(now_ms + shared.settings.confirm_ms, |confirm| {
                proposals.push_own(confirm, Bytes::new())
            });
        outbox.relay.confirm(u64::MAX, |marks| {
            proposals.push_own(MarksConfirm { marks }, Bytes::new())
        });
        proposals.hurry(now_ms);
    }

    /// Whether deliveries from other shards may be proposed. If not, their source resends them.
    fn takes_deliveries(&self, shared: &Shared) -> bool {
        let has_room = shared.wal_space.takes_deliveries(self.state.log_bytes())
            && !shared.is_memory_full
            && self.leader.throttle.is_open(shared.now.mono_ms);
        self.state.is_ready()
            && !shared.disk_full
            && !shared.finishing
            && has_room
            && !self.is_sealed()
    }

    /// Takes entries from another shard's outbox.
    pub(super) fn outbox_arrives(
        &mut self,
        shared: &Shared,
        from: ShardId,
        items: Vec<OutboxItem>,
    ) -> Result<(), Unreadable> {
        if !self.takes_deliveries(shared) {
            return Ok(());
        }
        if !self.leader.outbox.incoming.knows(from) {
            let state = self.state.replica.store().load(&keys::source(from))?;
            let state = state.unwrap_or_default();
            self.leader.outbox.incoming.begin(from, &state);
        }
        let leader = &mut *self.leader;
        leader.outbox.incoming.arrive(from, items, |deliver, body| {
            let sender = deliver.sent_copy_of();
            let is_queued = leader.proposals.push_own(deliver, body);
            if let Some(sender) = sender.filter(|_| is_queued) {
                leader.reads.sent_copy_arrived(sender);
                let now_ms = shared.now.mono_ms;
                leader
                    .proposals
                    .hurry(match leader.delivery.of_user(sender) {
                        [] | [_] => align(now_ms + SENT_COPY_MS),
                        _ => now_ms + WATCHED_MS,
                    });
            }
            is_queued
        });
        Ok(())
    }

    /// Takes a destination's progress report.
    pub(super) fn outbox_applied(
        &mut self,
        shared: &Shared,
        destination: ShardId,
        applied: OutboxApplied,
    ) {
        let now_ms = shared.now.mono_ms;
        let settings = &shared.settings;
        let outgoing = &mut self.leader.outbox.outgoing;
        if let Some(handshake) = outgoing.applied(now_ms, settings, destination, applied) {
            self.leader.proposals.push_own(handshake, Bytes::new());
        }
    }

    /// Proposes the marks of readers in other shards.
    pub(super) fn marks_arrive(&mut self, shared: &Shared, marks: Vec<RemoteMark>) {
        if self.takes_deliveries(shared) {
            for marks in mark_relay::in_messages(marks.into_iter()) {
                self.leader
                    .proposals
                    .push_own(Marks { marks }, Bytes::new());
            }
        }
    }

    /// Tells the readers' shards that their marks are applied here.
    pub(super) fn marks_applied(&self, shared: &mut Shared, marks: Vec<RemoteMark>) {
        let mut by_shard: BTreeMap<ShardId, Vec<RemoteMark>> = BTreeMap::new();
        for mark in marks {
            let reader = router::of_user(&shared.settings.map, UserId(mark.user));
            by_shard.entry(reader).or_default().push(mark);
        }
        for (reader, marks) in by_shard {
            let payload = self
                .leader
                .cut
                .stamp(self.backup_ended(), ShardPayload::MarksApplied(marks));
            shared.send_to_shard(self.state.id, reader, payload);
        }
    }

    /// Records that a destination has applied marks from this shard.
    pub(super) fn marks_confirmed(&mut self, shared: &Shared, marks: Vec<RemoteMark>) {
        let due_ms = shared.now.mono_ms + shared.settings.confirm_ms;
        self.leader.outbox.relay.confirmed(due_ms, marks);
    }
}
