//! The kinds of Kubernetes objects that the operator handles, and their labels and annotations.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{
    Api, Client,
    api::{ApiResource, DynamicObject},
};
use serde_json::Value;

/// The field manager of every write, and the value of the `managed-by` label.
pub(crate) const OPERATOR: &str = "chat-operator";

pub(crate) const NAME_LABEL: &str = "app.kubernetes.io/name";
pub(crate) const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";
pub(crate) const COMPONENT_LABEL: &str = "app.kubernetes.io/component";
pub(crate) const MANAGED_BY_LABEL: &str = "app.kubernetes.io/managed-by";
pub(crate) const POD_NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";
/// The UID of a pod, by which the disruption budget leaves out that pod and not its successor.
pub(crate) const POD_UID_LABEL: &str = "chat.dev/pod-uid";

/// On pods: a hash of the spec fields whose change needs a restart.
pub(crate) const REVISION: &str = "chat.dev/revision";
/// On pods: a hash of the image and settings that passed `chatd --check-config`.
pub(crate) const CHECKED: &str = "chat.dev/checked";
/// On pods: the memory limit of that check in bytes, if there was one.
pub(crate) const CHECKED_SIZE: &str = "chat.dev/checked-size";
/// On pods: the name of the ConfigMap that they mount.
pub(crate) const CONFIG: &str = "chat.dev/config";
/// On pods: a hash of the backup destination that they were created with.
pub(crate) const BACKUP_DESTINATION: &str = "chat.dev/backup-destination";
/// On pods: the backup that `spec.bootstrap` names. On a claim: the same, until its node has restored it.
pub(crate) const RESTORES: &str = "chat.dev/restores";
/// On pods: `mode` and `optional` of their restore as a JSON array, unless both have their defaults.
pub(crate) const RESTORE_OPTIONS: &str = "chat.dev/restore-options";
/// On claims: the UID of the ChatCluster that bootstrapped a cluster on the empty volume.
pub(crate) const CREATED_BY: &str = "chat.dev/created-by";
/// On claims: the `backup.retention` that applies to the existing backups, as JSON.
pub(crate) const BACKUP_RETENTION: &str = "chat.dev/backup-retention";
/// On claims: where the nodes keep the media files.
pub(crate) const MEDIA_LOCATION: &str = "chat.dev/media-location";
/// On claims: the destination that holds encrypted backups.
pub(crate) const ENCRYPTED_BACKUPS: &str = "chat.dev/encrypted-backups";
/// On claims: the UID of the ChatCluster that restored a backup onto the volume.
pub(crate) const RESTORED_BY: &str = "chat.dev/restored-by";
/// On claims: the role that the cluster last reported, such as `Owner` or `Copy`.
pub(crate) const ROLE: &str = "chat.dev/role";
/// On a pod: when the operator began to drain it. A drain without it is a person's, and stays.
pub(crate) const DRAIN_STARTED: &str = "chat.dev/drain-started";
/// On pods: a hash of the mounted credentials. A change makes the kubelet refresh them at once.
pub(crate) const CREDENTIALS: &str = "chat.dev/credentials";
/// On claims: the cluster whose data the volume holds.
pub(crate) const CLUSTER_ID: &str = "chat.dev/cluster-id";
/// On claims: the number of shards and the replication factor of the data.
pub(crate) const LAYOUT: &str = "chat.dev/layout";
/// On claims: the ID of the node whose data the volume holds.
pub(crate) const NODE_ID: &str = "chat.dev/node-id";
/// On a claim: its node has been removed from the cluster, so no pod may start on it.
pub(crate) const REMOVED: &str = "chat.dev/removed";
/// On a claim: its node has yet to get its share of the shards from a rebalance.
pub(crate) const AWAITS_SHARDS: &str = "chat.dev/awaits-shards";
/// `kubectl rollout restart` puts this annotation on the pod template.
pub(crate) const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";

/// On claims and keys, which may have no owner: they keep Argo CD and Flux from deleting them. Argo CD
/// can take the `instance` label for its own, and would find these objects missing from Git.
pub(crate) const NEVER_PRUNE: [(&str, &str); 3] = [
    (
        "argocd.argoproj.io/sync-options",
        "Prune=false,Delete=false",
    ),
    ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
    ("kustomize.toolkit.fluxcd.io/prune", "disabled"),
];

/// A kind of namespaced object.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Kind {
    Certificate,
    ChatBackup,
    ChatCluster,
    ConfigMap,
    HTTPRoute,
    Ingress,
    NetworkPolicy,
    PersistentVolumeClaim,
    Pod,
    PodDisruptionBudget,
    Secret,
    Service,
    StatefulSet,
}

impl Kind {
    pub(crate) fn resource(self) -> ApiResource {
        let (api_version, plural) = match self {
            Self::Certificate => ("cert-manager.io/v1", "certificates"),
            Self::ChatBackup => ("chat.dev/v1alpha1", "chatbackups"),
            Self::ChatCluster => ("chat.dev/v1alpha1", "chatclusters"),
            Self::ConfigMap => ("v1", "configmaps"),
            Self::HTTPRoute => ("gateway.networking.k8s.io/v1", "httproutes"),
            Self::Ingress => ("networking.k8s.io/v1", "ingresses"),
            Self::NetworkPolicy => ("networking.k8s.io/v1", "networkpolicies"),
            Self::PersistentVolumeClaim => ("v1", "persistentvolumeclaims"),
            Self::Pod => ("v1", "pods"),
            Self::PodDisruptionBudget => ("policy/v1", "poddisruptionbudgets"),
            Self::Secret => ("v1", "secrets"),
            Self::Service => ("v1", "services"),
            Self::StatefulSet => ("apps/v1", "statefulsets"),
        };
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        ApiResource {
            group: group.into(),
            version: version.into(),
            api_version: api_version.into(),
            kind: format!("{self:?}"),
            plural: plural.into(),
        }
    }

    pub(crate) fn api(self, client: &Client, namespace: &str) -> Api<DynamicObject> {
        Api::namespaced_with(client.clone(), namespace, &self.resource())
    }
}

/// An object as the operator wants it to be.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Object {
    pub(crate) kind: Kind,
    pub(crate) name: String,
    pub(crate) manifest: Value,
}

pub(crate) fn annotation<'a>(metadata: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

pub(crate) fn label<'a>(metadata: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    metadata.labels.as_ref()?.get(key).map(String::as_str)
}

/// A short hash of a JSON value. Fields that are null or empty do not count, so a new optional
/// field in a later operator version leaves the hash of an existing cluster unchanged.
pub(crate) fn hash(value: &Value) -> String {
    let mut value = value.clone();
    prune(&mut value, &|field| {
        field.is_null()
            || field.as_object().is_some_and(serde_json::Map::is_empty)
            || field.as_array().is_some_and(Vec::is_empty)
    });
    value.sort_all_objects();
    blake3::hash(value.to_string().as_bytes()).to_hex()[..10].to_owned()
}

/// Removes the matching fields at every depth, innermost first.
pub(crate) fn prune(value: &mut Value, is_unwanted: &dyn Fn(&Value) -> bool) {
    if let Some(items) = value.as_array_mut() {
        for item in items {
            prune(item, is_unwanted);
        }
    } else if let Some(fields) = value.as_object_mut() {
        fields.retain(|_, field| {
            prune(field, is_unwanted);
            !is_unwanted(field)
        });
    }
}
