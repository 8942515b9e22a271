//! Reads the users and the conversations of a Slack export, and decides who has access to what.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use chat_wire::limits::{DISPLAY_NAME_BYTES, NAME_BYTES};
use serde_json::{Value, json};

use super::{Accounts, DIRECT, PRIVATE, PUBLIC, each, label, text};
use crate::{
    commands::import::{
        fit,
        plan::{Counts, MAX_ADMINS, Plan},
        record::{Group, Name, User},
        time::Time,
    },
    output,
};

/// The most admins who are named as possible owners of a group in an earlier export.
const FORMER_ADMINS: usize = 20;
/// The id of Slack's own bot, which most lists of users lack.
const SLACKBOT: &str = "USLACKBOT";

/// What a user may do in a workspace.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Admin,
    Member,
    /// A guest, or a user of another workspace, sees only the channels to which somebody has added them.
    Guest,
    /// A bot or a deactivated user does not sign in.
    Inactive,
    /// A deactivated guest, who could be activated again.
    InactiveGuest,
}

#[derive(Default)]
pub(super) struct Directory {
    accounts: Accounts,
    /// The ids of the users who are bots.
    bots: BTreeSet<String>,
    /// The members and authors whom no list of users has. They belong to other organizations.
    strangers: BTreeSet<Name>,
    /// The ids of those among them whose profile was found in a message.
    pub(super) described_strangers: BTreeSet<String>,
    /// The names of users by their ids.
    pub(super) users: HashMap<String, Name>,
    /// The id of the first user with each name.
    ids: HashMap<String, String>,
    /// The users of each workspace, by its folder.
    ranks: BTreeMap<String, BTreeMap<Name, Rank>>,
    /// The ids of the conversations that any list calls private.
    pub(super) private: BTreeSet<String>,
    /// The names of public channels by their ids. Slack hides that of a private one from those who are no members.
    pub(super) channels: HashMap<String, String>,
}

pub(super) fn is_private(list: &str, entry: &Value) -> bool {
    let flags = ["is_private", "is_group", "is_mpim", "is_im"];
    list != PUBLIC
        || flags
            .iter()
            .any(|it| !entry[*it].is_null() && entry[*it] != false)
}

impl Directory {
    pub(super) fn new(accounts: Accounts) -> Self {
        Self {
            accounts,
            ..Self::default()
        }
    }

    pub(super) fn is_erased(&self, name: &Name) -> bool {
        self.accounts.erased.contains(name)
    }

    /// Whether the import creates this account.
    pub(super) fn is_new(&self, name: &Name) -> bool {
        !self.is_erased(name) && !self.accounts.existing.contains(name)
    }

    pub(super) fn is_bot(&self, id: &str) -> bool {
        id == SLACKBOT || self.bots.contains(id)
    }

    /// Notes a member or an author. Returns whether it is a user of another organization whom no list has.
    pub(super) fn note_stranger(&mut self, id: &str) -> bool {
        let is_stranger = !id.is_empty() && id != SLACKBOT && !self.users.contains_key(id);
        if is_stranger {
            self.strangers.insert(self.name(id));
        }
        is_stranger
    }

    /// A user of another workspace is in no list, and is named by the id.
    pub(super) fn name(&self, id: &str) -> Name {
        self.users
            .get(id)
            .cloned()
            .unwrap_or_else(|| Name(label(id, NAME_BYTES)))
    }

    pub(super) fn names(&self, ids: &Value) -> Vec<Name> {
        let ids = each(ids).filter_map(Value::as_str);
        ids.filter(|id| !id.is_empty())
            .map(|id| self.name(id))
            .collect()
    }

    /// Chooses the account of a user. Two users must not share one, neither in an export nor across imports.
    fn choose_name(&mut self, id: &str, user: &Value) -> Result<Name, String> {
        let wanted = text(user, &["/name"])
            .filter(|it| label(it, NAME_BYTES) == *it)
            .unwrap_or(id);
        let is_first = *self
            .ids
            .entry(wanted.to_owned())
            .or_insert_with(|| id.to_owned())
            == id;
        let holder = self.accounts.ids.get(&Name(wanted.to_owned()));
        let name = match holder.filter(|it| *it != id) {
            Some(holder) if is_first && user["deleted"] != true => {
                return Err(output::clean(&format!(
                    "the account {wanted:?} belongs to the Slack user {holder} of an earlier import, whose messages {id} would read: import into another --app, or give {id} another name in this file"
                )));
            }
            None if is_first => wanted,
            _ => id,
        };
        let earlier = self.accounts.names.get(id).filter(|it| it.0 != name);
        if let Some(Name(earlier)) = earlier.filter(|_| !self.users.contains_key(id)) {
            output::remark(&format!(
                "the Slack user {wanted:?} keeps the name {earlier:?} of an earlier import"
            ));
        }
        Ok(earlier.cloned().unwrap_or_else(|| Name(name.to_owned())))
    }

    /// Adds a user. Of those with one name, the first gets it.
    pub(super) fn add_user(
        &mut self,
        root: &str,
        user: &Value,
        counts: &mut Counts,
    ) -> Result<User, String> {
        let id = text(user, &["/id"]).ok_or("a user has no `id`")?;
        let name = self.choose_name(id, user)?;
        if user["is_bot"] == true {
            self.bots.insert(id.to_owned());
        }
        self.users.insert(id.to_owned(), name.clone());
        let has_any = |flags: &[&str]| flags.iter().any(|it| user[*it] == true);
        let is_guest = has_any(&["is_restricted", "is_ultra_restricted", "is_stranger"]);
        let is_inactive = has_any(&["deleted", "is_bot"]) || id == SLACKBOT;
        let rank = if is_inactive && is_guest {
            Rank::InactiveGuest
        } else if is_inactive {
            Rank::Inactive
        } else if is_guest {
            Rank::Guest
        } else if has_any(&["is_admin", "is_owner", "is_primary_owner"]) {
            Rank::Admin
        } else {
            Rank::Member
        };
        self.ranks
            .entry(root.to_owned())
            .or_default()
            .insert(name.clone(), rank);
        let avatar = text(user, &["/profile/image_192", "/profile/image_72"]);
        let shown = text(
            user,
            &["/profile/display_name", "/profile/real_name", "/real_name"],
        );
        Ok(User {
            custom: self.accounts.build_custom(&name, id),
            name,
            display_name: shown.map(|it| label(it, DISPLAY_NAME_BYTES)),
            avatar_url: fit::avatar(avatar, counts),
        })
    }

    fn rank(&self, root: &str, user: &Name) -> Rank {
        let rank = self.ranks.get(root).and_then(|it| it.get(user));
        rank.copied().unwrap_or(Rank::Guest)
    }

    /// An owner can open a channel and delete any message, which Slack allows no guest.
    fn may_own(&self, root: &str, user: &Name) -> bool {
        // A workspace of Enterprise Grid can lack a list of its own.
        let has_list = self.ranks.contains_key(root);
        let mut roots = self.ranks.keys().filter(|it| !has_list || *it == root);
        let is_guest = |root| matches!(self.rank(root, user), Rank::Guest | Rank::InactiveGuest);
        !self.is_erased(user) && roots.any(|it| !is_guest(it))
    }

    /// The users of the export who cannot join the public channels of a workspace.
    pub(super) fn guests(&self, root: &str) -> BTreeSet<Name> {
        let all = self.ranks.values().flatten();
        all.filter(|(name, rank)| **rank < Rank::Inactive && self.rank(root, name) == Rank::Guest)
            .map(|(name, _)| name)
            .chain(&self.strangers)
            .cloned()
            .collect()
    }

    /// The group for an entry of one of a workspace's lists. A direct conversation has none.
    pub(super) fn group(
        &self,
        root: &str,
        list: &str,
        entry: &Value,
        guests: &BTreeSet<Name>,
        plan: &mut Plan<'_>,
    ) -> Option<Group> {
        let id = text(entry, &["/id"]).filter(|_| list != DIRECT)?;
        let members = self.names(&entry["members"]);
        let (channel, is_public) = (
            list == PUBLIC || list == PRIVATE,
            !self.private.contains(id),
        );
        let with_rank = |rank: Rank| members.iter().filter(move |it| self.rank(root, it) == rank);
        let mut admins: Vec<_> = with_rank(Rank::Admin)
            .filter(|_| channel)
            .cloned()
            .collect();
        plan.counts.truncate("roles", &mut admins, MAX_ADMINS);

        let creator = text(entry, &["/creator"]).map(|id| self.name(id));
        // The owner of a group direct message has no powers, and so can be a guest.
        let may_own = |it: &&Name| self.may_own(root, it) || !channel && !self.is_erased(it);
        let mut heirs = members.iter().filter(may_own);
        // A server without `former_owners` finds a group only by the owner of its first import.
        let heir = if plan.terms.is_complete() {
            heirs.min_by_key(|it| self.rank(root, it))
        } else {
            heirs.next()
        };
        let owner = creator
            .as_ref()
            .filter(|it| members.contains(it) || members.is_empty() && is_public)
            .filter(may_own)
            .or(heir);
        let nobody = Name("slackbot".into());
        let former_owners = creator
            .iter()
            .chain(members.first())
            .chain(with_rank(Rank::Member).next())
            .chain(admins.iter().take(FORMER_ADMINS))
            .chain([&nobody]);

        // Any user of the app can join an open channel.
        let open = is_public && guests.iter().all(|it| members.contains(it));
        plan.counts.closed_channels += u64::from(is_public && !open);
        let permissions = if channel {
            build_permissions(entry, open, with_rank(Rank::Guest).next().is_some())
        } else {
            // These also reserve moderation for the backend, at every feature level.
            json!({"add": "backend", "remove": "backend", "rename": "backend", "manage": "backend"})
        };
        let time = serde_json::from_value::<Time>(entry["created"].clone());
        let time = time.ok().filter(|it| *it != Time(0));
        for pointer in ["/topic/value", "/purpose/value"] {
            let is_set = channel && text(entry, &[pointer]).is_some();
            plan.counts
                .leave_out("topics and purposes", usize::from(is_set));
        }
        let name = if channel {
            text(entry, &["/name"]).unwrap_or(id).to_owned()
        } else {
            // Slack's name lists the members, and an erasure would not find a user there.
            format!("Conversation {id}")
        };
        Some(Group {
            id: Name(id.to_owned()),
            name: label(if name.is_empty() { id } else { &name }, NAME_BYTES),
            owner: owner.unwrap_or(&nobody).clone(),
            former_owners: former_owners.cloned().collect(),
            match_time: time.is_some(),
            replace: true,
            members: members.clone(),
            admins,
            channel,
            time,
            custom: None,
            permissions: Some(permissions),
            avatar_url: None,
        })
    }
}

fn build_permissions(channel: &Value, open: bool, has_guest: bool) -> Value {
    json!({
        "open": open,
        "earlier_history": true,
        "add": if has_guest { "admins" } else { "members" },
        "post": if channel["is_archived"] == true {
            "backend"
        } else if channel["is_read_only"] == true {
            "admins"
        } else {
            "members"
        },
    })
}

/// The user for a stranger, from the profile that Slack repeats in each message.
pub(super) fn build_stranger(name: Name, profile: &Value) -> User {
    let shown = text(profile, &["/display_name", "/real_name", "/name"]);
    User {
        name,
        display_name: shown.map(|it| label(it, DISPLAY_NAME_BYTES)),
        avatar_url: None,
        custom: None,
    }
}
