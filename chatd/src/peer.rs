//! Cluster membership and the connections between nodes: bootstrap, mutual TLS, failure detection and
//! fencing. `chat_node::peers` defines what nodes send each other and what happens when a link
//! breaks.

mod bootstrap;
mod fencing;
mod finalization;
mod link;
mod listener;
pub(crate) mod membership;
mod settings_change;
mod status;
mod topology;
mod transport;

pub(crate) use bootstrap::admission::plan_admission;
pub(crate) use bootstrap::local_cluster::{bootstrap_local_cluster, set_certificates};
pub(crate) use finalization::{DirectoryLevel, check_members};
pub(crate) use link::{Links, NodeParts};
pub(crate) use listener::PeerListener;
pub(crate) use membership::cluster_config::ClusterConfig;
pub(crate) use membership::discovery::{BootstrapParameters, NodeInfo};
pub(crate) use membership::{Membership, Refused};
pub(crate) use settings_change::{ClusterSettings, change_settings};
pub(crate) use status::expiry::{Expiries, ExpiryQuery};
pub(crate) use status::fan_out::{PeerStatuses, note_partitions, peer_statuses, with_links};
pub(crate) use status::footprints::{Footprints, footprints};
pub(crate) use status::purge::purge_nodes;
pub(crate) use status::replica_segments::copies;
pub(crate) use topology::address::register as register_address;
pub(crate) use topology::former_members::{fence as fence_former_members, is_running};
pub(crate) use topology::handle::{ChangeError, TopologyHandle};
pub(crate) use topology::sync::TopologySync;
pub(crate) use transport::certificate::{Certificates, Files};
