//! Tests how one user's fan-out affects the other users of a shard.

use chat_proto::{
    frame::{self, Body, target::To},
    ids::{SessionId, UserId},
};

use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::requests::marks_get;

/// A node of one shard where devices may send as much as they like.
fn wide() -> Node {
    Node::with(1, 1, |host, session| {
        host.turn_units = u32::MAX;
        host.pass_units = u32::MAX;
        for limits in [&mut host.limits, &mut session.limits] {
            limits.sends_burst = 1_000_000;
            limits.in_flight = 4_096;
        }
    })
}

/// Sends so many texts to somebody, each as often as it is needed.
fn fill(node: &mut Node, from: SessionId, to: &str, count: u32, bytes: usize) {
    for burst in 0..count / 100 {
        for req in 1..=100 {
            node.text(from, burst * 100 + req, to, &"x".repeat(bytes));
        }
        node.wait_sent(from, burst * 100 + 100);
    }
}

/// A device that acknowledges a long inbox must not delay the delivery receipts of other users.
#[test]
fn a_long_acknowledgement_does_not_delay_those_of_others() {
    let mut node = wide();
    let id = |name: &str| UserId::of("default", name);
    let names = (0..100).map(|number| format!("neighbour-{number}"));
    let short = names.into_iter().find(|name| id(name) > id("bob")).unwrap();
    let ann = node.attach("ann", 1, None);
    fill(&mut node, ann, "bob", 9_000, 1);
    let cid = node.attach("cid", 1, None);
    node.text(cid, 1, "bob", "last");
    let last = node.wait_sent(cid, 1).msg_id;
    node.text(cid, 2, &short, "hi");
    node.wait_sent(cid, 2);
    let bobs = node.attach("bob", 1, Node::resume_from(0));
    node.credit(bobs, 100_000);
    let neighbour = node.attach(&short, 1, Node::resume_from(0));
    node.run_until(5_000, |node| {
        node.events(bobs).len() == 9_001 && node.texts(neighbour) == ["hi"]
    });
    node.ack(bobs, 9_001);
    node.ack(neighbour, 1);
    let marked = |node: &Node, name: &str, up_to: i64| {
        let receipts = node.receipts(cid);
        let mut receipts = receipts.iter();
        receipts.position(|mark| mark.conversation == id(name).0 && mark.delivered_up_to >= up_to)
    };
    node.run_until(5_000, |node| marked(node, "bob", last).is_some());
    assert!(
        marked(&node, &short, 1) < marked(&node, "bob", last) && marked(&node, &short, 1).is_some()
    );
}

/// If all members of a large group subscribe to its marks, one message can cause a million frames.
#[test]
fn marks_of_a_large_group_reach_all_who_follow_them() {
    const MEMBERS: u32 = 180;
    let mut node = wide();
    let ann = node.attach("ann", 1, None);
    let names: Vec<_> = (0..MEMBERS)
        .map(|number| format!("member-{number}"))
        .collect();
    let create = frame::GroupCreate {
        op_id: bytes::Bytes::copy_from_slice(&node.id().0),
        name: "all".into(),
        members: names.clone(),
        channel: false,
        ..Default::default()
    };
    node.frame(ann, 1, Body::GroupCreate(create));
    let Body::GroupState(group) = node.wait(ann, 1) else {
        panic!("no group");
    };
    node.run(500);
    let sessions: Vec<_> = names
        .iter()
        .map(|name| node.attach(name, 1, None))
        .collect();
    for session in &sessions {
        let marks = marks_get(group.group, true);
        node.frame(*session, 1, Body::Marks(marks));
        node.wait(*session, 1);
    }
    let send = Node::send_of(node.id(), To::Group(group.group), "seen by all");
    node.frame(ann, 2, Body::Send(send));
    let sent = node.wait_sent(ann, 2);
    node.run(200);
    for session in &sessions {
        let mark = frame::Mark {
            conversation: group.group,
            seen_up_to: sent.msg_id,
        };
        node.frame(*session, 0, Body::Mark(mark));
    }
    let told = |node: &Node| {
        let seen = |session: &SessionId| {
            let receipts = node.receipts(*session);
            let seen = receipts
                .iter()
                .filter(|mark| mark.seen_up_to == sent.msg_id);
            seen.count()
        };
        sessions.iter().map(seen).sum::<usize>()
    };
    let all = (MEMBERS * MEMBERS) as usize;
    node.run_until(5_000, |node| told(node) >= all);
}

/// Resuming from the first event in a loop must not get unlimited bandwidth.
#[test]
fn who_has_a_long_inbox_sent_again_and_again_waits_for_it() {
    let mut node = wide();
    let ann = node.attach("ann", 1, None);
    fill(&mut node, ann, "bob", 300, 60_000);
    let mut took = Vec::new();
    for device in 1..=8 {
        let begun = node.now.mono_ms;
        let bobs = node.attach("bob", device, Node::resume_from(0));
        node.credit(bobs, 10_000);
        // Looking at 18 MB is not for nothing.
        while node.events(bobs).len() < 300 {
            node.run(20);
        }
        took.push(node.now.mono_ms - begun);
    }
    // A hundred megabytes are there at once, twenty more a second.
    assert!(took[..5].iter().all(|ms| *ms < 200), "{took:?}");
    assert!(
        took[6..].iter().all(|ms| (600..1_500).contains(ms)),
        "{took:?}"
    );
}

/// The page must not depend on other activity in the shard.
#[test]
fn who_waits_for_a_page_has_it_when_the_time_is_over() {
    let mut node = Node::new(1, 1);
    let ann = node.attach("ann", 1, None);
    node.attach("bob", 1, None);
    node.text(ann, 1, "bob", "hi");
    node.wait_sent(ann, 1);
    node.run(5_000);
    let (bob, shard) = (UserId::of("default", "bob"), node.shard_of("bob"));
    // A hundred thousand are there, and twenty thousand a second come back.
    let led = node.host.shards.get_mut(&shard).unwrap();
    let accounts = &mut led.leader.as_mut().unwrap().rate_limiter;
    accounts.caught_up(&node.host.shared.settings, node.now, bob, 160_000);
    let begun = node.now.mono_ms;
    let second = node.attach("bob", 2, Node::resume_from(0));
    node.run_until(10_000, |node| node.texts(second) == ["hi"]);
    let took = node.now.mono_ms - begun;
    assert!((2_990..3_010).contains(&took), "{took} ms");
}

/// Catching up on marks is rate limited too.
#[test]
fn marks_that_were_missed_wait_for_their_time_as_events_do() {
    let mut node = Node::new(1, 1);
    let ann = node.attach("ann", 1, None);
    let bobs = node.attach("bob", 1, None);
    node.text(ann, 1, "bob", "hi");
    node.wait_sent(ann, 1);
    node.run_until(500, |node| !node.events(bobs).is_empty());
    node.ack(bobs, 1);
    node.run_until(5_000, |node| !node.receipts(ann).is_empty());
    node.run(5_000);
    let (user, shard) = (UserId::of("default", "ann"), node.shard_of("ann"));
    let led = node.host.shards.get_mut(&shard).unwrap();
    let accounts = &mut led.leader.as_mut().unwrap().rate_limiter;
    accounts.caught_up(&node.host.shared.settings, node.now, user, 160_000);
    let begun = node.now.mono_ms;
    let second = node.attach("ann", 2, Node::resume_from(1));
    node.run_until(10_000, |node| !node.receipts(second).is_empty());
    let took = node.now.mono_ms - begun;
    assert!((2_990..3_010).contains(&took), "{took} ms");
}
