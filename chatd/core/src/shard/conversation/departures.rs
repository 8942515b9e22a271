//! Records who has left a group, so that deletions and edits also reach former members who hold the message.
//!
//! A departure's row expires with its run, and so outlives the home's copy of every message from before
//! it. Other shards may keep a message for longer, so a second row for each former member never expires.

use std::collections::BTreeSet;

use chat_proto::ids::{GroupId, UserId};
use prost::Message;

use crate::replication::store::{Key, Range, Row};
use crate::schema::rows::family;
use crate::schema::rows::group::{self, FormerMember, Member, former_member_key};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;

/// The most rows of a list of former members that one command reads.
pub(crate) const MAX_DEPARTURES: usize = 10_000;

#[derive(Clone, Copy, PartialEq, Eq, Message)]
struct Departure {
    /// The event with which that membership began. It is 0 for departures before feature level 4.
    #[prost(uint64, tag = "1")]
    joined_seq: u64,
}

/// The most ended memberships that are stored separately. Beyond that, the oldest two are merged.
const MAX_MEMBERSHIPS: usize = 16;

fn key(group: GroupId, group_seq: u64, user: UserId) -> Key {
    Key::posting(group.key().0, family::DEPARTURE, group_seq, user.0)
}

/// Records that these users left with the event `group_seq`.
pub(crate) fn record_departures(
    shard: &View<'_>,
    group: GroupId,
    group_seq: u64,
    users: &[UserId],
    changes: &mut Changes,
) -> Stepped<()> {
    for user in users {
        let mut departure = Departure::default();
        if shard.context.rules.has_privacy() {
            let member = shard.load::<Member>(&group::member_key(group, user.key()))?;
            let member = member.unwrap_or_default();
            departure.joined_seq = member.joined_seq;
            let key = former_member_key(group, *user);
            let former = shard.load::<FormerMember>(&key)?;
            let has_unknown = former.as_ref().is_some_and(|it| it.ids.is_empty());
            let mut former = former.unwrap_or_default();
            if shard.context.rules.acts_on_expired_messages() {
                let head: group::GroupHead =
                    shard.load(&group::head_key(group))?.unwrap_or_default();
                former
                    .ids
                    .extend([if has_unknown { 0 } else { member.joined_id }, head.msg_id]);
                if former.ids.len() > 2 * MAX_MEMBERSHIPS {
                    former.ids.drain(1..3);
                }
            }
            changes.put(key, &former);
        }
        changes.put(key(group, group_seq, *user), &departure);
    }
    Ok(())
}

fn rows_since(shard: &View<'_>, group: GroupId, group_seq: u64) -> Stepped<Vec<(Key, Row)>> {
    shard.range(&Range {
        from: key(group, group_seq, UserId(0)),
        ..keys::all(group.key(), family::DEPARTURE, &[], MAX_DEPARTURES)
    })
}

/// The former members that one command has read. Some may have returned.
#[derive(Default)]
pub(crate) struct Former {
    pub(crate) users: BTreeSet<UserId>,
    /// The last row of each list that may go on.
    pub(crate) unfinished: Vec<Key>,
}

impl Former {
    /// The users who have left since the event `group_seq`.
    pub(crate) fn since(shard: &View<'_>, group: GroupId, group_seq: u64) -> Stepped<Self> {
        let from = key(group, group_seq, UserId(0));
        Self::default().read_list(shard, group, from, MAX_DEPARTURES)
    }

    /// The users who have left at any time.
    pub(crate) fn all(shard: &View<'_>, group: GroupId) -> Stepped<Self> {
        let from = Key::first(group.key().0, family::FORMER_MEMBER);
        Self::since(shard, group, 0)?.read_list(shard, group, from, MAX_DEPARTURES)
    }

    /// The users who follow a row of `unfinished`.
    pub(crate) fn after(shard: &View<'_>, group: GroupId, last: &Key) -> Stepped<Self> {
        Self::default().read_list(shard, group, keys::behind(last), MAX_DEPARTURES)
    }

    /// Adds those who have a mark in the group. Nothing else is left of a departure from before feature level 4 once
    /// its row has expired.
    pub(crate) fn with_marked_users(self, shard: &View<'_>, row: &group::Group) -> Stepped<Self> {
        let group = GroupId(row.group);
        let from = Key::first(group.key().0, family::MEMBER_MARK);
        self.read_list(shard, group, from, MAX_DEPARTURES + row.members as usize)
    }

    fn read_list(
        mut self,
        shard: &View<'_>,
        group: GroupId,
        from: Key,
        limit: usize,
    ) -> Stepped<Self> {
        let list = keys::all(group.key(), from.family, &[], limit);
        let rows = shard.range(&Range { from, ..list })?;
        for (key, _) in &rows {
            let user = match key.family {
                family::DEPARTURE => UserId(key.number(8)),
                family::FORMER_MEMBER => UserId(key.number(0)),
                _ => owner_of(key.number(0)),
            };
            if key.family != family::MEMBER_MARK
                || !shard.has(&group::member_key(group, user.key()))?
            {
                self.users.insert(user);
            }
        }
        if shard.context.rules.follows_all_departures() {
            self.unfinished.extend(rows.get(limit - 1).map(|it| it.0));
        }
        Ok(self)
    }
}

/// Whether the event `group_seq` was in a membership of the user that has ended since.
pub(crate) fn was_member(
    shard: &View<'_>,
    group: GroupId,
    user: UserId,
    group_seq: u64,
) -> Stepped<bool> {
    let rows = rows_since(shard, group, group_seq)?;
    let Some((key, row)) = rows.iter().find(|(key, _)| key.number(8) == user.0) else {
        return Ok(false);
    };
    Ok(keys::decode::<Departure>(key, row)?.joined_seq <= group_seq)
}

/// Like [`was_member`], for a message that has expired. Any id counts if the user left before feature level 5.
pub(crate) fn was_member_at(
    shard: &View<'_>,
    group: GroupId,
    user: UserId,
    msg_id: i64,
) -> Stepped<bool> {
    let former = shard.load::<FormerMember>(&former_member_key(group, user))?;
    let covers = |&[first, last]: &[i64; 2]| (first..=last).contains(&msg_id);
    Ok(former.is_some_and(|it| it.ids.is_empty() || it.ids.as_chunks().0.iter().any(covers)))
}

/// The user with this inbox key. It undoes the steps of `mix64`, with the inverses of its multipliers.
const fn owner_of(inbox: u64) -> UserId {
    let mut z = inbox;
    z = (z ^ (z >> 31) ^ (z >> 62)).wrapping_mul(0x3196_42b2_d24d_8ec3);
    z = (z ^ (z >> 27) ^ (z >> 54)).wrapping_mul(0x96de_1b17_3f11_9089);
    UserId(z ^ (z >> 30) ^ (z >> 60))
}
