//! The rate limit that all users of an app share. Each live node enforces an equal share of it, so a
//! request needs no coordination between nodes.
//!
//! Known limit: an app whose clients all connect to one node gets only that node's share.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use chat_proto::error::{Code, Refusal};

use super::usage::Usages;
use crate::base::bucket::{Bucket, Rate};
use crate::rpc::cost;
use crate::schema::rows::policy::AppLimits;

/// An app's burst, in seconds of its rate.
const BURST_S: u64 = 2;
/// How long the clients of a suspended app wait before they connect again.
const SUSPENDED_RETRY_MS: u32 = 30_000;
/// Full buckets are removed when there are more buckets than this, or twice as many as the last sweep left.
/// A full bucket equals a new one.
const FORGET_FROM: usize = 1024;

/// The token buckets of all apps on one node.
#[derive(Debug, Default)]
pub struct AppRateLimiter {
    /// The cluster-wide rate in units per second. 0 means no limit.
    units: u64,
    /// Whether some app has limits of its own.
    has_own: AtomicBool,
    buckets: Mutex<Buckets>,
    /// What the apps have used.
    pub usage: Usages,
}

#[derive(Debug, Default)]
struct Buckets {
    by_app: BTreeMap<String, Bucket>,
    /// The limits of single apps.
    own: BTreeMap<String, AppLimits>,
    /// The number of other live nodes.
    other_nodes: u64,
    /// How many buckets the last sweep left.
    left: usize,
}

impl AppRateLimiter {
    /// Creates a limiter for this many plain SENDs per second and app, cluster-wide. 0 means no limit.
    #[must_use]
    pub fn new(sends_per_second: u32) -> Self {
        Self {
            units: u64::from(sends_per_second) * u64::from(cost::SEND),
            ..Self::default()
        }
    }

    /// Replaces the limits of single apps.
    pub fn set_own(&self, limits: impl Iterator<Item = AppLimits>) {
        let limits = limits.filter(|it| it.suspended() || it.sends_per_second() > 0);
        let own = limits.map(|it| (it.name.clone(), it)).collect();
        let mut buckets = self.lock();
        buckets.own = own;
        self.has_own.store(!buckets.own.is_empty(), Relaxed);
    }

    /// Refuses a suspended app. Its clients keep their unsent messages, and try again later.
    ///
    /// # Errors
    /// UNAVAILABLE.
    pub fn check_not_suspended(&self, app: &str) -> Result<(), Refusal> {
        if self.has_own.load(Relaxed) && self.lock().own.get(app).is_some_and(AppLimits::suspended)
        {
            return Err(Refusal {
                retry_after_ms: Some(SUSPENDED_RETRY_MS),
                ..Refusal::new(
                    Code::Unavailable,
                    "the server's operator has suspended this app",
                )
            });
        }
        Ok(())
    }

    /// Sets the number of live nodes, including this one.
    pub fn share_among(&self, nodes: usize) {
        self.lock().other_nodes = nodes.saturating_sub(1) as u64;
    }

    /// Checks whether an app's limit admits a request.
    ///
    /// # Errors
    /// RATE_LIMITED, with the time until a request will pass.
    pub fn passes(&self, app: &str, now_ms: u64) -> Result<(), Refusal> {
        let passes = self.with(app, now_ms, |bucket, rate| bucket.passes(rate, now_ms));
        passes.unwrap_or(Ok(())).map_err(exceeded)
    }

    /// Checks the limit for an item of a backend's batch, which must leave half of the burst to the app's users.
    ///
    /// # Errors
    /// RATE_LIMITED, with the time until an item will pass.
    pub fn passes_in_bulk(&self, app: &str, now_ms: u64) -> Result<(), Refusal> {
        let passes = self.with(app, now_ms, |bucket, rate| {
            let mut rest = *bucket;
            rest.take(rate, now_ms, rate.burst / 2);
            rest.passes(rate, now_ms)
        });
        passes.unwrap_or(Ok(())).map_err(exceeded)
    }

    /// The part of an estimated cost that a backend pays in advance. It is at most a quarter of the burst, so that a
    /// high estimate refuses none of the app's users.
    #[must_use]
    pub fn advance(&self, app: &str, estimate: u32) -> u32 {
        let most = self.rate(&self.lock(), app).map(|it| it.burst / 4);
        estimate.min(most.and_then(|it| it.try_into().ok()).unwrap_or(u32::MAX))
    }

    /// Admits a request of the server API that counts as this many SENDs, and charges it.
    ///
    /// # Errors
    /// RATE_LIMITED, with the time until a request will pass.
    pub fn admit(&self, app: &str, now_ms: u64, sends: u32) -> Result<(), Refusal> {
        self.passes(app, now_ms)?;
        self.settle(app, now_ms, 0, sends.saturating_mul(cost::SEND));
        Ok(())
    }

    /// Settles the difference between a request's charge and its actual cost.
    pub fn settle(&self, app: &str, now_ms: u64, charged: u32, cost: u32) {
        if charged != cost {
            self.with(app, now_ms, |bucket, rate| {
                match charged.checked_sub(cost) {
                    Some(rest) => bucket.give_back(rate, rest.into()),
                    None => bucket.take(rate, now_ms, (cost - charged).into()),
                }
            });
        }
    }

    /// Charges the worst-case cost of requests whose session ended before their answers. The user pays all
    /// of this estimate. The app pays only what it has, or one user could block all others for a minute.
    pub(super) fn charge_unanswered(&self, app: &str, units: u32) {
        // Time 0 leaves the bucket as it was last seen, because a bucket's time never goes back.
        self.with(app, 0, |bucket, rate| {
            let left = u64::try_from(bucket.units(rate, 0) + 1).unwrap_or(0);
            bucket.take(rate, 0, left.min(units.into()));
        });
    }

    /// Runs `act` on an app's bucket. Without a limit it returns `None` and takes no lock.
    fn with<T>(
        &self,
        app: &str,
        now_ms: u64,
        act: impl FnOnce(&mut Bucket, Rate) -> T,
    ) -> Option<T> {
        if self.units == 0 && !self.has_own.load(Relaxed) {
            return None;
        }
        let buckets = &mut *self.lock();
        let rate = self.rate(buckets, app)?;
        if let Some(bucket) = buckets.by_app.get_mut(app) {
            return Some(act(bucket, rate));
        }
        if buckets.by_app.len() >= FORGET_FROM.max(2 * buckets.left) {
            let mut all = std::mem::take(&mut buckets.by_app);
            all.retain(|app, it| {
                self.rate(buckets, app)
                    .is_some_and(|rate| !it.is_full(rate, now_ms))
            });
            buckets.by_app = all;
            buckets.left = buckets.by_app.len();
        }
        let new = buckets.by_app.entry(app.to_owned());
        Some(act(new.or_insert(Bucket::full(rate, now_ms)), rate))
    }

    /// This node's part of an app's limit, if it has one.
    fn rate(&self, buckets: &Buckets, app: &str) -> Option<Rate> {
        let units = match buckets.own.get(app).map_or(0, AppLimits::sends_per_second) {
            0 => self.units,
            sends => u64::from(sends) * u64::from(cost::SEND),
        };
        let part = units.div_ceil(1 + buckets.other_nodes);
        (part > 0).then(|| Rate::per_second(part, BURST_S * part))
    }

    fn lock(&self) -> MutexGuard<'_, Buckets> {
        // Every critical section leaves the state consistent, so poisoning can be ignored.
        self.buckets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn exceeded(wait_ms: u32) -> Refusal {
    Refusal {
        retry_after_ms: Some(wait_ms),
        ..Refusal::new(Code::RateLimited, "the app's rate limit is exceeded")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimates_of_a_batch_refuse_no_user() {
        let apps = AppRateLimiter::new(10);
        while apps.passes_in_bulk("app", 0).is_ok() {
            apps.settle("app", 0, 0, apps.advance("app", 1_000 * cost::SEND));
        }
        assert!(apps.passes("app", 0).is_ok());
    }

    /// Offers one SEND each ms for ten seconds, and returns how many pass.
    fn passed(apps: &AppRateLimiter, app: &str, from_ms: u64) -> usize {
        let passed = (from_ms..from_ms + 10_000).filter(|now_ms| {
            let passes = apps.passes(app, *now_ms).is_ok();
            apps.settle(app, *now_ms, 0, u32::from(passes) * cost::SEND);
            passes
        });
        passed.count()
    }

    #[test]
    fn a_node_has_its_part_of_the_limit_and_more_when_another_one_is_gone() {
        let apps = AppRateLimiter::new(300);
        apps.share_among(3);
        assert_eq!(passed(&apps, "shop", 0), 200 + 1_000);
        apps.share_among(2);
        assert_eq!(passed(&apps, "shop", 10_000), 1_500);
        assert_eq!(passed(&apps, "bank", 10_000), 300 + 1_500);
        assert_eq!(passed(&AppRateLimiter::new(0), "shop", 0), 10_000);
    }

    #[test]
    fn apps_that_have_spent_nothing_lately_are_forgotten_and_debts_are_not() {
        let apps = AppRateLimiter::new(1);
        apps.settle("shop", 0, 0, 10 * cost::SEND);
        for number in 0..3 * FORGET_FROM {
            apps.passes(&number.to_string(), 0).unwrap();
            assert!(apps.lock().by_app.len() <= FORGET_FROM);
        }
        assert_eq!(
            apps.passes("shop", 0).unwrap_err().retry_after_ms,
            Some(8_001)
        );
        apps.settle("shop", 0, 10 * cost::SEND, cost::SEND);
        apps.passes("shop", 0).unwrap();
    }

    #[test]
    fn a_batch_leaves_half_of_the_burst_to_the_users() {
        let apps = AppRateLimiter::new(10);
        apps.settle("shop", 0, 0, 11 * cost::SEND);
        assert_eq!(
            apps.passes_in_bulk("shop", 0).unwrap_err().retry_after_ms,
            Some(101)
        );
        apps.passes("shop", 0).unwrap();
        apps.passes_in_bulk("shop", 101).unwrap();
    }

    #[test]
    fn a_user_who_leaves_before_the_answers_does_not_lock_out_the_app() {
        let apps = AppRateLimiter::new(10);
        (0..20).for_each(|_| apps.charge_unanswered("shop", 250_000));
        assert_eq!(apps.passes("shop", 0).unwrap_err().retry_after_ms, Some(2));
    }
}
