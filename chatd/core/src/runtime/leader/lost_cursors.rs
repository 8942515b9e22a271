//! Recognizes a device's cursor from another history. A cluster that was put back from disk snapshots gives the
//! numbers of the lost events to new ones, which the device would skip.

use chat_proto::{
    event::Header,
    ids::{MsgId, UserId},
};

use super::Leading;
use crate::replication::store::ShardStore;
use crate::rpc::session::Attach;
use crate::schema::rows::app_move::Origin;
use crate::schema::rows::keys::{self, Values as _};

/// The most events that are read to tell whether a cursor is from another history.
const EXAMINED_EVENTS: usize = 16;
/// The most devices whose cursor from another history a leader remembers.
const MAX_LOST_CURSORS: usize = 100_000;

impl<S: ShardStore> Leading<'_, S> {
    /// Whether the cursor that a device claims is from another history. If so, the leader remembers it.
    pub(super) fn note_lost_cursor(
        &mut self,
        attach: &Attach,
        acked: u64,
        head: u64,
        seen_ms: u64,
    ) -> bool {
        let generation = self.state.generation();
        let user = attach.identity.user;
        let noted = (self.leader.sessions.lost_cursors).remove(&(user, attach.device));
        // A cursor of another generation gets GAP anyway, and its next one may have the same number.
        let resume = attach
            .resume
            .filter(|it| [0, generation].contains(&it.generation));
        let Some(claimed) = resume.map(|it| it.inbox_seq) else {
            return false;
        };
        let is_lost = noted == Some(claimed)
            || claimed > head
            || claimed > acked && self.was_imported_since(user, seen_ms)
            || self.was_never_received(attach, acked, claimed)
            || self.was_never_sent(user, acked, claimed, seen_ms);
        let lost = &mut self.leader.sessions.lost_cursors;
        if is_lost && lost.len() < MAX_LOST_CURSORS {
            lost.insert((user, attach.device), claimed);
        }
        is_lost
    }

    /// Whether an import has written the inbox since a device was last seen. It may have replaced what the device has got.
    fn was_imported_since(&self, user: UserId, seen_ms: u64) -> bool {
        let origin = self
            .state
            .replica
            .store()
            .load::<Origin>(&Origin::key(user.key()));
        origin.is_ok_and(|it| it.is_some_and(|it| it.imported_ms > seen_ms))
    }

    /// Whether a device claims a message whose id is above all that it knows.
    pub(super) fn was_never_received(&self, attach: &Attach, acked: u64, claimed: u64) -> bool {
        // A GAP that the device has missed has moved its stored cursor past the claim.
        let after = if acked > claimed { 0 } else { acked };
        let mut events = self.last_events(attach.identity.user, after, claimed);
        // The inbox's head does not bound the ids of operations.
        attach.highest_id.0 != 0
            && events.any(|it| !it.is_operation() && it.msg_id > attach.highest_id)
    }

    /// Whether a device claims an event of this term, although it has had no session in it. A shard's ids rise, so they
    /// show the term of an event. This also works for a client that states no highest id.
    fn was_never_sent(&self, user: UserId, acked: u64, claimed: u64, seen_ms: u64) -> bool {
        let is_of_this_term = |id: MsgId| {
            let delivered = self.leader.delivered_ids.get(&id.shard());
            id.shard() == self.state.id && id > self.leader.inherited_id
                || delivered.is_some_and(|ids| ids.contains(&id))
        };
        (1..self.leader.earliest_seen_ms).contains(&seen_ms)
            && self
                .last_events(user, acked, claimed)
                .any(|it| is_of_this_term(it.msg_id))
    }

    /// The headers of the last few events above `after` and up to `claimed`, without imported ones.
    fn last_events(&self, user: UserId, after: u64, claimed: u64) -> impl Iterator<Item = Header> {
        let store = self.state.replica.store();
        let last = (after.saturating_add(1)..=claimed)
            .rev()
            .take(EXAMINED_EVENTS);
        // Delivery reports a row that is unreadable.
        last.filter_map(move |it| store.header(&keys::event(user.key(), it)).ok()?)
            .filter_map(|it| Header::decode(&it).ok())
            .filter(|it| !it.msg_id.is_imported())
    }
}
