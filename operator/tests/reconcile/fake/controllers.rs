//! What the rest of Kubernetes does between two reconciliations: garbage collection, the
//! `StatefulSet` controller and the kubelet.
//!
//! The image tag `missing` cannot be pulled, the tag `crashing` passes the check and then exits,
//! and the setting `no_such_setting` fails the check. The tag `old` knows no feature levels.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{
    Key, World,
    admission::memory_limit,
    chatd::{LEVEL, Process},
    key, text, variable,
};

/// Whether chatd finds a memory limit below the 200 MiB that it needs here.
fn lacks_memory(pod: &Value) -> bool {
    let told = text(&variable(pod, "CHATD_CHECK_MEMORY_LIMIT_BYTES")["value"]).parse::<u64>();
    let limit = told.map_or_else(|_| memory_limit(pod), |bytes| Some(bytes >> 20));
    matches!(limit, Some(1..200))
}

impl World {
    pub(crate) fn tick(&mut self) {
        // The second pass removes the pods of a StatefulSet that the first one removed.
        self.collect_garbage();
        self.collect_garbage();
        self.move_shards();
        self.advance_split();
        for (key, pod) in self.all("pods") {
            // An evicted pod never runs again.
            if pod["status"]["reason"] != "Evicted"
                && !self.frozen.contains(text(&pod["metadata"]["uid"]))
            {
                self.run_pod(&key, &pod);
            }
        }
        for (key, set) in self.all("statefulsets") {
            if !self.stalled.contains(&key.0) {
                self.create_pods(&key, &set);
            }
        }
    }

    fn collect_garbage(&mut self) {
        let uids: BTreeSet<_> = self
            .objects
            .iter()
            // An event has the UID of the object that was created before it.
            .filter(|(key, _)| key.0 != "events")
            .map(|(_, it)| text(&it["metadata"]["uid"]))
            .collect();
        let is_garbage = |key: &Key, metadata: &Value| {
            let owner = metadata["ownerReferences"][0]["uid"].as_str();
            owner.is_some_and(|uid| !uids.contains(uid))
                || (!metadata["deletionTimestamp"].is_null() && !self.is_held(key))
        };
        let garbage = self
            .objects
            .iter()
            .filter(|(key, it)| is_garbage(key, &it["metadata"]) && !self.stalled.contains(&key.0));
        for key in garbage.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.remove(&key);
        }
        let objects = &self.objects;
        let exists = |ip: &String, pod: &Key| {
            objects
                .get(pod)
                .is_some_and(|it| it["status"]["podIP"] == **ip)
        };
        self.processes
            .retain(|ip, process| exists(ip, &process.pod));
    }

    /// A deleted claim stays while its pod exists, and a deleted pod while its kubelet is dead.
    fn is_held(&self, object: &Key) -> bool {
        match (&*object.0, object.2.strip_prefix("data-")) {
            ("persistentvolumeclaims", Some(pod)) => {
                self.objects.contains_key(&key("pods", &object.1, pod))
            }
            ("pods", _) => self.is_dead(object),
            _ => false,
        }
    }

    fn is_dead(&self, pod: &Key) -> bool {
        let claim = key("persistentvolumeclaims", &pod.1, &format!("data-{}", pod.2));
        let claim = self.objects.get(&claim);
        claim.is_some_and(|it| self.dead.contains(text(&it["metadata"]["uid"])))
    }

    fn delete_surplus_pods(&mut self, set_key: &Key, replicas: u64) {
        for (key, pod) in self.all("pods") {
            let ordinal = key.2.strip_prefix(&format!("{}-", set_key.2));
            let ordinal = ordinal.and_then(|it| it.parse::<u64>().ok());
            if key.1 == set_key.1
                && ordinal >= Some(replicas)
                && pod["metadata"]["deletionTimestamp"].is_null()
            {
                self.judge_scale_in(&key.2);
                self.patch(
                    &key,
                    &json!({"metadata": {"deletionTimestamp": self.now.to_string()}}),
                );
            }
        }
    }

    fn create_pods(&mut self, set_key: &Key, set: &Value) {
        let (namespace, spec) = (&set_key.1, &set["spec"]);
        self.patch(
            set_key,
            &json!({"status": {"observedGeneration": set["metadata"]["generation"]}}),
        );
        let replicas = spec["replicas"].as_u64().expect("a number of replicas");
        if self.objects.contains_key(&key(
            "pods",
            namespace,
            &format!("{}-{replicas}", set_key.2),
        )) {
            self.delete_surplus_pods(set_key, replicas);
        }
        for ordinal in 0..replicas {
            let name = format!("{}-{ordinal}", set_key.2);
            let claim_key = key("persistentvolumeclaims", namespace, &format!("data-{name}"));
            if !self.objects.contains_key(&claim_key) {
                let mut claim = spec["volumeClaimTemplates"][0].clone();
                claim["metadata"]["labels"] = spec["selector"]["matchLabels"].clone();
                claim["metadata"]["creationTimestamp"] = self.now.to_string().into();
                claim["spec"]["storageClassName"] = "standard".into();
                claim["spec"]["volumeName"] = format!("pv-{name}").into();
                claim["status"] = json!({"phase": "Bound"});
                if self.refusal(&claim_key, &claim).is_some() {
                    continue;
                }
                self.put(&claim_key, claim);
            }
            let pod_key = key("pods", namespace, &name);
            let is_deleted = !self.objects[&claim_key]["metadata"]["deletionTimestamp"].is_null();
            if !self.objects.contains_key(&pod_key) && !is_deleted {
                let mut pod = spec["template"].clone();
                let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": set_key.2, "uid": set["metadata"]["uid"]});
                pod["metadata"]["ownerReferences"] = json!([owner]);
                pod["metadata"]["creationTimestamp"] = self.now.to_string().into();
                let host = self.hosts.get(&name).cloned();
                pod["spec"]["nodeName"] = host.unwrap_or(format!("n{}", ordinal % 3)).into();
                if self.refusal(&pod_key, &pod).is_none() {
                    self.put(&pod_key, pod);
                }
            }
        }
    }

    /// Records an event about a pod, unless it has one with this message.
    pub(crate) fn report(&mut self, pod: &Value, type_: &str, message: &str) {
        let uid = text(&pod["metadata"]["uid"]);
        let namespace = text(&pod["metadata"]["namespace"]);
        let key = key("events", namespace, &format!("{uid} {message}"));
        if !self.objects.contains_key(&key) {
            let event = json!({"involvedObject": {"uid": uid}, "type": type_, "message": message, "lastTimestamp": self.now.to_string()});
            self.put(&key, event);
        }
    }

    /// A pod that runs already keeps the files of a deleted ConfigMap.
    fn mount_failure(&self, pod_key: &Key, pod: &Value) -> Option<String> {
        let volumes = pod["spec"]["volumes"].as_array();
        let volumes = volumes.filter(|_| pod["status"]["podIP"].is_null())?;
        let mut names = volumes
            .iter()
            .filter_map(|it| it["configMap"]["name"].as_str());
        let name = names.find(|it| {
            !self
                .objects
                .contains_key(&key("configmaps", &pod_key.1, it))
        })?;
        Some(format!(
            "MountVolume.SetUp failed: configmap {name:?} not found"
        ))
    }

    fn run_pod(&mut self, pod_key: &Key, pod: &Value) {
        let image = text(&pod["spec"]["containers"][0]["image"]);
        let config = text(&pod["spec"]["volumes"][0]["configMap"]["name"]);
        let config = self.objects.get(&key("configmaps", &pod_key.1, config));
        let config = config.map(|map| text(&map["data"]["chatd.yaml"]).to_owned());
        let container = |state: Value| json!({"containerStatuses": [{"name": "chatd", "image": image, "imageID": "", "ready": false, "restartCount": 0, "state": state}]});
        let exited = |code: i32, message: &str| {
            container(json!({"terminated": {"exitCode": code, "message": message}}))
        };
        let Some(config) = config else {
            return self
                .violations
                .push(format!("the ConfigMap of pod {} is missing", pod_key.2));
        };
        let mut status = if self.is_dead(pod_key) {
            self.processes.retain(|_, process| process.pod != *pod_key);
            let mut status = pod["status"].clone();
            status["conditions"] = json!([{"type": "Ready", "status": "False"}]);
            status
        } else if self.unschedulable.contains(&pod_key.2) {
            json!({"conditions": [{"type": "PodScheduled", "status": "False", "message": "0/3 nodes are available"}]})
        } else if let Some(warning) = self.mount_failure(pod_key, pod) {
            self.report(pod, "Warning", &warning);
            container(json!({"waiting": {"reason": "ContainerCreating"}}))
        } else if image.ends_with(":missing") {
            container(json!({"waiting": {"reason": "ErrImagePull"}}))
        } else if image.ends_with(":old")
            && pod["spec"]["containers"][0]["args"]
                .to_string()
                .contains("--require-level")
        {
            exited(2, "error: unexpected argument '--require-level' found\n")
        } else if config.contains("no_such_setting") {
            exited(2, "chatd: there is no setting edge.no_such_setting\n")
        } else if memory_limit(pod) == Some(16) {
            container(json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}}))
        } else if lacks_memory(pod) {
            exited(2, "this node needs 200 MiB of memory\n")
        } else if pod["spec"]["restartPolicy"] == "Never" {
            exited(0, "")
        } else if image.ends_with(":crashing") {
            exited(1, "illegal instruction")
        } else {
            let ip = self.run_process(pod_key, pod);
            let mut status = container(json!({"running": {}}));
            let ready = if self.processes[&ip].passes_probe() {
                "True"
            } else {
                "False"
            };
            status["conditions"] = json!([{"type": "Ready", "status": ready}]);
            status["podIP"] = ip.into();
            status
        };
        let sidecar = &pod["spec"]["containers"][1];
        if let Some(statuses) = status
            .get_mut("containerStatuses")
            .and_then(Value::as_array_mut)
            && text(&sidecar["image"]).ends_with(":missing")
        {
            let state = json!({"waiting": {"reason": "ErrImagePull"}});
            statuses
                .push(json!({"name": sidecar["name"], "image": sidecar["image"], "state": state}));
        }
        let mut pod = pod.clone();
        pod["status"] = status;
        self.put(pod_key, pod);
    }

    /// Starts or advances the chatd process of a pod, and returns its address.
    fn run_process(&mut self, pod_key: &Key, pod: &Value) -> String {
        let number = text(&pod["metadata"]["uid"]).trim_start_matches("uid-");
        let [high, low] = number.parse::<u16>().expect("a number").to_be_bytes();
        let ip = format!("127.100.{high}.{low}");
        let claim = &self.objects[&key(
            "persistentvolumeclaims",
            &pod_key.1,
            &format!("data-{}", pod_key.2),
        )];
        let volume = text(&claim["metadata"]["uid"]).to_owned();
        let is_member = self
            .volumes
            .entry(volume.clone())
            .or_default()
            .cluster
            .is_some();
        let supported_level = match text(&pod["spec"]["containers"][0]["image"]).rsplit_once(':') {
            Some((_, "old")) => 0,
            Some((_, "next")) => LEVEL + 1,
            _ => LEVEL,
        };
        if self.volumes[&volume].level > supported_level {
            let harm = format!("{} got an image that cannot open its data", pod_key.2);
            self.violations.push(harm);
        }
        if !self.processes.contains_key(&ip) && self.is_removed(&volume) {
            let harm = format!("{} started on the data of a removed node", pod_key.2);
            self.violations.push(harm);
        }
        let process = self.processes.entry(ip.clone());
        process
            .or_insert_with(|| Process::new(pod_key.clone(), volume, supported_level))
            .advance(is_member);
        ip
    }
}
