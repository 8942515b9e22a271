//! The metrics of uploaded files.

use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};

use super::{Reason, catalog::Catalog};

/// Uploads, downloads and failures of the store.
#[derive(Debug, Default)]
pub(crate) struct MediaMetrics {
    pub uploads: Family<Reason, Counter>,
    pub stored_bytes: Counter,
    pub redirects: Counter,
    pub folder_reads: Counter,
    pub store_errors: Counter,
    pub transfers: Gauge,
}

impl MediaMetrics {
    pub(crate) fn count_upload(&self, reason: &'static str) {
        self.uploads.get_or_create(&Reason { reason }).inc();
    }

    pub(super) fn register(&self, catalog: &mut Catalog) {
        catalog.add(
            "media_uploads",
            "Uploads that were `started`, `finished`, `expired` or `refused` for a limit",
            &self.uploads,
        );
        catalog.add(
            "media_stored_bytes",
            "Bytes of the finished uploads",
            &self.stored_bytes,
        );
        catalog.add(
            "media_redirects",
            "Downloads that were redirected to a signed URL",
            &self.redirects,
        );
        catalog.add(
            "media_folder_reads",
            "Downloads that this node served from the media folder",
            &self.folder_reads,
        );
        catalog.add(
            "media_store_errors",
            "Failed calls to the media folder or bucket",
            &self.store_errors,
        );
        catalog.add(
            "media_transfers",
            "Open HTTP requests for media on the client port",
            &self.transfers,
        );
    }
}
