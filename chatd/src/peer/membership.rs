//! This node's membership: its identity, its cluster and the current topology.
//!
//! A node with `cluster.join` and an empty data directory waits until a bootstrap (`coordinator`) or
//! an admission (`admission`) makes it a member. A member offers its configuration whenever it dials a
//! node that lacks it, so both complete without further state. A node joins one cluster in its lifetime.

pub(crate) mod cluster_config;
pub(super) mod discovery;
pub(super) mod encoding;
pub(super) mod reservation;

use std::{
    collections::BTreeMap,
    collections::BTreeSet,
    io,
    net::SocketAddr,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use axum::response::{IntoResponse, Response};
use chat_proto::ids::NodeId;
use chatd_core::replication::topology::Topology;
use hyper::{Method, StatusCode};
use tokio::sync::watch;

use self::cluster_config::{ClusterConfig, ClusterConfigError, Member};
use self::discovery::{Discovery, NodeInfo};
use self::reservation::Reservations;
use super::transport::certificate::Certificates;
use super::transport::http_client::{QUERY_TIMEOUT, call_peer};
use crate::base::private_dir::PrivateDir;
use crate::object_storage::destination::Source;
use crate::shards::SplitLimits;

/// How long the children of a doubling may lack their first leader before the node is not ready.
const CHILD_START_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a request about the cluster is refused, as an HTTP status and a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// 400 if the request is invalid, 409 if it conflicts with the state, 502 if a node does not
    /// answer.
    pub status: StatusCode,
    /// The cause and the fix.
    pub text: String,
}

/// This node's identity and cluster configuration.
pub struct Membership {
    pub(super) folder: PrivateDir,
    /// This node's description. `cluster` is set only for a standalone node's data, which can join no other cluster.
    pub(super) own: NodeInfo,
    certificates: Arc<Certificates>,
    discovery: Discovery,
    record: watch::Sender<Option<Arc<ClusterConfig>>>,
    /// The topology of `record`. It is empty until the node is a member.
    topology: watch::Sender<Arc<Topology>>,
    /// Serializes writes of the configuration.
    one: Mutex<()>,
    pub(super) reservations: Reservations,
    /// The backup from which a bootstrap starts the cluster.
    pub(super) source: Option<Source>,
    /// See [`NodeInfo::lost_shards`].
    pub(crate) lost_shards: OnceLock<BTreeSet<u16>>,
    is_fenced: AtomicBool,
    /// This node's limits on a split. They are set before the node has links.
    pub(crate) split_limits: OnceLock<SplitLimits>,
    /// Why no other node could read the uploaded files of this one, which is the only member.
    pub(crate) unshared_media: OnceLock<String>,
    /// When this process last adopted a doubled map, and the first shard that this added.
    doubled: Mutex<Option<(Instant, u16)>>,
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        (self.status, self.text + "\n").into_response()
    }
}

pub(super) fn refused(status: StatusCode, text: String) -> Refused {
    Refused { status, text }
}

impl Membership {
    /// Creates the membership of a node that discovers peers under the names in `join`. `cluster_config` is
    /// the configuration in its data directory, if there is one.
    #[must_use]
    pub fn new(
        folder: PrivateDir,
        mut own: NodeInfo,
        certificates: Arc<Certificates>,
        join: Vec<String>,
        record: Option<ClusterConfig>,
    ) -> Self {
        own.name.clone_from(&certificates.current().shown.name);
        let discovery = Discovery::new(Arc::clone(&certificates), join, &folder);
        Self {
            folder,
            own,
            discovery,
            certificates,
            topology: watch::Sender::new(
                record
                    .as_ref()
                    .map(ClusterConfig::topology)
                    .unwrap_or_default(),
            ),
            record: watch::Sender::new(record.map(Arc::new)),
            one: Mutex::new(()),
            reservations: Reservations::default(),
            source: None,
            lost_shards: OnceLock::new(),
            is_fenced: AtomicBool::new(false),
            split_limits: OnceLock::new(),
            unshared_media: OnceLock::new(),
            doubled: Mutex::default(),
        }
    }

    /// Makes a bootstrap restore this backup.
    pub(crate) fn restoring(self, source: Option<Source>) -> Self {
        Self { source, ..self }
    }

    /// Keeps the peers' addresses for the next start. Only a finalized node may write this file.
    pub(super) fn save_addresses(&self) {
        self.discovery.save_addresses(&self.folder);
    }

    /// The data directory.
    pub(super) fn folder(&self) -> &std::path::Path {
        self.folder.path()
    }

    /// This node's description of itself.
    #[must_use]
    pub fn node_info(&self) -> NodeInfo {
        // The order matters: an attempt ends after its configuration is stored, so one read always
        // sees it.
        let founds = self.reservations.under_way().clone();
        let cluster = self.record().map(|record| record.number());
        NodeInfo {
            cluster: cluster.or_else(|| self.own.cluster.clone()),
            founds,
            lost_shards: self.lost_shards.get().cloned(),
            fenced: self.is_fenced.load(Ordering::Relaxed),
            ..self.own.clone()
        }
    }

    /// Records whether a peer has rejected this data directory as stale.
    pub(super) fn set_fenced(&self, is_fenced: bool) {
        self.is_fenced.store(is_fenced, Ordering::Relaxed);
    }

    /// A sentence with both addresses, if this node advertises another one than the topology has.
    #[must_use]
    pub fn address_change(&self) -> Option<String> {
        let known = self.member(self.node())?;
        let own = &self.own.address;
        // A wildcard is the default without `peer.advertise`, and pinned certificates fix the address.
        let is_wildcard = own
            .parse()
            .is_ok_and(|it: SocketAddr| it.ip().is_unspecified());
        (known.address != *own && !is_wildcard && known.certificate.is_none()).then(|| {
            format!(
                "its peer.advertise is {own}, but the cluster knows it as {}",
                known.address
            )
        })
    }

    /// The peer certificates.
    #[must_use]
    pub fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    /// The peer discovery.
    #[must_use]
    pub const fn discovery(&self) -> &Discovery {
        &self.discovery
    }

    /// The cluster configuration, or `None` while the node waits to join.
    #[must_use]
    pub fn record(&self) -> Option<Arc<ClusterConfig>> {
        self.record.borrow().clone()
    }

    /// The newest topology that is durable on this node.
    #[must_use]
    pub fn topology(&self) -> Arc<Topology> {
        self.topology.borrow().clone()
    }

    /// Yields each topology that this node adopts.
    #[must_use]
    pub fn watch_topology(&self) -> watch::Receiver<Arc<Topology>> {
        self.topology.subscribe()
    }

    /// The current members, including this node.
    #[must_use]
    pub fn members(&self) -> Vec<(NodeId, Member)> {
        self.record().map(|it| it.members()).unwrap_or_default()
    }

    /// The current member with this ID.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<Member> {
        self.record()?.member(node)
    }

    /// Waits until this node learns that it was removed from its cluster.
    pub async fn removed(&self) {
        let mut topology = self.watch_topology();
        let own = self.node();
        let removed = topology.wait_for(|it| it.is_removed(own.0)).await;
        drop(removed.expect("this node has the sender"));
    }

    /// Writes a member's newer topology to the file CLUSTER. Call it off the event loop.
    pub(super) fn persist(&self, topology: Arc<Topology>) -> Result<(), ClusterConfigError> {
        let _one = self.one.lock().unwrap_or_else(PoisonError::into_inner);
        let record = self.record().expect("only a member has a topology");
        record.with_topology(topology).write(&self.folder)
    }

    /// Makes a persisted topology the current one.
    pub(super) fn adopt(&self, topology: Arc<Topology>) {
        let record = self.record().expect("only a member has a topology");
        let old = self.topology();
        if topology.doublings > old.doublings {
            *self.doubled.lock().unwrap_or_else(PoisonError::into_inner) =
                Some((Instant::now(), old.map().count() + 1));
        }
        self.publish(record.with_topology(topology));
    }

    /// The first of the shards that a doubling has added moments ago.
    pub(crate) fn first_new_child(&self) -> Option<u16> {
        let (at, first) = (*self.doubled.lock().unwrap_or_else(PoisonError::into_inner))?;
        (at.elapsed() < CHILD_START_TIMEOUT).then_some(first)
    }

    /// Publishes the configuration before its topology, so that a reader of the topology finds its members there.
    fn publish(&self, record: ClusterConfig) {
        let topology = record.topology();
        self.record.send_replace(Some(Arc::new(record)));
        self.topology.send_replace(topology);
    }

    /// Waits until this node belongs to a cluster.
    pub async fn joined(&self) -> Arc<ClusterConfig> {
        let mut topology = self.watch_topology();
        let joined = topology.wait_for(|it| !it.shards.is_empty()).await;
        drop(joined.expect("this node has the sender"));
        self.record().expect("it is published before its topology")
    }

    /// The discovered nodes, including this one, ordered by ID.
    pub async fn seen(&self) -> Vec<NodeInfo> {
        let mut seen = self.discovery.seen().await;
        seen.remove(&self.own.node);
        let node_infos = seen
            .into_values()
            .map(|(_, node_info)| node_info)
            .chain([self.node_info()]);
        let by_number: BTreeMap<_, _> = node_infos
            .map(|node_info| (node_info.node.clone(), node_info))
            .collect();
        by_number.into_values().collect()
    }

    /// Accepts and stores a cluster configuration in which this node is a member.
    ///
    /// # Errors
    /// [`Refused`] if this node belongs to another cluster or is not in the configuration.
    pub fn take(&self, record: ClusterConfig) -> Result<(), Refused> {
        let _one = self.one.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = self.record() {
            if known.is_same_cluster(&record) {
                return Ok(());
            }
            let other = format!(
                "{} already belongs to cluster {}",
                self.own.name,
                known.number()
            );
            return Err(refused(StatusCode::CONFLICT, other));
        }
        if (self.own.cluster.as_ref()).is_some_and(|own| *own != record.number()) {
            let text = format!("{} holds the data of another cluster", self.own.name);
            return Err(refused(StatusCode::CONFLICT, text));
        }
        let own = record.member(self.node());
        if !own.is_some_and(|own| own.has_shown(&self.certificates.current().shown)) {
            let text = format!(
                "{} waits to join as node {}, which is not a member: put back the original data \
                 directory, or let the new node take the member's place with `chatctl cluster \
                 replace`",
                self.own.name, self.own.node
            );
            return Err(refused(StatusCode::CONFLICT, text));
        }
        record
            .write(&self.folder)
            .map_err(|error: ClusterConfigError| {
                refused(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
            })?;
        tracing::info!(cluster = record.number(), "this node has joined a cluster");
        self.publish(record);
        Ok(())
    }

    /// Offers the cluster configuration to a node that waits to join.
    pub(super) async fn offer(
        &self,
        place: SocketAddr,
        record: &ClusterConfig,
    ) -> Result<(), Refused> {
        let record = serde_json::to_vec(record).expect("names and numbers");
        let answered = self
            .tell(place, Method::PUT, "/record", record, QUERY_TIMEOUT)
            .await;
        answered.map(drop)
    }

    pub(super) async fn tell(
        &self,
        place: SocketAddr,
        method: Method,
        path: &str,
        body: Vec<u8>,
        within: Duration,
    ) -> Result<bytes::Bytes, Refused> {
        let silent = |error: io::Error| {
            let text = format!("the node at {place} does not answer: {error}");
            refused(StatusCode::BAD_GATEWAY, text)
        };
        let tls = self.certificates.current();
        let answered = call_peer(&tls, place, method, path, body, within)
            .await
            .map_err(silent)?;
        if answered.status.is_success() {
            return Ok(answered.body);
        }
        let text = String::from_utf8_lossy(&answered.body).trim().to_owned();
        Err(refused(answered.status, text))
    }

    /// This node's ID.
    #[must_use]
    pub fn node(&self) -> NodeId {
        NodeId(u64::from_str_radix(&self.own.node, 16).expect("it was written from one"))
    }
}

#[cfg(test)]
pub(in crate::peer) mod tests {
    use chatd_core::base::level::Level;

    use super::discovery::BootstrapParameters;
    use super::*;
    use crate::peer::transport::certificate;

    /// Node 1, awaiting bootstrap in this directory with a certificate for this name.
    pub(in crate::peer) fn of(folder: &std::path::Path, name: &str) -> Membership {
        let files = certificate::tests::files(folder, name);
        let certificates = Arc::new(Certificates::load(files).unwrap());
        let own = node_info("0000000000000001", name);
        let folder = PrivateDir::open(folder).unwrap();
        Membership::new(folder, own, certificates, Vec::new(), None)
    }

    pub(in crate::peer) fn member(node: u64, name: &str) -> Member {
        Member {
            node: format!("{node:016x}"),
            address: format!("{name}:7445"),
            name: Some(name.into()),
            ..Member::default()
        }
    }

    /// Such a node would be a member permanently, and every peer would reject it.
    #[test]
    fn a_record_in_which_this_node_has_another_name_is_not_taken() {
        let folder = tempfile::tempdir().unwrap();
        let membership = of(folder.path(), "a");
        let take = |own| {
            let members = vec![member(1, own), member(2, "b")];
            membership.take(ClusterConfig::new("x".into(), 1, members, Vec::new()))
        };
        assert_eq!(take("b").unwrap_err().status, StatusCode::CONFLICT);
        assert!(membership.record().is_none());
        take("a").unwrap();
        let known = membership.record().unwrap();
        assert_eq!(take("a").unwrap_err().status, StatusCode::CONFLICT);
        assert_eq!(membership.record(), Some(known));
    }

    pub(in crate::peer) fn node_info(node: &str, name: &str) -> NodeInfo {
        NodeInfo {
            node: node.into(),
            name: name.into(),
            address: format!("{name}:7445"),
            zone: None,
            version: "1".into(),
            supported_level: Level::SUPPORTED.0,
            cluster: None,
            founds: None,
            restores: None,
            lost_shards: None,
            fenced: false,
            host: None,
            client_address: None,
            admin_address: None,
            wishes: BootstrapParameters {
                name: "x".into(),
                shards: 1,
                copies: 3,
            },
        }
    }
}
