//! A user's read mark in a thread. A group's home has it, and from feature level 6 on the user's inbox has a copy.

use chat_proto::ids::UserId;
use prost::Message;

use crate::replication::store::Key;
use crate::schema::rows::family;
use crate::schema::rows::log::Target;

pub(crate) fn mark(root: &Target, user: UserId) -> Key {
    let key = root.reactions_key(user);
    Key::new(key.inbox, family::THREAD_MARK, key.sub())
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Mark {
    #[prost(int64, tag = "1")]
    pub(crate) seen: i64,
    #[prost(bool, tag = "2")]
    pub(crate) takes_part: bool,
    /// If a new account marks a reply from before the erasure of its name, the id of that erasure. Otherwise 0.
    #[prost(uint64, tag = "3")]
    pub(crate) erasure: u64,
}
