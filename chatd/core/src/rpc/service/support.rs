//! The read that explains what has become of a user's devices, and of one message.

use chat_proto::ids::{ConversationId, MsgId, UserId};

use crate::access::notification::Silence;
use crate::base::codec::codec_struct;
use crate::schema::rows::account::PushFailure;

/// A read at the user's shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SupportQuery {
    /// The user, whose id the server API has derived from its app.
    pub user: UserId,
    /// The conversation of the message, or 0 to read only the devices.
    pub conversation: ConversationId,
    /// The message.
    pub msg_id: MsgId,
    /// For a channel's message, which is in no inbox, its sender.
    pub sender: UserId,
    /// For such a message, the root of its thread, or 0.
    pub thread: MsgId,
    /// Whether such a message mentions the user, and is not silent.
    pub is_mention: bool,
}

codec_struct! {
    SupportQuery { user, conversation, msg_id, sender, thread, is_mention }
}

/// The answer to a [`SupportQuery`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Support {
    /// The user.
    #[prost(fixed64, tag = "1")]
    pub user: u64,
    /// The devices, the most recently seen first.
    #[prost(message, repeated, tag = "2")]
    pub devices: Vec<DeviceState>,
    /// How far the message has come.
    #[prost(enumeration = "Stage", tag = "3")]
    pub stage: i32,
    /// The conversation is a channel of the user.
    #[prost(bool, tag = "4")]
    pub is_channel: bool,
}

/// How far a message has come for one user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Stage {
    /// The inbox does not have it.
    Missing = 0,
    /// A block has dropped it, or makes clients hide it.
    Blocked = 1,
    /// It was deleted for everyone.
    Deleted = 2,
    /// The user has deleted it for themselves.
    Hidden = 3,
    /// No device has acknowledged it.
    Stored = 4,
    /// A device has acknowledged it.
    Delivered = 5,
    /// The user has marked it as seen.
    Seen = 6,
}

/// One device of a user.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeviceState {
    /// Its id, name and last-seen time.
    #[prost(message, required, tag = "1")]
    pub device: chat_proto::frame::Device,
    /// It has a session at the shard's leader.
    #[prost(bool, tag = "2")]
    pub is_online: bool,
    /// The events of the inbox after its cursor.
    #[prost(uint64, tag = "3")]
    pub unacknowledged: u64,
    /// The provider of its push subscription, `web`, or empty if it has none.
    #[prost(string, tag = "4")]
    pub provider: String,
    /// When it has subscribed, in ms since 1970.
    #[prost(uint64, tag = "5")]
    pub subscribed_ms: u64,
    /// Its last failed notification.
    #[prost(message, optional, tag = "6")]
    pub failure: Option<PushFailure>,
    /// It has acknowledged the message.
    #[prost(bool, tag = "7")]
    pub has_message: bool,
    /// Why no notification of the message is due.
    #[prost(enumeration = "Silence", optional, tag = "8")]
    pub silence: Option<i32>,
}
