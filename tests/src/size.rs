//! Tells tests whether to run at their full size, which is too slow for every change.

/// Whether the suite runs with `--long`.
#[must_use]
pub fn is_long() -> bool {
    std::env::var_os("CHAT_TESTS_LONG").is_some()
}
