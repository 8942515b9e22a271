//! Relates the members that chatd reports to pods and claims. It does no I/O.
//!
//! A member belongs to the pod whose name begins its peer address. Everything that deletes data
//! also compares node IDs, because a pod's name outlives the node on its volume.

use chat_admin::{DecommissionRequest, Health, Placement, PlacementNode, RebalanceRequest};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use crate::{
    cluster::Cluster,
    layout::Layout,
    member::Member,
    nodes::MembershipChange,
    object::{AWAITS_SHARDS, CLUSTER_ID, NODE_ID, REMOVED, annotation},
    observed::Observed,
    validate,
};

/// Whether a node is leaving, and neither holds a replica nor is meant to get one.
pub(crate) const fn is_emptied(node: &PlacementNode) -> bool {
    node.leaving && node.replicas == 0 && node.desired_replicas == 0
}

impl Observed {
    /// The placement, once the cluster is finalized and accepts changes of it.
    pub(crate) fn changeable_placement(&self) -> Option<&Placement> {
        self.placement.as_ref().filter(|it| it.revision > 0)
    }

    /// The member that is registered with the address of this pod.
    pub(crate) fn node_at(&self, pod: &str) -> Option<&PlacementNode> {
        let nodes = &self.placement.as_ref()?.nodes;
        nodes
            .iter()
            .find(|it| it.address.split('.').next() == Some(pod))
    }

    /// The members with the ordinals of their pods.
    pub(crate) fn nodes(&self, cluster: &Cluster) -> Vec<(usize, &PlacementNode)> {
        let nodes = self.placement.iter().flat_map(|it| &it.nodes);
        let mut nodes: Vec<_> = nodes
            .filter_map(|node| Some((cluster.ordinal(&node.address)?, node)))
            .collect();
        nodes.sort_by_key(|(ordinal, _)| *ordinal);
        nodes
    }

    /// The pods that exist and that the spec keeps.
    pub(crate) fn staying(&self, cluster: &Cluster) -> &[Member] {
        &self.members[..cluster.replicas().min(self.members.len())]
    }

    /// The number of replicas that the shards are placed with. It lags behind the spec's.
    pub(crate) fn replication_factor(&self, cluster: &Cluster) -> i32 {
        let placed = self.placement.as_ref();
        let recorded = || self.member_claims().find_map(Layout::of);
        placed
            .and_then(|it| it.replication.try_into().ok())
            .or(cluster.status.replication_factor)
            .or_else(|| Some(recorded()?.replication_factor))
            .unwrap_or_else(|| cluster.spec.replication_factor())
    }

    /// The number of pods that reaches every claim with a member's data.
    pub(crate) fn size_by_claims(&self, cluster: &Cluster) -> Option<usize> {
        let used = self
            .member_claims()
            .filter(|it| annotation(&it.metadata, CLUSTER_ID).is_some());
        let ordinals = used.filter_map(|claim| cluster.claim_ordinal(&claim.name_any()));
        Some(ordinals.max()? + 1)
    }

    /// Whether the pod's volume belongs to a node that the cluster has removed. The absence of a
    /// member is no evidence of that, because the reported placement can be out of date.
    pub(crate) fn holds_removed_node(&self, pod: &str) -> bool {
        let member = self.members.iter().find(|it| it.name == pod);
        let ids = [
            self.claim_annotation(pod, NODE_ID),
            member.and_then(Member::node_id),
        ];
        let mut removed = self.placement.iter().flat_map(|it| &it.removed);
        self.node_at(pod).is_none()
            && (self.claim_annotation(pod, REMOVED).is_some()
                || removed.any(|id| ids.contains(&Some(id.as_str()))))
    }

    /// Why the pod would probably fail on an empty volume too.
    pub(crate) fn failure_on_any_volume(
        &self,
        cluster: &Cluster,
        member: &Member,
    ) -> Option<String> {
        let claim = self.claim_of(&member.name);
        let volume = claim.and_then(|it| it.spec.as_ref()?.volume_name.as_deref());
        let problem = validate::pod_problem(cluster, self).map(|it| it.message);
        problem.or_else(|| {
            member
                .fails_on_any_volume(volume)
                .then(|| member.describe())
        })
    }

    /// The start of `failover.replaceAfter`. A failure that no replacement would cure does not count,
    /// or else the volume would be deleted at the moment of the repair, before the node has started.
    pub(crate) fn down_since(&self, cluster: &Cluster, member: &Member) -> Option<Timestamp> {
        let since = self.unreachable_since(cluster, member)?;
        (self.failure_on_any_volume(cluster, member).is_none()).then_some(since)
    }

    /// Since when neither the operator nor the other nodes have reached the pod's member. Time
    /// counts only while all shards have a quorum, so a pod that is the last to return from an
    /// outage of the whole cluster gets the full `failover.replaceAfter`.
    pub(crate) fn unreachable_since(
        &self,
        cluster: &Cluster,
        member: &Member,
    ) -> Option<Timestamp> {
        let mut statuses = cluster.status.members.iter();
        let recorded = statuses.find(|it| it.name == member.name);
        let recorded = recorded.and_then(|it| Some(it.down_since.as_ref()?.0));
        let (Some(overview), Some(_)) = (&self.overview, &self.placement) else {
            // One unanswered question does not restart the count.
            let is_serving = self.members.iter().any(Member::is_serving);
            return recorded.filter(|_| is_serving && member.status.is_none());
        };
        let node = &self.node_at(&member.name)?.node;
        let seen = overview.member(node)?;
        if seen.answers
            || seen.linked
            || member.node_id() == Some(node)
            || overview.count_shards(Health::Unavailable) > 0
        {
            return None;
        }
        // A new pod or claim gets the full time, and the pod may have been ready while no operator ran.
        let claim = self.claim_of(&member.name);
        let created = claim.and_then(|it| Some(it.metadata.creation_timestamp.as_ref()?.0));
        let later = member
            .readiness_changed_at()
            .into_iter()
            .chain(created)
            .chain(member.created_at());
        // The status keeps whole seconds.
        let now = Timestamp::from_second(self.now.as_second()).unwrap_or(self.now);
        Some(later.fold(recorded.unwrap_or(now), Ord::max))
    }

    /// The decommission or rebalance that the spec calls for. A decommission comes first, so that
    /// a rebalance moves nothing onto a pod that is about to go. A rebalance waits for the end of a split.
    pub(crate) fn due_change(&self, cluster: &Cluster, dry_run: bool) -> Option<MembershipChange> {
        let placement = self.changeable_placement()?;
        let nodes = self.nodes(cluster).into_iter().rev();
        let surplus =
            nodes.filter(|(ordinal, node)| *ordinal >= cluster.replicas() && !node.leaving);
        let mut surplus = surplus.map(|(_, node)| node.node.clone());
        if let Some(highest) = surplus.next() {
            let request = DecommissionRequest {
                with: surplus.collect(),
                min_free_percent: cluster.spec.scale_in.min_free_percent.try_into().ok(),
                dry_run,
            };
            return Some(MembershipChange::Decommission(highest, request));
        }
        let wanted = cluster.spec.replication_factor().unsigned_abs();
        let replication = Some(wanted).filter(|it| *it > placement.replication);
        let awaits_shards = |pod: String| self.claim_annotation(&pod, AWAITS_SHARDS).is_some();
        let is_complete = cluster
            .pod_names()
            .all(|pod| self.node_at(&pod).is_some_and(|it| !it.leaving));
        let is_due = replication.is_some() || cluster.pod_names().any(awaits_shards);
        let request = RebalanceRequest {
            replication,
            dry_run,
        };
        (is_complete && is_due && self.running_split().is_none())
            .then_some(MembershipChange::Rebalance(request))
    }
}
