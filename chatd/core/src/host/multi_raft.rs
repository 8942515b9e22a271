//! Drives the Raft groups of one thread: it ticks them, takes their ready state, applies committed
//! entries and transfers leadership.

mod apply;
mod leaderless;
pub(super) mod leadership_transfer;
mod prefetch;
pub(super) mod replica_state;
pub(super) mod shard;
mod status;
pub(super) mod ticks;
pub(super) mod timers;
pub(super) mod unfinished;
