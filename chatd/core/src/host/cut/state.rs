//! A leader's state of its shard's cuts.

use chat_wire::ids::ShardId;

use crate::{compaction::Hold, message::Says, plant::is_planted, shard::backup::CutRow};

/// What a leader knows of its shard's cuts.
#[derive(Debug, Default)]
pub(in crate::host) struct CutState {
    pub(super) applied: CutRow,
    /// The highest number that a message has carried.
    pub(super) heard: u64,
    pub(super) waiting: Vec<(ShardId, Says)>,
    pub(super) waiting_bytes: usize,
    /// The hold with which compaction was last planned.
    pub(super) hold: Hold,
}

impl CutState {
    /// Marks a message with the shard's cut, if that is above the last backup that has `ended`.
    pub(in crate::host) fn stamp(&self, ended: u64, says: Says) -> Says {
        let crosses = is_planted!(ConfirmationCrossesCut) && matches!(says, Says::OutboxApplied(_));
        if self.applied.number > ended && !crosses {
            return Says::AfterCut(self.applied.number, Box::new(says));
        }
        says
    }
}
