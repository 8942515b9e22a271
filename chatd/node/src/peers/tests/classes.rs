//! Frames, classes and the budget of a link.

use bytes::{Buf as _, Bytes};
use chat_proto::frame::{Body, ConversationsPage};
use chatd_core::rpc::peer::{NoFrame, Segments};

use super::*;
use crate::peers::{
    budget::{APPEND_BYTES, BUDGET_BYTES, BULK_BYTES, CONTROL_BYTES, REQUEST_BYTES},
    frames::SLICE_BYTES,
};

const LONG: usize = 1024 * 1024;
const NUMBERS: [u64; 6] = [1, 2, 1, 0, 0, 0];

fn filling(bytes: usize) -> Vec<u8> {
    (0..251).cycle().take(bytes).collect()
}

fn append(bytes: usize) -> ToNode {
    of_replica(SHARD, 1, NUMBERS, Some((1, &filling(bytes))))
}

fn control(bytes: usize) -> ToNode {
    ToNode::Reaches(vec![B; bytes / 8])
}

/// Said once, as answers are.
fn data(bytes: usize) -> ToNode {
    ToNode::ClientsAt("x".repeat(bytes))
}

fn bulk(bytes: usize) -> ToNode {
    let piece = Segments::Piece {
        position: 1,
        segment: 2,
        offset: 3,
        piece: filling(bytes).into(),
    };
    ToNode::Segments(SHARD, piece)
}

const EACH_CLASS: [fn(usize) -> ToNode; 4] = [append, control, data, bulk];

fn frame(peers: &Peers, connection: Connection) -> Option<Frame> {
    match peers.poll_write(connection, &Context::from_waker(Waker::noop())) {
        Poll::Ready(frame) => frame,
        Poll::Pending => None,
    }
}

/// The messages that are whole in the first frame of a connection.
fn in_first_frame(peers: &Peers, connection: Connection) -> Vec<ToNode> {
    let (mut incoming, mut bytes) = (Incoming::default(), BytesMut::new());
    bytes.put(frame(peers, connection).unwrap());
    std::iter::from_fn(|| incoming.decode(&mut bytes).unwrap()).collect()
}

#[test]
fn the_messages_of_a_pass_to_a_node_are_one_frame() {
    let (peers, [to_b, ..]) = connected();
    for _shard in 0..64 {
        assert!(
            EACH_CLASS
                .iter()
                .all(|of| peers.send_to_node(B, &of(1_500)))
        );
    }
    assert_eq!(in_first_frame(&peers, to_b).len(), 4 * 64);
    assert!(frame(&peers, to_b).is_none());
}

/// Requests and answers waited behind all entries and segments for a node that caught up.
#[test]
fn no_class_waits_for_what_is_queued_of_the_others() {
    for (at, short) in EACH_CLASS.iter().enumerate() {
        let (peers, [to_b, ..]) = connected();
        for other in (0..4).filter(|other| *other != at) {
            assert!(peers.send_to_node(B, &EACH_CLASS[other](LONG)));
        }
        assert!(peers.send_to_node(B, &short(8)));
        assert_eq!(in_first_frame(&peers, to_b), [short(8)]);
    }
}

#[test]
fn the_pages_of_one_user_do_not_break_the_link() {
    let page = |bytes| {
        let body = Body::ConversationsPage(ConversationsPage {
            next: Bytes::from(filling(bytes)),
            ..ConversationsPage::default()
        });
        ToNode::Session(session(B), ToSession::Answer { req: 7, body })
    };
    let (peers, [to_b, ..]) = connected();
    let (long, short, count) = (page(LONG / 4), page(100), 8 * BUDGET_BYTES / LONG);
    assert!((0..count).all(|_| peers.send_to_node(B, &long)));
    assert!(peers.send_to_node(B, &short));
    assert_eq!(peers.busy().count(), 0, "events go on");
    let heard = written(&peers, to_b).expect("the link stands");
    assert!(heard[0] == long && heard[count] == short);
    assert!(matches!(
        &heard[count - 1],
        ToNode::Session(_, ToSession::Refused { req: 7, refusal }) if refusal.code.retryable()
    ));
}

#[test]
fn short_pages_do_not_end_a_link_either() {
    const SHORT: usize = 30_000;
    let body = Body::ConversationsPage(ConversationsPage {
        next: Bytes::from(filling(SHORT)),
        ..ConversationsPage::default()
    });
    let page = ToNode::Session(session(B), ToSession::Answer { req: 7, body });
    let (peers, _connections) = connected();
    assert!((0..2 * BUDGET_BYTES / SHORT).all(|_| peers.send_to_node(B, &page)));
    assert!(peers.busy().eq([(B, Backlog::Busy)]), "short events go on");
}

/// The follower rejected it, and all entries in flight were sent again.
#[test]
fn an_empty_append_does_not_overtake_earlier_entries() {
    let (peers, [to_b, ..]) = connected();
    let [empty, vote] = [1, 3].map(|kind| of_replica(SHARD, kind, NUMBERS, None));
    for message in [&append(LONG), &empty, &vote] {
        assert!(peers.send_to_node(B, message));
    }
    assert!(written(&peers, to_b).unwrap() == [vote, append(LONG), empty]);
}

#[test]
fn each_class_arrives_whole_and_in_order_however_it_is_cut() {
    for seed in 0..20 {
        let mut state = seed;
        let mut below = |bound: usize| {
            state = mix64(state ^ 0x5eed);
            usize::try_from(state % bound as u64).unwrap()
        };
        let (peers, [to_b, ..]) = connected();
        let (mut outgoing, mut sent) = (Vec::new(), BytesMut::new());
        for _ in 0..40 {
            let longest = [10, 3_000, 3 * SLICE_BYTES][below(3)];
            let message = EACH_CLASS[below(4)](below(longest));
            assert!(peers.send_to_node(B, &message));
            outgoing.push(message);
            if below(3) == 0 {
                sent.put(frame(&peers, to_b).unwrap());
            }
        }
        while let Some(mut frame) = frame(&peers, to_b) {
            sent.put(frame.copy_to_bytes(below(frame.remaining())));
            sent.put(frame);
        }
        let (mut incoming, mut arrived) = (Incoming::default(), BytesMut::new());
        let mut heard = Vec::new();
        while !sent.is_empty() {
            arrived.put(sent.split_to(below(SLICE_BYTES).min(sent.len())));
            heard.extend(std::iter::from_fn(|| {
                incoming.decode(&mut arrived).unwrap()
            }));
        }
        for all in [&mut outgoing, &mut heard] {
            all.sort_by_key(|outgoing| frames::Class::of(outgoing) as u8);
        }
        assert!(heard == outgoing, "seed {seed}");
    }
}

#[test]
fn a_payload_is_not_copied_for_each_follower() {
    let (peers, [to_b, _, to_c, _]) = connected();
    let entry = append(5_000);
    let frames = [(B, to_b), (C, to_c)].map(|(node, connection)| {
        assert!(peers.send_to_node(node, &entry));
        let mut frame = frame(&peers, connection).unwrap();
        frame.advance(frame.remaining() - 5_000);
        frame
    });
    assert!(std::ptr::eq(frames[0].chunk(), frames[1].chunk()));
}

#[test]
fn a_frame_keeps_its_bytes_and_one_that_is_too_long_is_refused_at_its_header() {
    let (peers, [to_b, ..]) = connected();
    assert!(peers.send_to_node(B, &data(1)));
    let mut frame = frame(&peers, to_b).unwrap();
    let sample = b"\0\0\0\0\0\0\0\0\x0a\0\0\0\0\0\0\0\x06\0\0\0\x08\x01\0\0\0x";
    assert_eq!(
        frame.copy_to_bytes(frame.remaining()),
        Bytes::from_static(sample)
    );
    let long = [0, 0, u32::try_from(SLICE_BYTES + 1).unwrap(), 0];
    let mut header = BytesMut::from(&long.map(u32::to_le_bytes).concat()[..]);
    assert_eq!(Incoming::default().decode(&mut header), Err(NoFrame));
}

/// A node that came back was sent more entries than the link takes, and lost it for that, again and again.
#[test]
fn consensus_and_bulk_stop_at_their_shares_and_take_nothing_from_data() {
    let (peers, [to_b, ..]) = connected();
    for (message, share) in [
        (append(LONG), APPEND_BYTES),
        (bulk(LONG), BULK_BYTES),
        (control(LONG), CONTROL_BYTES),
    ] {
        let taken = (0..100).filter(|_| peers.send_to_node(B, &message)).count();
        assert_eq!(taken, share / LONG);
    }
    assert_eq!(peers.busy().count(), 0, "events go on");
    assert!(peers.send_to_node(B, &ToNode::Request(read(A, 1))));
    assert!(written(&peers, to_b).is_some(), "the link has broken");
    assert_eq!(lock(&peers.links.load()[&B]).waiting.bytes(), 0);
}

#[test]
fn the_links_of_a_node_with_little_memory_have_smaller_shares() {
    for (memory_mib, scale) in [(128, 1), (76, 2), (58, 4), (0, 4)] {
        let peers = connected().0.with_memory(memory_mib << 20);
        let message = append(LONG);
        let taken = (0..100).filter(|_| peers.send_to_node(B, &message)).count();
        assert_eq!(taken, APPEND_BYTES / LONG / scale);
        assert!(peers.send_to_node(B, &data(2 * LONG)));
        assert_eq!(peers.busy().count(), usize::from(scale > 1));
        // An answer is never resent, so only the whole budget refuses it.
        assert!((0..30).all(|_| peers.send_to_node(B, &data(LONG))));
    }
}

/// They filled the budget, and the link ended with all that was on its way.
#[test]
fn requests_for_a_node_that_does_not_read_come_back_before_the_link_breaks() {
    let (peers, [to_b, ..]) = connected();
    let asked = InFlightRequests::default();
    peers.led(SHARD, 1, B);
    assert!(peers.send_to_node(B, &data(REQUEST_BYTES)));
    assert!(
        peers.busy().eq([(B, Backlog::Jammed)]),
        "events stay in their inboxes"
    );
    let full = peers.forward(&asked, read(A, 1));
    assert!(matches!(full, Forwarded::Full(to) if to == read(A, 1)));
    assert!(peers.send_to_node(B, &ToNode::Request(detach(A))));
    assert!(EACH_CLASS.iter().all(|of| peers.send_to_node(B, &of(8))));
    assert!(written(&peers, to_b).is_some(), "the link has broken");
    assert!(matches!(peers.forward(&asked, read(A, 1)), Forwarded::Sent));
}

/// Answers and events were lost without a word while heartbeats waited.
#[test]
fn a_link_that_refuses_what_comes_once_ends() {
    let (peers, [to_b, ..]) = connected();
    assert!(
        peers.send_to_node(B, &data(BUDGET_BYTES - LONG)) && peers.send_to_node(B, &control(LONG))
    );
    assert!(!peers.send_to_node(B, &data(1)));
    assert!(written(&peers, to_b).is_none() && peers.ended(to_b));
}

/// As a follower gets them that catches up. Long payloads are shared, and short ones copied.
#[test]
fn an_append_of_many_entries_arrives_whole_through_vectored_writes() {
    let mut bytes = BytesMut::new();
    of_replica(SHARD, 1, NUMBERS, None).encode(&mut bytes);
    // It ends with the count of its entries.
    bytes.truncate(bytes.len() - 4);
    bytes.put_u32_le(5);
    for (position, length) in (1..).zip([2_000_u32, 3_000, 10, 4_000, 20]) {
        bytes.put_u64_le(position);
        bytes.put_u64_le(1);
        bytes.put_u8(0);
        bytes.put_u32_le(length);
        bytes.put_slice(&filling(length as usize));
    }
    let length = u32::try_from(bytes.len() - 4).unwrap();
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    let message = ToNode::decode(&mut bytes).unwrap().unwrap();

    let (peers, [to_b, ..]) = connected();
    assert!(peers.send_to_node(B, &message));
    let (mut frame, mut arrived) = (frame(&peers, to_b).unwrap(), BytesMut::new());
    while frame.has_remaining() {
        let (mut slices, before) = ([std::io::IoSlice::new(&[]); 3], arrived.len());
        let filled = frame.chunks_vectored(&mut slices);
        slices[..filled].iter().for_each(|it| arrived.put_slice(it));
        frame.advance(arrived.len() - before);
    }
    assert!(Incoming::default().decode(&mut arrived) == Ok(Some(message)));
}

#[test]
fn a_frame_that_lacks_its_last_byte_waits_for_it() {
    let (peers, [to_b, ..]) = connected();
    assert!(peers.send_to_node(B, &data(30)));
    let mut frame = frame(&peers, to_b).unwrap();
    let (mut incoming, mut arrived) = (Incoming::default(), BytesMut::new());
    while frame.has_remaining() {
        assert_eq!(incoming.decode(&mut arrived), Ok(None));
        arrived.put_u8(frame.get_u8());
    }
    assert_eq!(incoming.decode(&mut arrived), Ok(Some(data(30))));
}

#[test]
fn typing_does_not_break_a_link() {
    let typing = ToSession::Signal(Body::Typing(chat_proto::frame::Typing::default()));
    let typing = ToNode::Session(session(B), typing);
    let (peers, [to_b, ..]) = connected();
    assert!(peers.send_to_node(B, &typing) && peers.send_to_node(B, &data(LONG)));
    assert!(!peers.send_to_node(B, &typing) && peers.send_to_node(B, &data(1)));
    assert!(written(&peers, to_b).is_some(), "the link has broken");
}

#[test]
fn typing_between_shards_is_dropped_as_early_as_that_for_sessions() {
    let payload = ShardPayload::Typing {
        sender: UserId(1),
        conversation: ConversationId(1),
        to: None,
        on: true,
    };
    let (from, to) = (SHARD, SHARD);
    let typing = ToNode::Shard(Box::new(ShardMessage {
        from,
        to,
        epoch: 1,
        payload,
    }));
    let (peers, _connections) = connected();
    assert!(peers.send_to_node(B, &typing) && peers.send_to_node(B, &data(LONG)));
    assert!(!peers.send_to_node(B, &typing));
}

#[test]
fn audio_overtakes_other_classes_and_is_dropped_when_its_own_is_full() {
    use chatd_core::rpc::voice::{Audio, Packet};
    let voice = chat_proto::frame::Voice {
        data: filling(1_000).into(),
        ..Default::default()
    };
    let audio = Audio {
        packet: Arc::new(Packet {
            speaker: UserId(1),
            received_ms: 2,
            voice,
        }),
        others: vec![session(B); 3],
    };
    let audio = ToNode::Session(session(B), ToSession::Audio(audio));
    assert_eq!(audio.protocol(), 7);
    let (peers, [to_b, ..]) = connected();
    assert!(peers.send_to_node(B, &bulk(100)) && peers.send_to_node(B, &data(LONG)));
    let queued = (0..1_000)
        .take_while(|_| peers.send_to_node(B, &audio))
        .count();
    assert!((50..70).contains(&queued) && peers.send_to_node(B, &data(1)));
    let expected = [vec![audio; queued], vec![bulk(100)]].concat();
    assert_eq!(in_first_frame(&peers, to_b), expected);
}
