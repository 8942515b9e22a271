//! Measures for how long a shard has had no serving leader, so that readiness can tell a
//! leadership transfer from an outage.

/// Whether a shard has a serving leader, as one replica sees it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Leaderless {
    /// The replica has not yet been caught up under a serving leader.
    #[default]
    SinceStart,
    No,
    SinceMs(u64),
}

impl Leaderless {
    /// The state after an observation at `now_ms`.
    pub(super) const fn observe(self, is_served: bool, now_ms: u64) -> Self {
        match (self, is_served) {
            (_, true) => Self::No,
            (Self::No, false) => Self::SinceMs(now_ms),
            (unchanged, false) => unchanged,
        }
    }

    pub(super) const fn for_ms(self, now_ms: u64) -> Option<u64> {
        match self {
            Self::SinceStart => None,
            Self::No => Some(0),
            Self::SinceMs(since_ms) => Some(now_ms.saturating_sub(since_ms)),
        }
    }
}
