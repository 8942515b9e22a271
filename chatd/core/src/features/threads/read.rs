//! Answers THREADS and THREAD. Counts are sums over postings, so they follow expiry.

use chat_proto::{
    frame,
    ids::{MsgId, UserId},
};

use super::rows::{self, List, Mark};
use crate::access::no_such_message;
use crate::replication::store::{Direction, Range, ReadRows, Unreadable};
use crate::rpc::page::{HistoryFrom, Space};
use crate::schema::rows::erasure::load_erased;
use crate::schema::rows::keys::{self, Values};
use crate::schema::rows::log::Target;
use crate::schema::view::Stepped;
use crate::shard::conversation::transcript::Transcript;

/// A thread's last reply is sought in up to [`LAST_REPLY_READS`] reads of this many replies.
const LAST_REPLIES: usize = 16;
const LAST_REPLY_READS: usize = 3;

/// A user's mark in a thread. That of an erased account with the same name counts for nothing.
pub(super) fn mark(rows: &impl Values, root: &Target, user: UserId) -> Result<Mark, Unreadable> {
    Ok(match rows.load::<Mark>(&rows::mark(root, user))? {
        Some(mark)
            if !load_erased(rows, user)?.is_some_and(|it| {
                it.covers(mark.seen)
                    && (it.is_closed || mark.erasure == 0 || it.erasure != mark.erasure)
            }) =>
        {
            mark
        }
        _ => Mark::default(),
    })
}

/// The replies with ids in `from ..= to` that are not deleted, or `None` if there is not even a deleted one.
fn count(
    rows: &impl ReadRows,
    root: &Target,
    from: i64,
    to: i64,
) -> Result<Option<u64>, Unreadable> {
    // The posting of a deletion outlives that of its reply, so counting starts at a reply.
    let oldest = rows.range(&rows::replies(root, from, to, Direction::Rising, 1))?;
    let Some(MsgId(first)) = oldest.first().map(|(key, _)| rows::id_in(key)) else {
        return Ok(None);
    };
    let count = |list| {
        rows.count(
            &rows::posting(root, list, first),
            &rows::posting(root, list, to),
        )
    };
    Ok(Some(
        count(List::Replies)?.saturating_sub(count(List::Deleted)?),
    ))
}

/// A thread without its last reply, or `None` if the reader can see none of its replies.
pub(super) fn summary(
    of: &Transcript<'_, impl ReadRows>,
    root: &Target,
) -> Result<Option<frame::Thread>, Unreadable> {
    let Some(replies) = count(of.rows, root, of.first_id, i64::MAX)? else {
        return Ok(None);
    };
    let mark = mark(of.rows, root, of.user)?;
    let takes_part = mark.takes_part || of.conversation.group().is_none();
    let first_unread = of.first_id.max(mark.seen.saturating_add(1));
    // A client marks only the replies that it can show, so the others must not keep a thread unread.
    let unread = match takes_part && last_reply(of, root, first_unread)?.is_some() {
        true => count(of.rows, root, first_unread, i64::MAX)?,
        false => None,
    };
    Ok(Some(frame::Thread {
        root: root.msg_id.0,
        replies,
        last_reply: None,
        takes_part,
        unread: unread.unwrap_or(0),
        seen_up_to: mark.seen,
    }))
}

/// The newest reply from an id on that the reader can see.
pub(super) fn last_reply(
    of: &Transcript<'_, impl ReadRows>,
    root: &Target,
    from: i64,
) -> Result<Option<frame::Event>, Unreadable> {
    search_replies(of.rows, root, from, |_, seq| {
        Ok(of.at(seq)?.filter(|it| !it.deleted))
    })
}

/// Passes the id and the number of each of the newest replies from an id on to `show`, until that returns one.
pub(super) fn search_replies(
    rows: &impl ReadRows,
    root: &Target,
    from: i64,
    mut show: impl FnMut(MsgId, u64) -> Result<Option<frame::Event>, Unreadable>,
) -> Result<Option<frame::Event>, Unreadable> {
    let mut high = i64::MAX;
    for read in 0..LAST_REPLY_READS {
        if read > 0 && rows.has(&rows::posting(root, List::Deleted, high + 1))? {
            high = skip_deleted(rows, root, from, high)?;
        }
        let newest = rows.range(&rows::replies(
            root,
            from,
            high,
            Direction::Falling,
            LAST_REPLIES,
        ))?;
        for (key, row) in &newest {
            if let Some(reply) = show(rows::id_in(key), keys::posting_seq(key, row)?)? {
                return Ok(Some(reply));
            }
        }
        let Some((oldest, _)) = newest.get(LAST_REPLIES - 1) else {
            break;
        };
        high = rows::id_in(oldest).0 - 1;
    }
    Ok(None)
}

/// The highest id in `low ..= high` of a reply that is not deleted, or else `low - 1`. It bisects the counts,
/// so its cost does not grow with a flood that was deleted.
fn skip_deleted(
    rows: &impl ReadRows,
    root: &Target,
    mut low: i64,
    mut high: i64,
) -> Result<i64, Unreadable> {
    while low <= high {
        let middle = low.midpoint(high);
        if count(rows, root, middle, high)?.is_some_and(|it| it > 0) {
            low = middle + 1;
        } else {
            high = middle - 1;
        }
    }
    Ok(high)
}

/// The ids that lie strictly between two others. A `before` of 0 is no bound.
const fn between(before: MsgId, after: MsgId) -> (i64, i64) {
    let high = if before.0 == 0 {
        i64::MAX
    } else {
        before.0 - 1
    };
    (after.0.saturating_add(1), high)
}

/// A page of a conversation's threads.
pub(crate) fn list(
    of: &Transcript<'_, impl ReadRows>,
    before: MsgId,
    after: MsgId,
    limit: usize,
    mut space: Space,
) -> Result<frame::ThreadsPage, Unreadable> {
    let (low, high) = between(before, after);
    let roots = of.rows.range(&Range {
        from: rows::thread(&of.target(MsgId(low))),
        to: rows::thread(&of.target(MsgId(high))),
        direction: Direction::Falling,
        limit: if low <= high { limit + 1 } else { 0 },
        body_bytes: 0,
    })?;
    let mut page = frame::ThreadsPage {
        conversation: of.conversation.0,
        more: roots.len() > limit,
        ..Default::default()
    };
    for (key, _) in roots.iter().take(limit) {
        let root = of.target(rows::id_in(key));
        if let Some(mut thread) = summary(of, &root)? {
            thread.last_reply = last_reply(of, &root, of.first_id)?;
            if thread.last_reply.as_ref().is_some_and(|it| !space.take(it)) {
                page.more = true;
                break;
            }
            page.threads.push(thread);
        }
        page.next = root.msg_id.0;
    }
    Ok(page)
}

/// A page of a thread's replies.
pub(crate) fn page(
    of: &Transcript<'_, impl ReadRows>,
    root: MsgId,
    from: HistoryFrom,
    limit: usize,
    mut space: Space,
) -> Stepped<frame::ThreadPage> {
    let (message, root) = (of.find(root)?, of.target(root));
    let thread = summary(of, &root)?;
    if message.is_none() && thread.is_none() && !of.defers_to_inbox(root.msg_id)? {
        return no_such_message();
    }
    let ((low, high), direction) = match from {
        HistoryFrom::Before(id) => (between(id, MsgId(0)), Direction::Falling),
        HistoryFrom::After(id) => (between(MsgId(0), id), Direction::Rising),
    };
    let replies = rows::replies(&root, low.max(of.first_id), high, direction, limit + 1);
    let replies = of.rows.range(&replies)?;
    let mut page = frame::ThreadPage {
        conversation: of.conversation.0,
        thread: thread.or(Some(frame::Thread {
            root: root.msg_id.0,
            ..Default::default()
        })),
        root: message.filter(|it| it.what.is_some()),
        more: replies.len() > limit,
        ..Default::default()
    };
    for (key, row) in replies.iter().take(limit) {
        if let Some(reply) = of.at(keys::posting_seq(key, row)?)? {
            if !space.take(&reply) {
                page.more = true;
                break;
            }
            page.events.push(reply);
        }
        page.next = rows::id_in(key).0;
    }
    Ok(page)
}
