//! Decides on storage upkeep: when shards flush and compact, and how much WAL space and memory they
//! may use.

mod compaction;
pub(super) mod flushes;
pub(super) mod memory;
pub(super) mod planner;
pub(super) mod pressure;
pub(super) mod replay;
pub(super) mod share;
pub(super) mod wal_space;
