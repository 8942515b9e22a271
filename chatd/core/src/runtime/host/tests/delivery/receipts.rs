//! Tests ACKs, MARKs and the receipts that follow from them.

use super::*;

/// An event in a gap never reached the device, so a later ACK must not mark it as delivered.
#[test]
fn a_later_ack_does_not_acknowledge_events_in_a_gap() {
    let mut node = sent(1);
    let bobs = node.attach("bob", 1, None);
    let generation = node.welcome(bobs).unwrap().generation;
    node.lose(bobs);
    let carol = node.attach("carol", 1, None);
    node.text(carol, 1, "bob", "2");
    node.wait_sent(carol, 1);
    let bobs = node.attach("bob", 1, resume(1, 0, generation.wrapping_add(1)));
    let dave = node.attach("dave", 1, None);
    node.text(dave, 1, "bob", "3");
    node.run_until(500, |node| node.texts(bobs) == ["3"]);
    node.frame(bobs, 0, Body::Ack(frame::Ack { inbox_seq: 3 }));
    node.run(1000);
    assert_ne!(node.receipts(dave), []);
    assert_eq!(node.receipts(carol), []);
}

#[test]
fn a_resume_does_not_acknowledge_events_in_a_gap() {
    // The second ACK, and without a pause the GAP too, is still collected when the next thing comes.
    for (acks, pause_ms) in [(1, 1000), (1, 0), (2, 1000), (2, 0)] {
        let mut node = sent(2);
        let bobs = node.attach("bob", 1, Node::resume_from(0));
        let generation = node.welcome(bobs).unwrap().generation;
        node.run(1000);
        for inbox_seq in 1..=acks {
            node.frame(bobs, 0, Body::Ack(frame::Ack { inbox_seq }));
            node.run(10);
        }
        node.lose(bobs);
        let carol = node.attach("carol", 1, None);
        node.text(carol, 1, "bob", "3");
        node.wait_sent(carol, 1);
        let bobs = node.attach("bob", 1, resume(2, 0, generation.wrapping_add(1)));
        node.run(pause_ms);
        node.lose(bobs);
        node.attach("bob", 1, resume(3, 0, generation));
        node.run(1000);
        assert_eq!(node.receipts(carol), [], "{acks} ACKs, {pause_ms} ms");
    }
}

#[test]
fn an_ack_beyond_what_was_sent_ends_the_session() {
    let mut node = sent(5);
    node.attach("bob", 1, None);
    let bobs = node.attach("bob", 1, Node::resume_from(3));
    node.run_until(100, |node| node.texts(bobs).len() == 2);
    for seq in [0, 3, 5, 4] {
        node.ack(bobs, seq);
    }
    node.run(10);
    assert_eq!(node.closed(bobs), None);
    node.ack(bobs, 6);
    node.run(10);
    assert_eq!(node.closed(bobs), Some(Code::OutOfRange));
    let bobs = node.attach("bob", 1, None);
    node.ack(bobs, u64::MAX);
    node.run(10);
    assert_eq!(node.closed(bobs), Some(Code::OutOfRange));
}

#[test]
fn acks_of_a_shard_become_one_command_every_200_ms() {
    let mut node = Node::with(1, 1, |_, session| session.limits.sends_burst = 10_000);
    let ann = node.attach("ann", 1, None);
    let bobs = node.attach("bob", 1, None);
    for req in 1..=50 {
        node.text(ann, req, "bob", "x");
        node.wait_sent(ann, req);
    }
    node.run_until(500, |node| node.texts(bobs).len() == 50);
    node.run(1000);
    let before = node.host.counters().commands;
    for seq in 1..=50 {
        node.ack(bobs, seq);
        node.run(10);
    }
    node.run(1000);
    // Half a second of ACKs: three or four commands, and as many marks and confirmations.
    let commands = node.host.counters().commands - before;
    assert!(
        (6..=16).contains(&commands),
        "{commands} commands for 50 ACKs"
    );
    assert_eq!(
        node.receipts(ann).last().unwrap().delivered_up_to,
        node.events(bobs)[49].msg_id
    );
}

#[test]
fn receipts_follow_each_other_without_a_hole_and_resume_brings_the_rest() {
    let mut node = Node::new(4, 1);
    let ann = node.attach("ann", 1, None);
    let people = ["bob", "cid", "dan"].map(|name| (name, node.attach(name, 1, None)));
    let mut req = 0;
    let mut round = |node: &mut Node, ann| {
        for (name, session) in people {
            req += 1;
            node.text(ann, req, name, "x");
            node.wait_sent(ann, req);
            node.run_until(500, |node| !node.events(session).is_empty());
            let newest = node.events(session).last().unwrap().inbox_seq;
            node.run(300);
            node.ack(
                session,
                newest.max(node.events(session).last().unwrap().inbox_seq),
            );
        }
        node.run(1000);
    };
    round(&mut node, ann);
    let first = node.receipts(ann);
    assert_eq!(first.len(), 3);
    for (at, receipt) in first.iter().enumerate() {
        assert_eq!(
            (receipt.from_version, receipt.to_version),
            (at as u64, at as u64 + 1)
        );
    }
    // Two rounds are missed; each conversation's newest mark comes once.
    node.lose(ann);
    let other = node.attach("ann", 2, None);
    round(&mut node, other);
    round(&mut node, other);
    let seq = node.events(other).last().unwrap().inbox_seq;
    let again = node.attach("ann", 1, resume(seq, 3, 0));
    node.run_until(500, |node| node.receipts(again).len() == 3);
    let late = node.receipts(again);
    assert_eq!(late[0].from_version, 3);
    assert!(
        late.windows(2)
            .all(|pair| pair[0].to_version == pair[1].from_version)
    );
    let newest = node.welcome(again).unwrap().marks_version;
    assert_eq!(late[2].to_version, newest);
}

#[test]
fn receipts_are_coalesced_under_pressure_and_never_dropped() {
    let mut node = Node::new(4, 1);
    let ann = node.open(Encoding::Proto);
    let mut hello = Node::hello("ann", 1, None);
    hello.event_credits = Some(0);
    node.frame(ann, 0, Body::Hello(hello));
    let bobs = node.attach("bob", 1, None);
    for req in 1..=5 {
        node.text(ann, req, "bob", "x");
        let sent = node.wait_sent(ann, req);
        node.run_until(500, |node| node.events(bobs).len() == req as usize);
        node.ack(bobs, u64::from(req));
        node.run(500);
        assert_eq!(
            node.receipts(ann),
            [],
            "no credit, no receipt after {}",
            sent.msg_id
        );
    }
    node.credit(ann, 10);
    node.run_until(500, |node| !node.receipts(ann).is_empty());
    let receipts = node.receipts(ann);
    assert_eq!(receipts.len(), 1);
    assert_eq!((receipts[0].from_version, receipts[0].to_version), (0, 5));
    assert_eq!(receipts[0].delivered_up_to, node.events(bobs)[4].msg_id);
}

#[test]
fn an_ack_that_was_lost_is_made_up_for_by_the_resume() {
    let mut node = sent(4);
    let ann = node.attach("ann", 2, None);
    let bobs = node.attach("bob", 1, Node::resume_from(0));
    node.run_until(500, |node| node.events(bobs).len() == 4);
    // The connection breaks before the ACK arrives; the device had stored three.
    let third = node.events(bobs)[2].msg_id;
    node.lose(bobs);
    node.attach("bob", 1, Node::resume_from(3));
    node.run_until(1000, |node| !node.receipts(ann).is_empty());
    assert_eq!(node.receipts(ann)[0].delivered_up_to, third);
}

#[test]
fn marks_never_pass_the_last_message_of_others() {
    let mut node = sent(2);
    let ann = node.attach("ann", 2, None);
    let bobs = node.attach("bob", 1, Node::resume_from(0));
    node.run_until(500, |node| node.events(bobs).len() == 2);
    let conversation = node.events(bobs)[0].conversation;
    let last = node.events(bobs)[1].msg_id;
    node.frame(
        bobs,
        0,
        Body::Mark(frame::Mark {
            conversation,
            seen_up_to: i64::MAX,
        }),
    );
    node.run_until(1000, |node| !node.receipts(ann).is_empty());
    let receipt = *node.receipts(ann).last().unwrap();
    assert_eq!((receipt.delivered_up_to, receipt.seen_up_to), (last, last));
}

/// One command looks through 4,096 events of a device: the marks of the others follow in
/// the next.
#[test]
fn an_ack_of_more_events_than_one_command_looks_through_marks_them_all() {
    let mut node = sent(4_100);
    let cid = node.attach("cid", 1, None);
    node.text(cid, 1, "bob", "last");
    let last = node.wait_sent(cid, 1).msg_id;
    let bobs = node.attach("bob", 1, Node::resume_from(0));
    node.credit(bobs, 10_000);
    node.run_until(5_000, |node| node.events(bobs).len() == 4_101);
    node.ack(bobs, 4_101);
    node.run_until(5_000, |node| {
        node.receipts(cid)
            .iter()
            .any(|mark| mark.delivered_up_to == last)
    });
}
