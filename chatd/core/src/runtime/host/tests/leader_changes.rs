//! Messages between shards that were lost while their destination changed its leader.

use chat_proto::ids::{SessionId, ShardId};

use super::groups::hundred_online;
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::requests::say;
use crate::runtime::interface::ToHost;

/// Runs for `ms` while no message between shards finds a leader.
fn run_without_leaders(node: &mut Node, ms: u64) {
    node.faults.lost = 100;
    node.run(ms);
    node.faults.lost = 0;
}

fn announce_leaders(node: &mut Node, shards: impl IntoIterator<Item = ShardId>) {
    let shards = shards.into_iter().collect();
    node.host.step(node.now, ToHost::Moved { shards });
}

/// A group of 100 with one acknowledged message, which has reached no other shard.
fn group_with_lost_message() -> (Node, Vec<SessionId>) {
    let (mut node, sessions, group) = hundred_online();
    say(&mut node, sessions[0], 2, group, "hello");
    run_without_leaders(&mut node, 20);
    node.wait_sent(sessions[0], 2);
    assert_eq!(recipients(&node, &sessions), 0);
    (node, sessions)
}

fn recipients(node: &Node, sessions: &[SessionId]) -> usize {
    let has_it_once = |session: &&SessionId| node.texts(**session) == ["hello"];
    sessions.iter().filter(has_it_once).count()
}

#[test]
fn a_group_message_reaches_new_leaders_without_the_resend_timer() {
    let (mut node, sessions) = group_with_lost_message();
    announce_leaders(&mut node, (1..=16).map(ShardId));
    node.run(20);
    assert_eq!(recipients(&node, &sessions), 100);
    node.run(3 * node.settings.outbox_resend_ms);
    assert_eq!(recipients(&node, &sessions), 100);
    assert_eq!(node.host.counters().outbox_resends, 0);
}

#[test]
fn outboxes_to_unchanged_leaders_wait_for_the_timer_and_are_counted() {
    let (mut node, sessions) = group_with_lost_message();
    let moved = node.shard_of("member1");
    let shards: Vec<_> = (0..100)
        .map(|number| node.shard_of(&format!("member{number}")))
        .collect();
    announce_leaders(&mut node, [moved]);
    node.run(20);
    let at_moved = shards.iter().filter(|shard| **shard == moved).count();
    assert_eq!(recipients(&node, &sessions), at_moved);
    node.run(3 * node.settings.outbox_resend_ms);
    assert_eq!(recipients(&node, &sessions), 100);
    let others = (1..=16).map(ShardId);
    let others = others.filter(|shard| *shard != moved && shards.contains(shard));
    assert_eq!(node.host.counters().outbox_resends, others.count() as u64);
}

#[test]
fn a_receipt_reaches_a_new_leader_without_the_resend_timer() {
    let mut node = Node::new(8, 1);
    let (ann, bob) = (node.attach("ann", 1, None), node.attach("bob", 1, None));
    let senders_shard = node.shard_of("ann");
    assert_ne!(senders_shard, node.shard_of("bob"));
    node.text(ann, 1, "bob", "hello");
    node.run(2_000);
    node.ack(bob, 1);
    run_without_leaders(&mut node, 400);
    assert!(node.receipts(ann).is_empty());
    announce_leaders(&mut node, [senders_shard]);
    node.run(200);
    assert_eq!(node.receipts(ann).len(), 1);
}
