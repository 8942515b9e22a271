//! `ChatCluster.status`. It holds no value that changes in a quiet cluster, so that the operator
//! has nothing to write then.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::buckets::{BackupStatus, RestoreStatus};

/// The state of the cluster as the operator last observed it.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
// Helm and Flux take a resource without a status to be ready.
#[schemars(extend("default" = {"observedGeneration": -1}))]
pub struct ChatClusterStatus {
    /// The generation of the spec that this status describes, or -1 until the operator has seen the resource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The newest generation that has passed all checks. Nothing of a later one applies yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepted_generation: Option<i64>,
    /// The newest accepted `spec.backup` that the pod template has, as JSON. Backups follow it while a later spec is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepted_backup: Option<String>,
    /// The reason of the worst condition. It is absent if none needs attention.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The identifier that the cluster received at bootstrap. The operator never bootstraps again while it is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The number of pods that exist. It differs from `spec.replicas` while the cluster scales.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<i32>,
    /// The label selector of the pods, for a HorizontalPodAutoscaler.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// The number of shards that the cluster has, without the system shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard_count: Option<i32>,
    /// The number of replicas that each shard is placed with. The cluster keeps at least this many pods.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replication_factor: Option<i32>,
    /// The number of pods that accept clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_replicas: Option<i32>,
    /// The number of pods that run the current spec.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub updated_replicas: Option<i32>,
    /// The image tag that all pods ran when the last rollout completed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current_version: Option<String>,
    /// The image tag that the pods are to run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target_version: Option<String>,
    /// A hash of the pod template and the number of pods, once their rollout has completed. While it is set, a failed pod stalls no release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub completed_rollout: Option<String>,
    /// The feature level of the cluster's data: 0 before the first finalization. The operator refuses an image that does not support it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub feature_level: Option<i64>,
    /// The operator's default image at the time of creation. It applies where the spec names no repository or version, so an operator upgrade restarts no pod.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_image: Option<String>,
    /// The image of the spec, if it is too old for `featureLevel`. The pods keep their image then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_image: Option<String>,
    /// The largest size that a claim of the cluster requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub storage_size: Option<String>,
    /// The health of the shards. It is absent while no node reports it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards: Option<ShardCounts>,
    /// The nodes of the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<MemberStatus>,
    /// The operation that is running or blocked. It is absent when there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationStatus>,
    /// The state of the backups. It is absent without `spec.backup`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,
    /// The backup that the cluster was restored from. It is absent unless chatd 0.1.6 or later has restored one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreStatus>,
    /// The conditions. The manual's page on troubleshooting explains each of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// The health of the shards.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ShardCounts {
    /// The number of shards, including the system shard.
    pub total: i32,
    /// The number of shards with a replica that is down or behind.
    pub under_replicated: i32,
    /// The number of shards without a leader. They accept no messages.
    pub leaderless: i32,
    /// The number of shards with a replica that has yet to move to another node.
    #[serde(default)]
    pub moving: i32,
}

/// An operation that takes several steps.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct OperationStatus {
    /// `Rolling`, `ScalingOut`, `ScalingIn`, `Replacing`, `Splitting` or `Rebalancing`.
    pub kind: String,
    /// The pod that the current step concerns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// The current step, which is also the reason of the condition `Progressing`.
    pub step: String,
    /// When the operation began.
    pub since: Time,
}

/// One node of the cluster.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// The name of the pod.
    pub name: String,
    /// The identifier of the node, as `chatctl cluster nodes` shows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_id: Option<String>,
    /// The zone that the node joined the cluster with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// `Ready`, `Draining`, `Leaving`, `NotReady`, `AwaitingBootstrap`, `Joining`, `Terminating` or `Down`.
    pub state: String,
    /// The number of shard replicas that run on the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<i32>,
    /// The number of shards that the node leads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leaders: Option<i32>,
    /// Since when neither the operator nor the other nodes have reached the member. `failover.replaceAfter` counts from this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub down_since: Option<Time>,
    /// Since when the operator has not seen the node healthy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unhealthy_since: Option<Time>,
    /// Why the node is not ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}
