//! Counts the unread messages of an inbox and of channels, without reading any event.

use bytes::Bytes;
use chat_proto::{
    frame::{ConversationsPage, UnreadTotal},
    ids::{ConversationId, GroupId, MsgId, UserId},
    limits::{CONVERSATIONS_COUNTED, PAGE},
};

use crate::access::Actor;
use crate::features::channels;
use crate::features::messages::conversations::{counts_of, unread_of};
use crate::replication::store::{ReadRows, Unreadable};
use crate::rpc::parts::{ChannelList, Part, SortedPage};
use crate::schema::rows::account::{is_muted, is_set};
use crate::schema::rows::family;

/// Counts the inbox's conversations, and names the channels that count.
pub(crate) fn count_inbox(rows: &impl ReadRows, user: UserId) -> Result<Part, Unreadable> {
    let counts = |id| {
        Ok::<_, Unreadable>(!is_muted(rows, user, id)? && !is_set(rows, user, id, "archived")?)
    };
    let newest = rows.groups(user.key(), &[family::INCOMING], None, CONVERSATIONS_COUNTED)?;
    let ids: Vec<_> = newest.iter().map(|it| ConversationId(it.group)).collect();
    let (mut total, mut examined, mut channels) = (UnreadTotal::default(), 0, Vec::new());
    for (id, unread) in ids.iter().zip(unread_of(rows, user, &ids)?) {
        examined += 1;
        if unread > 0 && counts(*id)? {
            add(&mut total, unread);
        }
    }
    for (group, seen) in channels::parts::read_marks(rows, user, &[])? {
        channels.extend(counts(group.into())?.then_some((group, seen)));
    }
    Ok(Part::InboxUnread {
        total,
        examined,
        channels,
    })
}

/// Lists the inbox's unread conversations with nothing but their counts, and names the user's channels.
pub(crate) fn list_counts(
    rows: &impl ReadRows,
    user: UserId,
    limit: usize,
) -> Result<Part, Unreadable> {
    let newest = rows.groups(user.key(), &[family::INCOMING], None, limit + 1)?;
    let ids: Vec<_> = newest
        .iter()
        .take(limit)
        .map(|it| ConversationId(it.group))
        .collect();
    let page = ConversationsPage {
        conversations: counts_of(rows, user, &ids)?,
        more: newest.len() > limit,
        ..ConversationsPage::default()
    };
    Ok(Part::Inbox {
        page: SortedPage {
            page,
            orders: Vec::new(),
        },
        channels: ChannelList {
            channels: channels::parts::read_marks(rows, user, &[])?,
            cursor: Bytes::new(),
            limit: PAGE,
        },
    })
}

/// Counts channels at their home.
pub(crate) fn count_channels(
    rows: &impl ReadRows,
    actor: Actor<'_>,
    channels: &[(GroupId, MsgId)],
) -> Result<UnreadTotal, Unreadable> {
    let mut total = UnreadTotal::default();
    for (group, seen) in channels {
        add(
            &mut total,
            channels::read::count_unread(rows, actor, *group, *seen)?,
        );
    }
    Ok(total)
}

fn add(total: &mut UnreadTotal, unread: u64) {
    total.messages += unread;
    total.conversations += u64::from(unread > 0);
}
