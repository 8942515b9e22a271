//! Blocking. The blocker's inbox has one row for each blocked user, so the step that commits a direct
//! message can drop it. An outbox entry puts a mirror row into the blocked user's inbox, where presence
//! subscriptions are decided. No read shows that row to a client.

use bytes::Bytes;
use chat_wire::{
    error::{Code, Refusal},
    event::Header,
    frame,
    ids::UserId,
    limits::BLOCKED_USERS,
};

use crate::{
    command::{Block, Effect},
    shard::{
        changes::Changes,
        effects::{Answer, Notice},
        erasure::{
            self,
            masks::{self, Named},
        },
        keys::{
            self, Conversation, Head,
            block::{BLOCKED_BY, BLOCKS, key},
        },
        outbox::Outboxes,
        view::{Stepped, View, refuse, user},
    },
    store::{Range, ReadRows, Unreadable},
};

/// Applies a Block command. Repeating it changes nothing.
pub(super) fn commit(shard: &View<'_>, block: &Block, changes: &mut Changes) -> Stepped<()> {
    let (owner, other) = (user(block.user)?, user(block.other)?);
    shard.owns(owner.key())?;
    erasure::check_open(shard, owner.key())?;
    changes.answer(Answer::Done);
    let row = key(owner, BLOCKS, other);
    if shard.has(&row)? == block.blocked {
        return Ok(());
    }
    let mut head: Head = shard.read(&keys::head(owner.key()))?.unwrap_or_default();
    if !block.blocked {
        head.blocks = head.blocks.saturating_sub(1);
        changes.delete(row);
    } else if head.blocks < BLOCKED_USERS {
        head.blocks += 1;
        let erased = erasure::erased_seen_by(shard, other)?;
        let name = match block.other_name.as_str() {
            // A rewrite removes the stored names at another time on each replica.
            "" if erased.hides(0) => String::new(),
            "" => known_name(shard, owner, other)?,
            name => name.to_owned(),
        };
        let since_id = erased.messages_through + erased.messages_through.signum();
        let name = name.into();
        changes.put(row, &Named { name, since_id });
    } else {
        return refuse(
            Code::LimitExceeded,
            format!("a user can block {BLOCKED_USERS} others: unblock somebody first"),
        );
    }
    changes.put(keys::head(owner.key()), &head);
    changes.notice(Notice::Block { owner, other });
    let destination = shard.shard_of(other.key());
    let mirror = Effect::Block(Block {
        other_name: String::new(),
        ..*block
    });
    let mut outboxes = Outboxes::read(shard, [destination])?;
    outboxes.push(shard.context.shard, destination, mirror, None, changes)?;
    outboxes.finish(changes);
    Ok(())
}

/// The name of a user with whom the owner has exchanged a message, or an empty one.
fn known_name(shard: &View<'_>, owner: UserId, other: UserId) -> Stepped<String> {
    let inbox = owner.key();
    let mut name = Bytes::new();
    if let Some(row) = shard.read::<Conversation>(&keys::conversation(inbox, other.into()))? {
        name = row.name;
    } else if let Some((key, row)) = shard
        .range(&keys::newest_posting(inbox, keys::INCOMING, other.into()))?
        .pop()
    {
        let key = keys::event(inbox, keys::posting_seq(&key, &row)?);
        let event = Range {
            from: key,
            to: key,
            body_bytes: 0,
            ..keys::all(inbox, keys::EVENT, &[], 1)
        };
        if let Some(Ok(header)) = shard
            .range(&event)?
            .pop()
            .map(|(_, row)| Header::decode(&row.header))
        {
            name = header.sender_name;
        }
    }
    Ok(String::from_utf8_lossy(&name).into_owned())
}

/// Applies the outbox entry of a block at the blocked user's shard.
pub(super) fn mirror(block: &Block, changes: &mut Changes) {
    let (owner, other) = (UserId(block.other), UserId(block.user));
    let row = key(owner, BLOCKED_BY, other);
    if block.blocked {
        changes.put(row, &Named::default());
    } else {
        changes.delete(row);
    }
    changes.notice(Notice::Block { owner, other });
}

/// Whether `owner`, whose head row is `head`, has blocked `other`. Most users block nobody, and for
/// them no row is read.
pub(crate) fn blocks(shard: &View<'_>, owner: UserId, head: &Head, other: UserId) -> Stepped<bool> {
    Ok(head.blocks > 0 && shard.has(&key(owner, BLOCKS, other))?)
}

/// Whether `owner`, whose inbox is in this shard, has blocked `other`.
///
/// # Errors
/// [`Unreadable`] if a row cannot be read or verified.
pub(crate) fn has_blocked(
    rows: &impl ReadRows,
    owner: UserId,
    other: UserId,
) -> Result<bool, Unreadable> {
    Ok(rows.get(&key(owner, BLOCKS, other))?.is_some())
}

/// Whether either user has blocked the other. The inbox of `owner` is in this shard.
///
/// # Errors
/// [`Unreadable`] if a row cannot be read or verified.
pub(crate) fn separates(
    rows: &impl ReadRows,
    owner: UserId,
    other: UserId,
) -> Result<bool, Unreadable> {
    Ok(has_blocked(rows, owner, other)? || rows.get(&key(owner, BLOCKED_BY, other))?.is_some())
}

/// A page of the users whom `owner` has blocked, by id. The inner error is for an invalid cursor.
///
/// # Errors
/// [`Unreadable`] if a row cannot be read or verified.
pub(crate) fn page(
    rows: &impl ReadRows,
    owner: UserId,
    cursor: &Bytes,
    limit: usize,
) -> Result<Result<frame::BlockedPage, Refusal>, Unreadable> {
    let mut range = keys::all(owner.key(), keys::BLOCK, &[BLOCKS], limit + 1);
    match cursor.len() {
        0 => {}
        8 => range.from = keys::behind(&key(owner, BLOCKS, UserId(keys::word(cursor, 0)))),
        _ => {
            let foreign = "that is not a cursor of this list: begin without one";
            return Ok(Err(Refusal::new(Code::InvalidArgument, foreign)));
        }
    }
    let found = rows.range(&range)?;
    let mut page = frame::BlockedPage {
        more: found.len() > limit,
        ..frame::BlockedPage::default()
    };
    for (key, row) in found.iter().take(limit) {
        page.next = Bytes::copy_from_slice(&key.sub()[1..]);
        let (user, mut named) = (key.number(1), keys::decode::<Named>(key, row)?);
        if masks::of(rows).hides(UserId(user), named.since_id)? {
            named.name.clear();
        }
        page.users.push(frame::Member {
            user,
            name: String::from_utf8_lossy(&named.name).into_owned(),
            ..frame::Member::default()
        });
    }
    Ok(Ok(page))
}
