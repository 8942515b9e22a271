//! The state that a leader keeps about its shard's move. A new leader needs none of it.

pub(super) mod steps;

use std::collections::BTreeSet;

/// A leader's soft state for moves.
#[derive(Debug, Default)]
pub(super) struct Moves {
    /// Nothing is to be done until the topology changes or a member asks for a rebuild.
    pub(super) is_idle: bool,
    pub(super) next_check_ms: u64,
    pub(super) next_report_ms: u64,
    /// The index of the empty entry that follows the last change.
    pub(super) barrier: Option<u64>,
    /// The log index that a member must have to count as caught up. It is raised again at `next_raise_ms`.
    pub(super) caught_up_at: u64,
    pub(super) next_raise_ms: u64,
    /// The members whose nodes have asked for a rebuild.
    pub(super) damaged: BTreeSet<u64>,
}

impl Moves {
    pub(super) fn due_ms(&self) -> Option<u64> {
        (!self.is_idle).then_some(self.next_check_ms)
    }

    pub(super) const fn wake(&mut self) {
        (self.is_idle, self.next_check_ms) = (false, 0);
    }
}
