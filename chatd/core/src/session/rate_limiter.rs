//! The rate limiter of one session.
//!
//! The device's token bucket is stored at its user's shard and lent to the session when it attaches. The
//! session reports its spending in batches and when it ends. A request thus needs no extra round trip, and
//! a device that reconnects finds the balance that it left.
//!
//! The user's bucket stays at the shard, which tells all of the user's sessions to wait when it is empty.
//! Until then each session can overdraw it by one fraction of a device's burst (see [`PARTS`]) plus one
//! request of any cost.

use chat_proto::{
    error::{Code, Refusal},
    limits::Limits,
};

use crate::base::bucket::Bucket;
use crate::base::time::Now;
use crate::rpc::cost::device_rate;
use crate::rpc::session::{Allowance, Wait};

/// Spending is reported to the shard whenever it reaches the burst divided by this.
const PARTS: u64 = 8;

/// How many consecutive frames may be refused, or arrive with an empty bucket, before reads from the client
/// are throttled. Even a refused frame costs its decoding.
const MAX_CONSECUTIVE_REFUSALS: u32 = 16;
/// The pause in reading for each further run of that many frames.
const PAUSE_MS: u64 = 20;
/// The longest pause, which is bounded because ACKs and PINGs wait too.
const MAX_PAUSE_MS: u64 = 1_000;
/// A refused frame counts as one more refusal for each multiple of this size.
const REFUSED_BYTES: usize = 4096;
/// The factor and the extra bytes by which a frame may exceed its protobuf size, as JSON does. The rest is
/// padding.
const ENCODING_OVERHEAD: (usize, usize) = (3, 192);
/// This much padding counts as one frame that ignored the rate limit.
const PADDING_BYTES: usize = 64;
/// The free signal frames for each delivered event: ACK, CREDIT, MARK and one more.
const SIGNALS_PER_EVENT: u32 = 4;
/// The most free signals that can accumulate. They are meant for recent deliveries.
const MAX_FREE_SIGNALS: u32 = 200_000;

/// How the session has handled a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The request was served.
    Served,
    /// The frame was a signal, such as an ACK, and not a request.
    Signal,
    /// The frame was refused.
    Refused,
}

/// A session's token bucket, with its unreported spending, the waits imposed on it and its count of
/// refusals.
#[derive(Clone, Copy, Debug)]
pub(super) struct SessionRateLimiter {
    device: Bucket,
    /// Units spent and not yet reported to the shard. It is negative if refunds exceed them.
    unreported: i64,
    /// All units spent. Refunds are not subtracted.
    total: u64,
    /// Inboxes created and not yet reported to the shard.
    inboxes: u32,
    /// Until when the user's empty bucket blocks requests, or 0 if it never has.
    wait_until_ms: u64,
    /// Until when the session may create no inbox.
    new_inbox_wait_until_ms: u64,
    /// Until when the node sheds this session's requests.
    shed_until_ms: u64,
    /// The signal frames that deliveries have paid for.
    free_signals: u32,
    /// Consecutive frames that were not served.
    refused: u32,
    /// Frames beyond the tolerated refusals that have not yet caused a pause.
    excess_refusals: u32,
}

impl SessionRateLimiter {
    pub(super) fn new(limits: &Limits, now: Now) -> Self {
        Self {
            device: Bucket::full(device_rate(limits), now.mono_ms),
            unreported: 0,
            total: 0,
            inboxes: 0,
            wait_until_ms: 0,
            new_inbox_wait_until_ms: 0,
            shed_until_ms: 0,
            free_signals: 0,
            refused: 0,
            excess_refusals: 0,
        }
    }

    /// Takes the device's balance from the shard.
    pub(super) fn filled(&mut self, limits: &Limits, now: Now, allowance: &Allowance) {
        let units = allowance.device_units;
        self.device = Bucket::with(device_rate(limits), now.mono_ms, units);
        self.wait(now, Wait::User, allowance.wait_ms);
        self.wait(now, Wait::NewInboxes, allowance.new_inbox_wait_ms);
    }

    /// The device's balance to pass to a new leader. It is capped at what the device has gained since its
    /// user's bucket was empty, because the new leader does not know of that.
    pub(super) fn left(&mut self, limits: &Limits, now: Now) -> i64 {
        let rate = device_rate(limits);
        let left = self.device.units(rate, now.mono_ms);
        if self.wait_until_ms == 0 {
            return left;
        }
        let mut since_empty = Bucket::with(rate, self.wait_until_ms.min(now.mono_ms), 0);
        left.min(since_empty.units(rate, now.mono_ms))
    }

    /// Records a wait that the shard or the node has imposed.
    pub(super) fn wait(&mut self, now: Now, what: Wait, ms: u32) {
        let until_ms = match what {
            Wait::User => &mut self.wait_until_ms,
            Wait::NewInboxes => &mut self.new_inbox_wait_until_ms,
            Wait::Overload => &mut self.shed_until_ms,
        };
        *until_ms = match ms {
            0 => now.mono_ms.min(*until_ms),
            _ => now.mono_ms + u64::from(ms),
        };
    }

    /// Charges for a signal frame. A signal is never refused, but it delays later requests. Signals that
    /// answer deliveries are free.
    pub(super) fn signal(&mut self, limits: &Limits, now: Now, units: u32) -> Verdict {
        if let Some(left) = self.free_signals.checked_sub(1) {
            self.free_signals = left;
            return Verdict::Signal;
        }
        self.spend(limits, now, units);
        let device_has = self.device.passes(device_rate(limits), now.mono_ms).is_ok();
        if device_has && until(self.wait_until_ms, now).is_none() {
            Verdict::Signal
        } else {
            Verdict::Refused
        }
    }

    /// Grants free signals for delivered events, which the client will acknowledge.
    pub(super) fn delivers(&mut self, events: usize) {
        let events = u32::try_from(events).unwrap_or(u32::MAX);
        let signals = events.saturating_mul(SIGNALS_PER_EVENT);
        self.free_signals = self
            .free_signals
            .saturating_add(signals)
            .min(MAX_FREE_SIGNALS);
    }

    /// Records how a frame was handled. Refusals, and signals that meet an empty bucket, count against the
    /// client.
    pub(super) fn record_frame(&mut self, verdict: Verdict, bytes: usize) {
        match verdict {
            Verdict::Served => self.refused = 0,
            Verdict::Signal => {}
            Verdict::Refused => {
                let frames = u32::try_from(1 + bytes / REFUSED_BYTES).unwrap_or(u32::MAX);
                let told = MAX_CONSECUTIVE_REFUSALS.saturating_sub(self.refused);
                self.refused = self.refused.saturating_add(frames);
                self.excess_refusals = self
                    .excess_refusals
                    .saturating_add(frames.saturating_sub(told));
            }
        }
    }

    /// Records a frame of `bytes` whose content needs only `meant_bytes`. Costs depend on the content, so
    /// the padding is paid for with a pause.
    pub(super) fn decoded(&mut self, bytes: usize, meant_bytes: usize) {
        let padding = bytes.saturating_sub(meant_bytes * ENCODING_OVERHEAD.0 + ENCODING_OVERHEAD.1);
        let frames = u32::try_from(padding.div_ceil(PADDING_BYTES)).unwrap_or(u32::MAX);
        self.excess_refusals = self.excess_refusals.saturating_add(frames);
    }

    /// How long to stop reading from a client that ignores its rate limit, in ms.
    pub(super) fn take_pause_ms(&mut self) -> Option<u64> {
        let excess_refusals = std::mem::take(&mut self.excess_refusals);
        let pause_ms = u64::from(excess_refusals.div_ceil(MAX_CONSECUTIVE_REFUSALS)) * PAUSE_MS;
        (pause_ms > 0).then_some(pause_ms.min(MAX_PAUSE_MS))
    }

    /// Admits a request whatever its cost, unless a limit is exhausted.
    ///
    /// # Errors
    /// RATE_LIMITED or OVERLOADED with a retry delay. The longest applicable delay is given, so that a
    /// retry after it passes.
    pub(super) fn passes(&mut self, limits: &Limits, now: Now) -> Result<(), Refusal> {
        if let Some(wait_ms) = until(self.shed_until_ms, now) {
            let shed = "the server is overloaded, and this client is among its top consumers";
            return Err(refusal(Code::Overloaded, shed, wait_ms));
        }
        let user = until(self.wait_until_ms, now).unwrap_or(0);
        let device = self.device.passes(device_rate(limits), now.mono_ms);
        let device = device.err().unwrap_or(0);
        if user > device {
            let fast = "the user's rate limit is exceeded";
            return Err(refusal(Code::RateLimited, fast, user));
        }
        if device > 0 {
            return Err(refusal(
                Code::RateLimited,
                "the device's rate limit is exceeded",
                device,
            ));
        }
        Ok(())
    }

    /// The refusal that replaces NOT_FOUND when the limit on new inboxes prevented creating one.
    pub(super) fn new_inbox_refusal(&self, now: Now) -> Refusal {
        let refused = self.check_new_inbox_limit(now).err();
        refused.unwrap_or_else(|| refusal(Code::RateLimited, "try again", 1))
    }

    /// Checks whether a request may name a user who might have no inbox yet.
    ///
    /// # Errors
    /// RATE_LIMITED with a retry delay.
    pub(super) fn check_new_inbox_limit(&self, now: Now) -> Result<(), Refusal> {
        until(self.new_inbox_wait_until_ms, now).map_or(Ok(()), |wait_ms| {
            let many = "too many new inboxes in this hour, and each member named counts as one";
            Err(refusal(Code::RateLimited, many, wait_ms))
        })
    }

    pub(super) fn spend(&mut self, limits: &Limits, now: Now, units: u32) {
        self.device
            .take(device_rate(limits), now.mono_ms, u64::from(units));
        self.unreported += i64::from(units);
        self.total += u64::from(units);
    }

    pub(super) const fn total(&self) -> u64 {
        self.total
    }

    /// Settles the difference between a request's charge and its actual cost.
    pub(super) fn settle(&mut self, limits: &Limits, now: Now, charged: u32, cost: u32) {
        match charged.checked_sub(cost) {
            Some(rest) => {
                self.device.give_back(device_rate(limits), u64::from(rest));
                self.unreported -= i64::from(rest);
            }
            None => self.spend(limits, now, cost - charged),
        }
    }

    /// Charges the worst case for a request whose session ends before its answer.
    pub(super) fn settle_unanswered(&mut self, charged: u32, cost: u32, inboxes: u32) {
        self.unreported += i64::from(cost) - i64::from(charged);
        self.made_inboxes(inboxes);
    }

    /// Applies spending that an older session of the device reported after this one had begun.
    pub(super) fn spent_before(&mut self, limits: &Limits, now: Now, units: i64) {
        let (rate, amount) = (device_rate(limits), units.unsigned_abs());
        if units < 0 {
            self.device.give_back(rate, amount);
        } else {
            self.device.take(rate, now.mono_ms, amount);
        }
    }

    /// Counts the inboxes that were created for what this session sent.
    pub(super) fn made_inboxes(&mut self, inboxes: u32) {
        self.inboxes = self.inboxes.saturating_add(inboxes);
    }

    /// Whether spending should be reported now. A new inbox is reported at once, because it costs far more
    /// than the report and its limit may be as low as one.
    pub(super) fn should_report(&self, limits: &Limits) -> bool {
        let part = device_rate(limits).burst / PARTS;
        self.unreported.unsigned_abs() > part || self.inboxes > 0
    }

    /// Takes the spending since the last report, if there is any.
    pub(super) fn take_report(&mut self) -> Option<(i64, u32)> {
        let reported = (
            std::mem::take(&mut self.unreported),
            std::mem::take(&mut self.inboxes),
        );
        (reported != (0, 0)).then_some(reported)
    }
}

fn until(until_ms: u64, now: Now) -> Option<u32> {
    let wait_ms = until_ms
        .checked_sub(now.mono_ms)
        .filter(|wait_ms| *wait_ms > 0)?;
    Some(u32::try_from(wait_ms).unwrap_or(u32::MAX))
}

fn refusal(code: Code, why: &str, wait_ms: u32) -> Refusal {
    Refusal {
        retry_after_ms: Some(wait_ms),
        ..Refusal::new(code, format!("{why}: wait {wait_ms} ms"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::cost;
    use crate::runtime::fixtures::monotonic;

    /// Refused frames cost CPU too, so a flood of them must be throttled even if it contains PINGs.
    #[test]
    fn who_goes_on_asking_is_read_more_slowly_the_more_it_asks() {
        let (limits, now) = (Limits::default(), Now::default());
        let mut rate_limiter = SessionRateLimiter::new(&limits, now);
        let mut hears = |frames: u32, verdict, bytes| {
            for _ in 0..frames {
                rate_limiter.record_frame(verdict, bytes);
            }
            rate_limiter.take_pause_ms()
        };
        assert_eq!(hears(MAX_CONSECUTIVE_REFUSALS, Verdict::Refused, 100), None);
        assert_eq!(hears(1, Verdict::Refused, 100), Some(20));
        assert_eq!(hears(5, Verdict::Signal, 0), None);
        assert_eq!(
            hears(MAX_CONSECUTIVE_REFUSALS * 4, Verdict::Refused, 100),
            Some(80)
        );
        assert_eq!(hears(1, Verdict::Refused, 64 * 1024), Some(40));
        assert_eq!(hears(100_000, Verdict::Refused, 100), Some(MAX_PAUSE_MS));
        // A served frame ends the throttling, and a few refused frames cause no pause.
        assert_eq!(hears(1, Verdict::Served, 100), None);
        assert_eq!(hears(MAX_CONSECUTIVE_REFUSALS, Verdict::Refused, 100), None);
    }

    /// A client that sends ACK and CREDIT for each of 40,000 events is not throttled, but endless PINGs
    /// are.
    #[test]
    fn signals_that_belong_to_deliveries_are_free_and_others_are_paid_for() {
        let (limits, now) = (Limits::default(), Now::default());
        let mut rate_limiter = SessionRateLimiter::new(&limits, now);
        rate_limiter.delivers(40_000);
        for _ in 0..160_000 {
            assert_eq!(
                rate_limiter.signal(&limits, now, cost::SIGNAL),
                Verdict::Signal
            );
        }
        assert_eq!(rate_limiter.total(), 0);
        let pings = (0..40_000).map(|_| rate_limiter.signal(&limits, now, cost::SIGNAL));
        let refused = pings.filter(|verdict| *verdict == Verdict::Refused).count();
        assert!((20_000..20_100).contains(&refused), "{refused}");
    }

    /// A client that waits as long as it was told must not be refused again.
    #[test]
    fn of_two_bounds_the_longer_wait_is_told() {
        let (limits, now) = (Limits::default(), Now::default());
        for user_ms in [1, 1_000_000] {
            let mut rate_limiter = SessionRateLimiter::new(&limits, now);
            rate_limiter.spend(&limits, now, 10_000_000);
            rate_limiter.wait(now, Wait::User, user_ms);
            let wait_ms = rate_limiter
                .passes(&limits, now)
                .unwrap_err()
                .retry_after_ms;
            let mono_ms = u64::from(wait_ms.unwrap());
            let then = Now { mono_ms, ..now };
            assert_eq!(rate_limiter.passes(&limits, then), Ok(()));
        }
    }

    /// The refund is reported after this session has begun with the balance from before it.
    #[test]
    fn what_an_older_session_was_given_back_is_this_ones() {
        let (limits, now) = (Limits::default(), Now::default());
        let mut rate_limiter = SessionRateLimiter::new(&limits, now);
        rate_limiter.spend(&limits, now, 1_000_000);
        assert!(rate_limiter.passes(&limits, now).is_err());
        rate_limiter.spent_before(&limits, now, -1_000_000);
        assert_eq!(rate_limiter.passes(&limits, now), Ok(()));
    }

    #[test]
    fn a_new_leader_hears_of_less_only_while_the_users_bucket_was_empty_lately() {
        let limits = Limits::default();
        let at = |mono_ms| monotonic(mono_ms);
        let mut rate_limiter = SessionRateLimiter::new(&limits, at(1_000));
        let full = rate_limiter.left(&limits, at(1_000));
        // Each attachment announces a wait of 0.
        rate_limiter.wait(at(1_000), Wait::User, 0);
        assert_eq!(rate_limiter.left(&limits, at(1_000)), full);
        rate_limiter.wait(at(1_000), Wait::User, 500);
        assert_eq!(rate_limiter.left(&limits, at(1_000)), 0);
        rate_limiter.wait(at(1_100), Wait::User, 0);
        assert_eq!(rate_limiter.left(&limits, at(1_100)), 0);
        assert_eq!(rate_limiter.left(&limits, at(100_000)), full);
    }
}
