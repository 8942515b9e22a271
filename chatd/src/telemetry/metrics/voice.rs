//! The metrics of push-to-talk.

use prometheus_client::metrics::{counter::Counter, family::Family};

use super::Reason;
use super::catalog::metrics;

metrics! {
    /// Grants, and packets of audio.
    #[derive(Debug)]
    pub(crate) struct VoiceMetrics {
        pub floors: Family<Reason, Counter> => "voice_floor_events",
            "Floor requests of this node's clients, as `granted` or `busy`, and the ends of their grants, as `released`, `silent`, `time_limit` or `lost`";
        pub received: Counter => "voice_packets_received", "Audio packets accepted from speakers";
        pub sent: Counter => "voice_packets_sent", "Audio packets written to listeners";
        pub datagrams: Counter => "voice_datagrams_sent",
            "Audio packets written to listeners as QUIC datagrams";
        pub forwarded: Counter => "voice_packets_forwarded",
            "Copies of audio packets queued for the listeners on other nodes, one for each node";
        dropped: Family<Reason, Counter> => "voice_packets_dropped",
            "Audio packets dropped, as `no_floor`, `too_large`, `rate_limited`, `overloaded`, `peer_link`, `stale`, `late` or `slow_client`";
    }
}

impl VoiceMetrics {
    /// Counts a packet that this node has dropped.
    pub(crate) fn count_dropped(&self, reason: &'static str) {
        self.dropped.get_or_create(&Reason { reason }).inc();
    }
}
