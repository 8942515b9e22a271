//! The current time as a value.

/// The current time, which the caller passes in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Now {
    /// Milliseconds of a monotonic clock, from any origin.
    pub mono_ms: u64,
    /// Milliseconds since 1970.
    pub unix_ms: u64,
}
