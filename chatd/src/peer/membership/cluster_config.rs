//! The file CLUSTER: the initial cluster configuration, and the newest topology that this node knows.
//! A node accepts one initial configuration and keeps it permanently. It identifies the cluster, and
//! gives the members and the placement until shard 0 has stored a topology.
//!
//! A finalized standalone node has the file too, without members, because its version keeps an older
//! binary from opening the directory.

use std::{
    collections::BTreeSet,
    num::NonZeroU32,
    sync::{Arc, Mutex, PoisonError},
};

use chat_proto::ids::{MAX_SHARD, NodeId, mix64};
use chatd_core::base::level::{Feature, Level};
use chatd_core::replication::topology::Topology;
use chatd_core::replication::topology::placement::{PlacedReplica, Placement};
use chatd_core::replication::topology::registry::{RegisteredNode, Registry};
use chatd_core::schema::settings::Bootstrap;
use serde::{Deserialize, Serialize};

use super::encoding::Encoded;
use crate::base::private_dir::{PrivateDir, PrivateDirError};
use crate::peer::transport::certificate::{Credentials, Shown};

const FILE: &str = "CLUSTER";
const KEY: &str = "CLUSTER-KEY";
/// An empty marker file that is never removed. [`has_voted`] explains it.
const VOTED: &str = "VOTED";
/// The size limit of the file. It suffices for the highest numbers of members, shards and replicas.
const FILE_BYTES: u64 = 16 * 1024 * 1024;
/// The format before finalization. Version 1, which has no names and every shard on each node, is still read.
const UNFINALIZED_VERSION: u32 = 2;
/// From version 3 on, which adds the topology, the version is the data directory's feature level. A
/// binary that does not support the level therefore refuses the file.
const VERSION: u32 = Level::SUPPORTED.0;
/// Serializes changes of the file. The level and the topology change independently, and neither may
/// undo the other.
static WRITING: Mutex<()> = Mutex::new(());

/// The identity of a cluster, its members and placement at bootstrap, and its cached topology.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct ClusterConfig {
    /// The version of the file format.
    pub version: u32,
    /// The random cluster ID, from which the first generation and all replica IDs are derived.
    pub cluster: u64,
    /// The display name of the cluster.
    #[serde(default)]
    pub name: String,
    /// The number of shards at bootstrap, without the system shard. [`Self::topology`] has the current one.
    pub shards: u16,
    /// How often the shards had doubled in the cluster whose backup they come from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doublings: Option<NonZeroU32>,
    /// The members at bootstrap. [`Self::members`] has the current ones.
    pub nodes: Vec<Member>,
    /// For each shard, starting with the system shard, the indexes in `nodes` of its replicas. The
    /// first is the preferred leader. If the list is empty, each node has a replica of every shard.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub placement: Vec<Vec<u16>>,
    /// The ID of the backup from which the members at bootstrap take their shards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restores: Option<String>,
    /// The cached topology. Without it, the fields above give revision 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    topology: Option<Encoded<Topology>>,
}

/// A node of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Member {
    /// The node ID, as in the file NODE.
    pub node: String,
    /// The peer address, as `host:port`. The name is resolved for each connection.
    pub address: String,
    /// A pinned certificate in PEM, for a cluster on one machine. No other certificate is accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
    /// The first DNS name in the node's certificate, which a CA in `peer.ca` has signed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The failure domain. The replicas of a shard are spread across zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The address for clients when the node joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_address: Option<String>,
    /// The address of the admin port when the node joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin_address: Option<String>,
    /// The version of chatd when the node joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// Why a data directory cannot take part in its cluster.
#[derive(Debug, thiserror::Error)]
pub enum ClusterConfigError {
    /// A file cannot be read.
    #[error(transparent)]
    PrivateDir(#[from] PrivateDirError),
    /// The configuration is invalid or does not match this node.
    #[error("the cluster configuration {path} cannot be used: {reason}")]
    Wrong {
        /// The path of the file.
        path: String,
        /// What is wrong with the configuration.
        reason: String,
    },
}

impl ClusterConfigError {
    pub(in crate::peer) fn wrong(folder: &PrivateDir, reason: &str) -> Self {
        Self::Wrong {
            path: folder.path().join(FILE).display().to_string(),
            reason: reason.to_owned(),
        }
    }
}

/// Whether this node may have voted in Raft, in which case its WAL must exist.
pub(crate) fn has_voted(folder: &PrivateDir) -> Result<bool, ClusterConfigError> {
    Ok(folder.read(VOTED, 0)?.is_some())
}

/// Records durably that this node may vote from now on.
pub(crate) fn note_votes(folder: &PrivateDir) -> Result<(), ClusterConfigError> {
    if !has_voted(folder)? {
        folder.replace(VOTED, b"")?;
    }
    Ok(())
}

/// The feature level of a data directory.
pub(in crate::peer) fn level(folder: &PrivateDir) -> Result<Level, ClusterConfigError> {
    Ok(ClusterConfig::read_file(folder)?.map_or(Level::INITIAL, |it| it.level()))
}

/// The feature level that a cluster with this stored topology has at least.
pub(in crate::peer) fn level_of(topology: &Topology) -> Level {
    if topology.split.is_some() || topology.doublings > 0 {
        Feature::Doubling.since()
    } else {
        Feature::Membership.since()
    }
}

/// Durably raises a data directory to a feature level.
pub(in crate::peer) fn finalize(
    folder: &PrivateDir,
    level: Level,
) -> Result<(), ClusterConfigError> {
    let standalone = || ClusterConfig {
        cluster: 0,
        ..ClusterConfig::new(String::new(), 0, Vec::new(), Vec::new())
    };
    let _writing = WRITING.lock().unwrap_or_else(PoisonError::into_inner);
    let record = ClusterConfig::read_file(folder)?.unwrap_or_else(standalone);
    record.at_level(level).replace(folder)
}

impl Member {
    fn id(&self) -> Option<NodeId> {
        u64::from_str_radix(&self.node, 16).ok().map(NodeId)
    }

    /// The member as the topology describes it.
    pub(in crate::peer) fn registered(&self, node: NodeId) -> RegisteredNode {
        let description = |text: &Option<String>| text.clone().unwrap_or_default();
        RegisteredNode {
            node: node.0,
            name: description(&self.name),
            zone: description(&self.zone),
            peer_address: self.address.clone(),
            client_address: description(&self.client_address),
            admin_address: description(&self.admin_address),
            version: description(&self.version),
        }
    }

    /// Whether a presented certificate identifies this member.
    pub fn has_shown(&self, shown: &Shown) -> bool {
        match (&self.certificate, &self.name) {
            (Some(known), _) => {
                use rustls_pki_types::{CertificateDer, pem::PemObject as _};
                let known = CertificateDer::from_pem_slice(known.as_bytes());
                known.is_ok_and(|known| known == shown.certificate)
            }
            (None, Some(name)) => *name == shown.name,
            (None, None) => false,
        }
    }
}

impl ClusterConfig {
    pub(in crate::peer) fn new(
        name: String,
        shards: u16,
        nodes: Vec<Member>,
        placement: Vec<Vec<u16>>,
    ) -> Self {
        Self {
            version: VERSION,
            cluster: rand::random(),
            name,
            shards,
            nodes,
            placement,
            restores: None,
            doublings: None,
            topology: None,
        }
    }

    /// The same cluster with another topology. Only a finalized cluster has one.
    pub(crate) fn with_topology(&self, topology: Arc<Topology>) -> Self {
        let level = self.level().max(level_of(&topology));
        Self {
            topology: Some(Encoded(topology)),
            ..self.clone().at_level(level)
        }
    }

    /// The cached topology, or revision 0 from the initial configuration.
    #[must_use]
    pub fn topology(&self) -> Arc<Topology> {
        if let Some(Encoded(topology)) = &self.topology {
            return Arc::clone(topology);
        }
        let Bootstrap { registry, plan, .. } = self.bootstrap();
        Arc::new(Topology {
            doublings: self.initial_doublings(),
            ..Topology::initial(registry.unwrap_or_default().nodes, plan)
        })
    }

    fn initial_doublings(&self) -> u32 {
        self.doublings.map_or(0, NonZeroU32::get)
    }

    /// Whether the node was removed or replaced.
    #[must_use]
    pub fn is_removed(&self, node: NodeId) -> bool {
        let topology = self.topology.as_ref();
        topology.is_some_and(|topology| topology.0.is_removed(node.0))
    }

    pub(crate) fn level(&self) -> Level {
        match self.version {
            ..=UNFINALIZED_VERSION => Level::INITIAL,
            level => Level(level),
        }
    }

    /// The same configuration in the version that stands for a feature level.
    pub(in crate::peer) fn at_level(self, level: Level) -> Self {
        let version = level.0.max(UNFINALIZED_VERSION);
        Self { version, ..self }
    }

    /// Whether both describe one cluster. Its nodes raise the version and the topology at different
    /// times.
    pub(in crate::peer) fn is_same_cluster(&self, other: &Self) -> bool {
        let initial = |record: &Self| Self {
            topology: None,
            ..record.clone().at_level(Level::INITIAL)
        };
        initial(self) == initial(other)
    }

    /// Stores the configuration. The data directory keeps its feature level if that is the higher one.
    pub(crate) fn write(&self, folder: &PrivateDir) -> Result<(), ClusterConfigError> {
        let _writing = WRITING.lock().unwrap_or_else(PoisonError::into_inner);
        match level(folder)? {
            stored if stored > self.level() => self.clone().at_level(stored).replace(folder),
            _ => self.replace(folder),
        }
    }

    fn replace(&self, folder: &PrivateDir) -> Result<(), ClusterConfigError> {
        let bytes = serde_json::to_vec(self).expect("names and numbers");
        Ok(folder.replace(FILE, &bytes)?)
    }

    /// Reads the configuration of a data directory. A standalone node has none.
    pub fn read(folder: &PrivateDir) -> Result<Option<Self>, ClusterConfigError> {
        let is_standalone = |it: &Self| it.level() > Level::INITIAL && it.nodes.is_empty();
        Ok(Self::read_file(folder)?.filter(|it| !is_standalone(it)))
    }

    fn read_file(folder: &PrivateDir) -> Result<Option<Self>, ClusterConfigError> {
        let Some(bytes) = folder.read(FILE, FILE_BYTES)? else {
            return Ok(None);
        };
        let read =
            Self::parse(&bytes).map_err(|reason| ClusterConfigError::wrong(folder, &reason))?;
        Ok(Some(read))
    }

    /// The feature level in a data directory's file, if there is one. It neither creates nor locks anything.
    pub(crate) fn stored_level(data: &std::path::Path) -> Result<Option<Level>, String> {
        match std::fs::read(data.join(FILE)) {
            Ok(bytes) => Ok(Some(Self::parse(&bytes)?.level())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.to_string()),
        }
    }

    /// # Errors
    /// What is wrong with the configuration.
    pub(in crate::peer) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let record: Self = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        if !(1..=VERSION).contains(&record.version) {
            return Err(format!(
                "it has version {}, and this chatd supports up to {VERSION}: \
                 start the newer version that wrote it",
                record.version
            ));
        }
        if record.nodes.iter().any(|member| member.id().is_none()) {
            return Err("a node has no valid ID".into());
        }
        let numbers: BTreeSet<_> = record.nodes.iter().map(Member::id).collect();
        if numbers.len() < record.nodes.len() || record.shards > MAX_SHARD {
            return Err("it lists a node twice, or it has too many shards".into());
        }
        let is_node = |node: &u16| usize::from(*node) < record.nodes.len();
        let is_placed = |of: &Vec<u16>| {
            let apart = of.iter().collect::<BTreeSet<_>>().len() == of.len();
            !of.is_empty() && apart && of.iter().all(is_node)
        };
        let placed = &record.placement;
        let shards = usize::from(record.shards) + 1;
        if !placed.is_empty() && (placed.len() != shards || !placed.iter().all(is_placed)) {
            return Err("a shard has no valid placement".into());
        }
        let fits = |Encoded(topology): &Encoded<Topology>| {
            let since = topology.doublings.checked_sub(record.initial_doublings());
            let count = since.and_then(|it| usize::from(record.shards).checked_shl(it));
            count.is_some_and(|it| it + 1 == topology.shards.len())
        };
        if !record.topology.as_ref().is_none_or(fits) {
            return Err("its topology has another number of shards".into());
        }
        Ok(record)
    }

    /// Whether a data directory belongs to a member.
    pub(in crate::peer) fn has(&self, folder: &PrivateDir) -> Result<bool, ClusterConfigError> {
        let own = folder.read("NODE", 64)?.unwrap_or_default();
        let is_own = |member: &Member| member.node.as_bytes() == own.trim_ascii();
        Ok(self.nodes.iter().any(is_own))
    }

    /// The cluster ID in hexadecimal.
    #[must_use]
    pub fn number(&self) -> String {
        format!("{:016x}", self.cluster)
    }

    fn initial_members(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        let known = |member: &Member| member.id().expect("it was looked at when it was read");
        self.nodes.iter().map(move |member| (known(member), member))
    }

    /// The current members with their IDs.
    #[must_use]
    pub fn members(&self) -> Vec<(NodeId, Member)> {
        let Some(Encoded(topology)) = &self.topology else {
            let members = self.initial_members();
            return members.map(|(node, it)| (node, it.clone())).collect();
        };
        let members = topology.members.iter();
        let members = members.map(|it| (NodeId(it.id()), self.describe(&it.node)));
        members.collect()
    }

    /// The current member with this ID.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<Member> {
        match &self.topology {
            Some(Encoded(topology)) => Some(self.describe(&topology.member(node.0)?.node)),
            None => self.initial_member(node).cloned(),
        }
    }

    fn initial_member(&self, node: NodeId) -> Option<&Member> {
        let found = self.initial_members().find(|(other, _)| *other == node);
        found.map(|(_, member)| member)
    }

    /// Builds the member for a registered node. Pinned certificates are only in the initial configuration.
    fn describe(&self, node: &RegisteredNode) -> Member {
        let description = |text: &String| (!text.is_empty()).then(|| text.clone());
        let initial = self.initial_member(NodeId(node.node));
        Member {
            node: format!("{:016x}", node.node),
            address: node.peer_address.clone(),
            certificate: initial.and_then(|member| member.certificate.clone()),
            name: description(&node.name),
            zone: description(&node.zone),
            client_address: description(&node.client_address),
            admin_address: description(&node.admin_address),
            version: description(&node.version),
        }
    }

    /// This node's own entry.
    ///
    /// # Errors
    /// [`ClusterConfigError`] if this node is not a member.
    pub fn own(&self, node: NodeId) -> Result<Member, ClusterConfigError> {
        self.member(node).ok_or_else(|| ClusterConfigError::Wrong {
            path: FILE.into(),
            reason: format!(
                "it does not list this node's ID, {:016x}: put the original data directory back",
                node.0
            ),
        })
    }

    /// The initial voters of each shard, starting with the system shard.
    #[must_use]
    pub fn initial_voters(&self) -> Vec<Vec<PlacedReplica>> {
        (0..=self.shards).map(|shard| self.placed(shard)).collect()
    }

    /// The voters from which a node creates replicas in an empty directory. A node that joins later
    /// creates none.
    #[must_use]
    pub fn initial_voters_for(&self, node: NodeId) -> Vec<Vec<PlacedReplica>> {
        let voters = self.initial_member(node).map(|_| self.initial_voters());
        voters.unwrap_or_default()
    }

    /// The first command of the system shard, which stores this configuration as rows. It is the same
    /// whichever node leads first.
    #[must_use]
    pub fn bootstrap(&self) -> Bootstrap {
        let nodes = self.initial_members();
        let nodes = nodes.map(|(node, member)| member.registered(node));
        let planned = |voters| Placement {
            revision: 1,
            voters,
            ..Placement::default()
        };
        let generation = u32::try_from(mix64(self.cluster) >> 32).expect("32 bits");
        Bootstrap {
            cluster_id: u128::from(self.cluster).to_be_bytes().to_vec().into(),
            generation: generation.max(1),
            shards: self.shards.into(),
            registry: Some(Registry {
                name: self.name.clone(),
                nodes: nodes.collect(),
            }),
            plan: self.initial_voters().into_iter().map(planned).collect(),
        }
    }

    /// The initial voters of a shard.
    fn placed(&self, shard: u16) -> Vec<PlacedReplica> {
        let nodes: Vec<_> = self.initial_members().map(|(node, _)| node).collect();
        let place = mix64(self.cluster ^ u64::from(shard).rotate_left(48));
        let replica = |node: NodeId| PlacedReplica {
            replica: mix64(place ^ node.0).max(1),
            node: node.0,
        };
        match self.placement.get(usize::from(shard)) {
            Some(at) => at
                .iter()
                .map(|at| replica(nodes[usize::from(*at)]))
                .collect(),
            None => {
                // The rotation spreads the preferred leaders across the nodes.
                let first = usize::from(shard) % nodes.len();
                let from_first = nodes.iter().cycle().skip(first).take(nodes.len());
                from_first.copied().map(replica).collect()
            }
        }
    }

    /// The TLS credentials if the members' certificates are pinned, or `None` if members are
    /// identified by name.
    pub fn credentials(
        &self,
        folder: &PrivateDir,
        own: NodeId,
    ) -> Result<Option<Credentials>, ClusterConfigError> {
        let Some(certificate) = self.own(own)?.certificate else {
            return Ok(None);
        };
        let key = folder.read(KEY, FILE_BYTES)?.unwrap_or_default();
        let all = self
            .nodes
            .iter()
            .filter_map(|member| member.certificate.as_deref());
        let made = Credentials::of_record(&certificate, &key, all);
        let made = made.map_err(|reason| ClusterConfigError::wrong(folder, &reason))?;
        Ok(Some(made))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The file as the first build with clusters wrote it.
    const VERSION_1: &str = r#"{
      "version": 1, "cluster": 7, "shards": 2, "nodes": [
        {"node": "0000000000000001", "address": "127.0.0.1:7445", "certificate": "PEM"},
        {"node": "0000000000000002", "address": "127.0.0.1:7455", "certificate": "PEM"}
      ]
    }"#;

    #[test]
    fn a_record_of_version_1_has_each_shard_on_every_node() {
        let record = ClusterConfig::parse(VERSION_1.as_bytes()).unwrap();
        let initial_voters = record.initial_voters();
        let nodes = |of: &[PlacedReplica]| of.iter().map(|it| it.node).collect::<Vec<_>>();
        assert_eq!(initial_voters.len(), 3);
        let placed: Vec<_> = initial_voters.iter().map(|shard| nodes(shard)).collect();
        assert_eq!(placed, [[1, 2], [2, 1], [1, 2]]);
        // Raft logs hold votes under these replica IDs.
        assert_eq!(initial_voters[1][0].replica, 845_235_792_464_327_146);
    }

    #[test]
    fn a_cached_topology_is_read_back_and_decides_who_is_a_member() {
        let initial = ClusterConfig::parse(VERSION_1.as_bytes()).unwrap();
        let mut topology = Topology::clone(&initial.topology());
        assert_eq!((topology.revision, topology.shards.len()), (0, 3));
        topology.members[1].node.node = 3;
        (topology.revision, topology.removed) = (5, vec![2]);
        let written = serde_json::to_vec(&initial.with_topology(Arc::new(topology))).unwrap();
        let read = ClusterConfig::parse(&written).unwrap();
        assert_eq!((read.version, read.topology().revision), (3, 5));
        assert!(read.is_same_cluster(&initial) && read.is_removed(NodeId(2)));
        assert_eq!(read.member(NodeId(1)), initial.member(NodeId(1)));
        assert_eq!(read.member(NodeId(2)), None);
        assert_eq!(read.member(NodeId(3)).unwrap().certificate, None);
    }

    #[test]
    fn a_cached_topology_has_more_shards_only_by_doublings() {
        let initial = ClusterConfig::parse(VERSION_1.as_bytes()).unwrap();
        let read = |doublings| {
            let mut topology = Topology {
                doublings,
                ..Topology::clone(&initial.topology())
            };
            topology.shards.extend_from_within(1..);
            ClusterConfig::parse(
                &serde_json::to_vec(&initial.with_topology(Arc::new(topology))).unwrap(),
            )
        };
        assert!(read(0).is_err() && read(2).is_err());
        let doubled = read(1).unwrap();
        assert!(doubled.is_same_cluster(&initial) && doubled.level().has(Feature::Doubling));
    }

    #[test]
    fn a_shard_is_placed_on_nodes_that_there_are() {
        let placed = |placement: &str| {
            let with = VERSION_1.replace(
                "\"shards\": 2,",
                &format!("\"shards\": 1, \"placement\": {placement},"),
            );
            ClusterConfig::parse(with.as_bytes()).map(|record| record.initial_voters())
        };
        let initial_voters = placed("[[1], [1, 0]]").unwrap();
        assert_eq!((initial_voters[0].len(), initial_voters[1][0].node), (1, 2));
        for wrong in ["[[0]]", "[[0], []]", "[[0], [2]]", "[[0], [1, 1]]"] {
            assert_eq!(placed(wrong).unwrap_err(), "a shard has no valid placement");
        }
    }

    #[test]
    fn a_record_from_before_the_finalization_does_not_lower_the_level() {
        let path = tempfile::tempdir().unwrap();
        let folder = PrivateDir::open(path.path()).unwrap();
        let record = ClusterConfig::new("x".into(), 1, Vec::new(), Vec::new());
        let record = record.at_level(Level::INITIAL);
        record.write(&folder).unwrap();
        assert_eq!(level(&folder).unwrap(), Level::INITIAL);
        finalize(&folder, Level(3)).unwrap();
        record.write(&folder).unwrap();
        assert_eq!(level(&folder).unwrap(), Level(3));
    }
}
