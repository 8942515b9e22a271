//! Chooses the next safe actions for a cluster from what was observed. It does no I/O.

mod action;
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
    member::Member,
    object::{CONFIG, CREDENTIALS, Kind, Object, REVISION, annotation, hash},
    observed::{Checked, Observed, belongs_to},
    validate::{self, Finding},
};

/// `credentials` are the Secrets and the key set as they should be. Actions are carried out in
/// order. The first failure ends the reconciliation, unless the action is a backup or a promotion, or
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
    // A refused route is neither created nor changed, and the objects that clients already use stay as they are.
    let is_route_refused = validate::plain_route(cluster).is_some();
    for object in &network {
        let exists = observed.get(object.kind, &object.name).is_some();
        let apply = Action::Apply(object.clone());
        let waits = object.kind == Kind::HTTPRoute || (exists && apply.is_exposure(cluster));
        if !(is_route_refused && waits) {
            actions.push(apply);
        }
    }
    // This precedes the step, which may restart the member that is asked.
    actions.extend(crate::retention::due(cluster, observed).map(Action::SetRetention));
    actions.extend(step.actions);
    let unused = remove_unused(cluster, observed, &network).into_iter();
    actions.extend(unused.filter(|it| !(is_route_refused && it.needs_exposure(cluster, observed))));
    // The member that is asked must not be about to stop.
    if step.draining != Some(observed.contact) {
        actions.extend(crate::backup::due(cluster, observed).map(Action::StartBackup));
        actions.extend(crate::restore::is_promotion_due(observed).then_some(Action::Promote));
    }
    // A quota may refuse this indefinitely, which must not hold up anything else.
    actions.extend(volumes::expand(cluster, observed));
    Step { actions, ..step }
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
        && let Err(missing) = validate::client_certificate(cluster, observed)
    {
        return Step::idle(Progress::Working(missing));
    }
    if live.is_none()
        && let Some(claim) = volumes::being_deleted(cluster, observed)
    {
        let message = format!("The claim {claim} of an earlier cluster is still being deleted.");
        return Step::working("WaitingForVolumes", message);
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
            let revision = pods::revision(cluster);
            let is_current = observed.template_annotation(cluster, REVISION) == Some(&revision);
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

/// Deletes optional objects that the spec no longer asks for, and configurations that no pod uses.
fn remove_unused(cluster: &Cluster, observed: &Observed, network: &[Object]) -> Vec<Action> {
    let pods = observed
        .members
        .iter()
        .filter_map(|it| it.pod.as_ref())
        .chain(observed.departing.iter().filter_map(|it| it.pod.as_ref()))
        .chain(&observed.check_pods);
    let mut configs: Vec<_> = pods
        .filter_map(|pod| annotation(&pod.metadata, CONFIG))
        .collect();
    configs.extend(observed.template_annotation(cluster, CONFIG));
    let current = config::config_map(cluster).name;
    configs.push(&current);
    // While a pod is missing, the StatefulSet controller may be creating it from an older template.
    let has_all_pods = observed.members.iter().all(|it| it.pod.is_some());
    let is_unused = |kind: Kind, name: &str| match kind {
        Kind::ConfigMap => {
            has_all_pods
                && name.starts_with(&config::name_prefix(cluster))
                && !configs.contains(&name)
        }
        _ => {
            exposure::OPTIONAL_KINDS.contains(&kind)
                && !network.iter().any(|it| it.kind == kind && it.name == name)
        }
    };
    observed
        .objects
        .iter()
        .filter(|((kind, name), live)| is_unused(*kind, name) && belongs_to(live, cluster))
        .filter_map(|((kind, _), live)| Action::delete(*kind, &live.metadata))
        .collect()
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
            .or_else(|| validate::refused_expansion(cluster, observed))
            .or_else(|| crate::retention::problem(cluster, observed))
            .or_else(|| crate::backup::problem(cluster))
            .or_else(|| crate::shards::problem(cluster, observed)),
    }
}
