//! Finds shards that have lost their quorum, or that would lose it with one zone or host.

use std::collections::{BTreeMap, BTreeSet};

use chat_admin::{Cause, Finding};
use chatd_core::replication::topology::placement::PlacedReplica;
use chatd_core::replication::topology::{Member, ShardPlacement, Topology};

use crate::http::admin::placement::id;
use crate::peer::PeerStatuses;

/// A shard with fewer voters tolerates no failure, wherever they are.
const MIN_VOTERS: usize = 3;

pub(super) fn lost(topology: &Topology, statuses: &PeerStatuses) -> Option<Finding> {
    let answers = |it: &&PlacedReplica| statuses.get(&id(it.node)).is_some_and(Result::is_ok);
    let is_lost = |shard: &&ShardPlacement| {
        let voters = &shard.reported.voters;
        2 * voters.iter().filter(answers).count() <= voters.len()
    };
    let lost = topology.shards.iter().filter(is_lost).count();
    let all = topology.shards.len();
    let found =
        format!("{lost} of {all} shards have no quorum among the nodes that answer this one");
    let advice = "ask a second node, because this one may be isolated. Bring back nodes with their data \
        directories, and empty or replace none until then. If a majority of the disks is lost for good, \
        run `chatd --force-new-cluster` on a stopped survivor, or restore a backup: see \
        docs/operations/membership.md";
    (lost > 0).then(|| Finding::new(Cause::LostQuorum, None, found, advice.into()))
}

pub(super) fn concentrated(topology: &Topology, statuses: &PeerStatuses) -> Vec<Finding> {
    let all = topology.shards.len();
    let finding = |cause, (kind, name): (&str, &str), shards: usize, advice: &str| {
        let found = format!(
            "{kind} {name} holds a quorum of {shards} of {all} shards, which stop if that {kind} fails"
        );
        Finding::new(cause, None, found, advice.into())
    };
    let staying = topology.members.iter().filter(|it| !it.leaving);
    let zones: BTreeSet<_> = staying.map(Member::zone).collect();
    let advice = if zones.len() >= MIN_VOTERS {
        "run `chatctl cluster rebalance`"
    } else {
        "three zones are needed: start a node with another `peer.zone`, and run `chatctl cluster add` \
         with its address"
    };
    let by_zone = quorums(topology, |node| Some(topology.member(node)?.zone()));
    let by_zone = by_zone.into_iter();
    let by_zone = by_zone
        .map(|(zone, shards)| finding(Cause::QuorumInOneZone, ("zone", zone), shards, advice));
    let advice = "move one of its nodes to another host with its data directory, or add a node on another \
        host and decommission one of these. On Kubernetes, see the conditions of the ChatCluster";
    let by_host = quorums(topology, |node| {
        statuses.get(&id(node))?.as_ref().ok()?.host.as_deref()
    });
    let by_host = by_host.into_iter();
    let by_host = by_host
        .map(|(host, shards)| finding(Cause::QuorumOnOneHost, ("host", host), shards, advice));
    by_zone.chain(by_host).collect()
}

/// For each failure domain, the number of shards of which it holds a quorum.
fn quorums<'a>(
    topology: &Topology,
    domain: impl Fn(u64) -> Option<&'a str>,
) -> BTreeMap<&'a str, usize> {
    let mut shards = BTreeMap::new();
    let placed = topology.shards.iter().map(|it| &it.reported.voters);
    for voters in placed.filter(|voters| voters.len() >= MIN_VOTERS) {
        let domains: Vec<_> = voters.iter().filter_map(|it| domain(it.node)).collect();
        let count = |name: &str| domains.iter().filter(|it| **it == name).count();
        if let Some(name) = domains
            .iter()
            .find(|it| !it.is_empty() && 2 * count(it) > voters.len())
        {
            *shards.entry(*name).or_default() += 1;
        }
    }
    shards
}
