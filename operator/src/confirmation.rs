//! Holds back the values of a spec that delete volumes or backups or that ignore backups, until a person confirms them. It does no I/O.
//!
//! A confirmation is an annotation of the resource, which Helm's history does not hold. It counts for one generation
//! of one resource, so neither a rollback nor a reinstall can use an earlier one.

use serde_json::json;

use crate::{
    cluster::Cluster,
    crd::{BackupRetention, ReclaimPolicy, ReconcileMode},
    finding::Finding,
    object::{BACKUP_RETENTION, annotation, hash},
    observed::Observed,
    quantity::seconds,
};

/// The command that sets the annotation, or `None` if a person has run it.
pub(crate) fn missing(cluster: &Cluster, key: &str) -> Option<String> {
    let value = hash(&json!([cluster.uid, cluster.generation]));
    (cluster.annotations.get(key) != Some(&value)).then(|| {
        format!(
            "kubectl annotate --overwrite --namespace {} chatcluster {} {key}={value}",
            cluster.namespace, cluster.name
        )
    })
}

/// Replaces an unconfirmed `Delete` by `Retain`, and returns the note about it.
pub(crate) fn keep_volumes(cluster: &mut Cluster) -> Option<String> {
    // A paused operator changes no owner reference, and so can promise nothing.
    let applies = cluster.owns_data() && cluster.spec.reconcile != ReconcileMode::Paused;
    let command = missing(cluster, "chat.dev/confirm-delete").filter(|_| applies)?;
    cluster.spec.storage.reclaim.on_delete = ReclaimPolicy::Retain;
    Some(format!(
        "spec.storage.reclaim.onDelete is Delete, but the claims and keys outlive the ChatCluster until you run {command} to confirm."
    ))
}

/// Replaces unconfirmed lower limits by those that the claims record, and returns the note about it.
pub(crate) fn keep_backups(cluster: &mut Cluster, observed: &Observed) -> Option<String> {
    let command = missing(cluster, "chat.dev/confirm-backup-retention")?;
    let wanted = &mut cluster.spec.backup.as_mut()?.retention;
    let recorded = observed
        .member_claims()
        .filter_map(|it| serde_json::from_str(annotation(&it.metadata, BACKUP_RETENTION)?).ok())
        .find(|it| deletes_more(wanted, it))?;
    *wanted = recorded;
    Some(format!(
        "spec.backup.retention would delete more backups, so the earlier limits ({}) apply until you run {command} to confirm.",
        json!(wanted)
    ))
}

/// Why a new cluster does not start. Beside the backups of a lost cluster, it would serve without that one's bans.
pub(crate) fn empty_start(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    let command = missing(cluster, "chat.dev/confirm-empty-start")?;
    let (reason, problem) = match observed.earlier_backups.as_ref()? {
        Ok(found) if found.backups.is_empty() => return None,
        Ok(_) => (
            "DestinationInUse",
            "It holds the backups of another cluster. Restore them with spec.bootstrap, or choose another prefix".to_owned(),
        ),
        Err(cause) => (
            "DestinationUnreadable",
            format!("It may hold backups, but cannot be read: {cause}"),
        ),
    };
    let message = format!(
        "No empty cluster starts beside spec.backup.destination until you run {command} to confirm. {problem}."
    );
    Some(Finding::new(reason, message))
}

fn deletes_more(new: &BackupRetention, old: &BackupRetention) -> bool {
    let age = |it: &BackupRetention| it.age.as_deref().and_then(seconds).unwrap_or(u64::MAX);
    // Each of these fields keeps backups, and without any of them all backups stay.
    let numbers = |it: &BackupRetention| match [it.count, it.hourly, it.daily] {
        [None, None, None] => [i32::MAX; 3],
        numbers => numbers.map(Option::unwrap_or_default),
    };
    let mut pairs = numbers(new).into_iter().zip(numbers(old));
    age(new) < age(old) || pairs.any(|(new, old)| new < old)
}
