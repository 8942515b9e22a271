//! The orders that pause and seal a shard for a doubling. A shard's settings keep the last one.

/// What the coordinator wants the shards to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Phase {
    /// The shards serve as usual.
    Serve = 0,
    /// The shards flush, so that the flush during the pause is short.
    Flush = 1,
    /// The shards redirect the writes of sessions, and drain their outboxes.
    Pause = 2,
    /// The shards commit a seal, which stops all writes.
    Seal = 3,
}

/// An order of the coordinator. As a command, it seals or unseals a shard.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct SplitOrder {
    /// The epoch of the map that is to double.
    #[prost(uint32, tag = "1")]
    pub epoch: u32,
    /// The attempt, which shard 0 has committed.
    #[prost(uint64, tag = "2")]
    pub attempt: u64,
    /// Counts the orders of that attempt.
    #[prost(uint32, tag = "3")]
    pub round: u32,
    /// What the shards are to do.
    #[prost(enumeration = "Phase", tag = "4")]
    pub phase: i32,
}

impl SplitOrder {
    pub(crate) fn is_after(&self, other: &Self) -> bool {
        (self.attempt, self.round) > (other.attempt, other.round)
    }
}
