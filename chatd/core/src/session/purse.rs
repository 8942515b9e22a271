//! What a session may still spend. The device's bucket stands at its user's shard, and is
//! here while the session lives: it comes with the attachment, and what is spent is said
//! to the shard in parts, and at the end. So there is no step more on the way of a request,
//! and a device that connects again finds what it left.
//!
//! The user's bucket stands at the shard only. When it is empty the shard tells all
//! sessions of the user to wait. Until then each may overdraw it by one part of a device's
//! burst (see [`PARTS`]) and one request, whatever that costs.

use chat_wire::{
    error::{Code, Refusal},
    limits::Limits,
};

use crate::{
    bucket::Bucket,
    cost::device_rate,
    message::{Allowance, Now, Wait},
};

/// What is spent is said after this part of the burst.
const PARTS: u64 = 8;

/// Frames in a row that may be refused, or come while nothing is left. With more of them the
/// client is read slowly: what is refused has been decoded, and that is not for nothing.
const TOLD: u32 = 16;
/// For so many more of them nothing is read for so long …
const PAUSE_MS: u64 = 20;
/// … and at most for this: ACKs and PINGs wait, too.
const MAX_PAUSE_MS: u64 = 1_000;
/// So many bytes of a frame that is refused count as one more of them.
const REFUSED_BYTES: usize = 4096;
/// A frame may be so many times as long as its protobuf, as JSON is, and so many bytes more. The rest is padding …
const SPELLED: (usize, usize) = (3, 192);
/// … of which so many bytes count as a frame that was not heeded.
const PADDING_BYTES: usize = 64;
/// Frames that only tell something are free for each event: ACK, CREDIT, MARK and one more.
const SIGNALS_AN_EVENT: u32 = 4;
/// They are for what was just delivered, and not saved up.
const MAX_FREE_SIGNALS: u32 = 200_000;

/// What became of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Heard {
    /// Something was done.
    Served,
    /// It only told something.
    Signal,
    /// It was refused.
    Refused,
}

/// See the module.
#[derive(Clone, Copy, Debug)]
pub(super) struct Purse {
    device: Bucket,
    /// Spent, and not said to the shard yet. Below zero if more was given back.
    unsaid: i64,
    /// All that was spent; what is given back stays in it.
    total: u64,
    /// Inboxes made, and not said yet.
    inboxes: u32,
    /// Until when nothing passes because of the user's bucket; 0 if that was never so.
    wait_until_ms: u64,
    /// Until when nobody new is written to.
    strangers_until_ms: u64,
    /// Until when the node sheds this session's requests.
    shed_until_ms: u64,
    /// Frames that only tell something, and that deliveries have paid for.
    free_signals: u32,
    /// Frames in a row for which nothing was done.
    refused: u32,
    /// Those that came after it had been told often enough to wait, since a pause was made
    /// of them.
    unheeded: u32,
}

impl Purse {
    pub(super) fn new(limits: &Limits, now: Now) -> Self {
        Self {
            device: Bucket::full(device_rate(limits), now.mono_ms),
            unsaid: 0,
            total: 0,
            inboxes: 0,
            wait_until_ms: 0,
            strangers_until_ms: 0,
            shed_until_ms: 0,
            free_signals: 0,
            refused: 0,
            unheeded: 0,
        }
    }

    /// The shard says what the device has left.
    pub(super) fn filled(&mut self, limits: &Limits, now: Now, allowance: &Allowance) {
        let units = allowance.device_units;
        self.device = Bucket::with(device_rate(limits), now.mono_ms, units);
        self.wait(now, Wait::User, allowance.wait_ms);
        self.wait(now, Wait::Strangers, allowance.strangers_wait_ms);
    }

    /// What the device has left, for a new leader: no more than it gained since its user's bucket was empty, which
    /// that leader knows nothing of.
    pub(super) fn left(&mut self, limits: &Limits, now: Now) -> i64 {
        let rate = device_rate(limits);
        let left = self.device.units(rate, now.mono_ms);
        if self.wait_until_ms == 0 {
            return left;
        }
        let mut since_empty = Bucket::with(rate, self.wait_until_ms.min(now.mono_ms), 0);
        left.min(since_empty.units(rate, now.mono_ms))
    }

    /// The shard, or the node, says to wait.
    pub(super) fn wait(&mut self, now: Now, what: Wait, ms: u32) {
        let until_ms = match what {
            Wait::User => &mut self.wait_until_ms,
            Wait::Strangers => &mut self.strangers_until_ms,
            Wait::Overload => &mut self.shed_until_ms,
        };
        *until_ms = match ms {
            0 => now.mono_ms.min(*until_ms),
            _ => now.mono_ms + u64::from(ms),
        };
    }

    /// A frame that only tells something: it is never refused, and what follows waits longer.
    /// Those that belong to deliveries are free.
    pub(super) fn signal(&mut self, limits: &Limits, now: Now, units: u32) -> Heard {
        if let Some(left) = self.free_signals.checked_sub(1) {
            self.free_signals = left;
            return Heard::Signal;
        }
        self.spend(limits, now, units);
        let device_has = self.device.passes(device_rate(limits), now.mono_ms).is_ok();
        if device_has && until(self.wait_until_ms, now).is_none() {
            Heard::Signal
        } else {
            Heard::Refused
        }
    }

    /// Events are sent: the client will say that it has them.
    pub(super) fn delivers(&mut self, events: usize) {
        let events = u32::try_from(events).unwrap_or(u32::MAX);
        let signals = events.saturating_mul(SIGNALS_AN_EVENT);
        self.free_signals = self
            .free_signals
            .saturating_add(signals)
            .min(MAX_FREE_SIGNALS);
    }

    /// What became of a frame of so many bytes. What is refused, and what only tells something
    /// while nothing is left, counts against the client.
    pub(super) fn heard(&mut self, heard: Heard, bytes: usize) {
        match heard {
            Heard::Served => self.refused = 0,
            Heard::Signal => {}
            Heard::Refused => {
                let frames = u32::try_from(1 + bytes / REFUSED_BYTES).unwrap_or(u32::MAX);
                let told = TOLD.saturating_sub(self.refused);
                self.refused = self.refused.saturating_add(frames);
                self.unheeded = self.unheeded.saturating_add(frames.saturating_sub(told));
            }
        }
    }

    /// A frame of so many `bytes` said what takes `meant_bytes`. Prices are of what it says; the rest was decoded
    /// too, and makes a pause.
    pub(super) fn decoded(&mut self, bytes: usize, meant_bytes: usize) {
        let padding = bytes.saturating_sub(meant_bytes * SPELLED.0 + SPELLED.1);
        let frames = u32::try_from(padding.div_ceil(PADDING_BYTES)).unwrap_or(u32::MAX);
        self.unheeded = self.unheeded.saturating_add(frames);
    }

    /// How long the client is not read, in ms: it goes on asking although it is told to wait.
    pub(super) fn take_pause_ms(&mut self) -> Option<u64> {
        let unheeded = std::mem::take(&mut self.unheeded);
        let pause_ms = u64::from(unheeded.div_ceil(TOLD)) * PAUSE_MS;
        (pause_ms > 0).then_some(pause_ms.min(MAX_PAUSE_MS))
    }

    /// Whether a request passes: it may cost what it will.
    ///
    /// # Errors
    /// RATE_LIMITED or OVERLOADED, and when it will: the longest of what makes it wait is
    /// told, so that what is sent then passes.
    pub(super) fn passes(&mut self, limits: &Limits, now: Now) -> Result<(), Refusal> {
        if let Some(wait_ms) = until(self.shed_until_ms, now) {
            let shed = "the server has too much to do, and this client asks for much of it";
            return Err(refusal(Code::Overloaded, shed, wait_ms));
        }
        let user = until(self.wait_until_ms, now).unwrap_or(0);
        let device = self.device.passes(device_rate(limits), now.mono_ms);
        let device = device.err().unwrap_or(0);
        if user > device {
            let fast = "too fast, all devices of the user together";
            return Err(refusal(Code::RateLimited, fast, user));
        }
        if device > 0 {
            return Err(refusal(Code::RateLimited, "too fast", device));
        }
        Ok(())
    }

    /// What is told instead of NOT_FOUND where an inbox would have been made.
    pub(super) fn no_strangers(&self, now: Now) -> Refusal {
        let refused = self.strangers_pass(now).err();
        refused.unwrap_or_else(|| refusal(Code::RateLimited, "try again", 1))
    }

    /// Whether somebody may be named who may be new here.
    ///
    /// # Errors
    /// RATE_LIMITED, and when one may.
    pub(super) fn strangers_pass(&self, now: Now) -> Result<(), Refusal> {
        until(self.strangers_until_ms, now).map_or(Ok(()), |wait_ms| {
            let many = "too many new inboxes in this hour, and each member named counts as one";
            Err(refusal(Code::RateLimited, many, wait_ms))
        })
    }

    pub(super) fn spend(&mut self, limits: &Limits, now: Now, units: u32) {
        self.device
            .take(device_rate(limits), now.mono_ms, u64::from(units));
        self.unsaid += i64::from(units);
        self.total += u64::from(units);
    }

    pub(super) const fn total(&self) -> u64 {
        self.total
    }

    /// A request was charged one amount, and cost another.
    pub(super) fn settle(&mut self, limits: &Limits, now: Now, charged: u32, cost: u32) {
        match charged.checked_sub(cost) {
            Some(rest) => {
                self.device.give_back(device_rate(limits), u64::from(rest));
                self.unsaid -= i64::from(rest);
            }
            None => self.spend(limits, now, cost - charged),
        }
    }

    /// The session ends before it hears what a request costs: the shard is told the worst.
    pub(super) fn settle_unheard(&mut self, charged: u32, cost: u32, inboxes: u32) {
        self.unsaid += i64::from(cost) - i64::from(charged);
        self.made_inboxes(inboxes);
    }

    /// An older session of the device spent this, and said so after this one had begun.
    pub(super) fn spent_before(&mut self, limits: &Limits, now: Now, units: i64) {
        let (rate, amount) = (device_rate(limits), units.unsigned_abs());
        if units < 0 {
            self.device.give_back(rate, amount);
        } else {
            self.device.take(rate, now.mono_ms, amount);
        }
    }

    /// Inboxes were made for what this session sent.
    pub(super) fn made_inboxes(&mut self, inboxes: u32) {
        self.inboxes = self.inboxes.saturating_add(inboxes);
    }

    /// Whether it is time to say what was spent. An inbox is said at once: it costs so much
    /// that the message about it does not matter, and its cap may be as low as one.
    pub(super) fn says(&self, limits: &Limits) -> bool {
        let part = device_rate(limits).burst / PARTS;
        self.unsaid.unsigned_abs() > part || self.inboxes > 0
    }

    /// What was spent since it was said last; `None` for nothing.
    pub(super) fn say(&mut self) -> Option<(i64, u32)> {
        let said = (
            std::mem::take(&mut self.unsaid),
            std::mem::take(&mut self.inboxes),
        );
        (said != (0, 0)).then_some(said)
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
    use crate::cost;

    /// What was refused cost a core: 100,000 frames a second were decoded and answered, and one
    /// PING among seventeen frames was enough to go on.
    #[test]
    fn who_goes_on_asking_is_read_more_slowly_the_more_it_asks() {
        let (limits, now) = (Limits::default(), Now::default());
        let mut purse = Purse::new(&limits, now);
        let mut hears = |frames: u32, heard, bytes| {
            for _ in 0..frames {
                purse.heard(heard, bytes);
            }
            purse.take_pause_ms()
        };
        assert_eq!(hears(TOLD, Heard::Refused, 100), None);
        assert_eq!(hears(1, Heard::Refused, 100), Some(20));
        assert_eq!(hears(5, Heard::Signal, 0), None);
        assert_eq!(hears(TOLD * 4, Heard::Refused, 100), Some(80));
        assert_eq!(hears(1, Heard::Refused, 64 * 1024), Some(40));
        assert_eq!(hears(100_000, Heard::Refused, 100), Some(MAX_PAUSE_MS));
        // One that is served ends it, and a few that are refused are nothing.
        assert_eq!(hears(1, Heard::Served, 100), None);
        assert_eq!(hears(TOLD, Heard::Refused, 100), None);
    }

    /// A phone that said ACK and CREDIT for each of 40,000 events was read slowly; PINGs without
    /// end were not.
    #[test]
    fn signals_that_belong_to_deliveries_are_free_and_others_are_paid_for() {
        let (limits, now) = (Limits::default(), Now::default());
        let mut purse = Purse::new(&limits, now);
        purse.delivers(40_000);
        for _ in 0..160_000 {
            assert_eq!(purse.signal(&limits, now, cost::SIGNAL), Heard::Signal);
        }
        assert_eq!(purse.total(), 0);
        let pings = (0..40_000).map(|_| purse.signal(&limits, now, cost::SIGNAL));
        let refused = pings.filter(|heard| *heard == Heard::Refused).count();
        assert!((20_000..20_100).contains(&refused), "{refused}");
    }

    /// Who waited as long as it was told was refused again.
    #[test]
    fn of_two_bounds_the_longer_wait_is_told() {
        let (limits, now) = (Limits::default(), Now::default());
        for user_ms in [1, 1_000_000] {
            let mut purse = Purse::new(&limits, now);
            purse.spend(&limits, now, 10_000_000);
            purse.wait(now, Wait::User, user_ms);
            let wait_ms = purse.passes(&limits, now).unwrap_err().retry_after_ms;
            let mono_ms = u64::from(wait_ms.unwrap());
            let then = Now { mono_ms, ..now };
            assert_eq!(purse.passes(&limits, then), Ok(()));
        }
    }

    /// It is said after this session had begun with what was left then.
    #[test]
    fn what_an_older_session_was_given_back_is_this_ones() {
        let (limits, now) = (Limits::default(), Now::default());
        let mut purse = Purse::new(&limits, now);
        purse.spend(&limits, now, 1_000_000);
        assert!(purse.passes(&limits, now).is_err());
        purse.spent_before(&limits, now, -1_000_000);
        assert_eq!(purse.passes(&limits, now), Ok(()));
    }

    #[test]
    fn a_new_leader_hears_of_less_only_while_the_users_bucket_was_empty_lately() {
        let limits = Limits::default();
        let at = |mono_ms| Now {
            mono_ms,
            ..Now::default()
        };
        let mut purse = Purse::new(&limits, at(1_000));
        let full = purse.left(&limits, at(1_000));
        // As with each attachment.
        purse.wait(at(1_000), Wait::User, 0);
        assert_eq!(purse.left(&limits, at(1_000)), full);
        purse.wait(at(1_000), Wait::User, 500);
        assert_eq!(purse.left(&limits, at(1_000)), 0);
        purse.wait(at(1_100), Wait::User, 0);
        assert_eq!(purse.left(&limits, at(1_100)), 0);
        assert_eq!(purse.left(&limits, at(100_000)), full);
    }
}
