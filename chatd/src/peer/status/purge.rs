//! Asks every member of the cluster to finish a purge round.

use std::time::Duration;

use futures_util::future::join_all;
use hyper::Method;
use tokio::time::timeout;

use super::fan_out::request;
use crate::peer::membership::Membership;
use crate::shards::Shards;

/// The timeout for one node, across all addresses that its name resolves to.
const WITHIN: Duration = Duration::from_secs(10);

/// Returns one sentence for each node that has not finished. A standalone node has no membership.
pub(crate) async fn purge_nodes(
    membership: Option<&Membership>,
    shards: &Shards,
    round: u64,
) -> Vec<String> {
    let mut asked = Vec::new();
    if let Some(membership) = membership {
        let others = membership.members().into_iter();
        for (_, member) in others.filter(|(node, _)| *node != membership.node()) {
            asked.push(async move {
                let path = format!("/purges/{round}");
                let told = request::<()>(membership, &member, Method::POST, &path, &[]);
                let told = timeout(WITHIN, told).await;
                let why = told.unwrap_or_else(|late| Err(late.to_string())).err()?;
                Some(format!("node {}: {why}", member.node))
            });
        }
    }
    let (own, others) = tokio::join!(here(shards, round), join_all(asked));
    let node = membership.map_or_else(String::new, |it| format!(" {:016x}", it.node().0));
    let own = own.err().map(|why| format!("node{node}: {why}"));
    own.into_iter()
        .chain(others.into_iter().flatten())
        .collect()
}

/// Advances the purge round on this node. An error says what is left to do.
pub(in crate::peer) async fn here(shards: &Shards, round: u64) -> Result<(), String> {
    let shards = shards.clone();
    let asked = tokio::task::spawn_blocking(move || shards.purge(round)).await;
    asked.unwrap_or_else(|error| Err(error.to_string()))
}
