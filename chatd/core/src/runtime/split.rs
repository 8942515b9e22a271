//! A leader's state of a doubling.

pub(super) mod coordinator;
pub(super) mod precedence;

use self::coordinator::Coordinator;
use crate::replication::topology::Topology;
use crate::schema::command::split::SplitReport;
use crate::schema::settings::seal::SplitOrder;

/// What a leader has been told and has proposed for a doubling.
#[derive(Debug, Default)]
pub(super) struct SplitState {
    /// The newest order that this leader has received, and the applied index at that time.
    pub(super) order: SplitOrder,
    pub(super) ordered_at: u64,
    pub(super) reported: Option<SplitReport>,
    /// Until this time, the shard takes no writes while it has a backlog.
    pub(super) throttled_until_ms: u64,
    /// When the pause of writes ends by itself, unless the shard is sealed.
    pub(super) paused_until_ms: u64,
    /// The log index of the last proposal that seals or unseals the shard.
    pub(super) seal_at: u64,
    /// The log index of the last proposed Split or step.
    pub(super) proposed_at: u64,
    pub(super) due_ms: Option<u64>,
    /// On shard 0, the applied topology, once it has been read.
    pub(super) topology: Option<Box<Topology>>,
    pub(super) coordinator: Option<Box<Coordinator>>,
}

impl SplitState {
    pub(super) fn coordinator(&mut self) -> &mut Coordinator {
        self.coordinator.get_or_insert_default()
    }
}
