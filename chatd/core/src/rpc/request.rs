//! The requests of sessions to shards. Each has its description and its number in the peer protocol here,
//! so the mechanisms that queue, retry and forward requests need not know them.

pub mod account;
pub(crate) mod operation;
pub(crate) mod reads;
mod reroute;

use std::sync::Arc;

use bytes::Bytes;
use chat_proto::{
    codec::Encoding,
    ids::{ConversationId, DeviceId, GroupId, MsgId, SessionId, ShardId, UserId},
};
use prost::Message as _;

use super::cost;
use super::parts::PartRead;
use super::service::Call;
use super::session::{Attach, Identity, Origin};
use super::voice::{Packet, VoiceCall};
use crate::base::codec::codec_enum;
use crate::base::level::{Feature, Level};
use crate::replication::placement::map::ShardMap;
use crate::schema::command::import::ImportMessage;
use crate::schema::command::{self, Command};

pub use reads::{ConversationRead, GroupRead, Read};

/// A request from a session to a shard.
///
/// If the host's queue is full, the session answers a request that has a `req` with the retryable
/// OVERLOADED. It keeps ACK, CREDIT, MARK, DETACH and spending reports, and submits them again.
#[derive(Clone, Debug, PartialEq)]
pub struct ToShard {
    /// The shard of the user or group, as `router` computes it.
    pub shard: ShardId,
    /// The epoch of the map by which its shard and its content were chosen.
    pub epoch: u32,
    /// The request, which passes through the host's fair queue.
    pub request: Request,
}

impl ToShard {
    /// A request for a shard of this map.
    #[must_use]
    pub const fn new(map: &ShardMap, shard: ShardId, request: Request) -> Self {
        Self {
            shard,
            epoch: map.epoch,
            request,
        }
    }

    /// A user's read of a conversation, which a group's home answers, and otherwise the user's inbox.
    #[must_use]
    pub fn read_conversation(
        map: &ShardMap,
        origin: Origin,
        identity: &Identity,
        conversation: ConversationId,
        encoding: Encoding,
        read: ConversationRead,
    ) -> Self {
        if let Some(group) = conversation.group() {
            let read = GroupRead::Conversation { read, encoding };
            return Self::read_group(map, origin, identity, group, read);
        }
        Self::read_inbox(
            map,
            origin,
            identity.user,
            Read::Conversation { conversation, read },
        )
    }

    /// A read at its user's shard.
    #[must_use]
    pub fn read_inbox(map: &ShardMap, origin: Origin, user: UserId, read: Read) -> Self {
        Self {
            shard: map.shard_of(user.key()),
            epoch: map.epoch,
            request: Request::Read { origin, user, read },
        }
    }

    /// A user's read at a group's home.
    pub(crate) fn read_group(
        map: &ShardMap,
        origin: Origin,
        identity: &Identity,
        group: GroupId,
        read: GroupRead,
    ) -> Self {
        let user = identity.user;
        let app = identity.app.clone();
        Self {
            shard: map.shard_of(group.key()),
            epoch: map.epoch,
            request: Request::ReadGroup {
                origin,
                user,
                app,
                group,
                read,
            },
        }
    }
}

/// What a session asks of a shard.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// Begins the session at its user's shard. Answered by `ToSession::Attached`
    /// or `ToSession::Close`.
    Attach(Box<Attach>),
    /// Ends the session.
    Detach {
        /// The session, which may have ended before it was attached.
        session: SessionId,
        /// The user whose shard is told.
        user: UserId,
    },
    /// Sends a message, at the receiver's shard or the group's home. Answered by `ToSession::Sent` or
    /// `ToSession::Refused`.
    Send {
        /// The return address.
        origin: Origin,
        /// The command for the log, without its body.
        send: Box<command::messages::Send>,
        /// The sealed body.
        body: Bytes,
    },
    /// A change of a group, at its home. Answered by GROUP_STATE.
    GroupOp {
        /// The return address.
        origin: Origin,
        /// The command for the log, without its body.
        op: Box<command::groups::GroupOp>,
        /// The sealed body: the `GroupChange` of its event.
        body: Bytes,
    },
    /// An edit, a deletion or a reaction, at the shard that `operation::route` names. Answered by
    /// `ToSession::Sent` or `ToSession::Refused`.
    Operation {
        /// The return address.
        origin: Origin,
        /// The command for the log, without its body.
        op: Box<command::operations::Operation>,
        /// The sealed body: the `Operation` of its event.
        body: Bytes,
    },
    /// Blocks or unblocks a user, at the blocker's shard. Answered by DONE.
    Block {
        /// The return address.
        origin: Origin,
        /// The command for the log.
        block: command::blocks::Block,
    },
    /// A report, at the group's home or at the reporter's shard. Answered by DONE.
    Report {
        /// The return address.
        origin: Origin,
        /// The command for the log.
        report: Box<command::report::Report>,
        /// The sealed message, if the reporter supplies it. Otherwise the leader adds its own copy.
        body: Bytes,
    },
    /// An imported message, at the receiver's shard or the group's home. Answered by `ToSession::Sent`.
    Import {
        /// The return address.
        origin: Origin,
        /// The command for the log, without its body.
        message: Box<ImportMessage>,
        /// The sealed body.
        body: Bytes,
    },
    /// The read mark of a thread, at the group's home or at the reader's shard. Answered by DONE.
    ThreadMark {
        /// The return address.
        origin: Origin,
        /// The command for the log.
        mark: command::threads::ThreadMark,
    },
    /// A cumulative acknowledgement, at the user's shard.
    Ack {
        /// The session whose device acknowledges.
        session: SessionId,
        /// The owner of the inbox.
        user: UserId,
        /// The last event that is acknowledged.
        inbox_seq: u64,
    },
    /// A read watermark, at the user's shard.
    Mark {
        /// The session that sent it.
        session: SessionId,
        /// The user whose SEEN mark rises.
        user: UserId,
        /// The conversation: the id of a peer, of the user or of a group.
        conversation: ConversationId,
        /// The message id up to which the user has read.
        seen: MsgId,
    },
    /// Grants credits for more events, at the user's shard.
    Credit {
        /// The session that gets the credits.
        session: SessionId,
        /// The owner of the inbox.
        user: UserId,
        /// The number of further events that may be sent.
        events: u32,
    },
    /// Reads at the user's shard, answered by a PAGE in `ToSession::Answer`.
    Read {
        /// The return address.
        origin: Origin,
        /// The requesting user.
        user: UserId,
        /// What is read.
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
        /// The group that is read.
        group: GroupId,
        /// What is read.
        read: GroupRead,
    },
    /// A change of an account, at its user's shard. Answered by DONE or PROFILES_PAGE.
    Account {
        /// The return address.
        origin: Origin,
        /// The command for the log.
        account: Box<command::accounts::Account>,
    },
    /// One shard's share of a read, answered by `ToSession::Part`.
    ReadPart {
        /// The return address.
        origin: Origin,
        /// The requesting user, who may live in another shard.
        user: UserId,
        /// The user's app. Users and channels of another app are left out.
        app: String,
        /// What is read.
        read: PartRead,
    },
    /// HISTORY of a channel by `group_seq`, at the user's shard. Answered from the tail cache, or
    /// by `Part::AskHome`.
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
        /// The user who is charged.
        user: UserId,
        /// The device that is charged.
        device: DeviceId,
        /// The units spent since the last report, or a refund if negative.
        units: i64,
        /// The number of inboxes that the session's messages created.
        inboxes: u32,
    },
    /// A typing indicator, at the sender's shard. It is dropped first when a queue is full.
    Typing {
        /// The session that sent it.
        session: SessionId,
        /// The user who types.
        user: UserId,
        /// The conversation: the id of a peer or of a group.
        conversation: ConversationId,
        /// True if typing begins, and false if it ends.
        on: bool,
    },
    /// A request about a floor, at the shard that `router::of_floor` names.
    Voice {
        /// The return address.
        origin: Origin,
        /// The requesting user.
        user: UserId,
        /// The request about the floor.
        call: Box<VoiceCall>,
    },
    /// A speaker's audio, at the shard that `router::of_floor` names. It is dropped when a queue is full.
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
        /// The user under whom the fair queue schedules the call.
        user: UserId,
        /// The call.
        call: Box<Call>,
    },
}

/// What the mechanisms that carry a request need to know of it.
#[derive(Clone, Copy, Debug)]
pub struct Description {
    /// The session that made the request.
    pub session: SessionId,
    /// The number under which the request is answered, if it has one.
    pub req: Option<u32>,
    /// The user under whom the fair queue schedules the request.
    pub(crate) payer: UserId,
    /// How the request is queued and retried.
    pub(crate) class: Class,
    /// The request's weight in the fair queue, in the units of [`cost`]: the work that the shard thread does for it
    /// before it can serve another. Later work at other shards is not included.
    pub(crate) units: u32,
    /// The bytes of its content, which count against a session's retry buffer and against the fair queue.
    pub(crate) content_bytes: usize,
    /// The bytes of its list of users or replies, which count against the fair queue only.
    pub(crate) list_bytes: usize,
    /// The feature that it needs, unless every level has it.
    pub(crate) feature: Option<Feature>,
}

/// How a request is queued and retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// The request bypasses the fair queue, because it costs almost nothing and its order does not matter.
    Signal,
    /// The request reads, or starts something for its session, so it is dropped when that session ends.
    ForSession,
    /// The request writes, and one attempt can be refused while another commits. After a retry, the client is therefore
    /// told to try again instead of getting a permanent error.
    Write,
    /// The request may write, and the answer to any attempt is passed on.
    Idempotent,
}

impl Description {
    const fn unnumbered(session: SessionId, payer: UserId, class: Class, units: u32) -> Self {
        Self {
            session,
            req: None,
            payer,
            class,
            units,
            content_bytes: 0,
            list_bytes: 0,
            feature: None,
        }
    }

    const fn new(origin: Origin, payer: UserId, class: Class, units: u32) -> Self {
        Self {
            req: Some(origin.req),
            ..Self::unnumbered(origin.session, payer, class, units)
        }
    }

    fn write(origin: Origin, payer: UserId, content_bytes: usize) -> Self {
        Self {
            content_bytes,
            ..Self::new(origin, payer, Class::Write, cost::commit(content_bytes))
        }
    }

    fn needs(self, feature: impl Into<Option<Feature>>) -> Self {
        Self {
            feature: feature.into(),
            ..self
        }
    }

    /// The oldest peer protocol that carries the request.
    pub(crate) fn peer_protocol(&self) -> u32 {
        self.feature
            .map_or(Level::INITIAL, Feature::since)
            .peer_protocol()
    }
}

impl Request {
    /// Describes the request.
    #[must_use]
    #[inline]
    #[expect(clippy::too_many_lines, reason = "one arm for each kind of request")]
    pub fn describe(&self) -> Description {
        use Class::{ForSession, Idempotent, Signal, Write};
        use Description as It;
        match *self {
            Self::Attach(ref attach) => It::unnumbered(
                attach.session,
                attach.identity.user,
                ForSession,
                cost::commit(0),
            )
            .needs(attach.feature()),
            Self::Detach { session, user }
            | Self::Ack { session, user, .. }
            | Self::Mark { session, user, .. }
            | Self::Credit { session, user, .. }
            | Self::Spent { session, user, .. } => {
                It::unnumbered(session, user, Signal, cost::SIGNAL)
            }
            Self::Send {
                origin,
                ref send,
                ref body,
            } => It::write(origin, UserId(send.sender), body.len()).needs(send.feature()),
            Self::GroupOp {
                origin,
                ref op,
                ref body,
            } => It {
                content_bytes: body.len(),
                // Its members are in both the command and the body of its event.
                list_bytes: body.len(),
                ..It::new(origin, UserId(op.actor), Write, cost::group_op(&op.members))
                    .needs(op.feature())
            },
            Self::Operation {
                origin,
                ref op,
                ref body,
            } => It::write(origin, UserId(op.action.actor), body.len()).needs(op.feature()),
            Self::Report {
                origin,
                ref report,
                ref body,
            } => It::write(origin, UserId(report.id.reporter), body.len()).needs(
                if report.seen.is_some() {
                    Feature::OwnCopies
                } else {
                    Feature::Moderation
                },
            ),
            // The fair queue treats an app's import as one user, which also keeps its messages in order.
            Self::Import {
                origin,
                ref message,
                ref body,
            } => It::write(origin, UserId::of(&message.app, ""), body.len()).needs(Feature::Import),
            Self::ThreadMark { origin, ref mark } => It {
                class: Idempotent,
                ..It::write(origin, UserId(mark.user), 0).needs(Feature::Threads)
            },
            Self::Block { origin, ref block } => {
                It::write(origin, UserId(block.user), 0).needs(Feature::Blocks)
            }
            Self::Account {
                origin,
                ref account,
            } => It {
                class: Idempotent,
                ..It::write(origin, UserId(account.actor()), account.encoded_len())
                    .needs(account.feature())
            },
            Self::Read {
                origin,
                user,
                ref read,
            } => {
                let (units, feature) = read.describe();
                It {
                    list_bytes: match read {
                        Read::Outline(it) => it.bytes(),
                        Read::FoundThreads(it) => it.bytes(),
                        Read::Selected { only, .. } => size_of_val(&**only),
                        _ => 0,
                    },
                    content_bytes: if let Read::Evidence { body, .. } = read {
                        body.len()
                    } else {
                        0
                    },
                    ..It::new(origin, user, ForSession, units).needs(feature)
                }
            }
            Self::ReadGroup {
                origin,
                user,
                ref read,
                ..
            } => {
                let (units, feature) = read.describe();
                It::new(origin, user, ForSession, units).needs(feature)
            }
            Self::ReadPart {
                origin,
                user,
                ref read,
                ..
            } => {
                let rows = |count| cost::page(count, 0);
                let (units, feature) = match read {
                    PartRead::Search(it) => (cost::page_asked(it.limit), Feature::MergedSearch),
                    PartRead::Profiles(users) => (rows(users.len()), Feature::Accounts),
                    PartRead::Channels(list) => (rows(2 * list.channels.len()), Feature::Channels),
                    PartRead::Unread(channels) => (rows(channels.len()), Feature::Lookups),
                    PartRead::Threads(query) => (rows(query.limit as usize), Feature::Lookups),
                };
                It::new(origin, user, ForSession, units).needs(feature)
            }
            Self::ReadTail {
                origin,
                user,
                limit,
                ..
            } => {
                It::new(origin, user, ForSession, cost::page_asked(limit)).needs(Feature::Channels)
            }
            Self::PresenceSubscribe {
                origin,
                user,
                ref users,
            } => It {
                list_bytes: size_of_val(users.as_slice()),
                ..It::new(origin, user, ForSession, cost::presence(users.len()))
            },
            Self::Typing { session, user, .. } => {
                It::unnumbered(session, user, ForSession, cost::typing(0))
            }
            Self::Voice { origin, user, .. } => {
                It::new(origin, user, ForSession, cost::READ).needs(Feature::Voice)
            }
            Self::Audio {
                session,
                ref packet,
            } => {
                It::unnumbered(session, packet.speaker, Signal, cost::SIGNAL).needs(Feature::Voice)
            }
            Self::Service {
                origin,
                user,
                ref call,
            } => It::new(origin, user, Idempotent, cost::READ).needs(call.feature()),
        }
    }

    /// The command and the body that the request proposes, or `None` if it is served otherwise.
    pub(crate) fn into_command(self) -> Option<(Command, Bytes)> {
        match self {
            Self::Send { send, body, .. } => Some(((*send).into(), body)),
            Self::Operation { op, body, .. } => Some(((*op).into(), body)),
            Self::Import { message, body, .. } => Some(((*message).into(), body)),
            Self::Block { block, .. } => Some((block.into(), Bytes::new())),
            Self::ThreadMark { mark, .. } => Some((mark.into(), Bytes::new())),
            // Each of these has an arm in `Leading::request`.
            Self::Attach(_)
            | Self::Detach { .. }
            | Self::GroupOp { .. }
            | Self::Report { .. }
            | Self::Ack { .. }
            | Self::Mark { .. }
            | Self::Credit { .. }
            | Self::Read { .. }
            | Self::ReadGroup { .. }
            | Self::Account { .. }
            | Self::ReadPart { .. }
            | Self::ReadTail { .. }
            | Self::PresenceSubscribe { .. }
            | Self::Spent { .. }
            | Self::Typing { .. }
            | Self::Voice { .. }
            | Self::Audio { .. }
            | Self::Service { .. } => None,
        }
    }

    /// Removes the fields that a node of peer protocol 6 does not know and does not need.
    pub fn strip_for_protocol_6(&mut self) {
        if let Self::Attach(attach) = self {
            attach.identity.issued_ms = None;
            attach.device_name.clear();
        }
    }
}

// The numbers and the fields of the requests in the peer protocol.
codec_enum!(Request {
    1 = Attach(attach),
    2 = Detach { session, user },
    3 = Send { origin, send, body },
    4 = GroupOp { origin, op, body },
    5 = Ack { session, user, inbox_seq },
    6 = Mark { session, user, conversation, seen },
    7 = Credit { session, user, events },
    8 = Read { origin, user, read },
    9 = ReadGroup { origin, user, app, group, read },
    10 = PresenceSubscribe { origin, user, users },
    11 = Spent { session, user, device, units, inboxes },
    12 = Typing { session, user, conversation, on },
    130 = Operation { origin, op, body },
    131 = Block { origin, block },
    196 = Voice { origin, user, call },
    197 = Audio { session, packet },
    140 = Account { origin, account },
    141 = ReadPart { origin, user, app, read },
    142 = ReadTail { origin, user, group, after_seq, limit },
    160 = Service { origin, user, call },
    242 = Report { origin, report, body },
    246 = Import { origin, message, body },
    250 = ThreadMark { origin, mark },
});
