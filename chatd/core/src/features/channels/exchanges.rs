//! Detects lost announcements and polls, so that a shard need not ask for the heads of quiet channels.
//!
//! A channel's home and a shard with members each keep a checksum of the messages that they have exchanged. The two
//! are equal unless a message was lost or is in flight, or one of the leaders has changed.

use std::collections::BTreeMap;

use chat_proto::ids::{GroupId, ShardId, mix64};

use crate::rpc::between_shards::head::ChannelHead;

/// One side's checksums, by the other shard.
#[derive(Debug, Default)]
pub(crate) struct Exchanges(BTreeMap<ShardId, u64>);

impl Exchanges {
    /// Counts a poll. The first one begins the checksum.
    pub(super) fn count_poll(&mut self, other: ShardId, known: &[(GroupId, u64)]) {
        let sum = self.0.entry(other).or_default();
        for (group, seq) in known {
            *sum = sum.wrapping_add(mix64(mix64(group.0) ^ !seq));
        }
    }

    pub(super) fn count_head(&mut self, other: ShardId, head: &ChannelHead) {
        if let Some(sum) = self.0.get_mut(&other) {
            *sum = sum.wrapping_add(mix64(mix64(head.group.0) ^ head.seq));
        }
    }

    pub(super) fn checksum(&self, other: ShardId) -> u64 {
        self.0.get(&other).copied().unwrap_or(0)
    }

    /// Takes the other side's checksum. The caller must then poll for all channels of that home.
    pub(super) fn adopt(&mut self, other: ShardId, checksum: u64) {
        self.0.insert(other, checksum);
    }
}
