//! Tests where a resume continues, and when it gets GAP.

use super::*;

#[test]
fn without_resume_events_follow_from_the_head_and_no_mark_moves() {
    let mut node = sent(3);
    let ann = node.attach("ann", 2, None);
    let bobs = node.attach("bob", 1, None);
    assert_eq!(node.welcome(bobs).unwrap().inbox_head, 3);
    assert_eq!(resumed(&node, bobs), None);
    node.text(ann, 1, "bob", "4");
    node.run_until(500, |node| node.texts(bobs) == ["4"]);
    node.run(1000);
    assert_eq!(node.receipts(ann), []);
}

#[test]
fn resume_brings_everything_after_the_cursor_and_zero_asks_for_all() {
    let mut node = sent(700);
    for from in [0, 1, 255, 256, 699, 700] {
        let bobs = node.attach("bob", 1, Node::resume_from(from));
        assert_eq!(
            resumed(&node, bobs),
            Some(Body::Resumed(frame::Resumed { from }))
        );
        let grant = 1000;
        node.credit(bobs, grant);
        let first = u32::try_from(from).unwrap() + 1;
        node.run_until(500, |node| node.texts(bobs).len() == 701 - first as usize);
        assert_eq!(
            numbers(&node.texts(bobs)),
            (first..=700).collect::<Vec<_>>()
        );
        assert!(
            node.events(bobs)
                .iter()
                .zip(from + 1..)
                .all(|(event, seq)| event.inbox_seq == seq)
        );
    }
}

fn expire_bobs_first_five(node: &mut Node) {
    let mark = LowWaterMark {
        inbox: UserId::of("default", "bob").key().0,
        oldest_seq: 6,
        dedup_before_ms: 0,
    };
    node.propose(node.shard_of("bob"), mark);
}

#[test]
fn a_cursor_below_the_low_water_mark_is_answered_with_a_gap() {
    let mut node = sent(10);
    expire_bobs_first_five(&mut node);
    for (from, gap) in [(0, true), (4, true), (5, false), (10, false)] {
        let bobs = node.attach("bob", 1, Node::resume_from(from));
        let expected = if gap {
            Body::Gap(frame::Gap {
                oldest: 6,
                head: 10,
            })
        } else {
            Body::Resumed(frame::Resumed { from })
        };
        assert_eq!(resumed(&node, bobs), Some(expected), "from {from}");
        node.run(100);
        let first = if gap {
            11
        } else {
            u32::try_from(from).unwrap() + 1
        };
        assert_eq!(numbers(&node.texts(bobs)), (first..=10).collect::<Vec<_>>());
    }
}

#[test]
fn a_low_water_mark_that_passes_a_session_that_is_behind_tells_it_gap() {
    let mut node = sent(10);
    let bobs = node.open(Encoding::Proto);
    let mut hello = Node::hello("bob", 1, Node::resume_from(0));
    hello.event_credits = Some(2);
    node.frame(bobs, 0, Body::Hello(hello));
    node.run_until(500, |node| node.texts(bobs).len() == 2);
    expire_bobs_first_five(&mut node);
    node.credit(bobs, 100);
    node.run(100);
    let gap = Some(Body::Gap(frame::Gap {
        oldest: 6,
        head: 10,
    }));
    assert!(node.frames(bobs).any(|frame| frame.body == gap));
    assert_eq!(node.texts(bobs).len(), 2);
    let ann = node.attach("ann", 2, None);
    node.text(ann, 1, "bob", "11");
    node.run_until(500, |node| {
        node.texts(bobs).last().is_some_and(|text| text == "11")
    });
}

#[test]
fn a_cursor_of_another_generation_is_always_answered_with_a_gap() {
    let mut node = sent(3);
    let bobs = node.attach("bob", 1, None);
    let generation = node.welcome(bobs).unwrap().generation;
    for from in [0, 2, 3, 99] {
        let bobs = node.attach("bob", 1, resume(from, 0, generation.wrapping_add(1)));
        let gap = Body::Gap(frame::Gap { oldest: 1, head: 3 });
        assert_eq!(resumed(&node, bobs), Some(gap), "from {from}");
    }
}

#[test]
fn a_cursor_ahead_of_the_inbox_gets_gap_and_then_every_new_event() {
    for ahead in [
        resume(4, 0, 0),
        resume(u64::MAX, 0, 0),
        resume(0, 1, 0),
        resume(0, u64::MAX, 0),
    ] {
        let mut node = sent(3);
        let bobs = node.attach("bob", 1, ahead);
        let gap = Body::Gap(frame::Gap { oldest: 1, head: 3 });
        assert_eq!(resumed(&node, bobs), Some(gap));
        let ann = node.attach("ann", 2, Node::resume_from(0));
        node.text(ann, 1, "bob", "4");
        node.text(bobs, 1, "ann", "5");
        node.run_until(500, |node| node.texts(bobs).len() == 2);
        node.ack(ann, node.events(ann).last().unwrap().inbox_seq);
        node.run_until(2_000, |node| !node.receipts(bobs).is_empty());
    }
}

#[test]
fn a_cursor_from_after_a_disk_snapshot_gets_gap_although_the_inbox_has_passed_it() {
    let mut node = sent(3);
    for device in [1, 2] {
        node.attach("bob", device, Node::resume_from(0));
    }
    node.run(1000);
    // For the server, this is a start from a snapshot after which the first device has got event 4.
    node.crash();
    node.run(200);
    let ann = node.attach("ann", 1, None);
    for req in [4, 5] {
        node.text(ann, req, "bob", &req.to_string());
        node.wait_sent(ann, req);
    }
    let mut place = |device, inbox_seq| {
        let session = node.attach("bob", device, Node::resume_from(inbox_seq));
        resumed(&node, session).unwrap()
    };
    // The first GAP is lost with its connection.
    for _ in 0..2 {
        assert_eq!(place(1, 4), Body::Gap(frame::Gap { oldest: 1, head: 5 }));
    }
    for (device, from) in [(1, 5), (2, 3), (2, 5)] {
        assert_eq!(place(device, from), Body::Resumed(frame::Resumed { from }));
    }
}

#[test]
fn a_cursor_from_after_a_disk_snapshot_gets_gap_among_the_events_of_other_shards() {
    let mut node = sent(1);
    let send = |node: &mut Node, reqs: [u32; 2]| {
        let bobs = node.attach("bob", 3, None);
        for req in reqs {
            node.text(bobs, req, "ann", "a sent copy");
            node.wait_sent(bobs, req);
        }
        node.run(1000);
    };
    for device in [1, 2] {
        node.attach("bob", device, Node::resume_from(0));
    }
    send(&mut node, [1, 2]);
    node.crash();
    node.run(200);
    send(&mut node, [3, 4]);
    let places = [(1, 4), (2, 3)].map(|(device, inbox_seq)| {
        let session = node.attach("bob", device, Node::resume_from(inbox_seq));
        resumed(&node, session).unwrap()
    });
    let gap = Body::Gap(frame::Gap { oldest: 1, head: 5 });
    assert_eq!(places, [gap, Body::Resumed(frame::Resumed { from: 3 })]);
}

#[test]
fn a_cursor_that_was_ahead_gets_gap_until_its_device_acknowledges_an_event() {
    let mut node = sent(3);
    let ann = node.attach("ann", 1, None);
    let mut bobs = node.attach("bob", 1, Node::resume_from(5));
    for req in [4, 5] {
        node.text(ann, req, "bob", &req.to_string());
        node.wait_sent(ann, req);
    }
    node.run_until(500, |node| node.texts(bobs).len() == 2);
    bobs = node.attach("bob", 1, Node::resume_from(5));
    assert_eq!(
        resumed(&node, bobs),
        Some(Body::Gap(frame::Gap { oldest: 1, head: 5 }))
    );
    node.text(ann, 6, "bob", "6");
    node.run_until(500, |node| node.texts(bobs).len() == 1);
    node.ack(bobs, 6);
    node.run(50);
    bobs = node.attach("bob", 1, Node::resume_from(5));
    assert_eq!(
        resumed(&node, bobs),
        Some(Body::Resumed(frame::Resumed { from: 5 }))
    );
}

#[test]
fn a_device_that_begins_without_a_cursor_gets_no_gap_for_the_one_that_it_had_lost() {
    let mut node = sent(3);
    let ann = node.attach("ann", 1, None);
    node.attach("bob", 1, Node::resume_from(4));
    node.text(ann, 4, "bob", "4");
    node.wait_sent(ann, 4);
    node.attach("bob", 1, None);
    let bobs = node.attach("bob", 1, Node::resume_from(4));
    let from = Body::Resumed(frame::Resumed { from: 4 });
    assert_eq!(resumed(&node, bobs), Some(from));
}

/// A device that was evicted or has a new id resumes from the cursor that it presents.
#[test]
fn an_unknown_device_gets_its_events_and_no_gap() {
    let mut node = sent(600);
    let bobs = node.attach("bob", 77, Node::resume_from(597));
    let from = Body::Resumed(frame::Resumed { from: 597 });
    assert_eq!(resumed(&node, bobs), Some(from));
    node.run_until(500, |node| node.texts(bobs).len() == 3);
    // What it stored is acknowledged, for their sender; and the rest when it says so.
    let ann = node.attach("ann", 2, None);
    let delivered = |node: &Node| node.receipts(ann).last().map(|mark| mark.delivered_up_to);
    node.ack(bobs, 600);
    node.run_until(2000, |node| {
        delivered(node) == Some(node.events(bobs)[2].msg_id)
    });
}
