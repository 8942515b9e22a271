//! Chooses the Kubernetes events that a reconciliation publishes.

use kube::runtime::events::{Event, EventType};

use crate::{
    cluster::Cluster, crd::ChatClusterStatus, nodes::MembershipChange, object::Kind,
    observed::Observed, plan::Action,
};

fn event(type_: EventType, reason: &str, note: String) -> Event {
    Event {
        type_,
        reason: reason.into(),
        note: Some(note),
        action: "Reconcile".into(),
        secondary: None,
    }
}

/// The event for an action that succeeded.
pub(crate) fn for_action(cluster: &Cluster, observed: &Observed, action: &Action) -> Option<Event> {
    let pod = |ordinal: &usize| &observed.members[*ordinal].name;
    let (reason, note) = match action {
        Action::Bootstrap(request) => (
            "Bootstrapped",
            format!(
                "The operator bootstrapped a cluster of {} nodes.",
                request.nodes.len()
            ),
        ),
        Action::StartBackup(request) => (
            "BackupStarted",
            format!("The operator started a backup ({}).", request.label),
        ),
        Action::Promote => (
            "Promoted",
            "The cluster is to replace its source.".to_owned(),
        ),
        Action::Finalize => (
            "Finalized",
            "The operator finalized the upgrade. Older versions can no longer run.".to_owned(),
        ),
        Action::SetDraining(ordinal, true) => (
            "Draining",
            format!("The operator is draining pod {}.", pod(ordinal)),
        ),
        Action::SetDraining(ordinal, false) => (
            "DrainCancelled",
            format!("The operator cancelled the drain of pod {}.", pod(ordinal)),
        ),
        Action::SetRetention(_) => ("RetentionChanged", retention_note(observed)?),
        Action::ChangeMembership(change) => return Some(for_membership(cluster, observed, change)),
        Action::Delete {
            kind: Kind::PersistentVolumeClaim,
            name,
            ..
        } => return for_deleted_claim(cluster, observed, name),
        Action::Delete {
            kind: Kind::Secret,
            name,
            ..
        } => (
            "SecretDeleted",
            format!("The operator deleted the Secret {name}, which the spec has replaced."),
        ),
        Action::ForceDeletePod { name, .. } => (
            "PodDeleted",
            format!("The operator deleted pod {name} without waiting for its Kubernetes node."),
        ),
        Action::Restart(ordinal) if observed.is_claim_deleted(pod(ordinal)) => (
            "Restarting",
            format!(
                "The operator deleted pod {}, because its claim was deleted.",
                pod(ordinal)
            ),
        ),
        Action::Restart(ordinal) => (
            "Restarting",
            format!("The operator deleted pod {} to update it.", pod(ordinal)),
        ),
        Action::Patch {
            kind: Kind::Secret,
            name,
            ..
        } => (
            "SecretUpdated",
            format!("The operator updated the Secret {name}."),
        ),
        Action::Patch {
            kind: Kind::PersistentVolumeClaim,
            name,
            patch,
        } if patch.get("spec").is_some() => (
            "ExpandingVolume",
            format!(
                "The claim {name} now requests {}.",
                cluster.spec.storage.size
            ),
        ),
        Action::Create(object)
            if object.kind == Kind::Secret && cluster.status.cluster_id.is_some() =>
        {
            let note = format!(
                "The Secret {} was missing, so the operator created it with new content.",
                object.name
            );
            return Some(event(EventType::Warning, "SecretRecreated", note));
        }
        _ => return None,
    };
    Some(event(EventType::Normal, reason, note))
}

fn retention_note(observed: &Observed) -> Option<String> {
    let outcome = observed.retention.as_ref()?.pending.as_ref()?;
    let change = outcome.change;
    let warning = outcome
        .warning
        .as_ref()
        .map_or_default(|it| format!(" However, {it}."));
    let (from, to, share) = (change.previous, change.retention, change.deleted_share());
    Some(format!(
        "The operator changed retention from {from} to {to}, which deletes {share} at once, and whatever passes a limit from then on.{warning}"
    ))
}

fn for_deleted_claim(cluster: &Cluster, observed: &Observed, name: &str) -> Option<Event> {
    let pod = cluster.pod_name(cluster.claim_ordinal(name)?);
    if observed.node_at(&pod).is_some() {
        let note = format!(
            "Pod {pod} has been down for longer than spec.failover.replaceAfter, so the operator deleted its claim {name}."
        );
        return Some(event(EventType::Warning, "MemberFailed", note));
    }
    let note = format!("The operator deleted the claim {name}, which no member uses.");
    Some(event(EventType::Normal, "VolumeDeleted", note))
}

fn for_membership(cluster: &Cluster, observed: &Observed, change: &MembershipChange) -> Event {
    let pod_at = |address: &str| address.split('.').next().unwrap_or_default().to_owned();
    let pod = |id: &String| {
        let node = observed.placement.as_ref().and_then(|it| it.member(id));
        node.map_or_else(|| id.clone(), |it| pod_at(&it.address))
    };
    let (reason, note) = match change {
        MembershipChange::Add(request) => match (pod_at(&request.address), &request.replaces) {
            (pod, None) => ("MemberAdded", format!("Pod {pod} has joined the cluster.")),
            (pod, Some(old)) => (
                "MemberReplaced",
                format!("Pod {pod} has joined the cluster in place of node {old}."),
            ),
        },
        MembershipChange::Rebalance(_) => (
            "Rebalancing",
            format!(
                "The operator began to spread the shards over {} pods.",
                cluster.replicas()
            ),
        ),
        MembershipChange::Decommission(id, request) => {
            let pods: Vec<_> = [id].into_iter().chain(&request.with).map(pod).collect();
            (
                "Decommissioning",
                format!(
                    "The operator began to move the shards off {}.",
                    pods.join(", ")
                ),
            )
        }
        MembershipChange::Split(request) => (
            "SplitStarted",
            format!("The operator began a split to {} shards.", request.shards),
        ),
        MembershipChange::CancelDecommission(id) => (
            "DecommissionCancelled",
            format!("Pod {} stays in the cluster.", pod(id)),
        ),
        MembershipChange::Remove(id) => (
            "MemberRemoved",
            format!(
                "The operator removed node {id} of pod {} from the cluster.",
                pod(id)
            ),
        ),
    };
    event(EventType::Normal, reason, note)
}

/// One event for a doubling, and one for each condition that has newly come to need attention, or to show success.
pub(crate) fn for_status(before: &ChatClusterStatus, after: &ChatClusterStatus) -> Vec<Event> {
    let was_ready = before
        .conditions
        .iter()
        .any(|it| it.type_ == "Ready" && it.status == "True");
    let mut events: Vec<Event> = Vec::new();
    if let (Some(from), Some(to)) = (before.shard_count, after.shard_count)
        && from < to
    {
        let note = format!("The cluster has gone from {from} to {to} shards.");
        events.push(event(EventType::Normal, "ShardsDoubled", note));
    }
    for condition in &after.conditions {
        let mut earlier = before.conditions.iter();
        if earlier.any(|it| it.type_ == condition.type_ && it.reason == condition.reason) {
            continue;
        }
        let type_ = match (&*condition.type_, &*condition.status, &*condition.reason) {
            ("Ready" | "BackupHealthy", "True", _)
            | ("Copy", ..)
            | ("Progressing", _, "Complete" | "Paused") => EventType::Normal,
            // A new cluster waits for its certificate.
            ("TLSReady", _, "CertificateMissing") if before.cluster_id.is_none() => continue,
            ("Ready", ..) if was_ready => EventType::Warning,
            (
                "Progressing" | "SpecValid" | "BackupHealthy" | "MediaHealthy" | "QuorumSpread"
                | "RestoreReady" | "TLSReady",
                "False",
                _,
            )
            | (
                "ReplacementBlocked" | "RetentionPaused" | "TooFewShards" | "FieldsIgnored"
                | "ForeignBackups" | "BucketsShared" | "DataLeftBehind",
                "True",
                _,
            )
            | (_, _, "VolumeLost") => EventType::Warning,
            _ => continue,
        };
        if !events.iter().any(|it| it.reason == condition.reason) {
            events.push(event(type_, &condition.reason, condition.message.clone()));
        }
    }
    events
}
