//! The wire schema between nodes: the fields of each message, their order, and the numbers of the
//! variants.

use bytes::{Bytes, BytesMut};
use chat_proto::{
    codec::Encoding,
    error::{Code, Refusal},
    event::{Event, Header},
    frame,
    ids::{ConversationId, DeviceId, GroupId, InboxKey, MsgId, NodeId, SessionId, ShardId, UserId},
    limits::Limits,
};
use prost::Message as _;

use super::{RepairMessage, Segments, SessionCount, ToNode};
use crate::base::codec::{Codec, codec_enum, codec_protobuf, codec_struct, put_length};
use crate::base::level::{Feature, Level};
use crate::replication::topology::placement::Placement;
use crate::rpc::between_shards::size::SizeReport;
use crate::rpc::between_shards::{OutboxApplied, OutboxItem, ShardMessage, ShardPayload};
use crate::rpc::capacity::Capacity;
use crate::rpc::parts::PartEpoch;
use crate::rpc::request::ToShard;
use crate::rpc::restriction::Restriction;
use crate::rpc::session::{
    Allowance, Attach, Attached, Identity, Origin, Reattach, Resume, Resumed, ShardState,
    ToSession, Wait,
};
use crate::schema::command;
use crate::schema::command::accounts::Account;
use crate::schema::command::groups::GroupOp;
use crate::schema::command::marks::RemoteMark;
use crate::schema::command::messages::Send;
use crate::schema::command::operations::Operation;
use crate::schema::command::outbox::Deliver;
use crate::schema::command::split::SplitReport;
use crate::schema::settings::Settings;
use crate::schema::settings::seal::SplitOrder;

/// The number of [`ToNode::Replica`] below.
pub(super) const REPLICA: u8 = 1;
/// The kind that puts an epoch above 1 in front of a request or of a message between shards.
pub(super) const IN_EPOCH: u8 = 150;

codec_enum!(ToNode {
    1 = Replica(shard, message),
    2 = Shard(message),
    3 = Request(to),
    4 = Session(session, message),
    5 = Leads(shard, term),
    6 = Heartbeat(unix_ms, log_end),
    7 = Segments(shard, message),
    8 = ClientsAt(clients),
    9 = Spent(units, users),
    10 = Reaches(nodes),
    110 = TopologyRevision(revision),
    111 = WantTopology,
    112 = Topology(topology),
    120 = Sessions(count),
    140 = SameHead(shard, members_seq),
});

codec_protobuf!(crate::replication::topology::Topology);

codec_enum!(Segments {
    1 = Offer { list },
    2 = Want { position, segment, offset },
    3 = Piece { position, segment, offset, piece },
    4 = Has { position },
    5 = Repair(message),
});

codec_enum!(RepairMessage {
    1 = Ask { request, segment, digest },
    2 = Offer { request, list },
    3 = Want { request, segment, offset },
    4 = Piece { request, segment, offset, piece },
    5 = Unavailable { request },
    6 = Suspect { segment },
});

macro_rules! ids {
    ($($name:ident),*) => { codec_struct! { $($name { 0 })* } };
}

ids!(
    ConversationId,
    DeviceId,
    GroupId,
    InboxKey,
    MsgId,
    NodeId,
    ShardId,
    UserId
);

codec_struct! {
    SessionId { node, start, number }
    SessionCount { sessions, since_unix_ms }
    Origin { session, req }
    Reattach { first, acked, gap, units }
    Resume { inbox_seq, marks_version, generation }
    Attached {
        attachment, first, inbox_head, marks_version, generation, resumed, limits, allowance, shard,
    }
    Allowance { device_units, wait_ms, new_inbox_wait_ms }
    Refusal { code, message, retry_after_ms }
    OutboxApplied { incarnation, number, previous }
    OutboxItem { deliver, body }
    Limits {
        frame_bytes, content_bytes, sends_per_second, sends_burst, presence_subscriptions,
        group_members, devices, mentions, history_page, in_flight, event_credits, bulk_credits,
    }
}

codec_enum!(ToSession {
    1 = Attached(attached),
    2 = Answer { req, body },
    3 = Sent { req, sent, members, inboxes },
    4 = Refused { req, refusal },
    5 = Events(events),
    6 = Signal(body),
    7 = Receipts(receipts),
    8 = Wait { what, ms },
    9 = SpentBefore { units },
    10 = ReceiptsUnsubscribed(group),
    11 = Replaced,
    12 = Close(refusal),
    13 = NotLed(shard),
    14 = Led(shard),
    140 = Part { req, shard, part, epoch },
    141 = TokensNotBefore(unix_ms),
    196 = Audio(audio),
    197 = AudioDropped,
    160 = Service(reply),
    230 = Restriction(news),
    242 = Verdict { req, verdict },
});

codec_enum!(Restriction {
    1 = Blocks { blocked, blockers },
    2 = Block { other, is_blocked, is_blocker },
    3 = GroupLimit,
    4 = Mute(sanction),
    5 = Level(level),
});

codec_enum!(Resumed {
    1 = Fresh,
    2 = From(from_seq),
    3 = Gap { oldest, head },
});

codec_enum!(Wait {
    1 = User,
    2 = NewInboxes,
    3 = Overload,
});

codec_enum!(ShardPayload {
    1 = Outbox(items),
    2 = OutboxApplied(applied),
    3 = Marks(marks),
    4 = MarksApplied(marks),
    5 = Watch { watcher, users },
    6 = WatchAlso { watcher, user },
    7 = Presences { watcher, presences },
    8 = Typing { sender, conversation, to, on },
    13 = Signal(signal),
    14 = SignalTo(signal, users),
    9 = Settings(settings),
    10 = FlushWanted,
    214 = AfterCut(number, payload),
    100 = Placed(placement),
    101 = Rebuild(replica),
    140 = ChannelHead(head),
    141 = ChannelHeadsWanted(known),
    142 = HeadsChecksum(checksum),
    143 = HeadsDiffer(checksum),
    11 = WatchesChecksum(checksum),
    12 = WatchesDiffer,
    150 = SplitOrder(order),
    151 = SplitReport(report),
    152 = ReplicaReady { attempt, replica },
    153 = ReplicaCapacity(capacity),
    154 = SplitThrottle,
    160 = Size(report),
    161 = Share(report, bytes),
});

codec_enum!(Encoding {
    1 = Proto,
    2 = Json,
});

codec_protobuf!(
    Account,
    Send,
    GroupOp,
    Operation,
    command::blocks::Block,
    command::threads::ThreadMark,
    Deliver,
    RemoteMark,
    Settings,
    Placement,
    SplitOrder,
    SplitReport,
    Capacity,
    SizeReport,
    frame::Sent,
    frame::Receipt,
    frame::Presence,
);

/// The epoch is not among the fields: see [`IN_EPOCH`].
impl Codec for ToShard {
    fn put(&self, out: &mut BytesMut) {
        self.shard.put(out);
        self.request.put(out);
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        Some(Self {
            shard: Codec::take(from)?,
            epoch: 1,
            request: Codec::take(from)?,
        })
    }
}

/// The epoch is not among the fields: see [`IN_EPOCH`].
impl Codec for ShardMessage {
    fn put(&self, out: &mut BytesMut) {
        (self.from, self.to).put(out);
        self.payload.put(out);
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        Some(Self {
            from: Codec::take(from)?,
            to: Codec::take(from)?,
            epoch: 1,
            payload: Codec::take(from)?,
        })
    }
}

/// The last field of its frame. It is empty at the initial level, and omits the number of level 3.
impl Codec for ShardState {
    fn put(&self, out: &mut BytesMut) {
        if self.level >= Level(3) {
            self.highest_id.put(out);
        }
        if self.level > Level(3) {
            self.level.0.put(out);
        }
        if self.level.has(Feature::LostCursors) {
            self.inbox_bound.put(out);
        }
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        if from.is_empty() {
            return Some(Self::default());
        }
        let highest_id = MsgId::take(from)?;
        let level = Level(if from.is_empty() { 3 } else { u32::take(from)? });
        let mut state = Self::new(level, highest_id, MsgId(0));
        if level.has(Feature::LostCursors) {
            state.inbox_bound = MsgId::take(from)?;
        }
        Some(state)
    }
}

/// The last field of its frame. It is empty for epoch 1, and a higher one answers only a request of protocol 9.
impl Codec for PartEpoch {
    fn put(&self, out: &mut BytesMut) {
        if self.0 > 1 {
            self.0.put(out);
        }
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        if from.is_empty() {
            return Some(Self(1));
        }
        u32::take(from).filter(|it| *it > 1).map(Self)
    }
}

impl Codec for Code {
    fn put(&self, out: &mut BytesMut) {
        self.number().put(out);
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        Self::from_number(u32::from(u16::take(from)?))
    }
}

/// Encoded as a client frame that has only a body.
impl Codec for frame::Body {
    fn put(&self, out: &mut BytesMut) {
        put_length(self.encoded_len(), out);
        self.encode(out);
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        frame::Frame::decode(Bytes::take(from)?).ok()?.body
    }
}

/// The header is encoded as in an inbox row.
impl Codec for Event {
    fn put(&self, out: &mut BytesMut) {
        self.inbox_seq.put(out);
        put_length(self.header.encoded_len(), out);
        self.header.encode_to(out);
        let body = &self.body;
        (body.scheme, body.flags).put(out);
        out.extend_from_slice(&body.salt);
        out.extend_from_slice(&body.commitment);
        body.content.put(out);
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        let inbox_seq = u64::take(from)?;
        let header = Header::decode(&<Bytes as Codec>::take(from)?).ok()?;
        let (scheme, flags) = Codec::take(from)?;
        let body = chat_proto::body::Body {
            scheme,
            flags,
            salt: Codec::take(from)?,
            commitment: Codec::take(from)?,
            content: <Bytes as Codec>::take(from)?,
        };
        Some(Self {
            inbox_seq,
            header,
            body,
        })
    }
}

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn put(&self, out: &mut BytesMut) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        Some((A::take(from)?, B::take(from)?))
    }
}

impl<const N: usize> Codec for [u8; N] {
    fn put(&self, out: &mut BytesMut) {
        out.extend_from_slice(self);
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        (from.len() >= N).then(|| {
            let bytes = from.split_to(N);
            bytes[..].try_into().expect("it was cut to this length")
        })
    }
}

/// An Attach is the last field of its frame. The token's time of issue and the device's name follow
/// the fields of protocol 6, and take no bytes if both are absent. The same holds for the token's digest and the highest id.
impl Codec for Attach {
    fn put(&self, out: &mut BytesMut) {
        self.session.put(out);
        self.identity.app.put(out);
        self.identity.name.put(out);
        (self.identity.user, self.identity.device).put(out);
        (self.identity.expires_ms, self.device).put(out);
        (self.resume, self.encoding).put(out);
        (self.event_credits, self.foreground).put(out);
        (self.attachment, self.hello_s).put(out);
        self.reattach.put(out);
        if self.feature().is_some() {
            self.identity.issued_ms.put(out);
            self.device_name.put(out);
        }
        if self.identity.token_digest != 0 || self.highest_id.0 != 0 {
            (self.identity.token_digest, self.highest_id).put(out);
        }
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        let mut attach = Self {
            session: Codec::take(from)?,
            identity: Identity {
                app: Codec::take(from)?,
                name: Codec::take(from)?,
                user: Codec::take(from)?,
                device: Codec::take(from)?,
                expires_ms: Codec::take(from)?,
                issued_ms: None,
                token_digest: 0,
                key_digest: 0,
            },
            device: Codec::take(from)?,
            resume: Codec::take(from)?,
            highest_id: MsgId(0),
            encoding: Codec::take(from)?,
            event_credits: Codec::take(from)?,
            foreground: Codec::take(from)?,
            attachment: Codec::take(from)?,
            hello_s: Codec::take(from)?,
            reattach: Codec::take(from)?,
            device_name: String::new(),
        };
        if !from.is_empty() {
            (attach.identity.issued_ms, attach.device_name) = Codec::take(from)?;
        }
        if !from.is_empty() {
            (attach.identity.token_digest, attach.highest_id) =
                Codec::take(from).filter(|it| *it != (0, MsgId(0)))?;
        }
        Some(attach)
    }
}
