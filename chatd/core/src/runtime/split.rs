//! A leader's state of a doubling.

pub(super) mod coordinator;
pub(super) mod precedence;

use self::coordinator::Coordinator;
use crate::replication::topology::Topology;
use crate::replication::topology::split::Stage;
use crate::schema::command::split::SplitReport;
use crate::schema::settings::seal::{Phase, SplitOrder};

/// A leader delays merges for at most this long at a time, because each further run slows the reads.
const MAX_MERGE_DELAY_MS: u64 = 10_000;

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
    /// Since when the doubling has delayed merges.
    merges_wait_since_ms: Option<u64>,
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

    /// Whether new merges wait, as they do from the order to flush until the children serve. A merge would
    /// compete with the pause for CPU, and the child would repeat it.
    pub(super) fn delays_merges(&mut self, now_ms: u64, stage: Stage) -> bool {
        let is_doubling = stage == Stage::Splitting
            || stage == Stage::Preparing && self.order.phase() != Phase::Serve;
        let since_ms = &mut self.merges_wait_since_ms;
        *since_ms = is_doubling.then(|| since_ms.unwrap_or(now_ms));
        since_ms.is_some_and(|it| now_ms < it + MAX_MERGE_DELAY_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_doubling_delays_merges_for_a_bounded_time() {
        let mut state = SplitState::default();
        assert!(!state.delays_merges(0, Stage::Preparing));
        state.order.set_phase(Phase::Flush);
        assert!(state.delays_merges(1_000, Stage::Preparing));
        state.order.set_phase(Phase::Pause);
        assert!(state.delays_merges(2_000, Stage::Preparing));
        assert!(state.delays_merges(10_999, Stage::Splitting));
        assert!(!state.delays_merges(11_000, Stage::Splitting));
        assert!(!state.delays_merges(12_000, Stage::Trimming));
        assert!(state.delays_merges(13_000, Stage::Preparing));
    }
}
