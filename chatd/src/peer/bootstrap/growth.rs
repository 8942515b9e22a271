//! Turns a standalone node into a cluster of one member, to which further nodes can be added. Writing
//! the file CLUSTER is the only change, so an interrupted start repeats the work.

use std::{io::ErrorKind, net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, anyhow, bail};
use chat_node::{
    startup::{self, Hooks},
    topology::standalone,
};
use chatd_core::level::Level;
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use super::{cluster_config::ClusterConfig, membership::Membership};
use crate::clock;

/// How long the node's own name may take to resolve. On Kubernetes it appears after the pod starts.
const ADVERTISE_TIMEOUT: Duration = Duration::from_secs(20);
/// How often an address in `cluster.join` is asked before its silence refuses the start.
const PEER_ATTEMPTS: u32 = 3;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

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
        let discovery = self.discovery();
        let checks = discovery.join().iter().map(|name| async move {
            // The nodes that will be added may have no address yet.
            let addresses = discovery.resolve(name).await.unwrap_or_default();
            try_join_all(addresses.into_iter().map(|it| self.check_peer(it, cluster))).await
        });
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

    /// Fails unless the address has no node, or one that belongs to no other cluster.
    async fn check_peer(&self, address: SocketAddr, cluster: &str) -> Result<()> {
        use ErrorKind::{AddrNotAvailable, ConnectionRefused, HostUnreachable, NetworkUnreachable};
        let mut attempts = 0;
        let other = loop {
            attempts += 1;
            match self.discovery().look(address).await {
                Ok(other) => break other,
                Err(error)
                    if matches!(
                        error.kind(),
                        AddrNotAvailable | ConnectionRefused | HostUnreachable | NetworkUnreachable
                    ) =>
                {
                    return Ok(());
                }
                Err(error) if attempts == PEER_ATTEMPTS => bail!(
                    "`cluster.join` names {address}, which may belong to another cluster and cannot be asked \
                     ({error}): start again when it answers, or remove it from that setting"
                ),
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        };
        if let Some(theirs) = other.cluster.filter(|theirs| theirs != cluster) {
            bail!(
                "`cluster.join` names cluster {theirs} at {}, and data cannot be merged: remove \
                 that setting, or start with an empty directory",
                other.address
            );
        }
        Ok(())
    }
}
