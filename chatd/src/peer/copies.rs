//! The copies of a shard on all nodes that have one: what each has in segments, for whoever compares them.

use std::{io, time::Duration};

use chat_wire::ids::{NodeId, ShardId};
use futures_util::future::join_all;
use hyper::{Method, StatusCode};
use serde::Serialize;
use tokio::time::timeout;

use super::{
    ask::{LOOK, ask},
    membership::Membership,
    record::Member,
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
            let told = timeout(WITHIN, there(membership, member, shard)).await;
            told.unwrap_or_else(|late| Err(late.to_string()))
        } else {
            let trouble = membership.lookout().trouble(&member.address);
            Err(trouble.unwrap_or_else(|| "there is no link to it".into()))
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

async fn there(
    membership: &Membership,
    member: &Member,
    shard: ShardId,
) -> Result<InSegments, String> {
    let path = format!("/shards/{}/segments", shard.0);
    let text = |error: io::Error| error.to_string();
    let places = membership.lookout().resolve(&member.address).await;
    let mut trouble = "its name has no address".to_owned();
    for place in places.map_err(text)? {
        let tls = membership.certificates().current();
        let asked = ask(&tls, place, (Method::GET, path.as_str()), Vec::new(), LOOK).await;
        trouble = match asked {
            Ok(told) if !member.has_shown(&told.by) => "another node answers there".into(),
            Ok(told) if told.status == StatusCode::OK => {
                return serde_json::from_slice(&told.body).map_err(|error| error.to_string());
            }
            Ok(told) if told.status == StatusCode::NOT_FOUND => {
                "it is of a version that does not tell".into()
            }
            Ok(told) => String::from_utf8_lossy(&told.body).trim().to_owned(),
            Err(error) => error.to_string(),
        };
    }
    Err(trouble)
}
