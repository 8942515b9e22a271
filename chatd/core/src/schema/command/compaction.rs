//! The commands that flush memtables, plan merges and expire old messages.

use crate::replication::store::RunId;

/// The command that makes every replica write the state before its entry to segments.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Flush {}

/// The command that raises the retention low-water mark and the deduplication limit of one inbox.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LowWaterMark {
    /// The key of the inbox.
    #[prost(fixed64, tag = "1")]
    pub inbox: u64,
    /// The first event that can still be read.
    #[prost(uint64, tag = "2")]
    pub oldest_seq: u64,
    /// Client ids dated before this (ms since 1970) are TOO_OLD.
    #[prost(uint64, tag = "3")]
    pub dedup_before_ms: u64,
}

/// Plans one merge. Every replica executes it in the background.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Merge {
    /// One more than the number of the last Merge or Expire. Any other number is refused.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// Adjacent runs, oldest first. Either all of them have expired or none has.
    #[prost(message, repeated, tag = "2")]
    pub inputs: Vec<RunName>,
    /// If this is not 0, the merge removes what was erased or deleted up to the run with this log index.
    #[prost(uint64, tag = "60")]
    pub rewrite_through: u64,
    /// The inputs are the oldest runs that still hold the other half of a split shard.
    #[prost(bool, tag = "80")]
    pub trims: bool,
}

/// Raises the shard's retention low-water mark.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Expire {
    /// One more than the number of the last Merge or Expire. Any other number is refused.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The highest log index of a run. Its events, and those of all older runs, are hidden.
    #[prost(uint64, tag = "2")]
    pub through: u64,
    /// Client ids that are dated before this time get TOO_OLD.
    #[prost(uint64, tag = "3")]
    pub ids_before_ms: u64,
}

/// The stored form of a [`RunId`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct RunName {
    /// The run's highest log index.
    #[prost(uint64, tag = "1")]
    pub position: u64,
    /// The run's level.
    #[prost(uint32, tag = "2")]
    pub level: u32,
}

impl From<RunId> for RunName {
    fn from(RunId { position, level }: RunId) -> Self {
        let level = level.into();
        Self { position, level }
    }
}

impl From<RunName> for RunId {
    fn from(RunName { position, level }: RunName) -> Self {
        let level = level.try_into().unwrap_or(u8::MAX);
        Self { position, level }
    }
}
