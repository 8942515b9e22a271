//! The plain values that `logstore` takes and returns: keys, rows and log entries.
//!
//! They have their own crate so that a state machine can use them without gaining access to the disk.
//! `logstore` re-exports them all.

pub mod entry;
pub mod erase;
pub mod filter;
pub mod key;
pub mod run;
