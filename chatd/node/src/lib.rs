//! The state machines that order one node's commits, flushes and reads. The daemon runs each on a thread
//! and carries their messages. A test can step all of them on one thread.
//!
//! They do blocking storage I/O themselves, but use no thread, clock, channel or socket. This crate also
//! defines the lengths of the queues between them.

pub mod bootstrap;
pub mod fencing;
pub mod flusher;
pub mod generation_bump;
mod identity;
pub mod log_writer;
pub mod merger;
pub mod message;
pub mod observer;
pub mod peers;
pub mod preparer;
pub mod queues;
pub mod reader;
pub mod recovery;
pub mod repair;
pub mod restore;
mod round;
mod rows;
pub mod segments;
mod stalls;
pub mod startup;
pub mod store;
pub mod topology;
pub mod wal_space;
pub mod worker;
