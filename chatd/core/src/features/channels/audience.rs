//! Tracks which of a shard's online users are in which channels, and what the shard knows of each.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::{
    ids::{GroupId, MsgId, SessionId, UserId},
    limits::CHANNELS_LISTED,
};

use crate::schema::rows::channel::Membership;

/// The interval at which a shard checks for missed heads, and so the longest delay after a lost announcement.
const POLL_MS: u64 = 5_000;
/// The delay of a poll after a leader change, by which the new leader usually serves.
const LEADER_CHANGE_DELAY_MS: u64 = 100;

/// A channel with online members in this shard.
#[derive(Debug, Default)]
pub(crate) struct Followed {
    pub(crate) members: BTreeMap<UserId, Membership>,
    pub(crate) generation: u32,
    /// The newest entry that the shard has heard of, or 0.
    pub(crate) seq: u64,
    pub(crate) msg_id: MsgId,
    /// `members` has every change of the channel up to this entry.
    pub(crate) checked_seq: u64,
    /// The sessions that could not be told of `seq` yet, because they lacked the event of their join.
    pub(crate) untold: BTreeSet<SessionId>,
}

/// The channels of a shard's online users, at most [`CHANNELS_LISTED`] for each user.
#[derive(Debug, Default)]
pub(crate) struct Audience {
    channels: BTreeMap<GroupId, Followed>,
    of_user: BTreeMap<UserId, BTreeSet<GroupId>>,
    /// The channels whose homes have not been asked yet.
    new: BTreeSet<GroupId>,
    poll_ms: u64,
}

impl Audience {
    pub(crate) fn get(&self, group: GroupId) -> Option<&Followed> {
        self.channels.get(&group)
    }

    pub(crate) fn get_mut(&mut self, group: GroupId) -> Option<&mut Followed> {
        self.channels.get_mut(&group)
    }

    pub(crate) fn add(&mut self, user: UserId, group: GroupId, membership: Membership) {
        let of_user = self.of_user.entry(user).or_default();
        if of_user.len() >= CHANNELS_LISTED && !of_user.contains(&group) {
            return;
        }
        of_user.insert(group);
        let followed = self.channels.entry(group).or_insert_with(|| {
            self.new.insert(group);
            Followed::default()
        });
        followed.members.insert(user, membership);
    }

    pub(crate) fn remove(&mut self, user: UserId, group: GroupId) {
        if let Some(of_user) = self.of_user.get_mut(&user) {
            of_user.remove(&group);
        }
        if let Some(followed) = self.channels.get_mut(&group) {
            followed.members.remove(&user);
            if followed.members.is_empty() {
                self.channels.remove(&group);
                self.new.remove(&group);
            }
        }
    }

    /// Forgets a user whose last session has ended.
    pub(crate) fn went_offline(&mut self, user: UserId) {
        for group in self.of_user.remove(&user).unwrap_or_default() {
            self.remove(user, group);
        }
    }

    /// Advances the next poll, because a home's new leader does not know what was announced. Returns
    /// whether there is anything to poll.
    pub(crate) fn leaders_changed(&mut self, now_ms: u64) -> bool {
        self.poll_ms = self.poll_ms.min(now_ms + LEADER_CHANGE_DELAY_MS);
        !self.channels.is_empty()
    }

    /// The channels whose homes have not been asked yet.
    pub(crate) fn take_new(&mut self) -> BTreeSet<GroupId> {
        std::mem::take(&mut self.new)
    }

    /// Whether the homes are to be asked now. If so, it schedules the next time.
    pub(crate) fn begins_poll(&mut self, now_ms: u64) -> bool {
        let is_due = now_ms >= self.poll_ms && !self.channels.is_empty();
        if is_due {
            self.poll_ms = now_ms + POLL_MS;
        }
        is_due
    }

    /// Each channel, with the newest entry that the shard knows.
    pub(crate) fn known(&self) -> impl Iterator<Item = (GroupId, u64)> {
        self.channels.iter().map(|(group, it)| (*group, it.seq))
    }

    /// Takes the sessions that have not been told of a channel's head.
    pub(crate) fn take_untold(&mut self) -> Vec<(GroupId, BTreeSet<SessionId>)> {
        let waiting = self
            .channels
            .iter_mut()
            .filter(|(_, it)| !it.untold.is_empty());
        waiting
            .map(|(group, it)| (*group, std::mem::take(&mut it.untold)))
            .collect()
    }

    pub(crate) fn due_ms(&self) -> Option<u64> {
        let due_ms = if self.new.is_empty() { self.poll_ms } else { 0 };
        (!self.channels.is_empty()).then_some(due_ms)
    }
}
