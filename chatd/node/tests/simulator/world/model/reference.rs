//! The state of the reference model: accounts, groups and messages, and how the steps change them. It
//! follows the manual, and shares no code with the server.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::frame::{GroupPermissions, GroupState};

use super::{facts::Marker, steps::permissions::DEFAULTS};

/// An index into the accounts. A name that is erased and used again has two accounts with one id.
pub(super) type Who = usize;

/// What a marker stands for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Secret {
    /// A version of the message with this index.
    Text(usize),
    /// The name of the user with this id.
    Name(u64),
    /// The name of the group with this index, and the user who has set it since the finalization.
    Title(usize, Option<Who>),
    /// The custom data of the group with this index.
    Custom(usize),
    /// A picture of the group with this index, and who has set it unless the backend has.
    Picture(usize, Option<Who>),
    Profile(Who),
    /// A file, account data, a device's name or a key package.
    Private(Who),
    /// An emoji that only this account uses.
    Emoji(Who),
    /// A push token, with its latest owner.
    Token(Who),
    Audio(Who, Place),
    /// The reason of a sanction against this account, or of a report by it.
    Reason(Who),
}

#[derive(Clone, Debug)]
pub(super) struct Account {
    pub(super) app: &'static str,
    pub(super) name: Marker,
    pub(super) id: u64,
    /// Set from the stage `hidden` on, and true if the messages are erased too.
    pub(super) erased: Option<bool>,
    pub(super) emoji: Marker,
    pub(super) profile: Option<Marker>,
    /// The private markers that have not been replaced or deleted.
    pub(super) private: BTreeSet<Marker>,
    pub(super) token: Option<Marker>,
    /// The blocked ids, each with the step of its block.
    pub(super) blocks: BTreeMap<u64, usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Group,
    Channel,
    Encrypted,
    /// An encrypted group of two owners, which is named after them.
    EncryptedDirect,
}

#[derive(Clone, Debug)]
pub(super) struct Group {
    pub(super) app: &'static str,
    pub(super) id: u64,
    pub(super) kind: Kind,
    /// The members, each with the step of its join.
    pub(super) members: BTreeMap<Who, usize>,
    pub(super) owners: BTreeSet<Who>,
    /// The current and the former members.
    pub(super) known_to: BTreeSet<Who>,
    /// The ids of those whom somebody has removed, and nobody has added since, each with the step of that removal.
    pub(super) removed: BTreeMap<u64, usize>,
    pub(super) permissions: GroupPermissions,
    /// The permissions that the backend has reserved, by their place among those that a step changes.
    pub(super) reserved: BTreeSet<usize>,
    /// Those who have sent a message in slow mode.
    pub(super) paused: BTreeSet<Who>,
    pub(super) is_deleted: bool,
    /// The id of the event of its creation.
    pub(super) first_id: i64,
    /// The app's own id, or an empty text.
    pub(super) external_id: &'static str,
    /// The members with whom it was created under that id.
    pub(super) founders: BTreeSet<Who>,
    pub(super) custom: Option<Marker>,
    /// The picture that was set last, even if it is erased.
    pub(super) picture: Option<Marker>,
}

impl Group {
    /// The group that a creation has returned, without its members.
    pub(super) fn new(app: &'static str, state: &GroupState, kind: Kind, owner: Who) -> Self {
        Self {
            app,
            id: state.group,
            kind,
            members: BTreeMap::new(),
            owners: BTreeSet::from([owner]),
            known_to: BTreeSet::new(),
            removed: BTreeMap::new(),
            permissions: DEFAULTS,
            reserved: BTreeSet::new(),
            paused: BTreeSet::new(),
            is_deleted: false,
            first_id: state.msg_id,
            external_id: "",
            founders: BTreeSet::new(),
            custom: None,
            picture: None,
        }
    }

    pub(super) fn is_slow_for(&self, who: Who) -> bool {
        self.permissions.slow_mode_seconds() > 0 && !self.owners.contains(&who)
    }

    pub(super) const fn is_encrypted(&self) -> bool {
        matches!(self.kind, Kind::Encrypted | Kind::EncryptedDirect)
    }
}

/// Where a message is sent: to an account, or to the group with this index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Direct(Who),
    Group(usize),
}

/// A message as somebody sees it.
#[derive(Clone, Debug)]
pub(super) struct Version {
    pub(super) text: Marker,
    pub(super) reactions: BTreeSet<(String, Who)>,
    pub(super) is_pinned: bool,
    /// The copy has missed an edit, and must not show its text. It is `None` if that edit may have preceded the
    /// finalization.
    pub(super) is_replaced: Option<bool>,
}

impl Version {
    const fn new(text: Marker) -> Self {
        Self {
            text,
            reactions: BTreeSet::new(),
            is_pinned: false,
            is_replaced: Some(false),
        }
    }

    pub(super) fn allowed_text(&self) -> Option<Marker> {
        (self.is_replaced != Some(true)).then_some(self.text)
    }

    pub(super) fn owed_text(&self) -> Option<Marker> {
        (self.is_replaced == Some(false)).then_some(self.text)
    }
}

/// The original time and text of an imported message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Imported {
    pub(super) unix_ms: u64,
    /// The index of the message in whose thread it is a reply.
    pub(super) root: Option<usize>,
    pub(super) text: Marker,
}

#[derive(Clone, Debug)]
pub(super) struct Message {
    pub(super) id: i64,
    pub(super) step: usize,
    pub(super) author: Who,
    pub(super) place: Place,
    /// The result of all operations, or `None` once it is deleted, erased or expired.
    pub(super) latest: Option<Version>,
    /// Those whom it reached, with its author.
    pub(super) recipients: BTreeSet<Who>,
    /// Those who can still read it. A former member or a blocker misses some operations.
    pub(super) copies: BTreeMap<Who, Version>,
    /// The members who have joined after it, while the group shared its earlier history.
    pub(super) earlier: BTreeSet<Who>,
    /// The newest edit that each of those has received. It stays in the inbox when the membership ends.
    pub(super) earlier_edits: BTreeMap<Who, Version>,
    /// Those who have deleted it for themselves.
    pub(super) hidden_by: BTreeSet<Who>,
    /// The accounts that have marked it as seen, each with the step of that mark.
    pub(super) seen: BTreeMap<Who, usize>,
    /// Retention may have removed some of its copies, so only those of `kept_for` are owed.
    pub(super) may_be_missing: bool,
    /// Those whose shard is known to have kept it under a size limit.
    pub(super) kept_for: BTreeSet<Who>,
    /// Those whose shard is known to have expired it.
    pub(super) expired_for: BTreeSet<Who>,
    /// The same is known of the shard that committed it.
    pub(super) has_expired_at_home: bool,
    /// No webhook may have its newest text, because of an operation from before the upgrade: one in a group, or
    /// an edit that the receiver did not get.
    pub(super) may_lack_webhook: bool,
    pub(super) imported: Option<Imported>,
    /// It was deleted for everyone.
    pub(super) is_deleted: bool,
    /// It has been pinned at some time.
    pub(super) was_pinned: bool,
    /// The index of the message in whose thread it is a reply.
    pub(super) root: Option<usize>,
    /// The read marks in its own thread.
    pub(super) thread_marks: BTreeMap<Who, i64>,
    /// Those who take part in that thread, each with the id of the reply since which they do.
    pub(super) participants: BTreeMap<Who, i64>,
}

impl Message {
    pub(super) fn remove(&mut self) {
        self.latest = None;
        self.copies.clear();
        self.earlier_edits.clear();
    }

    /// The version that a member reads as earlier history.
    pub(super) fn in_log(&self, who: Who) -> Option<&Version> {
        let is_shown = self.earlier.contains(&who) && !self.hidden_by.contains(&who);
        self.latest.as_ref().filter(|_| is_shown)
    }

    pub(super) fn mark_thread(&mut self, who: Who, id: i64) {
        let mark = self.thread_marks.entry(who).or_default();
        *mark = id.max(*mark);
    }

    pub(super) fn is_readable(&self, who: Who) -> bool {
        self.copies.contains_key(&who) || self.in_log(who).is_some()
    }

    /// Whether an account's history must show it.
    pub(super) fn is_shown(&self, who: Who) -> bool {
        self.is_readable(who)
            && (!self.may_be_missing
                || self.kept_for.contains(&who) && !self.earlier.contains(&who))
    }

    /// Its text in the shard that stores an account's report of it.
    pub(super) fn current_text(&self, who: Who) -> Option<Marker> {
        match self.place {
            Place::Direct(_) => Some(self.copies.get(&who)?.text),
            Place::Group(_) => Some(self.latest.as_ref()?.text),
        }
    }

    pub(super) fn versions(&self) -> impl Iterator<Item = &Version> {
        let kept = self.copies.values().chain(self.earlier_edits.values());
        self.latest.iter().chain(kept)
    }
}

/// An operation on a message.
#[derive(Clone, Debug)]
pub(super) enum Operation {
    Edit(Marker),
    React {
        emoji: String,
        remove: bool,
    },
    Delete,
    /// A deletion for oneself.
    Hide,
    Pin {
        remove: bool,
    },
}

/// A ban or a mute in the app, or in the group with this index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sanction {
    AppBan,
    AppMute,
    Ban(usize),
    Mute(usize),
}

/// What a sanction has besides its kind.
#[derive(Clone, Copy, Debug)]
pub(super) struct Terms {
    /// It is `None` after an erasure.
    pub(super) reason: Option<Marker>,
    /// The backend has set it in a group.
    pub(super) by_api: bool,
    /// The id of the user who has written the reason.
    pub(super) author: Option<u64>,
}

/// An unresolved report.
#[derive(Clone, Debug)]
pub(super) struct Report {
    /// The index of the message.
    pub(super) at: usize,
    pub(super) reporter: Who,
    pub(super) reason: Marker,
    /// The text that the reporter saw.
    pub(super) text: Option<Marker>,
    /// That text may have expired before, or be an edit from before the upgrade.
    pub(super) may_lack_text: bool,
    /// The finished erasures of the author's name at that time.
    pub(super) author_erasures: usize,
    /// The other texts that were reported since, and whether the report is certain to have each.
    pub(super) later: Vec<(Marker, bool)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    /// Each seed has other markers, and so spreads its users differently over the shards.
    pub(super) seed: u64,
    pub(super) step: usize,
    /// Retention has been on at some time.
    pub(super) has_expired: bool,
    /// The push tokens that had an earlier owner, whose queued notifications keep them.
    pub(super) moved_tokens: BTreeSet<Marker>,
    /// Each erased account with the id of a user whom it blocked. The block holds until the inbox is deleted.
    pub(super) erased_blocks: BTreeSet<(Who, u64)>,
    /// The bits of the rights that each app reserves for its backend.
    pub(super) denied: BTreeMap<&'static str, u32>,
    /// The bits of the rights that each app has set.
    pub(super) explicit: BTreeMap<&'static str, u32>,
    /// The senders and receivers of the backend's messages in apps whose users start no conversation.
    pub(super) opened: BTreeSet<(Who, Who)>,
    /// The sanctions that hold for each id.
    pub(super) sanctions: BTreeMap<(u64, Sanction), Terms>,
    pub(super) reports: Vec<Report>,
    /// The apps that have a hook before sending.
    pub(super) hooked: BTreeSet<&'static str>,
    /// The markers from before a move, whose webhooks have stayed in the other cluster.
    pub(super) announced_elsewhere: BTreeSet<Marker>,
    pub(super) secrets: BTreeMap<Marker, Secret>,
    /// The ids that each text mentions.
    pub(super) mentions: BTreeMap<Marker, Vec<u64>>,
    /// Each account with an id that it blocked when a text was written.
    pub(super) blocks_at_text: BTreeMap<Marker, BTreeSet<(Who, u64)>>,
    /// The last step before the upgrade was known to be finalized.
    pub(super) last_old_step: usize,
    /// Until the upgrade is finalized, the steps try nothing that is forbidden, and nobody reads.
    pub(super) is_finalized: bool,
    pub(super) accounts: Vec<Account>,
    pub(super) groups: Vec<Group>,
    pub(super) messages: Vec<Message>,
}

impl Model {
    pub(super) fn marker(&mut self, secret: Secret) -> Marker {
        let marker = Marker::new(self.seed << 16 | self.secrets.len() as u64);
        self.secrets.insert(marker, secret);
        marker
    }

    pub(super) fn is_active(&self, who: Who) -> bool {
        self.accounts[who].erased.is_none()
    }

    pub(super) fn active(&self) -> impl Iterator<Item = Who> {
        (0..self.accounts.len()).filter(|who| self.is_active(*who))
    }

    /// The newest account with this id.
    pub(super) fn account_of(&self, id: u64) -> Option<Who> {
        self.accounts.iter().rposition(|it| it.id == id)
    }

    /// The newest group with this id.
    pub(super) fn group_of(&self, id: u64) -> Option<usize> {
        self.groups.iter().rposition(|it| it.id == id)
    }

    /// Whether the id of a deleted group has been used again.
    pub(super) fn is_replaced(&self, place: Place) -> bool {
        matches!(place, Place::Group(at) if self.group_of(self.groups[at].id) != Some(at))
    }

    pub(super) fn newest_groups(&self) -> impl Iterator<Item = &Group> {
        let all = (0..self.groups.len()).filter(|it| !self.is_replaced(Place::Group(*it)));
        all.map(|at| &self.groups[at])
    }

    /// Whether an account has ever been in a group with this id.
    pub(super) fn has_been_in(&self, who: Who, id: u64) -> bool {
        let mut groups = self.groups.iter();
        groups.any(|it| it.id == id && it.known_to.contains(&who))
    }

    pub(super) fn message_of(&self, id: i64) -> Option<&Message> {
        self.messages.iter().find(|it| it.id == id)
    }

    /// A block names an id, so it also applies to a new account of that name.
    pub(super) fn blocks(&self, blocker: Who, other: Who) -> bool {
        let id = self.accounts[other].id;
        self.accounts[blocker].blocks.contains_key(&id)
    }

    pub(super) fn are_separated(&self, one: Who, other: Who) -> bool {
        self.blocks(one, other) || self.blocks(other, one)
    }

    pub(super) fn kind(&self, place: Place) -> Option<Kind> {
        match place {
            Place::Direct(_) => None,
            Place::Group(group) => Some(self.groups[group].kind),
        }
    }

    /// The id by which `who` names the conversation in which `sender` sends to a place.
    pub(super) fn conversation(&self, who: Who, sender: Who, place: Place) -> u64 {
        let id = |who: Who| self.accounts[who].id;
        match place {
            Place::Group(group) => self.groups[group].id,
            Place::Direct(to) if id(who) == id(sender) => id(to),
            Place::Direct(_) => id(sender),
        }
    }

    /// Whether `who` takes part in the conversation in which `sender` sends to a place.
    pub(super) fn takes_part(&self, who: Who, sender: Who, place: Place) -> bool {
        self.is_active(who)
            && match place {
                Place::Direct(to) => who == sender || who == to,
                Place::Group(group) => self.groups[group].members.contains_key(&who),
            }
    }

    /// Whether a block keeps from `who` what `sender` writes in a place.
    fn drops(&self, who: Who, sender: Who, place: Place) -> bool {
        !matches!(self.kind(place), Some(Kind::Group | Kind::Channel)) && self.blocks(who, sender)
    }

    pub(super) fn send(
        &mut self,
        id: i64,
        author: Who,
        place: Place,
        text: Marker,
        imported: Option<Imported>,
    ) {
        let version = Version::new(text);
        // An imported message is from before every block.
        let reaches = |who: &Who| {
            self.takes_part(*who, author, place)
                && (imported.is_some() || !self.drops(*who, author, place))
        };
        let recipients: BTreeSet<_> = self.active().filter(reaches).collect();
        self.messages.push(Message {
            id,
            step: self.step,
            author,
            place,
            copies: recipients.iter().map(|it| (*it, version.clone())).collect(),
            latest: Some(version),
            recipients,
            earlier: BTreeSet::new(),
            earlier_edits: BTreeMap::new(),
            hidden_by: BTreeSet::new(),
            seen: BTreeMap::new(),
            may_be_missing: false,
            kept_for: BTreeSet::new(),
            expired_for: BTreeSet::new(),
            has_expired_at_home: false,
            may_lack_webhook: false,
            imported,
            is_deleted: false,
            was_pinned: false,
            root: imported.and_then(|it| it.root),
            thread_marks: BTreeMap::new(),
            participants: BTreeMap::new(),
        });
    }

    /// Makes the newest message, whose text is `text`, a reply in a thread.
    pub(super) fn join_thread(&mut self, root: usize, text: Marker) {
        let reply = self.messages.last_mut().unwrap();
        reply.root = Some(root);
        let (id, author, place) = (reply.id, reply.author, reply.place);
        let is_mentioned = |who: &Who| self.mentions[&text].contains(&self.accounts[*who].id);
        let mut named: Vec<_> = self.active().filter(is_mentioned).collect();
        named.extend([author, self.messages[root].author]);
        named.retain(|who| self.takes_part(*who, author, place));
        for who in named {
            self.messages[root].participants.entry(who).or_insert(id);
        }
        self.messages[root].mark_thread(author, id);
    }

    pub(super) fn operate(&mut self, actor: Who, at: usize, operation: &Operation) {
        let mut message = self.messages[at].clone();
        let (author, place) = (message.author, message.place);
        let follows =
            |who: Who| self.takes_part(who, author, place) && !self.drops(who, actor, place);
        // A reaction that is taken back also leaves the copies of blockers and of former members.
        let is_withdrawal = matches!(operation, Operation::React { remove: true, .. });
        if matches!(operation, Operation::Edit(_)) {
            // The copies that get the edit are restored below.
            let kept = message.copies.values_mut();
            for version in kept.chain(message.earlier_edits.values_mut()) {
                version.is_replaced = self.is_finalized.then_some(true);
            }
        }
        let copies = message.copies.iter_mut();
        let copies = copies.filter(|(who, _)| is_withdrawal || follows(**who));
        for version in copies.map(|(_, it)| it).chain(&mut message.latest) {
            match operation.clone() {
                Operation::Edit(text) => (version.text, version.is_replaced) = (text, Some(false)),
                Operation::React {
                    emoji,
                    remove: true,
                } => drop(version.reactions.remove(&(emoji, actor))),
                Operation::React { emoji, .. } => drop(version.reactions.insert((emoji, actor))),
                Operation::Pin { remove } => version.is_pinned = !remove,
                Operation::Delete | Operation::Hide => {}
            }
        }
        match operation {
            Operation::Delete => {
                message.is_deleted = true;
                message.remove();
            }
            Operation::Hide => {
                message.copies.remove(&actor);
                message.earlier_edits.remove(&actor);
                message.hidden_by.insert(actor);
            }
            Operation::Edit(text) if self.kind(place) == Some(Kind::Group) => {
                for who in message.earlier.difference(&message.hidden_by) {
                    message.earlier_edits.insert(*who, Version::new(*text));
                }
            }
            Operation::Pin { .. } => message.was_pinned = true,
            Operation::Edit(_) | Operation::React { .. } => {}
        }
        self.messages[at] = message;
    }

    /// Adds an account to a group, unless it blocks the user who adds it.
    pub(super) fn join(&mut self, at: usize, who: Who, by: Option<Who>) {
        let is_member = self.groups[at].members.contains_key(&who);
        if is_member || by.is_some_and(|by| self.blocks(who, by)) {
            return;
        }
        let group = &mut self.groups[at];
        group.members.insert(who, self.step);
        group.known_to.insert(who);
        group.removed.remove(&self.accounts[who].id);
        for message in &mut self.messages {
            if message.place == Place::Group(at) && group.permissions.earlier_history() {
                message.earlier.insert(who);
            }
        }
    }

    /// A former member keeps the messages of a group, and loses those of a channel and the earlier history.
    pub(super) fn leave(&mut self, at: usize, who: Who) {
        let group = &mut self.groups[at];
        group.members.remove(&who);
        group.owners.remove(&who);
        let is_here = |it: &&mut Message| it.place == Place::Group(at);
        for message in self.messages.iter_mut().filter(is_here) {
            message.earlier.remove(&who);
            if group.kind == Kind::Channel {
                message.copies.remove(&who);
            }
        }
    }

    pub(super) fn has(&self, who: Who, sanction: Sanction) -> bool {
        self.sanctions
            .contains_key(&(self.accounts[who].id, sanction))
    }

    /// Imposes a sanction, or without a reason lifts it.
    pub(super) fn sanction(&mut self, who: Who, sanction: Sanction, reason: Option<Marker>) {
        let (key, by_api) = ((self.accounts[who].id, sanction), false);
        match reason {
            Some(_) => self.sanctions.insert(
                key,
                Terms {
                    reason,
                    by_api,
                    author: None,
                },
            ),
            None => self.sanctions.remove(&key),
        };
        if let (Sanction::Ban(at), Some(_)) = (sanction, reason) {
            self.leave(at, who);
        }
    }

    /// How often the name of an account has been erased.
    pub(super) fn count_erasures(&self, who: Who) -> usize {
        let id = self.accounts[who].id;
        let accounts = self.accounts.iter().filter(|it| it.id == id);
        accounts.filter(|it| it.erased.is_some()).count()
    }

    /// Whether a report keeps what its author has contributed, which it does until the next erasure of that name.
    pub(super) fn keeps_author(&self, report: &Report) -> bool {
        self.count_erasures(self.messages[report.at].author) == report.author_erasures
    }

    /// The text that a report keeps.
    pub(super) fn evidence(&self, report: &Report) -> Option<Marker> {
        report.text.filter(|_| self.keeps_author(report))
    }

    pub(super) fn delete_group(&mut self, at: usize) {
        let group = &mut self.groups[at];
        group.is_deleted = true;
        for who in group.known_to.clone() {
            self.leave(at, who);
        }
        let is_here = |it: &&mut Message| it.place == Place::Group(at);
        self.messages
            .iter_mut()
            .filter(is_here)
            .for_each(Message::remove);
    }

    pub(super) fn erase(&mut self, who: Who, messages: bool) {
        let account = &mut self.accounts[who];
        for ((id, _), terms) in &mut self.sanctions {
            if *id == account.id || messages && terms.author == Some(account.id) {
                terms.reason = None;
            }
        }
        (account.erased, account.token, account.profile) = (Some(messages), None, None);
        account.private.clear();
        let blocked = std::mem::take(&mut account.blocks).into_keys();
        self.erased_blocks.extend(blocked.map(|id| (who, id)));
        for message in &mut self.messages {
            message.copies.remove(&who);
            message.earlier.remove(&who);
            message.earlier_edits.remove(&who);
            for version in message.copies.values_mut().chain(&mut message.latest) {
                version.reactions.retain(|(_, by)| *by != who);
            }
            // An erasure names a user, and so covers the messages of earlier accounts with that name.
            if messages && self.accounts[message.author].id == self.accounts[who].id {
                message.remove();
            }
        }
    }
}
