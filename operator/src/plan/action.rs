//! The result of planning: actions to carry out, and the progress to report.

use chat_admin::{BackupRequest, BootstrapRequest, RemovedDisks};
use k8s_openapi::{
    api::core::v1::PersistentVolumeClaim, apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use serde_json::{Value, json};

use crate::{
    cluster::Cluster,
    crd::OperationStatus,
    finding::Finding,
    member::Member,
    nodes::MembershipChange,
    object::{Kind, Object},
};

/// One change. Members are named by their ordinal.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    /// A server-side apply, which is skipped while the object is unchanged.
    Apply(Object),
    /// Fails if the object exists.
    Create(Object),
    /// A JSON merge patch.
    Patch {
        kind: Kind,
        name: String,
        patch: Value,
    },
    /// Fails if the name now belongs to another object than the observed one.
    Delete {
        kind: Kind,
        name: String,
        uid: Option<String>,
    },
    /// Deletes a pod without waiting for its kubelet, which may be dead. This is safe only if the
    /// next pod of that name gets another volume.
    ForceDeletePod {
        name: String,
        uid: Option<String>,
    },
    ChangeMembership(MembershipChange),
    /// Deletes the pod of a member, so that the StatefulSet creates it from the current template.
    Restart(usize),
    SetDraining(usize, bool),
    /// Applies `spec.retention` through this member.
    SetRetention(usize),
    StartBackup(BackupRequest),
    SetRemovedDisks(RemovedDisks),
    /// Declares that the cluster replaces the one that it was restored from.
    Promote,
    Bootstrap(BootstrapRequest),
    /// Raises the feature level. The cluster completes that by itself once one node has accepted it.
    Finalize,
}

impl Action {
    /// Whether no other action depends on it, so that its failure holds up none.
    pub(crate) const fn is_independent(&self) -> bool {
        matches!(
            self,
            Self::StartBackup(_)
                | Self::SetRemovedDisks(_)
                | Self::Promote
                | Self::Create(Object {
                    kind: Kind::ChatBackup,
                    ..
                })
                | Self::Patch {
                    kind: Kind::ChatBackup,
                    ..
                }
                | Self::Delete {
                    kind: Kind::ChatBackup,
                    ..
                }
        )
    }

    /// `None` if the object is already being deleted.
    pub(super) fn delete(kind: Kind, metadata: &ObjectMeta) -> Option<Self> {
        let name = metadata
            .name
            .clone()
            .filter(|_| metadata.deletion_timestamp.is_none())?;
        Some(Self::Delete {
            kind,
            name,
            uid: metadata.uid.clone(),
        })
    }

    /// `None` if the pod does not exist.
    pub(super) fn force_delete(member: &Member) -> Option<Self> {
        Some(Self::ForceDeletePod {
            name: member.name.clone(),
            uid: member.pod.as_ref()?.metadata.uid.clone(),
        })
    }

    /// Merges annotations into the observed claim, where null removes one.
    pub(super) fn annotate_claim(claim: &PersistentVolumeClaim, annotations: &Value) -> Self {
        let metadata = &claim.metadata;
        Self::Patch {
            kind: Kind::PersistentVolumeClaim,
            name: metadata.name.clone().unwrap_or_default(),
            patch: json!({"metadata": {"uid": metadata.uid, "annotations": annotations}}),
        }
    }

    /// Sets or removes an annotation of the observed pod. The UID protects its replacement.
    pub(super) fn annotate(member: &Member, key: &str, value: Option<&str>) -> Self {
        let uid = member
            .pod
            .as_ref()
            .and_then(|pod| pod.metadata.uid.as_ref());
        let patch = json!({"metadata": {"uid": uid, "annotations": {key: value}}});
        Self::Patch {
            kind: Kind::Pod,
            name: member.name.clone(),
            patch,
        }
    }
}

/// How far the cluster is from its spec.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Progress {
    Complete,
    Paused,
    /// The operator expects to get there by itself.
    Working(Finding),
    /// The state of the cluster stops the operator.
    Blocked(Finding),
    /// The spec, or an object that it refers to, stops the operator.
    Invalid(Finding),
}

/// An operation that takes several steps. The status shows the name of the variant.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Operation {
    Rolling,
    ScalingOut,
    ScalingIn,
    Replacing,
    Splitting,
    Rebalancing,
}

impl Operation {
    /// The operation's entry in the status, if the previous reconciliation reported it.
    pub(crate) fn recorded(self, cluster: &Cluster) -> Option<&OperationStatus> {
        let status = cluster.status.operation.as_ref();
        status.filter(|it| it.kind == format!("{self:?}"))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Step {
    pub(crate) actions: Vec<Action>,
    pub(crate) progress: Progress,
    pub(crate) operation: Option<Operation>,
    /// The pod that the step concerns.
    pub(crate) pod: Option<String>,
    /// The member that is drained or restarted. Every other drain by the operator is cancelled.
    pub(super) draining: Option<usize>,
}

impl Step {
    pub(super) fn idle(progress: Progress) -> Self {
        Self {
            actions: Vec::new(),
            progress,
            operation: None,
            pod: None,
            draining: None,
        }
    }

    pub(super) fn working(reason: &'static str, message: impl Into<String>) -> Self {
        Self::idle(Progress::Working(Finding::new(reason, message)))
    }

    pub(super) fn blocked(reason: &'static str, message: impl Into<String>) -> Self {
        Self::idle(Progress::Blocked(Finding::new(reason, message)))
    }

    pub(super) const fn during(mut self, operation: Operation) -> Self {
        self.operation = Some(operation);
        self
    }

    pub(super) fn about(mut self, pod: &str) -> Self {
        self.pod = Some(pod.to_owned());
        self
    }

    pub(super) const fn is_blocked(&self) -> bool {
        matches!(self.progress, Progress::Blocked(_))
    }

    pub(super) fn with(mut self, actions: impl IntoIterator<Item = Action>) -> Self {
        self.actions.extend(actions);
        self
    }
}
