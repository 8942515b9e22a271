//! Reads marks: the receipts that a device has missed, those of a group's members, and those that wait for
//! another shard.

use std::collections::BTreeMap;

use bytes::Bytes;
use chat_proto::{
    error::Code,
    event::{Header, Kind},
    frame,
    ids::{ConversationId, MsgId, ShardId, UserId},
};

use super::{
    command::{ConversationMark, RemoteMark},
    rows::{self, Mark, MarkOf, MemberMark},
};
use crate::{
    access::{GroupAccess, masks},
    features::{
        erasure::{self, rows::Erased},
        groups::read::page,
    },
    rows::family,
    shard::{
        keys::{self, Values as _},
        view::{Stepped, refuse},
    },
    store::{Direction, Key, Range, ReadRows, Row, ShardStore, Unreadable},
};

pub(crate) const fn receipt(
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

/// Marks that wait for their destinations, at most `limit` behind `after`.
pub(crate) fn pending(
    store: &impl ShardStore,
    after: Option<(ShardId, RemoteMark)>,
    limit: usize,
) -> Result<Vec<(ShardId, RemoteMark)>, Unreadable> {
    let mut range = keys::all(keys::SHARD, family::PENDING_MARK, &[], limit);
    if let Some((shard, mark)) = after {
        range.from = keys::behind(&rows::pending_mark(shard, mark.target, UserId(mark.user)));
    }
    store
        .range(&range)?
        .iter()
        .map(|(key, row)| {
            let mark: MemberMark = keys::decode(key, row)?;
            let destination = key.number(0) >> 48;
            let remote = RemoteMark {
                target: key.number(2),
                user: key.number(10),
                delivered: mark.delivered,
                seen: mark.seen,
            };
            let destination = ShardId(u16::try_from(destination).expect("16 bits"));
            Ok((destination, remote))
        })
        .collect()
}

/// Marks of an inbox that changed behind `version`, in order of their last change, as
/// a chain of receipts without a hole: at most `limit`.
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
        rows::mark_version(inbox, first),
        rows::mark_version(inbox, u64::MAX),
        limit,
    ))?;
    let mut from = version;
    rows.iter()
        .map(|(key, row)| {
            let of: MarkOf = keys::decode(key, row)?;
            let (conversation, reader) = (ConversationId(of.conversation), UserId(of.user));
            let mark_key = rows::mark(inbox, conversation, reader);
            let mark: Mark = store.load(&mark_key)?.unwrap_or_default();
            let to = key.number(0);
            let receipt = receipt(from, to, conversation, reader, &mark);
            from = to;
            Ok(receipt)
        })
        .collect()
}

/// The DELIVERED marks that follow from acknowledging `from_seq + 1 ..= to_seq`, and up
/// to which event they were computed: at most `limit` events are read.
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
        // Thousands of the longest messages would be hundreds of megabytes.
        body_bytes: 0,
    })?;
    // The cursor is below the retention floor, so the device may have skipped these events by GAP.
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

/// MARKS: what members have read, at most `limit` behind `cursor`.
pub(crate) fn member_marks(
    store: &impl ReadRows,
    group: &GroupAccess,
    cursor: &Bytes,
    limit: usize,
) -> Stepped<frame::MarksPage> {
    if group.row.channel {
        let none = "a channel has no receipts: CONVERSATIONS has your own read mark";
        return refuse(Code::Unsupported, none);
    }
    let page = page(store, group, cursor, limit)?;
    let mut out = frame::MarksPage {
        group: group.id.0,
        more: page.len() > limit,
        ..Default::default()
    };
    let has_erasures = erasure::rows::state(store)?.has_erasures;
    for (inbox, member) in page.into_iter().take(limit) {
        let mark: MemberMark = store
            .load(&rows::member_mark(group.id, inbox))?
            .unwrap_or_default();
        let erased = match has_erasures {
            true => masks::of(store).erased(UserId(member.user))?,
            false => Erased::default(),
        };
        // A group that was created again shows no mark from before its deletion.
        let current = |id| {
            if id > group.row.deleted_through {
                id
            } else {
                0
            }
        };
        out.marks
            .extend((!erased.is_closed).then(|| frame::MemberMark {
                user: member.user,
                delivered_up_to: erased.of_new_account(current(mark.delivered)),
                seen_up_to: erased.of_new_account(current(mark.seen)),
            }));
        out.next = Bytes::copy_from_slice(&inbox.0.to_be_bytes());
    }
    Ok(out)
}
