//! Follows the restore of a backup, and the role that the cluster has afterwards. It does no I/O.

mod readiness;

use chat_admin::{BackupReport, ClusterRole};

pub(crate) use self::readiness::{may_miss_backups, missed, verdict as readiness};
use crate::{
    cluster::Cluster,
    crd::{RestoreMode, RestoreStatus},
    finding::{Finding, Verdict},
    layout::Layout,
    object::{RESTORED_BY, ROLE, annotation},
    observed::Observed,
};

pub(crate) const OWNER: &str = "Owner";
pub(crate) const COPY: &str = "Copy";
pub(crate) const UNCONFIRMED: &str = "Unconfirmed";

/// The name of a role in the status and on the claims.
pub(crate) const fn role_name(role: ClusterRole) -> &'static str {
    match role {
        ClusterRole::Owner => OWNER,
        ClusterRole::Copy => COPY,
        ClusterRole::Successor => "Successor",
        ClusterRole::Unconfirmed => UNCONFIRMED,
        _ => "Unknown",
    }
}

/// The role on the claims. If they differ, a promotion is being recorded, so `Copy` is out of date.
pub(crate) fn recorded_role(observed: &Observed) -> Option<&str> {
    let roles = observed
        .member_claims()
        .filter_map(|it| annotation(&it.metadata, ROLE));
    roles.min_by_key(|it| *it == COPY)
}

/// Whether the cluster has run, and no node still has to download a backup.
pub(crate) fn has_data(cluster: &Cluster, observed: &Observed) -> bool {
    let has_run = observed.member_claims().any(|it| Layout::of(it).is_some());
    cluster.status.current_version.is_some()
        || (has_run && observed.unfinished_restore(cluster).is_none())
}

/// Whether the cluster acts as a copy, or may turn out to be one when its restore has ended.
pub(crate) fn may_be_copy(cluster: &Cluster, observed: &Observed) -> bool {
    let reported = observed.backups.as_ref().map(|it| role_name(it.role));
    let role = reported
        .or_else(|| Some(&cluster.status.restore.as_ref()?.role))
        .or_else(|| recorded_role(observed));
    match role {
        Some(role) => ![OWNER, UNCONFIRMED].contains(&role),
        None => {
            observed.recorded(RESTORED_BY).is_some()
                || (observed.overrides.bootstrap.is_some() && !has_data(cluster, observed))
        }
    }
}

fn declared_mode(observed: &Observed) -> Option<RestoreMode> {
    Some(observed.overrides.bootstrap.as_ref()?.mode)
}

/// Refuses a new resource that is declared a copy, but would run as whatever its volumes hold.
pub(crate) fn not_a_copy(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    let is_refused = declared_mode(observed) == Some(RestoreMode::Copy)
        && cluster.status.cluster_id.is_none()
        && recorded_role(observed).map_or_else(|| has_data(cluster, observed), |it| it != COPY);
    let message = "spec.bootstrap.mode is Copy, but the existing claims hold a cluster that is not recorded as a copy. It could change the backups and media files of its source, so the operator starts no pod. Rehearse under another name or namespace. If these claims hold the cluster that serves your users, remove spec.bootstrap.mode.";
    is_refused.then(|| Finding::new("VolumesMismatch", message))
}

/// Explains a refused bootstrap, if its `cause` lies in the backup.
pub(crate) fn failure(cause: &str) -> Option<Finding> {
    let (_, cause) = cause.split_once("cannot be restored: ")?;
    let advice = if cause.trim_end().ends_with("holds no backup") {
        " To start empty while there is none, set spec.bootstrap.optional."
    } else if cause.contains("but a cluster has backed up there") {
        " On Kubernetes, that means removing spec.bootstrap."
    } else if cause.contains("restore.encryption_keys_file") {
        " On Kubernetes, that is the Secret in spec.bootstrap.encryptionKeysSecretRef."
    } else {
        ""
    };
    let cause = cause.trim_end().trim_end_matches('.');
    let message = format!("The backup of spec.bootstrap cannot be restored: {cause}.{advice}");
    Some(Finding::new("RestoreFailed", message))
}

pub(crate) fn is_promotion_due(observed: &Observed) -> bool {
    // A copy waits as a successor, but an unconfirmed cluster refuses while its source holds a lease.
    let accepts = |it: &BackupReport| {
        it.role == ClusterRole::Copy
            || (it.role == ClusterRole::Unconfirmed && it.shared_with.is_empty())
    };
    declared_mode(observed) == Some(RestoreMode::Replacement)
        && observed.backups.iter().any(accepts)
}

/// While no node answers, the recorded origin stays.
pub(crate) fn status(cluster: &Cluster, observed: &Observed) -> Option<RestoreStatus> {
    let Some(report) = &observed.backups else {
        return cluster.status.restore.clone();
    };
    Some(RestoreStatus {
        backup: report.restored_backup.clone()?,
        role: role_name(report.role).to_owned(),
    })
}

/// The condition `BucketsShared`, or `None` if no node has answered.
pub(crate) fn shared(observed: &Observed) -> Option<Verdict> {
    let related = &observed.backups.as_ref()?.shared_with;
    let finding = if related.is_empty() {
        let message = "No related cluster writes to this cluster's buckets.";
        Finding::new("NotShared", message)
    } else {
        let message = format!(
            "A related cluster holds a lease in spec.backup.destination or spec.media.bucket: {}. Both call the same webhooks, and neither deletes media files. If this lasts, stop the one that your users do not use, and keep its volumes.",
            related.join(", ")
        );
        Finding::new("RelatedClusterRuns", message)
    };
    Some((Some(!related.is_empty()), finding))
}

/// The condition `Copy`, or `None` if no node reports a restore.
pub(crate) fn copy(observed: &Observed) -> Option<Verdict> {
    let report = observed.backups.as_ref()?;
    let backup = report.restored_backup.as_ref()?;
    let (holds, reason, role) = match report.role {
        ClusterRole::Owner => (Some(false), "ReplacedSource", "It has replaced its source."),
        ClusterRole::Copy => (
            Some(true),
            "CopyOfSource",
            "It changes none of its source's backups and media files, sends nothing to the source's webhooks and devices, and gets no new public address. If the source is gone for good, set spec.bootstrap.mode to Replacement.",
        ),
        ClusterRole::Successor => (
            Some(true),
            "WaitingForSource",
            "It acts as a copy until its source has stopped and the source's lease has expired.",
        ),
        ClusterRole::Unconfirmed => (
            None,
            "SourceUnconfirmed",
            "Its source may still run, so it deletes no media file. If the source is gone for good, set spec.bootstrap.mode to Replacement. The promotion waits while BucketsShared is True.",
        ),
        _ => (None, "UnknownRole", "This operator does not know its role."),
    };
    let message = format!("The cluster was restored from the backup {backup}. {role}");
    Some((holds, Finding::new(reason, message)))
}
