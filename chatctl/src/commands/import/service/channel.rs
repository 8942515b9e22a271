//! Decides what a channel of Stream Chat or Sendbird becomes, and which of its messages all members may read.
//!
//! Every member of an imported group reads all of its messages, so one that any member could not read is left out.

use std::collections::{BTreeMap, BTreeSet};

use chat_wire::limits::{NAME_BYTES, SLOW_MODE_SECONDS};
use serde_json::{Value, json};

use super::{FOREVER, Omission};
use crate::commands::import::{
    fit,
    plan::{EARLIEST, MAX_ADMINS, Plan},
    record::{Group, Name, Read, Record},
    time::Time,
};

/// The time of each author's first message in a channel.
pub(super) type Authors = BTreeMap<Name, Time>;

/// Who can enter a channel, from the fewest users to the most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::commands::import) enum Access {
    Private,
    /// Any user can become a member.
    Public,
    /// Any user reads it, and it has no lasting members.
    Everybody,
}

/// From the fewest rights to the most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::commands::import) enum Role {
    /// The user is banned or was removed, or has not accepted the invitation.
    Excluded,
    Member,
    Admin,
}

#[derive(Clone, Copy, Default)]
pub(in crate::commands::import) struct Member {
    /// It is `None` if the record does not say.
    pub(crate) role: Option<Role>,
    pub(crate) joined: Option<Time>,
    pub(crate) is_muted: bool,
}

/// A channel, as one file of the export shows it.
#[derive(Default)]
pub(in crate::commands::import) struct Channel {
    pub(crate) name: String,
    pub(crate) avatar_url: Option<String>,
    pub(crate) creator: Option<Name>,
    pub(crate) created: Option<Time>,
    /// The latest event that the record knows. It tells which of two records is newer.
    pub(crate) as_of: Option<Time>,
    /// The record states when its last message was sent, so a later one is from after its export.
    pub(crate) is_dated: bool,
    /// An earlier merge has found all members.
    pub(crate) is_confirmed: bool,
    /// It is `None` if the record does not say.
    pub(crate) access: Option<Access>,
    /// The service identifies the channel by its members.
    pub(crate) is_distinct: bool,
    /// The channel is of a kind that can outgrow a group.
    pub(crate) is_large: bool,
    /// Only moderators can post.
    pub(crate) is_moderated: bool,
    /// No user can post.
    pub(crate) is_frozen: bool,
    /// No user can read the channel any more.
    pub(crate) is_deleted: bool,
    pub(crate) has_custom_data: bool,
    pub(crate) slow_mode_seconds: u32,
    /// The messages up to this time were truncated, or are hidden from some member.
    pub(crate) hidden_until: Option<Time>,
    /// The ids of the messages that some member has deleted for themselves.
    pub(crate) hidden: BTreeSet<Name>,
    pub(crate) pinned: BTreeSet<Name>,
    /// The number of members that the record states. It can list fewer.
    pub(crate) member_count: usize,
    pub(crate) members: BTreeMap<Name, Member>,
    /// The time up to which each user has read.
    pub(crate) reads: BTreeMap<Name, Time>,
}

/// Where the messages of a channel go.
pub(super) struct Target {
    /// The two users, if they are direct messages.
    pub(super) pair: Option<(Name, Name)>,
    pub(super) pinned: BTreeSet<Name>,
    is_deleted: bool,
    hidden_until: Option<Time>,
    hidden: BTreeSet<Name>,
    /// Some member cannot read the messages before this time.
    last_join: Option<Time>,
    /// The members are unknown after this time.
    known_until: Option<Time>,
    shares_history: bool,
}

impl Target {
    /// Why a message of this channel is left out.
    pub(super) fn omission(&self, id: &Name, from: &Name, time: Time) -> Option<Omission> {
        let is_third = |(one, other): &(Name, Name)| from != one && from != other;
        if self.is_deleted {
            Some(Omission::DeletedChannel)
        } else if Some(time) <= self.hidden_until || self.hidden.contains(id) {
            Some(Omission::Hidden)
        } else if Some(time) < self.last_join {
            Some(Omission::BeforeJoin)
        } else if self.known_until.is_some_and(|it| time > it) {
            Some(Omission::AfterMembers)
        } else {
            self.pair
                .as_ref()
                .is_some_and(is_third)
                .then_some(Omission::Notice)
        }
    }
}

/// What two records say about a right. The newer one decides, and otherwise the stricter one.
fn combine<T: Ord>(newer: Option<T>, older: Option<T>, is_tie: bool) -> Option<T> {
    match (newer, older) {
        (Some(newer), Some(older)) if is_tie => Some(newer.min(older)),
        (newer, older) => newer.or(older),
    }
}

impl Channel {
    /// Merges another record of this channel. If neither is newer, a member must be in both.
    pub(super) fn merge(&mut self, mut other: Self) {
        if other.as_of > self.as_of {
            std::mem::swap(self, &mut other);
        }
        let is_tie = self.as_of == other.as_of;
        let is_partial = !self.lists_all();
        self.is_confirmed = !is_partial;
        if is_tie && other.lists_all() {
            self.is_confirmed = true;
            self.members.retain(|it, _| other.members.contains_key(it));
        }
        for (name, older) in other.members {
            if let Some(member) = self.members.get_mut(&name) {
                member.role = combine(member.role, older.role, is_tie);
                member.joined = member.joined.max(older.joined);
                member.is_muted |= older.is_muted;
            } else if is_tie && is_partial {
                self.members.insert(name, older);
            }
        }
        for (name, time) in other.reads {
            let read = self.reads.entry(name).or_insert(time);
            *read = time.max(*read);
        }
        if is_tie {
            self.is_moderated |= other.is_moderated;
            self.is_frozen |= other.is_frozen;
            self.is_dated |= other.is_dated;
            self.pinned.append(&mut other.pinned);
        }
        self.access = combine(self.access, other.access, is_tie);
        self.creator = self.creator.take().or(other.creator);
        self.is_large |= other.is_large;
        self.is_deleted |= other.is_deleted;
        self.hidden_until = self.hidden_until.max(other.hidden_until);
        self.hidden.append(&mut other.hidden);
    }

    fn lists_all(&self) -> bool {
        self.is_confirmed || self.members.len() >= self.member_count && self.access.is_some()
    }

    fn readers(&self) -> impl Iterator<Item = (&Name, &Member)> {
        self.members
            .iter()
            .filter(|it| it.1.role != Some(Role::Excluded))
    }

    /// The time by which all members had joined, if that can be after the first message.
    pub(super) fn last_late_join(&self, authors: &Authors) -> Option<Time> {
        if self.is_deleted || self.access == Some(Access::Everybody) {
            return None;
        }
        // Without a time of joining, only a member's own message proves that they were there.
        let joins = self.readers().filter_map(|(name, member)| {
            let is_original = self.is_distinct || self.creator.as_ref() == Some(name);
            let proven = || authors.get(name).copied().unwrap_or(FOREVER);
            member.joined.or_else(|| (!is_original).then(proven))
        });
        let first = authors.values().min().copied()?;
        joins
            .max()
            .filter(|it| *it > first && Some(*it) > self.hidden_until)
    }

    /// The two users of a channel that direct messages can stand for. A freeze must not change that between two exports.
    fn pair(&self, authors: &Authors, system: &Name) -> Option<(Name, Name)> {
        let names: Vec<_> = self.readers().map(|it| it.0).collect();
        let &[one, other] = names.as_slice() else {
            return None;
        };
        let is_direct = self.is_distinct
            && self.access <= Some(Access::Private)
            && self.members.len().max(self.member_count) == 2
            && authors.keys().all(|it| [one, other, system].contains(&it));
        is_direct.then(|| (one.clone(), other.clone()))
    }

    /// `earlier_history` says whether members could read what preceded their join.
    pub(super) fn target(&self, authors: &Authors, system: &Name, earlier_history: bool) -> Target {
        // A member whom a later import adds would otherwise read what an earlier import has stored.
        let hides_any = self.hidden_until.is_some() || !self.hidden.is_empty();
        Target {
            pair: self.pair(authors, system),
            pinned: self.pinned.clone(),
            is_deleted: self.is_deleted,
            hidden_until: self.hidden_until,
            hidden: self.hidden.clone(),
            last_join: self.last_late_join(authors).filter(|_| !earlier_history),
            known_until: self.as_of.filter(|_| self.is_dated),
            shares_history: !hides_any
                && (earlier_history || self.access == Some(Access::Everybody)),
        }
    }

    /// The group, unless the messages are direct ones, and the read marks.
    pub(super) fn records(
        &self,
        id: &Name,
        target: &Target,
        system: &Name,
        is_active: impl Fn(&Name) -> bool,
        plan: &mut Plan<'_>,
    ) -> Vec<Record> {
        let counts = &mut plan.counts;
        if self.is_deleted {
            counts.leave_out("deleted or disabled channels", 1);
            return Vec::new();
        }
        let excluded = self.members.len() - self.readers().count();
        counts.leave_out("banned, removed or only invited members", excluded);
        let unlisted = self.member_count.saturating_sub(self.members.len());
        counts.leave_out("members whom the export does not confirm", unlisted);
        counts.leave_out("mutes", self.readers().filter(|it| it.1.is_muted).count());
        counts.leave_out("sets of custom fields", self.has_custom_data.into());
        let is_closed = target.pair.is_some() && (self.is_frozen || self.is_moderated);
        counts.leave_out("freezes of direct conversations", is_closed.into());
        let reads = self.readers().filter_map(|(user, _)| {
            let peer = |(one, other): &(Name, Name)| if user == one { other } else { one }.clone();
            Some(Record::Read(Read {
                user: user.clone(),
                with: target.pair.as_ref().map(peer),
                group: target.pair.is_none().then(|| id.clone()),
                time: (*self.reads.get(user)?).clamp(EARLIEST, plan.now),
            }))
        });
        let mut records: Vec<_> = reads.collect();
        if target.pair.is_none() {
            records.push(Record::Group(
                self.group(id, target, system, is_active, plan),
            ));
        }
        records
    }

    fn group(
        &self,
        id: &Name,
        target: &Target,
        system: &Name,
        is_active: impl Fn(&Name) -> bool,
        plan: &mut Plan<'_>,
    ) -> Group {
        let members: Vec<_> = self.readers().map(|it| it.0.clone()).collect();
        let admins = self.readers().filter(|it| it.1.role == Some(Role::Admin));
        let mut admins: Vec<_> = admins.map(|it| it.0.clone()).collect();
        plan.counts.truncate("roles", &mut admins, MAX_ADMINS);
        // An owner has the rights of an admin, so a moderator comes before the creator.
        let creator = self.creator.iter().filter(|it| members.contains(it));
        let heirs = (creator.clone().filter(|it| admins.contains(it)))
            .chain(&admins)
            .chain(creator)
            .chain(&members);
        let owner = heirs.into_iter().find(|it| is_active(it)).unwrap_or(system);
        let name = Some(self.name.trim()).filter(|it| !it.is_empty());
        Group {
            id: id.clone(),
            name: fit::label(name.unwrap_or("Conversation"), NAME_BYTES),
            owner: owner.clone(),
            former_owners: self.creator.iter().chain([system]).cloned().collect(),
            match_time: self.created.is_some(),
            replace: true,
            channel: self.is_large || members.len() > plan.terms.group_members,
            time: self.created,
            custom: None,
            permissions: Some(self.permissions(target, admins.contains(owner))),
            avatar_url: fit::avatar(self.avatar_url.as_deref(), &mut plan.counts),
            members,
            admins,
        }
    }

    /// In both services the backend assigns the roles. An owner who was no moderator gets no right over others.
    fn permissions(&self, target: &Target, has_moderator: bool) -> Value {
        let moderators = if has_moderator { "admins" } else { "backend" };
        let post = match (self.is_frozen, self.is_moderated) {
            (true, _) => "backend",
            (false, true) => moderators,
            (false, false) => "members",
        };
        json!({
            "open": self.access > Some(Access::Private),
            "earlier_history": target.shares_history,
            "post": post, "add": moderators, "remove": moderators, "rename": moderators, "manage": "backend",
            "slow_mode_seconds": self.slow_mode_seconds.min(SLOW_MODE_SECONDS),
        })
    }
}
