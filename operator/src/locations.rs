//! Refuses a spec that would strand the media files, or write clear backups beside encrypted ones. It does no I/O.
//!
//! The claims record what the nodes have used, so the refusal also holds for a reinstall with other values.

use crate::{
    cluster::Cluster,
    confirmation,
    crd::Bucket,
    finding::Finding,
    object::{ENCRYPTED_BACKUPS, MEDIA_LOCATION},
    observed::Observed,
};

fn location(bucket: &Bucket) -> String {
    let url = bucket.url.trim_end_matches('/');
    match bucket.endpoint.as_ref().or(bucket.storage_account.as_ref()) {
        Some(server) => format!("{url} at {}", server.trim_end_matches('/')),
        None => url.to_owned(),
    }
}

fn media_location(cluster: &Cluster) -> String {
    let media = cluster.spec.media.as_ref();
    media.map_or_default(|it| location(&it.bucket))
}

/// The annotations for the claims, once the StatefulSet has the spec.
pub(crate) fn records(
    cluster: &Cluster,
    observed: &Observed,
) -> Vec<(&'static str, Option<String>)> {
    if !observed.has_current_template(cluster) || observed.cluster_id(cluster).is_none() {
        return Vec::new();
    }
    let has_backup = (cluster.status.backup.iter()).any(|it| it.last_success.is_some());
    let backup = cluster.spec.backup.iter();
    let encrypted = backup.filter(|it| has_backup && it.encryption_keys_secret_ref.is_some());
    let encrypted = encrypted.map(|it| (ENCRYPTED_BACKUPS, Some(location(&it.destination))));
    let media = Some(media_location(cluster)).filter(|it| !it.is_empty());
    encrypted.chain([(MEDIA_LOCATION, media)]).collect()
}

pub(crate) fn problem(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    if observed.has_current_template(cluster) {
        return None;
    }
    stranded_files(cluster, observed).or_else(|| clear_backups(cluster, observed))
}

fn stranded_files(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    let recorded = observed.recorded(MEDIA_LOCATION)?;
    let has_no_files = (observed.backups.iter()).any(|it| it.has_media_files == Some(false));
    if has_no_files || recorded == media_location(cluster) {
        return None;
    }
    let command = confirmation::missing(cluster, "chat.dev/confirm-media-move")?;
    let message = format!(
        "The media files are in {recorded}, which spec.media.bucket no longer names, so they could be neither downloaded nor erased. Put it back, or copy all of its objects to the new location and run {command} to confirm."
    );
    Some(Finding::new("MediaMoved", message))
}

fn clear_backups(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    let backup = cluster.spec.backup.as_ref()?;
    let recorded = observed.recorded(ENCRYPTED_BACKUPS)?;
    (backup.encryption_keys_secret_ref.is_none() && recorded == location(&backup.destination)).then(|| {
        let message = format!(
            "The backups in {recorded} are encrypted, and the next one would not be. Put spec.backup.encryptionKeysSecretRef back, or choose another spec.backup.destination."
        );
        Finding::new("EncryptionRemoved", message)
    })
}
