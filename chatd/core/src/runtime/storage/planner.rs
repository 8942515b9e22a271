//! Decides when a leader looks for the next step of compaction or retention.

use crate::base::time::Now;
use crate::runtime::compaction::Retention;

/// An age limit is checked at least this often.
const MAX_CHECK_MS: u64 = 60_000;
/// The clock may jump ahead by this much and still count at once.
const MAX_STEP_MS: u64 = 10_000;
/// A larger jump ahead counts after it has lasted this long.
const JUMP_DELAY_MS: u64 = 3_600_000;
/// A new leader's clock may be this far ahead of the shard's newest message and still count at once.
const MAX_IDLE_MS: u64 = 24 * 3_600_000;

/// When a leader looks for the next step.
#[derive(Debug, Default)]
pub(crate) struct Planner {
    /// The replica's layout version and the limits at the last check.
    checked: Option<(u64, Retention)>,
    due_ms: Option<u64>,
    /// The number of the last proposed step. The next one waits until it is applied.
    proposed: u64,
    /// The time that the age limit is measured against, and when it was read.
    clock: Option<Now>,
    /// When the system clock was first seen ahead of that time.
    jumped_ms: Option<u64>,
}

impl Planner {
    pub(crate) const fn due_ms(&self) -> Option<u64> {
        self.due_ms
    }

    /// Whether a check is due. If so, it counts as done.
    pub(crate) fn begin_check(&mut self, now_ms: u64, version: u64, retention: Retention) -> bool {
        let state = Some((version, retention));
        if self.checked == state && self.due_ms.is_none_or(|due_ms| now_ms < due_ms) {
            return false;
        }
        let interval_ms = retention.flush_interval_ms();
        self.checked = state;
        self.due_ms = interval_ms.map(|ms| now_ms + ms.min(MAX_CHECK_MS));
        true
    }

    /// Whether a step was proposed after the one with this number, which is the last applied one.
    pub(crate) const fn awaits_proposal(&self, applied: u64) -> bool {
        applied < self.proposed
    }

    pub(crate) const fn proposed(&mut self, number: u64) {
        self.proposed = number;
    }

    pub(crate) const fn retry_at(&mut self, due_ms: u64) {
        self.due_ms = Some(due_ms);
    }

    /// Whether the leader has read its clock.
    pub(crate) const fn has_clock(&self) -> bool {
        self.clock.is_some()
    }

    /// Takes a new leader's first reading. A long time since the shard's newest message counts as a jump ahead,
    /// because a node can start with a wrong clock.
    pub(crate) fn start_clock(&mut self, now: Now, newest_ms: Option<u64>) {
        let distant_ms = newest_ms.filter(|ms| ms + MAX_IDLE_MS < now.unix_ms);
        let unix_ms = distant_ms.unwrap_or(now.unix_ms);
        self.clock = Some(Now { unix_ms, ..now });
    }

    /// The system clock, except that a jump ahead counts only after it has lasted for an hour. A
    /// clock that is wrong for a shorter time therefore expires nothing early.
    pub(crate) fn steady_ms(&mut self, now: Now) -> u64 {
        let expected = |last: Now| last.unix_ms + now.mono_ms.saturating_sub(last.mono_ms);
        let expected_ms = self.clock.map_or(now.unix_ms, expected);
        let has_jumped = now.unix_ms > expected_ms + MAX_STEP_MS;
        let since_ms = has_jumped.then(|| self.jumped_ms.unwrap_or(now.mono_ms));
        self.jumped_ms = since_ms.filter(|since_ms| now.mono_ms < since_ms + JUMP_DELAY_MS);
        let unix_ms = self.jumped_ms.map_or(now.unix_ms, |_| expected_ms);
        self.clock = Some(Now { unix_ms, ..now });
        unix_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_long_after_the_newest_message_counts_as_a_jump() {
        for (idle_ms, first_ms) in [(MAX_IDLE_MS, 5 + MAX_IDLE_MS), (MAX_IDLE_MS + 1, 5)] {
            let at = |mono_ms| Now {
                mono_ms,
                unix_ms: 5 + idle_ms + mono_ms,
            };
            let mut planner = Planner::default();
            planner.start_clock(at(0), Some(5));
            assert_eq!(planner.steady_ms(at(0)), first_ms);
            let later = at(JUMP_DELAY_MS);
            assert_eq!(planner.steady_ms(later), later.unix_ms);
        }
    }

    #[test]
    fn a_jump_ahead_counts_only_after_an_hour() {
        const YEAR_MS: u64 = 365 * 24 * 3_600_000;
        let mut planner = Planner::default();
        let mut offset = |mono_ms: u64, ahead_ms: u64| {
            let unix_ms = mono_ms + ahead_ms;
            planner.steady_ms(Now { mono_ms, unix_ms }) - mono_ms
        };
        assert_eq!(offset(0, 0), 0);
        assert_eq!(offset(1_000, YEAR_MS), 0);
        assert_eq!(offset(2_000, 500), 500);
        assert_eq!(offset(3_000, YEAR_MS), 500);
        assert_eq!(offset(3_000 + JUMP_DELAY_MS - 1, YEAR_MS), 500);
        assert_eq!(offset(3_000 + JUMP_DELAY_MS, YEAR_MS), YEAR_MS);
    }
}
