//! Who a cluster consists of, as the system shard has it.

/// The nodes of a cluster.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Registry {
    /// The cluster's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// By their numbers.
    #[prost(message, repeated, tag = "2")]
    pub nodes: Vec<RegisteredNode>,
}

/// A node as it was when it was registered. What it did not say is empty.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RegisteredNode {
    /// Its number.
    #[prost(fixed64, tag = "1")]
    pub node: u64,
    /// The first name in its certificate.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Where it stands.
    #[prost(string, tag = "3")]
    pub zone: String,
    /// Where other nodes reach it: `host:port`.
    #[prost(string, tag = "4")]
    pub peer_address: String,
    /// Where clients do.
    #[prost(string, tag = "5")]
    pub client_address: String,
    /// Where operators do.
    #[prost(string, tag = "6")]
    pub admin_address: String,
    /// Of its program.
    #[prost(string, tag = "7")]
    pub version: String,
}
