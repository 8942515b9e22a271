//! The shard map, which assigns inbox keys to shards, and the placement of replicas on nodes.

pub mod desired;
pub mod map;
