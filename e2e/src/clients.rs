//! Starts a pod of clients that chat through the Service, and asks it for their progress and for
//! the verdict of the checker.

use std::{
    process::Command,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::{
    chat::Chat,
    kube::{Kube, eventually, output},
    load::{CREDENTIALS, chatter::Report},
};

/// The node of the local cluster that no fault hits, and its taint.
const LOAD_NODE: (&str, &str) = ("n4", "e2e.chat.dev/load");

pub(crate) struct Clients {
    kube: Kube,
    pod: String,
}

impl Clients {
    /// Returns once every client has received a message. The pod gets a copy of the CA certificate
    /// and the signing key, as an application would, and so does not follow later changes.
    pub(crate) fn start(chat: &Chat, image: &str, people: u32, pace: Duration) -> Result<Self> {
        static STARTED: AtomicU32 = AtomicU32::new(1);
        let name = format!("clients-{}", STARTED.fetch_add(1, Relaxed));
        let kube = chat.kube.clone();
        let secret = |suffix: &str| kube.get(&format!("secret/{}-{suffix}", chat.name));
        kube.apply(&json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": name},
            "data": {
                "ca.crt": secret("tls")?["data"]["ca.crt"],
                "key.pem": secret("signing-key")?["data"]["key.pem"],
            },
        }))?;
        let arguments = format!(
            "load chatter --people={people} --pace-ms={}",
            pace.as_millis()
        );
        let mut pod = pod(&name, image, &arguments, &chat.name);
        if kube.is_local() {
            let (node, taint) = LOAD_NODE;
            pod["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": node});
            pod["spec"]["tolerations"] = json!([{"key": taint, "operator": "Exists"}]);
        }
        kube.apply(&pod)?;
        eventually("the pod of the clients", || {
            let status = &kube.get(&format!("pod/{name}"))?["status"];
            ensure!(status["phase"] != "Pending", "{status}");
            Ok(())
        })?;
        let clients = Self { kube, pod: name };
        clients.progress()?;
        Ok(clients)
    }

    /// Runs `chat-e2e load` with these arguments in the pod.
    pub(crate) fn exec(&self, flags: &str, arguments: &str) -> Command {
        let line = format!("exec {flags} {} -- chat-e2e load {arguments}", self.pod);
        self.kube.kubectl_command(&line)
    }

    fn ask(&self, request: &str) -> Result<Report> {
        let answer = output(&mut self.exec("", &format!("ask {request}")), "")?;
        Ok(serde_json::from_str(&answer)?)
    }

    /// Waits until every client has received a new message.
    pub(crate) fn progress(&self) -> Result<Report> {
        self.ask("progress").context("the clients are not served")
    }

    /// Checks that nothing acknowledged was lost, duplicated or reordered, and deletes the pod.
    pub(crate) fn finish(self) -> Result<Report> {
        let report = self.ask("finish").context("the checker objects")?;
        let Self { kube, pod } = self;
        let verdict = kube.kubectl(&format!("logs {pod}"))?;
        println!("  checker: {}", verdict.trim());
        kube.kubectl(&format!("delete pod/{pod} secret/{pod} --wait=false"))?;
        Ok(report)
    }
}

/// The `edge` settings for a crowd of clients that all have the address of one pod.
pub(crate) fn edge_settings_for_one_address() -> Value {
    json!({"connects_per_second": 10_000, "connects_burst": 10_000, "handshakes_per_address": 4_096})
}

fn pod(name: &str, image: &str, arguments: &str, service: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name},
        "spec": {
            "restartPolicy": "Never",
            "automountServiceAccountToken": false,
            "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{
                "name": "clients",
                "image": image,
                "args": arguments.split(' ').collect::<Vec<_>>(),
                "env": [{"name": "SERVICE", "value": service}],
                // Without a request, the clients starve on a busy node and their waits mean nothing.
                "resources": {"requests": {"cpu": "500m"}},
                "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
                "volumeMounts": [
                    {"name": "credentials", "mountPath": CREDENTIALS},
                    {"name": "tmp", "mountPath": "/tmp"},
                ],
            }],
            "volumes": [
                {"name": "credentials", "secret": {"secretName": name}},
                {"name": "tmp", "emptyDir": {}},
            ],
        },
    })
}
