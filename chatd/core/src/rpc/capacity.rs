//! Bounds the disk space that doublings take. A dry run and the check before each doubling use the same bound.

use crate::base::level::{Feature, Level};
use crate::schema::settings::RETENTION_PAUSED;

/// The small segments that the flushes of a split leave in each shard take at most this much.
const NEW_SHARD_BYTES: u64 = 64 << 10;

/// What a replica holds, and how that grows when its shard doubles.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Footprint {
    /// The size of its segments.
    #[prost(uint64, tag = "1")]
    pub stored_bytes: u64,
    /// The size of what it has yet to flush.
    #[prost(uint64, tag = "2")]
    pub unflushed_bytes: u64,
    /// The part of both that a parent and its child may each keep, such as the text of a group's message.
    #[prost(uint64, tag = "3")]
    pub copied_bytes: u64,
}

impl Footprint {
    /// The most that the replica and its descendants store after this many doublings.
    #[must_use]
    pub const fn bytes_after(&self, doublings: u32) -> u64 {
        let new_shards = (1 << doublings) - 1;
        self.stored_bytes
            + self.unflushed_bytes
            + new_shards * (self.copied_bytes + NEW_SHARD_BYTES)
    }

    /// The most free space that the doublings take. A segment stays until parent and child have both rewritten it.
    #[must_use]
    pub const fn needed_bytes(&self, doublings: u32) -> u64 {
        self.bytes_after(doublings.saturating_sub(1)) + self.bytes_after(doublings)
            - self.stored_bytes
    }
}

/// A node's report of a replica that is ready for a doubling.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Capacity {
    /// The attempt of the split.
    #[prost(uint64, tag = "1")]
    pub attempt: u64,
    /// The replica's id.
    #[prost(uint64, tag = "2")]
    pub replica: u64,
    /// The free space that the replica needs for one doubling.
    #[prost(uint64, tag = "3")]
    pub needed_bytes: u64,
    /// The node's free space above its reserve.
    #[prost(uint64, tag = "4")]
    pub free_bytes: u64,
    /// The most shards that the node's memory and settings allow.
    #[prost(uint32, tag = "5")]
    pub max_shards: u32,
    /// The most that the replica and its child store after that doubling.
    #[prost(uint64, tag = "6")]
    pub doubled_bytes: u64,
    /// The last log index that the replica has flushed.
    #[prost(uint64, tag = "7")]
    pub flushed: u64,
}

/// The retention size, which a doubling must not make the shards exceed.
#[derive(Clone, Copy, Debug, Default)]
pub struct SizeLimit {
    bytes: u64,
    is_total: bool,
}

impl SizeLimit {
    /// Takes the cluster's setting. A paused limit counts too, because it will apply again.
    #[must_use]
    pub fn new(level: Level, retention_bytes: u64) -> Self {
        Self {
            bytes: retention_bytes & !RETENTION_PAUSED,
            is_total: level.has(Feature::TotalRetention),
        }
    }

    /// Why a doubling to `shards` could delete messages. They store at most `doubled_bytes`, if that is known.
    #[must_use]
    pub fn objection(self, shards: u32, doubled_bytes: Option<u64>) -> Option<String> {
        let early = "at this feature level a split with a retention size could delete messages: \
                     upgrade all nodes, then run `chatctl cluster finalize`";
        match doubled_bytes {
            _ if self.bytes == 0 => None,
            _ if !self.is_total => Some(early.to_owned()),
            None => Some("a shard has not reported its size".to_owned()),
            Some(bytes) if bytes <= self.bytes => None,
            Some(bytes) => Some(format!(
                "{shards} shards may store up to {} MiB with their copies of shared messages, and retention \
                 would delete the oldest ones: raise the retention size above that",
                bytes.div_ceil(1 << 20)
            )),
        }
    }
}
