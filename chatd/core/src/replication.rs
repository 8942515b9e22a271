//! Where the shards and their replicas are, and what a replica consists of: a store and a Raft member.

pub mod placement;
pub mod replica;
pub mod router;
pub mod store;
pub mod topology;
