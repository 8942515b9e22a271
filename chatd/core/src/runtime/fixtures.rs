//! Test fixtures: shards in memory, and a whole node on virtual time.

pub(crate) mod simulated;
pub(crate) mod world;

use crate::base::time::Now;

/// A time for tests that need no wall clock.
pub(crate) const fn monotonic(mono_ms: u64) -> Now {
    Now {
        mono_ms,
        unix_ms: 0,
    }
}
