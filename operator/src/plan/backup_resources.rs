//! Keeps one ChatBackup for each backup in the destination, and the status of all of them current.

use kube::ResourceExt as _;
use serde_json::json;

use super::action::Action;
use crate::{
    backup::resources::{listed, of_stored, status},
    cluster::Cluster,
    crd::BackupPhase,
    object::{Kind, NEVER_PRUNE},
    observed::Observed,
};

/// Only so many of the newest backups get a ChatBackup from the operator.
const MAX_LISTED: usize = 200;

pub(super) fn actions(cluster: &Cluster, observed: &Observed) -> Vec<Action> {
    let Some(resources) = &observed.backup_resources else {
        return Vec::new();
    };
    let mut missing = listed(cluster, observed).unwrap_or_default();
    let unlisted: Vec<_> = missing
        .drain(..missing.len().saturating_sub(MAX_LISTED))
        .collect();
    let mut actions = Vec::new();
    for resource in resources {
        let new = status(cluster, observed, resource);
        missing.retain(|it| new.id.as_ref() != Some(&it.id));
        let is_own = resource
            .owner_references()
            .iter()
            .any(|it| it.uid == cluster.uid);
        let is_obsolete = new.phase == BackupPhase::Deleted
            || (cluster.spec.backup.is_none() && observed.has_current_template(cluster))
            || unlisted.iter().any(|it| new.id.as_ref() == Some(&it.id));
        if is_own && is_obsolete {
            actions.extend(Action::delete(Kind::ChatBackup, &resource.metadata));
        } else if Some(&new) != resource.status.as_ref() {
            // A merge patch removes a field only through null.
            let fields = json!({"phase": new.phase, "id": new.id, "startedAt": new.started_at, "sizeBytes": new.size_bytes, "message": new.message});
            actions.push(Action::Patch {
                kind: Kind::ChatBackup,
                name: resource.name_any(),
                patch: json!({"metadata": {"uid": resource.uid()}, "status": fields}),
            });
        }
    }
    // The newest comes last, because its absence makes the next reconciliation list the backups again.
    actions.extend(missing.into_iter().map(|backup| {
        let name = format!("{}-{}", cluster.name, backup.id.to_lowercase());
        let manifest = json!({
            "metadata": {"annotations": NEVER_PRUNE.into_iter().collect::<serde_json::Value>()},
            "spec": {"cluster": cluster.name, "id": backup.id},
            "status": of_stored(backup),
        });
        Action::Create(cluster.object(Kind::ChatBackup, &name, manifest))
    }));
    actions
}
