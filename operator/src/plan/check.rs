//! Tries a new image, configuration or size in a short-lived pod before the StatefulSet receives it, and
//! holds back a template whose pods Kubernetes would refuse.
//!
//! The StatefulSet therefore never has a template that is known to be bad, and a node that is
//! evicted meanwhile comes back.

use kube::ResourceExt as _;
use serde_json::json;

use super::action::{Action, Progress, Step};
use crate::{
    build::pods,
    cluster::Cluster,
    finding::Finding,
    irreversible::DOWNGRADE_REFUSED,
    member::{
        INVALID_CONFIG, POD_REFUSED, container, has_waiting_container, pod_failure, sidecar_failure,
    },
    object::{Kind, hash},
    observed::{Checked, Observed},
};

/// The next step of the check, or `None` when the spec has passed it.
pub(super) fn plan(
    cluster: &Cluster,
    observed: &Observed,
    config_map: &str,
    credentials: &str,
) -> Option<Step> {
    run_pod(cluster, observed, config_map, credentials).or_else(|| {
        let refusal = observed.template_refusal.as_ref()?;
        Some(refused(format!(
            "Kubernetes would refuse the pods of this spec: {refusal}."
        )))
    })
}

fn refused(message: String) -> Step {
    Step::idle(Progress::Invalid(Finding::new(POD_REFUSED, message)))
}

fn run_pod(
    cluster: &Cluster,
    observed: &Observed,
    config_map: &str,
    credentials: &str,
) -> Option<Step> {
    let checked = observed.checked(cluster);
    if checked == Checked::All {
        return None;
    }
    // A corrected Secret or scheduling constraint gives a new name, and so a new attempt.
    let level = observed.feature_level(cluster).unwrap_or(0);
    let default_limit = observed.default_memory_limit_bytes;
    let attempt = hash(&json!([
        pods::revision(cluster),
        credentials,
        level,
        default_limit
    ]));
    let name = format!("{}-check-{attempt}", cluster.name);
    let checking = Step::working(
        "CheckingConfiguration",
        format!("Pod {name} is checking the image and the settings."),
    );
    let Some(pod) = observed
        .check_pods
        .iter()
        .find(|pod| pod.name_any() == name)
    else {
        let mut refusals = observed.check_refusals.clone();
        let mut variants =
            pods::check_pods(cluster, &name, config_map, level, default_limit).into_iter();
        let Some(admitted) = variants.nth(refusals.len()) else {
            // A full quota must not prevent the change of size that would relieve it.
            if checked == Checked::AllButSize {
                let has_old_pods = !observed.check_pods.is_empty();
                return has_old_pods.then(|| checking.with(remove_pods(observed)));
            }
            // The second variant is the smallest, so the refusal of the first adds nothing.
            refusals.remove(0);
            refusals.dedup();
            let message = format!(
                "Kubernetes refuses the pod that checks the image and the settings: {}.",
                refusals.join(". With the resources of a node: ")
            );
            return Some(refused(message).with(remove_pods(observed)));
        };
        let create = Action::Create(admitted);
        return Some(checking.with(remove_pods(observed)).with([create]));
    };
    // The kubelet gives a reason when it evicts or rejects a pod, which says nothing about the spec.
    if pod
        .status
        .as_ref()
        .is_some_and(|status| status.reason.is_some())
    {
        return Some(checking.with(remove_pods(observed)));
    }
    let exit = container(pod).and_then(|it| it.state.as_ref()?.terminated.as_ref());
    let has_passed = exit.is_some_and(|it| it.exit_code == 0);
    // A sidecar only has to start. It may exit, because no node runs beside it here.
    if has_passed && !has_waiting_container(pod) {
        return None;
    }
    let failure = if has_passed {
        sidecar_failure(pod)
    } else {
        let warning = observed.check_warnings.get(&name);
        pod_failure(pod).or_else(|| Some(format!("cannot start: {}", warning?)))
    };
    let finding = match (exit, failure) {
        (Some(exit), _)
            if exit
                .message
                .as_ref()
                .is_some_and(|it| it.contains(pods::REQUIRE_LEVEL)) =>
        {
            return Some(refuse_downgrade(cluster, observed, level));
        }
        (Some(exit), _) if exit.exit_code == INVALID_CONFIG => {
            let output = exit.message.as_deref().unwrap_or_default();
            let output = output.split_whitespace().collect::<Vec<_>>().join(" ");
            Finding::new(
                "InvalidSettings",
                format!("chatd refuses the configuration: {output}"),
            )
        }
        (Some(exit), _) if exit.reason.as_deref() == Some("OOMKilled") => Finding::new(
            "InvalidResources",
            format!(
                "Pod {name} ran out of memory while it checked the settings (OOMKilled). Raise spec.resources.limits.memory."
            ),
        ),
        (_, Some(failure)) => Finding::new(
            "CheckFailed",
            format!(
                "Pod {name}, which checks the image and the settings, {}.",
                failure.trim_end_matches('.')
            ),
        ),
        (_, None) => return Some(checking),
    };
    Some(Step::idle(Progress::Invalid(finding)))
}

/// The status records the image, and the next reconciliation goes on with the one that the pods have.
fn refuse_downgrade(cluster: &Cluster, observed: &Observed, level: i64) -> Step {
    let image = cluster.image();
    let message = format!(
        "The cluster is finalized at feature level {level}, and the image {image} is too old to open its data. Choose a newer spec.version."
    );
    let finding = Finding::new(DOWNGRADE_REFUSED, message);
    if observed
        .running_image(cluster)
        .is_some_and(|it| it != image)
    {
        Step::idle(Progress::Working(finding))
    } else {
        Step::idle(Progress::Invalid(finding))
    }
}

/// Deletes the check pods.
pub(super) fn remove_pods(observed: &Observed) -> Vec<Action> {
    (observed.check_pods.iter())
        .filter_map(|pod| Action::delete(Kind::Pod, &pod.metadata))
        .collect()
}
