//! Reads who has reacted to a message.

use chat_proto::{
    frame,
    ids::{GroupId, MsgId, UserId},
};

use crate::access::reactions::{are_deleted, are_erased};
use crate::access::{masks, no_such_message};
use crate::replication::store::{ReadRows, Unreadable};
use crate::rpc::page::cursor_at;
use crate::rpc::parts::{Part, ReactionQuery};
use crate::schema::rows::channel::membership_key;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::log::Target;
use crate::schema::rows::overlay::Reactions;
use crate::schema::view::Stepped;
use crate::shard::conversation::transcript::Transcript;

/// The users in one page. Each has at most 4 KiB of reactions.
const PAGE_USERS: usize = 64;
/// The users that a page of REACTIONS examines.
const USERS_PER_READ: usize = 512;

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
    read_users(rows, &target, UserId(after.0.saturating_add(1)), PAGE_USERS)
}

/// Redirects REACTIONS to the group's home if HISTORY reads the message there, so that the list agrees with its counts.
pub(crate) fn redirect(
    inbox: &Transcript<'_, impl ReadRows>,
    query: &ReactionQuery,
) -> Result<Option<Part>, Unreadable> {
    if let Some(group) = inbox.conversation.group()
        && (query.msg_id.0 < inbox.first_id
            || inbox.rows.has(&membership_key(inbox.user, group))?)
    {
        let query = query.clone();
        return Ok(Some(Part::ReactionsAtHome { group, query }));
    }
    Ok(None)
}

/// A page of REACTIONS.
pub(crate) fn list_reactors(
    of: &Transcript<'_, impl ReadRows>,
    query: &ReactionQuery,
) -> Stepped<frame::ReactionsPage> {
    let Some(message) = of.find(query.msg_id)?.filter(|it| it.what.is_some()) else {
        return no_such_message();
    };
    let is_wanted = |emoji: &str| query.emoji.is_empty() || query.emoji == emoji;
    let mut page = frame::ReactionsPage::default();
    if !message.reactions.iter().any(|it| is_wanted(&it.emoji)) {
        return Ok(page);
    }
    let users = read_users(
        of.rows,
        &of.target(query.msg_id),
        UserId(query.from.0),
        USERS_PER_READ + 1,
    )?;
    if let Some([last, next]) = users.get(USERS_PER_READ - 1..) {
        // The cursor lies between two users, because either may be erased or have taken the reaction back.
        (page.more, page.next) = (true, cursor_at(last.0.0.midpoint(next.0.0) + 1, 0));
    }
    for (UserId(user), all) in users.into_iter().take(USERS_PER_READ) {
        for (at, emoji) in (0..).zip(all) {
            if (user, at) < query.from || !is_wanted(&emoji) {
                continue;
            }
            if page.reactors.len() >= query.limit as usize {
                (page.more, page.next) = (true, cursor_at(user, at));
                return Ok(page);
            }
            page.reactors.push(frame::Reactor { user, emoji });
        }
    }
    Ok(page)
}

/// The emoji of the first users from an id on. An erased user has none.
fn read_users(
    rows: &impl ReadRows,
    target: &Target,
    from: UserId,
    limit: usize,
) -> Result<Vec<(UserId, Vec<String>)>, Unreadable> {
    let mut range = target.all_reactions(limit);
    range.from = target.reactions_key(from);
    let mut users = Vec::new();
    for (key, row) in rows.range(&range)? {
        let (user, mut reactions) = (
            UserId(key.number(16)),
            keys::decode::<Reactions>(&key, &row)?,
        );
        if are_erased(rows, user, target.msg_id, &reactions)? {
            reactions.emoji.clear();
        }
        users.push((user, reactions.emoji));
    }
    Ok(users)
}
