//! The row of a mention.

use chat_proto::ids::UserId;
use prost::Message;

use crate::replication::store::Key;
use crate::schema::rows::family;
use crate::schema::rows::log::{Log, Target};

/// The mention of a user in a message.
pub(super) fn key(message: &Target, user: UserId) -> Key {
    let list = match message.log {
        Log::Inbox(_) => message.conversation.0,
        Log::Group(_) => user.0,
    };
    Key::posting(
        message.log.key().0,
        family::MENTION,
        list,
        message.msg_id.0.cast_unsigned(),
    )
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(super) struct Mention {
    #[prost(fixed64, tag = "1")]
    pub(super) sender: u64,
    /// The newest edit that has the mention, or 0 for the first text. It counts only while that is current.
    #[prost(int64, tag = "2")]
    pub(super) edit_id: i64,
}
