//! The calls by which a node hands a parent's segments to its child.

use chat_proto::ids::ShardId;

use super::Host;
use crate::replication::store::ShardStore;

/// A replica that has more committed entries to apply would prolong the pause of a doubling.
const MAX_UNAPPLIED: u64 = 1_000;

impl<S: ShardStore> Host<S> {
    /// Whether a replica is healthy enough for a doubling to begin.
    #[must_use]
    pub fn may_split(&self, shard: ShardId) -> bool {
        let state = self.shards.get(&shard).map(|it| &it.state);
        !self.shared.disk_full
            && self.is_running(shard)
            && state.is_some_and(|it| {
                it.replica.has_caught_up()
                    && it.replica.leader().is_some()
                    && it.replica.positions().1 <= it.applied + MAX_UNAPPLIED
            })
    }

    /// The epoch of the Split at which a parent waits, once it has flushed everything before that entry.
    #[must_use]
    pub fn awaits_child(&self, parent: ShardId) -> Option<u32> {
        let state = &self.shards.get(&parent)?.state;
        state
            .awaits_child
            .filter(|_| state.replica.store().flushed() == state.applied)
    }

    /// Lets a parent apply its Split to this epoch, because its local child needs nothing more from it.
    pub fn release_parent(&mut self, parent: ShardId, epoch: u32) {
        if self.awaits_child(parent) == Some(epoch) {
            self.at(parent, |shard, _| {
                (shard.state.awaits_child, shard.state.forked_epoch) = (None, epoch)
            });
        }
    }

    /// Starts an election without waiting for its timeout, unless the shard has a leader.
    pub fn campaign(&mut self, shard: ShardId) {
        self.at(shard, |shard, _| {
            if shard.state.stopped.is_none() && shard.state.replica.may_campaign() {
                // After a refusal, the usual timeout applies.
                drop(shard.state.replica.campaign());
            }
        });
    }
}
