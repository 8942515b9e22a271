//! Decides when a split goes before writes and backups, which could otherwise delay it without end. Both yield only for
//! a bounded time, because the split may be waiting for something else.

use crate::replication::topology::split::Stage;

/// A backlog gets this long to clear by itself.
const THROTTLE_AFTER_MS: u64 = 5_000;
/// One doubling throttles the writes for at most this long in all.
const MAX_THROTTLE_MS: u64 = 60_000;
/// How often the coordinator repeats its throttle request. A leader follows each one for `THROTTLE_LEASE_MS`.
const THROTTLE_INTERVAL_MS: u64 = 500;
pub(crate) const THROTTLE_LEASE_MS: u64 = 2_000;
/// After a backup job, the next one waits this long for a doubling, or `TRIMMING_GAP_MS` for the plans of trimming.
const PREPARING_GAP_MS: u64 = 90_000;
const TRIMMING_GAP_MS: u64 = 5_000;

/// What the coordinator has been waiting for.
#[derive(Debug, Default)]
pub(crate) struct Precedence {
    /// When a backup job was last seen running.
    backup_seen_ms: Option<u64>,
    throttle_from_ms: Option<u64>,
    /// How long the requests for this doubling have throttled the writes, and when the last one runs out.
    throttled_ms: u64,
    throttled_until_ms: u64,
    next_request_ms: u64,
    is_request_due: bool,
}

impl Precedence {
    pub(super) const fn backup_runs(&mut self, now_ms: u64) {
        self.backup_seen_ms = Some(now_ms);
        self.begin_attempt();
    }

    pub(crate) fn delays_backups(&self, now_ms: u64, stage: Stage) -> bool {
        let gap_ms = match stage {
            Stage::Ended => return false,
            Stage::Preparing => PREPARING_GAP_MS,
            Stage::Splitting | Stage::Trimming => TRIMMING_GAP_MS,
        };
        self.backup_seen_ms.is_some_and(|ms| now_ms < ms + gap_ms)
    }

    pub(super) const fn begin_attempt(&mut self) {
        self.throttle_from_ms = None;
    }

    /// Resets the throttle budget, after a doubling or at the end of the split.
    pub(super) const fn renew_budget(&mut self) {
        self.throttled_ms = 0;
    }

    /// Records that all replicas are ready, so only load delays the pause. An aborted pause has already shown that.
    pub(super) fn schedule_throttle(&mut self, now_ms: u64, has_aborted: bool) {
        let delay_ms = if has_aborted { 0 } else { THROTTLE_AFTER_MS };
        let from_ms = *self.throttle_from_ms.get_or_insert(now_ms + delay_ms);
        let until_ms = now_ms + THROTTLE_LEASE_MS;
        let total_ms = self.throttled_ms + until_ms - self.throttled_until_ms.max(now_ms);
        if now_ms >= from_ms.max(self.next_request_ms) && total_ms <= MAX_THROTTLE_MS {
            self.throttled_ms = total_ms;
            self.throttled_until_ms = until_ms;
            self.next_request_ms = now_ms + THROTTLE_INTERVAL_MS;
            self.is_request_due = true;
        }
    }

    /// Whether the shards are to be asked to throttle their writes now.
    pub(crate) fn take_request(&mut self) -> bool {
        std::mem::take(&mut self.is_request_due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_give_way_for_a_bounded_time_and_an_unused_throttle_does_not_run_out() {
        let mut precedence = Precedence::default();
        assert!(!precedence.delays_backups(0, Stage::Preparing));
        precedence.backup_runs(0);
        let states = [0, 5_000, 65_000, 90_000].map(|now_ms| {
            precedence.schedule_throttle(now_ms, false);
            (
                precedence.take_request(),
                precedence.delays_backups(now_ms, Stage::Preparing),
            )
        });
        assert_eq!(
            states,
            [(false, true), (true, true), (true, true), (true, false)]
        );
    }
}
