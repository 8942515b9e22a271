//! Keeps the mirror rows of blocks correct when an inbox is deleted.

use chat_proto::ids::UserId;

use crate::schema::command::blocks::Block;
use crate::schema::command::outbox::Effect;
use crate::schema::rows::block::{BLOCKED_BY, BLOCKS, key};
use crate::schema::rows::keys::values::Named;
use crate::schema::rows::{family, keys};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::outbox::Outboxes;

/// The rows that an erasure reads at once.
const PAGE: usize = 256;

/// Shows `visit` the other user of each row that `owner` has in one direction.
fn each(
    shard: &View<'_>,
    owner: UserId,
    direction: u8,
    mut visit: impl FnMut(UserId),
) -> Stepped<()> {
    let mut range = keys::all(owner.key(), family::BLOCK, &[direction], PAGE);
    loop {
        let rows = shard.range(&range)?;
        let Some((last, _)) = rows.last() else {
            return Ok(());
        };
        range.from = keys::behind(last);
        for (key, _) in &rows {
            visit(UserId(key.number(1)));
        }
    }
}

/// Removes the mirror rows of the blocks of a user whose inbox is about to be deleted.
pub(crate) fn withdraw(shard: &View<'_>, owner: UserId, changes: &mut Changes) -> Stepped<()> {
    let mut others = Vec::new();
    each(shard, owner, BLOCKS, |other| others.push(other))?;
    let home = |other: &UserId| shard.shard_of(other.key());
    let mut outboxes = Outboxes::read(shard, others.iter().map(home))?.without_limit();
    for other in &others {
        let unblock = Effect::Block(Block {
            user: owner.0,
            other: other.0,
            blocked: false,
            ..Block::default()
        });
        outboxes.push(shard.context.shard, home(other), unblock, None, changes)?;
    }
    outboxes.finish(changes);
    Ok(())
}

/// Writes the mirror rows of an inbox again while it is deleted, because the blocks of others stay.
pub(crate) fn keep_mirrors(shard: &View<'_>, owner: UserId, changes: &mut Changes) -> Stepped<()> {
    each(shard, owner, BLOCKED_BY, |other| {
        changes.put(key(owner, BLOCKED_BY, other), &Named::default());
    })
}
