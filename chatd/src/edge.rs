//! Client connections: sockets, token verification, admission control, load shedding, and the task that drives
//! a session over WebSocket or QUIC.
//!
//! Each connection is one task. Messages from shard threads wait in its bounded mailbox
//! (`crate::shards::mailboxes`). Its requests go to the shard threads through a bounded queue, which may
//! refuse them.

pub(crate) mod admission;
pub(crate) mod auth;
pub(crate) mod balance;
mod connection;
mod deliveries;
mod health;
pub(crate) mod heartbeat;
pub(crate) mod listeners;
mod meter;
pub(crate) mod overload;
pub(crate) mod page;
mod proxy;
pub(crate) mod quic;
pub(crate) mod shared;
mod transport;
mod voice;
pub mod websocket;
