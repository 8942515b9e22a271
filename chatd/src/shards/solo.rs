//! When the log thread does the shard threads' work too (decision 31).
//!
//! A message that travels alone gains nothing from two threads, and pays for two hand-overs. So while a *round* (a pass
//! over the shards, one write and one sync) is short, the log thread makes the passes itself, and what comes during
//! a sync is proposed after it. When rounds grow long, by load or by a slow disk, the shard threads take over
//! again. They do so by themselves if a round does not end: reads and heartbeats never wait long for the log's disk.

use std::time::Duration;

/// Rounds that take longer than this on average are worth more threads.
const LONG: Duration = Duration::from_millis(1);
/// The newest round is this part of the average.
const SMOOTHING: u32 = 8;
/// After it has ended, running solo is not tried for so long.
const RETRY_MS: u64 = 200;
/// Without a commit for so long it ends, so that an idle node has no thread that only looks on.
const IDLE_MS: u64 = 100;
/// Shard threads look this often whether a round has taken that long.
pub(super) const STALL_MS: u64 = 25;

/// What the log thread has measured.
#[derive(Debug, Default)]
pub(super) struct Solo {
    mean: Duration,
    committed_ms: u64,
    not_before_ms: u64,
}

impl Solo {
    /// Whether the next round is solo, after one that `took` so long and has `committed` something or not.
    pub(super) fn next(
        &mut self,
        now_ms: u64,
        was_solo: bool,
        took: Duration,
        committed: bool,
    ) -> bool {
        let is_idle = now_ms >= self.committed_ms + IDLE_MS;
        if committed {
            self.committed_ms = now_ms;
        }
        // Rounds without a commit count only if they are long: reads make them so.
        if committed || took > self.mean {
            self.mean = (self.mean * (SMOOTHING - 1) + took) / SMOOTHING;
        }
        let is_short = self.mean < LONG;
        if was_solo && !is_short {
            self.not_before_ms = now_ms + RETRY_MS;
        }
        is_short && !is_idle && now_ms >= self.not_before_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Duration = Duration::from_micros(100);
    const STALLED: Duration = Duration::from_millis(STALL_MS);

    fn running() -> Solo {
        let mut solo = Solo::default();
        assert!(
            !solo.next(1_000, false, SHORT, true),
            "one commit is no load"
        );
        assert!(solo.next(1_001, false, SHORT, true));
        solo
    }

    #[test]
    fn a_stalled_round_ends_it_for_a_while_whether_it_wrote_or_read() {
        for committed in [true, false] {
            let mut solo = running();
            assert!(!solo.next(1_010, true, STALLED, committed));
            let again_ms = (1_011..2_000).find(|now_ms| solo.next(*now_ms, false, SHORT, true));
            assert_eq!(again_ms, Some(1_010 + RETRY_MS));
        }
    }

    #[test]
    fn on_a_slow_disk_it_never_begins() {
        let mut solo = Solo::default();
        for now_ms in (1_000..2_000).step_by(10) {
            assert!(!solo.next(now_ms, false, Duration::from_millis(10), true));
            assert!((0..50).all(|_| !solo.next(now_ms, false, SHORT, false)));
        }
    }

    #[test]
    fn it_ends_with_the_load() {
        let mut solo = running();
        assert!(solo.next(1_000 + IDLE_MS, true, SHORT, false));
        assert!(!solo.next(1_001 + IDLE_MS, true, SHORT, false));
    }
}
