//! The timeouts of the tests, and the polling of state that no event announces.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

/// Nothing takes this long on a loaded machine unless it hangs.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// The limit for something that must happen before an idle timeout of the server could cause it.
pub const SHORT_TIMEOUT: Duration = Duration::from_secs(20);
const MIN_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// The pause before the next check, or `None` after the deadline. It grows with the wait, so that a short
/// wait ends promptly and a long one costs little CPU time.
fn pause(began: Instant, within: Duration) -> Option<Duration> {
    let waited = began.elapsed();
    (waited < within).then(|| (waited / 5).clamp(MIN_PAUSE, MAX_PAUSE))
}

/// Repeats a check until it passes.
///
/// # Errors
/// The check's last error, after the deadline.
pub fn poll<T>(within: Duration, mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match (check(), pause(began, within)) {
            (Err(_), Some(pause)) => std::thread::sleep(pause),
            (result, _) => return result.with_context(|| format!("timed out after {within:?}")),
        }
    }
}

/// Like [`poll`], for an asynchronous check.
///
/// # Errors
/// As for [`poll`].
pub async fn poll_async<T>(
    within: Duration,
    mut check: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let began = Instant::now();
    loop {
        match (check().await, pause(began, within)) {
            (Err(_), Some(pause)) => tokio::time::sleep(pause).await,
            (result, _) => return result.with_context(|| format!("timed out after {within:?}")),
        }
    }
}

/// Repeats an asynchronous check until it passes.
///
/// # Errors
/// The check's last error, after [`TIMEOUT`].
pub async fn eventually<T>(check: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    poll_async(TIMEOUT, check).await
}

/// Waits until a condition holds.
///
/// # Panics
/// After [`TIMEOUT`].
#[track_caller]
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let waited = poll(TIMEOUT, || holds().then_some(()).context("not yet"));
    assert!(waited.is_ok(), "timed out waiting until {what}");
}
