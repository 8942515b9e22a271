//! Turns a standalone node into a cluster of one member, to which further nodes can be added. Writing
//! the file CLUSTER is the only change, so an interrupted start repeats the work.

use std::{
    io::{self, ErrorKind},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, bail};
use chat_node::{
    startup::{self, Hooks},
    topology::standalone,
};
use chatd_core::base::level::Level;
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use crate::base::clock;
use crate::peer::membership::Membership;
use crate::peer::membership::cluster_config::ClusterConfig;
use crate::peer::membership::discovery::NodeInfo;

/// How long the node's own name may take to resolve. On Kubernetes it appears after the pod starts.
const ADVERTISE_TIMEOUT: Duration = Duration::from_secs(20);
/// How often an address in `cluster.join` is asked before its silence refuses the start.
const PEER_ATTEMPTS: u32 = 3;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How glibc, musl and macOS say that a name has no address. The standard library passes on only the text.
const UNKNOWN_NAME: [&str; 4] = [
    "not known",
    "No address associated",
    "does not resolve",
    "no usable address",
];

impl Membership {
    /// Makes this node the only member of a new cluster that holds its data. The peer listener must be
    /// open.
    ///
    /// # Errors
    /// If `cluster.join` may name another cluster, `peer.advertise` is wrong, or a shard cannot be read.
    pub async fn grow(&self, config: startup::Config) -> Result<()> {
        let cluster = self.own.cluster.as_deref();
        let cluster = cluster.context("the new cluster has no ID")?;
        // New members dial this address, so a wrong one must not be stored.
        let deadline = Instant::now() + ADVERTISE_TIMEOUT;
        while let Err(refused) = self.verify_address(&self.own).await {
            if Instant::now() >= deadline {
                bail!("{}", refused.text);
            }
            sleep(RETRY_INTERVAL).await;
        }
        let checks = self
            .discovery()
            .join()
            .iter()
            .map(|name| self.check_name(name, cluster));
        try_join_all(checks).await?;
        let member = self.own.member();
        let own = member.registered(self.node());
        let read = tokio::task::spawn_blocking(move || {
            let node = startup::open(&config, clock::now(), Hooks::NONE)?;
            standalone::topology(&node, own).map_err(|why| anyhow!(why))
        });
        let topology = read.await??;
        let (name, shards) = (self.own.wishes.name.clone(), topology.shards.len() - 1);
        let mut record = ClusterConfig::new(name, shards.try_into()?, vec![member], Vec::new());
        record.doublings = topology.doublings.try_into().ok();
        record.cluster = u64::from_str_radix(cluster, 16)?;
        // The data directory keeps its own level.
        let record = record.at_level(Level::INITIAL);
        let taken = self.take(record.with_topology(Arc::new(topology)));
        taken.map_err(|refused| anyhow!(refused.text))
    }

    /// Fails unless a name has no nodes, or only ones that belong to no other cluster.
    async fn check_name(&self, name: &str, cluster: &str) -> Result<()> {
        let mut attempts = 0;
        let nodes = loop {
            attempts += 1;
            match self.nodes_at(name).await {
                Ok(nodes) => break nodes,
                Err(error) if attempts == PEER_ATTEMPTS => bail!(
                    "`cluster.join` names {name}, which may belong to another cluster and cannot be asked \
                     ({error}): start again when it answers, or remove it from that setting"
                ),
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        };
        for other in nodes {
            if let Some(theirs) = other.cluster.filter(|theirs| theirs != cluster) {
                bail!(
                    "`cluster.join` names cluster {theirs} at {}, and data cannot be merged: remove \
                     that setting, or keep this directory and join with a new one",
                    other.address
                );
            }
        }
        Ok(())
    }

    /// The nodes at a name. Only a definite answer counts as the absence of one.
    async fn nodes_at(&self, name: &str) -> io::Result<Vec<NodeInfo>> {
        let addresses = match self.discovery().resolve(name).await {
            // The nodes that will be added may have no address yet.
            Err(error) if UNKNOWN_NAME.iter().any(|it| error.to_string().contains(it)) => {
                Vec::new()
            }
            found => found?,
        };
        let has_ipv4 = addresses.iter().any(SocketAddr::is_ipv4);
        let looks = addresses.into_iter().map(|address| async move {
            self.discovery()
                .look(address)
                .await
                .map(Some)
                .or_else(|error| match error.kind() {
                    ErrorKind::ConnectionRefused => Ok(None),
                    // A host without IPv6 asks the name's other addresses.
                    ErrorKind::AddrNotAvailable | ErrorKind::NetworkUnreachable
                        if address.is_ipv6() && has_ipv4 =>
                    {
                        Ok(None)
                    }
                    _ => Err(error),
                })
        });
        Ok(try_join_all(looks).await?.into_iter().flatten().collect())
    }
}
