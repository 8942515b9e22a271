//! The commands and messages of a doubling. Decision 71 describes the protocol.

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

/// What a shard's leader tells the coordinator.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct SplitReport {
    /// The newest order that the leader knows, with the shard's own epoch.
    #[prost(message, required, tag = "1")]
    pub order: SplitOrder,
    /// Whether the shard has carried out that order.
    #[prost(bool, tag = "2")]
    pub is_done: bool,
    /// The shard cannot be sealed, because a late delivery has refilled an outbox.
    #[prost(bool, tag = "3")]
    pub has_refilled: bool,
    /// The revision of a sealed shard's placement, which its child inherits.
    #[prost(uint64, tag = "4")]
    pub placement_revision: u64,
}

/// Doubles a shard's own map. It is a flush, and stands alone in its entry.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Split {
    /// The new epoch. The command applies only at the one before it.
    #[prost(uint32, tag = "1")]
    pub epoch: u32,
}

/// Deletes some of the queued events that belong to the other half of the shard's last split.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct DivideQueues {}
