//! Chooses the next safe actions for a cluster from what was observed. It does no I/O.

mod action;
mod backup_resources;
mod bootstrap;
mod budget;
mod check;
mod exposure;
mod finalize;
mod replace;
mod roll;
mod scale;
mod size;
mod split;
#[cfg(test)]
mod tests;
mod unused;
mod volumes;

use kube::ResourceExt as _;
use serde_json::json;

pub(crate) use self::{
    action::{Action, Operation, Progress, Step},
    budget::Budget,
    replace::blocker as replacement_blocker,
};
use crate::{
    build::{config, network, pods},
    cluster::Cluster,
    crd::ReconcileMode,
    finding::Finding,
    member::Member,
    nodes::MembershipChange,
    object::{CREDENTIALS, Kind, Object, annotation, hash},
    observed::{Checked, Observed},
    validate,
};

/// `credentials` are the Secrets and the key set as they should be. Actions are carried out in
/// order. The first failure ends the reconciliation, unless [`Action::is_independent`] or
/// [`Action::is_exposure`] holds.
pub(crate) fn plan(cluster: &Cluster, observed: &Observed, credentials: &[Object]) -> Step {
    if cluster.spec.reconcile == ReconcileMode::Paused {
        return Step::idle(Progress::Paused).with(budget::end_exemption(cluster, observed));
    }
    let network = network::objects(cluster, observed);
    let named = [Budget::AnyPod.object(cluster)];
    let named = credentials.iter().chain(&network).chain(&named);
    // A resource that cannot adopt what it finds must not change it, and above all not own it.
    let conflict = validate::name_conflict(cluster, observed, named);
    let conflict = conflict.or_else(|| validate::foreign_layout(cluster, observed));
    if let Some(conflict) = conflict.or_else(|| crate::restore::not_a_copy(cluster, observed)) {
        return Step::idle(Progress::Invalid(conflict))
            .with(budget::end_exemption(cluster, observed));
    }

    let mut actions = write_credentials(observed, credentials);
    let credentials_changed = !actions.is_empty();
    actions.extend(volumes::mark(cluster, observed));
    let digest = credentials_digest(observed, cluster);
    let step = if credentials_changed {
        Step::working(
            "IssuingCredentials",
            "The operator is writing certificates and keys.",
        )
    } else {
        actions.extend(refresh_credentials(observed, &digest));
        workload(cluster, observed, &digest)
    };
    // A drain ends when its node is no longer the next to restart. A change of credentials takes
    // one reconciliation, which is too short to decide that.
    if !credentials_changed {
        actions.extend(roll::cancel_drains(observed, step.draining));
    }
    // The budget closes before a drain begins, so that an eviction cannot stop a second node.
    actions.extend(Budget::of(cluster, observed, &step).actions(cluster));
    let is_accepted = is_accepted(cluster, observed);
    let waits_for_tls = is_accepted && exposure::waits_for_tls(cluster, observed, &network);
    let exists = |kind, it: &Object| observed.get(kind, &it.name).is_some();
    let applies = |it: &&Object| match it.kind {
        Kind::Service if it.name == cluster.nodes_service() && !exists(it.kind, it) => true,
        // The check needs the certificate.
        Kind::Certificate if !exists(Kind::Secret, it) => true,
        Kind::Service if it.name == cluster.name && waits_for_tls => false,
        _ => is_accepted,
    };
    actions.extend(network.iter().filter(applies).cloned().map(Action::Apply));
    // These precede the step, which may restart the member that is asked.
    let retention = crate::retention::due(cluster, observed).filter(|_| is_accepted);
    actions.extend(retention.map(Action::SetRetention));
    let disks = crate::left_behind::due(cluster, observed);
    // A node is removed only once erasures wait for its claim.
    let waits = |it: &Action| {
        disks.is_some() && matches!(it, Action::ChangeMembership(MembershipChange::Remove(_)))
    };
    actions.extend(disks.clone().map(Action::SetRemovedDisks));
    actions.extend(step.actions.into_iter().filter(|it| !waits(it)));
    actions.extend(unused::configurations(cluster, observed));
    if is_accepted && !waits_for_tls {
        actions.extend(unused::network(cluster, observed, &network));
    }
    if step.progress == Progress::Complete {
        actions.extend(unused::credentials(cluster, observed));
    }
    let backed_up = &crate::backup::accepted::cluster(cluster, is_accepted);
    // The member that is asked must not be about to stop.
    if step.draining != Some(observed.contact) {
        actions.extend(crate::backup::due(backed_up, observed).map(Action::StartBackup));
        let promotes = is_accepted && crate::restore::is_promotion_due(observed);
        actions.extend(promotes.then_some(Action::Promote));
    }
    actions.extend(backup_resources::actions(backed_up, observed));
    // A quota may refuse this indefinitely, which must not hold up anything else.
    if is_accepted {
        actions.extend(volumes::expand(cluster, observed));
    }
    Step { actions, ..step }
}

/// Whether the spec has passed every check. Until then nothing of it applies. A Secret that is damaged later
/// stops only the restart of pods.
pub(crate) fn is_accepted(cluster: &Cluster, observed: &Observed) -> bool {
    let has_passed = || {
        let (config_map, digest) = (
            config::config_map(cluster).name,
            credentials_digest(observed, cluster),
        );
        check::plan(cluster, observed, &config_map, &digest).is_none()
    };
    cluster
        .status
        .accepted_generation
        .is_some_and(|it| Some(it) == cluster.generation)
        || (validate::blocker(cluster, observed).is_none() && has_passed())
}

/// The StatefulSet and its pods.
fn workload(cluster: &Cluster, observed: &Observed, credentials_digest: &str) -> Step {
    let live = observed.get(Kind::StatefulSet, &cluster.name);
    // Lost redundancy is restored first, even while a change of the spec is refused.
    if let Some(step) = live.and_then(|_| replace::plan(cluster, observed)) {
        return step;
    }
    if let Some(blocker) = validate::blocker(cluster, observed) {
        return Step::idle(Progress::Invalid(blocker));
    }
    if observed
        .get(Kind::Secret, &cluster.client_tls_secret())
        .is_none()
        && let Err(missing) = crate::tls::client_secret(cluster, observed)
    {
        return Step::idle(Progress::Working(missing));
    }
    if live.is_none()
        && let Some(claim) = volumes::being_deleted(cluster, observed)
    {
        let message = format!("The claim {claim} of an earlier cluster is still being deleted.");
        return Step::working("WaitingForVolumes", message);
    }
    // A restore can need the name of a claim that a scale-in has left.
    let new = observed.members.iter().filter(|_| live.is_none());
    let mut removed = new.filter(|it| observed.holds_removed_node(&it.name));
    if let Some(claim) = removed.find_map(|it| observed.claim_of(&it.name)) {
        let message = "The operator is deleting the claims of removed pods.";
        let delete = Action::delete(Kind::PersistentVolumeClaim, &claim.metadata);
        return Step::working("DeletingVolumes", message).with(delete);
    }
    if let Some(claim) = validate::terminating_claim(observed) {
        return Step::idle(Progress::Blocked(claim));
    }
    // A load balancer that is being deleted is not updated, and would expose the port without TLS.
    let service = observed.get(Kind::Service, &cluster.name);
    if cluster.spec.listeners.is_behind_proxy()
        && service.is_some_and(|it| it.metadata.deletion_timestamp.is_some())
    {
        let message = format!("The Service {} is still being deleted.", cluster.name);
        return Step::working("Applying", message);
    }

    let config_map = config::config_map(cluster);
    let config_name = config_map.name.clone();
    let mut actions = vec![Action::Apply(config_map)];
    let step =
        check::plan(cluster, observed, &config_name, credentials_digest).unwrap_or_else(|| {
            let size = size::size(cluster, observed);
            actions.push(Action::Apply(pods::stateful_set(
                cluster,
                &config_name,
                size,
                live,
            )));
            if let Some(from) = observed.live_size(cluster).filter(|it| *it != size) {
                return scale::resize(from, size);
            }
            let is_current = observed.has_current_template(cluster);
            // A pod that is deleted before the StatefulSet controller has seen the template would
            // come back with the previous one.
            let is_seen = live.is_some_and(|set| {
                set.data["status"]["observedGeneration"].as_i64() >= set.metadata.generation
            });
            if !is_current || !is_seen {
                let step = Step::working("Applying", "The operator is updating the StatefulSet.");
                let scaling = [
                    Operation::ScalingOut,
                    Operation::ScalingIn,
                    Operation::Splitting,
                ]
                .into_iter();
                let mut scaling = scaling.filter(|it| it.recorded(cluster).is_some());
                return Step {
                    operation: scaling.next(),
                    ..step
                };
            }
            // Only the check pod records the result for a restart with the same spec.
            if observed.checked(cluster) == Checked::All {
                actions.extend(check::remove_pods(observed));
            }
            operation(cluster, observed)
        });
    actions.extend(step.actions);
    Step { actions, ..step }
}

/// One operation runs at a time, and scaling precedes a rolling restart. Scaling that is blocked
/// is postponed, because a new version, a setting or the finalization may be what it needs.
/// A split comes last, because it may need those too, or the disks of new pods. It survives moves and
/// restarts, so a running one holds up only the rebalance.
fn operation(cluster: &Cluster, observed: &Observed) -> Step {
    let scaling = match scale::plan(cluster, observed) {
        Some(step) if !step.is_blocked() => return step,
        blocked => blocked,
    };
    if let Some(step) = roll::plan(cluster, observed) {
        return step.during(Operation::Rolling);
    }
    let rest = finalize::after(bootstrap::plan(cluster, observed), cluster, observed);
    let growth = scaling.or_else(|| split::plan(cluster, observed));
    growth.filter(|_| rest.actions.is_empty()).unwrap_or(rest)
}

fn write_credentials(observed: &Observed, credentials: &[Object]) -> Vec<Action> {
    let write = |wanted: &Object| {
        let Some(live) = observed.get(wanted.kind, &wanted.name) else {
            return Some(Action::Create(wanted.clone()));
        };
        let owners = &wanted.manifest["metadata"]["ownerReferences"];
        let data = &wanted.manifest["data"];
        // Entries that somebody else added stay, and are no reason to write.
        let mut entries = data.as_object().into_iter().flatten();
        let annotations = wanted.manifest["metadata"]["annotations"].as_object();
        let mut missing = annotations.cloned().unwrap_or_default();
        missing.retain(|key, _| annotation(&live.metadata, key).is_none());
        let is_same = entries.all(|(key, value)| live.data["data"][key] == *value)
            && missing.is_empty()
            && json!(live.owner_references()) == *owners;
        // The resource version keeps two operators from overwriting each other's keys.
        let metadata = json!({"resourceVersion": live.resource_version(), "ownerReferences": owners, "annotations": missing});
        let patch = json!({"metadata": metadata, "data": data});
        (!is_same).then(|| Action::Patch {
            kind: wanted.kind,
            name: wanted.name.clone(),
            patch,
        })
    };
    credentials.iter().filter_map(write).collect()
}

/// A hash of the Secrets and key sets that pods mount.
fn credentials_digest(observed: &Observed, cluster: &Cluster) -> String {
    let mounted = observed.objects.iter().filter(|((kind, name), _)| {
        *kind == Kind::Secret || (*kind == Kind::ConfigMap && *name == cluster.jwks_config_map())
    });
    hash(
        &mounted
            .map(|(_, object)| object.data["data"].clone())
            .collect(),
    )
}

/// The kubelet refreshes mounted Secrets about once a minute, but at once when the pod changes.
fn refresh_credentials<'a>(
    observed: &'a Observed,
    digest: &'a str,
) -> impl Iterator<Item = Action> {
    let is_stale = move |it: &&Member| {
        it.address().is_some() && !it.is_terminating() && it.annotation(CREDENTIALS) != Some(digest)
    };
    let stale = observed.members.iter().filter(is_stale);
    stale.map(|member| Action::annotate(member, CREDENTIALS, Some(digest)))
}

/// What is wrong with the spec, if anything.
pub(crate) fn spec_problem(
    cluster: &Cluster,
    observed: &Observed,
    progress: &Progress,
) -> Option<Finding> {
    match progress {
        Progress::Invalid(finding) => Some(finding.clone()),
        _ => validate::blocker(cluster, observed)
            .or_else(|| validate::too_few_replicas(cluster, observed))
            .or_else(|| crate::retention::problem(cluster, observed))
            .or_else(|| crate::shards::problem(cluster, observed)),
    }
}
