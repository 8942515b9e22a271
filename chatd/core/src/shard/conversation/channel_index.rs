//! Writes the index of a channel's log. A message writes the same rows for any number of members.

use chat_proto::ids::{GroupId, MsgId, UserId};

use crate::schema::rows::channel::{Index, index_key};
use crate::schema::rows::group::GroupHead;
use crate::shard::changes::Changes;
use crate::shard::effects::{ChannelNotice, Notice};

/// Adds the newest entry of the log to these indexes, and tells the host to announce it.
pub(crate) fn index_entry(
    group: GroupId,
    head: &GroupHead,
    indexes: &[Index],
    changes: &mut Changes,
) {
    for list in indexes {
        changes.put_number(index_key(group, *list, MsgId(head.msg_id)), head.seq);
    }
    changes.notice(Notice::Channel(group, ChannelNotice::Appended(head.seq)));
}

/// The indexes that list a message.
pub(crate) const fn lists_of_message(sender: UserId) -> [Index; 2] {
    [Index::Messages, Index::WrittenBy(sender)]
}

/// Takes a message that was deleted for everyone out of the unread counts.
pub(crate) fn index_deletion(
    group: GroupId,
    author: UserId,
    msg_id: MsgId,
    seq: u64,
    changes: &mut Changes,
) {
    for list in [Index::Deleted, Index::DeletedOf(author)] {
        changes.put_number(index_key(group, list, msg_id), seq);
    }
}
