//! One node of a cluster: its pod, and what the node says about itself.

use chat_admin::{CanStop, CertificateReport, Phase, Status};
use k8s_openapi::{
    api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod, PodCondition},
    jiff::Timestamp,
};

use crate::object::{DRAIN_STARTED, annotation};

/// The reason of a condition that quotes why Kubernetes does not create a pod.
pub(crate) const POD_REFUSED: &str = "PodRefused";
/// The exit code of chatd for a configuration that it refuses.
pub(crate) const INVALID_CONFIG: i32 = 2;

#[derive(Clone, Debug, Default)]
pub(crate) struct Member {
    /// The name of the pod.
    pub(crate) name: String,
    pub(crate) pod: Option<Pod>,
    /// The answer of the admin API, if there was one.
    pub(crate) status: Option<Status>,
    /// Why a running container did not answer.
    pub(crate) admin_error: Option<String>,
    /// The zone of the pod's Kubernetes node.
    pub(crate) zone: Option<String>,
    /// Whether the pod's Kubernetes node is cordoned, as it is during a drain.
    pub(crate) is_host_cordoned: bool,
    /// Why Kubernetes would refuse the next pod of this name. It is asked only while the pod is
    /// missing or may be deleted.
    pub(crate) refusal: Option<String>,
    /// Why the kubelet has not started the pod's containers, from the newest event of the pod.
    pub(crate) warning: Option<String>,
    /// Since when every reconciliation has found the node unhealthy.
    pub(crate) unhealthy_since: Option<Timestamp>,
    /// The node's recent failure to use the media bucket.
    pub(crate) media_error: Option<String>,
    /// The certificates that the node has loaded.
    pub(crate) certificates: Vec<CertificateReport>,
    /// Whether the node may stop. It is asked only while a pod is due to be deleted or evicted.
    pub(crate) can_stop: Option<CanStop>,
    /// The leaving nodes that hold no replica according to this node. It is asked only when the
    /// first node has reported one.
    pub(crate) emptied_nodes: Vec<String>,
}

impl Member {
    pub(crate) fn annotation(&self, key: &str) -> Option<&str> {
        annotation(&self.pod.as_ref()?.metadata, key)
    }

    pub(crate) fn uid(&self) -> Option<&str> {
        self.pod.as_ref()?.metadata.uid.as_deref()
    }

    /// The pod's IP address, while its container runs.
    pub(crate) fn address(&self) -> Option<&str> {
        let pod = self.pod.as_ref()?;
        container(pod)?.state.as_ref()?.running.as_ref()?;
        pod.status.as_ref()?.pod_ip.as_deref()
    }

    /// The Kubernetes node that the pod is scheduled on.
    pub(crate) fn host(&self) -> Option<&str> {
        self.pod.as_ref()?.spec.as_ref()?.node_name.as_deref()
    }

    /// When the grace period of a deleted pod ends.
    pub(crate) fn deletion_deadline(&self) -> Option<Timestamp> {
        Some(self.pod.as_ref()?.metadata.deletion_timestamp.as_ref()?.0)
    }

    pub(crate) fn is_terminating(&self) -> bool {
        self.deletion_deadline().is_some()
    }

    pub(crate) fn created_at(&self) -> Option<Timestamp> {
        Some(self.pod.as_ref()?.metadata.creation_timestamp.as_ref()?.0)
    }

    /// Whether the Service sends new clients to the pod.
    pub(crate) fn accepts_clients(&self) -> bool {
        let status = self.pod.as_ref().and_then(|pod| pod.status.as_ref());
        let mut conditions = status.iter().flat_map(|it| it.conditions.iter().flatten());
        !self.is_terminating() && conditions.any(|it| it.type_ == "Ready" && it.status == "True")
    }

    pub(crate) fn is_in(&self, phase: Phase) -> bool {
        !self.is_terminating() && self.status.as_ref().is_some_and(|it| it.phase == phase)
    }

    /// Whether the node accepts clients and all of its replicas have caught up.
    pub(crate) fn is_healthy(&self) -> bool {
        self.accepts_clients() && self.status.as_ref().is_some_and(|it| it.ready)
    }

    /// Whether the node accepts clients. Some of its replicas may still be catching up.
    pub(crate) fn is_serving(&self) -> bool {
        self.accepts_clients() && self.is_in(Phase::Running)
    }

    pub(crate) fn node_id(&self) -> Option<&str> {
        let status = self.status.as_ref()?;
        Some(status.node.as_str()).filter(|id| !id.is_empty())
    }

    /// When the pod last became ready or stopped being ready.
    pub(crate) fn readiness_changed_at(&self) -> Option<Timestamp> {
        let conditions = self.pod.as_ref()?.status.as_ref()?.conditions.as_ref()?;
        let ready = conditions.iter().find(|it| it.type_ == "Ready")?;
        Some(ready.last_transition_time.as_ref()?.0)
    }

    /// Whether the pod fails in a way that says nothing against its Kubernetes node or against the
    /// PersistentVolume named `volume`. A pod that does not start needs evidence against one of them.
    pub(crate) fn fails_on_any_volume(&self, volume: Option<&str>) -> bool {
        // A pod that stays terminating is on a dead Kubernetes node, and its status is out of date.
        let Some(pod) = self.pod.as_ref().filter(|_| !self.is_terminating()) else {
            return false;
        };
        if let Some(why) = scheduling_failure(pod) {
            // The claim of the data is bound, so a complaint about a claim concerns another one.
            let why = why.to_lowercase().replace("persistentvolumeclaim", "");
            return !why.contains("volume") && !why.contains("pv(s)");
        }
        if is_being_created(pod) {
            let mut evidence = self.warning.iter().zip(volume);
            return !evidence.any(|(warning, volume)| warning.contains(&format!("\"{volume}\"")));
        }
        if init_failure(pod).is_some() {
            return true;
        }
        if self.address().is_some() {
            return sidecar_failure(pod).is_some();
        }
        let container = container(pod).into_iter();
        let mut states = container.flat_map(|it| it.state.iter().chain(&it.last_state));
        states.any(|state| {
            let waiting = state.waiting.as_ref().and_then(|it| it.reason.as_deref());
            state.terminated.as_ref().is_some_and(exits_on_any_volume)
                || waiting
                    .is_some_and(|it| IMAGE_FAILURES.contains(&it) || START_FAILURES.contains(&it))
        })
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.status.as_ref().is_some_and(|it| it.draining)
    }

    /// When the operator began to drain the node. An unreadable time counts as long ago.
    pub(crate) fn drain_started(&self) -> Option<Timestamp> {
        let started = self.annotation(DRAIN_STARTED)?;
        Some(started.parse().unwrap_or(Timestamp::UNIX_EPOCH))
    }

    /// A failure of the pod that waiting will probably not repair.
    pub(crate) fn failure(&self) -> Option<String> {
        match &self.pod {
            Some(pod) => pod_failure(pod),
            None => Some(format!("cannot be created: {}", self.refusal.as_ref()?)),
        }
    }

    /// The reason of a condition that this node blocks.
    pub(crate) const fn failure_reason(&self) -> &'static str {
        match (&self.pod, &self.refusal) {
            (None, Some(_)) => POD_REFUSED,
            _ => "PodFailed",
        }
    }

    /// Why the node is not healthy, as a sentence that names the pod.
    pub(crate) fn describe(&self) -> String {
        let why = match (&self.status, &self.admin_error) {
            _ if self.pod.is_none() => self.failure().unwrap_or_else(|| {
                "does not exist. If that lasts, the events of the StatefulSet say why".to_owned()
            }),
            _ if self.is_terminating() => "is terminating".to_owned(),
            (Some(status), _) if !status.ready => {
                // The operator bootstraps and adds the nodes, so that advice of theirs is left out.
                let problems = status.problems.iter().take(2);
                let problems: Vec<_> = problems
                    .filter_map(|it| it.split(": run chatctl cluster bootstrap").next())
                    .collect();
                format!("is not ready: {}", problems.join("; "))
            }
            (Some(_), _) => (self.failure())
                .unwrap_or_else(|| "does not pass its readiness probe yet".to_owned()),
            (None, Some(error)) => format!("does not answer on its admin port: {error}"),
            (None, None) if self.address().is_some() => {
                "cannot be asked until the operator has recreated its credentials".to_owned()
            }
            (None, None) => (self.failure())
                .or_else(|| Some(format!("cannot start: {}", self.warning.as_ref()?)))
                .unwrap_or_else(|| "is starting".to_owned()),
        };
        format!("Pod {} {}.", self.name, why.trim_end_matches('.'))
    }
}

/// The status of the chatd container. Admission webhooks may add other containers.
pub(crate) fn container(pod: &Pod) -> Option<&ContainerStatus> {
    let containers = pod.status.as_ref()?.container_statuses.as_ref()?;
    containers.iter().find(|it| it.name == "chatd")
}

/// The kubelet's reason codes for a waiting container whose image is not available.
const IMAGE_FAILURES: &[&str] = &[
    "ErrImageNeverPull",
    "ErrImagePull",
    "ImageInspectError",
    "ImagePullBackOff",
    "InvalidImageName",
];

/// The kubelet's reason codes for a waiting container that it could not create or start.
const START_FAILURES: &[&str] = &[
    "CreateContainerConfigError",
    "CreateContainerError",
    "PostStartHookError",
    "PreCreateHookError",
    "PreStartHookError",
    "RunContainerError",
];

/// Whether chatd was not started, lacked memory, or refused a setting or a mounted file.
fn exits_on_any_volume(exit: &ContainerStateTerminated) -> bool {
    let error = exit.message.as_deref().and_then(|it| it.lines().last());
    matches!(exit.reason.as_deref(), Some("OOMKilled" | "StartError"))
        || exit.exit_code == INVALID_CONFIG
        || error.is_some_and(|it| it.contains("/etc/chatd/"))
}

fn false_condition<'a>(pod: &'a Pod, name: &str) -> Option<&'a PodCondition> {
    let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|it| it.type_ == name && it.status == "False")
}

fn scheduling_failure(pod: &Pod) -> Option<&str> {
    false_condition(pod, "PodScheduled").map(|it| it.message.as_deref().unwrap_or_default())
}

/// Whether the kubelet has yet to mount the volumes, set up the network or finish the init
/// containers. After a reboot only the condition shows that, and the container is still terminated.
pub(crate) fn is_being_created(pod: &Pod) -> bool {
    let reason = || {
        container(pod)?
            .state
            .as_ref()?
            .waiting
            .as_ref()?
            .reason
            .as_deref()
    };
    matches!(reason(), Some("ContainerCreating" | "PodInitializing"))
        || false_condition(pod, "PodReadyToStartContainers").is_some()
}

/// Why a pod does not run, as the end of a sentence about it. `None` while it starts normally.
pub(crate) fn pod_failure(pod: &Pod) -> Option<String> {
    if let Some(why) = scheduling_failure(pod) {
        return Some(format!("cannot be scheduled: {why}"));
    }
    (container(pod).and_then(container_failure))
        .or_else(|| init_failure(pod))
        .or_else(|| sidecar_failure(pod))
}

fn init_failure(pod: &Pod) -> Option<String> {
    let statuses = pod.status.as_ref()?.init_container_statuses.as_ref()?;
    other_failure(statuses.iter())
}

fn waiting_containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let statuses = pod.status.iter().flat_map(|it| &it.container_statuses);
    (statuses.flatten()).filter(|it| it.state.as_ref().is_some_and(|it| it.waiting.is_some()))
}

pub(crate) fn has_waiting_container(pod: &Pod) -> bool {
    waiting_containers(pod).next().is_some()
}

/// Why a container beside chatd cannot start or keeps exiting.
pub(crate) fn sidecar_failure(pod: &Pod) -> Option<String> {
    other_failure(waiting_containers(pod))
}

fn other_failure<'a>(containers: impl Iterator<Item = &'a ContainerStatus>) -> Option<String> {
    let has_succeeded = |it: &ContainerStatus| {
        let exit = it.state.as_ref().and_then(|it| it.terminated.as_ref());
        exit.is_some_and(|it| it.exit_code == 0)
    };
    containers.filter(|it| !has_succeeded(it)).find_map(|it| {
        Some(format!(
            "has a container {} that {}",
            it.name,
            container_failure(it)?
        ))
    })
}

fn container_failure(container: &ContainerStatus) -> Option<String> {
    let state = container.state.as_ref()?;
    let waiting = state.waiting.as_ref();
    let reason = waiting
        .and_then(|it| it.reason.as_deref())
        .unwrap_or_default();
    if IMAGE_FAILURES.contains(&reason) {
        let fields = match &*container.name {
            "chatd" => "spec.version, spec.image",
            _ => "spec.podTemplate",
        };
        return Some(format!(
            "cannot pull the image {}. Check {fields} and the events of the pod",
            container.image
        ));
    }
    let last = || container.last_state.as_ref()?.terminated.as_ref();
    if let Some(exit) = state.terminated.as_ref().or_else(|| waiting.and(last())) {
        let reason = exit.reason.as_deref().unwrap_or("Error");
        let output = exit.message.as_deref().unwrap_or_default().trim();
        let lines: Vec<_> = output.lines().map(str::trim).collect();
        let tail = lines[lines.len().saturating_sub(8)..].join(" ");
        let exited = format!("exited with code {} ({reason}). {tail}", exit.exit_code);
        return Some(exited.trim_end().to_owned());
    }
    let message = waiting?.message.as_deref().unwrap_or_default();
    START_FAILURES
        .contains(&reason)
        .then(|| format!("cannot start ({reason}): {message}"))
}
