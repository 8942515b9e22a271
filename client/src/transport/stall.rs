//! Notices that a network has stopped passing UDP. A slow server still acknowledges packets, so it does not
//! look the same.

use std::time::Duration;

/// Packets count as unanswered after this time or three round trips, whichever is longer.
const MIN_STALL: Duration = Duration::from_secs(1);

/// The last sample of a QUIC connection's counters.
#[derive(Default)]
pub(super) struct Stall {
    sent: u64,
    received: u64,
    unanswered_since_ms: Option<u64>,
}

impl Stall {
    /// Takes a sample, and returns whether the connection has stalled. `sent` counts the frames that need an
    /// acknowledgement, with their retransmissions.
    pub(super) fn sample(&mut self, now_ms: u64, sent: u64, received: u64, rtt: Duration) -> bool {
        if received != self.received {
            self.unanswered_since_ms = None;
        } else if sent != self.sent {
            self.unanswered_since_ms.get_or_insert(now_ms);
        }
        (self.sent, self.received) = (sent, received);
        let waited_ms = now_ms - self.unanswered_since_ms.unwrap_or(now_ms);
        Duration::from_millis(waited_ms) >= MIN_STALL.max(3 * rtt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unacknowledged_packets_are_a_stall() {
        let mut stall = Stall::default();
        for (now_ms, sent, received, expected) in [
            (0, 1, 1, false),
            (1_000, 1, 1, false),
            (9_000, 2, 1, false),
            (10_499, 3, 1, false),
            (10_500, 3, 1, true),
            (10_600, 4, 2, false),
        ] {
            let found = stall.sample(now_ms, sent, received, Duration::from_millis(500));
            assert_eq!(found, expected, "at {now_ms} ms");
        }
    }
}
