//! Measures the disk, memory and certificate gauges when metrics are scraped.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use chatd_core::runtime::MemoryUse;

use crate::base::tls::{self, Certificate};
use crate::edge::overload::monitor::anonymous_bytes;
use crate::peer::Certificates;
use crate::shards::Shards;
use crate::shards::mailboxes::Sessions;
use crate::telemetry::logging;
use crate::telemetry::metrics::{CertificateRole, Metrics};

const DISK_INTERVAL: Duration = Duration::from_secs(2);

/// Where the measured values come from.
pub(crate) struct Sources {
    pub data: PathBuf,
    pub memory_budget_bytes: u64,
    pub client_certificate: Option<Arc<Certificate>>,
    pub admin_certificate: Option<Arc<Certificate>>,
}

impl Sources {
    /// A value that the system does not report leaves its gauge unchanged.
    pub(super) fn measure(&self, metrics: &Metrics, peer: Option<&Certificates>) {
        measure_disk(&self.data, metrics);
        for (shown, counted) in [
            (&metrics.log_lines_dropped, &logging::DROPPED),
            (&metrics.audit_lines_dropped, &logging::audit::DROPPED),
        ] {
            shown.inner().fetch_max(counted.get(), Relaxed);
        }
        if let Ok(bytes) = anonymous_bytes() {
            metrics.memory_used_bytes.set(gauge(bytes));
        }
        metrics
            .memory_limit_bytes
            .set(gauge(self.memory_budget_bytes));
        let served = |certificate: &Option<Arc<Certificate>>| certificate.as_ref()?.expires_at();
        let peer = peer.and_then(|it| tls::expires_at(&it.current().shown.certificate));
        for (certificate, expiry) in [
            ("client", served(&self.client_certificate)),
            ("admin", served(&self.admin_certificate)),
            ("peer", peer),
        ] {
            if let Some(expiry) = expiry {
                let label = CertificateRole { certificate };
                metrics.certificate_expiry.get_or_create(&label).set(expiry);
            }
        }
    }
}

/// Keeps the disk gauges current, because peers read them before they plan moves to this node.
pub(crate) async fn watch_disk(data: PathBuf, metrics: Arc<Metrics>) {
    loop {
        let data = data.clone();
        let metrics = Arc::clone(&metrics);
        drop(tokio::task::spawn_blocking(move || measure_disk(&data, &metrics)).await);
        tokio::time::sleep(DISK_INTERVAL).await;
    }
}

fn measure_disk(data: &Path, metrics: &Metrics) {
    if let Ok(volume) = rustix::fs::statvfs(data) {
        let bytes = |blocks: u64| gauge(blocks.saturating_mul(volume.f_frsize));
        metrics.disk_free_bytes.set(bytes(volume.f_bavail));
        metrics.disk_total_bytes.set(bytes(volume.f_blocks));
    }
}

pub(super) fn gauge(value: impl TryInto<i64>) -> i64 {
    value.try_into().unwrap_or(i64::MAX)
}

/// Sets the memory of the parts that do not count it themselves.
pub(super) fn measure_memory(shards: &Shards, sessions: &Sessions, metrics: &Metrics) {
    let others = [
        ("block_cache", shards.files.cache().bytes()),
        ("sessions", sessions.queued_bytes()),
        ("shard_queues", shards.queued_bytes()),
        ("peers", shards.peers().queued_bytes()),
    ];
    let of_hosts = MemoryUse::PARTS.into_iter().zip(shards.memory.bytes());
    let others = others.map(|(part, bytes)| (part, bytes as u64));
    for (part, bytes) in of_hosts
        .chain(others)
        .chain([("snapshots", shards.snapshot_bytes())])
    {
        metrics.memory.part(part).set(gauge(bytes));
    }
}
