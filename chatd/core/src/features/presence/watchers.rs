//! The watched side of presence: which users of a shard are online, and which sessions watch them.
//!
//! Bounds: the session's limit bounds its subscriptions. A user has at most [`MAX_WATCHERS`] watchers, and a shard at
//! most [`MAX_WATCHES`] watches, or more if there are few shards. At the shard's limit, sessions that watch more users
//! are evicted for those that watch fewer, and a watch that does not fit is retried at the next refresh. Beyond
//! [`MAX_LAST_SEEN`] offline users, the oldest last-seen times leave the memory.
//!
//! Changes are sent as a [`Pace`] allows, ordered by their time plus 1 ms for each watcher. A user with
//! thousands of watchers, who can change state for the cost of one HELLO, thus goes after the others
//! but is not starved by later changes.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::{
    frame::{self, PresenceState},
    ids::{SessionId, ShardId, UserId, mix64},
};

use crate::base::pace::Pace;

/// The most sessions that watch one user.
pub(crate) const MAX_WATCHERS: usize = 10_000;
/// The most watched (session, user) pairs in a shard, apart from `extra_watches`.
pub(crate) const MAX_WATCHES: usize = 1_000_000;
/// The most offline users whose last-seen time is kept.
pub(crate) const MAX_LAST_SEEN: usize = 100_000;
/// The interval at which watches are compared and renewed.
pub(crate) const REFRESH_MS: u64 = 60_000;
/// The time after which a watcher without a refresh is dropped.
const FORGET_MS: u64 = 3 * REFRESH_MS;

/// A session that receives the changes of a watched user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Watcher {
    /// The session that subscribed.
    pub session: SessionId,
    /// The shard at which the session is attached.
    pub shard: ShardId,
}

#[derive(Debug, Default)]
struct Watched {
    watchers: BTreeMap<SessionId, Watcher>,
    /// The state that was last sent to the watchers.
    told: Option<PresenceState>,
    /// The user's key in [`Present::changed`], if a change is still unsent.
    untold: Option<u64>,
}

#[derive(Debug)]
struct Watches {
    shard: ShardId,
    users: Vec<UserId>,
    sent_ms: u64,
}

/// The online state of a shard's users, and the sessions that watch them.
#[derive(Debug, Default)]
pub(crate) struct Present {
    online: BTreeMap<UserId, u32>,
    last_seen: BTreeMap<UserId, u64>,
    gone: BTreeSet<(u64, UserId)>,
    watched: BTreeMap<UserId, Watched>,
    watches: BTreeMap<SessionId, Watches>,
    /// The watching sessions, by the shard at which they are attached.
    by_shard: BTreeSet<(ShardId, SessionId)>,
    /// How many users each session watches here.
    by_size: BTreeSet<(usize, SessionId)>,
    pairs: usize,
    /// The number of watches that the shard accepts beyond [`MAX_WATCHES`].
    extra_watches: usize,
    /// The users with an unsent change, in the order in which their watchers are told.
    changed: BTreeSet<(u64, UserId)>,
    flush_due_ms: Option<u64>,
}

impl Present {
    /// Lets fewer than 64 shards take as many watches as 64, as far as they fit into `memory_bytes`.
    pub(crate) fn scale(&mut self, shards: u16, memory_bytes: u64) {
        const WATCH_BYTES: u64 = 128;
        let fitting = usize::try_from(memory_bytes / WATCH_BYTES).unwrap_or(usize::MAX);
        let watches = fitting.min(64 * MAX_WATCHES) / usize::from(shards.max(1));
        self.extra_watches = watches.saturating_sub(MAX_WATCHES);
    }

    /// Records that a session of a user has begun. If it is the first, the watchers are told at `tell_ms`.
    pub(crate) fn add_session(&mut self, user: UserId, tell_ms: u64) {
        let sessions = self.online.entry(user).or_default();
        *sessions += 1;
        if *sessions == 1 {
            self.forget_last_seen(user);
            self.change(user, tell_ms);
        }
    }

    pub(crate) fn forget_last_seen(&mut self, user: UserId) {
        if let Some(at) = self.last_seen.remove(&user) {
            self.gone.remove(&(at, user));
        }
    }

    /// Records that a session of a user has ended. If it was the last, the watchers are told at `tell_ms`.
    pub(crate) fn remove_session(&mut self, user: UserId, unix_ms: u64, tell_ms: u64) {
        let Some(sessions) = self.online.get_mut(&user) else {
            return;
        };
        *sessions -= 1;
        if *sessions > 0 {
            return;
        }
        self.online.remove(&user);
        self.remember(user, unix_ms);
        self.evict_last_seen();
        self.change(user, tell_ms);
    }

    /// Whether the user is online, or has a last-seen time in memory.
    pub(crate) fn knows(&self, user: UserId) -> bool {
        self.is_here(user) || self.last_seen.contains_key(&user)
    }

    /// Keeps the last-seen time of a user who is not [known](Self::knows).
    pub(crate) fn remember(&mut self, user: UserId, unix_ms: u64) {
        self.last_seen.insert(user, unix_ms);
        self.gone.insert((unix_ms, user));
    }

    /// Forgets the oldest times above the limit.
    pub(crate) fn evict_last_seen(&mut self) {
        while self.gone.len() > MAX_LAST_SEEN
            && let Some((_, longest_gone)) = self.gone.pop_first()
        {
            self.last_seen.remove(&longest_gone);
        }
    }

    fn change(&mut self, user: UserId, tell_ms: u64) {
        if let Some(watched) = self.watched.get_mut(&user)
            && watched.untold.is_none()
        {
            let turn = tell_ms + watched.watchers.len() as u64;
            watched.untold = Some(turn);
            self.changed.insert((turn, user));
            self.flush_due_ms.get_or_insert(tell_ms);
        }
    }

    /// Whether a user has a session here.
    pub(crate) fn is_here(&self, user: UserId) -> bool {
        self.online.contains_key(&user)
    }

    /// Schedules a user's state to be sent to the watchers at `tell_ms`, even if it has not changed.
    pub(crate) fn tell_all(&mut self, user: UserId, tell_ms: u64) {
        if let Some(watched) = self.watched.get_mut(&user) {
            watched.told = None;
        }
        self.change(user, tell_ms);
    }

    /// A user's presence as watchers see it.
    #[must_use]
    pub(crate) fn of(&self, user: UserId, unix_ms: u64) -> frame::Presence {
        let online = self.online.contains_key(&user);
        let last_seen = self.last_seen.get(&user).copied().unwrap_or(0);
        frame::Presence {
            user: user.0,
            state: state(online).into(),
            last_seen_ms: if online { unix_ms } else { last_seen },
        }
    }

    /// Replaces the users that a session watches.
    pub(crate) fn watch(&mut self, now_ms: u64, watcher: Watcher, users: Vec<UserId>) {
        self.forget(watcher.session);
        self.make_room(users.len(), users.len());
        let kept: Vec<_> = users
            .into_iter()
            .filter(|user| self.add(watcher, *user))
            .collect();
        self.keep(now_ms, watcher, kept);
    }

    /// The initial presence for a new watcher, which is what the other watchers know. An unsent change
    /// reaches it together with them.
    pub(crate) fn shown(&self, user: UserId, unix_ms: u64) -> frame::Presence {
        let watched = self.watched.get(&user);
        let untold = watched.filter(|watched| watched.untold.is_some());
        match untold.and_then(|watched| watched.told) {
            Some(told) => frame::Presence {
                user: user.0,
                state: told.into(),
                last_seen_ms: 0,
            },
            None => self.of(user, unix_ms),
        }
    }

    /// Adds one user to those that a session watches.
    pub(crate) fn watch_also(&mut self, now_ms: u64, watcher: Watcher, user: UserId) {
        let mut users = self.take(watcher.session);
        self.make_room(1, users.len() + 1);
        if self.add(watcher, user) {
            users.push(user);
        }
        self.keep(now_ms, watcher, users);
    }

    /// Adds a watch. Returns false if a limit is reached or the watch exists.
    fn add(&mut self, watcher: Watcher, user: UserId) -> bool {
        if self.pairs >= MAX_WATCHES + self.extra_watches {
            return false;
        }
        let online = self.online.contains_key(&user);
        let watched = self.watched.entry(user).or_default();
        if watched.untold.is_none() {
            watched.told.get_or_insert(state(online));
        }
        let has_place = watched.watchers.len() < MAX_WATCHERS;
        let is_new = has_place && watched.watchers.insert(watcher.session, watcher).is_none();
        self.pairs += usize::from(is_new);
        is_new
    }

    fn keep(&mut self, sent_ms: u64, Watcher { session, shard }: Watcher, users: Vec<UserId>) {
        if !users.is_empty() {
            self.by_size.insert((users.len(), session));
            self.by_shard.insert((shard, session));
            self.watches.insert(
                session,
                Watches {
                    shard,
                    users,
                    sent_ms,
                },
            );
        }
    }

    /// Undoes [`Self::keep`].
    fn take(&mut self, session: SessionId) -> Vec<UserId> {
        let Some(Watches { shard, users, .. }) = self.watches.remove(&session) else {
            return Vec::new();
        };
        self.by_size.remove(&(users.len(), session));
        self.by_shard.remove(&(shard, session));
        users
    }

    /// Renews the watches of a shard's sessions if they have this checksum. Returns whether they do.
    pub(crate) fn renew(&mut self, now_ms: u64, shard: ShardId, checksum: u64) -> bool {
        let behind = self.by_shard.range((shard, SessionId::default())..);
        let sessions = behind.take_while(|it| it.0 == shard).map(|it| it.1);
        let told = |user| self.watched.get(&user).and_then(|it| it.told);
        let of_session = |session| {
            let users = self.watches[&session].users.iter();
            users.fold(0, |sum, user| sum ^ watch_hash(session, *user, told(*user)))
        };
        let is_same = sessions.clone().fold(0, |sum, it| sum ^ of_session(it)) == checksum;
        for session in sessions.filter(|_| is_same) {
            self.watches
                .entry(session)
                .and_modify(|it| it.sent_ms = now_ms);
        }
        is_same
    }

    /// Makes space for `more` watches of a session that will have `watches`, by evicting sessions that
    /// have more.
    fn make_room(&mut self, more: usize, watches: usize) {
        while self.pairs + more > MAX_WATCHES + self.extra_watches
            && let Some((most, session)) = self.by_size.last().copied()
            && most > watches
        {
            self.forget(session);
        }
    }

    /// Removes all watches of a session.
    pub(crate) fn forget(&mut self, session: SessionId) {
        for user in self.take(session) {
            self.pairs -= 1;
            if let Some(watched) = self.watched.get_mut(&user) {
                watched.watchers.remove(&session);
                if watched.watchers.is_empty() {
                    if let Some(turn) = watched.untold {
                        self.changed.remove(&(turn, user));
                    }
                    self.watched.remove(&user);
                }
            }
        }
    }

    /// The number of watched (session, user) pairs.
    #[must_use]
    #[cfg(test)]
    pub(crate) const fn pairs(&self) -> usize {
        self.pairs
    }

    /// Drops the watchers that were not refreshed.
    pub(crate) fn sweep(&mut self, now_ms: u64) {
        let old = |watches: &Watches| watches.sent_ms + FORGET_MS <= now_ms;
        let gone: Vec<_> = self
            .watches
            .iter()
            .filter(|(_, watches)| old(watches))
            .map(|(id, _)| *id)
            .collect();
        for session in gone {
            self.forget(session);
        }
    }

    /// When [`Present::flush`] has something to do.
    #[must_use]
    pub(crate) const fn due_ms(&self) -> Option<u64> {
        self.flush_due_ms
    }

    /// Returns the unsent changes by watcher, as far as the pace allows. A user who is back in the last
    /// reported state is skipped.
    pub(crate) fn flush(
        &mut self,
        now_ms: u64,
        unix_ms: u64,
        pace: &mut Pace,
    ) -> Vec<(Watcher, Vec<frame::Presence>)> {
        if self.flush_due_ms.is_none_or(|due| due > now_ms) {
            return Vec::new();
        }
        self.flush_due_ms = None;
        let mut told: BTreeMap<SessionId, (Watcher, Vec<frame::Presence>)> = BTreeMap::new();
        while let Some((_, user)) = self.changed.first().copied() {
            if let Err(wait_ms) = pace.passes(now_ms) {
                self.flush_due_ms = Some(now_ms + u64::from(wait_ms));
                break;
            }
            self.changed.pop_first();
            let presence = self.of(user, unix_ms);
            let watched = self.watched.get_mut(&user);
            let watched = watched.expect("who is not watched any more has no change");
            watched.untold = None;
            let new = presence.state();
            if watched.told.replace(new) != Some(new) {
                pace.take(now_ms, watched.watchers.len() as u64);
                for (session, watcher) in &watched.watchers {
                    let of_one = told.entry(*session).or_insert((*watcher, Vec::new()));
                    of_one.1.push(presence);
                }
            }
        }
        told.into_values().collect()
    }
}

/// One watch's part of a checksum.
pub(super) fn watch_hash(session: SessionId, user: UserId, told: Option<PresenceState>) -> u64 {
    let told = told.map_or(0, |it| 1 + u64::from(it == PresenceState::Online));
    let number = u64::from(session.start) << 32 | u64::from(session.number);
    let words = [session.node.0, number, user.0, told];
    words.into_iter().fold(0, |hash, word| mix64(hash ^ word))
}

pub(super) const fn state(online: bool) -> PresenceState {
    if online {
        PresenceState::Online
    } else {
        PresenceState::Offline
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::presence::subscriptions::Subscriptions;
    use crate::runtime::fixtures::simulated::nth;

    const BOB: UserId = UserId(2);

    fn pace() -> Pace {
        Pace::per_second(20_000)
    }

    fn watcher(session: u64) -> Watcher {
        Watcher {
            session: nth(session),
            shard: ShardId(1),
        }
    }

    #[test]
    fn a_change_is_told_once_and_a_flap_not_at_all() {
        let mut present = Present::default();
        present.watch(0, watcher(1), vec![BOB]);
        present.add_session(BOB, 1000);
        present.add_session(BOB, 1000);
        assert_eq!(present.flush(999, 0, &mut pace()), []);
        let told = present.flush(1000, 77, &mut pace());
        assert_eq!(told.len(), 1);
        assert_eq!(told[0].1[0].state(), PresenceState::Online);
        present.remove_session(BOB, 5, 2000);
        present.remove_session(BOB, 6, 2000);
        present.add_session(BOB, 2100);
        assert_eq!(present.flush(2000, 0, &mut pace()), []);
        present.remove_session(BOB, 9, 4000);
        let told = present.flush(4000, 0, &mut pace());
        assert_eq!(
            (told[0].1[0].state(), told[0].1[0].last_seen_ms),
            (PresenceState::Offline, 9)
        );
    }

    #[test]
    fn watchers_of_one_user_are_bounded_and_old_ones_forgotten() {
        let mut present = Present::default();
        for session in 0..=MAX_WATCHERS as u64 {
            present.watch(0, watcher(session), vec![BOB]);
        }
        assert_eq!(present.pairs, MAX_WATCHERS);
        present.add_session(BOB, 0);
        assert_eq!(present.flush(0, 0, &mut pace()).len(), MAX_WATCHERS);
        present.watch(FORGET_MS, watcher(3), vec![BOB]);
        present.sweep(FORGET_MS);
        assert_eq!(present.pairs, 1);
        present.forget(nth(3));
        assert!(present.watched.is_empty() && present.watches.is_empty());
    }

    /// A user who leaves and returns within a second is unchanged for existing watchers. A watcher who
    /// starts in between must not be left believing that the user is offline.
    #[test]
    fn a_watcher_that_starts_during_a_change_sees_its_end() {
        let (mut present, mut pace) = (Present::default(), pace());
        present.watch(0, watcher(1), vec![BOB]);
        present.add_session(BOB, 1_000);
        present.flush(1_000, 0, &mut pace);
        present.remove_session(BOB, 5, 3_000);
        present.watch(2_000, watcher(2), vec![BOB]);
        assert_eq!(present.shown(BOB, 0).state(), PresenceState::Online);
        present.add_session(BOB, 3_000);
        assert_eq!(present.flush(3_000, 0, &mut pace), []);
        present.remove_session(BOB, 5, 4_000);
        assert_eq!(present.flush(4_000, 0, &mut pace).len(), 2);
        assert_eq!(present.shown(BOB, 0).state(), PresenceState::Offline);
    }

    /// Users who change state constantly must not starve one with slightly more watchers.
    #[test]
    fn who_is_watched_by_most_waited_behind_those_who_changed_later() {
        let (mut present, mut pace) = (Present::default(), Pace::per_second(20_000));
        let (famous, others) = (UserId(1), (10..70).map(UserId).collect::<Vec<_>>());
        for session in 0..1_020 {
            let mut users = vec![famous];
            if session < 1_000 {
                users.extend(&others);
            }
            present.watch(0, watcher(session), users);
        }
        present.add_session(famous, 1);
        let mut told_ms = None;
        for now_ms in 1..10_000 {
            for user in others.iter().filter(|_| now_ms % 100 == 1) {
                if present.online.contains_key(user) {
                    present.remove_session(*user, 5, now_ms);
                } else {
                    present.add_session(*user, now_ms);
                }
            }
            let sent = present.flush(now_ms, 0, &mut pace);
            let is_famous = |presence: &frame::Presence| presence.user == famous.0;
            if sent
                .iter()
                .any(|(_, presences)| presences.iter().any(is_famous))
            {
                told_ms = Some(now_ms);
                break;
            }
        }
        assert!(
            told_ms.is_some_and(|told_ms| told_ms < 5_000),
            "{told_ms:?}"
        );
    }

    /// Changes of users with many watchers must not delay all other work for seconds.
    #[test]
    fn users_with_many_watchers_do_not_delay_the_presence_of_others() {
        let (mut present, mut pace) = (Present::default(), pace());
        let popular: Vec<_> = (10..310).map(UserId).collect();
        for session in 0..1_000 {
            present.watch(0, watcher(session), popular.clone());
        }
        present.watch(0, watcher(5_000), vec![BOB]);
        popular
            .iter()
            .for_each(|user| present.add_session(*user, 0));
        present.add_session(BOB, 0);
        let mut signals = 0;
        for now_ms in 0..1_000 {
            let told = present.flush(now_ms, 0, &mut pace);
            if now_ms == 0 {
                assert!(told.iter().any(|(to, _)| to.session == nth(5_000)), "first");
            }
            signals += told.iter().map(|(_, of)| of.len()).sum::<usize>();
        }
        // The total is the saved-up burst, one second of the rate, and one change that began before the end.
        assert!((39_000..=41_001).contains(&signals), "{signals}");
    }

    /// The sessions of one app must not take all watch slots of a shard.
    #[test]
    fn the_largest_watcher_leaves_capacity_for_others() {
        let mut present = Present::default();
        let users = |of: u64| (0..1_000).map(|n| UserId(of * 1_000 + n)).collect();
        for session in 0..=1_000 {
            present.watch(0, watcher(session), users(session));
        }
        assert_eq!(present.pairs, MAX_WATCHES);
        let other = watcher(5_000);
        present.watch(0, other, vec![BOB]);
        present.watch_also(0, other, UserId(3));
        assert_eq!(present.watches[&other.session].users, [BOB, UserId(3)]);
        assert!(present.pairs <= MAX_WATCHES);
        present.forget(other.session);
        assert!(present.by_size.len() == present.watches.len());
        present.scale(4, u64::MAX);
        for session in 6_000..6_002 {
            present.watch(0, watcher(session), users(session));
        }
        assert_eq!(present.pairs, MAX_WATCHES + 1_000);
    }

    #[test]
    fn who_went_longest_ago_is_forgotten_first() {
        let mut present = Present::default();
        for user in 0..=MAX_LAST_SEEN as u64 {
            present.add_session(UserId(user), 0);
            present.remove_session(UserId(user), 1000 + user, 0);
        }
        assert_eq!(present.last_seen.len(), MAX_LAST_SEEN);
        assert_eq!(present.of(UserId(0), 0).last_seen_ms, 0);
        assert_eq!(present.of(UserId(1), 0).last_seen_ms, 1001);
    }

    /// Evicting the record of an earlier absence must not drop the user's latest last-seen time.
    #[test]
    fn the_last_seen_time_of_a_returning_user_is_kept_as_a_recent_one() {
        let mut present = Present::default();
        for unix_ms in [1, 1_000_000] {
            present.add_session(BOB, 0);
            present.remove_session(BOB, unix_ms, 0);
        }
        for user in 1..MAX_LAST_SEEN as u64 {
            present.add_session(UserId(1_000 + user), 0);
            present.remove_session(UserId(1_000 + user), 1_000, 0);
        }
        assert_eq!(present.of(BOB, 0).last_seen_ms, 1_000_000);
    }

    #[test]
    fn nobody_is_told_of_a_change_if_the_last_watcher_went_before() {
        let mut present = Present::default();
        present.watch(0, watcher(1), vec![BOB]);
        present.add_session(BOB, 1_000);
        present.forget(nth(1));
        assert_eq!(present.flush(1_000, 0, &mut pace()), []);
    }

    /// Adding a user to a subscription must not resend the presence of all the others.
    #[test]
    fn who_subscribes_to_one_more_is_not_shown_again_whom_it_knows() {
        let mut subscriptions = Subscriptions::default();
        let online = frame::Presence {
            user: BOB.0,
            state: PresenceState::Online.into(),
            last_seen_ms: 0,
        };
        subscriptions.replace(nth(1), &[(BOB, true)], |_| ShardId(1));
        assert!(subscriptions.heard(nth(1), online));
        subscriptions.replace(nth(1), &[(BOB, true), (UserId(3), true)], |_| ShardId(1));
        assert!(!subscriptions.heard(nth(1), online));
    }
}
