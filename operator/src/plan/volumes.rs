//! Keeps the claims of a cluster marked, owned and sized as the spec says.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::action::Action;
use crate::{
    cluster::{Cluster, claim_name},
    member::Member,
    object::{CLUSTER_ID, Kind, LAYOUT, annotation},
    observed::{Observed, is_too_small},
    validate::can_expand,
};

/// Records the cluster on each claim, and sets the owner that the reclaim policy asks for.
pub(super) fn mark(cluster: &Cluster, observed: &Observed) -> Vec<Action> {
    let action = |member: &Member| {
        let name = claim_name(&member.name);
        let patch = patch(cluster, member, observed.claim(&name)?)?;
        Some(Action::Patch {
            kind: Kind::PersistentVolumeClaim,
            name,
            patch,
        })
    };
    observed.members.iter().filter_map(action).collect()
}

fn patch(cluster: &Cluster, member: &Member, claim: &PersistentVolumeClaim) -> Option<Value> {
    if is_doomed(cluster, claim) {
        return None;
    }
    let mut patch = Value::Null;
    let reported = member.status.as_ref().and_then(|it| it.cluster.as_deref());
    if reported.is_some() && reported != annotation(&claim.metadata, CLUSTER_ID) {
        patch["metadata"]["annotations"] = json!({CLUSTER_ID: reported, LAYOUT: cluster.layout()});
    }
    // The claims belong to the ChatCluster and not to the StatefulSet, whose deletion by hand must
    // not delete data.
    let owners = claim.owner_references();
    if owners.iter().any(|it| it.uid == cluster.uid) != cluster.owns_data() {
        let others = owners
            .iter()
            .filter(|it| it.uid != cluster.uid)
            .map(|it| json!(it));
        let own = cluster.owns_data().then(|| cluster.owner_reference());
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
            is_too_small(it, cluster) && can_expand(it, observed) && !is_doomed(cluster, it)
        })
        .map(|claim| Action::Patch {
            kind: Kind::PersistentVolumeClaim,
            name: claim.name_any(),
            patch: patch.clone(),
        })
        .collect()
}

/// Whether the claim is being deleted, or will be because an earlier resource of this name owns it.
fn is_doomed(cluster: &Cluster, claim: &PersistentVolumeClaim) -> bool {
    let mut owners = claim.owner_references().iter();
    claim.metadata.deletion_timestamp.is_some()
        || owners.any(|it| it.kind == "ChatCluster" && it.uid != cluster.uid)
}

/// The name of a claim that new pods must not start on, because it is about to disappear.
pub(super) fn being_deleted(cluster: &Cluster, observed: &Observed) -> Option<String> {
    let claim = observed
        .claims
        .iter()
        .find(|claim| is_doomed(cluster, claim))?;
    Some(claim.name_any())
}
