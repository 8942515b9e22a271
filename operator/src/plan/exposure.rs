//! What waits while Kubernetes refuses an object through which clients reach the pods, or while pods accept plain connections.

use super::action::Action;
use crate::{
    build::config,
    cluster::Cluster,
    object::{CONFIG, Kind, Object, annotation},
    observed::Observed,
};

/// The kinds of objects that exist only while the spec asks for them.
pub(super) const OPTIONAL_KINDS: [Kind; 5] = [
    Kind::Service,
    Kind::Ingress,
    Kind::HTTPRoute,
    Kind::NetworkPolicy,
    Kind::Certificate,
];

/// Whether the client Service is to become public, although a pod still accepts WebSocket without TLS from a proxy.
pub(super) fn waits_for_tls(cluster: &Cluster, observed: &Observed, wanted: &[Object]) -> bool {
    let wanted = wanted
        .iter()
        .find(|it| it.kind == Kind::Service && it.name == cluster.name);
    let live = observed.get(Kind::Service, &cluster.name);
    let opens = wanted.is_some_and(|it| it.manifest["spec"]["type"] != "ClusterIP")
        && live.is_none_or(|it| it.data["spec"]["type"] == "ClusterIP");
    let current = config::config_map(cluster);
    if !opens || config::allows_plain(&current.manifest) {
        return false;
    }
    let of_pods = observed
        .node_pods()
        .filter_map(|it| annotation(&it.metadata, CONFIG));
    let mut names = of_pods.chain(observed.template_annotation(cluster, CONFIG));
    names.any(|name| {
        let map = observed.get(Kind::ConfigMap, name);
        name != current.name && map.is_none_or(|it| config::allows_plain(&it.data))
    })
}

impl Action {
    /// Whether it applies such an object. The nodes need none, so its refusal ends no reconciliation.
    pub(crate) fn is_exposure(&self, cluster: &Cluster) -> bool {
        matches!(self, Self::Apply(it) if it.name != cluster.nodes_service()
            && matches!(it.kind, Kind::Service | Kind::Ingress | Kind::HTTPRoute))
    }

    /// Whether it is skipped after a refusal. A route may name a port that the Service lacks, an
    /// unused object may have no successor, and a template may turn TLS off behind a public Service.
    pub(crate) fn needs_exposure(&self, cluster: &Cluster, observed: &Observed) -> bool {
        match self {
            Self::Apply(it) if matches!(it.kind, Kind::Ingress | Kind::HTTPRoute) => true,
            Self::Delete { kind, .. } => OPTIONAL_KINDS.contains(kind),
            _ => self.changes_template(cluster, observed),
        }
    }

    pub(crate) fn changes_template(&self, cluster: &Cluster, observed: &Observed) -> bool {
        matches!(self, Self::Apply(it) if it.kind == Kind::StatefulSet)
            && !observed.has_current_template(cluster)
    }
}
