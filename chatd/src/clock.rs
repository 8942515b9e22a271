//! The one place that reads clocks: everything below takes [`Now`] as an argument.
//!
//! The monotonic part counts from the start of the process, so that small numbers
//! appear in logs. The other follows the system's clock, backwards too, unless the other nodes of the cluster agree that it
//! is wrong: then it is theirs. Else clients here would date their messages by it, and be refused elsewhere.

use std::{
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use chat_core::message::Now;

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// When this process began by the clock of the cluster, in ms since 1970; 0: the system's clock is right.
static BEGAN_MS: AtomicU64 = AtomicU64::new(0);

/// What time it is.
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

/// At some moment the system's clock was wrong, and so far ahead of the cluster's; or it is right. Counted on from there
/// the time stays right when somebody sets the clock.
pub(crate) fn correct(wrong: Option<(Now, i64)>) {
    let began_ms = wrong.map_or(0, |(at, ahead_ms)| {
        let unix_ms = at.unix_ms.saturating_add_signed(ahead_ms.saturating_neg());
        unix_ms.saturating_sub(at.mono_ms)
    });
    BEGAN_MS.store(began_ms, Ordering::Relaxed);
}

/// What time it is by the system's clock.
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

/// The monotonic part alone.
#[must_use]
pub(crate) fn mono_ms() -> u64 {
    millis(ORIGIN.elapsed())
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
