//! The `ChatBackup` custom resource.

#![expect(
    clippy::duplicated_attributes,
    reason = "several columns have one type"
)]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Which cluster the backup belongs to. It cannot change.
#[derive(Clone, CustomResource, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[kube(
    group = "chat.dev",
    version = "v1alpha1",
    kind = "ChatBackup",
    namespaced,
    category = "chatd",
    status = "ChatBackupStatus",
    doc = "One backup of a ChatCluster. Creating it takes the backup, and deleting it deletes none.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "ID", type_ = "string", json_path = ".status.id"),
    printcolumn(name = "Age", type_ = "date", json_path = ".status.startedAt"),
    printcolumn(name = "Bytes", type_ = "integer", json_path = ".status.sizeBytes"),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.message",
        priority = "1"
    )
)]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "self == oldSelf",
    "message": "The spec of a ChatBackup cannot change. Create another ChatBackup."
}]))]
pub struct ChatBackupSpec {
    /// The name of a ChatCluster in the same namespace.
    #[schemars(length(min = 1, max = 40))]
    pub cluster: String,
    /// The ID of an existing backup. The operator sets it in the resources that it creates to list backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub id: Option<String>,
}

/// The state of the backup.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
// No reconciliation reaches a resource that names no existing cluster.
#[schemars(extend("default" = {"phase": "Pending", "message": "The operator has not handled this yet. Check that spec.cluster exists and is not paused."}))]
pub struct ChatBackupStatus {
    /// `Deleted` means that the backup has expired or was deleted.
    pub phase: BackupPhase,
    /// The ID, for `spec.bootstrap.backup`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The backup holds everything that was acknowledged before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// The size, including what the backup shares with others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<i64>,
    /// Why the backup waits, has failed or cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// How far a backup has come.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub enum BackupPhase {
    /// It has not started.
    #[default]
    Pending,
    /// The nodes are uploading it.
    Running,
    /// The destination holds it.
    Completed,
    /// It was refused, or its job has failed. It is not tried again.
    Failed,
    /// The destination holds it, but the nodes cannot read it.
    Unreadable,
    /// The destination no longer holds it.
    Deleted,
}

impl ChatBackup {
    /// The status, which is the default one until the operator has written it.
    pub(crate) fn recorded(&self) -> ChatBackupStatus {
        self.status.clone().unwrap_or_default()
    }
}
