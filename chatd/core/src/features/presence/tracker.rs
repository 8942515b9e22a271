//! Connects both sides of presence at a shard's leader: the subscriptions of its sessions, and the
//! watchers of its users. All of it is soft state, so a lost cross-shard message loses only a presence
//! update.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::{
    frame,
    ids::{SessionId, ShardId, UserId, mix64},
};

use super::subscriptions::Subscriptions;
use super::watchers::{Present, REFRESH_MS, Watcher};
use crate::base::level::{Feature, Level};
use crate::base::pace::Pace;
use crate::base::time::Now;
use crate::replication::placement::map::ShardMap;
use crate::replication::router;
use crate::replication::store::Unreadable;
use crate::rpc::between_shards::ShardPayload;
use crate::schema::rows::keys::Values;

/// Messages for other shards.
type Outgoing = Vec<(ShardId, ShardPayload)>;

/// The time within which sessions are expected to reattach to a new leader.
const SETTLES_MS: u64 = 1_000;
/// The delay before watches are resent after a leader change. Changes come in bursts, and the later
/// ones share one round.
const WATCH_RENEWAL_MS: u64 = 500;
/// Scanning this many watched users counts as one signal against the pace.
const LOOKS_PER_SIGNAL: usize = 32;

/// A round that resends the watches of all sessions to some shards.
#[derive(Debug)]
struct Round {
    shards: BTreeSet<ShardId>,
    /// The last session whose watches were resent.
    told: Option<SessionId>,
    due_ms: u64,
}

/// The presence state of one shard's leader.
#[derive(Debug, Default)]
pub(crate) struct PresenceTracker {
    pub(crate) present: Present,
    subscriptions: Subscriptions,
    /// Until this time, an absent user may still be reattaching after a failover.
    settled_ms: u64,
    /// When subscriptions are next refreshed and stale watchers are dropped.
    refresh_due_ms: Option<u64>,
    /// At most two rounds, oldest first. The shards that are named during the first are collected in the second.
    rounds: Vec<Round>,
}

impl PresenceTracker {
    /// Creates the state of a leader whose predecessor's sessions have not yet reattached.
    pub(crate) fn after_failover(now: Now) -> Self {
        Self {
            settled_ms: now.mono_ms + SETTLES_MS,
            ..Self::default()
        }
    }

    /// Records that a foreground session of a user has started.
    pub(crate) fn add_session(&mut self, user: UserId, tell_ms: u64) {
        self.present.add_session(user, tell_ms);
    }

    /// Records that a foreground session of a user has ended.
    pub(crate) fn remove_session(&mut self, user: UserId, unix_ms: u64, tell_ms: u64) {
        self.present.remove_session(user, unix_ms, tell_ms);
    }

    /// Replaces a session's subscriptions. Each flag says whether that user has written to the
    /// session's user. The list is empty when the session ends.
    pub(crate) fn subscribe(
        &mut self,
        now: Now,
        map: &ShardMap,
        session: SessionId,
        users: &[(UserId, bool)],
    ) -> Outgoing {
        let old = self
            .subscriptions
            .replace(session, users, |user| router::of_user(map, user));
        if !users.is_empty() {
            self.refresh_soon(now, session);
        }
        self.watches(map, session, &old)
    }

    /// Builds a session's Watch message for each shard. The shards of the users in `old` get one even
    /// if it is empty.
    fn watches(&self, map: &ShardMap, watcher: SessionId, old: &[UserId]) -> Outgoing {
        let mut by_shard: BTreeMap<ShardId, Vec<UserId>> = BTreeMap::new();
        for user in old {
            by_shard.entry(router::of_user(map, *user)).or_default();
        }
        for user in self.subscriptions.watched(watcher) {
            let shard = router::of_user(map, user);
            by_shard.entry(shard).or_default().push(user);
        }
        let watch = |(shard, users)| (shard, ShardPayload::Watch { watcher, users });
        by_shard.into_iter().map(watch).collect()
    }

    /// Reads the stored last-seen times of users who are about to be watched.
    pub(crate) fn recall(
        &mut self,
        rows: &impl Values,
        users: &[UserId],
    ) -> Result<(), Unreadable> {
        // The stored times are often the oldest, so they stay above the limit until they have been told.
        self.present.evict_last_seen();
        for &user in users {
            if !self.present.knows(user)
                && let Some(unix_ms) = super::rows::last_seen(rows, user)?
            {
                self.present.remember(user, unix_ms);
            }
        }
        Ok(())
    }

    /// A session of another shard watches users of this one.
    pub(crate) fn watch(&mut self, now: Now, watcher: Watcher, users: Vec<UserId>) -> Outgoing {
        self.present.watch(now.mono_ms, watcher, users.clone());
        self.refresh_soon(now, watcher.session);
        self.first_word(now, watcher, &users)
    }

    /// Such a session watches one user more.
    pub(crate) fn watch_also(&mut self, now: Now, watcher: Watcher, user: UserId) -> Outgoing {
        self.present.watch_also(now.mono_ms, watcher, user);
        self.refresh_soon(now, watcher.session);
        self.first_word(now, watcher, &[user])
    }

    /// The initial presence for a watcher. A new leader reports absent users only after sessions have
    /// had time to reattach.
    fn first_word(&mut self, now: Now, watcher: Watcher, users: &[UserId]) -> Outgoing {
        let mut shown = Vec::with_capacity(users.len());
        for &user in users {
            if now.mono_ms < self.settled_ms && !self.present.is_here(user) {
                self.present.tell_all(user, self.settled_ms);
            } else {
                shown.push(self.present.shown(user, now.unix_ms));
            }
        }
        told(watcher, shown)
    }

    /// Renews the watches of a shard's sessions if they have this checksum. Returns whether they do.
    pub(crate) fn renew(&mut self, now: Now, shard: ShardId, checksum: u64) -> bool {
        self.present.renew(now.mono_ms, shard, checksum)
    }

    /// The first session decides the time, so that the shards of a node do not all refresh at once.
    fn refresh_soon(&mut self, now: Now, session: SessionId) {
        let refresh_ms = now.mono_ms + REFRESH_MS - mix64(session.number.into()) % REFRESH_MS;
        self.refresh_due_ms.get_or_insert(refresh_ms);
    }

    /// Records the presence of a watched user. Returns whether it is news to the session.
    pub(crate) fn heard(&mut self, session: SessionId, presence: frame::Presence) -> bool {
        self.subscriptions.heard(session, presence)
    }

    /// Whether a session here wants to know of anybody.
    pub(crate) fn has_subscriptions(&self) -> bool {
        !self.subscriptions.is_empty()
    }

    /// Whether one of the sessions has subscribed to a user whom it does not watch yet.
    pub(crate) fn awaits(&self, sessions: &[SessionId], user: UserId) -> bool {
        sessions
            .iter()
            .any(|session| self.subscriptions.awaits(*session, user))
    }

    /// Forgets when a user was last seen. Returns the sessions here that subscribe to that user.
    pub(crate) fn forget_user(&mut self, user: UserId) -> Vec<SessionId> {
        self.present.forget_last_seen(user);
        self.subscriptions.of(user).collect()
    }

    /// Stops showing a user to a session. Returns whether the session had been told "online".
    pub(crate) fn conceal(&mut self, session: SessionId, user: UserId) -> bool {
        self.subscriptions.conceal(session, user)
    }

    /// Starts watching `writer` for the subscribed sessions of a user to whom `writer` has now written.
    pub(crate) fn written(
        &mut self,
        map: &ShardMap,
        sessions: &[SessionId],
        writer: UserId,
    ) -> Outgoing {
        let shard = router::of_user(map, writer);
        let sessions = sessions.iter().copied();
        let wanting = sessions.filter(|session| self.subscriptions.written(*session, writer));
        let user = writer;
        let also = wanting.map(|watcher| (shard, ShardPayload::WatchAlso { watcher, user }));
        also.collect()
    }

    /// Schedules resending the watches to shards that may lack some, such as those with a new leader.
    pub(crate) fn resend(&mut self, now: Now, shards: &BTreeSet<ShardId>) {
        let due_ms = now.mono_ms + WATCH_RENEWAL_MS;
        if let [_, next] = &mut self.rounds[..] {
            next.shards.extend(shards);
            next.due_ms = due_ms;
        } else {
            let (shards, told) = (shards.clone(), None);
            self.rounds.push(Round {
                shards,
                told,
                due_ms,
            });
        }
    }

    /// Resends watches, as far as the pace allows.
    pub(crate) fn resend_due(&mut self, now_ms: u64, map: &ShardMap, pace: &mut Pace) -> Outgoing {
        let mut sent = Vec::new();
        while let Some(round) = self.rounds.first_mut().filter(|it| it.due_ms <= now_ms) {
            if let Err(wait_ms) = pace.passes(now_ms) {
                round.due_ms = now_ms + u64::from(wait_ms);
                break;
            }
            round.told = self.subscriptions.behind(round.told);
            let Some(session) = round.told else {
                self.rounds.remove(0);
                continue;
            };
            let mut signals = 1 + self.subscriptions.watched(session).count() / LOOKS_PER_SIGNAL;
            for (shard, payload) in self.watches(map, session, &[]) {
                if let ShardPayload::Watch { users, .. } = &payload
                    && self.rounds[0].shards.contains(&shard)
                {
                    signals += users.len();
                    sent.push((shard, payload));
                }
            }
            pace.take(now_ms, signals as u64);
        }
        sent
    }

    pub(crate) fn due_ms(&self) -> Option<u64> {
        self.present
            .due_ms()
            .into_iter()
            .chain(self.refresh_due_ms)
            .chain(self.rounds.first().map(|round| round.due_ms))
            .min()
    }

    /// Runs the timers that have expired.
    pub(crate) fn on_time(&mut self, now: Now, level: Level, pace: &mut Pace) -> Outgoing {
        let changes = self.present.flush(now.mono_ms, now.unix_ms, pace);
        let changes = changes.into_iter();
        let mut sent: Outgoing = changes
            .flat_map(|(watcher, presences)| told(watcher, presences))
            .collect();
        if self.refresh_due_ms.is_some_and(|due| due <= now.mono_ms) {
            self.present.sweep(now.mono_ms);
            let sums = self.subscriptions.checksums().clone();
            if level.has(Feature::Checksums) {
                let sums = sums.into_iter();
                sent.extend(sums.map(|(shard, sum)| (shard, ShardPayload::WatchesChecksum(sum))));
            } else {
                self.resend(now, &sums.into_keys().collect());
            }
            self.refresh_due_ms = Some(now.mono_ms + REFRESH_MS);
        }
        sent
    }

    /// Watched (session, user) pairs.
    #[cfg(test)]
    pub(crate) fn watches_here(&self) -> usize {
        self.present.pairs()
    }
}

fn told(watcher: Watcher, presences: Vec<frame::Presence>) -> Outgoing {
    let payload = ShardPayload::Presences {
        watcher: watcher.session,
        presences,
    };
    vec![(watcher.shard, payload)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::fixtures::monotonic;
    use crate::runtime::fixtures::simulated::nth;

    #[test]
    fn subscriptions_are_renewed_although_nothing_else_is_due() {
        let presence = PresenceTracker {
            refresh_due_ms: Some(7),
            ..PresenceTracker::default()
        };
        assert_eq!(presence.due_ms(), Some(7));
        assert_eq!(PresenceTracker::default().due_ms(), None);
    }

    /// Resending the whole list for each new writer would make the number of answers quadratic.
    #[test]
    fn the_first_message_of_an_awaited_user_renews_only_that_watch() {
        let map = ShardMap::even(1);
        let (mut presence, now) = (PresenceTracker::default(), Now::default());
        let users: Vec<_> = (1..=1_000).map(|user| (UserId(user), false)).collect();
        let ann = nth(1);
        assert_eq!(presence.subscribe(now, &map, ann, &users), []);
        for (writer, _) in users {
            let sent = presence.written(&map, &[ann], writer);
            let user = writer;
            assert_eq!(
                sent,
                [(ShardId(1), ShardPayload::WatchAlso { watcher: ann, user })]
            );
            assert_eq!(presence.written(&map, &[ann], writer), []);
        }
    }

    /// Two shards. The sessions of the first watch the users of the second.
    #[derive(Default)]
    struct Pair {
        shards: [PresenceTracker; 2],
        now_ms: u64,
    }

    impl Pair {
        /// Runs a minute, and returns the number of messages. It loses all of them if `loses` is set.
        fn minute(&mut self, level: Level, loses: bool) -> usize {
            let (mut count, shard) = (0, ShardId(1));
            for _ in 0..60 {
                self.now_ms += 1_000;
                let (now, [own, other]) = (monotonic(self.now_ms), &mut self.shards);
                let (map, mut pace) = (ShardMap::even(1), Pace::per_second(10_000));
                let mut sent = own.on_time(now, level, &mut pace);
                sent.extend(own.resend_due(now.mono_ms, &map, &mut pace));
                sent.extend(other.on_time(now, level, &mut pace));
                while let Some((_, payload)) = sent.pop().filter(|_| !loses) {
                    count += 1;
                    match payload {
                        ShardPayload::Watch {
                            watcher: session,
                            users,
                        } => {
                            sent.extend(other.watch(now, Watcher { session, shard }, users));
                        }
                        ShardPayload::Presences { watcher, presences } => {
                            presences
                                .into_iter()
                                .for_each(|it| _ = own.heard(watcher, it));
                        }
                        ShardPayload::WatchesChecksum(sum) if other.renew(now, shard, sum) => {}
                        ShardPayload::WatchesChecksum(_) => own.resend(now, &[shard].into()),
                        other => panic!("{other:?}"),
                    }
                }
            }
            count
        }
    }

    #[test]
    fn quiet_watches_cost_one_message_a_minute_and_a_loss_is_repaired() {
        let (mut pair, map, level) = (Pair::default(), ShardMap::even(1), Level::SUPPORTED);
        let users: Vec<_> = (1..=20).map(|user| (UserId(user), true)).collect();
        // The first watches are lost.
        for session in 0..100 {
            pair.shards[0].subscribe(Now::default(), &map, nth(session), &users);
        }
        let minutes =
            |pair: &mut Pair, count| (0..count).map(|_| pair.minute(level, false)).sum::<usize>();
        assert_eq!(minutes(&mut pair, 10), 10 + 2 * 100);
        assert_eq!(pair.shards[1].watches_here(), 2_000);

        pair.shards[1].add_session(UserId(7), pair.now_ms);
        pair.minute(level, true);
        assert_eq!(minutes(&mut pair, 10), 10 + 2 * 100);
        let online = pair.shards[1].present.of(UserId(7), 0);
        assert!(!pair.shards[0].heard(nth(5), online));

        // The end of a session is lost.
        pair.shards[0].subscribe(Now::default(), &map, nth(0), &[]);
        minutes(&mut pair, 5);
        assert_eq!(
            (minutes(&mut pair, 10), pair.shards[1].watches_here()),
            (10, 1_980)
        );

        // An older node needs every watch again.
        pair.minute(Level(4), false);
        assert_eq!(pair.minute(Level(4), false), 2 * 99);
    }

    /// A change must not wait for the next refresh.
    #[test]
    fn what_is_due_first_is_done_first() {
        let (mut presence, now) = (PresenceTracker::default(), Now::default());
        let watcher = Watcher {
            session: nth(1),
            shard: ShardId(1),
        };
        presence.watch(now, watcher, vec![UserId(2)]);
        presence.add_session(UserId(2), 0);
        assert_eq!(presence.due_ms(), Some(0));
    }

    /// The watches of a session on a failed node must expire.
    #[test]
    fn a_watch_that_is_not_renewed_expires() {
        let (mut presence, now) = (PresenceTracker::default(), Now::default());
        let watcher = Watcher {
            session: nth(1),
            shard: ShardId(1),
        };
        presence.watch(now, watcher, vec![UserId(2)]);
        let later = Now {
            mono_ms: 3 * REFRESH_MS,
            ..now
        };
        presence.on_time(later, Level::SUPPORTED, &mut Pace::per_second(1));
        assert_eq!(presence.watches_here(), 0);
    }

    #[test]
    fn shards_that_have_moved_are_told_at_a_pace_and_no_others() {
        let (map, mut presence) = (ShardMap::even(2), PresenceTracker::default());
        let users: Vec<_> = (1..=8).map(|user| (UserId(user), true)).collect();
        for session in 0..100 {
            presence.subscribe(Now::default(), &map, nth(session), &users);
        }
        presence.refresh_due_ms = None;
        for _ in 0..10 {
            presence.resend(Now::default(), &[ShardId(2)].into());
        }
        assert_eq!(presence.due_ms(), Some(WATCH_RENEWAL_MS));
        let (mut pace, mut told) = (Pace::per_second(100), Vec::new());
        while let Some(mono_ms) = presence.due_ms() {
            let sent = presence.resend_due(mono_ms, &map, &mut pace);
            assert!(sent.len() <= 50);
            told.extend(sent.into_iter().map(|(shard, _)| shard));
        }
        assert_eq!(told, [ShardId(2); 200]);
    }

    #[test]
    fn a_new_leader_does_not_report_reattaching_users_offline() {
        let mut presence = PresenceTracker::after_failover(Now::default());
        let states = |sent: Outgoing| -> Vec<_> {
            let all = sent.into_iter().flat_map(|(_, payload)| match payload {
                ShardPayload::Presences { presences, .. } => presences,
                other => panic!("{other:?}"),
            });
            all.map(|it| (it.user, it.state())).collect()
        };
        let (session, shard) = (nth(1), ShardId(1));
        let users = vec![UserId(2), UserId(3)];
        assert_eq!(
            states(presence.watch(Now::default(), Watcher { session, shard }, users)),
            []
        );
        presence.add_session(UserId(2), SETTLES_MS);
        let now = monotonic(SETTLES_MS);
        let sent = presence.on_time(now, Level::SUPPORTED, &mut Pace::per_second(100));
        assert_eq!(
            states(sent),
            [
                (2, frame::PresenceState::Online),
                (3, frame::PresenceState::Offline)
            ]
        );
    }

    /// The second watcher must also get the state that the first still waits for.
    #[test]
    fn all_who_ask_a_new_leader_for_somebody_hear_when_it_knows() {
        let mut presence = PresenceTracker::after_failover(Now::default());
        let watcher = |number| Watcher {
            session: nth(number),
            shard: ShardId(1),
        };
        presence.watch(Now::default(), watcher(1), vec![UserId(2)]);
        let now = monotonic(SETTLES_MS);
        presence.watch(now, watcher(2), vec![UserId(2)]);
        let sent = presence.on_time(now, Level::SUPPORTED, &mut Pace::per_second(100));
        let is_told = |(_, payload): &(_, ShardPayload)| matches!(payload, ShardPayload::Presences { watcher, .. } if *watcher == nth(1));
        assert!(sent.iter().any(is_told));
    }

    #[test]
    fn no_shard_of_a_burst_of_moves_is_left_out() {
        let (map, mut presence) = (ShardMap::even(4), PresenceTracker::default());
        let users: Vec<_> = (0..64)
            .map(|user| (UserId::of("default", &user.to_string()), true))
            .collect();
        presence.subscribe(Now::default(), &map, nth(1), &users);
        for shard in 1..=4 {
            presence.resend(Now::default(), &[ShardId(shard)].into());
        }
        let now = monotonic(WATCH_RENEWAL_MS);
        let sent = presence.resend_due(now.mono_ms, &map, &mut Pace::per_second(1_000));
        assert!(sent.iter().map(|(shard, _)| shard.0).eq(1..=4));
    }
}
