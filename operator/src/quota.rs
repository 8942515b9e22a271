//! Decides whether a pod that exceeds a ResourceQuota would fit in place of other pods.
//!
//! A dry run is charged on top of the pod that it would replace. Only the text of the refusal has
//! the amounts after defaults and injected containers, so this reads them from there.

use k8s_openapi::api::core::v1::{Container, Pod};

use crate::quantity::thousandths;

/// Whether `count` such pods fit once the others are deleted. `None` if the refusal has another cause
/// than an exceeded quota.
pub(crate) fn fits_without(refusal: &str, count: usize, deleted: &[&Pod]) -> Option<bool> {
    let (_, amounts) = refusal.split_once("exceeded quota: ")?;
    let (_, amounts) = amounts.split_once(", requested: ")?;
    let (requested, amounts) = amounts.split_once(", used: ")?;
    let (used, limited) = amounts.split_once(", limited: ")?;
    let amount = |list: &str, resource: &str| {
        let mut entries = list.split(',').filter_map(|it| it.split_once('='));
        thousandths(entries.find(|(name, _)| *name == resource)?.1)
    };
    let mut fits = true;
    for entry in requested.split(',') {
        let (resource, requested) = entry.split_once('=')?;
        let freed = deleted.iter().map(|pod| usage(pod, resource)).sum();
        let remaining = amount(used, resource)?.saturating_sub(freed);
        let needed = thousandths(requested)?.saturating_mul(count as u128);
        fits &= remaining.saturating_add(needed) <= amount(limited, resource)?;
    }
    Some(fits)
}

/// What a quota charges for the pod, in thousandths.
fn usage(pod: &Pod, resource: &str) -> u128 {
    let phase = pod.status.as_ref().and_then(|it| it.phase.as_deref());
    let spec = match (resource, phase, &pod.spec) {
        ("count/pods", ..) => return 1000,
        (_, Some("Succeeded" | "Failed"), _) | (.., None) => return 0,
        ("pods", ..) => return 1000,
        (.., Some(spec)) => spec,
    };
    let of = |container: &Container| {
        let resources = container.resources.as_ref()?;
        let quantity = match resource.strip_prefix("limits.") {
            Some(name) => resources.limits.as_ref()?.get(name),
            None => (resources.requests.as_ref()?).get(resource.trim_start_matches("requests.")),
        };
        thousandths(&quantity?.0)
    };
    // An init container with a restart policy is a sidecar, which runs as long as the pod.
    let (sidecars, init): (Vec<_>, Vec<_>) =
        (spec.init_containers.iter().flatten()).partition(|it| it.restart_policy.is_some());
    let running = spec.containers.iter().chain(sidecars).filter_map(of).sum();
    init.into_iter().filter_map(of).fold(running, Ord::max)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::fits_without;

    #[test]
    fn a_deleted_pod_frees_exactly_what_the_quota_charges_for_it() {
        let container = |cpu: &str, policy: Option<&str>| json!({"name": "a", "restartPolicy": policy, "resources": {"requests": {"cpu": cpu}}});
        let pod = |init: Value, phase: &str| {
            let containers = [container("100m", None), container("200m", None)];
            json!({"spec": {"containers": containers, "initContainers": init}, "status": {"phase": phase}})
        };
        let sidecar = container("50m", Some("Always"));
        for (pod, freed) in [
            (pod(json!([container("250m", None)]), "Running"), 300),
            (pod(json!([container("400m", None)]), "Running"), 400),
            (pod(json!([sidecar]), "Running"), 350),
            (pod(json!([]), "Succeeded"), 0),
        ] {
            let pod = from_value(pod).unwrap();
            let fits = |requested: u32| {
                let refusal = format!(
                    "exceeded quota: team, requested: pods=0,requests.cpu={requested}m, used: pods=3,requests.cpu=1, limited: pods=3,requests.cpu=1"
                );
                fits_without(&refusal, 1, &[&pod])
            };
            assert_eq!(
                [fits(freed), fits(freed + 1)],
                [Some(true), Some(false)],
                "{pod:?}"
            );
        }
    }
}
