//! The metrics of uploaded files.

use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};

use super::Reason;
use super::catalog::metrics;

metrics! {
    /// Uploads, downloads and failures of the store.
    #[derive(Debug)]
    pub(crate) struct MediaMetrics {
        pub uploads: Family<Reason, Counter> => "media_uploads",
            "Uploads that were `started`, `finished`, `expired` or `refused` for a limit";
        pub stored_bytes: Counter => "media_stored_bytes", "Bytes of the finished uploads";
        pub redirects: Counter => "media_redirects",
            "Downloads that were redirected to a signed URL";
        pub folder_reads: Counter => "media_folder_reads",
            "Downloads that this node served from the media folder";
        pub store_errors: Counter => "media_store_errors",
            "Failed calls to the media folder or bucket";
        pub transfers: Gauge => "media_transfers",
            "Open HTTP requests for media on the client port";
    }
}

impl MediaMetrics {
    pub(crate) fn count_upload(&self, reason: &'static str) {
        self.uploads.get_or_create(&Reason { reason }).inc();
    }
}
