//! Runs the operator for one cluster, `chat`, in turns with the fake Kubernetes.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};

use chat_operator::reconcile::{Options, Reconciler};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::fake::{Fake, Key, World, api, chatd::Fault, key, text};

const MAX_ROUNDS: usize = 100;

pub(crate) struct Rig {
    pub(crate) fake: Fake,
    pub(crate) now: Timestamp,
    operator: Reconciler,
}

pub(crate) fn named(plural: &str, name: &str) -> Key {
    key(plural, "apps", name)
}

fn operator(fake: &Fake, default_image: &str) -> Reconciler {
    let client = kube::Client::new(api::router(fake), "apps");
    let options = Options {
        namespace: "chat-system".into(),
        identity: "test".into(),
        default_image: default_image.into(),
    };
    Reconciler::new(client, Arc::new(fake.clone()), options, Arc::default())
}

impl Rig {
    pub(crate) fn new(world: World) -> Self {
        let start = Timestamp::from_second(1_800_000_000).expect("a valid time");
        let now = start.max(world.now);
        let fake = Fake::new(world);
        Self {
            operator: operator(&fake, "chatd:1"),
            fake,
            now,
        }
    }

    /// A settled cluster with this spec. Tests that start from the same spec get copies of one.
    pub(crate) async fn with(spec: Value) -> Self {
        static SETTLED: Mutex<BTreeMap<String, World>> = Mutex::new(BTreeMap::new());
        let settled = || SETTLED.lock().expect("no holder has panicked");
        let name = spec.to_string();
        let world = settled().get(&name).cloned();
        let mut rig = Self::new(world.unwrap_or_else(World::new));
        rig.change(spec).await;
        settled().entry(name).or_insert_with(|| rig.world().clone());
        rig
    }

    pub(crate) async fn running() -> Self {
        let rig = Self::with(json!({})).await;
        assert_eq!(rig.condition("Progressing"), "False Complete");
        rig
    }

    /// A running cluster whose failed members are replaced after ten minutes.
    pub(crate) async fn with_failover() -> Self {
        Self::with(json!({"failover": {"replaceAfter": "10m"}})).await
    }

    /// Replaces the operator by a new process.
    pub(crate) fn restart_operator(&mut self, default_image: &str) {
        self.operator = operator(&self.fake, default_image);
    }

    pub(crate) fn set(&self, spec: &Value) {
        self.world().apply_cluster("apps", "chat", spec);
    }

    pub(crate) async fn change(&mut self, spec: Value) {
        self.set(&spec);
        self.settle().await;
    }

    pub(crate) async fn turn(&mut self) {
        self.reconcile().await;
        self.world().tick();
    }

    pub(crate) async fn reconcile(&mut self) {
        self.now += SignedDuration::from_secs(1);
        self.world().now = self.now;
        self.world().keep_copy();
        let result = Box::pin(self.operator.reconcile("apps", "chat", self.now)).await;
        let world = self.world();
        if !world.refuses_expansion && world.refused.is_none() {
            result.expect("the reconciliation succeeds");
        }
    }

    /// Takes turns until one changes nothing, and checks that the operator did no harm.
    pub(crate) async fn settle(&mut self) {
        self.settle_unless(|_| false).await;
    }

    /// As `settle`, but returns false as soon as `is_enough` holds after a turn.
    pub(crate) async fn settle_unless(&mut self, mut is_enough: impl FnMut(&Self) -> bool) -> bool {
        let progress = |world: &World| {
            let counts = (world.writes.len(), world.changes.len());
            (counts, world.processes.clone(), world.clusters.clone())
        };
        for _ in 0..MAX_ROUNDS {
            let before = progress(&self.world());
            self.turn().await;
            if progress(&self.world()) == before {
                assert_eq!(self.world().violations, [""; 0]);
                return true;
            }
            if is_enough(self) {
                return false;
            }
        }
        panic!(
            "the operator keeps writing: {:?}",
            self.world().writes.last()
        );
    }

    /// Settles with a new operator. Returns a rig for each point at which that operator could have
    /// stopped: before each reconciliation and after each write, to Kubernetes or to a node. A read
    /// or an event changes nothing that its successor observes.
    pub(crate) async fn settle_and_collect_stops(&mut self) -> Vec<Self> {
        self.restart_operator("chatd:1");
        self.world().copies = Some(Vec::new());
        self.settle().await;
        let copies = self.world().copies.take().unwrap_or_default();
        let stopped = |mut world: World| {
            world.tick();
            Self::new(world)
        };
        copies.into_iter().map(stopped).collect()
    }

    pub(crate) async fn until_a_drain_begins(&mut self) {
        for _ in 0..MAX_ROUNDS {
            self.turn().await;
            if self.draining() > 0 {
                return;
            }
        }
        panic!("no drain begins");
    }

    /// Takes turns until the running operation has reached this step.
    pub(crate) async fn until_step(&mut self, step: &str) {
        for _ in 0..MAX_ROUNDS {
            self.turn().await;
            if self.status()["operation"]["step"] == step {
                return;
            }
        }
        panic!("no step {step}: {}", self.status());
    }

    /// Lets time pass, and settles.
    pub(crate) async fn after_minutes(&mut self, minutes: i64) {
        self.now += SignedDuration::from_mins(minutes);
        self.settle().await;
    }

    /// The ID of the node on a pod's volume.
    pub(crate) fn node(&self, pod: &str) -> String {
        let claim = self.get("persistentvolumeclaims", &format!("data-{pod}"));
        text(&claim["metadata"]["uid"]).to_owned()
    }

    /// The Kubernetes node of a pod dies with its local volume.
    pub(crate) fn kill_node_of(&self, pod: &str) {
        let volume = self.node(pod);
        let mut world = self.world();
        world.dead.insert(volume);
        world.tick();
    }

    pub(crate) fn set_fault(&self, pod: &str, fault: Option<Fault>) {
        let mut world = self.world();
        let process = world.processes.values_mut().find(|it| it.pod.2 == pod);
        process.expect("the pod runs").fault = fault;
        world.tick();
    }

    /// What `kubectl delete pvc --wait=false` does.
    pub(crate) fn delete_claim_of(&self, pod: &str) {
        let deleted = json!({"metadata": {"deletionTimestamp": self.now.to_string()}});
        let claim = named("persistentvolumeclaims", &format!("data-{pod}"));
        self.world().patch(&claim, &deleted);
    }

    /// The number of shard replicas of each member, in the order of the addresses.
    pub(crate) fn replicas(&self) -> Vec<usize> {
        let world = self.world();
        let mut nodes: Vec<_> = world.clusters.values().flat_map(|it| &it.nodes).collect();
        nodes.sort_by_key(|it| &it.address);
        nodes.iter().map(|it| it.replicas).collect()
    }

    pub(crate) fn names(&self, plural: &str) -> Vec<String> {
        let objects = self.world().all(plural);
        objects.into_iter().map(|(key, _)| key.2).collect()
    }

    pub(crate) fn has_event(&self, reason: &str, message: &str) -> bool {
        let events = self.world().all("events");
        let mut events = events.iter().map(|(_, event)| event);
        events.any(|it| it["reason"] == reason && text(&it["note"]).contains(message))
    }

    pub(crate) fn writes(&self) -> usize {
        self.world().writes.len()
    }

    pub(crate) fn draining(&self) -> usize {
        self.world()
            .processes
            .values()
            .filter(|it| it.draining)
            .count()
    }

    pub(crate) fn restarts(&self) -> Vec<String> {
        self.world().restarts.clone()
    }

    /// The object, or null.
    pub(crate) fn get(&self, plural: &str, name: &str) -> Value {
        self.world()
            .objects
            .get(&named(plural, name))
            .cloned()
            .unwrap_or_default()
    }

    pub(crate) fn world(&self) -> MutexGuard<'_, World> {
        self.fake.world()
    }

    pub(crate) fn put(&self, plural: &str, name: &str, object: Value) {
        self.world().put(&named(plural, name), object);
    }

    pub(crate) fn patch(&self, plural: &str, name: &str, patch: &Value) {
        self.world().patch(&named(plural, name), patch);
    }

    /// How many pods the disruption budget lets go.
    pub(crate) fn max_unavailable(&self) -> Value {
        self.get("poddisruptionbudgets", "chat")["spec"]["maxUnavailable"].take()
    }

    pub(crate) fn claims_and_secrets(&self) -> (usize, usize) {
        let count = |plural| self.names(plural).len();
        (count("persistentvolumeclaims"), count("secrets"))
    }

    pub(crate) fn remove(&self, plural: &str, name: &str) {
        self.world().remove(&named(plural, name));
    }

    pub(crate) fn status(&self) -> Value {
        self.get("chatclusters", "chat")["status"].take()
    }

    fn find_condition(&self, name: &str) -> Value {
        let status = self.status();
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        conditions
            .find(|it| it["type"] == name)
            .cloned()
            .unwrap_or_default()
    }

    /// The status and the reason of a condition.
    pub(crate) fn condition(&self, name: &str) -> String {
        let condition = self.find_condition(name);
        format!(
            "{} {}",
            text(&condition["status"]),
            text(&condition["reason"])
        )
    }

    #[track_caller]
    pub(crate) fn assert_condition(&self, name: &str, expected: &str, message: &str) {
        let condition = self.find_condition(name);
        assert_eq!(self.condition(name), expected, "{condition}");
        assert!(text(&condition["message"]).contains(message), "{condition}");
    }

    /// Runs the `kubectl annotate` command in the message of a condition, and settles.
    pub(crate) async fn confirm(&mut self, name: &str) {
        let condition = self.find_condition(name);
        let mut words = text(&condition["message"]).split(' ');
        let annotation = words.find_map(|it| it.split_once('='));
        let (key, value) = annotation.expect("the message has a command");
        let patch = json!({"metadata": {"annotations": {key: value}}});
        self.patch("chatclusters", "chat", &patch);
        self.settle().await;
    }

    /// The image of each pod, by name.
    pub(crate) fn images(&self) -> Vec<String> {
        let pods = self.world().all("pods");
        pods.iter()
            .map(|(_, pod)| text(&pod["spec"]["containers"][0]["image"]).to_owned())
            .collect()
    }

    /// Removes the resource and every owner reference, as a restore with kubectl does. Returns the
    /// objects that the resource owned.
    pub(crate) fn restore_from_manifests(&self) -> Vec<Key> {
        let restored = json!({"ownerReferences": null, "managedFields": [{"manager": "kubectl"}]});
        self.remove("chatclusters", "chat");
        let mut world = self.world();
        let mut owned = Vec::new();
        for (key, object) in world.objects.clone() {
            if object["metadata"]["ownerReferences"][0]["kind"] == "ChatCluster" {
                owned.push(key.clone());
            }
            world.patch(&key, &json!({"metadata": restored}));
        }
        owned
    }

    /// Deletes the resource and waits for the garbage collector.
    pub(crate) async fn delete_cluster(&mut self) {
        self.remove("chatclusters", "chat");
        self.settle().await;
    }
}
