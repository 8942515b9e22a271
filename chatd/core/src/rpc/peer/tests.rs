//! Tests the encoding and decoding of messages between nodes.

#![expect(clippy::disallowed_methods, reason = "the tests make up events")]

use std::cmp::Ordering::{Equal, Greater, Less};

use chat_proto::{
    body::{self, SCHEME_MESSAGE},
    codec::Encoding,
    error::{Code, Refusal},
    event::{Event, Header, Kind},
    frame,
    ids::{ConversationId, DeviceId, GroupId, MsgId, ReplicaId, UserId},
    limits::Limits,
};
use proptest::prelude::*;

use super::*;
use crate::access::visible::VisibleEvents;
use crate::replication::replica::Replica;
use crate::replication::store::memory::MemoryStore;
use crate::replication::topology::placement::{PlacedReplica, Placement};
use crate::rpc::between_shards::{OutboxApplied, OutboxItem};
use crate::rpc::page::HistoryFrom;
use crate::rpc::request::{GroupRead, Read, Request};
use crate::rpc::session::{
    Allowance, Attach, Attached, Identity, Origin, Reattach, Resume, Resumed, ShardState, Wait,
};
use crate::runtime::fixtures::simulated::nth;
use crate::schema::command::blocks::Block;
use crate::schema::command::marks::RemoteMark;
use crate::schema::command::messages::Send;
use crate::schema::command::operations::Operation;
use crate::schema::command::outbox::Deliver;
use crate::schema::rows::action::Action;
use crate::schema::settings::Settings;

fn attach(resume: Option<Resume>) -> Request {
    let (session, user, device) = (nth(7), UserId(8), DeviceId(9));
    let identity = Identity {
        app: "default".into(),
        name: "ann".into(),
        user,
        device: Some(device),
        expires_ms: u64::MAX,
        issued_ms: None,
        token_digest: 0,
        key_digest: 0,
    };
    Request::Attach(Box::new(Attach {
        session,
        identity,
        device,
        resume,
        encoding: Encoding::Json,
        event_credits: 512,
        foreground: true,
        attachment: 2,
        hello_s: 0,
        highest_id: MsgId(0),
        device_name: String::new(),
        reattach: Some(Reattach {
            first: 3,
            acked: 4,
            gap: 2,
            units: -5,
        }),
    }))
}

fn requests() -> Vec<Request> {
    let (session, user, device) = (nth(7), UserId(8), DeviceId(9));
    let origin = Origin { session, req: 10 };
    let conversation = ConversationId(11);
    let cursor = Bytes::from_static(b"cursor");
    let read = |read| Request::Read { origin, user, read };
    let of_group = |read| Request::ReadGroup {
        origin,
        user,
        app: "default".into(),
        group: GroupId(1 << 63 | 5),
        read,
    };
    let history = |from| {
        read(Read::History {
            conversation,
            from,
            limit: 50,
        })
    };
    let send = Send {
        app: "default".into(),
        to_name: Some("bob".into()),
        ..Send::default()
    };
    vec![
        attach(None),
        attach(Some(Resume {
            inbox_seq: 1,
            marks_version: 2,
            generation: 3,
        })),
        Request::Detach { session, user },
        Request::Send {
            origin,
            send: Box::new(send),
            body: Bytes::from_static(b"sealed"),
        },
        Request::GroupOp {
            origin,
            op: Box::default(),
            body: Bytes::new(),
        },
        Request::Ack {
            session,
            user,
            inbox_seq: 12,
        },
        Request::Mark {
            session,
            user,
            conversation,
            seen: MsgId(-13),
        },
        Request::Credit {
            session,
            user,
            events: 14,
        },
        history(HistoryFrom::Before(MsgId(0))),
        history(HistoryFrom::After(MsgId(15))),
        read(Read::Conversations {
            cursor: cursor.clone(),
            limit: 0,
        }),
        of_group(GroupRead::State),
        of_group(GroupRead::Members {
            cursor: cursor.clone(),
            limit: 1,
        }),
        of_group(GroupRead::Marks {
            follow: true,
            cursor,
            limit: 2,
        }),
        Request::PresenceSubscribe {
            origin,
            user,
            users: vec![UserId(1), UserId(2)],
        },
        Request::Spent {
            session,
            user,
            device,
            units: -16,
            inboxes: 17,
        },
        Request::Typing {
            session,
            user,
            conversation,
            on: false,
        },
    ]
}

fn event() -> Event {
    let header = Header {
        kind: Kind::Own,
        flags: 0,
        msg_id: MsgId(18),
        conversation: ConversationId(19),
        sender: UserId(20),
        group_seq: 21,
        sender_name: "ann".into(),
    };
    let stored = body::seal(SCHEME_MESSAGE, [3; 16], b"content");
    Event::from_row(22, &header.encode(), &stored).unwrap()
}

fn to_sessions() -> Vec<ToSession> {
    let refusal = Refusal {
        retry_after_ms: Some(1),
        ..Refusal::new(Code::Overloaded, "wait")
    };
    let attached = |resumed| {
        ToSession::Attached(Attached {
            shard: ShardState::default(),
            attachment: 17,
            first: 18,
            inbox_head: 1,
            marks_version: 2,
            generation: 3,
            resumed,
            limits: Limits::default(),
            allowance: Allowance {
                device_units: -4,
                wait_ms: 5,
                new_inbox_wait_ms: 6,
            },
        })
    };
    let receipt = frame::Receipt {
        user: 7,
        ..frame::Receipt::default()
    };
    let wait = |what| ToSession::Wait { what, ms: 8 };
    vec![
        attached(Resumed::Fresh),
        attached(Resumed::From(9)),
        attached(Resumed::Gap {
            oldest: 10,
            head: 11,
        }),
        ToSession::Answer {
            req: 12,
            body: frame::Body::Done(frame::Done {}),
        },
        ToSession::Sent {
            req: 13,
            sent: frame::Sent::default(),
            members: 14,
            inboxes: 15,
        },
        ToSession::Refused {
            req: 16,
            refusal: refusal.clone(),
        },
        ToSession::Events(VisibleEvents::unchecked(vec![event(), event()])),
        ToSession::Signal(frame::Body::Receipt(receipt)),
        ToSession::Receipts(vec![receipt; 3]),
        wait(Wait::User),
        wait(Wait::NewInboxes),
        wait(Wait::Overload),
        ToSession::SpentBefore { units: -17 },
        ToSession::ReceiptsUnsubscribed(GroupId(1 << 63)),
        ToSession::NotLed(ShardId(19)),
        ToSession::Replaced,
        ToSession::Close(refusal),
    ]
}

fn payloads() -> Vec<ShardPayload> {
    let (watcher, user) = (nth(1), UserId(2));
    let mark = RemoteMark::default();
    let applied = OutboxApplied {
        incarnation: 3,
        number: 4,
        previous: Some(5),
    };
    let item = OutboxItem {
        deliver: Deliver::default(),
        body: Bytes::from_static(b"body"),
    };
    vec![
        ShardPayload::Outbox(vec![item; 2]),
        ShardPayload::OutboxApplied(applied),
        ShardPayload::Marks(vec![mark.clone()]),
        ShardPayload::MarksApplied(vec![mark]),
        ShardPayload::Watch {
            watcher,
            users: vec![user],
        },
        ShardPayload::WatchAlso { watcher, user },
        ShardPayload::Presences {
            watcher,
            presences: vec![frame::Presence::default()],
        },
        ShardPayload::Typing {
            sender: user,
            conversation: ConversationId(6),
            to: None,
            on: true,
        },
        ShardPayload::Settings(Settings::default()),
        ShardPayload::FlushWanted,
    ]
}

/// What a leader and those who vote for it say, with entries among them.
fn replicas() -> Vec<PeerMessage> {
    let ids = [1, 2, 3].map(ReplicaId);
    let replica = |id| {
        let store = MemoryStore::with_voters(&ids);
        Replica::new(ShardId(1), id, store, 7).unwrap()
    };
    let mut members = ids.map(replica);
    let (mut sent, mut waiting) = (Vec::new(), Vec::new());
    members[0].campaign().unwrap();
    for _ in 0..20 {
        for member in &mut members {
            while let Some(taken) = member.take() {
                waiting.extend(taken.messages);
                if let Some(persist) = taken.persist {
                    member.persisted(persist.ready);
                }
            }
        }
        members[0].propose(Bytes::from_static(b"commands"));
        members[0].tick();
        for message in waiting.drain(..) {
            sent.push(message.clone());
            let to = usize::try_from(message.to().0 - 1).unwrap();
            members[to].step(message).unwrap();
        }
    }
    assert!(sent.iter().any(|message| message.payloads().count() > 0));
    sent
}

fn all() -> Vec<ToNode> {
    let shard = ShardId(3);
    let requests = requests().into_iter();
    let requests = requests.map(|request| {
        ToNode::Request(ToShard {
            shard,
            epoch: 1,
            request,
        })
    });
    let sessions = to_sessions().into_iter();
    let sessions = sessions.map(|message| ToNode::Session(nth(5), message));
    let (from, to) = (shard, ShardId(4));
    let payload = payloads().into_iter();
    let payload = payload.map(|payload| {
        ToNode::Shard(Box::new(ShardMessage {
            from,
            to,
            epoch: 1,
            payload,
        }))
    });
    let replicas = replicas().into_iter();
    let replicas = replicas.map(|message| ToNode::Replica(shard, Box::new(message)));
    let rest = payload.chain(replicas).chain([ToNode::Leads(shard, 6)]);
    requests.chain(sessions).chain(rest).collect()
}

#[test]
fn messages_arrive_unchanged_however_the_stream_is_split() {
    let mut sent = BytesMut::new();
    all().iter().for_each(|message| message.encode(&mut sent));
    for part in [1, 7, 1_000, sent.len()] {
        let (mut arrived, mut heard) = (BytesMut::new(), Vec::new());
        for bytes in sent.chunks(part) {
            arrived.extend_from_slice(bytes);
            while let Some(message) = ToNode::decode(&mut arrived).unwrap() {
                heard.push(message);
            }
        }
        assert_eq!(heard, all());
    }
}

#[test]
fn an_epoch_above_the_first_arrives_and_needs_protocol_9() {
    for mut message in all() {
        match &mut message {
            ToNode::Request(to) => to.epoch = 3,
            ToNode::Shard(it) => it.epoch = 3,
            _ => continue,
        }
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes);
        assert_eq!(message.protocol(), 9);
        assert_eq!(ToNode::decode(&mut bytes), Ok(Some(message)));
    }
}

/// A small message in a mailbox must not pin the link's 256 KiB receive buffer.
#[test]
fn a_queued_frame_does_not_retain_the_whole_read_buffer() {
    const READ: usize = 256 * 1024;
    let mut arrived = BytesMut::with_capacity(READ);
    all()
        .iter()
        .for_each(|message| message.encode(&mut arrived));
    let mut waiting = Vec::new();
    while let Some(message) = ToNode::decode(&mut arrived).unwrap() {
        waiting.push(message);
    }
    assert!(!waiting.is_empty() && arrived.try_reclaim(READ));
}

#[test]
fn a_form_keeps_its_bytes() {
    let (session, user) = (
        SessionId {
            node: NodeId(2),
            start: 3,
            number: 4,
        },
        UserId(5),
    );
    let request = Request::Detach { session, user };
    let mut bytes = BytesMut::new();
    let shard = ShardId(1);
    ToNode::Request(ToShard {
        shard,
        epoch: 1,
        request,
    })
    .encode(&mut bytes);
    let expected = "1c000000 03 0100 02 0200000000000000 03000000 04000000 0500000000000000";
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, expected.replace(' ', ""));
}

proptest! {
    /// Malformed bytes from a peer cost only the link.
    #[test]
    fn what_is_no_frame_is_told(at in 0..10_000_usize, byte: u8, cut in 0..10_000_usize) {
        let all = all();
        let mut bytes = BytesMut::new();
        all[at % all.len()].encode(&mut bytes);
        let place = 4 + at % (bytes.len() - 4);
        bytes[place] = byte;
        bytes.truncate(bytes.len() - cut % 2 * (cut % bytes.len()));
        drop(ToNode::decode(&mut bytes));
    }
}

#[test]
fn operations_and_blocks_need_protocol_7_and_survive_encoding() {
    let origin = Origin {
        session: nth(1),
        req: 2,
    };
    let action = Action {
        target: 3,
        emoji: "x".into(),
        ..Action::default()
    };
    let op = Box::new(Operation {
        action,
        ..Operation::default()
    });
    let block = Block {
        other: 4,
        ..Block::default()
    };
    let read = Read::Blocked {
        cursor: "cursor".into(),
        limit: 5,
    };
    for request in [
        Request::Operation {
            origin,
            op,
            body: "body".into(),
        },
        Request::Read {
            origin,
            user: UserId(6),
            read: Read::Ranked { limit: 5 },
        },
        Request::Block { origin, block },
        Request::Read {
            origin,
            user: UserId(6),
            read,
        },
    ] {
        let message = ToNode::Request(ToShard {
            shard: ShardId(3),
            epoch: 1,
            request,
        });
        assert_eq!(message.protocol(), 7);
        let mut encoded = BytesMut::new();
        message.encode(&mut encoded);
        assert_eq!(ToNode::decode(&mut encoded), Ok(Some(message)));
    }
}

#[test]
fn repair_messages_need_protocol_7_and_survive_encoding() {
    let (request, segment, offset) = (1, 2, 3);
    let bytes = Bytes::from_static(b"bytes");
    for message in [
        RepairMessage::Ask {
            request,
            segment,
            digest: [4; 16],
        },
        RepairMessage::Offer {
            request,
            list: bytes.clone(),
        },
        RepairMessage::Want {
            request,
            segment,
            offset,
        },
        RepairMessage::Piece {
            request,
            segment,
            offset,
            piece: bytes,
        },
        RepairMessage::Unavailable { request },
        RepairMessage::Suspect { segment },
    ] {
        let message = ToNode::Segments(ShardId(3), Segments::Repair(message));
        assert_eq!(message.protocol(), 7);
        let mut encoded = BytesMut::new();
        message.encode(&mut encoded);
        assert_eq!(ToNode::decode(&mut encoded), Ok(Some(message)));
    }
}

#[test]
fn reports_and_rebuild_requests_need_protocol_7_and_survive_encoding() {
    let placement = Placement {
        revision: 3,
        learners: vec![PlacedReplica {
            replica: 5,
            node: 6,
        }],
        ..Default::default()
    };
    let after_cut = ShardPayload::AfterCut(9, Box::new(ShardPayload::Marks(Vec::new())));
    for payload in [
        ShardPayload::Placed(placement),
        ShardPayload::Rebuild(5),
        after_cut,
    ] {
        let (from, to) = (ShardId(1), ShardId(0));
        let message = ToNode::Shard(Box::new(ShardMessage {
            from,
            to,
            epoch: 1,
            payload,
        }));
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes);
        assert_eq!(message.protocol(), 7);
        assert_eq!(ToNode::decode(&mut bytes), Ok(Some(message)));
    }
}

#[test]
fn an_attach_with_a_time_of_issue_or_a_device_name_needs_protocol_7_unless_it_is_stripped() {
    let to_node = |request| {
        let shard = ShardId(3);
        ToNode::Request(ToShard {
            shard,
            epoch: 1,
            request,
        })
    };
    for (issued_ms, name) in [(Some(5), ""), (None, "phone")] {
        let mut request = attach(None);
        if let Request::Attach(attach) = &mut request {
            (attach.identity.issued_ms, attach.device_name) = (issued_ms, name.into());
        }
        let (message, mut encoded) = (to_node(request.clone()), BytesMut::new());
        message.encode(&mut encoded);
        assert_eq!(message.protocol(), 7);
        assert_eq!(ToNode::decode(&mut encoded), Ok(Some(message)));
        request.strip_for_protocol_6();
        assert_eq!(request, attach(None));
        assert_eq!(to_node(request).protocol(), 6);
    }
}

#[test]
fn the_digest_of_a_token_and_the_recipients_of_a_signal_need_protocol_11() {
    let (mut request, shard, epoch) = (attach(None), ShardId(3), 1);
    if let Request::Attach(attach) = &mut request {
        (attach.identity.token_digest, attach.highest_id) = (5, MsgId(6));
    }
    let signal = ShardMessage {
        from: shard,
        to: shard,
        epoch,
        payload: ShardPayload::SignalTo(frame::Signal::default(), vec![UserId(8)]),
    };
    let attach = ToShard {
        shard,
        epoch,
        request,
    };
    for message in [ToNode::Request(attach), ToNode::Shard(Box::new(signal))] {
        let mut encoded = BytesMut::new();
        message.encode(&mut encoded);
        assert_eq!(message.protocol(), 11);
        assert_eq!(ToNode::decode(&mut encoded), Ok(Some(message)));
    }
}

#[test]
fn an_encrypted_message_needs_protocol_7() {
    for (epoch, protocol) in [(None, 6), (Some(0), 7)] {
        let request = Request::Send {
            origin: Origin {
                session: nth(1),
                req: 2,
            },
            send: Box::new(Send {
                epoch,
                ..Default::default()
            }),
            body: Bytes::new(),
        };
        let shard = ShardId(3);
        assert_eq!(
            ToNode::Request(ToShard {
                shard,
                epoch: 1,
                request
            })
            .protocol(),
            protocol
        );
    }
}

/// A node at level 3 refuses a frame with more bytes than it knows.
#[test]
fn the_state_of_a_shard_names_only_levels_above_3() {
    let mut id = BytesMut::new();
    MsgId(9).put(&mut id);
    for (level, expected) in [(0, Less), (3, Equal), (4, Greater), (7, Greater)] {
        let (state, mut encoded) = (
            ShardState::new(Level(level), MsgId(9), MsgId(8)),
            BytesMut::new(),
        );
        state.put(&mut encoded);
        assert_eq!(encoded.cmp(&id), expected, "level {level}");
        assert_eq!(ShardState::take(&mut encoded.freeze()), Some(state));
    }
}
