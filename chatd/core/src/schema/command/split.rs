//! The commands and reports of a doubling. Decision 71 describes the protocol.

use crate::schema::settings::seal::SplitOrder;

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
    /// The log index through which the followers should flush too before the pause. It is 0 below feature level 6.
    #[prost(uint64, tag = "5")]
    pub flush_index: u64,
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
