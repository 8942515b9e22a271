//! The chat daemon: client connections, shard threads, peer connections, the admin port, metrics and
//! settings.
//!
//! `chatd-core` makes the decisions and `logstore` stores the data. This crate adds sockets, threads
//! and clocks. The binary is a thin wrapper around this library, so that tests and tools use the same
//! parts.

mod admin;
mod api;
mod api_key;
mod app_json;
mod backup;
mod caller;
mod clock;
mod directory;
pub mod edge;
mod erasure;
mod file_descriptors;
mod grace;
mod key_file;
pub mod logging;
mod mailboxes;
mod media;
mod metrics;
mod overload;
mod ownership;
mod peer;
mod planted;
mod private_dir;
mod ranking;
mod refusals;
pub mod server;
pub mod settings;
mod shards;
mod watchdog;
mod webhooks;

pub use backup::{
    encryption::BackupKeyError,
    offline::{list_backups, verify_backup},
};
pub use metrics::reference as metrics_reference;
pub use overload::{allocator::return_freed_memory, monitor::anonymous_bytes};
