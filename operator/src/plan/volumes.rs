//! Keeps the claims of a cluster marked, owned and sized as the spec says.

use chat_admin::Phase;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::action::Action;
use crate::{
    cluster::{Cluster, claim_name},
    layout::Layout,
    member::Member,
    object::{
        AWAITS_SHARDS, BACKUP_RETENTION, CLUSTER_ID, CREATED_BY, Kind, LAYOUT, NEVER_PRUNE,
        NODE_ID, REMOVED, RESTORED_BY, RESTORES, ROLE, annotation,
    },
    observed::{Observed, is_too_small},
    restore,
    validate::can_expand,
};

/// Records the cluster and the node on each claim, and sets the owner that the reclaim policy asks for.
pub(super) fn mark(cluster: &Cluster, observed: &Observed) -> Vec<Action> {
    let action = |claim: &PersistentVolumeClaim| {
        let name = claim.name_any();
        let patch = patch(cluster, observed, cluster.claim_ordinal(&name)?, claim)?;
        Some(Action::Patch {
            kind: Kind::PersistentVolumeClaim,
            name,
            patch,
        })
    };
    observed.claims.iter().filter_map(action).collect()
}

/// The annotations that the claim should have, as far as they are known. `None` removes one.
fn annotations(
    cluster: &Cluster,
    observed: &Observed,
    ordinal: usize,
    claim: &PersistentVolumeClaim,
) -> Vec<(&'static str, Option<String>)> {
    let pod = cluster.pod_name(ordinal);
    let has = |key| annotation(&claim.metadata, key).is_some();
    let missing = NEVER_PRUNE.into_iter().filter(|(key, _)| !has(key));
    let mut annotations: Vec<_> = missing.map(|(key, it)| (key, Some(it.into()))).collect();
    let member = observed.members.get(ordinal);
    if cluster.status.current_version.is_some() || member.is_some_and(Member::is_healthy) {
        annotations.push((RESTORES, None));
    } else if let Some(member) = member.filter(|it| it.is_in(Phase::AwaitingBootstrap))
        && observed.cluster_id(cluster).is_none()
    {
        // This precedes the bootstrap, so a reinstall can tell half of a backup from a cluster's data.
        let backup = member.annotation(RESTORES);
        annotations.push((RESTORES, backup.map(str::to_owned)));
        annotations.push((CREATED_BY, Some(cluster.uid.clone())));
        annotations.push((RESTORED_BY, backup.map(|_| cluster.uid.clone())));
    } else if let Some(member) = member.filter(|it| it.is_in(Phase::Starting))
        && let Some(backup) = observed.unmarked_restore(cluster, member)
    {
        annotations.push((RESTORES, Some(backup.to_owned())));
    }
    if let Some(report) = &observed.backups
        && (has(ROLE) || member.is_some_and(Member::is_healthy))
    {
        // The pods keep the source's settings until the recorded role is that of the owner.
        let role = if report.restores_media {
            chat_admin::ClusterRole::Successor
        } else {
            report.role
        };
        annotations.push((ROLE, Some(restore::role_name(role).to_owned())));
    }
    if let Some(backup) = &cluster.spec.backup
        && (cluster.status.backup.iter()).any(|it| it.last_success.is_some())
    {
        annotations.push((BACKUP_RETENTION, Some(json!(backup.retention).to_string())));
    }
    annotations.extend(crate::locations::records(cluster, observed));
    let status = member.and_then(|it| it.status.as_ref());
    if let Some(status) = status.filter(|it| it.cluster.is_some()) {
        annotations.push((CLUSTER_ID, status.cluster.clone()));
        annotations.push((NODE_ID, Some(status.node.clone())));
        if let Some(shards) = crate::shards::reached(cluster, observed) {
            let layout = Layout {
                shards,
                replication_factor: observed.replication_factor(cluster),
            };
            let recorded = Layout::of(claim);
            if recorded != Some(layout) {
                annotations.push((LAYOUT, Some(layout.to_string())));
            }
            // One write records a doubling and that a rebalance is due, so no stop can lose the latter.
            if recorded.is_some_and(|it| it.shards < shards) {
                annotations.push((AWAITS_SHARDS, Some("true".into())));
            }
        }
    } else if let Some(node) = observed
        .node_at(&pod)
        .filter(|_| has(CLUSTER_ID) && !has(NODE_ID))
    {
        // An earlier operator marked this claim, at a time when members could not change.
        annotations.push((NODE_ID, Some(node.node.clone())));
    }
    if observed.placement.is_some() {
        let is_removed = observed.holds_removed_node(&pod);
        annotations.push((REMOVED, is_removed.then(|| "true".to_owned())));
    }
    annotations
}

fn patch(
    cluster: &Cluster,
    observed: &Observed,
    ordinal: usize,
    claim: &PersistentVolumeClaim,
) -> Option<Value> {
    if is_pending_deletion(cluster, claim) {
        return None;
    }
    let mut patch = Value::Null;
    for (key, value) in annotations(cluster, observed, ordinal, claim) {
        if annotation(&claim.metadata, key) != value.as_deref() {
            patch["metadata"]["annotations"][key] = json!(value);
        }
    }
    // The claims belong to the ChatCluster and not to the StatefulSet, whose deletion by hand must
    // not delete data.
    let owners = claim.owner_references();
    let is_owned = cluster.owns_data();
    if owners.iter().any(|it| it.uid == cluster.uid) != is_owned {
        let others = owners
            .iter()
            .filter(|it| it.uid != cluster.uid)
            .map(|it| json!(it));
        let own = is_owned.then(|| cluster.owner_reference());
        patch["metadata"]["ownerReferences"] = others.chain(own).collect();
    }
    if patch.is_null() {
        return None;
    }
    patch["metadata"]["resourceVersion"] = json!(claim.resource_version());
    Some(patch)
}

/// Requests the size of the spec for each claim that can grow.
pub(super) fn expand(cluster: &Cluster, observed: &Observed) -> Vec<Action> {
    let patch =
        json!({"spec": {"resources": {"requests": {"storage": cluster.spec.storage.size}}}});
    let claims = observed
        .members
        .iter()
        .filter_map(|it| observed.claim(&claim_name(&it.name)));
    claims
        .filter(|it| {
            is_too_small(it, cluster)
                && can_expand(it, observed)
                && !is_pending_deletion(cluster, it)
        })
        .map(|claim| Action::Patch {
            kind: Kind::PersistentVolumeClaim,
            name: claim.name_any(),
            patch: patch.clone(),
        })
        .collect()
}

/// Whether the claim is being deleted, or will be because an earlier resource of this name owns it.
fn is_pending_deletion(cluster: &Cluster, claim: &PersistentVolumeClaim) -> bool {
    let mut owners = claim.owner_references().iter();
    claim.metadata.deletion_timestamp.is_some()
        || owners.any(|it| it.kind == "ChatCluster" && it.uid != cluster.uid)
}

/// The name of a claim that new pods must not start on, because it is about to disappear.
pub(super) fn being_deleted(cluster: &Cluster, observed: &Observed) -> Option<String> {
    let claim = observed
        .claims
        .iter()
        .find(|claim| is_pending_deletion(cluster, claim))?;
    Some(claim.name_any())
}
