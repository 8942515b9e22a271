//! Counts the unread messages of an inbox and of channels, without reading any event.

use chat_proto::{
    frame::UnreadTotal,
    ids::{ConversationId, GroupId, MsgId, UserId},
    limits::CONVERSATIONS_COUNTED,
};

use crate::access::Actor;
use crate::features::channels;
use crate::features::messages::conversations::unread_of;
use crate::replication::store::{ReadRows, Unreadable};
use crate::rpc::parts::Part;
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
