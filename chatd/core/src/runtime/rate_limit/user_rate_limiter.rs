//! The per-user rate limiter at the leader of the user's shard. It keeps a token bucket for each
//! device, one for all devices of the user, and one each for new inboxes, new sessions and catching up.
//!
//! The buckets are soft state, so they are full after a restart. A new leader learns a device's level
//! from each session that reattaches. Sessions report what they have spent, and when the user's bucket
//! is empty, all sessions of the user wait. An account is kept until all its buckets are full again,
//! even without a session, so reconnecting gains nothing and idle users take no memory.
//!
//! The catch-up bucket is large enough that a phone with 100,000 missed events does not notice it. A
//! user who empties it waits for further pages.
//!
//! Bounds: a user has at most [`MAX_DEVICES`] device buckets, and one more evicts the fullest. A shard
//! has at most [`MAX_IDLE_ACCOUNTS`] more accounts than connected users. One more evicts the account without a
//! session that the sweep visited longest ago, together with its overdraft.

use std::collections::{BTreeMap, VecDeque};

use chat_proto::ids::{DeviceId, UserId};
use smallvec::SmallVec;

use crate::base::bucket::{Bucket, Rate};
use crate::base::time::Now;
use crate::rpc::cost::{self, device_rate};
use crate::rpc::session::{Allowance, Wait};
use crate::runtime::interface::HostSettings;

/// The most devices of one user whose buckets are kept.
const MAX_DEVICES: usize = 32;
/// The most accounts that a shard keeps beyond one for each user with a session.
pub(crate) const MAX_IDLE_ACCOUNTS: usize = 16 * 1024;
/// The catch-up rate, in units of [`cost::caught_up`]: about 20 MB/s, with a burst of 100 MB.
const CATCH_UP: Rate = Rate::per_second(20_000, 100_000);
/// The rate at which a user may start sessions. Each start costs a command and several reads.
const HELLOS: Rate = Rate::per_second(10, 200);
/// The number of accounts that the sweep visits whenever an account is created.
const SWEEP_ACCOUNTS: usize = 4;

/// The token buckets of the users of one shard.
#[derive(Debug, Default)]
pub(crate) struct UserRateLimiter {
    users: BTreeMap<UserId, Account>,
    /// The users with an account, in the order of the sweep.
    queue: VecDeque<UserId>,
    /// The number of sessions of each connected user.
    sessions: BTreeMap<UserId, u32>,
}

#[derive(Debug)]
struct Account {
    user: Bucket,
    inboxes: Bucket,
    pages: Bucket,
    hellos: Bucket,
    devices: SmallVec<(DeviceId, Bucket), 1>,
    /// Whether the user's sessions were told to wait for the user's bucket.
    told_to_wait: bool,
}

fn user_rate(settings: &HostSettings) -> Rate {
    let device = device_rate(&settings.limits);
    let times = u64::from(settings.user_devices);
    Rate {
        units: device.units * times,
        burst: device.burst * times,
        ..device
    }
}

fn inbox_rate(settings: &HostSettings) -> Rate {
    Rate::an_hour(u64::from(settings.new_inboxes_per_hour))
}

impl Account {
    fn new(settings: &HostSettings, now: Now) -> Self {
        Self {
            user: Bucket::full(user_rate(settings), now.mono_ms),
            inboxes: Bucket::full(inbox_rate(settings), now.mono_ms),
            pages: Bucket::full(CATCH_UP, now.mono_ms),
            hellos: Bucket::full(HELLOS, now.mono_ms),
            devices: SmallVec::new(),
            told_to_wait: false,
        }
    }

    /// The bucket of a device; a new device's is full.
    fn device(&mut self, settings: &HostSettings, now: Now, device: DeviceId) -> &mut Bucket {
        let rate = device_rate(&settings.limits);
        let at = self.devices.iter().position(|(id, _)| *id == device);
        let at = at.unwrap_or_else(|| {
            if self.devices.len() >= MAX_DEVICES {
                let fullest = (0..self.devices.len())
                    .max_by_key(|at| self.devices[*at].1.units(rate, now.mono_ms));
                self.devices.swap_remove(fullest.unwrap_or(0));
            }
            self.devices.push((device, Bucket::full(rate, now.mono_ms)));
            self.devices.len() - 1
        });
        &mut self.devices[at].1
    }

    fn wait_ms(&mut self, settings: &HostSettings, now: Now) -> u32 {
        let passes = self.user.passes(user_rate(settings), now.mono_ms);
        passes.err().unwrap_or(0)
    }

    fn new_inbox_wait_ms(&mut self, settings: &HostSettings, now: Now) -> u32 {
        let passes = self.inboxes.passes(inbox_rate(settings), now.mono_ms);
        passes.err().unwrap_or(0)
    }

    /// Whether all buckets are full, so that forgetting the account loses nothing.
    fn is_new(&mut self, settings: &HostSettings, now: Now) -> bool {
        let device = device_rate(&settings.limits);
        self.user.is_full(user_rate(settings), now.mono_ms)
            && self.inboxes.is_full(inbox_rate(settings), now.mono_ms)
            && self.pages.is_full(CATCH_UP, now.mono_ms)
            && self.hellos.is_full(HELLOS, now.mono_ms)
            && self
                .devices
                .iter_mut()
                .all(|(_, bucket)| bucket.is_full(device, now.mono_ms))
    }
}

impl UserRateLimiter {
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.users.len()
    }

    fn of(&mut self, settings: &HostSettings, now: Now, user: UserId) -> &mut Account {
        if !self.users.contains_key(&user) {
            self.sweep(settings, now);
            self.queue.push_back(user);
        }
        self.users
            .entry(user)
            .or_insert_with(|| Account::new(settings, now))
    }

    /// How long a user waits for the next page of events or marks, in ms.
    pub(crate) fn waits_for_pages_ms(&mut self, now: Now, user: UserId) -> Option<u32> {
        let account = self.users.get_mut(&user)?;
        account.pages.passes(CATCH_UP, now.mono_ms).err()
    }

    /// Charges a page of events or marks to the user's catch-up bucket.
    pub(crate) fn caught_up(
        &mut self,
        settings: &HostSettings,
        now: Now,
        user: UserId,
        units: u32,
    ) {
        let account = self.of(settings, now, user);
        account.pages.take(CATCH_UP, now.mono_ms, u64::from(units));
    }

    /// Checks and charges the user's limit on new sessions.
    ///
    /// # Errors
    /// The time in ms until another session may start.
    pub(crate) fn charge_session_start(
        &mut self,
        settings: &HostSettings,
        now: Now,
        user: UserId,
    ) -> Result<(), u32> {
        let account = self.of(settings, now, user);
        let passes = account.hellos.passes(HELLOS, now.mono_ms);
        if passes.is_ok() {
            account.hellos.take(HELLOS, now.mono_ms, 1);
        }
        passes
    }

    /// Charges the start of a session, and returns what its device may spend. A session that reattaches
    /// after a leader change reports its own level as `left`.
    pub(crate) fn begin(
        &mut self,
        settings: &HostSettings,
        now: Now,
        user: UserId,
        device: DeviceId,
        left: Option<i64>,
    ) -> Allowance {
        *self.sessions.entry(user).or_default() += 1;
        let account = self.of(settings, now, user);
        let all = user_rate(settings);
        let one = device_rate(&settings.limits);
        let is_known = account.devices.iter().any(|(known, _)| *known == device);
        let pays = match left {
            None => u64::from(cost::HELLO),
            Some(_) if is_known => 0,
            Some(units) => one.burst.saturating_sub_signed(units),
        };
        // Several devices may each report an empty bucket, which must not overdraw the user's.
        let has = account.user.units(all, now.mono_ms).max(0);
        let most = left.map_or(pays, |units| has.abs_diff(units.min(0)));
        account.user.take(all, now.mono_ms, pays.min(most));
        let bucket = account.device(settings, now, device);
        bucket.take(one, now.mono_ms, pays);
        Allowance {
            device_units: bucket.units(one, now.mono_ms),
            wait_ms: account.wait_ms(settings, now),
            new_inbox_wait_ms: account.new_inbox_wait_ms(settings, now),
        }
    }

    /// Charges or refunds a device's units, and charges the inboxes that it created. Returns the waits
    /// to announce to all sessions of the user. A wait of 0 ends an earlier one.
    pub(crate) fn spent(
        &mut self,
        settings: &HostSettings,
        now: Now,
        user: UserId,
        device: DeviceId,
        units: i64,
        inboxes: u32,
    ) -> impl Iterator<Item = (Wait, u32)> + use<> {
        let account = self.of(settings, now, user);
        let all = user_rate(settings);
        let one = device_rate(&settings.limits);
        let amount = units.unsigned_abs();
        let bucket = account.device(settings, now, device);
        if units < 0 {
            bucket.give_back(one, amount);
            account.user.give_back(all, amount);
        } else {
            bucket.take(one, now.mono_ms, amount);
            account.user.take(all, now.mono_ms, amount);
        }
        account
            .inboxes
            .take(inbox_rate(settings), now.mono_ms, u64::from(inboxes));
        let wait_ms = account.wait_ms(settings, now);
        // A page is charged before it is read and mostly refunded afterwards, which can end a wait
        // early.
        let is_over = std::mem::replace(&mut account.told_to_wait, wait_ms > 0) && wait_ms == 0;
        let new_inbox_ms = account.new_inbox_wait_ms(settings, now);
        let user = (wait_ms > 0 || is_over).then_some((Wait::User, wait_ms));
        let new_inboxes = (new_inbox_ms > 0).then_some((Wait::NewInboxes, new_inbox_ms));
        user.into_iter().chain(new_inboxes)
    }

    /// Records that a session of a user has ended.
    pub(crate) fn left(&mut self, user: UserId) {
        match self.sessions.get_mut(&user) {
            Some(sessions @ 2..) => *sessions -= 1,
            _ => drop(self.sessions.remove(&user)),
        }
    }

    /// Forgets a few accounts that are full, and makes space for one more. The loop ends within one
    /// round of the queue, because a full table has at least [`MAX_IDLE_ACCOUNTS`] accounts without a session.
    fn sweep(&mut self, settings: &HostSettings, now: Now) {
        for looked_at in 0.. {
            let is_full = self.users.len() >= MAX_IDLE_ACCOUNTS + self.sessions.len();
            let Some(user) = self
                .queue
                .pop_front_if(|_| is_full || looked_at < SWEEP_ACCOUNTS)
            else {
                return;
            };
            let account = self.users.get_mut(&user).expect("the queue names accounts");
            if account.is_new(settings, now) || (is_full && !self.sessions.contains_key(&user)) {
                self.users.remove(&user);
            } else {
                self.queue.push_back(user);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::placement::map::ShardMap;
    use chat_proto::ids::NodeId;
    use std::sync::Arc;

    /// A failover must not refill a bucket that was empty.
    #[test]
    fn a_new_leader_hears_what_devices_have_left() {
        let settings = HostSettings::new(NodeId(1), 1, Arc::new(ShardMap::even(1)));
        let (now, user) = (Now::default(), UserId(1));
        let mut rate_limiter = UserRateLimiter::default();
        let mut goes_on =
            |device, left| rate_limiter.begin(&settings, now, user, DeviceId(device), Some(left));
        let debt = -i64::try_from(user_rate(&settings).burst).unwrap();
        assert_eq!(goes_on(1, 5).device_units, 5);
        // The bucket exists by now, and a higher report does not refill it: the old leader may have known more.
        assert_eq!(goes_on(1, 7).device_units, 5);
        let allowance = goes_on(2, debt);
        assert_eq!(allowance.device_units, debt);
        assert!(allowance.wait_ms > 0, "the user has nothing left");
    }

    #[test]
    fn who_is_idle_needs_no_account_and_who_is_there_keeps_a_debt_whoever_comes() {
        let settings = HostSettings::new(NodeId(1), 1, Arc::new(ShardMap::even(1)));
        let (mut rate_limiter, mut now) = (UserRateLimiter::default(), Now::default());
        for user in 1..=100 {
            now.mono_ms += 1_000;
            rate_limiter.begin(&settings, now, UserId(user), DeviceId(1), None);
        }
        assert_eq!(rate_limiter.len(), 1);
        rate_limiter.left(UserId(2));
        for user in 1..=8 * MAX_IDLE_ACCOUNTS as u64 {
            rate_limiter.caught_up(&settings, now, UserId(user), 200_000);
        }
        assert_eq!(rate_limiter.len(), MAX_IDLE_ACCOUNTS + 99);
        let mut there = (1..=100).filter(|user| *user != 2).map(UserId);
        assert!(there.all(|user| rate_limiter.waits_for_pages_ms(now, user).is_some()));
    }

    #[test]
    fn a_user_is_there_until_the_last_session_has_ended() {
        let settings = HostSettings::new(NodeId(1), 1, Arc::new(ShardMap::even(1)));
        let (mut rate_limiter, user) = (UserRateLimiter::default(), UserId(1));
        for device in [1, 2] {
            rate_limiter.begin(&settings, Now::default(), user, DeviceId(device), None);
        }
        for is_there in [true, false] {
            rate_limiter.left(user);
            assert_eq!(rate_limiter.sessions.contains_key(&user), is_there);
        }
    }

    /// Otherwise a user could download a long inbox repeatedly by reconnecting.
    #[test]
    fn an_account_is_as_good_as_new_only_when_each_of_its_buckets_is() {
        let settings = HostSettings::new(NodeId(1), 1, Arc::new(ShardMap::even(1)));
        let now = Now::default();
        let owes: [fn(&mut Account, &HostSettings, Now); 5] = [
            |account, _, _| account.hellos.take(HELLOS, 0, 1),
            |account, settings, _| account.user.take(user_rate(settings), 0, 1),
            |account, settings, _| account.inboxes.take(inbox_rate(settings), 0, 1),
            |account, _, _| account.pages.take(CATCH_UP, 0, 1),
            |account, settings, now| {
                let rate = device_rate(&settings.limits);
                account.device(settings, now, DeviceId(1)).take(rate, 0, 1);
            },
        ];
        assert!(Account::new(&settings, now).is_new(&settings, now));
        for (number, owe) in owes.into_iter().enumerate() {
            let mut account = Account::new(&settings, now);
            owe(&mut account, &settings, now);
            assert!(!account.is_new(&settings, now), "bucket {number}");
        }
    }

    #[test]
    fn devices_that_all_have_nothing_left_make_no_debt_at_a_new_leader() {
        let settings = HostSettings::new(NodeId(1), 1, Arc::new(ShardMap::even(1)));
        let mut rate_limiter = UserRateLimiter::default();
        for device in (1..=5).map(DeviceId) {
            let allowance =
                rate_limiter.begin(&settings, Now::default(), UserId(1), device, Some(0));
            assert!(allowance.wait_ms <= 1, "{}", allowance.wait_ms);
        }
    }
}
