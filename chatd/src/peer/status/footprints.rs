//! Collects the footprints of all replicas, for the dry run of a split.

use std::collections::BTreeMap;

use chatd_core::base::level::Feature;
use chatd_core::rpc::capacity::Footprint;
use futures_util::future::join_all;

use super::fan_out::get;
use crate::peer::membership::Membership;
use crate::shards::Shards;

/// The footprints by node ID and shard. Those of a node that does not answer are missing.
pub(crate) type Footprints = BTreeMap<String, BTreeMap<u16, Footprint>>;

/// The stored, unflushed and copied bytes of each replica, as a node sends them.
pub(in crate::peer) type Answer = BTreeMap<u16, [u64; 3]>;

pub(crate) async fn footprints(membership: &Membership, shards: &Shards) -> Footprints {
    let asked = membership
        .members()
        .into_iter()
        .map(|(node, member)| async move {
            let answer = if node == membership.node() {
                here(shards).await
            } else if shards.peers().level().has(Feature::SplitChecks) {
                get(membership, &member, "/footprints")
                    .await
                    .unwrap_or_default()
            } else {
                Answer::new()
            };
            let all =
                answer
                    .into_iter()
                    .map(|(shard, [stored_bytes, unflushed_bytes, copied_bytes])| {
                        (
                            shard,
                            Footprint {
                                stored_bytes,
                                unflushed_bytes,
                                copied_bytes,
                            },
                        )
                    });
            (member.node, all.collect())
        });
    join_all(asked).await.into_iter().collect()
}

/// The footprints of this node's replicas.
pub(in crate::peer) async fn here(shards: &Shards) -> Answer {
    let shards = shards.clone();
    let asked = tokio::task::spawn_blocking(move || shards.footprints()).await;
    let all = asked.ok().flatten().unwrap_or_default().into_iter();
    all.map(|(shard, it)| {
        (
            shard.0,
            [it.stored_bytes, it.unflushed_bytes, it.copied_bytes],
        )
    })
    .collect()
}
