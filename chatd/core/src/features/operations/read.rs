//! Reads who has reacted to a message.

use chat_proto::ids::{GroupId, MsgId, UserId};

use crate::{
    access::{
        masks,
        reactions::{are_deleted, are_erased},
    },
    conversation::{log::Target, overlay::Reactions},
    shard::keys,
    store::{ReadRows, Unreadable},
};

/// The users in one page. Each has at most 4 KiB of reactions.
const PAGE_USERS: usize = 64;

/// The reactions to a group's message, of the users whose ids follow `after`.
pub(crate) fn list_reactions(
    rows: &impl ReadRows,
    group: GroupId,
    msg_id: MsgId,
    after: UserId,
) -> Result<Vec<(UserId, Vec<String>)>, Unreadable> {
    let target = Target::in_group(group, msg_id);
    if are_deleted(&masks::of(rows), &target)? {
        return Ok(Vec::new());
    }
    let mut range = target.all_reactions(PAGE_USERS);
    range.from = target.reactions_key(UserId(after.0.saturating_add(1)));
    let mut users = Vec::new();
    for (key, row) in rows.range(&range)? {
        let (user, mut reactions) = (
            UserId(key.number(16)),
            keys::decode::<Reactions>(&key, &row)?,
        );
        if are_erased(rows, user, msg_id, &reactions)? {
            reactions.emoji.clear();
        }
        users.push((user, reactions.emoji));
    }
    Ok(users)
}
