//! A leader's state of its shard's cuts.

use chat_proto::ids::ShardId;

use super::compaction::Hold;
use crate::base::plant::is_planted;
use crate::rpc::between_shards::ShardPayload;
use crate::schema::rows::app_move::Moves;
use crate::shard::backup::CutRow;

/// What a leader knows of its shard's cuts.
#[derive(Debug, Default)]
pub(super) struct CutState {
    pub(super) applied: CutRow,
    pub(super) moves: Moves,
    /// The highest cut number that a received message has carried.
    pub(super) received: u64,
    pub(super) waiting: Vec<(ShardId, ShardPayload)>,
    pub(super) waiting_bytes: usize,
    /// The hold with which compaction was last planned.
    pub(super) hold: Hold,
}

impl CutState {
    /// Marks a message with the shard's cut, if that is above the last backup that has `ended`.
    pub(super) fn stamp(&self, ended: u64, payload: ShardPayload) -> ShardPayload {
        let crosses = is_planted!(ConfirmationCrossesCut)
            && matches!(payload, ShardPayload::OutboxApplied(_));
        if self.applied.number > ended && !crosses {
            return ShardPayload::AfterCut(self.applied.number, Box::new(payload));
        }
        payload
    }
}
