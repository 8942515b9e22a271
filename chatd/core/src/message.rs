//! The messages between sessions, hosts and shards. The channels that carry them are bounded, and each
//! type states what happens when its channel is full.

mod between_shards;
pub(crate) mod parts;
pub mod restriction;
pub mod unread;
pub mod verdict;
pub mod voice;

use chat_proto::{
    codec::Encoding,
    error::Refusal,
    frame,
    ids::{ConversationId, DeviceId, GroupId, InboxKey, MsgId, SessionId, ShardId, UserId},
    limits::Limits,
};

use crate::{
    access::visible::VisibleEvents,
    level::{Feature, Level},
    message::{restriction::Restriction, verdict::Verdict, voice::Audio},
    service::Reply,
};

pub use between_shards::{ChannelHead, OutboxApplied, OutboxItem, ShardMessage, ShardPayload};
pub use parts::{ChannelList, Part, PartEpoch, PartRead, SortedPage};

/// The current time, which the caller passes in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Now {
    /// Milliseconds of a monotonic clock, from any origin.
    pub mono_ms: u64,
    /// Milliseconds since 1970.
    pub unix_ms: u64,
}

/// The authenticated identity of a session, from its token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The tenant: users of another one are never found.
    pub app: String,
    /// The name: the token's `sub`.
    pub name: String,
    /// `UserId::of(app, name)`.
    pub user: UserId,
    /// The token's `device` claim, if it has one.
    pub device: Option<DeviceId>,
    /// When the token expires, in ms since 1970.
    pub expires_ms: u64,
    /// The token's `iat` claim in ms since 1970, if it has one.
    pub issued_ms: Option<u64>,
}

impl Identity {
    /// The identity of a token that names no device and never expires.
    #[must_use]
    pub fn of(app: &str, name: &str) -> Self {
        Self {
            app: app.into(),
            name: name.into(),
            user: UserId::of(app, name),
            device: None,
            expires_ms: u64::MAX,
            issued_ms: None,
        }
    }
}

/// The return address of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Origin {
    /// The requesting session.
    pub session: SessionId,
    /// The request's number.
    pub req: u32,
}

/// The parameters with which a session attaches to its user's shard.
#[derive(Clone, Debug, PartialEq)]
pub struct Attach {
    /// Where the answer goes.
    pub session: SessionId,
    /// The identity from the session's token.
    pub identity: Identity,
    /// Which of the user's devices: each has one session at most.
    pub device: DeviceId,
    /// Where it resumes.
    pub resume: Option<Resume>,
    /// The client's encoding, by which the host limits the size of a batch of events.
    pub encoding: Encoding,
    /// Events it takes at first.
    pub event_credits: u32,
    /// It is false for a read-only session, which a device can have beside its own. No release sends false.
    pub foreground: bool,
    /// The number of this attachment. Only a session's latest attachment counts.
    pub attachment: u32,
    /// When its HELLO came, in seconds of its node's clock.
    pub hello_s: u32,
    /// Set if the session reattaches after a leader change.
    pub reattach: Option<Reattach>,
    /// The name from HELLO, or empty.
    pub device_name: String,
}

impl Attach {
    /// Whether it has fields that peer protocol 6 lacks.
    pub(crate) const fn has_details(&self) -> bool {
        self.identity.issued_ms.is_some() || !self.device_name.is_empty()
    }
}

/// The state of a session that reattaches after a leader change. Its `resume` then names what the
/// client has received, and acknowledges nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reattach {
    /// The session's [`Attached::first`], which helps to decide which of a device's two sessions is
    /// newer.
    pub first: u64,
    /// The last event that its client acknowledged.
    pub acked: u64,
    /// The end of the GAP with which the session began, or 0. Events up to it count as skipped, not
    /// delivered.
    pub gap: u64,
    /// The level of the device's token bucket, in the units of [`crate::cost`].
    pub units: i64,
}

/// Where a device resumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resume {
    /// The last event it has.
    pub inbox_seq: u64,
    /// The last version of marks it has.
    pub marks_version: u64,
    /// The generation it had; 0 if unknown.
    pub generation: u32,
}

/// A message from a host to a session.
///
/// Credits bound the events. Answers are bounded by the session's requests in flight, and receipts by
/// coalescing. A session that does not keep up is closed as SLOW_CONSUMER.
#[derive(Clone, Debug, PartialEq)]
pub enum ToSession {
    /// The session is attached: WELCOME, and RESUMED or GAP.
    Attached(Attached),
    /// An answer to a request.
    Answer {
        /// The request's number.
        req: u32,
        /// What the client is told.
        body: frame::Body,
    },
    /// A message is committed.
    Sent {
        /// The request's number.
        req: u32,
        /// The answer for the client. A retry gets the original answer.
        sent: frame::Sent,
        /// Members of the group; 0 to a person.
        members: u32,
        /// Inboxes made for it.
        inboxes: u32,
    },
    /// One shard's part of the answer to a read.
    Part {
        /// The request's number.
        req: u32,
        /// The shard that answers.
        shard: ShardId,
        /// What the shard has found.
        part: Box<Part>,
        /// The shard's epoch. A part from before a doubling covers the keys of two shards.
        epoch: PartEpoch,
    },
    /// The user's tokens that were issued before this time, in ms since 1970, are revoked.
    TokensNotBefore(u64),
    /// What restricts the user. It precedes [`Self::Attached`].
    Restriction(Restriction),
    /// The app's hook has decided about a message. It comes from the session's own node.
    Verdict {
        /// The request's number.
        req: u32,
        /// What becomes of the message.
        verdict: Box<Verdict>,
    },
    /// A request is refused.
    Refused {
        /// The request's number.
        req: u32,
        /// Why, and what to do.
        refusal: Refusal,
    },
    /// Events in order, within the credits.
    Events(VisibleEvents),
    /// RECEIPT, PRESENCE, TYPING: no answer to anything.
    Signal(frame::Body),
    /// Audio for the listeners on the session's node. It may be dropped.
    Audio(Audio),
    /// The home has dropped a packet of this speaker, because its thread forwards too much audio.
    AudioDropped,
    /// A page of the marks that the session has missed, a RECEIPT each.
    Receipts(Vec<frame::Receipt>),
    /// The session must refuse requests that cost units for some time.
    Wait {
        /// Which bound was reached.
        what: Wait,
        /// The duration of the wait.
        ms: u32,
    },
    /// An older session of the device spent these units after this one was given its allowance. A
    /// negative value is a refund.
    SpentBefore {
        /// A plain SEND is 100.
        units: i64,
    },
    /// The user is no member of a group any more: its home sends no RECEIPTs of it.
    ReceiptsUnsubscribed(GroupId),
    /// The node that was asked does not lead the shard. The session repeats its unanswered requests
    /// after a pause.
    NotLed(ShardId),
    /// The shard has a new leader. The session repeats its attachment and requests there at once.
    Led(ShardId),
    /// A newer session of the device took over: REPLACED, then closed.
    Replaced,
    /// The session ends with this error.
    Close(Refusal),
    /// The reply to a `Request::Service`, unless that is DONE. No client's session gets one.
    Service(Box<Reply>),
}

/// The answer to a successful attachment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attached {
    /// The [`Attach::attachment`] that this answers.
    pub attachment: u32,
    /// The log index at which the session first attached.
    pub first: u64,
    /// Number of the newest event.
    pub inbox_head: u64,
    /// Version of the newest mark.
    pub marks_version: u64,
    /// The cluster's generation.
    pub generation: u32,
    /// Where delivery continues.
    pub resumed: Resumed,
    /// The cluster's limits that clients are told.
    pub limits: Limits,
    /// What the device may spend.
    pub allowance: Allowance,
    /// What the session must know of the user's shard.
    pub shard: ShardState,
}

/// The state of a user's shard when a session attaches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardState {
    /// The feature level that the shard has applied.
    pub level: Level,
    /// The highest message id that the shard has assigned, or 0 without [`Feature::Vouching`].
    pub highest_id: MsgId,
}

impl ShardState {
    pub(crate) fn new(level: Level, highest_id: MsgId) -> Self {
        let highest_id = level.has(Feature::Vouching).then_some(highest_id);
        Self {
            level,
            highest_id: highest_id.unwrap_or_default(),
        }
    }
}

/// What a device may spend when its session begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance {
    /// The level of the device's token bucket, in the units of [`crate::cost`].
    pub device_units: i64,
    /// The time until the user's token bucket admits a request.
    pub wait_ms: u32,
    /// Until the user may make an inbox again.
    pub new_inbox_wait_ms: u32,
}

/// The limit that makes a session wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The user's bucket is empty: RATE_LIMITED.
    User,
    /// The user has made too many inboxes: RATE_LIMITED where one could be made.
    NewInboxes,
    /// The node sheds the load of its top consumers: OVERLOADED.
    Overload,
}

/// What a session is told after WELCOME.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resumed {
    /// It did not resume: events follow from `inbox_head + 1`.
    Fresh,
    /// Everything after `from` follows.
    From(u64),
    /// Events below `oldest` are gone; they follow from `head + 1`.
    Gap {
        /// The first event that can still be read.
        oldest: u64,
        /// The newest event.
        head: u64,
    },
}

/// The capacity that a reused message buffer keeps. Anything beyond it is released, so that a burst
/// does not hold memory after it has ended.
pub const LIST_KEEPS: usize = 1024;

/// The key that decides which shard owns a conversation: that of the peer's inbox or of the group.
#[must_use]
pub(crate) fn home_of(conversation: ConversationId) -> InboxKey {
    InboxKey(chat_proto::ids::mix64(conversation.0))
}
