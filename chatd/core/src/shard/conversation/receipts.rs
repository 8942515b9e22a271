//! Reads the marks that a device has missed, that follow from an ACK, or that wait for another shard.

use std::collections::BTreeMap;

use chat_proto::{
    event::{Header, Kind},
    frame,
    ids::{ConversationId, MsgId, ShardId, UserId},
};

use crate::replication::store::{Direction, Key, Range, ReadRows, Row, Unreadable};
use crate::schema::command::marks::{ConversationMark, RemoteMark};
use crate::schema::rows::family;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::marks::{self, Mark, MarkOf, MemberMark};

pub(crate) const fn build_receipt(
    from_version: u64,
    to_version: u64,
    conversation: ConversationId,
    user: UserId,
    mark: &Mark,
) -> frame::Receipt {
    frame::Receipt {
        from_version,
        to_version,
        conversation: conversation.0,
        user: user.0,
        delivered_up_to: mark.delivered,
        seen_up_to: mark.seen,
    }
}

/// The destination, the target and the user of a mark that waits for another shard.
type PendingKey = (ShardId, u64, u64);

const fn pending(
    (destination, target, user): PendingKey,
    mark: &MemberMark,
) -> (ShardId, RemoteMark) {
    let remote = RemoteMark {
        target,
        user,
        delivered: mark.delivered,
        seen: mark.seen,
    };
    (destination, remote)
}

/// Returns those of the given marks that still wait for their destinations.
pub(crate) fn load_pending<'a>(
    store: &impl ReadRows,
    of: impl Iterator<Item = &'a (ShardId, RemoteMark)>,
) -> Result<Vec<(ShardId, RemoteMark)>, Unreadable> {
    let mut found = Vec::new();
    for (destination, mark) in of {
        let key = (*destination, mark.target, mark.user);
        let mark = store.load(&marks::pending_mark_key(key.0, key.1, UserId(key.2)))?;
        found.extend(mark.map(|mark| pending(key, &mark)));
    }
    Ok(found)
}

/// Reads at most `limit` of the marks that wait for their destinations, starting after `after`.
pub(crate) fn read_pending(
    store: &impl ReadRows,
    after: Option<(ShardId, RemoteMark)>,
    limit: usize,
) -> Result<Vec<(ShardId, RemoteMark)>, Unreadable> {
    let mut range = keys::all(keys::SHARD, family::PENDING_MARK, &[], limit);
    if let Some((shard, mark)) = after {
        range.from = keys::behind(&marks::pending_mark_key(
            shard,
            mark.target,
            UserId(mark.user),
        ));
    }
    store
        .range(&range)?
        .iter()
        .map(|(key, row)| {
            let destination = ShardId(u16::try_from(key.number(0) >> 48).expect("16 bits"));
            let of = (destination, key.number(2), key.number(10));
            Ok(pending(of, &keys::decode(key, row)?))
        })
        .collect()
}

/// Reads at most `limit` marks of an inbox that changed after `version`. They are in the order of their last change,
/// and form a chain of receipts without a gap.
pub(crate) fn receipts_since(
    store: &impl ReadRows,
    user: UserId,
    version: u64,
    limit: usize,
) -> Result<Vec<frame::Receipt>, Unreadable> {
    let Some(first) = version.checked_add(1) else {
        return Ok(Vec::new());
    };
    let inbox = user.key();
    let rows = store.range(&keys::headers(
        marks::mark_version_key(inbox, first),
        marks::mark_version_key(inbox, u64::MAX),
        limit,
    ))?;
    let mut from = version;
    rows.iter()
        .map(|(key, row)| {
            let of: MarkOf = keys::decode(key, row)?;
            let conversation = ConversationId(of.conversation);
            let reader = UserId(of.user);
            let mark_key = marks::mark_key(inbox, conversation, reader);
            let mark: Mark = store.load(&mark_key)?.unwrap_or_default();
            let to = key.number(0);
            let receipt = build_receipt(from, to, conversation, reader, &mark);
            from = to;
            Ok(receipt)
        })
        .collect()
}

/// Returns the DELIVERED marks that follow from acknowledging `from_seq + 1 ..= to_seq`, and the last event that they
/// cover. At most `limit` events are read.
pub(crate) fn marks_between(
    store: &impl ReadRows,
    user: UserId,
    from_seq: u64,
    to_seq: u64,
    limit: usize,
) -> Result<(Vec<ConversationMark>, u64), Unreadable> {
    if from_seq >= to_seq {
        return Ok((Vec::new(), to_seq));
    }
    let inbox = user.key();
    let rows = store.range(&Range {
        from: keys::event(inbox, from_seq + 1),
        to: keys::event(inbox, to_seq),
        direction: Direction::Rising,
        limit,
        // Bodies are not read, because thousands of the longest messages would take hundreds of megabytes.
        body_bytes: 0,
    })?;
    // The cursor is below the retention low-water mark, so the device may have skipped these events by GAP.
    let starts_later = |(key, _): &(Key, Row)| key.number(0) > from_seq + 1;
    if rows.first().is_some_and(starts_later) {
        return Ok((Vec::new(), to_seq));
    }
    let mut delivered: BTreeMap<ConversationId, MsgId> = BTreeMap::new();
    let mut reached = if rows.len() < limit { to_seq } else { from_seq };
    for (key, row) in &rows {
        let header = Header::decode(&row.header)
            .map_err(|error| Unreadable(format!("event {key:?}: {error}")))?;
        if header.sender != user && header.kind == Kind::Message && !header.is_operation() {
            let mark = delivered.entry(header.conversation).or_default();
            *mark = header.msg_id.max(*mark);
        }
        reached = reached.max(key.number(0));
    }
    let marks = delivered
        .into_iter()
        .map(|(conversation, msg_id)| ConversationMark {
            conversation: conversation.0,
            delivered: msg_id.0,
            seen: 0,
        })
        .collect();
    Ok((marks, reached))
}
