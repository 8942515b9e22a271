//! The cluster's member list, which the system shard stores.

/// The nodes of a cluster.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Registry {
    /// The cluster's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The members, ordered by node id.
    #[prost(message, repeated, tag = "2")]
    pub nodes: Vec<RegisteredNode>,
}

/// A node as it described itself at registration. Fields that it did not report are empty.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RegisteredNode {
    /// The node id.
    #[prost(fixed64, tag = "1")]
    pub node: u64,
    /// The first name in its certificate.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The node's failure domain.
    #[prost(string, tag = "3")]
    pub zone: String,
    /// Where other nodes reach it: `host:port`.
    #[prost(string, tag = "4")]
    pub peer_address: String,
    /// The address for clients.
    #[prost(string, tag = "5")]
    pub client_address: String,
    /// The address of the admin API.
    #[prost(string, tag = "6")]
    pub admin_address: String,
    /// The version of the node's binary.
    #[prost(string, tag = "7")]
    pub version: String,
}
