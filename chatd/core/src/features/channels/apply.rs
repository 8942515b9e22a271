//! The rows that a channel's home writes beside those of any group.
//!
//! A channel's entries stay in its log, where members read them, so a message writes the same rows
//! for any number of members. Only those who join or leave get an event in their inboxes.

pub(crate) mod membership;

use chat_proto::ids::{GroupId, MsgId, UserId};

use super::rows::{Index, index};
use crate::{
    features::groups::rows::GroupHead,
    shard::{
        changes::Changes,
        effects::{ChannelNotice, Notice},
    },
};

/// Lists the newest entry of the log in these indexes, and has it announced.
pub(crate) fn appended(group: GroupId, head: &GroupHead, indexes: &[Index], changes: &mut Changes) {
    for list in indexes {
        changes.put_number(index(group, *list, MsgId(head.msg_id)), head.seq);
    }
    changes.notice(Notice::Channel(group, ChannelNotice::Appended(head.seq)));
}

/// The indexes that list a message.
pub(crate) const fn of_message(sender: UserId) -> [Index; 2] {
    [Index::Messages, Index::WrittenBy(sender)]
}

/// Takes a message that was deleted for everyone out of the unread counts.
pub(crate) fn deleted(
    group: GroupId,
    author: UserId,
    msg_id: MsgId,
    seq: u64,
    changes: &mut Changes,
) {
    for list in [Index::Deleted, Index::DeletedOf(author)] {
        changes.put_number(index(group, list, msg_id), seq);
    }
}

/// Records that a member has deleted a message for themselves. The log gets no entry, because every
/// member would read it.
pub(crate) fn hidden(group: GroupId, user: UserId, msg_id: MsgId, changes: &mut Changes) {
    changes.put_number(index(group, Index::HiddenBy(user), msg_id), 0);
}
