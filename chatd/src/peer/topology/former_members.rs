//! Tells the former members of a recovered cluster that they were removed.
//!
//! Two of them have a quorum by their own topology. They learn of their removal when they dial the
//! survivor, but it may have another address by now, so it also looks for them.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use chat_proto::ids::NodeId;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::runtime::recovery::is_recovered;
use futures_util::StreamExt as _;
use hyper::Method;
use tokio::{
    net::lookup_host,
    time::{sleep, timeout},
};

use super::fetch;
use super::sync::TopologySync;
use crate::peer::membership::Membership;
use crate::peer::membership::cluster_config::ClusterConfig;
use crate::peer::membership::discovery::NodeInfo;
use crate::peer::transport::certificate::Certificates;
use crate::peer::transport::http_client::{QUERY_TIMEOUT, call_peer};

const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// Whether the node with this ID runs at an address. A forced recovery asks that before it removes the node.
pub(crate) async fn is_running(certificates: &Certificates, address: &str, node: u64) -> bool {
    let tls = certificates.current();
    let resolved = timeout(QUERY_TIMEOUT, lookup_host(address)).await;
    for place in resolved.into_iter().flatten().flatten() {
        let asked = call_peer(&tls, place, Method::GET, "/node", Vec::new(), QUERY_TIMEOUT);
        let body = asked.await.map(|it| it.body).unwrap_or_default();
        if serde_json::from_slice(&body).is_ok_and(|it: NodeInfo| it.node == format!("{node:016x}"))
        {
            return true;
        }
    }
    false
}

/// Searches the bootstrap addresses and `cluster.join`, unless another node leads shard 0.
pub(crate) async fn fence(sync: Arc<TopologySync>) {
    let membership = sync.membership();
    while let Some(record) = membership
        .record()
        .filter(|it| is_recovered(&it.topology()))
    {
        if sync.shards().peers().leader_elsewhere(SYSTEM).is_none() {
            let names = record.nodes.iter().map(|it| it.address.clone()).collect();
            let told = fetch::at_each(membership, names, |place| tell(membership, &record, place));
            told.count().await;
        }
        sleep(SEARCH_INTERVAL).await;
    }
}

async fn tell(membership: &Membership, record: &ClusterConfig, place: SocketAddr) -> Option<()> {
    let there = membership.discovery().look(place).await.ok()?;
    let node = NodeId(u64::from_str_radix(&there.node, 16).ok()?);
    if !record.is_removed(node) {
        return None;
    }
    let body = serde_json::to_vec(record).expect("names and numbers");
    let told = membership.tell(place, Method::PUT, "/removal", body, QUERY_TIMEOUT);
    told.await.ok().map(drop)
}

/// Adopts the topology of a member that has found this node, if it is newer.
pub(in crate::peer) async fn hear(sync: &TopologySync, theirs: &ClusterConfig) {
    let own = sync.membership().record();
    if own.is_some_and(|own| own.is_same_cluster(theirs)) {
        sync.adopt(theirs.topology()).await;
    }
}
