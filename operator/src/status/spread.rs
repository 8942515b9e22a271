//! Finds a Kubernetes node or a zone whose loss would leave a shard without a quorum.

use std::collections::BTreeMap;

use chat_admin::Placement;

use crate::{
    cluster::Cluster,
    finding::{Finding, Verdict},
    member::Member,
    observed::Observed,
};

/// `None` with one replica of each shard, and while it is not known where the replicas will run.
pub(super) fn verdict(cluster: &Cluster, observed: &Observed) -> Option<Verdict> {
    let placement = observed.placement.as_ref()?;
    if placement.replication < 2 {
        return None;
    }
    let pod_of = |(ordinal, node): (usize, &'_ chat_admin::PlacementNode)| {
        Some((node.node.clone(), observed.members.get(ordinal)?))
    };
    let pods = observed.nodes(cluster).into_iter().filter_map(pod_of);
    let pods: BTreeMap<_, _> = pods.collect();
    let found = |reason, kind, domain_of| {
        let (domain, shard, names) = crowded(placement, &pods, domain_of)?;
        let all = names.join(", ");
        // This message also stays while another pod is down, so it must not advise deleting a claim.
        let message = format!(
            "Pods {all} run in the {kind} {domain}, so its loss would stop shard {shard} and all others with replicas on those pods. Provide another {kind} and move one of them, as docs/kubernetes/scaling.md describes."
        );
        Some((Some(false), Finding::new(reason, message)))
    };
    let is_known = placement.moves.is_empty() && pods.values().all(|it| it.host().is_some());
    let spread = "Every shard keeps its quorum if one Kubernetes node or zone is lost.";
    found("NodeHoldsQuorum", "Kubernetes node", Member::host)
        .or_else(|| found("ZoneHoldsQuorum", "zone", |it| it.zone.as_deref()))
        .or_else(|| is_known.then(|| Finding::new("Spread", spread).holds()))
}

/// The first failure domain with the quorum of a shard, that shard, and its pods there. The planned
/// replicas count, because a move adds a voter for a moment.
fn crowded<'a>(
    placement: &Placement,
    pods: &BTreeMap<String, &'a Member>,
    domain_of: fn(&Member) -> Option<&str>,
) -> Option<(&'a str, u16, Vec<&'a str>)> {
    placement.shards.iter().find_map(|shard| {
        let mut domains = BTreeMap::<_, Vec<_>>::new();
        for member in shard.desired.iter().filter_map(|node| pods.get(node)) {
            if let Some(domain) = domain_of(member) {
                domains.entry(domain).or_default().push(&*member.name);
            }
        }
        let holds_quorum = |count| count > 1 && 2 * count >= shard.desired.len();
        let (domain, mut names) = domains.into_iter().find(|it| holds_quorum(it.1.len()))?;
        names.sort_unstable();
        Some((domain, shard.shard, names))
    })
}
