//! Compares `spec.shards.count` with the number of shards that the cluster has. It does no I/O.

use chat_admin::{MAX_SPLIT_SHARDS, SplitRequest, advised_shards};

use crate::{
    cluster::Cluster,
    finding::{Finding, Verdict},
    layout::{Layout, doubles_to},
    nodes::MembershipChange,
    object::{REMOVED, annotation},
    observed::Observed,
};

/// The shards of a new cluster whose spec names no count.
pub(crate) const DEFAULT_COUNT: i32 = 4;

/// The number that a node reports, or has last reported.
pub(crate) fn current(cluster: &Cluster, observed: &Observed) -> Option<i32> {
    let groups = observed.overview.as_ref().map_or(0, |it| it.groups.len());
    let reported = i32::try_from(groups.saturating_sub(1)).ok();
    reported.filter(|it| *it > 0).or(cluster.status.shard_count)
}

fn on_claims(observed: &Observed) -> Option<i32> {
    let claims = observed.member_claims();
    let used = claims.filter(|it| annotation(&it.metadata, REMOVED).is_none());
    used.filter_map(Layout::of).map(|it| it.shards).max()
}

/// The setting `cluster.shards`. After the bootstrap, the check of a memory limit still depends on it.
pub(crate) fn setting(cluster: &Cluster, observed: &Observed) -> i32 {
    let recorded = cluster.status.shard_count.or_else(|| on_claims(observed));
    recorded
        .or(cluster.spec.shards.count)
        .unwrap_or(DEFAULT_COUNT)
}

/// The number that counts as reached, and that the claims record.
///
/// An earlier operator recorded the spec's count even if a restored backup had fewer shards. Nobody
/// has asked for a split then, so that record stands until the count changes.
pub(crate) fn reached(cluster: &Cluster, observed: &Observed) -> Option<i32> {
    let current = current(cluster, observed)?;
    let unchanged = on_claims(observed).filter(|it| Some(*it) == cluster.spec.shards.count);
    Some(unchanged.map_or(current, |it| it.max(current)))
}

fn can_split(from: i32, to: i32) -> bool {
    from < to && to.unsigned_abs() <= MAX_SPLIT_SHARDS && doubles_to(from, to)
}

/// The request for the split that the spec calls for. It waits for the end of a running one, whose
/// target a person may have chosen.
pub(crate) fn due_split(
    cluster: &Cluster,
    observed: &Observed,
    dry_run: bool,
) -> Option<MembershipChange> {
    let wanted = cluster.spec.shards.count?;
    let is_due =
        observed.running_split().is_none() && can_split(reached(cluster, observed)?, wanted);
    is_due.then(|| MembershipChange::Split(SplitRequest::new(wanted.unsigned_abs(), dry_run)))
}

/// A count that no split reaches or has passed. This problem blocks nothing else.
pub(crate) fn problem(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    let (wanted, count) = (cluster.spec.shards.count?, reached(cluster, observed)?);
    (!doubles_to(wanted, count) && !can_split(count, wanted)).then(|| {
        let message = format!(
            "The cluster keeps its {count} shards, because no split leads to {wanted}. Remove spec.shards.count, or set it to {count} times a power of two, up to {MAX_SPLIT_SHARDS}."
        );
        Finding::new("InvalidShardCount", message)
    })
}

/// The condition `TooFewShards`, or `None` if no node has ever answered.
pub(crate) fn too_few(cluster: &Cluster, observed: &Observed) -> Option<Verdict> {
    let (count, pods) = (current(cluster, observed)?, cluster.replicas());
    let advised = advised_shards(count.unsigned_abs(), pods);
    let finding = match advised {
        Some(advised) => Finding::new(
            "FewerShardsThanPods",
            format!(
                "The cluster has {count} shards for {pods} pods, so some pods lead none. It needs a spec.shards.count of at least {advised}."
            ),
        ),
        None => Finding::new("EnoughShards", "Every pod can lead a shard."),
    };
    Some((Some(advised.is_some()), finding))
}
