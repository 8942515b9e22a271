//! Tests that credits and busy links pace delivery.

use super::*;

#[test]
fn no_more_events_are_sent_than_there_are_credits() {
    let mut node = sent(20);
    let ann = node.attach("ann", 2, None);
    let bobs = node.open(Encoding::Proto);
    let mut hello = Node::hello("bob", 1, Node::resume_from(0));
    hello.event_credits = Some(7);
    node.frame(bobs, 0, Body::Hello(hello));
    node.run(200);
    assert_eq!(node.texts(bobs).len(), 7);
    // New ones wait behind the others.
    node.text(ann, 1, "bob", "21");
    node.run(200);
    assert_eq!(node.texts(bobs).len(), 7);
    node.credit(bobs, 1);
    node.run(10);
    assert_eq!(node.texts(bobs).len(), 8);
    node.credit(bobs, 100);
    node.run_until(100, |node| node.texts(bobs).len() == 21);
    assert_eq!(numbers(&node.texts(bobs)), (1..=21).collect::<Vec<_>>());
}

#[test]
fn a_device_that_never_reads_is_closed_and_its_events_wait() {
    let mut node = Node::new(4, 1);
    let ann = node.attach("ann", 1, None);
    let bobs = node.open(Encoding::Proto);
    let mut hello = Node::hello("bob", 1, None);
    hello.event_credits = Some(1);
    node.frame(bobs, 0, Body::Hello(hello));
    node.run(10);
    node.text(ann, 1, "bob", "1");
    node.run(40_000);
    assert_eq!(node.closed(bobs), None, "it is not behind");
    node.text(ann, 2, "bob", "2");
    node.wait_sent(ann, 2);
    node.run(25_000);
    assert!(
        node.host
            .status()
            .iter()
            .any(|shard| shard.inbox_lag_ms >= 24_000)
    );
    // An ACK is a sign of life.
    node.ack(bobs, 1);
    node.run(25_000);
    assert_eq!(node.closed(bobs), None);
    node.run(6_000);
    assert_eq!(node.closed(bobs), Some(Code::SlowConsumer));
    assert_eq!(node.host.counters().slow_consumers, 1);
    let again = node.attach("bob", 1, Node::resume_from(1));
    node.run_until(100, |node| node.texts(again) == ["2"]);
}

#[test]
fn a_session_far_behind_does_not_starve_the_others() {
    let mut node = sent(5000);
    let ann = node.attach("ann", 2, None);
    let cid = node.attach("cid", 1, None);
    let bobs = node.open(Encoding::Proto);
    let mut hello = Node::hello("bob", 1, Node::resume_from(0));
    hello.event_credits = Some(100_000);
    node.frame(bobs, 0, Body::Hello(hello));
    node.run_until(100, |node| node.welcome(bobs).is_some());
    node.text(ann, 1, "cid", "through");
    node.run_until(20, |node| node.texts(cid) == ["through"]);
    node.run_until(100, |node| node.texts(bobs).len() == 5000);
}

#[test]
fn a_session_of_a_busy_node_gets_what_is_new_when_the_node_is_busy_no_more() {
    let mut node = Node::new(4, 1);
    let ann = node.attach("ann", 1, None);
    let bob = node.attach("bob", 1, None);
    node.run(100);
    node.host.set_busy(std::iter::once((
        bob.node,
        crate::shard::leader::outbound::Backlog::Jammed,
    )));
    node.text(ann, 1, "bob", "hello");
    node.wait_sent(ann, 1);
    node.run(200);
    assert!(node.texts(bob).is_empty());
    node.host.set_busy(std::iter::empty());
    node.run_until(200, |node| node.texts(bob) == ["hello"]);
}

#[test]
fn a_busy_link_still_carries_short_messages() {
    let mut node = Node::new(4, 1);
    let [ann, bob] = ["ann", "bob"].map(|name| node.attach(name, 1, None));
    node.run(100);
    node.host.set_busy(std::iter::once((
        bob.node,
        crate::shard::leader::outbound::Backlog::Busy,
    )));
    node.text(ann, 1, "bob", "hello");
    node.text(ann, 2, "bob", &"x".repeat(3_000));
    node.wait_sent(ann, 2);
    node.run(200);
    assert_eq!(node.texts(bob), ["hello"]);
}
