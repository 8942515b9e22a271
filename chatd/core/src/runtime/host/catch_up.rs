//! The calls by which a snapshot transfer follows and supports the catch-up of another replica.

use chat_proto::ids::{NodeId, ShardId};

use super::Host;
use crate::replication::store::ShardStore;

impl<S: ShardStore> Host<S> {
    /// The last log index that the replica on `node` has acknowledged. `None` unless the shard is led here.
    #[must_use]
    pub fn matched(&self, shard: ShardId, node: NodeId) -> Option<u64> {
        let shard = self.shards.get(&shard)?;
        let (_, lag) = shard.lags().into_iter().find(|(of, _)| *of == node)?;
        Some(shard.state.replica.positions().0 - lag)
    }

    /// Sends the log after `position` to the replica on `node`, which has installed a snapshot there.
    pub fn resume_after(&mut self, shard: ShardId, node: NodeId, position: u64) {
        self.at(shard, |shard, _| {
            let followers = shard.state.replica.lags().into_iter().map(|(id, _)| id);
            let mut on_node = followers.filter(|id| shard.node_of(*id) == Some(node));
            if let Some(follower) = on_node.next() {
                shard.state.replica.probe_after(follower, position);
            }
        });
    }

    /// Limits the bytes that the shard's log takes in a second, or lifts the limit. It ends with the
    /// leadership.
    pub fn throttle(&mut self, shard: ShardId, bytes_per_second: Option<u64>) {
        let shard = self.shards.get_mut(&shard);
        if let Some(leader) = shard.and_then(|shard| shard.leader.as_mut()) {
            leader.throttle.bytes_per_second = bytes_per_second;
        }
    }
}
