//! Deletes the objects that neither the spec nor a pod needs.

use serde_json::json;

use super::{action::Action, exposure::OPTIONAL_KINDS};
use crate::{
    build::config,
    cluster::Cluster,
    object::{CONFIG, Kind, Object, annotation},
    observed::{Observed, belongs_to},
};

fn delete(
    cluster: &Cluster,
    observed: &Observed,
    is_unused: impl Fn(Kind, &str) -> bool,
) -> Vec<Action> {
    observed
        .objects
        .iter()
        .filter(|((kind, name), live)| is_unused(*kind, name) && belongs_to(live, cluster))
        .filter_map(|((kind, _), live)| Action::delete(*kind, &live.metadata))
        .collect()
}

/// The optional objects that are not among the `wanted` ones.
pub(super) fn network(cluster: &Cluster, observed: &Observed, wanted: &[Object]) -> Vec<Action> {
    delete(cluster, observed, |kind, name| {
        OPTIONAL_KINDS.contains(&kind)
            && !wanted.iter().any(|it| it.kind == kind && it.name == name)
    })
}

/// The configurations that no pod uses.
pub(super) fn configurations(cluster: &Cluster, observed: &Observed) -> Vec<Action> {
    // While a pod is missing, the StatefulSet controller may be creating it from an older template.
    if observed.members.iter().any(|it| it.pod.is_none()) {
        return Vec::new();
    }
    let pods = observed.node_pods().chain(&observed.check_pods);
    let mut used: Vec<_> = pods
        .filter_map(|pod| annotation(&pod.metadata, CONFIG))
        .collect();
    used.extend(observed.template_annotation(cluster, CONFIG));
    let current = config::config_map(cluster).name;
    used.push(&current);
    delete(cluster, observed, |kind, name| {
        kind == Kind::ConfigMap
            && name.starts_with(&config::name_prefix(cluster))
            && !used.contains(&name)
    })
}

/// The operator's keys that the user's own have replaced. A reinstall with other values would trust them again.
pub(super) fn credentials(cluster: &Cluster, observed: &Observed) -> Vec<Action> {
    let spec = &cluster.spec;
    let mut replaced = Vec::new();
    if spec.auth.jwks.is_some() {
        replaced.push((Kind::Secret, cluster.signing_key_secret()));
        replaced.push((Kind::ConfigMap, cluster.jwks_config_map()));
    }
    if spec.tls.secret_name.is_some() {
        replaced.push((Kind::Secret, cluster.issued_tls_secret()));
    }
    if spec.push.iter().any(|it| it.vapid_key_secret_ref.is_some()) {
        replaced.push((Kind::Secret, cluster.vapid_key_secret()));
    }
    replaced.retain(|(kind, name)| observed.get(*kind, name).is_some());
    if replaced.is_empty() {
        return Vec::new();
    }
    // Any field of the spec may name such a key too.
    let running: Vec<_> = observed.node_pods().map(|it| &it.spec).collect();
    let users = json!([spec, running]).to_string();
    replaced.retain(|(_, name)| !users.contains(&json!(name).to_string()));
    delete(cluster, observed, |kind, name| {
        replaced.contains(&(kind, name.to_owned()))
    })
}
