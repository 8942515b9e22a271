//! Flow control for events. The window withholds the client's credits so that a shard does not send more
//! events than the connection's mailbox holds.
//!
//! A client counts events, but a mailbox counts bytes, and an event has from a few bytes to 64 KiB. The
//! shard therefore gets credits for about half a mailbox, estimated from recent event sizes, and gets more
//! as the socket drains the mailbox. A slow reader is slowed down and stays connected. A client that does
//! not read falls behind, and the shard ends its session.
//!
//! Known limit: when events suddenly grow from bytes to 64 KiB, those in flight may overflow the mailbox
//! once. The client then resumes with a small window.

use chat_proto::limits::CONTENT_BYTES;

/// The most credits that the shard may hold, however small the events are.
const MAX_EVENTS: u32 = 1_024;

/// The event credits of one session, split into those given to the shard and those withheld.
#[derive(Debug)]
pub(super) struct Window {
    /// The most bytes of events that may be in flight.
    bytes: u32,
    /// The estimated size of an event. It starts at the worst case.
    event_bytes: u32,
    /// The credits that the shard holds and has not used.
    out: u32,
    /// The client's credits that the shard has not been given.
    held: u32,
}

impl Window {
    /// Creates the window for a mailbox of this size.
    pub(super) fn new(mailbox_bytes: usize) -> Self {
        Self {
            bytes: u32::try_from(mailbox_bytes / 2).unwrap_or(u32::MAX),
            event_bytes: CONTENT_BYTES,
            out: 0,
            held: 0,
        }
    }

    /// The credits for a new leader. Those that the previous leader held are reclaimed.
    pub(super) fn open(&mut self) -> u32 {
        self.held = self.held.saturating_add(std::mem::take(&mut self.out));
        self.release()
    }

    /// Adds credits that the client has granted.
    pub(super) fn grant(&mut self, credits: u32) {
        self.held = self.held.saturating_add(credits);
    }

    /// Records that events have left the mailbox, and updates the estimate of their size.
    pub(super) fn took(&mut self, events: usize, bytes: usize) {
        let events = u32::try_from(events).unwrap_or(u32::MAX).max(1);
        self.out = self.out.saturating_sub(events);
        let mean = u32::try_from(bytes).unwrap_or(u32::MAX) / events;
        // The estimate rises at once and falls slowly.
        self.event_bytes = mean.max(self.event_bytes / 4 * 3).max(64);
    }

    /// Takes the credits to give to the shard now. Returns 0 while the shard holds more than half of the window.
    pub(super) fn release(&mut self) -> u32 {
        let size = (self.bytes / self.event_bytes).clamp(1, MAX_EVENTS);
        if self.out > size / 2 {
            return 0;
        }
        let credits = self.held.min(size - self.out);
        self.held -= credits;
        self.out += credits;
        credits
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        /// For any grants and deliveries, the shard never holds more than the window, no credit is lost or created, and
        /// the shard gets credits as long as the client grants some.
        #[test]
        fn credits_are_conserved_and_bounded(
            first in 0u32..2_000,
            steps in prop::collection::vec((0u32..500, 1usize..64, 1usize..70_000), 1..60),
        ) {
            let mut window = Window::new(8 << 20);
            window.grant(first);
            let mut shard = u64::from(window.open());
            let mut granted = u64::from(first);
            let mut delivered = 0;
            for (more, events, event_bytes) in steps {
                window.grant(more);
                granted += u64::from(more);
                let events = events.min(usize::try_from(shard).unwrap());
                if events > 0 {
                    window.took(events, events * event_bytes);
                    shard -= events as u64;
                    delivered += events as u64;
                }
                let credits = window.release();
                shard += u64::from(credits);
                prop_assert_eq!(shard + u64::from(window.held) + delivered, granted);
                prop_assert!(shard <= u64::from(MAX_EVENTS));
                prop_assert!(shard > 0 || delivered == granted);
                if credits > 0 {
                    prop_assert!(shard * u64::from(window.event_bytes) <= 4 << 20 || shard == 1);
                }
            }
        }
    }

    #[test]
    fn small_events_get_a_wide_window_and_long_ones_a_narrow_one() {
        let mut window = Window::new(8 << 20);
        window.grant(u32::MAX);
        assert_eq!(window.open(), 64, "at first the worst is assumed");
        for _ in 0..40 {
            window.took(32, 32 * 300);
            window.release();
        }
        assert!((513..=1_024).contains(&window.out), "{}", window.out);
        window.took(32, 32 * 65_536);
        assert_eq!(window.release(), 0, "more than enough are out");
    }
}
