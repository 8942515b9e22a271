//! The part of the settings that tells every shard which webhook events an app wants.

/// What every shard knows of an endpoint. It is part of the settings, so a SEND reads no further row.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Subscription {
    /// The endpoint's id.
    #[prost(fixed64, tag = "1")]
    pub queue: u64,
    /// The [`Subscription::hash_of`] of the endpoint's app.
    #[prost(fixed64, tag = "2")]
    pub app: u64,
    /// One bit for each subscribed [`EventKind`].
    #[prost(uint32, tag = "3")]
    pub events: u32,
}

impl Subscription {
    /// The hash by which an app is named. No user has this id, because user names are not empty.
    #[must_use]
    pub fn hash_of(app: &str) -> u64 {
        chat_proto::ids::UserId::of(app, "").0
    }
}

/// The types of webhook event. The number is stored, and is the type's bit in a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum EventKind {
    /// A message was committed.
    MessageCreated = 0,
    /// A message was edited.
    MessageEdited = 1,
    /// A message was deleted for everyone.
    MessageDeleted = 2,
    /// A reaction was added or removed.
    MessageReacted = 3,
    /// A group was created or changed.
    GroupChanged = 4,
    /// A device with an APNs or FCM token has not acknowledged a message.
    PushNeeded = 5,
    /// A user has reported a message. It needs feature level 4, like the next one.
    ReportCreated = 6,
    /// A user sends or edits a message. It is never queued: the sender's node calls the endpoint and waits.
    BeforeSend = 7,
    /// Like `BeforeSend`, for the other texts that a user can make others read. It needs feature level 5.
    BeforePublish = 8,
}

impl EventKind {
    /// The type's bit in a subscription.
    #[must_use]
    pub const fn bit(self) -> u32 {
        1 << self as u32
    }
}
