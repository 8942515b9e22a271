//! Lets a test node tolerate a busy machine.
//!
//! The environment variable `CHAT_TESTS_GRACE_MS` is added to the election timeout, to the timeouts
//! between peers, to the queueing delay at which load is shed, to the latency at which a webhook
//! or push receiver counts as slow, and to the waits for a sent copy and for the crash report. Only
//! builds with debug assertions read it.

use std::{sync::LazyLock, time::Duration};

/// The added time, which is 0 outside tests.
pub(crate) fn ms() -> u64 {
    static GRACE_MS: LazyLock<u64> = LazyLock::new(|| {
        std::env::var("CHAT_TESTS_GRACE_MS").map_or(0, |text| {
            text.parse()
                .expect("CHAT_TESTS_GRACE_MS must be a number of milliseconds")
        })
    });
    if cfg!(debug_assertions) { *GRACE_MS } else { 0 }
}

/// Returns a timeout with the added time.
pub(crate) fn extend(timeout: Duration) -> Duration {
    timeout + Duration::from_millis(ms())
}
