//! Follows the restore of a backup, and the role that the cluster has afterwards. It does no I/O.

use chat_admin::ClusterRole;

use crate::{
    cluster::Cluster,
    crd::{RestoreMode, RestoreStatus},
    layout::Layout,
    observed::Observed,
    validate::{Finding, Verdict},
};

/// Whether the cluster has run, and no node still needs the source of a restore.
pub(crate) fn has_data(cluster: &Cluster, observed: &Observed) -> bool {
    let has_run = observed.claims.iter().any(|it| Layout::of(it).is_some());
    cluster.status.current_version.is_some() || (has_run && observed.unfinished_restore().is_none())
}

/// Explains a refused bootstrap, if its `cause` lies in the backup.
pub(crate) fn failure(cause: &str) -> Option<Finding> {
    let (_, cause) = cause.split_once("cannot be restored: ")?;
    let advice = if cause.trim_end().ends_with("holds no backup") {
        " To start empty while there is none, set spec.bootstrap.optional."
    } else {
        ""
    };
    let cause = cause.trim_end().trim_end_matches('.');
    let message = format!("The backup of spec.bootstrap cannot be restored: {cause}.{advice}");
    Some(Finding::new("RestoreFailed", message))
}

pub(crate) fn is_promotion_due(observed: &Observed) -> bool {
    let role = observed.backups.as_ref().map(|it| it.role);
    observed.overrides.declared_mode == Some(RestoreMode::Replacement)
        && matches!(role, Some(ClusterRole::Copy | ClusterRole::Unconfirmed))
}

/// While no node answers, the recorded origin stays.
pub(crate) fn status(cluster: &Cluster, observed: &Observed) -> Option<RestoreStatus> {
    let Some(report) = &observed.backups else {
        return cluster.status.restore.clone();
    };
    Some(RestoreStatus {
        backup: report.restored_backup.clone()?,
        role: format!("{:?}", report.role),
    })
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
            "It changes none of its source's backups and media files, and sends nothing to the source's webhooks and devices. If the source is gone for good, set spec.bootstrap.mode to Replacement.",
        ),
        ClusterRole::Successor => (
            Some(true),
            "WaitingForSource",
            "It acts as a copy until its source has stopped and the source's lease has expired.",
        ),
        ClusterRole::Unconfirmed => (
            None,
            "SourceUnconfirmed",
            "Its source holds no lease and may still run, so it deletes no media file. If the source is gone for good, set spec.bootstrap.mode to Replacement.",
        ),
        _ => (None, "UnknownRole", "This operator does not know its role."),
    };
    let message = format!("The cluster was restored from the backup {backup}. {role}");
    Some((holds, Finding::new(reason, message)))
}
