//! The logic of `chatd`, without clocks, sockets, disks, threads or randomness. Time, salts and
//! settings are arguments, and effects are values that the caller carries out.
//!
//! The modules are layers, and each uses only those before it: [`base`], [`replication`], [`schema`], [`access`],
//! [`rpc`], [`shard`], [`session`], [`features`] and [`runtime`].

pub mod access;
pub mod base;
pub mod features;
pub mod replication;
pub mod rpc;
pub mod runtime;
pub mod schema;
pub mod session;
pub mod shard;
