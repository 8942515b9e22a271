//! Writes the rows of a block in the inboxes of both users.

pub(crate) mod mirrors;

use bytes::Bytes;
use chat_proto::{error::Code, event::Header, ids::UserId, limits::BLOCKED_USERS};

use crate::access::{Actor, UseInbox, authorize};
use crate::replication::store::Range;
use crate::schema::command::blocks::Block;
use crate::schema::command::outbox::Effect;
use crate::schema::rows::block::{BLOCKED_BY, BLOCKS, key};
use crate::schema::rows::keys::values::Named;
use crate::schema::rows::keys::{self, Conversation, Head, Values as _};
use crate::schema::rows::{erasure, family};
use crate::schema::view::{Stepped, View, refuse, user};
use crate::shard::changes::Changes;
use crate::shard::effects::{Answer, Notice};
use crate::shard::outbox::Outboxes;

/// Applies a Block command. Repeating it changes nothing.
pub(crate) fn commit(shard: &View<'_>, block: &Block, changes: &mut Changes) -> Stepped<()> {
    let (owner, other) = (user(block.user)?, user(block.other)?);
    shard.owns(owner.key())?;
    let (permit, ()) = authorize(shard, Actor::owner(owner), UseInbox, owner)?;
    changes.answer(permit, Answer::Done);
    let row = key(owner, BLOCKS, other);
    if shard.has(&row)? == block.blocked {
        return Ok(());
    }
    let mut head: Head = shard.load(&keys::head(owner.key()))?.unwrap_or_default();
    if !block.blocked {
        head.blocks = head.blocks.saturating_sub(1);
        changes.delete(row);
    } else if head.blocks < BLOCKED_USERS {
        head.blocks += 1;
        let erased = erasure::load_erased(shard, other)?.unwrap_or_default();
        let name = match block.other_name.as_str() {
            // A rewrite removes the stored names at another time on each replica.
            "" if erased.hides(0) => String::new(),
            _ if erased.is_vacant || erased.is_closed && shard.context.rules.has_privacy() => {
                String::new()
            }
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
    if let Some(row) = shard.load::<Conversation>(&keys::conversation(inbox, other.into()))? {
        name = row.name;
    } else if let Some((key, row)) = shard
        .range(&keys::newest_posting(inbox, family::INCOMING, other.into()))?
        .pop()
    {
        let key = keys::event(inbox, keys::posting_seq(&key, &row)?);
        let event = Range {
            from: key,
            to: key,
            body_bytes: 0,
            ..keys::all(inbox, family::EVENT, &[], 1)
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
pub(crate) fn mirror(block: &Block, changes: &mut Changes) {
    let (owner, other) = (UserId(block.other), UserId(block.user));
    let row = key(owner, BLOCKED_BY, other);
    if block.blocked {
        changes.put(row, &Named::default());
    } else {
        changes.delete(row);
    }
    changes.notice(Notice::Block { owner, other });
}
