//! Finds the reads of an inbox that the homes of the user's channels must complete.

use std::collections::BTreeMap;

use bytes::Bytes;
use chat_proto::{
    frame,
    ids::{ConversationId, GroupId, MsgId, UserId},
};

use crate::replication::store::{ReadRows, Unreadable};
use crate::rpc::page::{ChannelFrom, HistoryFrom};
use crate::rpc::parts::{ChannelList, Part, SortedPage};
use crate::schema::rows::channel::{self, membership_key};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::marks::{self, Mark};
use crate::shard::conversation::heads::read_heads;

/// Redirects HISTORY of one of the user's channels to its home.
pub(crate) fn redirect(
    rows: &impl ReadRows,
    user: UserId,
    conversation: ConversationId,
    from: HistoryFrom,
    limit: u32,
) -> Result<Option<Part>, Unreadable> {
    if let Some(group) = conversation.group()
        && rows.has(&membership_key(user, group))?
    {
        let from = match from {
            HistoryFrom::Before(id) => ChannelFrom::Before(id),
            HistoryFrom::After(id) => ChannelFrom::After(id),
        };
        return Ok(Some(Part::AskHome { group, from, limit }));
    }
    Ok(None)
}

/// Takes the user's channels out of a page of CONVERSATIONS, because the inbox knows only when the
/// user joined them. Returns `None` if the page is complete as it is.
pub(crate) fn without_channels(
    rows: &impl ReadRows,
    user: UserId,
    only: &[ConversationId],
    cursor: &Bytes,
    limit: u32,
    page: &mut frame::ConversationsPage,
) -> Result<Option<Part>, Unreadable> {
    for entry in &mut page.conversations {
        let last = entry.last_event.as_ref().and_then(|it| it.what.as_ref());
        entry.channel = matches!(last, Some(frame::event::What::GroupChange(it)) if it.channel);
    }
    let channels = read_marks(rows, user, only)?;
    if channels.is_empty() {
        return Ok(None);
    }
    let mut page = std::mem::take(page);
    page.conversations.retain(|entry| {
        let group = ConversationId(entry.conversation).group();
        !channels.iter().any(|(channel, _)| Some(*channel) == group)
    });
    let before = (!cursor.is_empty()).then(|| (keys::word(cursor, 0), keys::word(cursor, 8)));
    let heads = read_heads(rows, user.key(), only, before, limit as usize)?;
    let orders: BTreeMap<_, _> = heads.iter().map(|it| (it.group, it.order)).collect();
    let order = |entry: &frame::Conversation| orders.get(&entry.conversation).map_or(0, |it| *it);
    let orders = page.conversations.iter().map(order).collect();
    Ok(Some(Part::Inbox {
        page: SortedPage { page, orders },
        channels: ChannelList {
            channels,
            cursor: cursor.clone(),
            limit,
        },
    }))
}

/// The user's channels with their read marks: those in `only`, or all if that is empty.
pub(crate) fn read_marks(
    rows: &impl ReadRows,
    user: UserId,
    only: &[ConversationId],
) -> Result<Vec<(GroupId, MsgId)>, Unreadable> {
    let mut channels = Vec::new();
    if only.is_empty() {
        channels.extend(channel::read_memberships(rows, user)?.iter().map(|it| it.0));
    }
    for group in only.iter().filter_map(|it| it.group()) {
        channels.extend(rows.has(&membership_key(user, group))?.then_some(group));
    }
    let with_mark = |group: GroupId| {
        let mark = rows.load::<Mark>(&marks::mark_key(user.key(), group.into(), user))?;
        Ok((group, MsgId(mark.map_or(0, |mark| mark.seen))))
    };
    channels.into_iter().map(with_mark).collect()
}
