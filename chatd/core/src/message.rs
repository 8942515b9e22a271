//! The messages between sessions, hosts and shards. The channels that carry them are bounded, and each
//! type states what happens when its channel is full.

use std::sync::Arc;

use bytes::Bytes;
use chat_wire::{
    codec::Encoding,
    error::Refusal,
    event::Event,
    frame,
    ids::{ConversationId, DeviceId, GroupId, InboxKey, MsgId, SessionId, ShardId, UserId},
    limits::Limits,
};

use crate::{
    command,
    service::{Call, Reply},
};

mod account;
mod between_shards;
mod channel;
mod parts;
mod voice;

pub use account::AccountRead;
pub use between_shards::{OutboxApplied, OutboxItem, Says, ShardMessage};
pub use channel::{ChannelFrom, ChannelHead};
pub use parts::{ChannelList, Part, PartRead, SortedPage};
pub use voice::{Audio, Packet, VoiceCall, VoiceVerb};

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

/// The return address of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Origin {
    /// The requesting session.
    pub session: SessionId,
    /// The request's number.
    pub req: u32,
}

/// A request from a session to a shard.
///
/// If the host's queue is full, the session answers a request that has a `req` with the retryable
/// OVERLOADED. It keeps ACK, CREDIT, MARK, DETACH and spending reports, and submits them again.
#[derive(Clone, Debug, PartialEq)]
pub struct ToShard {
    /// The shard of the user or group, as `router` computes it.
    pub shard: ShardId,
    /// The request, which passes through the host's fair queue.
    pub request: Request,
}

/// What a session asks of a shard.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// Begins the session at its user's shard. Answered by [`ToSession::Attached`]
    /// or [`ToSession::Close`].
    Attach(Attach),
    /// The session is over.
    Detach {
        /// It may have ended before it was attached.
        session: SessionId,
        /// The user whose shard is told.
        user: UserId,
    },
    /// A message: at the receiver's shard, or the group's home. Answered by
    /// [`ToSession::Sent`] or [`ToSession::Refused`].
    Send {
        /// The return address.
        origin: Origin,
        /// The command for the log, without its body.
        send: Box<command::Send>,
        /// The sealed body.
        body: Bytes,
    },
    /// A change of a group, at its home. Answered by GROUP_STATE.
    GroupOp {
        /// The return address.
        origin: Origin,
        /// The command for the log, without its body.
        op: Box<command::GroupOp>,
        /// The sealed body: the `GroupChange` it becomes.
        body: Bytes,
    },
    /// An edit, a deletion or a reaction, at the shard that `router::of_operation` names. Answered by
    /// [`ToSession::Sent`] or [`ToSession::Refused`].
    Operation {
        /// The return address.
        origin: Origin,
        /// The command for the log, without its body.
        op: Box<command::Operation>,
        /// The sealed body: the `Operation` of its event.
        body: Bytes,
    },
    /// Blocks or unblocks a user, at the blocker's shard. Answered by DONE.
    Block {
        /// The return address.
        origin: Origin,
        /// The command for the log.
        block: command::Block,
    },
    /// A cumulative acknowledgement, at the user's shard.
    Ack {
        /// The session whose device acknowledges.
        session: SessionId,
        /// The user whose inbox the numbers are of.
        user: UserId,
        /// Up to here.
        inbox_seq: u64,
    },
    /// A read watermark, at the user's shard.
    Mark {
        /// The session that sent it.
        session: SessionId,
        /// The user whose SEEN mark rises.
        user: UserId,
        /// A peer's, one's own, or a group's.
        conversation: ConversationId,
        /// Up to here.
        seen: MsgId,
    },
    /// More events may be sent, at the user's shard.
    Credit {
        /// Whose window opens.
        session: SessionId,
        /// The owner of the inbox.
        user: UserId,
        /// How many more.
        events: u32,
    },
    /// Reads at the user's shard, answered by a PAGE in [`ToSession::Answer`].
    Read {
        /// The return address.
        origin: Origin,
        /// The requesting user.
        user: UserId,
        /// History or conversations.
        read: Read,
    },
    /// Reads at a group's home, answered by a PAGE or GROUP_STATE.
    ReadGroup {
        /// The return address.
        origin: Origin,
        /// The requesting user.
        user: UserId,
        /// The user's app. Groups of another app are not found.
        app: String,
        /// Of which group.
        group: GroupId,
        /// State, members or marks.
        read: GroupRead,
    },
    /// A change of an account, at its user's shard. Answered by DONE or PROFILES_PAGE.
    Account {
        /// The return address.
        origin: Origin,
        /// The command for the log.
        account: Box<command::Account>,
    },
    /// One shard's share of a read, answered by [`ToSession::Part`].
    ReadPart {
        /// The return address.
        origin: Origin,
        /// The requesting user, who may live in another shard.
        user: UserId,
        /// The user's app. Users and channels of another app are left out.
        app: String,
        /// Profiles or channels.
        read: PartRead,
    },
    /// HISTORY of a channel by `group_seq`, at the user's shard. Answered from the tail cache, or
    /// by [`Part::AskHome`].
    ReadTail {
        /// The return address.
        origin: Origin,
        /// The requesting user.
        user: UserId,
        /// The channel.
        group: GroupId,
        /// The last entry that the client has.
        after_seq: u64,
        /// The most events in the page.
        limit: u32,
    },
    /// Replaces the subscriptions of a session, at the user's shard. Answered by DONE.
    PresenceSubscribe {
        /// The return address.
        origin: Origin,
        /// The requesting user.
        user: UserId,
        /// The users to subscribe to.
        users: Vec<UserId>,
    },
    /// A spending report for the rate limiter at the user's shard. A session's last report precedes its
    /// DETACH. Reports are kept and added up while the queue is full.
    Spent {
        /// The reporting session. Its device is charged even if the session has ended.
        session: SessionId,
        /// The user whose account pays.
        user: UserId,
        /// Of which device.
        device: DeviceId,
        /// The units spent since the last report, or a refund if negative.
        units: i64,
        /// The number of inboxes that the session's messages created.
        inboxes: u32,
    },
    /// At the sender's shard; dropped first when anything is full.
    Typing {
        /// The session that sent it.
        session: SessionId,
        /// Who types.
        user: UserId,
        /// A peer's or a group's.
        conversation: ConversationId,
        /// Begins or ends.
        on: bool,
    },
    /// A request about a floor, at the shard that `router::of_floor` names.
    Voice {
        /// The return address.
        origin: Origin,
        /// The requesting user.
        user: UserId,
        /// What is asked.
        call: Box<VoiceCall>,
    },
    /// A speaker's audio, at the same shard. It is dropped when anything is full.
    Audio {
        /// The session that sent it.
        session: SessionId,
        /// The packet.
        packet: Arc<Packet>,
    },
    /// A call of the server API or the webhook dispatcher, or a change of a push subscription.
    Service {
        /// The return address.
        origin: Origin,
        /// Whose turn the call takes in the fair queue.
        user: UserId,
        /// What is asked.
        call: Box<Call>,
    },
}

impl Request {
    /// The return address, if the request has a request number.
    #[must_use]
    pub const fn origin(&self) -> Option<Origin> {
        match self {
            Self::Send { origin, .. }
            | Self::GroupOp { origin, .. }
            | Self::Operation { origin, .. }
            | Self::Block { origin, .. }
            | Self::Voice { origin, .. }
            | Self::Read { origin, .. }
            | Self::ReadGroup { origin, .. }
            | Self::Account { origin, .. }
            | Self::ReadPart { origin, .. }
            | Self::ReadTail { origin, .. }
            | Self::Service { origin, .. }
            | Self::PresenceSubscribe { origin, .. } => Some(*origin),
            _ => None,
        }
    }

    /// Whose it is.
    #[must_use]
    pub fn session(&self) -> SessionId {
        match self {
            Self::Attach(attach) => attach.session,
            Self::Detach { session, .. }
            | Self::Ack { session, .. }
            | Self::Mark { session, .. }
            | Self::Credit { session, .. }
            | Self::Spent { session, .. }
            | Self::Audio { session, .. }
            | Self::Typing { session, .. } => *session,
            other => other.origin().expect("all others have one").session,
        }
    }

    /// Removes the fields that a node of peer protocol 6 does not know and does not need.
    pub fn strip_for_protocol_6(&mut self) {
        if let Self::Attach(attach) = self {
            attach.identity.issued_ms = None;
            attach.device_name.clear();
        }
    }

    /// Whether the session waits for what becomes of it.
    #[must_use]
    pub(crate) const fn is_answered(&self) -> bool {
        matches!(self, Self::Attach(_)) || self.origin().is_some()
    }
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
    /// Its presence counts: false for a session in the background.
    pub foreground: bool,
    /// The number of this attachment. Only a session's latest attachment counts.
    pub attachment: u32,
    /// When its HELLO came, in seconds of its node's clock.
    pub hello_s: u32,
    /// Set if the session reattaches after a leader change.
    pub again: Option<Reattach>,
    /// The name from HELLO, or empty.
    pub device_name: String,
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

/// Reads at the user's shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Read {
    /// HISTORY: a page of one conversation.
    History {
        /// Of which conversation.
        conversation: ConversationId,
        /// From where.
        from: HistoryFrom,
        /// Events at most.
        limit: u32,
    },
    /// BLOCKED: a page of the users whom the user has blocked.
    Blocked {
        /// Opaque; empty for the first page.
        cursor: Bytes,
        /// Entries at most.
        limit: u32,
    },
    /// CONVERSATIONS with `ranked`: the first page, in the order of the app's model.
    Ranked {
        /// Entries at most.
        limit: u32,
    },
    /// CONVERSATIONS: a page of them, the one with the newest event first.
    Conversations {
        /// Opaque; empty for the first page.
        cursor: Bytes,
        /// Entries at most.
        limit: u32,
    },
    /// A read of the user's account.
    Account(AccountRead),
}

/// The start and direction of a page of history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryFrom {
    /// Newest first, below this; 0 from the newest.
    Before(MsgId),
    /// Oldest first, above this.
    After(MsgId),
}

/// Reads at a group's home. All need membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupRead {
    /// GROUP_GET: the group as it is now.
    State,
    /// MEMBERS: a page of them, with their roles.
    Members {
        /// Opaque; empty for the first page.
        cursor: Bytes,
        /// Entries at most.
        limit: u32,
    },
    /// MARKS: a page of how far members have got.
    Marks {
        /// Whether RECEIPTs of the group follow from now on.
        follow: bool,
        /// Opaque; empty for the first page.
        cursor: Bytes,
        /// Entries at most.
        limit: u32,
    },
    /// MLS_DEVICES: the devices of an encrypted group.
    MlsDevices,
    /// HISTORY: a page of a channel's log.
    History {
        /// Where the page starts.
        from: ChannelFrom,
        /// The most events in the page.
        limit: u32,
        /// The client's encoding, by which the page's size is limited.
        encoding: Encoding,
    },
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
    },
    /// The user's tokens that were issued before this time, in ms since 1970, are revoked.
    TokensNotBefore(u64),
    /// A request is refused.
    Refused {
        /// The request's number.
        req: u32,
        /// Why, and what to do.
        refusal: Refusal,
    },
    /// Events in order, within the credits.
    Events(Vec<Event>),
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
    Unfollowed(GroupId),
    /// The node that was asked does not lead the shard. The session repeats its unanswered requests
    /// after a pause.
    NotLed(ShardId),
    /// The shard has a new leader. The session repeats its attachment and requests there at once.
    Led(ShardId),
    /// A newer session of the device took over: REPLACED, then closed.
    Replaced,
    /// The session ends with this error.
    Close(Refusal),
    /// The reply to a [`Request::Service`], unless that is DONE. No client's session gets one.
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
    /// The highest message id that the user's shard has assigned.
    pub highest_id: HighestId,
}

/// The highest message id that the server is known to have assigned. It is `None` until the cluster
/// is finalized, because the released formats have no place for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HighestId(pub Option<MsgId>);

/// What a device may spend when its session begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance {
    /// The level of the device's token bucket, in the units of [`crate::cost`].
    pub device_units: i64,
    /// The time until the user's token bucket admits a request.
    pub wait_ms: u32,
    /// Until the user may make an inbox again.
    pub strangers_wait_ms: u32,
}

/// The limit that makes a session wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The user's bucket is empty: RATE_LIMITED.
    User,
    /// The user has made too many inboxes: RATE_LIMITED where one could be made.
    Strangers,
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
    InboxKey(chat_wire::ids::mix64(conversation.0))
}
