//! An integer token bucket that allows an overdraft. The rate is an argument of each call, so a limit
//! can change while the bucket is in use.
//!
//! A request passes whenever the level is above zero, whatever it costs. The level may then be
//! negative, and nothing passes until it is positive again. One large request is therefore always
//! possible, and is paid for afterwards. The overdraft is bounded by [`MAX_OVERDRAFT_MS`], or by the rate's
//! period if that is longer.

/// The longest time that an overdraft takes to refill. Any larger overdraft is forgiven.
pub(crate) const MAX_OVERDRAFT_MS: u64 = 60_000;

/// The refill rate and capacity of a token bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// The units that are added in each period.
    pub units: u64,
    /// The length of the period.
    pub per_ms: u64,
    /// The capacity, in units.
    pub burst: u64,
}

impl Rate {
    /// A rate of `units` per second.
    #[must_use]
    pub(crate) const fn per_second(units: u64, burst: u64) -> Self {
        Self {
            units,
            per_ms: 1_000,
            burst,
        }
    }

    /// A rate of `units` per hour, with a burst of the same size.
    #[must_use]
    pub(crate) const fn an_hour(units: u64) -> Self {
        Self {
            units,
            per_ms: 3_600_000,
            burst: units,
        }
    }

    fn scaled(self, units: u64) -> i64 {
        i64::try_from(units.saturating_mul(self.per_ms)).unwrap_or(i64::MAX)
    }

    fn filled_in(self, ms: u64) -> i64 {
        i64::try_from(self.units.saturating_mul(ms)).unwrap_or(i64::MAX)
    }

    fn lowest(self) -> i64 {
        -self.filled_in(MAX_OVERDRAFT_MS.max(self.per_ms))
    }
}

/// The state of one token bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bucket {
    /// The level in fractions of a unit: `per_ms` fractions make one unit, and each ms adds `units`.
    level: i64,
    /// The forgiven part of the overdraft. Refunds offset it first, until the level is back at zero.
    forgiven: i64,
    at_ms: u64,
}

impl Bucket {
    /// Creates a full bucket.
    #[must_use]
    pub(crate) fn full(rate: Rate, now_ms: u64) -> Self {
        Self {
            level: rate.scaled(rate.burst),
            forgiven: 0,
            at_ms: now_ms,
        }
    }

    /// Creates a bucket that holds `units`. A negative value is an overdraft.
    #[must_use]
    pub(crate) fn with(rate: Rate, now_ms: u64, units: i64) -> Self {
        let level = rate.scaled(units.unsigned_abs());
        let level = if units < 0 { -level } else { level };
        Self {
            level: level.clamp(rate.lowest(), rate.scaled(rate.burst)),
            forgiven: 0,
            at_ms: now_ms,
        }
    }

    fn fill(&mut self, rate: Rate, now_ms: u64) {
        let gained = rate.filled_in(now_ms.saturating_sub(self.at_ms));
        self.level = self
            .level
            .saturating_add(gained)
            .min(rate.scaled(rate.burst));
        self.at_ms = self.at_ms.max(now_ms);
        if self.level >= 0 {
            self.forgiven = 0;
        }
    }

    /// Checks whether a request may pass.
    ///
    /// # Errors
    /// The time in ms until a request may pass, at least 1.
    pub(crate) fn passes(&mut self, rate: Rate, now_ms: u64) -> Result<(), u32> {
        self.fill(rate, now_ms);
        if self.level > 0 {
            return Ok(());
        }
        let missing = self.level.unsigned_abs() + 1;
        let wait_ms = missing.div_ceil(rate.units.max(1));
        Err(u32::try_from(wait_ms).unwrap_or(u32::MAX))
    }

    /// Takes units, overdrawing the bucket if necessary.
    pub(crate) fn take(&mut self, rate: Rate, now_ms: u64, units: u64) {
        self.fill(rate, now_ms);
        let left = self.level.saturating_sub(rate.scaled(units));
        self.level = left.max(rate.lowest());
        self.forgiven = self.forgiven.saturating_add(self.level - left);
    }

    /// Refunds units that were overcharged.
    pub(crate) fn give_back(&mut self, rate: Rate, units: u64) {
        let units = rate.scaled(units);
        let forgiven = self.forgiven.min(units);
        self.forgiven -= forgiven;
        let level = self.level.saturating_add(units - forgiven);
        self.level = level.min(rate.scaled(rate.burst));
    }

    /// Refills the bucket, and returns the whole units that it holds, rounded down.
    #[must_use]
    pub(crate) fn units(&mut self, rate: Rate, now_ms: u64) -> i64 {
        self.fill(rate, now_ms);
        self.level
            .div_euclid(i64::try_from(rate.per_ms).unwrap_or(i64::MAX))
    }

    /// Whether the bucket is full, and so equal to a new one.
    #[must_use]
    pub(crate) fn is_full(&mut self, rate: Rate, now_ms: u64) -> bool {
        self.fill(rate, now_ms);
        self.level >= rate.scaled(rate.burst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATE: Rate = Rate::per_second(100, 5);

    /// Refunding the forgiven part of a charge would let a client gain units from repeated refusals.
    #[test]
    fn forgiven_debt_is_not_refunded() {
        let mut bucket = Bucket::full(RATE, 0);
        let before = bucket.units(RATE, 0);
        for _ in 0..10 {
            bucket.take(RATE, 0, 1_000_000);
            bucket.give_back(RATE, 999_999);
        }
        assert_eq!(bucket.units(RATE, 0), before - 10);
    }

    #[test]
    fn a_burst_passes_then_the_rate_and_the_time_to_wait_is_true() {
        let mut bucket = Bucket::full(RATE, 0);
        for _ in 0..5 {
            assert_eq!(bucket.passes(RATE, 0), Ok(()));
            bucket.take(RATE, 0, 1);
        }
        assert_eq!(bucket.passes(RATE, 0), Err(1));
        assert_eq!(bucket.passes(RATE, 1), Ok(()));
        bucket.take(RATE, 1, 1);
        assert_eq!(bucket.passes(RATE, 1), Err(10));
        assert_eq!(bucket.passes(RATE, 10), Err(1));
        assert_eq!(bucket.passes(RATE, 11), Ok(()));
        // Idle time never saves up more than the burst.
        assert_eq!(bucket.units(RATE, 1_000_000), 5);
        assert!(bucket.is_full(RATE, 1_000_000));
    }

    #[test]
    fn what_is_dearer_than_the_bucket_passes_once_and_is_paid_for_afterwards() {
        let mut bucket = Bucket::full(RATE, 0);
        assert_eq!(bucket.passes(RATE, 0), Ok(()));
        bucket.take(RATE, 0, 105);
        assert_eq!(bucket.units(RATE, 0), -100);
        let wait_ms = bucket.passes(RATE, 0).unwrap_err();
        assert_eq!(wait_ms, 1_001);
        assert!(bucket.passes(RATE, u64::from(wait_ms) - 1).is_err());
        assert_eq!(bucket.passes(RATE, u64::from(wait_ms)), Ok(()));
    }

    #[test]
    fn debt_is_bounded_and_what_is_given_back_is_never_more_than_the_burst() {
        let mut bucket = Bucket::full(RATE, 0);
        bucket.take(RATE, 0, u64::MAX);
        let wait_ms = bucket.passes(RATE, 0).unwrap_err();
        assert_eq!(u64::from(wait_ms), MAX_OVERDRAFT_MS + 1);
        bucket.give_back(RATE, u64::MAX);
        assert_eq!(bucket.units(RATE, 0), 5);
        let hour = Rate::an_hour(2_000);
        let mut bucket = Bucket::with(hour, 0, -10);
        assert_eq!(bucket.passes(hour, 0), Err(18_001));
    }

    /// Forgiving an hourly bucket's overdraft after a minute would let a user exceed the limit every
    /// minute.
    #[test]
    fn a_debt_to_an_hours_bucket_is_owed_for_longer_than_a_minute() {
        let hour = Rate::an_hour(2_000);
        let mut bucket = Bucket::full(hour, 0);
        bucket.take(hour, 0, 3_000);
        assert_eq!(bucket.passes(hour, 0), Err(1_800_001));
    }
}
