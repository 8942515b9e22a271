//! A ChatCluster as its user sees it: the resource, its conditions and its pods.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::kube::{Kube, Pod, condition, eventually, output, text};

#[derive(Clone)]
pub(crate) struct Chat {
    pub(crate) kube: Kube,
    pub(crate) name: String,
}

impl Chat {
    pub(crate) fn new(kube: &Kube, name: &str) -> Self {
        Self {
            kube: kube.clone(),
            name: name.to_owned(),
        }
    }

    fn resource(&self) -> String {
        format!("chatcluster/{}", self.name)
    }

    /// Creates the resource or replaces its spec.
    pub(crate) fn apply(&self, spec: &Value) -> Result<()> {
        self.kube.apply(&json!({
            "apiVersion": "chat.dev/v1alpha1",
            "kind": "ChatCluster",
            "metadata": {"name": self.name},
            "spec": spec,
        }))
    }

    /// Installs or upgrades the Helm release with these values and flags.
    pub(crate) fn release(&self, values: &Value, flags: &str) -> Result<()> {
        self.release_chart("charts/chat-cluster", values, flags)
    }

    pub(crate) fn release_chart(&self, chart: &str, values: &Value, flags: &str) -> Result<()> {
        let line = format!(
            "helm upgrade --install {} {chart} --values - {flags}",
            self.name
        );
        output(&mut self.kube.shell(&line), &values.to_string()).map(drop)
    }

    /// Merges fields into the spec. Null removes a field.
    pub(crate) fn patch(&self, spec: &Value) -> Result<()> {
        self.kube.patch(&self.resource(), &json!({"spec": spec}))
    }

    /// Deletes the resource and waits until its pods are gone.
    pub(crate) fn delete(&self) -> Result<()> {
        self.kube.kubectl(&format!("delete {}", self.resource()))?;
        eventually("the pods to be deleted", || {
            ensure!(self.pods()?.is_empty(), "pods are left");
            Ok(())
        })
    }

    pub(crate) fn get(&self) -> Result<Value> {
        self.kube.get(&self.resource())
    }

    /// The resource, if its status describes the current spec.
    pub(crate) fn observed(&self) -> Result<Value> {
        let resource = self.get()?;
        ensure!(
            resource["status"]["observedGeneration"] == resource["metadata"]["generation"],
            "the operator has not observed the current spec"
        );
        Ok(resource)
    }

    pub(crate) fn pod_selector(&self) -> String {
        let instance = format!("app.kubernetes.io/instance={}", self.name);
        format!("{instance},app.kubernetes.io/component=node")
    }

    pub(crate) fn pods(&self) -> Result<Vec<Pod>> {
        self.kube.pods(&self.pod_selector())
    }

    pub(crate) fn claims(&self) -> Result<Vec<Value>> {
        let mut claims = self.kube.list("persistentvolumeclaims")?;
        let prefix = format!("data-{}-", self.name);
        claims.retain(|claim| text(&claim["metadata"]["name"]).starts_with(&prefix));
        Ok(claims)
    }

    /// Fails unless the condition has this status now.
    pub(crate) fn expect(&self, kind: &str, status: bool) -> Result<()> {
        message(&self.observed()?, kind, status).map(drop)
    }

    /// Waits until a condition has this status and its message contains `words`, and prints it.
    pub(crate) fn wait_for(&self, kind: &str, status: bool, words: &str) -> Result<()> {
        let message = eventually(&format!("{kind} to be {status}"), || {
            let message = message(&self.observed()?, kind, status)?;
            ensure!(message.contains(words), "`{words}` is not in: {message}");
            Ok(message)
        })?;
        println!("  {kind} is {status}: {message}");
        Ok(())
    }

    /// Sets the annotation that the message of a condition asks for.
    pub(crate) fn confirm(&self, kind: &str, status: bool) -> Result<()> {
        let message = message(&self.observed()?, kind, status)?;
        let annotation = message.split(' ').find(|it| it.contains('='));
        let line = format!(
            "annotate {} {}",
            self.resource(),
            annotation.unwrap_or_default()
        );
        self.kube.kubectl(&line).map(drop)
    }

    /// The pods, if all of them are ready and the operator has nothing left to do.
    pub(crate) fn healthy(&self) -> Result<Vec<Pod>> {
        let resource = self.observed()?;
        for kind in ["SpecValid", "Ready", "QuorumHealthy", "TLSReady"] {
            message(&resource, kind, true)?;
        }
        for kind in ["Progressing", "Degraded", "UpgradeBlocked"] {
            message(&resource, kind, false)?;
        }
        let progressing = condition(&resource, "Progressing");
        ensure!(progressing["reason"] == "Complete", "{progressing}");
        let pods = self.pods()?;
        ensure!(
            resource["spec"]["replicas"] == pods.len() && pods.iter().all(|pod| pod.ready),
            "not all pods are ready: {pods:#?}"
        );
        Ok(pods)
    }

    pub(crate) fn wait_healthy(&self) -> Result<Vec<Pod>> {
        eventually(&format!("{} to be healthy", self.name), || self.healthy())
    }

    /// Kills a pod and waits until it runs again.
    pub(crate) fn kill_and_recover(&self, victim: &Pod) -> Result<()> {
        self.kube.kill(victim)?;
        eventually("the killed pod to recover", || {
            let pods = self.healthy()?;
            let is_old = |pod: &Pod| pod.container_id == victim.container_id;
            ensure!(!pods.iter().any(is_old), "it has not restarted");
            Ok(())
        })
    }

    /// Sets `spec.replicas` through the scale subresource, as an autoscaler does.
    pub(crate) fn scale(&self, replicas: usize) -> Result<()> {
        let line = format!("scale {} --replicas={replicas}", self.resource());
        self.kube.kubectl(&line).map(drop)
    }

    /// Runs chatctl in the first pod.
    pub(crate) fn chatctl(&self, line: &str) -> Result<String> {
        self.kube
            .kubectl(&format!("exec {}-0 -- chatctl {line}", self.name))
    }

    /// Runs chatctl as a user in the first pod, where only the volume is writable. The signing key
    /// passes through OpenSSL, as it would in an application's backend.
    pub(crate) fn as_user(&self, user: &str, line: &str) -> Result<String> {
        let name = &self.name;
        let commands = format!(
            r#"token=$(kubectl get secret {name}-signing-key --output='jsonpath={{.data.key\.pem}}' | base64 -d |
                 openssl pkey | kubectl exec --stdin {name}-0 -- chatctl token --key-file - {user})
               kubectl exec {name}-0 -- chatctl --server wss://localhost:7443 --ca-file /etc/chatd/tls/ca.crt \
                 --state /var/lib/chatd/{user} --token "$token" {line}"#
        );
        output(&mut self.kube.shell(&commands), "")
    }

    pub(crate) fn rollout_restart(&self) -> Result<()> {
        let line = format!("rollout restart statefulset/{}", self.name);
        self.kube.kubectl(&line).map(drop)
    }

    /// Fails if one of these pods has been deleted or its container has restarted.
    pub(crate) fn expect_untouched(&self, before: &[Pod]) -> Result<()> {
        let pods = self.pods()?;
        for old in before {
            let is_same = |pod: &Pod| pod.container_id == old.container_id && !pod.terminating;
            ensure!(pods.iter().any(is_same), "{} was restarted", old.name);
        }
        Ok(())
    }

    /// Waits until all these pods have been replaced, one at a time and once each.
    pub(crate) fn wait_rolled(&self, before: &[Pod]) -> Result<()> {
        let is_old = |pod: &Pod| before.iter().any(|old| old.uid == pod.uid);
        let mut replacements = BTreeSet::new();
        // The inner error ends the wait at once.
        eventually("the rolling restart", || {
            let pods = self.pods()?;
            let new = pods.iter().filter(|pod| !is_old(pod));
            replacements.extend(new.map(|pod| pod.uid.clone()));
            let is_up = |pod: &&Pod| pod.ready || (is_old(pod) && !pod.terminating);
            if pods.iter().filter(is_up).count() + 1 < before.len() {
                return Ok(Err(anyhow::anyhow!("two pods are down at once: {pods:#?}")));
            }
            ensure!(!pods.iter().any(is_old), "old pods are left");
            self.healthy()?;
            Ok(Ok(()))
        })??;
        ensure!(
            replacements.len() == before.len(),
            "{} pods were created to replace {}",
            replacements.len(),
            before.len()
        );
        Ok(())
    }
}

/// The message of a condition, if the condition has this status.
fn message(resource: &Value, kind: &str, status: bool) -> Result<String> {
    let condition = condition(resource, kind);
    let wanted = if status { "True" } else { "False" };
    ensure!(
        condition["status"] == wanted,
        "{kind} is not {wanted}: {condition}"
    );
    Ok(text(&condition["message"]).to_owned())
}
