//! Tests of hosts and sessions together, on virtual time.

mod authorization;
mod backpressure;
mod bounds;
mod cold;
mod costs;
mod delivery;
mod elsewhere;
mod everything;
mod fair_queue;
mod groups;
mod leader_changes;
mod lookups;
mod memory;
mod noisy_neighbours;
mod piggybacking;
mod presence;
mod recovery;
mod voice;
mod wal_space;

use chat_proto::{
    frame::{self, Body},
    ids::ShardId,
};

use super::Host;
use crate::replication::store::ShardStore;
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::leader::Leader;

/// What only tests ask of a host.
impl<S: ShardStore> Host<S> {
    fn leaders(&self) -> impl Iterator<Item = &Leader> {
        self.shards
            .values()
            .filter_map(|shard| shard.leader.as_deref())
    }

    /// Sessions that follow marks at a shard.
    fn receipt_subscribers(&self, shard: ShardId) -> usize {
        let leader = self.shards[&shard].leader.as_ref();
        leader.map_or(0, |leader| leader.sessions.subscriber_count())
    }

    /// The worst sizes of what is proposed and not on its way to the disk.
    fn unsent_bytes(&self) -> u64 {
        let shards = self.shards.values();
        shards.map(|shard| shard.state.unsent.bytes()).sum()
    }

    /// Effects for which there is room without asking for memory.
    fn kept_effects(&mut self) -> usize {
        self.leaving.capacity() + self.shared.effects().capacity()
    }

    /// Users whose accounts are kept.
    fn accounts(&self) -> usize {
        self.leaders().map(|leader| leader.rate_limiter.len()).sum()
    }

    /// Watched (session, user) pairs.
    fn watches(&self) -> usize {
        self.leaders()
            .map(|leader| leader.features.presence.watches_here())
            .sum()
    }
}

#[test]
fn a_message_is_sent_delivered_acknowledged_and_receipted() {
    let mut node = Node::new(8, 1);
    let ann = node.attach("ann", 1, None);
    let bob = node.attach("bob", 1, None);
    assert_eq!(node.welcome(ann).unwrap().name, "ann");

    node.text(ann, 7, "bob", "hello");
    let sent = node.wait_sent(ann, 7);
    assert!(!sent.duplicate);
    node.run_until(1000, |node| {
        !node.texts(bob).is_empty() && !node.texts(ann).is_empty()
    });
    let event = node.events(bob)[0].clone();
    assert_eq!((event.inbox_seq, event.msg_id), (1, sent.msg_id));
    assert_eq!(event.sender_name, "ann");
    // The sender's own history.
    let copy = node.events(ann)[0].clone();
    assert_eq!((copy.inbox_seq, copy.msg_id), (1, sent.msg_id));
    assert_eq!(node.host.counters().delivered, 2);

    node.ack(bob, 1);
    node.run_until(2000, |node| !node.receipts(ann).is_empty());
    let receipt = node.receipts(ann)[0];
    assert_eq!(
        (receipt.delivered_up_to, receipt.seen_up_to),
        (sent.msg_id, 0)
    );
    assert_eq!((receipt.from_version, receipt.to_version), (0, 1));

    let mark = frame::Mark {
        conversation: event.conversation,
        seen_up_to: sent.msg_id,
    };
    node.frame(bob, 0, Body::Mark(mark));
    node.run_until(2000, |node| node.receipts(ann).len() == 2);
    assert_eq!(node.receipts(ann)[1].seen_up_to, sent.msg_id);
    // SEEN is a receipt for oneself too.
    node.run_until(2000, |node| !node.receipts(bob).is_empty());
}
