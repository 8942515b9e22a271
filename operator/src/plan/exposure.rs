//! What waits while Kubernetes refuses an object through which clients reach the pods.

use super::action::Action;
use crate::{
    build::pods,
    cluster::Cluster,
    object::{Kind, REVISION},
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
            && observed.template_annotation(cluster, REVISION) != Some(&pods::revision(cluster))
    }
}
