//! The replies to reads of queues.

use crate::access::queued::Item;
use crate::schema::rows::queue::QueueState;

/// Events of one queue.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Batch {
    /// The events.
    #[prost(message, repeated, tag = "1")]
    pub items: Vec<Item>,
    /// The [`QueueState::version`].
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// The time until an event that is not in this batch becomes due.
    #[prost(uint64, optional, tag = "3")]
    pub wait_ms: Option<u64>,
    /// Whether a list continues after these events.
    #[prost(bool, tag = "4")]
    pub more: bool,
    /// The shard has the rules of feature level 4, so a Settle command may use the fields of that level.
    #[prost(bool, tag = "5")]
    pub accepts_leases: bool,
}

/// A queue of one shard.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct QueueStatus {
    /// The queue's id.
    #[prost(fixed64, tag = "1")]
    pub queue: u64,
    /// The queue's counters.
    #[prost(message, required, tag = "2")]
    pub state: QueueState,
    /// Whether the queue's endpoint was deleted, so that its rows are to be purged.
    #[prost(bool, tag = "3")]
    pub is_orphaned: bool,
}
