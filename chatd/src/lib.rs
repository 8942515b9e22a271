//! The chat daemon: client connections, shard threads, peer connections, the admin port, metrics and
//! settings.
//!
//! `chatd-core` makes the decisions and `logstore` stores the data. This crate adds sockets, threads
//! and clocks. The binary is a thin wrapper around this library, so that tests and tools use the same
//! parts.
//!
//! The modules are layers, and each uses only those before it: `base`, `settings`, `telemetry`, `shards`,
//! `object_storage`, `peer`, `workers`, `edge`, `http` and `server`.

mod base;
pub mod edge;
mod http;
mod object_storage;
mod peer;
pub mod server;
pub mod settings;
mod shards;
pub mod telemetry;
mod workers;

pub use edge::overload::monitor::anonymous_bytes;
pub use object_storage::backup::offline::{list_backups, verify_backup};
pub use object_storage::backup_format::encryption::BackupKeyError;
pub use telemetry::metrics::reference as metrics_reference;
