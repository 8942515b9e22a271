//! Keeps the backups on the last accepted `spec.backup` while a later spec is checked or refused.

use std::borrow::Cow;

use serde_json::json;

use crate::{
    build::buckets::destination_hash, cluster::Cluster, object::BACKUP_DESTINATION,
    observed::Observed,
};

/// The cluster with the `spec.backup` that applies.
pub(crate) fn cluster(cluster: &Cluster, is_accepted: bool) -> Cow<'_, Cluster> {
    let recorded = cluster.status.accepted_backup.as_deref();
    let recorded = recorded.filter(|_| !is_accepted);
    // Without an earlier `spec.backup` there is nothing to go on with, and a request waits for the new one.
    let Some(backup) = recorded.and_then(|it| serde_json::from_str(it).ok()) else {
        return Cow::Borrowed(cluster);
    };
    let mut earlier = cluster.clone();
    (earlier.spec.backup, earlier.has_earlier_backup) = (Some(backup), true);
    Cow::Owned(earlier)
}

/// The value of `status.acceptedBackup`, which changes only once the pod template has the destination.
pub(crate) fn record(cluster: &Cluster, observed: &Observed, is_accepted: bool) -> Option<String> {
    let applied = observed.template_annotation(cluster, BACKUP_DESTINATION);
    if applied == destination_hash(cluster).as_deref() && is_accepted {
        Some(json!(cluster.spec.backup).to_string())
    } else {
        cluster.status.accepted_backup.clone()
    }
}
