//! Presence and typing indicators. Both are soft state at the leader, and only last-seen times reach the disk.
//! Sessions and watchers register again after a failover.
//!
//! The *subscriber's* shard keeps the subscriptions of its sessions, and asks the shards of those users
//! to watch them. The *watched* user's shard notifies the watchers, and coalesces changes within a
//! second by default. A's shard shows B to A only if B has written to A. Until then B is not watched
//! either, so unrelated ids cost only their space in the subscription.
//!
//! Messages between shards may be lost. Once a minute, the subscriber's shard therefore sends each watched shard a
//! checksum of its watches there and of their states. It sends the watches again only if that shard has another one.

pub(super) mod apply;
mod leader;
pub(crate) mod request;
mod rows;
pub(crate) mod signals;
mod subscriptions;
#[cfg(test)]
mod tests;
pub(crate) mod tracker;
pub(crate) mod typing;
pub(crate) mod watchers;
