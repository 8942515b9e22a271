//! Collects the segment digests of every replica of a shard, so that replicas can be compared.

use std::time::Duration;

use chat_admin::{ReplicaSegments, SegmentList};
use chat_proto::ids::{NodeId, ShardId};
use futures_util::future::join_all;
use tokio::time::timeout;

use super::fan_out::{get, why_unlinked};
use crate::peer::membership::Membership;
use crate::shards::Shards;

/// The timeout for one node, across all addresses that its name resolves to.
const WITHIN: Duration = Duration::from_secs(5);

/// Queries all nodes with a voting replica of the shard concurrently. The result is empty on a standalone
/// node.
pub(crate) async fn copies(
    membership: &Membership,
    shards: &Shards,
    shard: ShardId,
) -> Vec<ReplicaSegments> {
    let topology = membership.topology();
    let placed = topology.shard(shard.0).into_iter();
    let linked = &shards.peers().linked();
    let members = placed.flat_map(|it| &it.reported.voters);
    let members = members.filter_map(|replica| {
        let node = NodeId(replica.node);
        Some((node, membership.member(node)?))
    });
    let asked = members.map(|(node, member)| async move {
        let member = &member;
        let held = if node == membership.node() {
            here(shards, shard).await
        } else if linked.contains(&node) {
            let path = format!("/shards/{}/segments", shard.0);
            let told = timeout(WITHIN, get(membership, member, &path)).await;
            told.unwrap_or_else(|late| Err(late.to_string()))
        } else {
            Err(why_unlinked(membership, member).await)
        };
        ReplicaSegments {
            node: member.node.clone(),
            address: member.address.clone(),
            trouble: held.as_ref().err().cloned(),
            held: held.ok(),
        }
    });
    join_all(asked).await
}

/// The segments of this node's replica.
pub(in crate::peer) async fn here(shards: &Shards, shard: ShardId) -> Result<SegmentList, String> {
    let shards = shards.clone();
    let asked = tokio::task::spawn_blocking(move || shards.in_segments(shard)).await;
    asked.unwrap_or_else(|error| Err(error.to_string()))
}
