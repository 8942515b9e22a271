//! One `ChatCluster` with its defaults resolved, and the names of its objects.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Value, json};

use crate::{
    crd::{ChatClusterSpec, ChatClusterStatus, ReclaimPolicy, parse_duration},
    object::{self, Kind, OPERATOR, Object},
    quantity,
};

/// The ports of a chatd container.
pub(crate) const CLIENT_PORT: u16 = 7443;
pub(crate) const ADMIN_PORT: u16 = 7444;
pub(crate) const PEER_PORT: u16 = 7445;
pub(crate) const API_PORT: u16 = 7446;

/// The entry with the private key in the Secrets of the signing key and the VAPID key.
pub(crate) const KEY_ENTRY: &str = "key.pem";

/// The `component` label of the pods that serve, and of those that check a configuration.
pub(crate) const NODE: &str = "node";
pub(crate) const CONFIG_CHECK: &str = "config-check";

#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    pub(crate) name: String,
    pub(crate) namespace: String,
    pub(crate) uid: String,
    pub(crate) generation: Option<i64>,
    pub(crate) annotations: BTreeMap<String, String>,
    pub(crate) spec: ChatClusterSpec,
    /// The status that the previous reconciliation wrote.
    pub(crate) status: ChatClusterStatus,
    /// The image for whatever the spec leaves open, as `repository:tag`.
    pub(crate) default_image: String,
    /// The number of shards of the data as last recorded, or the number for a new cluster.
    pub(crate) shards: i32,
    pub(crate) operator_namespace: String,
    /// Whether an operator without five-minute backups has built the pod template, which still fits the spec.
    pub(crate) has_earlier_template: bool,
    /// Whether `spec.backup` is that of the last accepted spec, which the pod template has, unlike the other fields.
    pub(crate) has_earlier_backup: bool,
}

/// Splits `repository:tag`. A registry port and a digest also contain colons.
pub(crate) fn split_image(image: &str) -> Option<(&str, &str)> {
    let name = image.split('@').next()?;
    let (repository, tag) = name.rsplit_once(':')?;
    let is_valid = !repository.is_empty() && !tag.is_empty() && !tag.contains('/');
    is_valid.then(|| (repository, &image[repository.len() + 1..]))
}

impl Cluster {
    pub(crate) fn version(&self) -> &str {
        let default = split_image(&self.default_image).unwrap_or_default().1;
        self.spec.version.as_deref().unwrap_or(default)
    }

    /// The last number of a tag that names a release of 0.1.
    fn patch_version(&self) -> Option<u32> {
        let patch = self
            .version()
            .trim_start_matches('v')
            .strip_prefix("0.1.")?;
        patch.split(['-', '@']).next()?.parse().ok()
    }

    /// Whether the tag names a release before 0.1.6, which refuses `restore.optional` and `restore.mode`.
    pub(crate) fn predates_roles(&self) -> bool {
        self.patch_version().is_some_and(|it| it < 6)
    }

    /// Whether the tag names the release whose restore can replace its source without `restore.mode`.
    pub(crate) fn takes_over_unasked(&self) -> bool {
        self.patch_version() == Some(6)
    }

    /// Whether the nodes take backups by themselves, which those before 0.1.7 cannot.
    pub(crate) fn backs_itself_up(&self) -> bool {
        self.spec.backup.iter().any(|it| it.schedule.is_none())
            && self.patch_version().is_none_or(|it| it >= 7)
            && !self.has_earlier_template
    }

    pub(crate) fn image(&self) -> String {
        let default = split_image(&self.default_image).unwrap_or_default().0;
        let repository = self.spec.image.repository.as_deref().unwrap_or(default);
        format!("{repository}:{}", self.version())
    }

    // The CRD's rules admit only values that the next three methods can parse.
    pub(crate) fn volume_bytes(&self) -> u64 {
        quantity::bytes(&self.spec.storage.size).unwrap_or(u64::MAX)
    }

    pub(crate) fn drain_timeout(&self) -> Duration {
        parse_duration(&self.spec.update.drain_timeout).unwrap_or(Duration::from_secs(30))
    }

    pub(crate) fn certificate_lifetime(&self) -> Duration {
        parse_duration(&self.spec.tls.duration).unwrap_or(Duration::from_hours(2160))
    }

    /// The memory limit of a node. A limit of zero is none.
    pub(crate) fn memory_limit_bytes(&self) -> Option<u64> {
        quantity::bytes(&self.spec.resources.limits.get("memory")?.0).filter(|it| *it > 0)
    }

    /// `None` stands for `Never`.
    pub(crate) fn replace_after(&self) -> Option<Duration> {
        parse_duration(&self.spec.failover.replace_after)
    }

    /// The number of pods that the spec asks for.
    pub(crate) fn replicas(&self) -> usize {
        self.spec.replicas.try_into().unwrap_or(0)
    }

    pub(crate) fn pod_name(&self, ordinal: usize) -> String {
        format!("{}-{ordinal}", self.name)
    }

    /// The names of the pods that the spec asks for.
    pub(crate) fn pod_names(&self) -> impl Iterator<Item = String> {
        (0..self.replicas()).map(|ordinal| self.pod_name(ordinal))
    }

    /// The ordinal in the name of a pod, or in the peer address that begins with that name.
    pub(crate) fn ordinal(&self, name_or_address: &str) -> Option<usize> {
        let pod = name_or_address.split('.').next()?;
        pod.strip_prefix(&self.name)?
            .strip_prefix('-')?
            .parse()
            .ok()
    }

    pub(crate) fn claim_ordinal(&self, claim: &str) -> Option<usize> {
        self.ordinal(claim.strip_prefix("data-")?)
    }

    /// The peer address that the pod advertises.
    pub(crate) fn peer_address(&self, pod: &str) -> String {
        format!("{pod}.{}:{PEER_PORT}", self.nodes_service())
    }

    fn suffixed(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.name)
    }

    pub(crate) fn nodes_service(&self) -> String {
        self.suffixed("nodes")
    }

    pub(crate) fn quic_service(&self) -> String {
        self.suffixed("quic")
    }

    pub(crate) fn api_service(&self) -> String {
        self.suffixed("api")
    }

    pub(crate) fn vapid_key_secret(&self) -> String {
        self.suffixed("vapid-key")
    }

    pub(crate) fn ca_secret(&self) -> String {
        self.suffixed("ca")
    }

    pub(crate) fn node_tls_secret(&self) -> String {
        self.suffixed("node-tls")
    }

    /// The Secret that the operator or cert-manager writes the client certificate to.
    pub(crate) fn issued_tls_secret(&self) -> String {
        self.suffixed("tls")
    }

    /// The Secret with the certificate that clients see.
    pub(crate) fn client_tls_secret(&self) -> String {
        let given = self.spec.tls.secret_name.clone();
        given.unwrap_or_else(|| self.issued_tls_secret())
    }

    pub(crate) fn admin_secret(&self) -> String {
        self.suffixed("admin")
    }

    pub(crate) fn signing_key_secret(&self) -> String {
        self.suffixed("signing-key")
    }

    pub(crate) fn jwks_config_map(&self) -> String {
        self.suffixed("jwks")
    }

    /// The DNS names of a Service, shortest first.
    pub(crate) fn service_names(&self, service: &str) -> Vec<String> {
        let namespace = &self.namespace;
        vec![
            service.to_owned(),
            format!("{service}.{namespace}"),
            format!("{service}.{namespace}.svc"),
            format!("{service}.{namespace}.svc.cluster.local"),
        ]
    }

    /// The labels of every object of this cluster. They never change, because selectors use them.
    pub(crate) fn labels(&self) -> Value {
        json!({
            object::NAME_LABEL: "chatd",
            object::INSTANCE_LABEL: self.name,
            object::MANAGED_BY_LABEL: OPERATOR,
        })
    }

    pub(crate) fn pod_labels(&self, component: &str) -> Value {
        let mut labels = self.labels();
        labels[object::COMPONENT_LABEL] = component.into();
        labels
    }

    /// The label selector of the pods that serve, as text.
    pub(crate) fn pod_selector(&self) -> String {
        let labels = self.pod_labels(NODE);
        let labels = labels.as_object().into_iter().flatten();
        let mut terms: Vec<_> = labels
            .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
            .collect();
        terms.sort();
        terms.join(",")
    }

    pub(crate) fn owner_reference(&self) -> Value {
        let resource = Kind::ChatCluster.resource();
        json!({
            "apiVersion": resource.api_version,
            "kind": resource.kind,
            "name": self.name,
            "uid": self.uid,
            "controller": true,
        })
    }

    /// Whether volumes and keys are deleted with the resource.
    pub(crate) fn owns_data(&self) -> bool {
        self.spec.storage.reclaim.on_delete == ReclaimPolicy::Delete
    }

    /// Completes a manifest of an object that is deleted with the resource. Null fields are left out.
    pub(crate) fn object(&self, kind: Kind, name: &str, mut manifest: Value) -> Object {
        let resource = kind.resource();
        manifest["apiVersion"] = resource.api_version.into();
        manifest["kind"] = resource.kind.into();
        let metadata = &mut manifest["metadata"];
        metadata["name"] = name.into();
        metadata["namespace"] = self.namespace.as_str().into();
        metadata["ownerReferences"] = json!([self.owner_reference()]);
        if metadata["labels"].is_null() {
            metadata["labels"] = self.labels();
        }
        object::prune(&mut manifest, &Value::is_null);
        Object {
            kind,
            name: name.to_owned(),
            manifest,
        }
    }
}

/// The claim that the StatefulSet creates for a pod.
pub(crate) fn claim_name(pod: &str) -> String {
    format!("data-{pod}")
}

#[cfg(test)]
mod tests {
    use super::split_image;

    #[test]
    fn an_image_is_split_at_its_tag_and_not_at_a_port_or_digest() {
        assert_eq!(split_image("r:5000/chatd:1"), Some(("r:5000/chatd", "1")));
        assert_eq!(
            split_image("chatd:1@sha256:a"),
            Some(("chatd", "1@sha256:a"))
        );
        assert_eq!(split_image("r:5000/chatd"), None);
    }
}
