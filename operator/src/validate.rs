//! Finds what the API server's rules cannot: problems that depend on other objects.

use std::path::Path;

use k8s_openapi::api::{core::v1::PersistentVolumeClaim, storage::v1::StorageClass};
use kube::ResourceExt as _;

use crate::{
    build::{apps, config, pods},
    cluster::{Cluster, claim_name},
    crd::{PodPart, RestoreMode},
    finding::Finding,
    layout::{Layout, doubles_to},
    object::{INSTANCE_LABEL, Kind, MANAGED_BY_LABEL, OPERATOR, Object, annotation},
    observed::{Observed, belongs_to, is_bound, is_too_small},
};

const MIN_MEMORY_BYTES: u64 = 16 << 20;

/// An object that the operator would overwrite although somebody else created it.
pub(crate) fn name_conflict<'a>(
    cluster: &Cluster,
    observed: &Observed,
    desired: impl Iterator<Item = &'a Object>,
) -> Option<Finding> {
    let mut names = desired
        .map(|it| (it.kind, &it.name))
        .chain([(Kind::StatefulSet, &cluster.name)]);
    let (kind, name) = names.find(|(kind, name)| {
        observed
            .get(*kind, name)
            .is_some_and(|live| !belongs_to(live, cluster))
    })?;
    let message = format!(
        "The {kind:?} {name} exists and does not belong to this ChatCluster. Rename that object, or choose another name for a new cluster. If it is a saved copy of this cluster's own, give it the labels {MANAGED_BY_LABEL}={OPERATOR} and {INSTANCE_LABEL}={}.",
        cluster.name
    );
    Some(Finding::new("NameConflict", message))
}

/// The first problem for which the operator applies nothing of the spec.
pub(crate) fn blocker(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    pod_problem(cluster, observed)
        .or_else(|| plain_route(cluster))
        .or_else(|| crate::retention::invalid(cluster))
        .or_else(|| crate::backup::problem(cluster))
        .or_else(|| refused_expansion(cluster, observed))
        .or_else(|| crate::locations::problem(cluster, observed))
}

/// The first problem with which a new pod could fail.
pub(crate) fn pod_problem(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    let mut keys = config::user_settings(cluster).into_keys();
    let mut variables = cluster.spec.pod_template.spec.env.iter();
    let managed = keys.find_map(|key| config::refusal(&key));
    managed
        .or_else(|| variables.find_map(|it| config::variable_refusal(it.0.get("name")?.as_str()?)))
        .or_else(|| hidden_data(cluster))
        .or_else(|| reserved_name(cluster))
        .map(|message| Finding::new("InvalidSettings", message))
        .or_else(|| too_little_memory(cluster))
        .or_else(|| restore_without_roles(cluster, observed))
        .or_else(|| missing_secret(cluster, observed))
        .or_else(|| crate::tls::foreign_key(cluster, observed))
        .or_else(|| missing_storage_class(cluster, observed))
        .or_else(|| abandoned_restore(cluster, observed))
}

/// Kubernetes and the check pod accept such a mount, but the node would write outside its claim.
fn hidden_data(cluster: &Cluster) -> Option<String> {
    let mounts = cluster.spec.pod_template.spec.volume_mounts.iter();
    let mut paths = mounts.filter_map(|it| it.0.get("mountPath")?.as_str());
    let path = paths.find(|it| Path::new("/").join(it).starts_with(pods::DATA_MOUNT))?;
    Some(format!(
        "A mount at {path} would hide the data volume. Choose a path outside {} in spec.podTemplate.spec.volumeMounts.",
        pods::DATA_MOUNT
    ))
}

/// Kubernetes would refuse such a pod too, but with the index of a list that the user has not written.
fn reserved_name(cluster: &Cluster) -> Option<String> {
    let pod = &cluster.spec.pod_template.spec;
    let find = |field: &str, parts: &[PodPart], is_reserved: &dyn Fn(&str) -> bool| {
        let mut names = parts.iter().filter_map(|it| it.0.get("name")?.as_str());
        let name = names.find(|it| is_reserved(it))?;
        Some(format!(
            "The name {name} in spec.podTemplate.spec.{field} is reserved for the operator. Choose another one."
        ))
    };
    find("volumes", &pod.volumes, &|it| pods::has_volume(cluster, it))
        .or_else(|| find("volumeMounts", &pod.volume_mounts, &|it| it == "data"))
        .or_else(|| find("containers", &pod.containers, &|it| it == "chatd"))
        .or_else(|| find("initContainers", &pod.init_containers, &|it| it == "chatd"))
}

/// The API server refuses this too, but not in a resource that is older than that rule.
fn too_little_memory(cluster: &Cluster) -> Option<Finding> {
    let limit = &cluster.spec.resources.limits.get("memory")?.0;
    (cluster.memory_limit_bytes()? < MIN_MEMORY_BYTES).then(|| {
        let message = format!(
            "chatd cannot run with spec.resources.limits.memory {limit}. Set at least 16Mi, and write mebibytes as Mi."
        );
        Finding::new("InvalidResources", message)
    })
}

/// A route without a `sectionName` attaches to every listener of its Gateway. The API server accepts it, because
/// a resource of 0.1.6 may have one.
fn plain_route(cluster: &Cluster) -> Option<Finding> {
    let route = cluster.spec.listeners.http_route.as_ref()?;
    let mut parents = route.parent_refs.iter();
    let parent = parents.find(|it| it.section_name.as_deref().is_none_or(str::is_empty))?;
    (!route.allow_plain_http).then(|| {
        let message = format!(
            "The listeners of the Gateway {} that have no TLS would also serve the route, and clients could send their tokens in clear. Name an HTTPS listener in spec.listeners.httpRoute.parentRefs[].sectionName, or set spec.listeners.httpRoute.allowPlainHttp.",
            parent.name
        );
        Finding::new("RouteWithoutTls", message)
    })
}

/// Such a version would act on the backups, files and webhooks of a source that still runs.
fn restore_without_roles(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    let mode = cluster.spec.bootstrap.as_ref()?.mode;
    let message = if cluster.predates_roles() && observed.claims.is_empty() {
        "spec.bootstrap needs chatd 0.1.6 or later, which also restores older backups. Raise spec.version."
    } else if cluster.takes_over_unasked()
        && mode == RestoreMode::Auto
        && observed.cluster_id(cluster).is_none()
    {
        "With chatd 0.1.6, the mode Auto can replace a source that is only stopped. Raise spec.version, or set spec.bootstrap.mode to Copy or Replacement."
    } else {
        return None;
    };
    Some(Finding::new("InvalidSettings", message))
}

/// Nodes need the source of a restore until all of them have downloaded their shards.
fn abandoned_restore(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    let backup = observed.unfinished_restore(cluster)?;
    let is_running =
        observed.cluster_id(cluster).is_some() && cluster.status.current_version.is_none();
    let is_named = cluster.spec.bootstrap.iter().any(|it| it.backup == backup);
    (is_running && !is_named).then(|| {
        let message = format!(
            "The restore of the backup {backup} is unfinished, and spec.bootstrap no longer names it, so the operator changes no pod. Put spec.bootstrap back until the cluster is ready. To restore another backup, use another name or namespace."
        );
        Finding::new("RestoreUnfinished", message)
    })
}

pub(crate) fn missing_secret(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    let files = apps::key_files(cluster);
    let given = files
        .iter()
        .filter_map(|it| Some((it.field?, &it.entry.name, it.entry.key.as_str())));
    let mut needed: Vec<_> = given.collect();
    if let Some(name) = &cluster.spec.tls.secret_name {
        needed.extend(["tls.crt", "tls.key"].map(|key| ("spec.tls.secretName", name, key)));
    }
    let jwks = cluster.spec.auth.jwks.iter();
    let entries = jwks.flat_map(|it| it.secret_ref.iter().chain(&it.ca_secret_ref));
    needed.extend(entries.map(|it| ("spec.auth.jwks", &it.name, it.key.as_str())));
    needed.into_iter().find_map(|(field, name, key)| {
        let namespace = &cluster.namespace;
        let message = match observed.secret(name) {
            None => format!(
                "The Secret {name}, which {field} names, does not exist. Create it in the namespace {namespace}."
            ),
            Some(data) if !data.contains_key(key) => {
                format!("The Secret {name}, which {field} names, has no text entry {key}. Add it.")
            }
            Some(_) => return None,
        };
        Some(Finding::new("SecretNotFound", message))
    })
}

/// Retained volumes can be adopted only with a count that differs from theirs by doublings,
/// and enough pods for their replicas.
pub(crate) fn foreign_layout(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    let is_adopted = cluster.status.cluster_id.is_some();
    observed.member_claims().find_map(|claim| {
        let layout = Layout::of(claim)?;
        let wanted = Layout {
            shards: cluster.spec.shards.count.unwrap_or(layout.shards),
            replication_factor: cluster.spec.replication_factor(),
        };
        let (held, count) = (layout.shards, wanted.shards);
        let fits = doubles_to(held.min(count), held.max(count))
            && layout.replication_factor <= wanted.replication_factor;
        if fits || is_adopted {
            return None;
        }
        let message = format!(
            "The claim {} holds data of a cluster with {layout}, but this resource has {wanted}. Set the original values and at least {} replicas, or use another name.",
            claim.name_any(),
            layout.replication_factor
        );
        Some(Finding::new("VolumesMismatch", message))
    })
}

/// This lasts until the status shows the higher factor, which then takes the place of `spec.replicas`.
pub(crate) fn too_few_replicas(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    let (replicas, factor) = (cluster.spec.replicas, observed.replication_factor(cluster));
    (replicas < factor).then(|| {
        let message = format!(
            "spec.replicas is {replicas}, but each shard has {factor} replicas on separate pods, so the operator removes no pod. Set spec.replicas to at least {factor}."
        );
        Finding::new("TooFewReplicas", message)
    })
}

fn missing_storage_class(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    if cluster
        .pod_names()
        .all(|pod| observed.claim(&claim_name(&pod)).is_some())
    {
        return None;
    }
    let classes = &observed.storage_classes;
    let is_default = |class: &StorageClass| {
        annotation(
            &class.metadata,
            "storageclass.kubernetes.io/is-default-class",
        ) == Some("true")
    };
    let problem = match cluster.spec.storage.storage_class_name.as_deref() {
        // An empty name binds volumes that have no class.
        Some(name) if name.is_empty() || classes.iter().any(|it| it.name_any() == name) => {
            return None;
        }
        Some(name) => format!("The storage class {name} does not exist. Create it"),
        None if classes.iter().any(is_default) => return None,
        None => "Kubernetes has no default storage class. Mark one as the default".to_owned(),
    };
    let names: Vec<_> = classes.iter().map(kube::ResourceExt::name_any).collect();
    // Deleting a resource that has claims may delete its data.
    let alternative = if observed.claims.is_empty() {
        ", or create the ChatCluster again with an existing class in spec.storage.storageClassName"
    } else {
        ""
    };
    let message = format!(
        "{problem}{alternative}. Existing classes: [{}].",
        names.join(", ")
    );
    Some(Finding::new("StorageClassNotFound", message))
}

/// Whether the API server accepts a larger size for the claim.
pub(crate) fn can_expand(claim: &PersistentVolumeClaim, observed: &Observed) -> bool {
    let name = claim
        .spec
        .as_ref()
        .and_then(|it| it.storage_class_name.as_ref());
    let mut classes = observed.storage_classes.iter();
    is_bound(claim)
        && classes
            .any(|it| it.metadata.name.as_ref() == name && it.allow_volume_expansion == Some(true))
}

/// A volume that should grow and cannot.
fn refused_expansion(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    let mut claims = observed
        .staying(cluster)
        .iter()
        .filter_map(|it| observed.claim_of(&it.name));
    let claim =
        claims.find(|it| is_bound(it) && is_too_small(it, cluster) && !can_expand(it, observed))?;
    let message = format!(
        "The claim {} cannot grow to {}, because its storage class does not allow volume expansion. Set allowVolumeExpansion in the class, or restore spec.storage.size.",
        claim.name_any(),
        cluster.spec.storage.size
    );
    Some(Finding::new("VolumeNotExpandable", message))
}

/// A deleted claim that only its pod keeps alive. Stopping that pod would release the volume.
pub(crate) fn terminating_claim(observed: &Observed) -> Option<Finding> {
    let mut members = observed
        .members
        .iter()
        .filter(|it| it.pod.is_some() && !it.is_terminating());
    members.find_map(|member| {
        let (pod, claim) = (&member.name, claim_name(&member.name));
        observed.claim(&claim)?.metadata.deletion_timestamp.as_ref()?;
        let message = format!(
            "The claim {claim} was deleted, and its volume is released as soon as pod {pod} stops. The other pods cannot replace its data now, so the operator restarts no pod. Set persistentVolumeReclaimPolicy: Retain on the PersistentVolume now, and then bind it to a new claim of that name."
        );
        Some(Finding::new("ClaimTerminating", message))
    })
}
