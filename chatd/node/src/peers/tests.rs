use bytes::{BufMut as _, BytesMut};
use chat_proto::{
    codec::Encoding,
    ids::{ConversationId, DeviceId, MsgId, UserId},
};
use chatd_core::replication::topology::registry::RegisteredNode;
use chatd_core::rpc::between_shards::{ShardMessage, ShardPayload};
use chatd_core::rpc::request::{Read, Request};
use chatd_core::rpc::session::{Attach, Identity, Origin};
use chatd_core::runtime::ToHost;

use super::{inbound::MAX_OFFERED, *};
use crate::message::ToWorker;

mod classes;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);
const SHARD: ShardId = ShardId(4);

fn session(node: NodeId) -> SessionId {
    SessionId {
        node,
        start: 1,
        number: 1,
    }
}

fn detach(node: NodeId) -> ToShard {
    ToShard {
        shard: SHARD,
        epoch: 1,
        request: Request::Detach {
            session: session(node),
            user: UserId(1),
        },
    }
}

pub(crate) fn read(node: NodeId, req: u32) -> ToShard {
    let request = Request::Read {
        origin: Origin {
            session: session(node),
            req,
        },
        user: UserId(1),
        read: Read::Conversations {
            cursor: bytes::Bytes::new(),
            limit: 1,
        },
    };
    ToShard {
        shard: SHARD,
        epoch: 1,
        request,
    }
}

/// With a link to both others.
fn connected() -> (Peers, [Connection; 4]) {
    let peers = Peers::new(A, [B, C]);
    let all = [(B, Way::Out), (B, Way::In), (C, Way::Out), (C, Way::In)];
    let connections = all.map(|(node, way)| peers.begins(node, way));
    (peers, connections)
}

fn written(peers: &Peers, connection: Connection) -> Option<Vec<ToNode>> {
    let context = Context::from_waker(Waker::noop());
    let mut all = Vec::new();
    let (mut incoming, mut bytes) = (Incoming::default(), BytesMut::new());
    while let Poll::Ready(frame) = peers.poll_write(connection, &context) {
        bytes.put(frame?);
        while let Some(message) = incoming.decode(&mut bytes).unwrap() {
            all.push(message);
        }
    }
    Some(all)
}

#[test]
fn a_link_announces_leaders_once_both_directions_are_connected() {
    let peers = Peers::new(A, [B]);
    peers.led_here(SHARD, Some(7));
    let out = peers.begins(B, Way::Out);
    assert!(!peers.send_to_node(B, &ToNode::Heartbeat(1, 2)));
    let _in = peers.begins(B, Way::In);
    assert_eq!(written(&peers, out).unwrap(), [ToNode::Leads(SHARD, 7)]);
    assert!(peers.send_to_node(B, &ToNode::Heartbeat(1, 2)));
    assert_eq!(written(&peers, out).unwrap(), [ToNode::Heartbeat(1, 2)]);
}

/// The welcome was still on its way here: no link broke, so nobody asked again.
#[test]
fn an_answer_is_not_dropped_while_a_link_is_half_open() {
    let peers = Peers::new(A, [B]);
    let answer = |shard| ToNode::Session(session(B), ToSession::NotLed(ShardId(shard)));
    assert!(!peers.send_to_node(B, &answer(1)));
    let first = peers.begins(B, Way::In);
    assert!(peers.send_to_node(B, &answer(2)));
    assert!(!peers.ended(first));
    let _second = peers.begins(B, Way::In);
    assert!(peers.send_to_node(B, &answer(3)));
    let out = peers.begins(B, Way::Out);
    assert_eq!(written(&peers, out).unwrap(), [answer(3)]);
}

/// An answer had no way back while one way was down, and who had asked waited for it for ever.
#[test]
fn a_link_breaks_with_either_of_its_ways_and_takes_the_other_along() {
    for ends in [0, 1] {
        let (peers, connections) = connected();
        let asked = InFlightRequests::default();
        peers.led(SHARD, 1, B);
        assert!(matches!(peers.forward(&asked, read(A, 1)), Forwarded::Sent));
        assert!(peers.ended(connections[ends]));
        assert_eq!(asked.lost(B), [SHARD]);
        assert_eq!(asked.lost(C), []);
        assert!(peers.is_over(connections[0]) && peers.is_over(connections[1]));
        assert_eq!(written(&peers, connections[0]), None);
        assert!(!peers.ended(connections[1 - ends]), "it is told once");
        let again = peers.forward(&asked, read(A, 2));
        assert!(matches!(again, Forwarded::NoLeader(B, SHARD)));
        assert!(!peers.is_over(connections[2]));
    }
}

/// Its end was said to the node that had led its shard before, and to nobody else: here it was there
/// for ever.
#[test]
fn a_session_ends_at_every_node_that_has_led_its_shard() {
    let (peers, [to_b, ..]) = connected();
    let asked = InFlightRequests::default();
    peers.led(SHARD, 1, B);
    drop(peers.forward(&asked, read(A, 1)));
    peers.led_here(SHARD, Some(2));
    drop(written(&peers, to_b));
    let Forwarded::Local(to) = peers.forward(&asked, detach(A)) else {
        panic!("it has something here, too");
    };
    assert_eq!(written(&peers, to_b).unwrap(), [ToNode::Request(to)]);
}

/// The table of leaders changed, and nobody told whoever had asked the old one: a leader that
/// vanished without a word left its sessions deaf.
#[test]
fn sessions_hear_where_a_shard_is_led_now() {
    let (peers, _) = connected();
    let (at_b, waits, elsewhere) = (
        InFlightRequests::default(),
        InFlightRequests::default(),
        InFlightRequests::default(),
    );
    peers.led(SHARD, 1, B);
    drop(peers.forward(&at_b, read(A, 1)));
    let not_led = ToSession::NotLed(SHARD);
    // B leads no more, and nobody else does yet.
    assert_eq!(peers.told(&waits, B, not_led.clone()), not_led);
    let context = Context::from_waker(Waker::noop());
    assert!(peers.poll_moved(&context).is_ready());
    assert!(peers.poll_moved(&context).is_pending());
    peers.led(SHARD, 2, C);
    let Poll::Ready(moved) = peers.poll_moved(&context) else {
        panic!("it has moved");
    };
    for asked in [&at_b, &waits] {
        assert_eq!(asked.moved(&peers, &moved), [SHARD]);
        drop(peers.forward(asked, read(A, 2)));
        assert_eq!(asked.moved(&peers, &moved), [], "it has asked there");
    }
    assert_eq!(elsewhere.moved(&peers, &moved), []);
    // Who hears it late hears at once where to go on.
    let late = peers.told(&elsewhere, B, not_led);
    assert_eq!(late, ToSession::Led(SHARD));
    peers.led(SHARD, 1, B);
    assert_eq!(peers.leader_elsewhere(SHARD), Some(C), "an older term");
}

/// Its leader had fallen silent. It asked the next one something before it was told of the move, and then was told
/// nothing: it was attached nowhere, and what it had asked before had no answer.
#[test]
fn a_session_that_asks_right_after_a_leader_change_learns_of_it() {
    for next in [C, A] {
        let (peers, [to_b, ..]) = connected();
        let asked = InFlightRequests::default();
        peers.led(SHARD, 1, B);
        drop(peers.forward(&asked, read(A, 1)));
        peers.led(SHARD, 2, next);
        let at_once = matches!(peers.forward(&asked, read(A, 2)), Forwarded::NoLeader(..));
        let moved = asked.moved(&peers, &[SHARD].into());
        assert!(peers.ended(to_b));
        assert!(at_once || moved == [SHARD] || asked.lost(B) == [SHARD]);
        let again = peers.forward(&asked, read(A, 1));
        assert!(matches!(again, Forwarded::Sent | Forwarded::Local(_)));
    }
}

/// A fake node that accepts a set number of requests.
#[derive(Default)]
struct Node {
    room: usize,
    heard: Vec<ToHost>,
}

impl LocalDispatcher for Node {
    fn submit(&mut self, to: ToShard) -> Result<(), ToShard> {
        if self.room == 0 {
            return Err(to);
        }
        self.room -= 1;
        self.heard.push(ToHost::Session(to));
        Ok(())
    }

    fn tell(&mut self, _: ShardId, _: ToWorker) {}

    fn tell_worker(&mut self, _: usize, event: ToHost) -> bool {
        let takes = self.room > 0;
        if takes {
            self.room -= 1;
            self.heard.push(event);
        }
        takes
    }

    fn tell_session(&mut self, _: NodeId, _: SessionId, _: ToSession) {}
}

#[test]
fn what_a_full_queue_gives_back_is_answered_or_offered_again() {
    let (peers, [to_b, ..]) = connected();
    let (mut inbound, mut here) = (InboundStream::new(B), Node::default());
    inbound.take(&peers, &mut here, ToNode::Request(read(B, 9)));
    let answers = written(&peers, to_b).unwrap();
    let [ToNode::Session(to, ToSession::Refused { req: 9, refusal })] = &answers[..] else {
        panic!("{answers:?}");
    };
    assert!(*to == session(B) && refusal.code.retryable());
    inbound.take(&peers, &mut here, ToNode::Request(detach(B)));
    assert!(inbound.offer(&mut here) && !inbound.is_full());
    here.room = 1;
    assert!(!inbound.offer(&mut here));
    assert!(matches!(&here.heard[..], [ToHost::Session(to)] if *to == detach(B)));
}

/// Re-reading costs little, and each read mark that a busy shard had not taken waited alone: one user's ended the
/// link to his node.
#[test]
fn marks_and_credits_that_wait_are_merged() {
    let (peers, _) = connected();
    let (mut inbound, mut here) = (InboundStream::new(B), Node::default());
    let (session, user, conversation) = (session(B), UserId(1), ConversationId(7));
    let to = |request| ToShard {
        shard: SHARD,
        epoch: 1,
        request,
    };
    let mark = |seen| {
        to(Request::Mark {
            session,
            user,
            conversation,
            seen: MsgId(seen),
        })
    };
    let credit = |events| {
        to(Request::Credit {
            session,
            user,
            events,
        })
    };
    let all = 2 * u32::try_from(MAX_OFFERED).unwrap();
    for seen in 1..=all {
        inbound.take(&peers, &mut here, ToNode::Request(mark(seen.into())));
        inbound.take(&peers, &mut here, ToNode::Request(credit(1)));
    }
    assert!(!inbound.is_full());
    // One is taken, and the other one is still there.
    here.room = 1;
    assert!(inbound.offer(&mut here));
    here.room = 9;
    assert!(!inbound.offer(&mut here));
    let last = [credit(all), mark(all.into())];
    let heard = here.heard.iter().map(|event| match event {
        ToHost::Session(to) => to.clone(),
        _ => panic!("nothing else was said"),
    });
    assert!(heard.eq(last));
}

/// Forty new groups of a thousand fill the outboxes to all shards: each message was sent again and again, and
/// what waited for the link ended it.
#[test]
fn messages_that_shards_resend_are_dropped_before_a_link_breaks() {
    let (peers, [to_b, ..]) = connected();
    let long = ToNode::Shard(Box::new(ShardMessage {
        epoch: 1,
        from: SHARD,
        to: SHARD,
        payload: ShardPayload::Watch {
            watcher: session(A),
            users: vec![UserId(1); 500_000],
        },
    }));
    let taken = (0..20).filter(|_| peers.send_to_node(B, &long)).count();
    assert!((4..8).contains(&taken), "{taken}");
    assert!(peers.busy().map(|(node, _)| node).eq([B]));
    assert!(peers.send_to_node(B, &ToNode::Request(detach(B))));
    assert!(written(&peers, to_b).is_some(), "the link has broken");
}

/// Acknowledgements cost next to nothing, and a hundred thousand of one user that a busy shard had not taken
/// ended the link to its node.
#[test]
fn acknowledgements_that_wait_are_one() {
    let (peers, _) = connected();
    let (mut inbound, mut here) = (InboundStream::new(B), Node::default());
    let ack = |inbox_seq| ToShard {
        shard: SHARD,
        epoch: 1,
        request: Request::Ack {
            session: session(B),
            user: UserId(1),
            inbox_seq,
        },
    };
    for inbox_seq in 1..=2 * MAX_OFFERED as u64 {
        inbound.take(&peers, &mut here, ToNode::Request(ack(inbox_seq)));
    }
    assert!(!inbound.is_full());
    here.room = 9;
    assert!(!inbound.offer(&mut here));
    let last = ack(2 * MAX_OFFERED as u64);
    assert!(matches!(&here.heard[..], [ToHost::Session(to)] if *to == last));
}

#[test]
fn every_worker_hears_once_that_a_nodes_sessions_are_gone() {
    let mut here = Node {
        room: 1,
        ..Node::default()
    };
    let mut left = InboundStream::new(B).end(3);
    assert!(!left.tell(&mut here));
    here.room = 9;
    assert!(left.tell(&mut here));
    assert_eq!(here.heard.len(), 3);
    let is_it = |event: &ToHost| matches!(event, ToHost::Left { node: B });
    assert!(here.heard.iter().all(is_it));
}

/// What a replica says, as it stands on a link: its kind, from, to, term, the term and position of an
/// entry, and what is committed; and the entry behind that one, with its term.
pub(crate) fn of_replica(
    shard: ShardId,
    kind: u8,
    numbers: [u64; 6],
    entry: Option<(u64, &[u8])>,
) -> ToNode {
    let mut frame = vec![1];
    frame.extend(shard.0.to_le_bytes());
    frame.push(kind);
    frame.extend(numbers.map(u64::to_le_bytes).concat());
    frame.extend([0; 3 * 8 + 1 + 17 + 4]);
    frame.extend(u32::from(entry.is_some()).to_le_bytes());
    if let Some((term, payload)) = entry {
        frame.extend([numbers[4] + 1, term].map(u64::to_le_bytes).concat());
        frame.push(0);
        frame.extend(u32::try_from(payload.len()).unwrap().to_le_bytes());
        frame.extend(payload);
    }
    let length = u32::try_from(frame.len()).unwrap().to_le_bytes();
    let mut bytes = BytesMut::from(&length[..]);
    bytes.extend(frame);
    ToNode::decode(&mut bytes).unwrap().unwrap()
}

/// A node that came back was told of a leader that was none any more.
#[test]
fn a_former_leader_announces_no_leadership_to_a_new_peer() {
    let peers = Peers::new(A, [B]);
    peers.led_here(SHARD, Some(7));
    peers.led_here(SHARD, None);
    let [out, _] = [Way::Out, Way::In].map(|way| peers.begins(B, way));
    assert_eq!(written(&peers, out).unwrap(), []);
}

/// It led on, and those who had lost it waited for somebody else.
#[test]
fn sessions_hear_that_a_leader_is_there_again() {
    let (peers, [to_b, ..]) = connected();
    let (asked, context) = (
        InFlightRequests::default(),
        Context::from_waker(Waker::noop()),
    );
    peers.led(SHARD, 1, B);
    drop(peers.forward(&asked, read(A, 1)));
    assert!(peers.poll_moved(&context).is_ready() && peers.ended(to_b));
    let not_led = ToSession::NotLed(SHARD);
    assert_eq!(peers.told(&asked, B, not_led.clone()), not_led);
    peers.led(SHARD, 1, B);
    let Poll::Ready(moved) = peers.poll_moved(&context) else {
        panic!("it is there again");
    };
    assert_eq!(asked.moved(&peers, &moved), [SHARD]);
}

/// It was closed as OVERLOADED, while its client had done nothing.
#[test]
fn a_session_that_goes_on_where_the_queue_is_full_comes_again() {
    let (peers, [to_b, ..]) = connected();
    let identity = Identity {
        user: UserId(1),
        ..Identity::of("default", "ann")
    };
    let attach = Attach {
        session: session(B),
        identity,
        device: DeviceId(1),
        resume: None,
        encoding: Encoding::Proto,
        event_credits: 1,
        foreground: true,
        attachment: 1,
        hello_s: 0,
        highest_id: MsgId(0),
        device_name: String::new(),
        reattach: None,
    };
    let request = Request::Attach(Box::new(attach));
    let attach = ToNode::Request(ToShard {
        shard: SHARD,
        epoch: 1,
        request,
    });
    InboundStream::new(B).take(&peers, &mut Node::default(), attach);
    let told = ToNode::Session(session(B), ToSession::NotLed(SHARD));
    assert_eq!(written(&peers, to_b).unwrap(), [told]);
}

/// All clients of a node that stopped went to the same other one, or to one that was not there.
#[test]
fn clients_are_sent_to_all_nodes_that_are_there() {
    let (peers, [to_b, _, to_c, _]) = connected();
    assert_eq!(peers.elsewhere(session(A)), "", "nobody has said where");
    for (node, clients) in [(B, "b:1"), (C, "c:1")] {
        let message = ToNode::ClientsAt(clients.into());
        InboundStream::new(node).take(&peers, &mut Node::default(), message);
    }
    let nodes = |peers: &Peers| {
        let sessions = (0..20).map(|number| SessionId {
            number,
            ..session(A)
        });
        let nodes = sessions.map(|session| peers.elsewhere(session));
        nodes
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect::<Vec<_>>()
    };
    assert_eq!(nodes(&peers), ["b:1", "c:1"]);
    assert!(peers.ended(to_b));
    assert_eq!(nodes(&peers), ["c:1"]);
    assert_eq!(peers.served_elsewhere(session(A)), None);
    peers.note_partitioned(true);
    assert_eq!(peers.served_elsewhere(session(A)).unwrap(), "c:1");
    assert!(peers.ended(to_c));
    assert_eq!(nodes(&peers), [""]);
    assert_ne!(peers.served_elsewhere(session(A)).unwrap(), "");
}

/// Only the first connection was told: after a link had broken once, clients were sent nowhere.
#[test]
fn a_node_says_where_its_clients_reach_it_each_time_a_link_begins() {
    let peers = Peers::new(A, [B]).with_clients_at("a:1".into());
    for _ in 0..2 {
        let [out, _] = [Way::Out, Way::In].map(|way| peers.begins(B, way));
        let message = written(&peers, out).unwrap();
        assert_eq!(message, [ToNode::ClientsAt("a:1".into())]);
        assert!(peers.ended(out));
    }
}

/// It was told to ask the leader that was gone, at once, and told so again, without a pause.
#[test]
fn nobody_is_sent_to_a_leader_that_is_not_there() {
    let (peers, [to_b, ..]) = connected();
    peers.led(SHARD, 1, B);
    assert!(peers.ended(to_b));
    let not_led = ToSession::NotLed(SHARD);
    assert_eq!(
        peers.told(&InFlightRequests::default(), C, not_led.clone()),
        not_led
    );
}

/// A link that had carried enough was taken for a slow one, and broke.
#[test]
fn what_is_written_waits_no_more() {
    let (peers, [to_b, ..]) = connected();
    for _ in 0..10 {
        assert!(peers.send_to_node(B, &ToNode::Heartbeat(1, 2)));
    }
    assert_eq!(written(&peers, to_b).unwrap().len(), 10);
    assert_eq!(lock(&peers.links.load()[&B]).waiting.bytes(), 0);
}

#[test]
fn the_first_message_of_a_pass_is_written_with_the_others() {
    struct Woken(AtomicBool);
    impl std::task::Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let (peers, [to_b, from_b, ..]) = connected();
    let woken = Arc::new(Woken(AtomicBool::new(false)));
    let waker = Waker::from(woken.clone());
    let was_woken = || woken.0.swap(false, Ordering::Relaxed);
    let drain = || {
        while peers
            .poll_write(to_b, &Context::from_waker(&waker))
            .is_ready()
        {}
    };
    let say = |node| assert!(peers.send_to_node(node, &ToNode::Leads(SHARD, 1)));
    drain();
    peers.at_once(|| say(C));
    peers.at_once(|| {
        say(B);
        assert!(!was_woken());
    });
    assert!(was_woken());
    drain();
    peers.at_once(|| assert!(peers.ended(from_b)));
    assert!(was_woken());
}

/// The next one says so once: nobody here would find it again.
#[test]
fn who_hears_of_its_successor_before_it_leads_no_more_keeps_that() {
    let (peers, _) = connected();
    peers.led_here(SHARD, Some(1));
    peers.led(SHARD, 2, B);
    peers.led_here(SHARD, None);
    assert_eq!(peers.leader_elsewhere(SHARD), Some(B));
}

/// Only what was spent names its device.
#[test]
fn what_was_spent_stays_that_of_its_device_while_it_waits_with_other_things() {
    let (peers, _) = connected();
    let (mut inbound, mut here) = (InboundStream::new(B), Node::default());
    let request = Request::Spent {
        session: session(B),
        user: UserId(1),
        device: DeviceId(7),
        units: 100,
        inboxes: 0,
    };
    let spent = ToShard {
        shard: SHARD,
        epoch: 1,
        request,
    };
    for to in [spent.clone(), detach(B)] {
        inbound.take(&peers, &mut here, ToNode::Request(to));
    }
    here.room = 9;
    assert!(!inbound.offer(&mut here));
    assert!(matches!(&here.heard[0], ToHost::Session(to) if *to == spent));
}

#[test]
fn links_follow_the_members_of_the_topology() {
    let topology = |ids: &[u64]| {
        let node = |id: &u64| RegisteredNode {
            node: *id,
            ..Default::default()
        };
        Topology::initial(ids.iter().map(node).collect(), Vec::new())
    };
    let peers = Peers::new(A, []).in_cluster();
    peers.led_here(SHARD, Some(7));
    assert!(peers.is_over(peers.begins(B, Way::In)), "B is no member");

    assert_eq!(peers.follow(&topology(&[1, 2, 3])), []);
    let [to_b, from_b, to_c, _] = [(B, Way::Out), (B, Way::In), (C, Way::Out), (C, Way::In)]
        .map(|(node, way)| peers.begins(node, way));
    assert_eq!(written(&peers, to_b), Some(vec![ToNode::Leads(SHARD, 7)]));

    assert_eq!(peers.follow(&topology(&[1, 3])), [B]);
    assert!(peers.is_over(from_b) && peers.ended(from_b) && !peers.is_over(to_c));
    assert_eq!((written(&peers, to_b), peers.linked()), (None, vec![C, A]));
    assert_eq!(peers.follow(&topology(&[3])), [C], "A was removed");
}

#[test]
fn a_head_for_many_shards_is_sent_in_full_once_on_each_connection() {
    use chat_proto::ids::GroupId;
    use chatd_core::rpc::between_shards::head::ChannelHead;
    let head = |version: u64, shard: u16| {
        let payload = ShardPayload::ChannelHead(ChannelHead {
            group: GroupId(version / 2),
            generation: 1,
            seq: version % 2,
            msg_id: MsgId(9),
            members_seq: shard.into(),
            events: Vec::new(),
        });
        ToNode::Shard(Box::new(ShardMessage {
            epoch: 1,
            from: SHARD,
            to: ShardId(shard),
            payload,
        }))
    };
    let heads = [
        head(1, 1),
        head(1, 2),
        head(2, 1),
        head(2, 2),
        head(2, 3),
        head(3, 3),
        head(1, 3),
    ];
    let [full, short] = [head(1, 1), ToNode::SameHead(SHARD, 1)].map(|message| {
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes);
        bytes.len()
    });
    let peers = Peers::new(A, [B]);
    for (protocol, bytes) in [(8, 7 * full), (9, 4 * full + 3 * short)] {
        let level = peers.level();
        let [out, _] = [Way::Out, Way::In]
            .map(|way| peers.begins_with(B, way, Negotiated { protocol, level }));
        assert!(heads.iter().all(|it| peers.send_to_node(B, it)));
        assert_eq!(peers.queued_bytes(), bytes);
        assert_eq!(written(&peers, out).unwrap(), heads);
        assert!(peers.ended(out));
    }
}
