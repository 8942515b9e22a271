//! Changes the peer address of a member that has started with another `peer.advertise`.
//!
//! The quorum that commits the address may need this very member. It therefore announces the address
//! first, and each peer that finds it there dials it there. Once the links are up, shard 0 commits it.

use std::{sync::Arc, time::Duration};

use chat_proto::ids::NodeId;
use chatd_core::base::level::Feature;
use chatd_core::replication::topology::change::TopologyChange;
use futures_util::StreamExt as _;
use hyper::{Method, StatusCode};
use tokio::time::sleep;

use super::fetch;
use super::handle::{ChangeError, TopologyHandle};
use super::sync::TopologySync;
use crate::peer::membership::discovery::NodeInfo;
use crate::peer::membership::{Membership, Refused, refused};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of an announcement. It covers the peer's own queries at the old and the new address.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps this node's address in the topology.
pub(crate) async fn register(sync: Arc<TopologySync>) {
    // The cached topology can lack the address that an earlier process of this node has stored.
    let mut topology = sync.membership().watch_topology();
    loop {
        store(&sync).await;
        if topology.changed().await.is_err() {
            return;
        }
    }
}

/// Returns once the topology has this node's address.
async fn store(sync: &Arc<TopologySync>) {
    let mut logged = None;
    while let Some(change) = sync.membership().address_change() {
        match attempt(sync).await {
            Ok(()) => tracing::info!("the cluster has stored this node's new peer address"),
            Err(reason) if logged.as_ref() == Some(&reason) => {}
            Err(reason) => {
                tracing::warn!(
                    change,
                    reason,
                    "this node's new peer address is not stored yet"
                );
                logged = Some(reason);
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
}

async fn attempt(sync: &Arc<TopologySync>) -> Result<(), String> {
    let membership = sync.membership();
    let own = membership.node_info();
    announce(membership, &own).await?;
    if !sync.shards().peers().level().has(Feature::AddressChange) {
        return Err("the upgrade is not finalized: run `chatctl cluster finalize`".into());
    }
    let change = TopologyChange {
        new_addresses: Some(Box::new(own.member().registered(membership.node()))),
        ..TopologyChange::default()
    };
    match TopologyHandle::new(Arc::clone(sync)).change(change).await {
        Ok(_) => Ok(()),
        Err(ChangeError::Refused(refusal)) => Err(refusal.to_string()),
        Err(ChangeError::Failed(_)) => Err("this node has no link to a leader of shard 0".into()),
    }
}

/// Announces the new address. Fails unless a member finds this node there, and none misses it there.
async fn announce(membership: &Membership, own: &NodeInfo) -> Result<(), String> {
    let members = membership.members().into_iter();
    let others = members.filter(|(node, _)| *node != membership.node());
    let names: std::collections::BTreeSet<_> = others.map(|(_, it)| it.address).collect();
    if names.is_empty() {
        return verify(membership, own).await.map_err(|it| it.text);
    }
    let body = &serde_json::to_vec(own).expect("names and numbers");
    let answers = fetch::at_each(membership, names, |place| async move {
        match membership
            .tell(
                place,
                Method::PUT,
                "/address",
                body.clone(),
                ANNOUNCE_TIMEOUT,
            )
            .await
        {
            Ok(_) => Some(Ok(())),
            Err(missed) if missed.status == StatusCode::BAD_REQUEST => Some(Err(missed.text)),
            Err(_) => None,
        }
    });
    let answers: Vec<_> = answers.collect().await;
    if answers.is_empty() {
        let text = "no other member takes the announcement: start or upgrade them, and list their \
                    current addresses in cluster.join";
        return Err(text.into());
    }
    answers.into_iter().collect()
}

/// Takes another member's announcement.
pub(in crate::peer) async fn hear(membership: &Membership, moved: NodeInfo) -> Result<(), Refused> {
    let node = u64::from_str_radix(&moved.node, 16).ok().map(NodeId);
    let member = node.filter(|node| *node != membership.node());
    let member = member.and_then(|node| membership.member(node));
    let member = member.filter(|_| moved.cluster == membership.node_info().cluster);
    let member = member.ok_or_else(|| {
        refused(
            StatusCode::CONFLICT,
            "that node is not a peer of this one".into(),
        )
    })?;
    let discovery = membership.discovery();
    let moved = NodeInfo {
        name: member.name.clone().unwrap_or_default(),
        ..moved
    };
    let (verified, at_old) =
        tokio::join!(verify(membership, &moved), discovery.probe(&member.address));
    // A process on a copy of the data directory must not draw the links away from the original.
    let has_left = at_old.iter().all(|it| it.node != member.node);
    discovery.set_announced(
        &member,
        (verified.is_ok() && has_left).then_some(moved.address),
    );
    verified
}

/// Checks that the node answers at its address, with its certificate.
async fn verify(membership: &Membership, node: &NodeInfo) -> Result<(), Refused> {
    let there = membership.discovery().probe(&node.address).await;
    if there
        .iter()
        .any(|it| it.node == node.node && it.name == node.name)
    {
        return Ok(());
    }
    let text = format!(
        "a member does not reach it at {}: correct peer.advertise, DNS or the firewall",
        node.address
    );
    Err(refused(StatusCode::BAD_REQUEST, text))
}
