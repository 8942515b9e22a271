//! The copies of a shard on all nodes that have one: what each has in segments, for whoever compares them.

use std::time::Duration;

use chat_wire::ids::{NodeId, ShardId};
use futures_util::future::join_all;
use serde::Serialize;
use tokio::time::timeout;

use super::{
    membership::Membership,
    survey::{get, why_unlinked},
};
use crate::shards::{InSegments, Shards};

/// For a node with all addresses that its name has.
const WITHIN: Duration = Duration::from_secs(5);

/// A copy of a shard.
#[derive(Debug, Serialize)]
pub(crate) struct ShardCopy {
    /// The node that has it, in hexadecimal.
    pub node: String,
    /// Where that one listens for the others.
    pub address: String,
    /// Why it is not known what the copy has.
    pub trouble: Option<String>,
    /// What it has.
    #[serde(flatten)]
    pub held: Option<InSegments>,
}

/// Asks all nodes on which the shard was placed, at once. Empty if this node is alone.
pub(crate) async fn copies(
    membership: &Membership,
    shards: &Shards,
    shard: ShardId,
) -> Vec<ShardCopy> {
    let Some(record) = membership.record() else {
        return Vec::new();
    };
    let placed = record.placed(shard.0);
    let linked = &shards.peers().linked();
    let members = placed.iter().filter_map(|replica| {
        let node = NodeId(replica.node);
        Some((node, record.member(node)?))
    });
    let asked = members.map(|(node, member)| async move {
        let held = if node == membership.node() {
            here(shards, shard).await
        } else if linked.contains(&node) {
            let path = format!("/shards/{}/segments", shard.0);
            let told = timeout(WITHIN, get(membership, member, &path)).await;
            told.unwrap_or_else(|late| Err(late.to_string()))
        } else {
            Err(why_unlinked(membership, member).await)
        };
        ShardCopy {
            node: member.node.clone(),
            address: member.address.clone(),
            trouble: held.as_ref().err().cloned(),
            held: held.ok(),
        }
    });
    join_all(asked).await
}

/// The copy of this node.
///
/// # Errors
/// Why it is not known what it has.
pub(super) async fn here(shards: &Shards, shard: ShardId) -> Result<InSegments, String> {
    let shards = shards.clone();
    let asked = tokio::task::spawn_blocking(move || shards.in_segments(shard)).await;
    asked.unwrap_or_else(|error| Err(error.to_string()))
}
