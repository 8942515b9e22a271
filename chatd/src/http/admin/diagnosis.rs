//! Derives the causes of a cluster's faults, and their remedies, from what its nodes report.
//! `docs/operations/troubleshooting.md` describes each state.

mod quorum;

use std::time::Duration;

use chat_admin::{Cause, Finding};
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::peer::membership::cluster_config::Member;
use crate::peer::{Membership, PeerStatuses};
use crate::shards::Summary;

/// How long a member without a link may take to say what it is.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// A node with a larger clock skew gives up its leaderships.
const MAX_SKEW_MS: u64 = 500;

const CHECK_NETWORK: &str = "act on that reason, or repair the network and DNS between the two nodes in \
    both directions; they then catch up by themselves";

/// The findings, most fundamental first. `statuses` includes this node's own.
pub(super) async fn diagnose(
    membership: Option<&Membership>,
    statuses: &PeerStatuses,
) -> Vec<Finding> {
    let Some(membership) = membership else {
        let own = statuses
            .iter()
            .filter_map(|(node, it)| Some((node, it.as_ref().ok()?)));
        let findings = own.flat_map(|(node, summary)| local(node, "this node", summary, false));
        return findings.collect();
    };
    let own = membership.node_info();
    if own.fenced {
        // A fenced node has no links, so it can say nothing about the others.
        return vec![fenced(&own.node, &own.address)];
    }
    let members = membership.members();
    let topology = membership.topology();
    let members: Vec<_> = members.into_iter().map(|(_, member)| member).collect();
    let silent = members.iter().filter_map(|member| {
        let trouble = statuses.get(&member.node)?.as_ref().err()?;
        Some(unlinked(membership, member, trouble))
    });
    let (silent, unresolved) = tokio::join!(join_all(silent), unresolved(membership, &members));
    let mut findings = Vec::from_iter(quorum::lost(&topology, statuses));
    findings.extend(silent.into_iter().chain(unresolved));
    let summary = |member: &Member| statuses.get(&member.node)?.as_ref().ok();
    for (member, reported) in members.iter().filter_map(|it| Some((it, summary(it)?))) {
        findings.extend(local(
            &member.node,
            &member.address,
            reported,
            topology.replication > 1,
        ));
        // One missing link for each node bounds the list.
        let mut running = members.iter().filter(|other| summary(other).is_some());
        if let Some(other) = running.find(|other| reported.unlinked.contains_key(&other.node)) {
            let why = reported.unlinked[&other.node].as_deref();
            let why = why.unwrap_or("that node does not connect");
            let found = format!("{} has no link to {}: {why}", member.address, other.address);
            findings.push(finding(Cause::NoLink, &member.node, found, CHECK_NETWORK));
        }
    }
    findings.extend(quorum::concentrated(&topology, statuses));
    findings.extend(super::split::finding(&topology));
    findings
}

fn finding(cause: Cause, node: &str, found: String, advice: impl Into<String>) -> Finding {
    Finding::new(cause, Some(node.to_owned()), found, advice.into())
}

fn fenced(node: &str, address: &str) -> Finding {
    let found = format!("{address} is fenced, because its data directory is stale");
    let advice = format!(
        "stop that node, and put back its latest data directory. Otherwise, if the other nodes have \
         a quorum, move the directory aside, start the node, and run `chatctl cluster replace {node}` \
         against another member. Keep the directory until the cluster is healthy"
    );
    finding(Cause::Fenced, node, found, advice)
}

/// Reports the members whose names this node cannot look up, which their last known addresses can hide.
async fn unresolved(membership: &Membership, members: &[Member]) -> Option<Finding> {
    let lookups = members.iter().map(|member| async move {
        let why = membership.discovery().lookup_failure(&member.address).await;
        Some((member, why?))
    });
    let failed: Vec<_> = join_all(lookups).await.into_iter().flatten().collect();
    let (first, why) = failed.first()?;
    let found = format!(
        "this node cannot look up the names of {} of {} members, such as {}: {why}",
        failed.len(),
        members.len(),
        first.address
    );
    let advice = "repair the DNS records, or the resolver of this node's machine. Until then the node \
        uses the last known addresses, and cannot find a member that has moved";
    Some(finding(Cause::LookupFailed, &first.node, found, advice))
}

/// Asks what runs at the address of a member that has reported no status.
async fn unlinked(membership: &Membership, member: &Member, trouble: &str) -> Finding {
    let Member { node, address, .. } = member;
    let there = timeout(PROBE_TIMEOUT, membership.discovery().probe(address)).await;
    let there = there.unwrap_or_default();
    match there.iter().find(|it| it.node == *node) {
        Some(it) if it.fenced => fenced(node, address),
        Some(_) => {
            let found = format!("{address} runs, but does not answer this node: {trouble}");
            finding(Cause::NoLink, node, found, CHECK_NETWORK)
        }
        None if there.iter().any(|it| it.cluster.is_none()) => {
            let found =
                format!("{address} has lost its data: it runs with an empty data directory");
            let advice = format!(
                "mount its original volume and restart it. If the data is gone, run `chatctl \
                 cluster replace {node}`. Do not bootstrap again"
            );
            finding(Cause::LostData, node, found, advice)
        }
        None => {
            let found = format!("{address} is down or unreachable: {trouble}");
            let advice = format!(
                "start that node, or repair the network or DNS. If its disk is lost and the other \
                 nodes have a quorum, start an empty node there and run `chatctl cluster replace {node}`"
            );
            finding(Cause::NodeDown, node, found, advice)
        }
    }
}

/// The faults that a node reports about itself.
fn local(node: &str, name: &str, summary: &Summary, is_replicated: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut add = |cause, found: String, advice: &str| {
        findings.push(finding(cause, node, format!("{name}: {found}"), advice));
    };
    if let Some(change) = &summary.address_change {
        let advice = "its log says why the change waits. All members must reach the new address, and \
            the upgrade must be finalized. To undo the change, restart the node with the old address";
        add(Cause::AddressChanged, change.clone(), advice);
    }
    if summary.disk_full {
        let advice = "grow the volume or delete other files from it, but none from the data \
            directory or the folders of media and backups; writes resume at `log.resume_free_bytes`";
        add(Cause::DiskFull, "its disk is full".into(), advice);
    }
    if let Some(report) = &summary.corrupt_segment {
        let advice = if is_replicated {
            "leave the node running and bring back any node that is down: it fetches the segment \
             from another replica. Check its disk afterwards"
        } else {
            "restore the file from a disk snapshot, restore a backup, or accept the loss: see \
             \"Corrupt segment\" in docs/operations/troubleshooting.md"
        };
        add(Cause::CorruptSegment, report.clone(), advice);
    } else if let Some(down) = &summary.down {
        let corrupt = if is_replicated {
            "leave the node running and bring back any node that is down: a quorum of the other \
             replicas rebuilds it in a finalized cluster"
        } else {
            "restore a backup, or stop the node, copy its directory and run `chatctl inspect DIR \
             --accept-loss SHARD --yes`"
        };
        let corrupt = corrupt.replace("SHARD", &down.shard.to_string());
        let advice = format!(
            "if it is corrupt, {corrupt}. If it has panicked, start another version, or delete the \
             file PANIC and restart the node"
        );
        let found = format!("shard {} is down: {}", down.shard, down.reason);
        add(Cause::ReplicaDown, found, &advice);
    }
    if let Some(problem) = &summary.missing_memory {
        let advice = "raise the node's memory limit; its data is intact";
        add(Cause::MemoryShort, problem.clone(), advice);
    }
    for source in &summary.throttled {
        let found = format!(
            "{source} offers more than the cluster delivers or its app's rate limit allows, and is throttled"
        );
        let advice = "nothing is lost, and other conversations go on. Slow that source down, use a channel for a \
            large audience, raise limits.app_sends_per_second for a backend, or add CPU: see \"Backpressure\" in docs/operations/rate-limits.md";
        add(Cause::Throttled, found, advice);
    }
    let skew_ms = summary.clock_ahead_ms.unsigned_abs();
    if skew_ms > MAX_SKEW_MS {
        let found = format!("{skew_ms} ms of clock skew from the other nodes");
        add(
            Cause::ClockSkew,
            found,
            "synchronize the clocks of all nodes with NTP",
        );
    }
    findings
}
