//! Shows a member of a group the messages from before the join. They are in no inbox of that member, so
//! HISTORY reads the inbox from the join on, and the log at the group's home before it. A channel needs
//! none of this, because its members read only the log.

use chat_proto::{
    error::Code,
    event::{Header, Kind},
    frame,
    ids::{ConversationId, GroupId, MsgId, UserId},
    limits::EVENT_BATCH_BYTES,
};

use crate::{
    access::{GroupAccess, Join, Reader, Stored, visible},
    features::{
        channels::{message::ChannelFrom, read::Page},
        groups::{self, rows::group_log},
        messages::message::HistoryFrom,
        operations::rows::{Log, Overlay, Target},
    },
    message::Part,
    shard::{
        keys::Values,
        view::{Stepped, refuse},
    },
    store::{Direction, Range, ReadRows, Unreadable},
};

/// The id of the user's join if the user may read what precedes it, and otherwise 0.
pub(crate) fn join_id(
    rows: &impl Values,
    user: UserId,
    conversation: ConversationId,
) -> Result<i64, Unreadable> {
    groups::rows::join_id(rows, user.key(), conversation)
}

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
            from: group_log(group, first),
            to: group_log(group, end - 1),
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

/// Whether the home can show an event. It lacks the text of a message that had any operation before feature level 4,
/// because it did not record whether that was an edit.
pub(crate) fn has_text(
    store: &impl ReadRows,
    group: GroupId,
    header: &Header,
) -> Result<bool, Unreadable> {
    let target = Target::new(Log::Group(group), group.into(), header.msg_id);
    let is_edited = header.kind == Kind::Message
        && store
            .load::<Overlay>(&target.key())?
            .is_some_and(|it| it.is_edited() && !it.deleted);
    Ok(!is_edited || store.has(&target.edit_key())?)
}

/// The number of the first entry whose id is at least `id`, or `end` if none before that number is.
pub(crate) fn first_seq_from(
    store: &impl Values,
    group: GroupId,
    end: u64,
    id: MsgId,
) -> Result<u64, Unreadable> {
    let (mut low, mut high) = (1, end);
    while low < high {
        let middle = low + (high - low) / 2;
        // Retention removes the oldest rows, so a missing row is older than any that remains.
        let header = store.header(&group_log(group, middle))?;
        if header
            .and_then(|it| Header::stored_msg_id(&it))
            .is_some_and(|it| it >= id)
        {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    Ok(low)
}
