//! Seeded sequences of spec changes, rollbacks, replaced Secrets and lost volumes. After each reconciliation, every
//! True condition is checked against the modelled world, and a refused spec must have changed nothing.
//!
//! `CHAT_OPERATOR_SEED` repeats one seed.

use chat_admin::{BackupJobState, Health};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};

use crate::{
    certificates,
    fake::{World, merge, text},
    rig::Rig,
};

const STEPS: usize = 30;

struct Run {
    rig: Rig,
    random: StdRng,
    /// Every spec so far, for rollbacks.
    revisions: Vec<Value>,
    /// The expiry of the last certificate that came with its key.
    served_until: Timestamp,
    has_wrong_key: bool,
    /// The first location in which a pod could store files.
    files: Option<Value>,
    /// What has happened, for a failure's message.
    log: Vec<String>,
}

/// The parts of a spec that a step can set. A later one replaces an earlier one with the same fields.
fn changes() -> Vec<Value> {
    let backups = |url: &str, endpoint: &str| {
        let bucket = json!({"url": url, "endpoint": endpoint});
        json!({"backup": {"destination": bucket}, "bootstrap": {"source": bucket, "optional": true}})
    };
    let with = |mut spec: Value, field: &str, value: Value| {
        spec["backup"][field] = value;
        spec
    };
    let first = || backups("s3://chat/first", "https://s3.example.com");
    let keys = json!({"name": "backup-keys", "key": "keys"});
    vec![
        json!({"settings": {"edge": {"no_such_setting": 1}}, "retention": {"age": "90d"}, "listeners": {"service": {"type": "NodePort"}, "ingress": null}}),
        json!({"settings": null}),
        json!({"settings": {"edge": {"no_such_setting": null, "max_connections": 100}}}),
        json!({"version": "missing", "storage": {"size": "20Gi"}}),
        json!({"version": "2"}),
        json!({"version": null}),
        json!({"retention": {"age": "60d"}}),
        json!({"retention": {"age": "1d"}}),
        json!({"listeners": {"service": null, "ingress": {"host": "chat.example.com"}}}),
        json!({"listeners": {"service": {"type": "LoadBalancer"}, "ingress": null}}),
        json!({"replicas": 4}),
        json!({"replicas": 3}),
        json!({"replicas": 3, "storage": {"reclaim": {"onScaleIn": "Retain"}}}),
        json!({"media": {"bucket": {"url": "s3://chat/files"}}}),
        json!({"media": {"bucket": {"url": "s3://chat/other"}}}),
        json!({"backup": null, "bootstrap": null}),
        first(),
        backups("s3://chat/second", "https://s3.example.com"),
        backups("s3://chat/first", "https://down.example.com"),
        with(first(), "encryptionKeysSecretRef", keys),
        with(first(), "encryptionKeysSecretRef", Value::Null),
        with(first(), "schedule", "@hourly".into()),
    ]
}

impl Run {
    async fn start(seed: u64) -> Self {
        let mut rig = Rig::new(World::new());
        let served_until = rig.now + SignedDuration::from_hours(1_000);
        rig.put(
            "secrets",
            "own-tls",
            certificates::secret(served_until, true),
        );
        rig.put("secrets", "backup-keys", json!({"data": {"keys": "AAAA"}}));
        let mut spec = json!({"shards": {"count": 4}, "retention": {"age": "30d"}, "tls": {"mode": "Secret", "secretName": "own-tls"}});
        merge(&mut spec, &changes()[16]);
        rig.change(spec).await;
        Self {
            revisions: vec![rig.get("chatclusters", "chat")["spec"].take()],
            rig,
            random: StdRng::seed_from_u64(seed),
            served_until,
            has_wrong_key: false,
            files: None,
            log: vec![format!("seed {seed}")],
        }
    }

    fn spec(&self) -> Value {
        self.rig.get("chatclusters", "chat")["spec"].take()
    }

    fn step(&mut self) {
        let rig = &mut self.rig;
        let what = match self.random.random_range(0..20) {
            0..=2 => {
                let mut resource = rig.get("chatclusters", "chat");
                resource["spec"] = self
                    .revisions
                    .choose(&mut self.random)
                    .expect("a revision")
                    .clone();
                rig.put("chatclusters", "chat", resource.clone());
                format!("rollback to {}", resource["spec"])
            }
            3 | 4 => {
                let expiry = rig.now
                    + SignedDuration::from_hours(
                        *[1, 1_000].choose(&mut self.random).expect("a duration"),
                    );
                self.has_wrong_key = self.random.random_ratio(1, 4);
                rig.put(
                    "secrets",
                    "own-tls",
                    certificates::secret(expiry, !self.has_wrong_key),
                );
                if !self.has_wrong_key {
                    self.served_until = expiry;
                }
                format!(
                    "a certificate until {expiry}, wrong key: {}",
                    self.has_wrong_key
                )
            }
            5 => {
                let key = format!("{:04}", self.log.len());
                rig.put("secrets", "backup-keys", json!({"data": {"keys": key}}));
                "another backup key".into()
            }
            6 => {
                rig.world().buckets.clear();
                "the buckets are emptied".into()
            }
            7 if rig.condition("Degraded") == "False Healthy"
                && rig.status()["operation"].is_null() =>
            {
                let pod = format!("chat-{}", self.random.random_range(0..3));
                rig.kill_node_of(&pod);
                rig.delete_claim_of(&pod);
                format!("the volume of {pod} is lost")
            }
            // A drain that runs out of time ends with the pod's deletion, which the model counts as harm.
            7..=9 if rig.draining() == 0 => {
                rig.now += SignedDuration::from_mins(70);
                "70 minutes pass".into()
            }
            _ => {
                let change = changes()
                    .choose(&mut self.random)
                    .expect("a change")
                    .clone();
                rig.set(&change);
                self.revisions.push(self.spec());
                change.to_string()
            }
        };
        self.log.push(what);
    }

    /// The nodes end their job, begin the next one that is due, and store a file.
    fn let_nodes_work(&mut self) {
        let mut world = self.rig.world();
        world.tick();
        let Some(pod) = world.processes.values().next().map(|it| it.pod.clone()) else {
            return;
        };
        let job = world.backups.job.clone().unwrap_or_default();
        let since_ms = world.now.as_millisecond().unsigned_abs() - job.started_ms;
        if job.state == BackupJobState::Running {
            world.end_backup(None);
        } else if (1..=since_ms / 1_000).contains(&world.backup_interval_s(&pod)) {
            world.begin_backup("");
        }
        let location = world.settings(&pod)["media"]["url"].take();
        if self.files.is_none() && location.is_string() {
            self.files = Some(location);
        }
        world.backup_report.has_media_files = Some(self.files.is_some());
    }

    /// All that a refused spec must leave alone.
    fn applied(&self) -> Value {
        let world = self.rig.world();
        let specs = |plural| {
            Vec::from_iter(
                world
                    .all(plural)
                    .into_iter()
                    .map(|(_, mut it)| it["spec"].take()),
            )
        };
        let template = specs("statefulsets").pop().expect("a StatefulSet")["template"].take();
        let claims = specs("persistentvolumeclaims");
        let grown = claims
            .iter()
            .filter(|it| it["resources"]["requests"]["storage"] != "10Gi");
        json!({
            "network": [specs("services"), specs("ingresses"), specs("networkpolicies")],
            "template": template, "retention": world.retention.to_string(), "grown": grown.count(),
        })
    }

    async fn turn(&mut self) -> Result<(), String> {
        let before = self.applied();
        self.rig.reconcile().await;
        let (spec, status) = (self.spec(), self.rig.status());
        let validity = self.rig.condition("SpecValid");
        let is_refused = spec.to_string().contains("no_such_setting")
            || spec["version"] == "missing"
            || (validity.starts_with("False")
                && status["acceptedGeneration"] != status["observedGeneration"]);
        expect(
            !is_refused || self.applied() == before,
            "a refused spec has changed something",
        )?;
        self.check_conditions(&spec)?;
        self.check_world()?;
        self.let_nodes_work();
        Ok(())
    }

    fn check_conditions(&self, spec: &Value) -> Result<(), String> {
        let holds = |name| self.rig.condition(name).starts_with("True");
        let [is_ready, has_tls, has_backups, can_restore] =
            ["Ready", "TLSReady", "BackupHealthy", "RestoreReady"].map(holds);
        let claims_nothing_left = self.rig.condition("DataLeftBehind").starts_with("False")
            && self.rig.condition("Progressing") == "False Complete";
        let has_proxy = !self.rig.names("ingresses").is_empty();
        let key = self.rig.get("secrets", "backup-keys")["data"]["keys"].take();
        let world = self.rig.world();
        let is_valid = self.served_until > world.now;
        expect(!has_tls || is_valid && !self.has_wrong_key, "TLSReady")?;
        let serves = world.processes.values().any(|it| {
            let has_leaders = world
                .node_overview(it)
                .health
                .is_some_and(|it| it != Health::Unavailable);
            has_leaders
                && (is_valid || has_proxy && world.settings(&it.pod)["tls"]["allow_plain"] == true)
        });
        expect(!is_ready || serves, "Ready")?;

        let newest = |bucket: &Value| {
            let stored = world.buckets.get(text(&bucket["url"]))?.last()?;
            let has_key = stored.key.is_null()
                || spec["backup"]["encryptionKeysSecretRef"].is_object() && stored.key == key;
            (has_key && !text(&bucket["endpoint"]).contains("down"))
                .then_some(stored.backup.created_ms)
        };
        expect(
            !can_restore || newest(&spec["bootstrap"]["source"]).is_some(),
            "RestoreReady",
        )?;
        let is_running = (world.backups.job.iter()).any(|it| it.state == BackupJobState::Running);
        let minutes = if spec["backup"]["schedule"].is_null() && !is_running {
            21
        } else {
            7 * 60 + 1
        };
        let oldest_ms = world.now.as_millisecond().unsigned_abs() - minutes * 60_000;
        expect(
            !has_backups || newest(&spec["backup"]["destination"]) >= Some(oldest_ms),
            "BackupHealthy",
        )?;
        expect(
            !claims_nothing_left || removed_claims(&world).is_empty(),
            "DataLeftBehind",
        )
    }

    fn check_world(&self) -> Result<(), String> {
        let is_public = self.rig.get("services", "chat")["spec"]["type"] != "ClusterIP";
        let world = self.rig.world();
        for process in world.processes.values() {
            let settings = world.settings(&process.pod);
            expect(
                !is_public || settings["tls"]["allow_plain"] == false,
                "a public port has no TLS",
            )?;
            let url = &settings["media"]["url"];
            expect(
                url.is_null() || self.files.iter().all(|it| it == url),
                "the files are stranded",
            )?;
        }
        let scaled_in = removed_claims(&world);
        expect(
            scaled_in.iter().all(|it| world.removed_disks.contains(it)),
            "erasures overlook a claim",
        )?;
        expect(world.violations.is_empty(), &world.violations.join(", "))
    }
}

/// The claims that a scale-in has left.
fn removed_claims(world: &World) -> Vec<String> {
    let removed = Vec::from_iter(world.clusters.values().flat_map(|it| &it.removed));
    let claims = world.all("persistentvolumeclaims").into_iter();
    let left = claims.filter(|(_, it)| {
        it["metadata"]["deletionTimestamp"].is_null()
            && removed.iter().any(|id| it["metadata"]["uid"] == **id)
    });
    left.map(|(key, _)| key.2).collect()
}

fn expect(holds: bool, otherwise: &str) -> Result<(), String> {
    holds.ok_or_else(|| otherwise.to_owned())
}

#[tokio::test]
async fn no_sequence_of_changes_makes_a_condition_lie_or_a_refused_spec_apply() {
    let count = if std::env::var_os("CHAT_TESTS_LONG").is_some() {
        200
    } else {
        4
    };
    let only = std::env::var("CHAT_OPERATOR_SEED")
        .ok()
        .map(|it| it.parse().unwrap());
    for seed in only.map_or(0..count, |it: u64| it..it + 1) {
        let mut run = Run::start(seed).await;
        for _ in 0..STEPS {
            run.step();
            // The next step often interrupts the operator's work.
            for _ in 0..*[1, 3, 8, 30].choose(&mut run.random).unwrap() {
                if let Err(fault) = run.turn().await {
                    panic!(
                        "{fault}, after:\n{}\n{:#}",
                        run.log.join("\n"),
                        run.rig.status()
                    );
                }
            }
        }
    }
}
