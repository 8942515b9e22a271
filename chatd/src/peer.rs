//! Cluster membership and the connections between nodes: bootstrap, mutual TLS, failure detection and
//! fencing. `chat_node::peers` defines what nodes send each other and what happens when a link
//! breaks.

pub(crate) mod bootstrap;
mod fencing;
mod finalization;
mod settings_change;
mod status;
mod topology;
mod transport;

pub(crate) use bootstrap::{
    admission::plan_admission,
    cluster_config::ClusterConfig,
    discovery::{BootstrapParameters, NodeInfo},
    local_cluster::{bootstrap_local_cluster, set_certificates},
    membership::{Membership, Refused},
};
pub(crate) use finalization::{DirectoryLevel, check_members};
pub(crate) use settings_change::{ClusterSettings, change_settings};
pub(crate) use status::{
    expiry::{Expiries, ExpiryQuery},
    fan_out::{PeerStatuses, note_partitions, peer_statuses, with_links},
    footprints::{Footprints, footprints},
    purge::purge_nodes,
    replica_segments::copies,
};
pub(crate) use topology::{
    address::register as register_address,
    former_members::fence as fence_former_members,
    handle::{ChangeError, TopologyHandle},
    sync::TopologySync,
};
pub(crate) use transport::{
    certificate::{Certificates, Files},
    link::{Links, NodeParts},
    listener::PeerListener,
};
