//! The top level of `ChatCluster.spec`, with the fields for shards, storage and updates.

use std::time::Duration;

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{
    access::{Auth, Listeners, NetworkPolicy, Tls},
    apps::{Push, ServerApi, Web, Webhooks},
    buckets::{Backup, Bootstrap, Media},
    pods::{Image, PodTemplate, Resources, Topology},
    scaling::{Failover, ScaleIn},
    status::ChatClusterStatus,
};

/// The desired state of the cluster. Every field is optional.
#[derive(Clone, CustomResource, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[kube(
    group = "chat.dev",
    version = "v1alpha1",
    kind = "ChatCluster",
    namespaced,
    shortname = "chat",
    category = "chatd",
    status = "ChatClusterStatus",
    scale(spec_replicas_path = ".spec.replicas", status_replicas_path = ".status.replicas", label_selector_path = ".status.selector"),
    doc = "A chat service: a cluster of chatd nodes with their volumes, Services and certificates.",
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Problem", type_ = "string", json_path = ".status.problem"),
    printcolumn(name = "Last backup", type_ = "date", json_path = ".status.backup.lastSuccess.startedAt"),
    printcolumn(name = "Replicas", type_ = "integer", json_path = ".spec.replicas"),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.currentVersion"),
    printcolumn(name = "Shards", type_ = "integer", json_path = ".status.shardCount"),
    printcolumn(name = "Under-replicated", type_ = "integer", json_path = ".status.shards.underReplicated", priority = "1"),
    printcolumn(name = "Operation", type_ = "string", json_path = ".status.conditions[?(@.type==\"Progressing\")].reason"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.conditions[?(@.type==\"Progressing\")].message", priority = "1"),
    validation = Rule::new("size(self.metadata.name) <= 40 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')")
        .message("Use a name of at most 40 lower-case letters, digits and hyphens that starts with a letter: it becomes part of DNS names."),
    validation = Rule::new(SHARDS_ONLY_DOUBLE)
        .message("spec.shards.count can only rise to the current number of shards times a power of two, up to 1024, because shards double. status.shardCount has the current number.")
)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    {
        "rule": "!has(self.shards.replicationFactor) || self.shards.replicationFactor <= self.replicas",
        "message": "shards.replicationFactor cannot exceed replicas. Lower it, or use more replicas."
    },
    {
        "rule": "self.replicas != 2 || has(self.shards.replicationFactor)",
        "message": "Two replicas tolerate no failure. Use 1 for a single node, or at least 3."
    }
]))]
pub struct ChatClusterSpec {
    /// The tag of the chatd image. A change starts a rolling restart. When it is unset, the cluster keeps the operator's default from the time of its creation.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[A-Za-z0-9_][A-Za-z0-9._-]{0,127}(@sha256:[a-f0-9]{64})?$"))]
    pub version: Option<String>,
    /// Where the chatd image comes from.
    pub image: Image,
    /// The number of chatd nodes, from 1 to 100. The cluster keeps at least as many as its replication factor. A change moves shards to new pods, or empties and removes the pods with the highest ordinals. `kubectl scale` and a HorizontalPodAutoscaler can set it.
    #[schemars(extend("x-kubernetes-validations" = [{
        "rule": "self >= 1 && self <= 100",
        "message": "replicas must be from 1 to 100. Use at least 3 to survive the loss of one node."
    }]))]
    pub replicas: i32,
    /// How inboxes are partitioned and replicated.
    pub shards: Shards,
    /// When a pod may be removed after `replicas` was lowered.
    pub scale_in: ScaleIn,
    /// When a member that has failed is replaced.
    pub failover: Failover,
    /// `Paused` stops every change by the operator, including certificate renewal. The status stays current.
    pub reconcile: ReconcileMode,
    /// The persistent volume of each node.
    pub storage: Storage,
    /// When the oldest messages are deleted. Without a limit, nothing is deleted. A change needs no restart. A new or lower limit waits for a confirmation, whose command is in the condition `SpecValid`.
    pub retention: Retention,
    /// How nodes and shard replicas are spread over zones.
    pub topology: Topology,
    /// How pods are restarted.
    pub update: Update,
    /// How clients reach the cluster.
    pub listeners: Listeners,
    /// The certificate that clients see. The operator always issues the certificates of the peer and admin ports.
    pub tls: Tls,
    /// How client tokens are verified.
    pub auth: Auth,
    /// The HTTPS API with which an application's backend manages users, groups, messages and webhooks.
    pub server_api: ServerApi,
    /// The addresses that webhooks may have. A change starts a rolling restart.
    pub webhooks: Webhooks,
    /// Turns on notifications through Web Push, APNs or FCM. A change starts a rolling restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub push: Option<Push>,
    /// The built-in web chat. A change starts a rolling restart.
    pub web: Web,
    /// Turns on the upload of images, files and voice messages. A change starts a rolling restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub media: Option<Media>,
    /// Turns on online backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<Backup>,
    /// Restores a backup instead of starting empty. It restores nothing over volumes that hold data, so it can stay in the spec.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<Bootstrap>,
    /// Settings of chatd, by section as in its configuration file. The operator checks them before it restarts a pod, and refuses those that it manages itself.
    #[serde(skip_serializing_if = "Map::is_empty")]
    #[schemars(schema_with = "any_object")]
    pub settings: Map<String, Value>,
    /// CPU and memory of each node. When both maps are empty, a node requests 100m of CPU and 512Mi of memory and has no limit.
    pub resources: Resources,
    /// The priority class of the pods.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority_class_name: Option<String>,
    /// Who may connect to the peer, admin and server API ports.
    pub network_policy: NetworkPolicy,
    /// Additions to the pods, such as labels, scheduling constraints, a service account or a sidecar. A change starts a rolling restart.
    pub pod_template: PodTemplate,
}

/// The status has the real number, which a restore or `chatctl` may have set. A lower count is
/// accepted, because its refusal would fail the whole rollback of a release.
const SHARDS_ONLY_DOUBLE: &str = "!has(self.spec.shards.count) || \
    (has(oldSelf.spec.shards.count) && self.spec.shards.count == oldSelf.spec.shards.count) || \
    [has(oldSelf.status) && has(oldSelf.status.shardCount) ? oldSelf.status.shardCount : \
    (has(oldSelf.spec.shards.count) ? oldSelf.spec.shards.count : self.spec.shards.count)].all(current, \
    self.spec.shards.count <= current || (self.spec.shards.count <= 1024 && \
    [2, 4, 8, 16, 32, 64, 128, 256, 512, 1024].exists(factor, self.spec.shards.count == factor * current)))";

fn any_object(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

impl Default for ChatClusterSpec {
    fn default() -> Self {
        Self {
            version: None,
            image: Image::default(),
            replicas: 3,
            shards: Shards::default(),
            scale_in: ScaleIn::default(),
            failover: Failover::default(),
            reconcile: ReconcileMode::Active,
            storage: Storage::default(),
            retention: Retention::default(),
            topology: Topology::default(),
            update: Update::default(),
            listeners: Listeners::default(),
            tls: Tls::default(),
            auth: Auth::default(),
            server_api: ServerApi::default(),
            webhooks: Webhooks::default(),
            push: None,
            web: Web::default(),
            media: None,
            backup: None,
            bootstrap: None,
            settings: Map::new(),
            resources: Resources::default(),
            priority_class_name: None,
            network_policy: NetworkPolicy::default(),
            pod_template: PodTemplate::default(),
        }
    }
}

impl ChatClusterSpec {
    /// The number of replicas of each shard, with its default applied.
    #[must_use]
    pub fn replication_factor(&self) -> i32 {
        let default = if self.replicas < 3 { 1 } else { 3 };
        self.shards.replication_factor.unwrap_or(default)
    }
}

/// Whether the operator changes the cluster.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub enum ReconcileMode {
    /// The operator keeps the cluster as the spec describes it.
    Active,
    /// The operator only updates the status.
    Paused,
}

/// The partitioning and replication of inboxes.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Shards {
    /// The number of shards. Each shard is one Raft group. When it is unset, a new cluster gets 4 and an existing one keeps its number. Raising it by a power of two, up to 1024, splits the shards without a restart. A split cannot be undone, so a lower count is ignored.
    // A default in the CRD would also reach an existing resource whose manifest is applied again.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4095))]
    pub count: Option<i32>,
    /// The number of replicas of each shard: 1, 3, 5 or 7. The default is 3, or 1 for a single node. It can increase, and a decrease is ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kubernetes-validations" = [{
        "rule": "self in [1, 3, 5, 7]",
        "message": "shards.replicationFactor must be 1, 3, 5 or 7, because an even number tolerates no additional failure."
    }]))]
    pub replication_factor: Option<i32>,
}

/// The persistent volume of each node.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "has(self.storageClassName) == has(oldSelf.storageClassName) && (!has(self.storageClassName) || self.storageClassName == oldSelf.storageClassName)",
    "message": "storage.storageClassName cannot change after creation. Restore the previous value, or restore a backup into a ChatCluster of another name."
}]))]
pub struct Storage {
    /// The size of each volume, at least `512Mi`. It can grow if the storage class allows volume expansion. A size below that of the claims is ignored.
    #[schemars(length(max = 32), extend("x-kubernetes-validations" = [{
        "rule": "isQuantity(self) && !quantity(self).isLessThan(quantity('512Mi'))",
        "message": "storage.size must be a quantity of at least 512Mi, such as 10Gi."
    }]))]
    pub size: String,
    /// The storage class of the volumes. When it is unset, the default class is used. It cannot change after creation.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub storage_class_name: Option<String>,
    /// What happens to the volumes when they are no longer used.
    pub reclaim: Reclaim,
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            size: "10Gi".into(),
            storage_class_name: None,
            reclaim: Reclaim::default(),
        }
    }
}

/// When the oldest messages are deleted.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Retention {
    /// The age at which messages are deleted, such as `30d`, `12h` or `1h30m`, and at least `60s`. When it is unset, there is no age limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), extend("x-kubernetes-validations" = [{
        "rule": "self.matches('^([0-9]+([.][0-9]+)?(s|m|h|d))+$') && !self.matches('^[0-9.]+m$')",
        "message": "retention.age must be a duration with the units s, m, h or d. Write six months as 180d, and six minutes as 6m0s. Remove the field to keep messages of any age."
    }]))]
    pub age: Option<String>,
    /// The size of one replica of all shards together, such as `5Gi`, and at least `256Ki` for each shard. When it is unset, there is no size limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), extend("x-kubernetes-validations" = [{
        "rule": "isQuantity(self) && !quantity(self).isLessThan(quantity('256Ki'))",
        "message": "retention.size must be a quantity of at least 256Ki for each shard, such as 5Gi. Remove the field to set no size limit."
    }]))]
    pub size: Option<String>,
}

/// What happens to volumes that are no longer used.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Reclaim {
    /// `Retain` keeps the claims, the certificate authorities and the signing key when the ChatCluster is deleted, and a new ChatCluster of the same name adopts them. `Delete` deletes them with all messages, once you have run the command in the condition `FieldsIgnored`.
    pub on_delete: ReclaimPolicy,
    /// `Delete` deletes the claim of a pod that a scale-in has removed. `Retain` keeps it until a scale-out needs its name. It still holds messages, so no erasure completes meanwhile.
    pub on_scale_in: ReclaimPolicy,
}

impl Default for Reclaim {
    fn default() -> Self {
        Self {
            on_delete: ReclaimPolicy::Retain,
            on_scale_in: ReclaimPolicy::Delete,
        }
    }
}

/// Whether a volume outlives its use.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub enum ReclaimPolicy {
    /// The data stays.
    #[default]
    Retain,
    /// The data is deleted.
    Delete,
}

/// How pods are restarted.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Update {
    /// The longest time that a node gets to transfer its shard leaderships, and then again for its clients to leave. The range is `1s` to `10m`.
    #[schemars(length(max = 32), extend("x-kubernetes-validations" = [{
        "rule": "self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) >= duration('1s') && duration(self) <= duration('10m')",
        "message": "update.drainTimeout must be a duration from 1s to 10m, such as 30s."
    }]))]
    pub drain_timeout: String,
    /// Any change of this text starts a rolling restart. The current time is the usual value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarted_at: Option<String>,
    /// When an upgrade is finalized, which enables new data formats and rules out a downgrade. `Automatic` finalizes when all pods are healthy on the new version, and with `backup` takes a backup first. `Manual` waits for `chatctl cluster finalize`, or for a change to `Automatic`. A change restarts no pod.
    pub finalize: FinalizeMode,
}

/// Who finalizes an upgrade.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub enum FinalizeMode {
    /// The operator finalizes after the rolling restart.
    Automatic,
    /// A person finalizes, and a rollback is possible until then.
    Manual,
}

impl Default for Update {
    fn default() -> Self {
        Self {
            drain_timeout: "30s".into(),
            restarted_at: None,
            finalize: FinalizeMode::Automatic,
        }
    }
}

/// Parses a duration as Kubernetes writes it, such as `1h30m`.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    let duration: kube::core::Duration = text.parse().ok()?;
    (!duration.is_negative()).then(|| duration.into())
}
