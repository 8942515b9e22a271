//! Collects the users, channels and messages of Stream Chat or Sendbird, and gives them to the plan as records.
//!
//! Their files come in any order and can overlap, and who may read a message depends on its channel. So users and
//! channels are merged in memory, and messages wait in the spool until the last file has been read.

mod channel;
mod post;

use std::{collections::BTreeMap, fmt};

use chat_wire::limits::DISPLAY_NAME_BYTES;
use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::Value;

use super::{
    fit,
    plan::{EARLIEST, Plan, STAGED, STAGED_REACTIONS, check_names},
    record::{Name, Place, Record, User},
    spool::Cursor,
    time::Time,
};
use crate::failure::Failure;
pub(super) use channel::{Access, Channel, Member, Role};
use channel::{Authors, Target};
pub(super) use post::{Attachment, Omission, Post, Vote};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    Stream,
    Sendbird,
}

impl Service {
    /// The user who writes the service's own messages, and owns a group that no member can own.
    pub(super) fn system_user(self) -> Name {
        Name(match self {
            Self::Stream => "stream:system".into(),
            Self::Sendbird => "sendbird:system".into(),
        })
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stream => "Stream Chat",
            Self::Sendbird => "Sendbird",
        })
    }
}

/// Reads a time that can be unset, which the services write as null, as a number up to 0, or as the year 1.
pub(super) fn optional_time<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Time>, D::Error> {
    match Value::deserialize(from)? {
        Value::Null => Ok(None),
        Value::Number(number) if number.as_f64() <= Some(0.0) => Ok(None),
        Value::String(text) if text.is_empty() || text.starts_with("0001-") => Ok(None),
        value => Time::deserialize(value).map(Some).map_err(D::Error::custom),
    }
}

/// A user, as one record of the export shows it.
#[derive(Default)]
pub(super) struct Account {
    pub(super) display_name: Option<String>,
    pub(super) avatar_url: Option<String>,
    /// Of several records, the one with the highest revision gives the profile.
    pub(super) revision: u64,
    /// The user cannot sign in before this time, which is [`FOREVER`] unless a ban expires.
    pub(super) banned_until: Option<Time>,
    pub(super) is_deleted: bool,
    pub(super) has_custom_data: bool,
}

pub(super) const FOREVER: Time = Time(u64::MAX);

impl Account {
    /// A ban holds if any record has it, because not every record says when it was written.
    fn merge(&mut self, mut other: Self) {
        if other.revision > self.revision {
            std::mem::swap(self, &mut other);
        }
        self.display_name = self.display_name.take().or(other.display_name);
        self.avatar_url = self.avatar_url.take().or(other.avatar_url);
        self.banned_until = self.banned_until.max(other.banned_until);
        self.is_deleted |= other.is_deleted;
        self.has_custom_data |= other.has_custom_data;
    }

    fn is_active(&self, now: Time) -> bool {
        !self.is_deleted && self.banned_until <= Some(now)
    }
}

/// What has been read of an export.
pub(super) struct Archive {
    pub(super) service: Service,
    accounts: BTreeMap<Name, (Place, Account)>,
    channels: BTreeMap<Name, (Place, Channel)>,
    /// By the id of the channel.
    authors: BTreeMap<Name, Authors>,
    /// The reactions that are records of their own, and whose message has not been found yet.
    loose_reactions: usize,
}

/// The key of a message in the spool. The length comes first, so that ids that are numbers keep their order.
fn key_of(prefix: &str, Name(id): &Name) -> String {
    format!("{prefix}{:08x}{id}", id.len())
}

impl Archive {
    pub(super) const fn new(service: Service) -> Self {
        Self {
            service,
            accounts: BTreeMap::new(),
            channels: BTreeMap::new(),
            authors: BTreeMap::new(),
            loose_reactions: 0,
        }
    }

    pub(super) fn add_account(&mut self, place: &Place, name: &Name, mut account: Account) {
        account.display_name.take_if(|it| it.is_empty());
        account.avatar_url.take_if(|it| it.is_empty());
        match self.accounts.get_mut(name) {
            Some((_, known)) => known.merge(account),
            None => drop(self.accounts.insert(name.clone(), (place.clone(), account))),
        }
    }

    pub(super) fn add_channel(&mut self, place: &Place, id: Name, channel: Channel) {
        match self.channels.get_mut(&id) {
            Some((_, known)) => known.merge(channel),
            None => drop(self.channels.insert(id, (place.clone(), channel))),
        }
    }

    /// Of several copies of a message the newest counts, and it is left out if any of them says so.
    pub(super) fn add_post(
        &mut self,
        place: &Place,
        mut post: Post,
        plan: &mut Plan<'_>,
    ) -> Result<(), Failure> {
        if !(EARLIEST..=plan.now).contains(&post.time) {
            return plan.malformed(place, "`created_at` is before 1980 or in the future");
        }
        plan.counts.latest_ms = plan.counts.latest_ms.max(Some(post.time.ms()));
        let authors = self.authors.entry(post.channel.clone()).or_default();
        if post.omission != Some(Omission::Notice) {
            let first = authors.entry(post.from.clone()).or_insert(post.time);
            *first = post.time.min(*first);
        }
        let key = key_of(STAGED, &post.id);
        if let Some((first, known)) = plan.spool.get::<(Place, Post)>(&key)? {
            if (&known.channel, known.time) != (&post.channel, post.time) {
                let cause = format!("{first} has the same id with another time or channel");
                return plan.malformed(place, &cause);
            }
            let omission = known.omission.or(post.omission);
            if known.updated > post.updated {
                post = known;
            }
            post.omission = omission;
        }
        plan.spool.put(&key, &(place, post)).map(drop)
    }

    /// Adds a reaction that is not part of its message's record.
    pub(super) fn add_reaction(
        &mut self,
        message: &Name,
        vote: &Vote,
        plan: &mut Plan<'_>,
    ) -> Result<(), Failure> {
        let prefix = key_of(STAGED_REACTIONS, message);
        let key = format!("{prefix}{}\t{}", vote.kind, vote.user.0);
        self.loose_reactions += usize::from(plan.spool.put(&key, vote)?);
        Ok(())
    }

    /// Gives the plan all records. `earlier_history` says whether members could read what preceded their join.
    pub(super) fn finish(
        mut self,
        earlier_history: Option<bool>,
        plan: &mut Plan<'_>,
    ) -> Result<(), Failure> {
        plan.check_errors()?;
        let targets = self.plan_channels(earlier_history, plan)?;
        self.plan_posts(&targets, plan)?;
        if self.channels.is_empty() && !self.authors.is_empty() {
            let alone = "the input has messages, but no channel that says who may read them";
            return Err(Failure::usage(alone)
                .hint("put the export of the channels into the same folder, and name the folder"));
        }
        self.plan_accounts(plan)
    }

    fn plan_channels(
        &self,
        earlier_history: Option<bool>,
        plan: &mut Plan<'_>,
    ) -> Result<BTreeMap<Name, Target>, Failure> {
        let (mut targets, mut undecided, nobody) = (BTreeMap::new(), Vec::new(), Authors::new());
        let (system, now) = (self.service.system_user(), plan.now);
        let is_active = |name: &Name| self.accounts.get(name).is_none_or(|it| it.1.is_active(now));
        for (id, (place, channel)) in &self.channels {
            let authors = self.authors.get(id).unwrap_or(&nobody);
            if earlier_history.is_none() && channel.last_late_join(authors).is_some() {
                undecided.push(place);
            }
            let target = channel.target(authors, &system, earlier_history == Some(true));
            for record in channel.records(id, &target, &system, is_active, plan) {
                plan.add(place, record)?;
            }
            targets.insert(id.clone(), target);
        }
        let Some(first) = undecided.first() else {
            return Ok(targets);
        };
        let cause = format!(
            "{first}: in {} channels, such as this one, members may have joined after the first message, and the export does not say whether they could read what came before; nothing was imported",
            undecided.len()
        );
        Err(Failure::usage(cause).hint(
            "pass `--earlier-history true` if they could, or `--earlier-history false` to leave those messages out for good",
        ))
    }

    fn plan_posts(
        &mut self,
        targets: &BTreeMap<Name, Target>,
        plan: &mut Plan<'_>,
    ) -> Result<(), Failure> {
        let mut posts = Cursor::<(Place, Post)>::new(STAGED);
        while let Some((place, mut post)) = posts.next(&plan.spool)? {
            let root = match &post.thread {
                Some(id) => plan.spool.get::<(Place, Post)>(&key_of(STAGED, id))?,
                None => None,
            };
            // A member who cannot open a thread does not read its replies.
            if let Some(Err(Omission::Restricted | Omission::Hidden)) =
                root.map(|it| it.1.find_target(targets))
            {
                post.omission.get_or_insert(Omission::Restricted);
            }
            let target = match post.find_target(targets) {
                Ok(target) => target,
                Err(omission) => {
                    plan.counts.leave_out(omission.kind(), 1);
                    plan.counts.leave_out("files", post.attachments.len());
                    continue;
                }
            };
            let mut votes = Cursor::<Vote>::new(&key_of(STAGED_REACTIONS, &post.id));
            while self.loose_reactions > 0
                && let Some(vote) = votes.next(&plan.spool)?
            {
                self.loose_reactions -= 1;
                post.votes.push(vote);
            }
            for link in [&mut post.thread, &mut post.quoted] {
                let Some(id) = link else { continue };
                let parent = plan.spool.get::<(Place, Post)>(&key_of(STAGED, id))?;
                if !parent.is_some_and(|(_, it)| {
                    it.channel == post.channel && it.find_target(targets).is_ok()
                }) {
                    *link = None;
                    plan.counts
                        .leave_out("links of replies to missing messages", 1);
                }
            }
            let message = post.into_message(target, plan);
            plan.add(&place, Record::Message(message))?;
        }
        plan.counts.leave_out("reactions", self.loose_reactions);
        Ok(())
    }

    fn plan_accounts(self, plan: &mut Plan<'_>) -> Result<(), Failure> {
        let reason = format!("deactivated, deleted or banned in {}", self.service);
        for (name, (place, account)) in self.accounts {
            if let Err(cause) = check_names("id", [&name]) {
                plan.malformed(&place, &cause)?;
                continue;
            }
            if !account.is_active(plan.now) {
                let until = account
                    .banned_until
                    .filter(|it| *it != FOREVER && !account.is_deleted);
                plan.ban(&name, &reason, until)?;
            }
            let counts = &mut plan.counts;
            if account.is_deleted {
                counts.leave_out("profiles of deleted users", 1);
                continue;
            }
            counts.leave_out("sets of custom fields", account.has_custom_data.into());
            let user = User {
                name,
                display_name: (account.display_name).map(|it| fit::label(&it, DISPLAY_NAME_BYTES)),
                avatar_url: fit::avatar(account.avatar_url.as_deref(), counts),
                custom: None,
            };
            plan.add(&place, Record::User(user))?;
        }
        Ok(())
    }
}
