//! The node's source of time. The crates without I/O receive it as a [`Now`] argument.
//!
//! The monotonic time counts from the start of the process, which keeps the numbers in logs small.
//! The wall-clock time follows the system clock, even backwards. If the peers agree that the system
//! clock is wrong, it follows the cluster's time instead. Otherwise local clients would date their
//! messages by the wrong clock, and other nodes would refuse them.

use std::{
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use chatd_core::base::time::Now;

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The start of this process by the cluster's clock, in Unix milliseconds, or 0 if the system clock
/// is right.
static BEGAN_MS: AtomicU64 = AtomicU64::new(0);

/// The current time, corrected if the system clock is wrong.
#[must_use]
pub(crate) fn now() -> Now {
    match BEGAN_MS.load(Ordering::Relaxed) {
        0 => system(),
        began_ms => {
            let mono_ms = mono_ms();
            Now {
                mono_ms,
                unix_ms: began_ms + mono_ms,
            }
        }
    }
}

/// Sets the correction from a reading of the system clock and how far ahead it was, or clears it with
/// `None`. The corrected time advances with the monotonic clock, so setting the system clock does not
/// affect it.
pub(crate) fn correct(wrong: Option<(Now, i64)>) {
    let began_ms = wrong.map_or(0, |(at, ahead_ms)| {
        let unix_ms = at.unix_ms.saturating_add_signed(ahead_ms.saturating_neg());
        unix_ms.saturating_sub(at.mono_ms)
    });
    BEGAN_MS.store(began_ms, Ordering::Relaxed);
}

/// The current time by the system clock, without correction.
#[must_use]
pub(crate) fn system() -> Now {
    let unix = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or(Duration::ZERO);
    Now {
        mono_ms: mono_ms(),
        unix_ms: millis(unix),
    }
}

/// The monotonic time since the start of the process, in ms.
#[must_use]
pub(crate) fn mono_ms() -> u64 {
    millis(ORIGIN.elapsed())
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
