//! Drives the Raft groups of one thread: it ticks them, takes their ready state, applies committed
//! entries and transfers leadership.

mod advance;
mod apply;
mod committed;
mod leaderless;
pub(super) mod leadership_transfer;
pub(super) mod memory;
mod peers;
mod prefetch;
pub(super) mod pressure;
mod replay;
mod requests;
pub(super) mod shard;
mod status;
pub(super) mod ticks;
