//! Measures delivery latency, from the timestamp in a message's ID until its event is written to the
//! receiver's socket.
//!
//! Only messages that were created during the connection count, because the backlog of an offline
//! device says nothing about the server. Known limit: the timestamp has a resolution of 1 ms and
//! comes from the proposer's clock.

use chat_proto::event::{Event, Kind};

use crate::base::clock;
use crate::telemetry::metrics::Histogram;

/// The timestamps of events that are queued but not yet written. The connection's output limit bounds
/// them.
#[derive(Debug)]
pub(super) struct Deliveries {
    began_unix_ms: u64,
    /// (time of messages, how many of that time).
    queued: Vec<(u64, u64)>,
}

impl Deliveries {
    /// Starts measuring for a connection that opened at this time.
    pub(super) const fn new(began_unix_ms: u64) -> Self {
        Self {
            began_unix_ms,
            queued: Vec::new(),
        }
    }

    /// Records events that have been queued.
    pub(super) fn note(&mut self, events: &[Event]) {
        for event in events {
            let made = event.header.msg_id.unix_ms();
            if event.header.kind != Kind::Message || made < self.began_unix_ms {
                continue;
            }
            match self.queued.last_mut() {
                Some((last, count)) if *last == made => *count += 1,
                _ => self.queued.push((made, 1)),
            }
        }
    }

    /// Records the latency of all queued events, which have now been written.
    pub(super) fn observe(&mut self, seconds: &Histogram) {
        if self.queued.is_empty() {
            return;
        }
        let now = clock::now().unix_ms;
        for (made, count) in std::mem::take(&mut self.queued) {
            #[expect(clippy::cast_precision_loss, reason = "milliseconds of a delivery")]
            seconds.observe_many(now.saturating_sub(made) as f64 / 1e3, count);
        }
    }
}
