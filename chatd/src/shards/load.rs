//! The load figures that the threads publish: each shard thread's queueing delay, and the WAL's usage
//! and progress.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The disk counts as stalled when a round of the WAL thread takes this long.
const HANGS_MS: u64 = 5_000;

/// The load figures of a node's threads.
pub(super) struct Load {
    pub(super) queues: Vec<QueueAge>,
    /// The size of the WAL's files, as a percentage of its budget.
    pub(super) log_percent: AtomicU64,
    /// The durable end of the WAL at start-up. The next field is its current value.
    pub(super) log_began_at: u64,
    pub(super) log_end: AtomicU64,
    /// When the WAL thread began its current round, or `u64::MAX` between rounds.
    pub(super) round_began_ms: AtomicU64,
}

impl Load {
    pub(super) fn new(threads: usize, log_began_at: u64) -> Self {
        Self {
            queues: (0..threads).map(|_| QueueAge::default()).collect(),
            log_percent: AtomicU64::new(0),
            log_began_at,
            round_began_ms: AtomicU64::new(u64::MAX),
            log_end: AtomicU64::new(0),
        }
    }

    pub(super) fn disk_hangs(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.round_began_ms.load(Ordering::Relaxed)) >= HANGS_MS
    }
}

/// Measures a shard thread's queueing delay with a probe message. While the probe is unanswered, the
/// delay is the age of the probe.
#[derive(Default)]
pub(super) struct QueueAge {
    /// When the unanswered probe was created, or 0 if there is none.
    asked_ms: AtomicU64,
    /// Whether the probe has entered the queue.
    is_sent: AtomicBool,
    /// The last measured delay.
    measured_ms: AtomicU64,
}

impl QueueAge {
    /// Returns the current delay, and sends the next probe if none is outstanding.
    pub(super) fn look(&self, now_ms: u64, ask: impl FnOnce() -> bool) -> u64 {
        let asked_ms = self.asked_ms.load(Ordering::Acquire);
        let age_ms = if asked_ms == 0 {
            self.is_sent.store(false, Ordering::Relaxed);
            self.asked_ms.store(now_ms.max(1), Ordering::Release);
            self.measured_ms.swap(0, Ordering::Relaxed)
        } else {
            now_ms.saturating_sub(asked_ms)
        };
        if !self.is_sent.load(Ordering::Relaxed) {
            self.is_sent.store(ask(), Ordering::Relaxed);
        }
        age_ms
    }

    /// Answers the probe. `waited_ms` is how long requests have waited inside the thread's fair
    /// queue.
    pub(super) fn answer(&self, now_ms: u64, waited_ms: u64) {
        let asked_ms = self.asked_ms.load(Ordering::Acquire);
        let age_ms = now_ms.saturating_sub(asked_ms).max(waited_ms);
        self.measured_ms.store(age_ms, Ordering::Relaxed);
        self.asked_ms.store(0, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// While a thread has no time to answer, its queue must not be mistaken for a new one.
    #[test]
    fn a_thread_that_does_not_answer_is_waited_for_ever_longer() {
        let queue = QueueAge::default();
        assert_eq!(queue.look(1_000, || true), 0);
        let asked_again = || unreachable!("the question stands in the queue");
        assert_eq!(queue.look(1_250, asked_again), 250);
        assert_eq!(queue.look(4_000, asked_again), 3_000);
        queue.answer(4_100, 0);
        assert_eq!(queue.look(4_250, || true), 3_100);
        queue.answer(4_251, 900);
        assert_eq!(
            queue.look(4_500, || true),
            900,
            "what waits behind the queue counts"
        );
    }

    #[test]
    fn a_full_queue_is_as_old_as_the_wish_to_ask() {
        let queue = QueueAge::default();
        assert_eq!(queue.look(1_000, || false), 0);
        assert_eq!(queue.look(1_250, || false), 250);
        assert_eq!(queue.look(1_500, || true), 500);
        queue.answer(1_501, 0);
        assert_eq!(queue.look(1_750, || true), 501);
    }
}
