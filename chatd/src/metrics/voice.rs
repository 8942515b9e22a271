//! The metrics of push-to-talk.

use prometheus_client::metrics::{counter::Counter, family::Family};

use super::{Reason, catalog::Catalog};

/// Grants, and packets of audio.
#[derive(Debug, Default)]
pub(crate) struct VoiceMetrics {
    pub floors: Family<Reason, Counter>,
    pub received: Counter,
    pub sent: Counter,
    pub datagrams: Counter,
    pub forwarded: Counter,
    dropped: Family<Reason, Counter>,
}

impl VoiceMetrics {
    /// Counts a packet that this node has dropped.
    pub(crate) fn count_dropped(&self, reason: &'static str) {
        self.dropped.get_or_create(&Reason { reason }).inc();
    }

    pub(super) fn register(&self, catalog: &mut Catalog) {
        catalog.add(
            "voice_floor_events",
            "Floor requests of this node's clients, as `granted` or `busy`, and the ends of their grants, as `released`, `silent`, `time_limit` or `lost`",
            &self.floors,
        );
        catalog.add(
            "voice_packets_received",
            "Audio packets accepted from speakers",
            &self.received,
        );
        catalog.add(
            "voice_packets_sent",
            "Audio packets written to listeners",
            &self.sent,
        );
        catalog.add(
            "voice_datagrams_sent",
            "Audio packets written to listeners as QUIC datagrams",
            &self.datagrams,
        );
        catalog.add(
            "voice_packets_forwarded",
            "Copies of audio packets queued for the listeners on other nodes, one for each node",
            &self.forwarded,
        );
        catalog.add(
            "voice_packets_dropped",
            "Audio packets dropped, as `no_floor`, `too_large`, `rate_limited`, `overloaded`, `peer_link`, `stale`, `late` or `slow_client`",
            &self.dropped,
        );
    }
}
