//! Shows a member of a group the messages from before the join. They are in no inbox of that member, so
//! HISTORY reads the inbox from the join on, and the log at the group's home before it. A channel needs
//! none of this, because its members read only the log.

use chat_proto::{
    error::Code,
    frame,
    ids::{ConversationId, MsgId, UserId},
    limits::EVENT_BATCH_BYTES,
};

use crate::access::{GroupAccess, Join, Reader, Stored, visible};
use crate::replication::store::{Direction, Range, ReadRows};
use crate::rpc::page::{ChannelFrom, HistoryFrom, Page};
use crate::rpc::parts::Part;
use crate::schema::rows::group::log_key;
use crate::schema::view::{Stepped, refuse};
use crate::shard::conversation::locate::{first_seq_from, has_text};

/// Redirects a page that starts before the join to the group's home.
pub(crate) fn redirect(
    conversation: ConversationId,
    join_id: i64,
    from: HistoryFrom,
    limit: u32,
) -> Option<Part> {
    let from = match from {
        HistoryFrom::Before(id) if (1..=join_id).contains(&id.0) => ChannelFrom::Before(id),
        HistoryFrom::After(id) if id.0 < join_id - 1 => ChannelFrom::After(id),
        _ => return None,
    };
    let group = conversation.group()?;
    Some(Part::AskHome { group, from, limit })
}

/// Ends a falling page of the inbox at the join, so that the next page comes from the home.
pub(crate) fn end_at_join(page: &mut frame::HistoryPage, join_id: i64, from: HistoryFrom) {
    if join_id > 0 && matches!(from, HistoryFrom::Before(_)) && (!page.more || page.next < join_id)
    {
        page.events.retain(|event| event.msg_id >= join_id);
        (page.more, page.next) = (true, join_id);
    }
}

/// A page of the log before the member's join. A rising page always has a next one, in the inbox at last.
pub(crate) fn history(
    store: &impl ReadRows,
    access: &GroupAccess,
    user: UserId,
    from: ChannelFrom,
    mut page: Page<'_>,
) -> Stepped<frame::HistoryPage> {
    let (group, join) = (access.id, Join::of(access));
    let first_from = |id| first_seq_from(store, group, join.seq, id);
    let oldest = first_from(MsgId(access.row.deleted_through + 1))?;
    let (first, end, direction) = match from {
        ChannelFrom::Before(id) => (oldest, first_from(id)?, Direction::Falling),
        ChannelFrom::After(id) => (
            first_from(MsgId(id.0.saturating_add(1)))?.max(oldest),
            join.seq,
            Direction::Rising,
        ),
        ChannelFrom::AfterSeq(_) => {
            let only = "`afterSeq` applies only to channels: use `after` with a msg_id";
            return refuse(Code::InvalidArgument, only);
        }
    };
    let mut rows = Vec::new();
    if first < end {
        rows = store.range(&Range {
            from: log_key(group, first),
            to: log_key(group, end - 1),
            direction,
            limit: page.limit(),
            body_bytes: EVENT_BATCH_BYTES,
        })?;
    }
    let mut last_seq = None;
    for (key, row) in &rows {
        let stored = Stored::new(key, row)?;
        let msg_id = stored.header().msg_id;
        if has_text(store, group, stored.header())? {
            let event = visible(store, &Reader::Member { group, user, join }, stored)?;
            // The operations that follow reach the member's inbox, whose numbers are not those of the log.
            if !event.is_hidden()
                && !page.push(frame::Event {
                    as_of_seq: 0,
                    ..event.to_frame()?
                })
            {
                break;
            }
        }
        (page.out.next, last_seq) = (msg_id.0, Some(key.number(0)));
    }
    page.out.more = match (direction, last_seq) {
        (Direction::Falling, last) => last.is_some_and(|seq| seq > oldest),
        (Direction::Rising, Some(seq)) if seq + 1 < end => true,
        (Direction::Rising, _) => {
            page.out.next = join.id - 1;
            true
        }
    };
    Ok(page.out)
}
