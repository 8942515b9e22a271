//! The daemon's side of the topology: it drives the node's cache, fetches the topology when no link
//! supplies it, and carries changes to the leader of shard 0.

pub(super) mod address;
mod fetch;
pub(super) mod former_members;
pub(super) mod handle;
pub(super) mod sync;
