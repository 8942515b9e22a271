//! Decides when shards flush and look for merges, and how much WAL space they may use.

pub(super) mod flushes;
pub(super) mod planner;
pub(super) mod share;
pub(super) mod unsent;
pub(super) mod wal_space;
