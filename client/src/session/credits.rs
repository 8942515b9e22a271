//! Sizes the event credits by the link's throughput. Answers share the link with events, so they wait for
//! every event that the server has credits for. `web/sdk/engine/credits.ts` has the same rules.

/// The credits of HELLO. WELCOME can share a TLS record with their events, and then waits for them.
const HELLO_WINDOW: f64 = 2.0;
/// About the time that those events add to the measured round trip on a slow link.
const HELLO_EVENTS_MS: f64 = 100.0;
/// The window after WELCOME, before anything is known about the link.
const FIRST_WINDOW: f64 = 16.0;
/// A window holds at least these bytes, which take half a second at 64 kbit/s.
const MIN_WINDOW_BYTES: f64 = 4_000.0;
/// The bounds of the time that a whole window should take to arrive, which is otherwise two round trips.
const MIN_TARGET_MS: f64 = 750.0;
const MAX_TARGET_MS: f64 = 6_000.0;
/// The most that one batch multiplies the window by.
const MAX_GROWTH: f64 = 4.0;

/// The event credits of one connection.
pub(super) struct Credits {
    /// The size of the application's buffer.
    buffer: u32,
    /// The free places in that buffer that the server has no credits for.
    pub(super) free: u32,
    /// The credits whose events have not arrived.
    granted: u32,
    /// The events that the link carries in `target_ms`.
    window: f64,
    target_ms: f64,
    /// When HELLO was sent, or the last batch arrived.
    last_ms: u64,
}

impl Credits {
    /// `unread` events are in the buffer already.
    pub(super) const fn new(now_ms: u64, buffer: u32, unread: u32) -> Self {
        Self {
            buffer,
            free: buffer.saturating_sub(unread),
            granted: 0,
            window: HELLO_WINDOW,
            target_ms: MIN_TARGET_MS,
            last_ms: now_ms,
        }
    }

    pub(super) fn welcomed(&mut self, now_ms: u64) {
        let round_trip_ms = now_ms.saturating_sub(self.last_ms) as f64 - HELLO_EVENTS_MS;
        self.window = FIRST_WINDOW;
        self.target_ms = (2.0 * round_trip_ms).clamp(MIN_TARGET_MS, MAX_TARGET_MS);
    }

    /// Counts a batch of events.
    pub(super) fn arrived(&mut self, now_ms: u64, events: u32, bytes: usize) {
        let elapsed = now_ms.saturating_sub(self.last_ms) as f64 / self.target_ms;
        let count = f64::from(events);
        // A whole window measures the link. A smaller batch enters a moving average of the rate.
        let window = if count >= self.window.floor() {
            count / elapsed.max(1.0 / MAX_GROWTH)
        } else {
            (self.window + count) / (1.0 + elapsed)
        };
        let least = (MIN_WINDOW_BYTES * count / bytes.max(1) as f64).clamp(2.0, FIRST_WINDOW);
        self.window = window.max(least).min(self.buffer.into());
        self.granted = self.granted.saturating_sub(events);
        self.last_ms = now_ms;
    }

    /// Counts events that have left the buffer.
    pub(super) const fn release(&mut self, events: u32) {
        self.free = self.free.saturating_add(events);
    }

    /// Takes the credits to grant now, if they are worth a frame.
    pub(super) fn grant(&mut self) -> Option<u32> {
        #[expect(clippy::cast_possible_truncation, reason = "the buffer bounds it")]
        let window = (self.window as u32).min(self.buffer);
        let credits = window.saturating_sub(self.granted).min(self.free);
        (credits >= (window / 2).max(1)).then(|| {
            self.granted += credits;
            self.free -= credits;
            credits
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a backlog over a round trip of 300 ms, and returns the events of each round.
    fn rounds<const N: usize>(credits: &mut Credits, event_bytes: u32, kbits: u32) -> [u32; N] {
        [(); N].map(|()| {
            let events = credits.grant().unwrap();
            let bytes = events * event_bytes;
            let now_ms = credits.last_ms + u64::from(300 + bytes * 8 / kbits);
            credits.arrived(now_ms, events, bytes as usize);
            credits.release(events);
            events
        })
    }

    #[test]
    fn the_window_follows_the_link_in_both_directions() {
        let mut credits = Credits::new(0, 1024, 0);
        credits.welcomed(300);
        assert!(matches!(
            rounds::<6>(&mut credits, 350, 100_000),
            [16, .., 1024]
        ));
        assert_eq!(rounds(&mut credits, 350, 64), [1024, 17, 12, 11]);
        assert_eq!(rounds(&mut credits, 20_000, 64), [11, 2, 2]);
    }

    #[test]
    fn a_full_buffer_stops_the_credits() {
        let mut credits = Credits::new(0, 100, 90);
        credits.welcomed(0);
        assert_eq!(credits.grant(), Some(10));
        credits.arrived(1, 10, 100);
        assert_eq!(credits.grant(), None);
        credits.release(20);
        assert_eq!(credits.grant(), Some(20));
    }
}
