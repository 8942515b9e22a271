//! Tests that piggybacking sent copies and receipts changes only their latency.

use chat_proto::{
    error::Code,
    frame::{self, Body},
    ids::SessionId,
};

use crate::runtime::fixtures::simulated::Node;
use crate::runtime::interface::ToHost;
use crate::runtime::leader::cross_shard::SENT_COPY_MS;
use crate::runtime::reads::sent_copies::HELD_MS;
use crate::runtime::timers::align;

/// Ann has SENT for a question to Bob, and its copy waits.
fn asked() -> (Node, SessionId, SessionId) {
    let mut node = Node::new(8, 1);
    assert_ne!(node.shard_of("ann"), node.shard_of("bob"));
    let (ann, bob) = (node.attach("ann", 1, None), node.attach("bob", 1, None));
    // Deadlines are aligned, and a copy waits longest from such a time on.
    node.run_until(SENT_COPY_MS, |it| align(it.now.mono_ms) == it.now.mono_ms);
    node.text(ann, 1, "bob", "question");
    node.wait_sent(ann, 1);
    node.run(10);
    assert!(node.texts(ann).is_empty());
    (node, ann, bob)
}

fn list(node: &mut Node, session: SessionId, req: u32) {
    node.frame(
        session,
        req,
        Body::Conversations(frame::ConversationsGet::default()),
    );
}

fn listed(node: &Node, session: SessionId, req: u32) -> Option<usize> {
    match node.answer(session, req)? {
        Body::ConversationsPage(page) => Some(page.conversations.len()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_sent_copy_without_company_leaves_by_itself() {
    let (mut node, ann, _) = asked();
    node.run(SENT_COPY_MS);
    assert_eq!(node.texts(ann), ["question"]);
}

#[test]
fn an_answer_is_in_the_inbox_after_its_question() {
    let (mut node, ann, bob) = asked();
    let entries = node.host.counters().entries;
    node.text(bob, 1, "ann", "answer");
    node.wait_sent(bob, 1);
    assert_eq!(node.texts(ann), ["question", "answer"]);
    assert_eq!(node.host.counters().entries, entries + 1);
}

#[test]
fn a_second_device_does_not_wait_for_company() {
    let mut node = Node::new(8, 1);
    let (phone, laptop) = (node.attach("ann", 1, None), node.attach("ann", 2, None));
    node.text(phone, 1, "bob", "hello");
    node.wait_sent(phone, 1);
    node.run(10);
    assert_eq!(node.texts(laptop), ["hello"]);
}

#[test]
fn a_read_right_after_sent_finds_the_message() {
    let (mut node, ann, _) = asked();
    list(&mut node, ann, 2);
    node.run(10);
    assert_eq!(listed(&node, ann, 2), Some(1));
}

#[test]
fn reads_wait_for_a_hanging_disk_only_so_long() {
    let (mut node, ann, _) = asked();
    node.disk_hangs = true;
    list(&mut node, ann, 2);
    node.run(HELD_MS - 5);
    assert_eq!(listed(&node, ann, 2), None);
    node.run(10);
    assert_eq!(listed(&node, ann, 2), Some(0));
}

#[test]
fn a_read_that_waits_for_a_copy_hears_that_its_shard_has_stopped() {
    let (mut node, ann, _) = asked();
    node.disk_hangs = true;
    list(&mut node, ann, 2);
    node.run(5);
    let (shard, reason) = (node.shard_of("ann"), "a test says so".into());
    node.host
        .step(node.now, ToHost::CannotFlush { shard, reason });
    assert_eq!(node.wait_error(ann, 2), Code::Damaged);
}

/// The second ACK waits for the interval of its shard first.
#[test]
fn a_receipt_takes_at_most_half_a_second() {
    for pause_ms in (0..250).step_by(10) {
        let (mut node, ann, bob) = asked();
        node.text(ann, 2, "bob", "another");
        node.run(1_000 + pause_ms);
        node.ack(bob, 1);
        node.run(pause_ms + 1);
        node.ack(bob, 2);
        let last = node.wait_sent(ann, 2).msg_id;
        node.run(500);
        assert_eq!(node.receipts(ann).last().unwrap().delivered_up_to, last);
    }
}

#[test]
fn sent_copies_of_different_shards_leave_together() {
    let (mut node, ann, _) = asked();
    let name = ["cat", "dan", "eve", "fay"]
        .into_iter()
        .find(|it| ![node.shard_of("ann"), node.shard_of("bob")].contains(&node.shard_of(it)));
    let other = node.attach(name.unwrap(), 1, None);
    node.text(other, 1, "bob", "later");
    node.run_until(SENT_COPY_MS, |it| !it.texts(ann).is_empty());
    node.run(3);
    assert_eq!(node.texts(other), ["later"]);
}
