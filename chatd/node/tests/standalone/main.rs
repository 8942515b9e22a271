//! Tests of one node without faults. The production state machines run on one thread, with virtual time
//! and real segments on a simulated disk.

#![expect(clippy::unwrap_used, reason = "the helpers of tests may panic")]

mod clients;
mod costs;
mod erasure;
mod last_seen;
mod node;
mod purge;

use std::alloc::System;

use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;
