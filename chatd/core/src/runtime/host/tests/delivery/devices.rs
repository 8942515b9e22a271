//! Tests the sessions and cursors of several devices, and their eviction.

use super::*;

#[test]
fn a_newer_session_of_a_device_replaces_the_older_one() {
    let mut node = sent(1);
    let older = node.attach("bob", 1, None);
    let other = node.attach("bob", 2, None);
    let newer = node.attach("bob", 1, Node::resume_from(0));
    node.run(10);
    assert_eq!(node.closed(older), Some(Code::Replaced));
    let replaced = Some(Body::Replaced(frame::Replaced {}));
    assert!(node.frames(older).any(|frame| frame.body == replaced));
    assert_eq!((node.closed(other), node.closed(newer)), (None, None));
    assert_eq!(node.host.counters().replaced, 1);
}

#[test]
fn one_device_too_many_takes_the_place_of_the_longest_unseen() {
    let mut node = Node::with(4, 1, |host, _| host.limits.devices = 2);
    let ann = node.attach("ann", 1, None);
    node.text(ann, 1, "bob", "1");
    node.wait_sent(ann, 1);
    let first = node.attach("bob", 1, Node::resume_from(0));
    node.run(1000);
    node.ack(first, 1);
    node.run(1000);
    let second = node.attach("bob", 2, None);
    node.run(1000);
    let third = node.attach("bob", 3, None);
    node.run(10);
    assert_eq!(node.closed(first), Some(Code::Replaced));
    assert_eq!((node.closed(second), node.closed(third)), (None, None));
    // Its next resume takes another place, and goes on where it was.
    let back = node.attach("bob", 1, Node::resume_from(1));
    assert_eq!(
        resumed(&node, back),
        Some(Body::Resumed(frame::Resumed { from: 1 }))
    );
}

#[test]
fn a_device_is_evicted_although_the_new_one_has_disconnected_or_met_a_full_disk() {
    for is_full in [false, true] {
        let mut node = Node::with(1, 1, |host, _| host.limits.devices = 1);
        let first = node.attach("bob", 1, None);
        node.disk_hangs = true;
        let second = node.open(Encoding::Proto);
        node.frame(second, 0, Body::Hello(Node::hello("bob", 2, None)));
        node.run(20);
        if is_full {
            node.host.step(node.now, ToHost::DiskFull(true));
        } else {
            node.lose(second);
        }
        node.run(20);
        assert_eq!(node.closed(first), None);
        node.host.step(node.now, ToHost::DiskFull(false));
        node.disk_hangs = false;
        node.run(200);
        assert_eq!(node.closed(first), Some(Code::Replaced), "{is_full}");
    }
}

#[test]
fn every_device_of_a_user_gets_every_event_and_has_its_own_cursor() {
    let mut node = Node::new(4, 1);
    let ann = [node.attach("ann", 1, None), node.attach("ann", 2, None)];
    let bobs = [node.attach("bob", 1, None), node.attach("bob", 2, None)];
    node.text(ann[0], 1, "bob", "hi");
    node.run_until(500, |node| {
        ann.iter().chain(&bobs).all(|id| node.texts(*id) == ["hi"])
    });
    node.ack(bobs[0], 1);
    node.run_until(1000, |node| node.receipts(ann[1]).len() == 1);
    node.lose(bobs[0]);
    node.lose(bobs[1]);
    let again = node.attach("bob", 2, Node::resume_from(0));
    node.run_until(100, |node| node.texts(again) == ["hi"]);
}
