//! The messages between sessions, hosts and shards. The channels that carry them are bounded, and each
//! type states what happens when its channel is full.

use chat_proto::{
    codec::Encoding,
    error::Refusal,
    frame,
    ids::{DeviceId, GroupId, MsgId, SessionId, ShardId, UserId},
    limits::Limits,
};

use super::parts::{Part, PartEpoch};
use super::restriction::Restriction;
use super::service::Reply;
use super::verdict::Verdict;
use super::voice::Audio;
use crate::access::visible::VisibleEvents;
use crate::base::level::{Feature, Level};
use crate::schema::command::accounts::{Account, AccountChange, UseToken};
use crate::schema::rows::account::Token;

/// The authenticated identity of a session, from its token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The user's app. Users of another app are never found.
    pub app: String,
    /// The user's name, which is the token's `sub`.
    pub name: String,
    /// `UserId::of(app, name)`.
    pub user: UserId,
    /// The token's `device` claim, if it has one.
    pub device: Option<DeviceId>,
    /// When the token expires, in ms since 1970.
    pub expires_ms: u64,
    /// The token's `iat` claim in ms since 1970, if it has one.
    pub issued_ms: Option<u64>,
    /// A hash of the token. It is 0 if anybody can make such a token.
    pub token_digest: u64,
    /// A hash of the key that has signed the token, or 0 for a `dev:` token. It is not sent to other nodes.
    pub key_digest: u64,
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
            token_digest: 0,
            key_digest: 0,
        }
    }

    /// The token, if the revocation of its device has to refuse it.
    pub(crate) fn token(&self) -> Option<Token> {
        (self.token_digest != 0).then_some(Token {
            expires_ms: self.expires_ms,
            digest: self.token_digest,
        })
    }

    /// The command that records the token as one of this device's.
    pub(crate) fn record_token(&self, device: DeviceId) -> Option<Account> {
        let (device, token) = (device.0, self.token()?);
        Some(Account {
            app: self.app.clone(),
            user: self.user.0,
            name: String::new(),
            change: Some(AccountChange::UseToken(UseToken {
                device,
                token,
                issued_ms: self.issued_ms,
            })),
        })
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
    /// The session that gets the answer.
    pub session: SessionId,
    /// The identity from the session's token.
    pub identity: Identity,
    /// The session's device. A device has at most one foreground session.
    pub device: DeviceId,
    /// Where the device resumes, if it does.
    pub resume: Option<Resume>,
    /// No event that the device has received has a higher id. It is 0 if that is unknown.
    pub highest_id: MsgId,
    /// The client's encoding, by which the host limits the size of a batch of events.
    pub encoding: Encoding,
    /// The number of events that the session accepts before its first CREDIT.
    pub event_credits: u32,
    /// False for a read-only session, which a device can have beside its own.
    pub foreground: bool,
    /// The number of this attachment. Only a session's latest attachment counts.
    pub attachment: u32,
    /// When the session's HELLO arrived, in seconds since 1970 by its node's clock.
    pub hello_s: u32,
    /// Set if the session reattaches after a leader change.
    pub reattach: Option<Reattach>,
    /// The name from HELLO, or empty.
    pub device_name: String,
}

impl Attach {
    /// The newest feature whose fields it has, if peer protocol 6 lacks any of them.
    pub(crate) const fn feature(&self) -> Option<Feature> {
        if self.highest_id.0 != 0 {
            Some(Feature::LostCursors)
        } else if self.identity.token_digest != 0 {
            Some(Feature::DeviceTokens)
        } else if self.identity.issued_ms.is_some() || !self.device_name.is_empty() {
            Some(Feature::Accounts)
        } else {
            None
        }
    }
}

/// The state of a session that reattaches after a leader change. Its `resume` then names what the
/// client has received, and acknowledges nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reattach {
    /// The session's [`Attached::first`], which helps to decide which of a device's two sessions is
    /// newer.
    pub first: u64,
    /// The last event that the session's client acknowledged.
    pub acked: u64,
    /// The end of the GAP with which the session began, or 0. Events up to it count as skipped, not
    /// delivered.
    pub gap: u64,
    /// The level of the device's token bucket, in the units of [`crate::rpc::cost`].
    pub units: i64,
}

/// Where a device resumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resume {
    /// The last event that the device has.
    pub inbox_seq: u64,
    /// The last version of marks that the device has.
    pub marks_version: u64,
    /// The generation that the device last saw, or 0 if it is unknown.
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
        /// The frame for the client.
        body: frame::Body,
    },
    /// A message is committed.
    Sent {
        /// The request's number.
        req: u32,
        /// The answer for the client. A retry gets the original answer.
        sent: frame::Sent,
        /// The number of members of the group, or 0 for a direct message.
        members: u32,
        /// The number of inboxes that the message created.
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
        /// The hook's decision.
        verdict: Box<Verdict>,
    },
    /// A request is refused.
    Refused {
        /// The request's number.
        req: u32,
        /// The error, with its cause and remedy.
        refusal: Refusal,
    },
    /// Events in order, within the credits.
    Events(VisibleEvents),
    /// A frame that answers no request, such as RECEIPT, PRESENCE or TYPING.
    Signal(frame::Body),
    /// Audio for the listeners on the session's node. It may be dropped.
    Audio(Audio),
    /// The home has dropped a packet of this speaker, because its thread forwards too much audio.
    AudioDropped,
    /// A page of the marks that the session has missed, a RECEIPT each.
    Receipts(Vec<frame::Receipt>),
    /// The session must refuse rate-limited requests for some time.
    Wait {
        /// The limit that was reached.
        what: Wait,
        /// The duration of the wait.
        ms: u32,
    },
    /// An older session of the device spent these units after this one was given its allowance. A
    /// negative value is a refund.
    SpentBefore {
        /// The amount, in units of which a plain SEND costs 100.
        units: i64,
    },
    /// The user is no longer a member of a group, so its home stops sending the group's RECEIPTs.
    ReceiptsUnsubscribed(GroupId),
    /// The node that was asked does not lead the shard. The session repeats its unanswered requests
    /// after a pause.
    NotLed(ShardId),
    /// The shard has a new leader. The session repeats its attachment and requests there at once.
    Led(ShardId),
    /// A newer session of the device has taken over. This one sends REPLACED and closes.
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
    /// The number of the inbox's newest event.
    pub inbox_head: u64,
    /// The version of the inbox's newest mark.
    pub marks_version: u64,
    /// The cluster's generation.
    pub generation: u32,
    /// Where delivery continues.
    pub resumed: Resumed,
    /// The cluster's limits that clients are told.
    pub limits: Limits,
    /// The state of the device's rate limits.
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
    /// An upper bound on the ids in the user's inbox, or 0 without [`Feature::LostCursors`].
    pub inbox_bound: MsgId,
}

impl ShardState {
    pub(crate) fn new(level: Level, highest_id: MsgId, inbox_bound: MsgId) -> Self {
        let highest_id = level.has(Feature::Vouching).then_some(highest_id);
        let inbox_bound = level.has(Feature::LostCursors).then_some(inbox_bound);
        Self {
            level,
            highest_id: highest_id.unwrap_or_default(),
            inbox_bound: inbox_bound.unwrap_or_default(),
        }
    }
}

/// The state of a device's rate limits when its session begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance {
    /// The level of the device's token bucket, in the units of [`crate::rpc::cost`].
    pub device_units: i64,
    /// The time until the user's token bucket admits a request.
    pub wait_ms: u32,
    /// The time until the user may create an inbox again.
    pub new_inbox_wait_ms: u32,
}

/// The limit that makes a session wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The user's token bucket is empty, so requests get RATE_LIMITED.
    User,
    /// The user has created too many inboxes, so requests that could create one get RATE_LIMITED.
    NewInboxes,
    /// The node sheds the load of its top consumers, so requests get OVERLOADED.
    Overload,
}

/// What a session is told after WELCOME.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resumed {
    /// The device did not resume. Events follow from `inbox_head + 1`.
    Fresh,
    /// All events after this `inbox_seq` follow.
    From(u64),
    /// The events below `oldest` are gone, or the cursor is from another history. Events follow from `head + 1`.
    Gap {
        /// The first event that can still be read.
        oldest: u64,
        /// The newest event.
        head: u64,
    },
}

/// The capacity that a reused message buffer keeps. Anything beyond it is released, so that a burst
/// does not hold memory after it has ended.
pub const MAX_RETAINED_ITEMS: usize = 1024;
