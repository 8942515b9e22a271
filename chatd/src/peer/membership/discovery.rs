//! Peer discovery: resolves names, asks which node is at an address, and records why one is
//! unreachable.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use chat_net::dns::Resolver;
use futures_util::{StreamExt as _, future::join_all, stream};
use hyper::Method;
use serde::{Deserialize, Serialize};

use super::cluster_config::Member;
use crate::base::private_dir::PrivateDir;
use crate::peer::transport::certificate::Certificates;
use crate::peer::transport::http_client::{Answered, QUERY_TIMEOUT, call_peer};

/// How long the first lookup of a name is awaited. One dead name server costs 5 s.
const RESOLVE: Duration = Duration::from_secs(7);
/// The file with the last known addresses, for a node that restarts while DNS is down.
const ADDRESSES_FILE: &str = "ADDRESSES";
const ADDRESSES_FILE_BYTES: u64 = 1024 * 1024;
/// The maximum number of addresses that are queried concurrently.
const ASKED_AT_ONCE: usize = 32;
/// The maximum number of remembered peer addresses. Beyond it the set is cleared and learnt again.
const MOST_KNOWN: usize = 4_096;
/// How long an announced address is used. A member repeats it until the topology has it.
const ANNOUNCEMENT_LIFETIME: Duration = Duration::from_secs(30);

/// The parameters with which a cluster is bootstrapped. They must be identical on all of its nodes.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct BootstrapParameters {
    /// The name of the cluster.
    pub name: String,
    /// The number of shards, not counting the system shard.
    pub shards: u16,
    /// The number of replicas of each shard.
    pub copies: u16,
}

/// A node's description of itself, as `GET /node` on the peer port returns it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct NodeInfo {
    /// The node ID, in hexadecimal.
    pub node: String,
    /// The first DNS name in the node's certificate.
    pub name: String,
    /// The address that the node advertises to peers.
    pub address: String,
    /// The address for clients.
    pub client_address: Option<String>,
    /// The address of the admin port.
    pub admin_address: Option<String>,
    /// The node's failure domain.
    pub zone: Option<String>,
    /// The version of chatd.
    pub version: String,
    /// The highest feature level that the node's binary supports.
    #[serde(default)]
    pub supported_level: u32,
    /// The ID of the cluster that the node belongs to.
    pub cluster: Option<String>,
    /// The ID of the cluster whose bootstrap the node is coordinating.
    pub founds: Option<String>,
    /// The backup that the node's settings name for a restore, and its location.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restores: Option<String>,
    /// The shards that the node's restore has found corrupt, once it has downloaded the others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_shards: Option<BTreeSet<u16>>,
    /// Whether a peer has rejected the node's data directory as stale.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fenced: bool,
    /// The machine on which the node runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The parameters with which the node would bootstrap a cluster.
    pub wishes: BootstrapParameters,
}

impl NodeInfo {
    /// The node as a member of a cluster.
    pub(in crate::peer) fn member(&self) -> Member {
        Member {
            node: self.node.clone(),
            address: self.address.clone(),
            certificate: None,
            name: Some(self.name.clone()),
            zone: self.zone.clone(),
            client_address: self.client_address.clone(),
            admin_address: self.admin_address.clone(),
            version: Some(self.version.clone()),
        }
    }
}

/// Resolves the names of peers, and remembers why one is unreachable.
pub struct Discovery {
    certificates: Arc<Certificates>,
    /// The names in `cluster.join`.
    join: Vec<String>,
    resolver: Resolver,
    /// The content of the file ADDRESSES.
    saved: Mutex<BTreeMap<String, Vec<SocketAddr>>>,
    known: Mutex<HashSet<IpAddr>>,
    /// The last connection error for each address.
    troubles: Mutex<BTreeMap<String, String>>,
    /// The new addresses that members have announced, and when, by node ID.
    announced: Mutex<BTreeMap<String, (String, Instant)>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Every update leaves the data consistent, so a poisoned lock is harmless.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Discovery {
    /// Discovers nodes under the names in `join`.
    #[must_use]
    pub fn new(certificates: Arc<Certificates>, join: Vec<String>, folder: &PrivateDir) -> Self {
        // The file is only a cache, so a missing or corrupt one counts as empty.
        let bytes = folder
            .read(ADDRESSES_FILE, ADDRESSES_FILE_BYTES)
            .ok()
            .flatten();
        let saved: BTreeMap<_, _> = bytes
            .and_then(|bytes| serde_json::from_slice(&bytes).ok())
            .unwrap_or_default();
        let resolver = Resolver::default();
        resolver.restore(saved.clone());
        Self {
            certificates,
            join,
            resolver,
            saved: Mutex::new(saved),
            known: Mutex::default(),
            troubles: Mutex::default(),
            announced: Mutex::default(),
        }
    }

    /// The names in `cluster.join`.
    pub(in crate::peer) fn join(&self) -> &[String] {
        &self.join
    }

    /// Writes the last known addresses if they have changed.
    pub(in crate::peer) fn save_addresses(&self, folder: &PrivateDir) {
        let mut saved = lock(&self.saved);
        let mut known = self.resolver.known();
        // Name servers rotate their answers.
        known
            .values_mut()
            .for_each(|addresses| addresses.sort_unstable());
        if known == *saved {
            return;
        }
        let json = serde_json::to_vec(&known).expect("the keys are strings");
        match folder.replace(ADDRESSES_FILE, &json) {
            Ok(()) => *saved = known,
            Err(error) => tracing::warn!(%error, "the addresses of peers were not saved"),
        }
    }

    /// The addresses of a name, or its last known ones while DNS is slow or down.
    pub(in crate::peer) async fn resolve(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let found = self.resolver.resolve(name, RESOLVE).await?;
        let mut known = lock(&self.known);
        if known.len() > MOST_KNOWN {
            known.clear();
        }
        known.extend(found.iter().map(|address| address.ip().to_canonical()));
        Ok(found)
    }

    /// Why the lookup of a name fails, if it does.
    pub(crate) async fn lookup_failure(&self, name: &str) -> Option<String> {
        self.resolver.failure(name).await
    }

    /// The addresses at which a member is dialled: those of its announced name, or of its registered one.
    pub(in crate::peer) async fn locate(&self, member: &Member) -> io::Result<Vec<SocketAddr>> {
        let announced = lock(&self.announced).get(&member.node).cloned();
        match announced.filter(|(_, at)| at.elapsed() < ANNOUNCEMENT_LIFETIME) {
            Some((name, _)) => self.resolve(&name).await,
            None => self.resolve(&member.address).await,
        }
    }

    /// Records or forgets the address that a member has announced.
    pub(in crate::peer) fn set_announced(&self, member: &Member, address: Option<String>) {
        let mut announced = lock(&self.announced);
        match address {
            Some(address) => announced.insert(member.node.clone(), (address, Instant::now())),
            None => announced.remove(&member.node),
        };
    }

    /// The nodes that answer at the addresses of a name. Unlike [`Self::at`], it records no error.
    pub(crate) async fn probe(&self, name: &str) -> Vec<NodeInfo> {
        let addresses = stream::iter(self.resolve(name).await.unwrap_or_default());
        let looks = addresses.map(|address| async move { self.look(address).await.ok() });
        let looks = looks.buffer_unordered(ASKED_AT_ONCE);
        looks.filter_map(std::future::ready).collect().await
    }

    /// Whether the name of a peer has resolved to this address.
    pub(in crate::peer) fn is_known(&self, address: IpAddr) -> bool {
        lock(&self.known).contains(&address.to_canonical())
    }

    /// Records the result of a connection attempt. An error is logged only when it changes.
    pub(in crate::peer) fn tried(&self, place: &str, trouble: Option<String>) {
        let mut troubles = lock(&self.troubles);
        let Some(trouble) = trouble else {
            troubles.remove(place);
            return;
        };
        if troubles.get(place) != Some(&trouble) {
            tracing::warn!(address = place, trouble, "a peer is unreachable");
            troubles.insert(place.to_owned(), trouble);
        }
    }

    /// Every unreachable address, with its error.
    pub fn troubles(&self) -> BTreeMap<String, String> {
        lock(&self.troubles).clone()
    }

    /// The error of the last attempt to reach an address, if it failed.
    pub fn trouble(&self, place: &str) -> Option<String> {
        lock(&self.troubles).get(place).cloned()
    }

    /// The nodes that answer under the names in `cluster.join`, by node ID, each with its address.
    pub(in crate::peer) async fn seen(&self) -> BTreeMap<String, (SocketAddr, NodeInfo)> {
        let looks = self.join.iter().map(|name| self.at(name));
        let found = join_all(looks).await.into_iter().flatten();
        found
            .map(|(at, node_info)| (node_info.node.clone(), (at, node_info)))
            .collect()
    }

    /// The nodes that answer at the addresses of a name.
    pub(in crate::peer) async fn at(&self, name: &str) -> Vec<(SocketAddr, NodeInfo)> {
        let addresses = match self.resolve(name).await {
            Ok(addresses) => addresses,
            Err(error) => {
                self.tried(name, Some(error.to_string()));
                return Vec::new();
            }
        };
        let looks = stream::iter(addresses).map(|address| async move {
            let looked = self.look(address).await;
            let trouble = looked.as_ref().err().map(ToString::to_string);
            self.tried(&address.to_string(), trouble);
            Some((address, looked.ok()?))
        });
        let looks = looks.buffer_unordered(ASKED_AT_ONCE);
        looks.filter_map(std::future::ready).collect().await
    }

    /// Asks which node is at an address.
    pub(in crate::peer) async fn look(&self, address: SocketAddr) -> io::Result<NodeInfo> {
        let tls = self.certificates.current();
        let answered = call_peer(
            &tls,
            address,
            Method::GET,
            "/node",
            Vec::new(),
            QUERY_TIMEOUT,
        )
        .await;
        let Answered { by, body, .. } = answered?;
        let node_info: NodeInfo = serde_json::from_slice(&body)?;
        // The name comes from the verified certificate, not from the response.
        Ok(NodeInfo {
            name: by.name,
            ..node_info
        })
    }
}
