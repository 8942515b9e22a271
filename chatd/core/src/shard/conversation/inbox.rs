//! Appends to an inbox, which is a numbered log of events with postings that index each conversation.

use bytes::Bytes;
use chat_proto::{
    event::{Header, Kind},
    ids::{InboxKey, UserId},
};

use crate::replication::store::BodyRef;
use crate::schema::rows::family;
use crate::schema::rows::keys::{self, Head};
use crate::schema::rows::log::{Log, Target};
use crate::schema::view::View;
use crate::shard::changes::Changes;
use crate::shard::effects::NewEvent;
use crate::shard::fact::{Change, Fact, Outcome};

/// Takes the next number of an inbox; none if there is none left.
pub(crate) fn take_seq(head: &mut Head) -> Option<u64> {
    head.seq = head.seq.checked_add(1)?;
    Some(head.seq)
}

/// Writes an event at `head.seq`, its posting and the head. Messages from others are incoming: they count
/// as unread, and marks refer to them. Own messages and group changes have separate postings.
pub(crate) fn append_event(
    shard: &View<'_>,
    changes: &mut Changes,
    owner: UserId,
    mut head: Head,
    header: Header,
    stored: Bytes,
    body: BodyRef,
) {
    debug_assert!(head.seq >= head.oldest(), "a new event is above the floor");
    let inbox: InboxKey = owner.key();
    let counted = header.kind != Kind::GroupChange || shard.context.rules.changes_are_incoming();
    let family = if counted && header.sender != owner {
        family::INCOMING
    } else {
        family::OWN
    };
    changes.put_bytes(keys::event(inbox, head.seq), stored, Some(body));
    changes.put_number(
        keys::posting(inbox, family, header.conversation, header.msg_id),
        head.seq,
    );
    if !shard.context.rules.ids_rise_per_shard() {
        head.newest_ms = head.newest_ms.max(header.msg_id.ms());
    }
    changes.put(keys::head(inbox), &head);
    if header.kind != Kind::GroupChange {
        changes.record(Fact {
            change: Change::Posted { seq: head.seq },
            message: Target::new(Log::Inbox(inbox), header.conversation, header.msg_id),
            actor: header.sender,
            outcome: Outcome::Delivered,
        });
    }
    if head.push && !header.msg_id.is_imported() {
        changes.pushed.push(changes.effects.events.len());
    }
    changes.effects.events.push(NewEvent {
        user: owner,
        inbox_seq: head.seq,
        header,
    });
}

/// The key under which the bodies of a direct conversation are stored together. It is the same for both
/// users.
pub(crate) fn pair_key(a: UserId, b: UserId) -> u64 {
    a.key().0.wrapping_add(b.key().0)
}
