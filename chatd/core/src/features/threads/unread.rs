//! Answers UNREAD_THREADS. The inbox finds the direct threads, and each shard that is the home of some of the user's
//! groups finds those of all its groups in one list. If a block may hide replies, the inbox then checks the page.
//!
//! The lists also have the threads that are read, so a reply writes nothing for the others who take part.

use chat_proto::{
    frame,
    ids::{ConversationId, GroupId, UserId},
    limits::EVENT_BATCH_BYTES,
};

use super::outline::{complete_thread, outline_replies};
use super::read::{last_reply, search_replies, summary};
use super::rows::{self, Followed, List, Mark};
use crate::access::{Actor, Home, InGroup, authorize, relations};
use crate::replication::store::{Direction, Range, ReadRows, Unreadable};
use crate::rpc::page::Space;
use crate::rpc::parts::{PART_BYTES, Part};
use crate::rpc::unread::{FoundThread, FoundThreads, ThreadQuery};
use crate::schema::rows::log::Target;
use crate::schema::rows::{family, keys};
use crate::schema::view::answer_of;
use crate::shard::conversation::history::read_head;
use crate::shard::conversation::transcript::Transcript;

/// The most threads that one shard examines for a page.
const THREADS_PER_READ: usize = 512;
/// For a user with this many groups, all shards are asked.
const MAX_NAMED_GROUPS: usize = 256;

/// Finds the unread threads of direct conversations, and the groups whose homes have the others.
pub(crate) fn find_in_inbox(
    rows: &impl ReadRows,
    user: UserId,
    mut query: ThreadQuery,
) -> Result<Part, Unreadable> {
    query.has_blocks = read_head(rows, user.key())?.blocks > 0;
    let found = scan(rows, user, Followed::Direct(user.key()), query, |root| {
        load_unread(&Transcript::of_inbox(rows, user, root.conversation)?, root)
    })?;
    // Group ids sort above user ids.
    let groups = rows.range(&Range {
        from: keys::conversation(user.key(), ConversationId(1 << 63)),
        ..keys::all(user.key(), family::CONVERSATION, &[], MAX_NAMED_GROUPS)
    })?;
    let ids = groups.iter().map(|(key, _)| GroupId(key.number(0)));
    let groups = (groups.len() < MAX_NAMED_GROUPS).then(|| ids.collect());
    Ok(Part::DirectThreads {
        found,
        query,
        groups,
    })
}

/// Finds the unread threads of this shard's groups in which the user is still a member.
pub(crate) fn find_in_groups(
    rows: &impl ReadRows,
    actor: Actor<'_>,
    query: ThreadQuery,
) -> Result<FoundThreads, Unreadable> {
    scan(
        rows,
        actor.user,
        Followed::InGroups(actor.user),
        query,
        |root| {
            let home = Home::load(rows, GroupId(root.conversation.0))?;
            let Ok((_, access)) = answer_of(authorize(rows, actor, InGroup::Read, home))? else {
                return Ok(None);
            };
            let of = Transcript::of_group(rows, &access, actor.user);
            let Some(mut found) = load_unread(&of, root)? else {
                return Ok(None);
            };
            if access.row.is_encrypted() {
                found.thread.last_reply = None;
                found.replies = outline_replies(&of, &found.thread)?;
            } else if query.has_blocks {
                search_replies(rows, root, found.thread.seen_up_to + 1, |_, seq| {
                    let reply = of.at(seq)?.filter(|it| !it.deleted);
                    found.authors.extend(reply.map(|it| UserId(it.sender)));
                    Ok(None)
                })?;
            }
            Ok(Some(found))
        },
    )
}

/// Passes those threads of a list to `load` that have a reply above the user's mark.
fn scan(
    rows: &impl ReadRows,
    user: UserId,
    list: Followed,
    query: ThreadQuery,
    load: impl Fn(&Target) -> Result<Option<FoundThread>, Unreadable>,
) -> Result<FoundThreads, Unreadable> {
    let listed = rows.range(&Range {
        direction: Direction::Falling,
        ..keys::headers(list.key((0, 0)), list.key(query.from), THREADS_PER_READ + 1)
    })?;
    let positions = listed
        .iter()
        .map(|(key, _)| (key.number(8), key.number(16)));
    let roots: Vec<_> = positions.clone().map(|it| list.root_at(it)).collect();
    let mut found = FoundThreads::default();
    let mut bytes = 0;
    for (position, replies) in positions.zip(count_above_marks(rows, user, &roots)?) {
        if found.threads.len() >= query.limit as usize
            || found.examined as usize == THREADS_PER_READ
            || bytes > PART_BYTES
        {
            found.next = Some(position);
            break;
        }
        found.examined += 1;
        if replies > 0
            && let Some(thread) = load(&list.root_at(position))?
        {
            bytes += thread.bytes();
            found.threads.push(thread);
        }
    }
    Ok(found)
}

/// The replies above the user's mark in each thread, including those that the user cannot see.
fn count_above_marks(
    rows: &impl ReadRows,
    user: UserId,
    roots: &[Target],
) -> Result<Vec<u64>, Unreadable> {
    let marks: Vec<_> = roots.iter().map(|it| rows::mark(it, user)).collect();
    let mut ranges = Vec::with_capacity(roots.len());
    for ((root, key), row) in roots
        .iter()
        .zip(&marks)
        .zip(rows.get_many(&marks, usize::MAX)?)
    {
        let mark = row.map_or(Ok(Mark::default()), |it| keys::decode(key, &it))?;
        let posting = |id| rows::posting(root, List::Replies, id);
        ranges.push((posting(mark.seen + 1), posting(i64::MAX)));
    }
    rows.count_many(&ranges)
}

fn load_unread(
    of: &Transcript<'_, impl ReadRows>,
    root: &Target,
) -> Result<Option<FoundThread>, Unreadable> {
    let Some(mut thread) = summary(of, root)?.filter(|it| it.unread > 0) else {
        return Ok(None);
    };
    thread.last_reply = last_reply(of, root, of.first_id)?;
    Ok(Some(FoundThread {
        conversation: root.conversation,
        thread,
        replies: Vec::new(),
        authors: Vec::new(),
    }))
}

/// Completes the threads of encrypted groups from the inbox, and drops those in which blocks leave nothing unread.
pub(crate) fn complete_page(
    rows: &impl ReadRows,
    user: UserId,
    mut found: FoundThreads,
    space: Space,
) -> Result<frame::UnreadThreadsPage, Unreadable> {
    let (head, mut bytes) = (read_head(rows, user.key())?, 0);
    for mut it in std::mem::take(&mut found.threads) {
        if bytes > EVENT_BATCH_BYTES {
            found.next = Some(it.position());
            break;
        }
        if !it.replies.is_empty() {
            let inbox = Transcript::of_inbox(rows, user, it.conversation)?;
            complete_thread(&inbox, &mut it.thread, &it.replies)?;
        }
        let mut is_shown = it.authors.is_empty();
        for author in &it.authors {
            is_shown = is_shown || !relations::blocks(rows, user, &head, *author)?;
        }
        if is_shown && it.thread.unread > 0 {
            bytes += it.bytes();
            found.threads.push(it);
        }
    }
    found.truncate(usize::MAX, space);
    Ok(found.into())
}
