//! The StatefulSet, and the pod that checks a configuration.

use kube::api::DynamicObject;
use serde_json::{Value, json};

use super::{apps, buckets, config};
use crate::{
    cluster::{ADMIN_PORT, API_PORT, CLIENT_PORT, CONFIG_CHECK, Cluster, NODE, PEER_PORT},
    crd::{PodPart, Resources, RestoreMode, SecretKey},
    object::{
        BACKUP_DESTINATION, CHECKED, CHECKED_SIZE, CONFIG, Kind, Object, RESTORE_OPTIONS, RESTORES,
        REVISION, hash,
    },
};

/// A deleted pod keeps serving this long before SIGTERM, while kube-proxy stops routing new
/// connections to it. Without the pause its clients could reconnect to the same pod.
const PRE_STOP_SECONDS: u64 = 3;
/// The time after the drain for the last leadership transfers and the sync of the log.
const SHUTDOWN_SECONDS: u64 = 15;
/// Where the claim is mounted.
pub(crate) const DATA_MOUNT: &str = "/var/lib/chatd";
const CHECK_REQUEST_BYTES: u64 = 32 << 20;
const USER_ID: u32 = 65532;
const BACKUP_INTERVAL: &str = "CHATD_BACKUP_INTERVAL_S";
const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";
/// A chatd that is too old for the level, or for this flag, names the flag in its error.
pub(crate) const REQUIRE_LEVEL: &str = "--require-level";

/// A hash of the spec fields that decide whether `chatd --check-config` passes.
pub(crate) fn check_key(cluster: &Cluster) -> String {
    let spec = &cluster.spec;
    let pod = &spec.pod_template.spec;
    hash(&json!({
        "pod": {
            "serviceAccountName": pod.service_account_name,
            "securityContext": as_text(&pod.security_context),
            "containerSecurityContext": as_text(&pod.container_security_context),
            "env": as_text(&pod.env),
            "volumeMounts": as_text(&pod.volume_mounts),
            "volumes": as_text(&pod.volumes),
            "containers": as_text(&pod.containers),
            "initContainers": as_text(&pod.init_containers),
        },
        "image": cluster.image(),
        "settings": config::user_settings(cluster),
        "auth": spec.auth,
        "apps": apps::revision_input(cluster),
        "tls": cluster.client_tls_secret(),
        "ingress": spec.listeners.is_behind_proxy(),
        "ipv6": spec.listeners.service.exposure.has_ipv6().then_some(true),
        "drainTimeout": cluster.drain_timeout().as_secs_f64(),
    }))
}

/// The memory limit that must pass the check. In [`check_key`] it would change the revision of
/// every cluster that an earlier operator has created.
pub(crate) fn size_key(cluster: &Cluster) -> Option<String> {
    Some(cluster.memory_limit_bytes()?.to_string())
}

/// A hash ignores empty fields, but in a pod `drop: []` or `securityContext: {}` differs from none.
fn as_text<'a>(parts: impl IntoIterator<Item = &'a PodPart>) -> Vec<String> {
    let text = |part| {
        let mut part = json!(part);
        part.sort_all_objects();
        part.to_string()
    };
    parts.into_iter().map(text).collect()
}

/// A hash of the spec fields whose change restarts the pods. It covers what the user wrote and not
/// what the operator builds from it, so an operator upgrade restarts no pod.
pub(crate) fn revision(cluster: &Cluster) -> String {
    let spec = &cluster.spec;
    hash(&json!({
        "checked": check_key(cluster),
        "pull": spec.image,
        "resources": spec.resources,
        "priorityClassName": spec.priority_class_name,
        "topology": spec.topology,
        "podTemplate": spec.pod_template,
        "restartedAt": spec.update.restarted_at,
        "backsItselfUp": cluster.backs_itself_up().then_some(true),
    }))
}

/// The claim templates of a StatefulSet are immutable, so those of `live` are kept. Volumes grow
/// through their claims. The `size` differs from `spec.replicas` while the cluster scales.
pub(crate) fn stateful_set(
    cluster: &Cluster,
    config_map: &str,
    size: usize,
    live: Option<&DynamicObject>,
) -> Object {
    let storage = &cluster.spec.storage;
    let live_claim = live.map(|set| set.data["spec"]["volumeClaimTemplates"][0]["spec"].clone());
    let claim = live_claim.unwrap_or_else(|| {
        json!({
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": storage.storage_class_name,
            "volumeMode": "Filesystem",
            "resources": {"requests": {"storage": storage.size}},
        })
    });
    let mut metadata = pod_metadata(cluster, NODE, config_map);
    metadata["annotations"][REVISION] = revision(cluster).into();
    metadata["annotations"][CHECKED] = check_key(cluster).into();
    metadata["annotations"][CHECKED_SIZE] = json!(size_key(cluster));
    metadata["annotations"][BACKUP_DESTINATION] = json!(buckets::destination_hash(cluster));
    metadata["annotations"][RESTORES] = json!(cluster.spec.bootstrap.as_ref().map(|it| &it.backup));
    let options = cluster
        .spec
        .bootstrap
        .as_ref()
        .map(|it| (it.mode, it.optional));
    let options = options.filter(|it| *it != (RestoreMode::Auto, false));
    metadata["annotations"][RESTORE_OPTIONS] = json!(options.map(|it| json!(it).to_string()));
    let manifest = json!({"spec": {
        "serviceName": cluster.nodes_service(),
        "replicas": size,
        // No node is ready before all of them run, and only the operator knows when one may stop.
        "podManagementPolicy": "Parallel",
        "updateStrategy": {"type": "OnDelete"},
        "selector": {"matchLabels": cluster.pod_labels(NODE)},
        "template": {"metadata": metadata, "spec": node_pod_spec(cluster, config_map)},
        "volumeClaimTemplates": [{
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": "data"},
            "spec": claim,
        }],
    }});
    cluster.object(Kind::StatefulSet, &cluster.name, manifest)
}

/// A pod that runs `chatd --check-config` once, with the image, settings and Secrets of a node.
/// It also fails if the image does not support the cluster's feature `level`.
///
/// The first variant has the memory limit of a node, but requests little, so that it finds room
/// beside the nodes. The second has a small limit, for a quota without room for another node. Both
/// are told the node's limit. The third has all resources of a node, for a LimitRange that refuses the others.
pub(crate) fn check_pods(
    cluster: &Cluster,
    name: &str,
    config_map: &str,
    level: i64,
    default_limit_bytes: Option<u64>,
) -> [Object; 3] {
    // A version that knows neither flag names the first one in its error.
    let required = (level > 0).then(|| format!("{REQUIRE_LEVEL}={level}"));
    let args: Vec<_> = required
        .as_deref()
        .into_iter()
        .chain(["--check-config"])
        .collect();
    let mut spec = shared_pod_spec(cluster, config_map, &args);
    spec["restartPolicy"] = "Never".into();
    spec["terminationGracePeriodSeconds"] = 0.into();
    let node_affinity = cluster
        .spec
        .pod_template
        .spec
        .affinity
        .as_ref()
        .map(|it| &it.node_affinity);
    spec["affinity"] = json!({"nodeAffinity": node_affinity});
    let extra = &cluster.spec.pod_template.spec;
    if !extra.containers.is_empty() || !extra.init_containers.is_empty() {
        extend(
            &mut spec["volumes"],
            [json!({"name": "data", "emptyDir": {}})],
        );
    }
    let limit_bytes = cluster.memory_limit_bytes();
    let limit = limit_bytes.and(cluster.spec.resources.limits.get("memory"));
    let limit_bytes = limit_bytes.or(default_limit_bytes);
    let request_bytes = limit_bytes.unwrap_or(u64::MAX).min(CHECK_REQUEST_BYTES);
    let small = |limit: Value| {
        json!({
            "requests": {"cpu": "10m", "memory": request_bytes.to_string()},
            "limits": {"cpu": "500m", "memory": limit},
        })
    };
    // This is a variable, because a chatd that does not know a flag or a setting refuses it.
    let real_limit = json!({"name": "CHATD_CHECK_MEMORY_LIMIT_BYTES", "value": limit_bytes.unwrap_or(0).to_string()});
    let metadata = pod_metadata(cluster, CONFIG_CHECK, config_map);
    let variants = [
        (small(json!(limit)), Some(real_limit.clone())),
        (small("128Mi".into()), Some(real_limit)),
        (node_resources(cluster), None),
    ];
    variants.map(|(resources, variable)| {
        let mut spec = spec.clone();
        spec["containers"][0]["resources"] = resources;
        extend(&mut spec["containers"][0]["env"], variable);
        cluster.object(Kind::Pod, name, json!({"metadata": metadata, "spec": spec}))
    })
}

/// Whether a StatefulSet keeps its nodes from taking backups by themselves.
pub(crate) fn turns_off_backups(set: &DynamicObject) -> bool {
    let variables = set.data["spec"]["template"]["spec"]["containers"][0]["env"].as_array();
    (variables.into_iter().flatten()).any(|it| it["name"] == BACKUP_INTERVAL)
}

fn node_resources(cluster: &Cluster) -> Value {
    if cluster.spec.resources == Resources::default() {
        json!({"requests": {"cpu": "100m", "memory": "512Mi"}})
    } else {
        json!(cluster.spec.resources)
    }
}

fn pod_metadata(cluster: &Cluster, component: &str, config_map: &str) -> Value {
    let extra = &cluster.spec.pod_template.metadata;
    let mut labels = cluster.pod_labels(component);
    for (key, value) in &extra.labels {
        if labels[key].is_null() {
            labels[key] = value.as_str().into();
        }
    }
    let mut annotations = json!(extra.annotations);
    // Otherwise kubectl exec and kubectl logs choose a sidecar that was injected in front.
    if annotations[DEFAULT_CONTAINER].is_null() {
        annotations[DEFAULT_CONTAINER] = "chatd".into();
    }
    annotations[CONFIG] = config_map.into();
    json!({"labels": labels, "annotations": annotations})
}

fn node_pod_spec(cluster: &Cluster, config_map: &str) -> Value {
    let scheduling = &cluster.spec.pod_template.spec;
    let topology = &cluster.spec.topology;
    let mut spec = shared_pod_spec(cluster, config_map, &[]);
    let grace = PRE_STOP_SECONDS + cluster.drain_timeout().as_secs() + SHUTDOWN_SECONDS;
    spec["terminationGracePeriodSeconds"] = grace.into();
    spec["affinity"] = json!(scheduling.affinity);
    let spread = |key: &str, when: Value| {
        let selector = json!({"matchLabels": cluster.pod_labels(NODE)});
        json!({"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": when, "labelSelector": selector})
    };
    let mut spreads = vec![spread(
        &topology.zone_key,
        json!(topology.when_unsatisfiable),
    )];
    if topology.zone_key != "kubernetes.io/hostname" {
        spreads.push(spread("kubernetes.io/hostname", "ScheduleAnyway".into()));
    }
    let custom = non_empty(&scheduling.topology_spread_constraints);
    spec["topologySpreadConstraints"] = custom.map_or_else(|| json!(spreads), |it| json!(it));

    let container = &mut spec["containers"][0];
    container["resources"] = node_resources(cluster);
    if cluster.memory_limit_bytes().is_none() {
        // The kubelet knows the request after admission. A version without the setting ignores it.
        let request = json!({"resourceFieldRef": {"resource": "requests.memory", "divisor": "1"}});
        let variable = json!({"name": "CHATD_EDGE_MEMORY_REQUEST_BYTES", "valueFrom": request});
        extend(&mut container["env"], [variable]);
    }
    let sets_interval = config::user_settings(cluster).contains_key("backup.interval_s");
    if cluster.spec.backup.iter().any(|it| it.schedule.is_some()) && !sets_interval {
        // The schedule replaces that of the nodes. A version without the setting ignores it.
        let variable = json!({"name": BACKUP_INTERVAL, "value": "0"});
        extend(&mut container["env"], [variable]);
    }
    container["ports"] = json!([
        {"name": "websocket", "containerPort": CLIENT_PORT, "protocol": "TCP"},
        {"name": "quic", "containerPort": CLIENT_PORT, "protocol": "UDP"},
        {"name": "admin", "containerPort": ADMIN_PORT, "protocol": "TCP"},
        {"name": "peer", "containerPort": PEER_PORT, "protocol": "TCP"},
    ]);
    if let Some(ports) = container["ports"].as_array_mut()
        && cluster.spec.server_api.enabled
    {
        ports.push(json!({"name": "api", "containerPort": API_PORT, "protocol": "TCP"}));
    }
    container["livenessProbe"] = json!({
        "httpGet": {"path": "/healthz", "port": "admin"},
        "periodSeconds": 10, "timeoutSeconds": 5, "failureThreshold": 6,
    });
    // This probe passes during a graceful shutdown. If it failed, kube-proxy would flush the pod's
    // UDP flows and cut QUIC sessions before their clients have moved.
    container["readinessProbe"] = json!({
        "httpGet": {"path": "/readyz?serving", "port": "admin"},
        "periodSeconds": 2, "timeoutSeconds": 2, "failureThreshold": 3,
    });
    container["lifecycle"] = json!({"preStop": {"sleep": {"seconds": PRE_STOP_SECONDS}}});
    let data = json!({"name": "data", "mountPath": DATA_MOUNT});
    extend(&mut container["volumeMounts"], [data]);
    spec
}

/// What nodes and check pods have in common. By default it satisfies the `restricted` Pod Security Standard.
fn shared_pod_spec(cluster: &Cluster, config_map: &str, extra_args: &[&str]) -> Value {
    let spec = &cluster.spec;
    let nodes = cluster.nodes_service();
    let volumes = volumes(cluster, config_map);
    let mount = |volume: &Value| {
        let name = volume["name"].as_str().unwrap_or_default();
        json!({"name": name, "mountPath": format!("/etc/chatd/{name}"), "readOnly": true})
    };
    let mounts: Vec<_> = volumes.iter().map(mount).collect();
    let mut hosts = cluster.service_names(&nodes);
    hosts.extend(cluster.service_names(&format!("$(POD_NAME).{nodes}")));
    let args = [&["--config", "/etc/chatd/config/chatd.yaml"], extra_args].concat();
    let mut container = json!({
        "name": "chatd",
        "image": cluster.image(),
        "imagePullPolicy": spec.image.pull_policy,
        "args": args,
        "env": [
            {"name": "POD_NAME", "valueFrom": {"fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.name"}}},
            // chatctl doctor reports a quorum on one host. A version without the setting ignores it.
            {"name": "CHATD_CLUSTER_HOST", "valueFrom": {"fieldRef": {"apiVersion": "v1", "fieldPath": "spec.nodeName"}}},
            // This address is permanent once the node has joined.
            {"name": "CHATD_PEER_ADVERTISE", "value": cluster.peer_address("$(POD_NAME)")},
            {"name": "CHATD_ADMIN_HOSTS", "value": hosts.join(",")},
            {"name": "CHATCTL_ADMIN_TOKEN_FILE", "value": "/etc/chatd/admin/token"},
        ],
        "volumeMounts": mounts,
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": {"drop": ["ALL"]},
        },
    });
    let extra = &spec.pod_template.spec;
    extend(&mut container["env"], &extra.env);
    extend(&mut container["volumeMounts"], &extra.volume_mounts);
    overlay(
        &mut container["securityContext"],
        extra.container_security_context.as_ref(),
    );
    let mut pod = json!({
        "serviceAccountName": extra.service_account_name,
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "imagePullSecrets": non_empty(&spec.image.pull_secrets),
        "priorityClassName": spec.priority_class_name,
        "nodeSelector": (!extra.node_selector.is_empty()).then_some(&extra.node_selector),
        "tolerations": non_empty(&extra.tolerations),
        "securityContext": security_context(cluster),
        "initContainers": non_empty(&extra.init_containers),
        "containers": [container],
        "volumes": volumes,
    });
    extend(&mut pod["containers"], &extra.containers);
    extend(&mut pod["volumes"], &extra.volumes);
    pod
}

fn security_context(cluster: &Cluster) -> Value {
    let given = cluster.spec.pod_template.spec.security_context.as_ref();
    let id = given.is_none().then_some(USER_ID);
    let mut context = json!({
        "runAsNonRoot": true,
        "runAsUser": id,
        "runAsGroup": id,
        "fsGroup": id,
        "fsGroupChangePolicy": "OnRootMismatch",
        "seccompProfile": {"type": "RuntimeDefault"},
    });
    overlay(&mut context, given);
    context
}

fn overlay(defaults: &mut Value, given: Option<&PodPart>) {
    for (field, value) in given.into_iter().flat_map(|it| &it.0) {
        defaults[field] = value.clone();
    }
}

/// Appends to a list of a manifest.
pub(crate) fn extend(list: &mut Value, items: impl IntoIterator<Item = impl serde::Serialize>) {
    if let Some(list) = list.as_array_mut() {
        list.extend(items.into_iter().map(|it| json!(it)));
    }
}

/// Whether the operator gives the pods a volume of this name.
pub(crate) fn has_volume(cluster: &Cluster, name: &str) -> bool {
    name == "data" || volumes(cluster, "").iter().any(|it| it["name"] == name)
}

/// Each volume is mounted at `/etc/chatd/<name>`.
fn volumes(cluster: &Cluster, config_map: &str) -> Vec<Value> {
    // Without an fsGroup the files belong to root, and chatd reads them as any other user.
    let has_group = !security_context(cluster)["fsGroup"].is_null();
    let mode = if has_group { 0o440 } else { 0o444 };
    let secret = |name: &str, secret: String| json!({"name": name, "secret": {"secretName": secret, "defaultMode": mode}});
    let entry = |name: &str, entry: &SecretKey, path: &str| {
        let mut volume = secret(name, entry.name.clone());
        volume["secret"]["items"] = json!([{"key": entry.key, "path": path}]);
        volume
    };
    let mut volumes = vec![
        json!({"name": "config", "configMap": {"name": config_map}}),
        secret("tls", cluster.client_tls_secret()),
        secret("node-tls", cluster.node_tls_secret()),
        secret("admin", cluster.admin_secret()),
    ];
    match &cluster.spec.auth.jwks {
        None => {
            volumes.push(json!({"name": "jwks", "configMap": {"name": cluster.jwks_config_map()}}))
        }
        Some(jwks) => {
            volumes.extend(
                jwks.secret_ref
                    .iter()
                    .map(|it| entry("jwks", it, "jwks.json")),
            );
            volumes.extend(
                jwks.ca_secret_ref
                    .iter()
                    .map(|it| entry("jwks", it, "ca.crt")),
            );
        }
    }
    let files = apps::key_files(cluster);
    volumes.extend(files.iter().map(|it| entry(&it.volume, &it.entry, it.name)));
    volumes
}

fn non_empty<T>(items: &[T]) -> Option<&[T]> {
    (!items.is_empty()).then_some(items)
}
