//! The presence subscriptions of a shard's sessions, and what each session was last told.

use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Unbounded},
};

use chat_proto::{
    frame::{self, PresenceState},
    ids::{SessionId, ShardId, UserId},
};

use super::watchers::watch_hash;

/// What a session knows about one user in its subscription.
#[derive(Clone, Copy, Debug)]
struct Known {
    /// The shard of the watched user.
    shard: ShardId,
    /// Whether that user has written to the session's user. Only then is the user watched and shown.
    has_written: bool,
    told: Option<PresenceState>,
}

impl Known {
    /// Adds the watch to the checksum of its shard, or takes it out again.
    fn toggle(self, session: SessionId, user: UserId, checksums: &mut BTreeMap<ShardId, u64>) {
        if self.has_written {
            let sum = checksums.entry(self.shard).or_default();
            *sum ^= watch_hash(session, user, self.told);
            if *sum == 0 {
                checksums.remove(&self.shard);
            }
        }
    }
}

/// The presence subscriptions of the sessions that are attached to a shard.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    sessions: BTreeMap<SessionId, BTreeMap<UserId, Known>>,
    checksums: BTreeMap<ShardId, u64>,
}

impl Subscriptions {
    /// Replaces a session's subscriptions. Each flag says whether that user has written to the
    /// session's user. Returns the users who were watched and are no longer subscribed to.
    pub(crate) fn replace(
        &mut self,
        session: SessionId,
        users: &[(UserId, bool)],
        shard_of: impl Fn(UserId) -> ShardId,
    ) -> Vec<UserId> {
        let mut old = self.sessions.remove(&session).unwrap_or_default();
        for (user, known) in &old {
            known.toggle(session, *user, &mut self.checksums);
        }
        if !users.is_empty() {
            let known = |&(user, has_written): &(UserId, bool)| {
                let told = old.remove(&user).and_then(|known| known.told);
                (
                    user,
                    Known {
                        shard: shard_of(user),
                        has_written,
                        told,
                    },
                )
            };
            let new: BTreeMap<_, _> = users.iter().map(known).collect();
            for (user, known) in &new {
                known.toggle(session, *user, &mut self.checksums);
            }
            self.sessions.insert(session, new);
        }
        let watched = old.into_iter().filter(|(_, known)| known.has_written);
        watched.map(|(user, _)| user).collect()
    }

    /// Changes what a session knows of a user, and returns the result of `change`. It is false without a subscription.
    fn change(
        &mut self,
        session: SessionId,
        user: UserId,
        change: impl FnOnce(&mut Known) -> bool,
    ) -> bool {
        let users = self.sessions.get_mut(&session);
        users
            .and_then(|users| users.get_mut(&user))
            .is_some_and(|known| {
                known.toggle(session, user, &mut self.checksums);
                let result = change(known);
                known.toggle(session, user, &mut self.checksums);
                result
            })
    }

    /// The users that a session watches.
    pub(crate) fn watched(&self, session: SessionId) -> impl Iterator<Item = UserId> + '_ {
        let users = self.sessions.get(&session).into_iter().flatten();
        users
            .filter(|(_, known)| known.has_written)
            .map(|(user, _)| *user)
    }

    /// The sessions that subscribe to a user.
    pub(crate) fn of(&self, user: UserId) -> impl Iterator<Item = SessionId> {
        let sessions = self
            .sessions
            .iter()
            .filter(move |(_, users)| users.contains_key(&user));
        sessions.map(|(session, _)| *session)
    }

    /// Whether no session has a subscription.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// The session after `session`, or the first for `None`.
    pub(crate) fn behind(&self, session: Option<SessionId>) -> Option<SessionId> {
        let mut behind = self
            .sessions
            .range((session.map_or(Unbounded, Excluded), Unbounded));
        behind.next().map(|(session, _)| *session)
    }

    /// The checksum of the watches at each shard.
    pub(crate) const fn checksums(&self) -> &BTreeMap<ShardId, u64> {
        &self.checksums
    }

    /// Records the presence of a watched user. Returns whether it is news to the session.
    pub(crate) fn heard(&mut self, session: SessionId, presence: frame::Presence) -> bool {
        self.change(session, UserId(presence.user), |known| {
            known.has_written && known.told.replace(presence.state()) != Some(presence.state())
        })
    }

    /// Whether a session has subscribed to a user whom it does not watch yet.
    pub(crate) fn awaits(&self, session: SessionId, user: UserId) -> bool {
        let known = self
            .sessions
            .get(&session)
            .and_then(|users| users.get(&user));
        known.is_some_and(|known| !known.has_written)
    }

    /// Stops showing a user to a session. Returns whether the session had been told "online". The
    /// watch at that user's shard lapses by itself.
    pub(crate) fn conceal(&mut self, session: SessionId, user: UserId) -> bool {
        self.change(session, user, |known| {
            known.has_written = false;
            known.told.take() == Some(PresenceState::Online)
        })
    }

    /// Records that `writer` has written to a session's user. Returns whether the session must now
    /// start watching `writer`.
    pub(crate) fn written(&mut self, session: SessionId, writer: UserId) -> bool {
        self.change(session, writer, |known| {
            !std::mem::replace(&mut known.has_written, true)
        })
    }
}
