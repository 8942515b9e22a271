//! The effects of a command other than its writes.

use chat_proto::{
    error::Refusal,
    event::Header,
    frame,
    ids::{ClientId, DeviceId, GroupId, MsgId, ShardId, UserId},
};

use crate::schema::command::marks::RemoteMark;
use crate::schema::command::outbox::Deliver;
use crate::schema::rows::channel::Membership;
use crate::schema::settings::Settings;

/// The effects of a command other than its writes.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Effects {
    /// The answer for whoever waits for the command, or `None` if nobody does.
    pub answer: Option<Answer>,
    /// The new events of this shard's inboxes, for live sessions. Their body is the command's.
    pub events: Vec<NewEvent>,
    /// New entries of outboxes, for their destinations. The body is the command's.
    pub outbox: Vec<NewOutboxEntry>,
    /// The marks that changed, which live sessions get as RECEIPTs.
    pub receipts: Vec<NewReceipt>,
    /// Marks on their way to other shards (durable as pending rows).
    pub pending: Vec<(ShardId, RemoteMark)>,
    /// The marks of group members that changed here, for the group's receipt subscribers.
    pub member_marks: Vec<RemoteMark>,
    /// The outcomes that the host must act on or count.
    pub notices: Vec<Notice>,
    /// The command's fan-out, which only the rate limiter uses.
    pub reach: Reach,
}

impl Effects {
    /// Clears the effects, and keeps the allocations for the next command.
    pub(super) fn clear(&mut self) {
        let Self {
            answer,
            events,
            outbox,
            receipts,
            pending,
            member_marks,
            notices,
            reach,
        } = self;
        (*answer, *reach) = (None, Reach::default());
        events.clear();
        outbox.clear();
        receipts.clear();
        pending.clear();
        member_marks.clear();
        notices.clear();
    }
}

/// The quantities other than bytes that determine a command's cost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reach {
    /// The number of members of the group.
    pub members: u32,
    /// The number of inboxes that the command created.
    pub inboxes: u32,
}

/// The answer to a command.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Answer {
    /// The answer to an Attach.
    Attached {
        /// The number of the inbox's newest event.
        head: u64,
        /// The device's cursor as it now stands.
        cursor: u64,
        /// The first event that can still be read, which is 1 if none has expired.
        oldest: u64,
        /// The version of the inbox's newest mark.
        marks_version: u64,
        /// The device that was evicted for this one. Its session ends.
        dropped: Option<DeviceId>,
        /// The device was known before this command.
        known: bool,
        /// When such a device had last attached or acknowledged, in ms since 1970.
        seen_ms: u64,
        /// The highest message id that this shard has assigned, or that a wrong clock has put into the inbox.
        highest_id: MsgId,
        /// No message of the inbox has a higher id.
        inbox_bound: MsgId,
    },
    /// The answer to a SEND.
    Sent(frame::Sent),
    /// The answer to a command that has no result.
    Done,
    /// The answer to a change of an account.
    Account(Box<frame::Body>),
    /// The answer to a group operation.
    Group(frame::GroupState),
    /// The refusal of any command. No row was written, unless the command says otherwise.
    Refused(Refusal),
    /// The reply to a call of the server API or the webhook dispatcher.
    Service(crate::rpc::service::Reply),
}

/// An event that was appended to an inbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NewEvent {
    /// The owner of the inbox.
    pub user: UserId,
    /// The event's number in the inbox.
    pub inbox_seq: u64,
    /// All of the event but its body.
    pub header: Header,
}

/// An entry that was appended to an outbox.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct NewOutboxEntry {
    /// The shard that the entry goes to.
    pub destination: ShardId,
    /// The command for the destination's log.
    pub deliver: Deliver,
}

/// A mark of an inbox that changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NewReceipt {
    /// The owner of the inbox.
    pub inbox: UserId,
    /// The receipt, with its versions.
    pub receipt: frame::Receipt,
}

/// An outcome of a command that the host must act on or count, apart from the answer.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Notice {
    /// The cluster's settings changed (shard 0), or this shard's copy did.
    Settings(Settings),
    /// The topology in shard 0 changed.
    Topology,
    /// An export or an import has begun, advanced or ended.
    Moves,
    /// A user's account changed.
    Account(UserId, AccountNotice),
    /// A channel or its members in this shard changed.
    Channel(GroupId, ChannelNotice),
    /// The command repeated one that had been applied.
    Duplicate {
        /// The repeated client id, or `None` for a command without one, such as an outbox entry.
        id: Option<ClientId>,
    },
    /// An outbox of `source` is applied up to `number`.
    Applied {
        /// The shard that the entries come from.
        source: ShardId,
        /// The incarnation of the source that numbered them.
        incarnation: u64,
        /// The number of the last applied entry.
        number: u64,
        /// In the answer to a handshake, the last number that was applied from the previous incarnation.
        previous: Option<u64>,
    },
    /// Marks from other shards are applied, and can be confirmed to their sources.
    MarksApplied(Vec<RemoteMark>),
    /// A roster row or sent copy was refused: the id belongs to another name.
    NameCollision {
        /// The id that both names hash to.
        user: UserId,
    },
    /// This shard has lost entries that it had confirmed to `source`. They will never arrive, and count as
    /// lost.
    OutboxGap {
        /// The shard that owns the outbox.
        source: ShardId,
        /// The first lost entry.
        from: u64,
        /// The last lost entry.
        to: u64,
    },
    /// A block between two users began or ended.
    Block {
        /// The user whose inbox is in this shard.
        owner: UserId,
        /// The user who was blocked, or who blocked the owner.
        other: UserId,
    },
    /// The list of this user's revoked tokens has grown.
    TokensRevoked(UserId),
    /// A user of this shard has created the last group that the limit allows.
    GroupLimit(UserId),
    /// The shard has reached the level of `Feature::Privacy` from one that had blocks.
    PrivacyBegins,
    /// The feature level has risen to this one, which is 5 or more.
    LevelRises(u32),
    /// An inbox has no number left for an event: it is not delivered.
    Undeliverable {
        /// The owner of the full inbox.
        user: UserId,
    },
    /// A webhook or push queue has changed.
    Queued {
        /// The queue's id.
        queue: u64,
        /// The queue's new version.
        version: u64,
        /// Whether it is a queue of a policy that was idle, and so has no dispatcher.
        starts: bool,
    },
}

/// A change of an account that its user's sessions must learn of.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum AccountNotice {
    /// A device was revoked.
    Revoked(DeviceId),
    /// The user is being erased.
    Erased,
    /// Tokens that were issued before this time were revoked.
    TokensNotBefore(u64),
    /// The user was banned from the app.
    Banned(Refusal),
    /// The user was muted in the app, or no longer is.
    Mute(Option<frame::Sanction>),
    /// A key of the account data changed.
    Datum(Box<frame::AccountDatum>),
}

/// A change of a channel that its live delivery must learn of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChannelNotice {
    /// The log at this home has a new entry with this `group_seq`.
    Appended(u64),
    /// A user of this shard became a member.
    Joined(UserId, Membership),
    /// A user of this shard is no longer a member.
    Left(UserId),
}
