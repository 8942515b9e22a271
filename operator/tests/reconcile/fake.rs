//! A fake Kubernetes with a model of chatd. Tests use it where the real one cannot serve: to stop
//! the operator at an exact call, and to hold hundreds of clusters.

#[path = "fake/admission.rs"]
mod admission;
#[path = "fake/api.rs"]
pub(crate) mod api;
#[path = "fake/buckets.rs"]
pub(crate) mod buckets;
#[path = "fake/certificates.rs"]
mod certificates;
#[path = "fake/chatd.rs"]
pub(crate) mod chatd;
#[path = "fake/controllers.rs"]
mod controllers;
#[path = "fake/membership.rs"]
mod membership;
#[path = "fake/split.rs"]
mod split;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
};

use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

/// The plural of the kind, the namespace and the name.
pub(crate) type Key = (String, String, String);

/// The name of a write, and what somebody else does just before it arrives.
type Race = (&'static str, fn(&mut World));

#[derive(Clone, Debug, Default)]
pub(crate) struct World {
    pub(crate) objects: BTreeMap<Key, Value>,
    /// Every change in order, for watches. The resource version is the position, from 1.
    pub(crate) changes: Vec<(Key, &'static str, Value)>,
    /// The number of objects that were created, without events. It numbers their UIDs.
    created: u32,
    /// By the UID of the claim.
    pub(crate) volumes: BTreeMap<String, chatd::Volume>,
    /// The members and shards, by the ID of the cluster.
    pub(crate) clusters: BTreeMap<String, chat_admin::Placement>,
    /// The running or the last split.
    pub(crate) split: Option<chat_admin::SplitStatus>,
    /// The shards of the backup that a bootstrap restores.
    pub(crate) restored_shards: Option<u32>,
    /// The outdated placements that pods report, by their names.
    pub(crate) outdated: BTreeMap<String, chat_admin::Placement>,
    /// The share of the disks that would be in use after a decommission. Above half, a split is refused.
    pub(crate) used_percent: u8,
    /// The UIDs of the claims whose Kubernetes node is dead.
    pub(crate) dead: BTreeSet<String>,
    /// The time of the API server.
    pub(crate) now: Timestamp,
    /// By pod IP address.
    pub(crate) processes: BTreeMap<String, chatd::Process>,
    /// Pods that the scheduler finds no node for.
    pub(crate) unschedulable: BTreeSet<String>,
    /// The plurals of the kinds that the controllers of Kubernetes are too busy to look at.
    /// With `moves`, no shard moves, and with `split`, a split stays in its stage.
    pub(crate) stalled: BTreeSet<String>,
    /// It happens once.
    pub(crate) race: Option<Race>,
    /// Every node refuses to stop, as when another node's disk is full.
    pub(crate) refuses_to_stop: bool,
    /// The retention limits of the cluster.
    pub(crate) retention: chat_admin::Retention,
    pub(crate) is_retention_paused: bool,
    /// All messages are still in the log, so a dry run of retention counts no byte.
    pub(crate) lacks_segments: bool,
    /// The list of the backups in the destination, unless that is empty.
    pub(crate) destination: Option<Result<chat_admin::Backups, String>>,
    /// The backups by the URL of their destination, oldest first.
    pub(crate) buckets: BTreeMap<String, Vec<buckets::Stored>>,
    /// The nodes run 0.1.6, which neither looks at its destination nor knows of removed disks.
    pub(crate) runs_previous_release: bool,
    pub(crate) removed_disks: Vec<String>,
    /// When the certificate expires that the nodes have last loaded, by the name of its Secret.
    pub(crate) served_until: BTreeMap<Key, Timestamp>,
    /// The nodes cannot apply retention limits, as before an upgrade is finalized.
    pub(crate) lacks_retention: bool,
    /// The newest backup jobs of the cluster.
    pub(crate) backups: chat_admin::BackupStatus,
    /// What the cluster reports besides those jobs.
    pub(crate) backup_report: chat_admin::BackupReport,
    /// Why the nodes refuse a bootstrap.
    pub(crate) bootstrap_refusal: Option<&'static str>,
    /// The nodes refuse every request of this kind, such as `backup`.
    pub(crate) refused_request: Option<&'static str>,
    /// The requests that have started a backup.
    pub(crate) backup_requests: Vec<chat_admin::BackupRequest>,
    /// Bootstrapped nodes are still downloading a backup.
    pub(crate) is_restoring: bool,
    /// The pods that have finished that download.
    pub(crate) downloaded: BTreeSet<String>,
    /// An admission policy, which returns why it refuses a new pod or claim.
    pub(crate) policy: Option<fn(&Value) -> Option<&'static str>>,
    /// The quota on the memory limits of all pods, in MiB.
    pub(crate) memory_quota: Option<u64>,
    /// The Kubernetes nodes of pods that the scheduler does not spread, by the name of the pod.
    pub(crate) hosts: BTreeMap<String, String>,
    /// The UIDs of the pods whose status a test has set, and that the kubelet leaves alone.
    pub(crate) frozen: BTreeSet<String>,
    /// What each pod has refused its clients, by its name.
    pub(crate) refusals: BTreeMap<String, chat_admin::Refusals>,
    /// A quota refuses every larger claim.
    pub(crate) refuses_expansion: bool,
    /// Every apply of this object is refused.
    pub(crate) refused: Option<Key>,
    /// The operator's calls that change something, in order.
    pub(crate) writes: Vec<String>,
    /// While it is set, it collects a copy of the world after each write that is no event.
    pub(crate) copies: Option<Vec<Self>>,
    /// The zones of each bootstrap.
    pub(crate) bootstraps: Vec<Vec<String>>,
    /// Running pods that the operator deleted.
    pub(crate) restarts: Vec<String>,
    /// What the operator did that a real cluster would suffer from.
    pub(crate) violations: Vec<String>,
}

#[derive(Clone)]
pub(crate) struct Fake(Arc<Mutex<World>>);

impl Fake {
    pub(crate) fn new(world: World) -> Self {
        Self(Arc::new(Mutex::new(world)))
    }

    pub(crate) fn world(&self) -> MutexGuard<'_, World> {
        self.0.lock().expect("no holder has panicked")
    }
}

pub(crate) fn key(plural: &str, namespace: &str, name: &str) -> Key {
    (plural.into(), namespace.into(), name.into())
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// An environment variable of a pod's first container, or null.
pub(crate) fn variable(pod: &Value, name: &str) -> Value {
    let all = pod["spec"]["containers"][0]["env"].as_array();
    let found = all.and_then(|all| all.iter().find(|it| it["name"] == name));
    found.cloned().unwrap_or_default()
}

/// A JSON merge patch (RFC 7386).
pub(crate) fn merge(target: &mut Value, patch: &Value) {
    let Some(fields) = patch.as_object() else {
        return target.clone_from(patch);
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (name, value) in fields {
        if value.is_null() {
            target.as_object_mut().expect("an object").remove(name);
        } else {
            merge(&mut target[name], value);
        }
    }
}

impl World {
    /// Three Kubernetes nodes in three zones, and a default storage class.
    pub(crate) fn new() -> Self {
        let mut world = Self::default();
        for number in 0..3 {
            let labels = json!({"topology.kubernetes.io/zone": format!("z{number}")});
            world.put(
                &key("nodes", "", &format!("n{number}")),
                json!({"metadata": {"labels": labels}}),
            );
        }
        let annotations = json!({"storageclass.kubernetes.io/is-default-class": "true"});
        let class = json!({"metadata": {"annotations": annotations}, "provisioner": "fake", "allowVolumeExpansion": true});
        world.put(&key("storageclasses", "", "standard"), class);
        world
    }

    /// Creates a `ChatCluster`, or merges `spec` into it. A new one has the 64 shards that earlier
    /// CRDs stored by default, unless `spec` has another count or null.
    pub(crate) fn apply_cluster(&mut self, namespace: &str, name: &str, spec: &Value) {
        let key = key("chatclusters", namespace, name);
        let new = json!({"apiVersion": "chat.dev/v1alpha1", "kind": "ChatCluster", "spec": {"shards": {"count": 64}}});
        let mut resource = self.objects.get(&key).cloned().unwrap_or(new);
        merge(&mut resource["spec"], spec);
        self.put(&key, resource);
    }

    pub(crate) fn patch(&mut self, key: &Key, patch: &Value) -> Value {
        let mut object = self.objects.get(key).cloned().unwrap_or_default();
        merge(&mut object, patch);
        self.put(key, object)
    }

    /// Stores an object with the metadata that an API server maintains.
    pub(crate) fn put(&mut self, key: &Key, mut object: Value) -> Value {
        let old = self.objects.get(key);
        if old == Some(&object) {
            return object;
        }
        let version = self.changes.len() + 1;
        let generation = old
            .and_then(|old| old["metadata"]["generation"].as_u64())
            .unwrap_or(0);
        let is_new_spec = old.is_none_or(|old| old["spec"] != object["spec"]);
        self.created += u32::from(old.is_none() && key.0 != "events");
        let metadata = &mut object["metadata"];
        metadata["name"] = key.2.as_str().into();
        metadata["namespace"] = key.1.as_str().into();
        metadata["resourceVersion"] = version.to_string().into();
        metadata["uid"] = old.map_or_else(
            || format!("uid-{}", self.created).into(),
            |old| old["metadata"]["uid"].clone(),
        );
        if matches!(&*key.0, "chatclusters" | "statefulsets") {
            metadata["generation"] = (generation + u64::from(is_new_spec)).into();
        }
        let change = if old.is_some() { "MODIFIED" } else { "ADDED" };
        self.changes.push((key.clone(), change, metadata.clone()));
        self.objects.insert(key.clone(), object.clone());
        object
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        if let Some(object) = self.objects.remove(key) {
            self.changes
                .push((key.clone(), "DELETED", object["metadata"].clone()));
        }
    }

    pub(crate) fn all(&self, plural: &str) -> Vec<(Key, Value)> {
        let found = self.objects.iter().filter(|(key, _)| key.0 == plural);
        found
            .map(|(key, object)| (key.clone(), object.clone()))
            .collect()
    }

    /// Carries out one call of the operator.
    fn call<T>(&mut self, write: Option<String>, effect: impl FnOnce(&mut Self) -> T) -> T {
        if let Some((_, rival)) = self.race.take_if(|it| write.as_deref() == Some(it.0)) {
            rival(self);
        }
        let result = effect(self);
        let is_observable = write.as_ref().is_some_and(|it| !it.contains(" events"));
        self.writes.extend(write);
        if is_observable {
            self.keep_copy();
        }
        result
    }

    pub(crate) fn keep_copy(&mut self) {
        if let Some(mut copies) = self.copies.take() {
            copies.push(self.clone());
            self.copies = Some(copies);
        }
    }
}
