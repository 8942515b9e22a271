//! A host stays within the memory of its node.

use chat_proto::error::Code;

use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::users::User;

const MAX_BYTES: u64 = 1_000_000;

fn used_bytes(node: &Node) -> u64 {
    node.host.settings().memory.bytes()[0]
}

fn say(node: &mut Node, from: User, to: usize, bytes: usize) -> Result<(), Code> {
    let to = User::attach(node, &format!("user{to}"), 1);
    let sent = from.try_say(node, to.id, &"x".repeat(bytes));
    node.run(100);
    sent.map(drop)
}

#[test]
fn writes_are_refused_while_flushes_free_no_memory() {
    let mut node = Node::with(4, 1, |host, session| {
        (host.max_memory_bytes, host.memory_bytes) = (MAX_BYTES, MAX_BYTES / 4);
        session.limits.sends_burst = 100_000;
    });
    let ann = User::attach(&mut node, "ann", 1);
    node.flusher_works = false;
    let refusal = (0..12).find_map(|to| say(&mut node, ann, to, 60_000).err());
    assert_eq!(refusal, Some(Code::Overloaded));
    node.flusher_works = true;
    node.run(2_000);
    assert_eq!(say(&mut node, ann, 0, 60_000), Ok(()));
}

#[test]
fn shards_that_were_filled_with_more_memory_replay_in_turns() {
    let mut node = Node::with(32, 1, |_, session| session.limits.sends_burst = 100_000);
    for at in 0..60 {
        let from = User::attach(&mut node, &format!("sender{at}"), 1);
        say(&mut node, from, at, 30_000).unwrap();
    }
    assert!(used_bytes(&node) > 2 * MAX_BYTES);
    (node.settings.max_memory_bytes, node.settings.memory_bytes) = (MAX_BYTES, MAX_BYTES / 4);
    node.settings.memory = std::sync::Arc::default();
    node.crash();
    node.run_until(10_000, |node| {
        assert!(used_bytes(node) < MAX_BYTES);
        node.host.status().iter().all(|it| it.serves) && used_bytes(node) > 0
    });
}

#[test]
fn idle_pairs_of_shards_take_no_memory_and_deliver_again() {
    let mut node = Node::with(256, 1, |_, session| session.limits.sends_burst = 100_000);
    let ann = User::attach(&mut node, "ann", 1);
    for round in 1..=2 {
        (0..150).for_each(|to| say(&mut node, ann, to, 1).unwrap());
        node.run(2_000);
        assert_eq!(node.texts(ann.session).len(), 150 * round);
        assert!(node.host.settings().memory.bytes()[3] < 4_000);
    }
}

#[test]
fn a_shutdown_flushes_all_but_the_smallest_shards() {
    let mut node = Node::with(4, 1, |host, _| host.memory_bytes = MAX_BYTES);
    let ann = User::attach(&mut node, "ann", 1);
    say(&mut node, ann, 0, 60_000).unwrap();
    node.flusher_works = false;
    node.host.finish();
    node.run(100);
    assert!(node.host.is_flushing_only_replica());
    node.flusher_works = true;
    node.run(100);
    assert!(!node.host.is_flushing_only_replica());
    let with_message = ["ann", "user0"].map(|name| node.shard_of(name));
    for shard in node.host.status() {
        assert_eq!(shard.flushed > 0, with_message.contains(&shard.shard));
    }
}
