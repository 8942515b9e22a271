//! The programs behind `bench engines`. `recording-chatd` is a node that writes a trace of its storage operations,
//! and `replay-trace` runs such a trace against one engine. logstore/README.md describes the method.

mod engine;
mod own;
pub mod replay;
mod rocksdb;
pub mod trace;
