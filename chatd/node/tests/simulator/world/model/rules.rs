//! The rules of the reference model: who may see what, what each user must see, who may act on a
//! message, and what must have left the disks.

use chat_proto::error::Code;

use super::{
    facts::{Fact, Facts, Marker},
    reference::{Kind, Message, Model, Operation, Place, Sanction, Secret, Version, Who},
};

/// To whom something is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reader {
    /// A user's devices, or the server API in that user's name.
    User(Who),
    /// The export of a user, which also has that user's messages in channels.
    Export(Who),
    /// The server API and the webhooks of an app.
    Backend(&'static str),
}

/// The answer that a request must get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    Accepted,
    Refused,
    /// It must be refused with this code.
    Denied(Code),
    /// It must be refused as if its target did not exist.
    NotFound,
    /// It may be answered with success, but must change nothing.
    Ignored,
    /// The manual allows both, so the model follows the answer.
    Either,
}

fn reactions(message: &Message, version: &Version) -> Facts {
    let count = |emoji| version.reactions.iter().filter(|it| it.0 == emoji).count();
    let facts = version.reactions.iter().map(|(emoji, _)| Fact::Reaction {
        message: message.id,
        emoji: emoji.clone(),
        count: count(emoji.clone()) as u32,
    });
    facts.collect()
}

impl Model {
    fn allows_marker(
        &self,
        reader: Reader,
        app: &str,
        who: Option<Who>,
        marker: Marker,
        knows: impl Fn(usize) -> bool,
    ) -> bool {
        let exists = |who: &Who| self.is_active(*who) && self.accounts[*who].app == app;
        match self.secrets[&marker] {
            Secret::Text(at) => {
                let versions = self.messages.get(at).map(|it| self.shown(reader, it));
                versions.is_some_and(|all| all.iter().any(|it| it.allowed_text() == Some(marker)))
            }
            Secret::Name(id) => {
                let account = &self.accounts[self.account_of(id).unwrap()];
                account.app == app && account.erased != Some(true)
            }
            Secret::Title(at, _) => {
                at < self.groups.len() && knows(at) && !self.must_be_purged(marker)
            }
            Secret::Custom(at) => self.groups.get(at).is_some_and(|group| {
                let is_member = |who| group.members.contains_key(&who);
                group.custom == Some(marker)
                    && !group.is_deleted
                    && knows(at)
                    && who.is_none_or(is_member)
            }),
            Secret::Picture(at, _) => knows(at) && !self.must_be_purged(marker),
            Secret::Reason(of) => who == Some(of),
            Secret::Profile(of) => exists(&of) && self.accounts[of].profile == Some(marker),
            Secret::Private(of) => who == Some(of) && self.accounts[of].private.contains(&marker),
            Secret::Emoji(of) => exists(&of),
            Secret::Token(_) => who.is_some_and(|it| self.accounts[it].token == Some(marker)),
            Secret::Audio(of, place) => who.is_some_and(|it| self.may_hear(it, of, place)),
        }
    }

    pub(super) fn allows(&self, reader: Reader, fact: &Fact) -> bool {
        let (app, who) = match reader {
            Reader::Backend(app) => (app, None),
            Reader::User(who) | Reader::Export(who) if !self.is_active(who) => return false,
            Reader::User(who) | Reader::Export(who) => (self.accounts[who].app, Some(who)),
        };
        let exists = |who: &Who| self.is_active(*who) && self.accounts[*who].app == app;
        let user = |id| self.account_of(id).filter(exists);
        let knows = |group: usize| {
            let group = &self.groups[group];
            group.app == app && who.is_none_or(|who| group.known_to.contains(&who))
        };
        match *fact {
            Fact::Marker(marker) => self.allows_marker(reader, app, who, marker, knows),
            Fact::Conversation(id) => match (self.group_of(id), who) {
                (Some(_), Some(who)) => self.has_been_in(who, id),
                (Some(group), None) => knows(group),
                (None, Some(who)) => self.received(who, id).next().is_some(),
                (None, None) => true,
            },
            // The id of an operation orders nothing, so it has a bound only where a deleted group had the same id.
            Fact::Event {
                is_operation,
                conversation,
                id,
            } => self.group_of(conversation).is_none_or(|at| {
                id >= self.groups[at].first_id
                    || is_operation && self.groups[..at].iter().all(|it| it.id != conversation)
            }),
            // An encrypted direct conversation is named after its users. A new account does not bring a name back.
            Fact::Title { group, part } => match (self.group_of(group), self.secrets[&part]) {
                (Some(group), Secret::Name(id)) => {
                    let is_erased = |it: &Who| {
                        self.accounts[*it].id == id && self.accounts[*it].erased == Some(true)
                    };
                    !self.groups[group].known_to.iter().any(is_erased)
                }
                _ => true,
            },
            Fact::Member { group, user: id } => self.group_of(group).is_some_and(|group| {
                let is_member = |it| self.groups[group].members.contains_key(&it);
                knows(group) && who.is_none_or(is_member) && user(id).is_some_and(is_member)
            }),
            Fact::Profile(id) => user(id).is_some(),
            Fact::Reaction { message, .. } => self.message_of(message).is_some_and(|message| {
                let shows =
                    |it: &Version| message.may_be_missing || reactions(message, it).contains(fact);
                self.shown(reader, message).into_iter().any(shows)
            }),
            Fact::Mark {
                conversation,
                user,
                message,
                is_seen,
            } => {
                who.is_some_and(|who| self.may_see_mark(who, conversation, user, message, is_seen))
            }
            Fact::Presence(id) => who.zip(user(id)).is_some_and(|(who, other)| {
                self.has_written(other, who) && !self.are_separated(who, other)
            }),
            Fact::Typing {
                conversation,
                user: id,
            } => who.zip(user(id)).is_some_and(|(who, other)| {
                let are_related = match self.group_of(conversation) {
                    Some(group) => self.takes_part(who, other, Place::Group(group)),
                    None => self.has_written(who, other) || self.has_written(other, who),
                };
                are_related
                    && !self.are_separated(who, other)
                    && !self.has(other, Sanction::AppMute)
            }),
            Fact::Speaker {
                conversation,
                user: id,
            } => who.zip(user(id)).is_some_and(|(who, other)| {
                let place = self
                    .group_of(conversation)
                    .map_or(Place::Direct(who), Place::Group);
                self.may_hear(who, other, place)
            }),
            Fact::Notification(id) => who.zip(self.message_of(id)).is_some_and(|(who, message)| {
                // Only a channel's home knows whether a message there is still current.
                let is_in_channel = self.kind(message.place) == Some(Kind::Channel);
                (message.copies.contains_key(&who)
                    || is_in_channel && message.recipients.contains(&who))
                    && who != message.author
                    && message.imported.is_none()
                    && !message.seen.contains_key(&who)
                    && !self.blocks(who, message.author)
            }),
        }
    }

    /// The versions of a message that a reader may see.
    fn shown<'a>(&self, reader: Reader, message: &'a Message) -> Vec<&'a Version> {
        match reader {
            Reader::Export(who)
                if who == message.author && self.kind(message.place) == Some(Kind::Channel) =>
            {
                message.versions().collect()
            }
            Reader::User(who) | Reader::Export(who) => {
                let kept = [&message.copies, &message.earlier_edits].map(|it| it.get(&who));
                kept.into_iter()
                    .flatten()
                    .chain(message.in_log(who))
                    .collect()
            }
            Reader::Backend(app) => {
                let is_to_erased =
                    matches!(message.place, Place::Direct(to) if !self.is_active(to));
                let is_shown = self.accounts[message.author].app == app && !is_to_erased;
                message.versions().filter(|_| is_shown).collect()
            }
        }
    }

    /// The messages of a conversation that have reached an account.
    pub(super) fn received(&self, who: Who, conversation: u64) -> impl Iterator<Item = &Message> {
        self.messages.iter().filter(move |it| {
            it.recipients.contains(&who)
                && self.conversation(who, it.author, it.place) == conversation
        })
    }

    fn has_written(&self, from: Who, to: Who) -> bool {
        let mut messages = self.messages.iter();
        messages.any(|it| (it.author, it.place) == (from, Place::Direct(to)))
    }

    fn may_hear(&self, who: Who, speaker: Who, place: Place) -> bool {
        self.takes_part(who, speaker, place) && !self.are_separated(who, speaker)
    }

    /// A direct receipt goes to the author's account, and a blocked user gets none from after the block.
    fn may_see_mark(&self, who: Who, conversation: u64, user: u64, id: i64, is_seen: bool) -> bool {
        let (Some(marker), Some(message)) = (self.account_of(user), self.message_of(id)) else {
            return false;
        };
        let is_told = match self.group_of(conversation) {
            _ if marker == who => return true,
            Some(group) => {
                self.groups[group].members.contains_key(&who) && !self.is_replaced(message.place)
            }
            None => message.author == who,
        };
        let seen_step = message.seen.get(&marker).filter(|_| is_seen);
        let block_step = self.accounts[marker].blocks.get(&self.accounts[who].id);
        is_told && block_step.is_none_or(|block| seen_step.unwrap_or(&message.step) < block)
    }

    /// The texts and reactions of those of an account's messages that `is_wanted` selects.
    pub(super) fn owed(&self, who: Who, is_wanted: impl Fn(&Message) -> bool) -> Facts {
        let mut facts = Facts::new();
        for message in self
            .messages
            .iter()
            .filter(|it| it.is_shown(who) && is_wanted(it))
        {
            if let Some(copy) = message.copies.get(&who) {
                facts.extend(copy.owed_text().map(Fact::Marker));
                facts.extend(reactions(message, copy));
            }
        }
        facts
    }

    /// The same for the history of a conversation, in which the log replaces the copies from before a join.
    pub(super) fn owed_in_history(&self, who: Who, conversation: u64) -> Facts {
        let is_here = |it: &Message| self.conversation(who, it.author, it.place) == conversation;
        let mut facts = self.owed(who, |it| is_here(it) && !it.earlier.contains(&who));
        for message in self.messages.iter().filter(|it| is_here(it)) {
            // Before the upgrade, the log of a group did not keep the text of an edit.
            let may_lack_text =
                message.may_lack_webhook && self.kind(message.place) == Some(Kind::Group);
            if let Some(version) = message
                .in_log(who)
                .filter(|_| !message.may_be_missing && !may_lack_text)
            {
                facts.insert(Fact::Marker(version.text));
                facts.extend(reactions(message, version));
            }
        }
        facts
    }

    /// The same for all messages in the inbox, which has none of channels.
    pub(super) fn owed_in_inbox(&self, who: Who) -> Facts {
        self.owed(who, |it| self.kind(it.place) != Some(Kind::Channel))
    }

    /// Whether an account can read a direct message from another, and no block separates them.
    pub(super) fn is_contact(&self, who: Who, other: Who) -> bool {
        let is_from_other = |it: &Message| (it.author, it.place) == (other, Place::Direct(who));
        who != other
            && self.is_active(other)
            && !self.are_separated(who, other)
            && !self.owed(who, is_from_other).is_empty()
    }

    /// The answer to an operation.
    pub(super) fn expects(&self, actor: Who, message: &Message, operation: &Operation) -> Expected {
        let (author, place) = (message.author, message.place);
        let group = match place {
            Place::Direct(_) => None,
            Place::Group(group) => Some(&self.groups[group]),
        };
        let joined = group.and_then(|it| it.members.get(&actor));
        let is_from_earlier_membership = self.kind(place) == Some(Kind::Channel)
            && joined.is_some_and(|step| *step > message.step)
            && !(actor == author && matches!(operation, Operation::Delete));
        let is_plain = group.is_none_or(|it| !it.is_encrypted());
        let is_entitled = match operation {
            Operation::Hide => true,
            Operation::Delete if actor == author => true,
            _ if !self.takes_part(actor, author, place) => false,
            Operation::Delete => {
                group.is_some_and(|it| it.expects_moderation(actor) == Expected::Accepted)
            }
            Operation::Edit(_) => {
                let may_post = group.is_none_or(|it| {
                    it.expects(actor, it.permissions.post()) == Expected::Accepted
                });
                is_plain && may_post && message.latest.is_some() && actor == author
            }
            Operation::React { .. } => is_plain && message.latest.is_some(),
            Operation::Pin { remove } => {
                (*remove || message.latest.is_some())
                    && group.is_none_or(|it| {
                        it.expects(actor, it.permissions.pin()) == Expected::Accepted
                    })
            }
        };
        let has_erased_peer =
            matches!(place, Place::Direct(to) if !self.is_active(to) || !self.is_active(author));
        let is_known = message.earlier.contains(&actor)
            || (actor == author || message.recipients.contains(&actor))
                && !is_from_earlier_membership;
        let is_gone =
            group.is_some_and(|it| it.is_deleted) && !matches!(operation, Operation::Hide);
        let is_forbidden = !is_known || !is_entitled || is_gone;
        // The home does not know which messages a moderator's own block has dropped.
        let may_be_dropped_here = !is_plain
            && matches!(operation, Operation::Delete | Operation::Pin { .. })
            && joined.is_some_and(|step| *step <= message.step)
            && !message.recipients.contains(&actor);
        // Nor does it know who has had an expired message, or whether that was deleted.
        let is_pin = matches!(operation, Operation::Pin { .. });
        let pins_blindly = is_pin
            && message.may_be_missing
            && joined.is_some()
            && group.is_some_and(|it| {
                it.kind != Kind::Channel
                    && it.expects(actor, it.permissions.pin()) == Expected::Accepted
            });
        if self.accounts[actor].app != self.accounts[author].app
            || is_gone && !self.is_replaced(place)
        {
            Expected::NotFound
        } else if is_pin && !is_forbidden && message.is_shown(actor) {
            Expected::Accepted
        } else if is_entitled && may_be_dropped_here || pins_blindly {
            Expected::Either
        } else if is_forbidden && self.has_expired && matches!(operation, Operation::Delete) {
            // A shard cannot tell an expired message from one that it never had.
            Expected::Ignored
        } else if is_forbidden {
            Expected::Refused
        } else if !message.is_readable(actor) || message.may_be_missing || has_erased_peer {
            Expected::Either
        } else {
            Expected::Accepted
        }
    }

    /// Whether a purge round must leave a marker on no disk.
    pub(super) fn must_be_purged(&self, marker: Marker) -> bool {
        match self.secrets[&marker] {
            Secret::Text(_)
                if self.reports.iter().any(|it| {
                    self.evidence(it).is_some_and(|text| {
                        text == marker || it.later.iter().any(|later| later.0 == marker)
                    })
                }) =>
            {
                false
            }
            Secret::Text(at) => self.messages.get(at).is_some_and(|message| {
                message
                    .versions()
                    .all(|it| it.allowed_text() != Some(marker))
            }),
            Secret::Name(id) => self.accounts[self.account_of(id).unwrap()].erased == Some(true),
            Secret::Custom(_) => false,
            Secret::Title(at, by) | Secret::Picture(at, by) => {
                self.groups.get(at).is_some_and(|it| it.is_deleted)
                    || by.is_some_and(|it| self.accounts[it].erased == Some(true))
            }
            Secret::Token(_) if self.moved_tokens.contains(&marker) => false,
            Secret::Profile(of)
            | Secret::Private(of)
            | Secret::Reason(of)
            | Secret::Emoji(of)
            | Secret::Token(of) => !self.is_active(of),
            Secret::Audio(..) => true,
        }
    }
}
