//! Online backups in object storage. `docs/operations/backup.md` is the manual.
//!
//! Shard 0 stores the running job, and every shard commits a consistent cut for it. The node that leads
//! a shard uploads that shard, and the leader of shard 0 writes the manifest last. All progress is in
//! shard 0 or in the destination, so another node continues where a failed one stopped.

mod automatic;
mod cleanup;
mod contents;
pub(crate) mod download;
mod erasures;
pub(crate) mod expiry;
pub(crate) mod inspection;
pub(crate) mod media;
pub(crate) mod offline;
pub(crate) mod plan;
mod progress;
pub(crate) mod removals;
pub(crate) mod runner;
mod schedule;
pub(crate) mod selection;
pub(crate) mod soft_delete;
mod upload;
mod vanished;
mod verify;
