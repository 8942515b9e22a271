//! Removes what erasures and deletions of groups cover from events. Reads mask a row with the same functions with which a
//! rewrite redacts it, and mask at least as much, so no read can tell whether the rewrite has run.
//!
//! A command either does not read what is removed here, or masks it first. Replicas therefore agree
//! although they rewrite at different times.

use bytes::Bytes;
use chat_proto::{
    body::{self, Body},
    event::{Event, Header, Kind, MAX_NAME_BYTES},
    frame::{self, operation},
    ids::{ConversationId, InboxKey, MsgId, UserId},
    overlay::placeholder,
};
use prost::Message;

use crate::base::level::Feature;
use crate::replication::store::Unreadable;
use crate::schema::rows::channel::{Index, index_key};
use crate::schema::rows::erasure::{self, Erased};
use crate::schema::rows::family;
use crate::schema::rows::group::{Group, load_join_id};
use crate::schema::rows::keys::{self, Avatar, Conversation, NameOrigin, Profile, Values};
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::moderation::{DeletedGroup, deleted_key};
use crate::schema::rows::progress::progress;
use crate::schema::rows::settings::has_feature;

/// Separates the two user names of which clients make the name of an encrypted direct conversation.
const NAME_SEPARATOR: &str = " & ";

/// Decides what is removed from the rows of a shard.
pub(crate) struct Masks<'a, V> {
    pub(crate) rows: &'a V,
    /// A rewrite ignores erasures that are under way, because their cutoffs are not known yet.
    pub(super) is_rewrite: bool,
    /// False if the caller knows that the shard has no deleted group.
    pub(super) has_deleted_groups: bool,
}

/// The masks for reads and commands.
pub(crate) const fn of<V: Values>(rows: &V) -> Masks<'_, V> {
    let is_rewrite = false;
    Masks {
        rows,
        is_rewrite,
        has_deleted_groups: true,
    }
}

/// The masks for a rewrite.
pub(crate) const fn of_rewrite<V: Values>(rows: &V) -> Masks<'_, V> {
    let is_rewrite = true;
    Masks {
        rows,
        is_rewrite,
        has_deleted_groups: true,
    }
}

impl<V: Values> Masks<'_, V> {
    /// Whether the masks of [`Feature::Privacy`] apply.
    pub(crate) fn has_privacy(&self) -> Result<bool, Unreadable> {
        if self.is_rewrite {
            return Ok(erasure::load_state(self.rows)?.rewrites_with_privacy);
        }
        has_feature(self.rows, Feature::Privacy)
    }

    pub(crate) fn erased(&self, user: UserId) -> Result<Erased, Unreadable> {
        let mut erased = erasure::load_erased(self.rows, user)?.unwrap_or_default();
        if self.is_rewrite {
            (erased.is_closed, erased.closes_messages) = (false, false);
        }
        Ok(erased)
    }

    /// Whether a user's message with this id is hidden, or the name that was stored then.
    pub(crate) fn hides(&self, user: UserId, msg_id: i64) -> Result<bool, Unreadable> {
        Ok(self.erased(user)?.hides(msg_id))
    }

    /// Whether the event with this id was deleted with its group.
    pub(crate) fn is_deleted(
        &self,
        conversation: ConversationId,
        msg_id: i64,
    ) -> Result<bool, Unreadable> {
        Ok((1..=self.deleted_through(conversation)?).contains(&msg_id))
    }

    /// The id up to which the events of a conversation were deleted with their group, or 0.
    pub(crate) fn deleted_through(&self, conversation: ConversationId) -> Result<i64, Unreadable> {
        Ok(self.load_deleted(conversation)?.through)
    }

    fn load_deleted(&self, conversation: ConversationId) -> Result<DeletedGroup, Unreadable> {
        let group = conversation.group().filter(|_| self.has_deleted_groups);
        Ok(group
            .map_or(Ok(None), |it| self.rows.load(&deleted_key(it)))?
            .unwrap_or_default())
    }

    /// Whether a message of an inbox or a channel has expired. Its edits are newer, and expire with it.
    pub(crate) fn has_expired(&self, target: &Target) -> Result<bool, Unreadable> {
        if progress(self.rows)?.expired_through == 0 || !self.has_privacy()? {
            return Ok(false);
        }
        let has = |key| self.rows.has(&key);
        Ok(match target.log {
            Log::Inbox(inbox) => {
                let posting =
                    |family| keys::posting(inbox, family, target.conversation, target.msg_id);
                // An inbox has the edits of a message from before a join, but never that message.
                let is_earlier =
                    || Ok(target.msg_id.0 < load_join_id(self.rows, inbox, target.conversation)?);
                !has(posting(family::INCOMING))? && !has(posting(family::OWN))? && !is_earlier()?
            }
            Log::Group(group) => !has(index_key(group, Index::Messages, target.msg_id))?,
        })
    }

    /// Masks an event for a read. Returns true if it is a message that was erased.
    pub(crate) fn event(&self, event: &mut Event) -> Result<bool, Unreadable> {
        let old = || Some(event.body.clone());
        let Some(body) = self.erase(&mut event.header, &old)? else {
            return Ok(false);
        };
        event.body = body;
        Ok(event.body.scheme == body::SCHEME_MESSAGE)
    }

    /// Removes what an erasure covers from an event. Returns its new body, if anything is removed.
    pub(crate) fn erase(
        &self,
        header: &mut Header,
        body: &dyn Fn() -> Option<Body>,
    ) -> Result<Option<Body>, Unreadable> {
        if self.is_deleted(header.conversation, header.msg_id.0)? {
            header.sender_name.clear();
            return Ok(body().map(|old| redacted(&old, Vec::new())));
        }
        let sender = self.erased(header.sender)?;
        if header.is_operation()
            && sender.covers(header.msg_id.0)
            && self.has_privacy()?
            && let Some(old) = body()
            && let Some(operation) = without_reaction(&old)
        {
            header.sender_name.clear();
            return Ok(Some(redacted(&old, operation.encode_to_vec())));
        }
        let is_by_erased = sender.hides(header.msg_id.0);
        if !is_by_erased && header.kind != Kind::GroupChange {
            return Ok(None);
        }
        let Some(old) = body() else {
            return Ok(None);
        };
        let content = match old.scheme {
            body::SCHEME_GROUP_CHANGE => {
                self.without_names(&old, header.conversation, header.sender, header.msg_id)?
            }
            body::SCHEME_OPERATION => without_edit(&old).map(|it| it.encode_to_vec()),
            _ => Some(placeholder(&frame::Message::default()).encode_to_vec()),
        };
        if is_by_erased {
            header.sender_name.clear();
        }
        Ok(match content {
            Some(content) => Some(redacted(&old, content)),
            None => is_by_erased.then_some(old),
        })
    }

    /// A group change without the names of erased members and a deleted name or picture of the group, if it has any.
    pub(crate) fn without_names(
        &self,
        old: &Body,
        group: ConversationId,
        sender: UserId,
        msg_id: MsgId,
    ) -> Result<Option<Vec<u8>>, Unreadable> {
        let Ok(mut change) = frame::GroupChange::decode(old.content.clone()) else {
            return Ok(None);
        };
        let (mut has_changed, mut hides_cut_name) = (false, false);
        for member in &mut change.members {
            let erased = self.erased(UserId(member.user))?;
            if erased.hides(msg_id.0) {
                member.name.clear();
                has_changed = true;
            }
            hides_cut_name |=
                erased.hides_group_name(msg_id.0) && may_be_cut(change.name.as_bytes());
        }
        // The event names no app, and an earlier rewrite may have cleared the member's name, so the
        // halves of the group's name cannot be compared with it.
        if has_changed
            && change.mls.is_some()
            && change.members.len() <= 2
            && (change.name.contains(NAME_SEPARATOR) || hides_cut_name)
            && self.has_privacy()?
        {
            change.name.clear();
        }
        if !change.name.is_empty()
            && (self.erased(sender)?.hides_group_name(msg_id.0)
                || msg_id.0 <= self.load_deleted(group)?.names_through)
        {
            change.name.clear();
            has_changed = true;
        }
        if change.avatar_url.is_some()
            && (self.hides(sender, msg_id.0)?
                || msg_id.0 <= self.load_deleted(group)?.names_through)
        {
            change.avatar_url = None;
            has_changed = true;
        }
        Ok(has_changed.then(|| change.encode_to_vec()))
    }

    /// Clears the name of an encrypted group if it is that of a direct conversation between `member` and an
    /// erased user, or of an erased `member`. `since_id` is the event at which the group had that name.
    pub(crate) fn encrypted_name(
        &self,
        app: &[u8],
        member: UserId,
        name: &mut Bytes,
        since_id: i64,
    ) -> Result<(), Unreadable> {
        let (app, text) = (String::from_utf8_lossy(app), String::from_utf8_lossy(name));
        let mut is_hidden = false;
        for (at, separator) in text.match_indices(NAME_SEPARATOR) {
            let users = [&text[..at], &text[at + separator.len()..]].map(|it| UserId::of(&app, it));
            if may_be_cut(name) || users.contains(&member) {
                is_hidden |= self.hides(users[0], since_id)? || self.hides(users[1], since_id)?;
            }
        }
        if is_hidden && self.has_privacy()? {
            name.clear();
        }
        Ok(())
    }

    /// Removes a group's name that was erased with the messages of a user.
    pub(crate) fn group_name(
        &self,
        name: &mut Bytes,
        origin: &mut Option<NameOrigin>,
    ) -> Result<(), Unreadable> {
        let Some(it) = *origin else { return Ok(()) };
        for user in [it.set_by, it.peer].into_iter().filter(|it| *it != 0) {
            if self.erased(UserId(user))?.hides_group_name(it.set_id) {
                (*name, *origin) = (Bytes::new(), None);
            }
        }
        Ok(())
    }

    /// Removes a picture that was erased with the messages of its user.
    fn avatar(&self, avatar: &mut Option<Avatar>) -> Result<(), Unreadable> {
        if let Some(it) = avatar
            && self.hides(UserId(it.set_by), it.set_id)?
        {
            *avatar = None;
        }
        Ok(())
    }

    /// Masks the name and the picture in a group's row.
    pub(crate) fn group(&self, row: &mut Group) -> Result<(), Unreadable> {
        if row.is_encrypted() {
            self.encrypted_name(&row.app, UserId(row.creator), &mut row.name, row.named_id)?;
        }
        self.group_name(&mut row.name, &mut row.name_origin)?;
        self.avatar(&mut row.avatar)
    }

    /// Masks the name and the picture in the row that the inbox of `owner` has for a group.
    pub(crate) fn conversation(
        &self,
        owner: InboxKey,
        group: ConversationId,
        row: &mut Conversation,
    ) -> Result<(), Unreadable> {
        let deleted = self.load_deleted(group)?;
        if row.since_id.max(1) <= deleted.through.max(deleted.names_through) {
            row.name.clear();
            row.avatar = None;
        } else if row.encrypted
            && let Some(owner) = self.rows.load::<Profile>(&keys::profile(owner))?
        {
            self.encrypted_name(&owner.app, UserId(owner.user), &mut row.name, row.since_id)?;
        }
        self.group_name(&mut row.name, &mut row.name_origin)?;
        self.avatar(&mut row.avatar)
    }
}

/// Whether a name may be one that clients give to an encrypted one-to-one conversation.
pub(crate) fn may_name_users(name: &str) -> bool {
    name.contains(NAME_SEPARATOR) || may_be_cut(name.as_bytes())
}

/// Clients cut such a name at a character, which has up to four bytes.
const fn may_be_cut(name: &[u8]) -> bool {
    name.len() + 4 > MAX_NAME_BYTES
}

/// The operation without its kind, if it is a reaction. Clients ignore such an operation.
pub(crate) fn without_reaction(body: &Body) -> Option<frame::Operation> {
    let mut operation = frame::Operation::decode(body.content.clone()).ok()?;
    let is_reaction = matches!(
        operation.kind.take(),
        Some(operation::Kind::Reacted(_)) | None
    );
    is_reaction.then_some(operation)
}

/// The operation without its text, if it is an edit.
pub(crate) fn without_edit(body: &Body) -> Option<frame::Operation> {
    let mut operation = frame::Operation::decode(body.content.clone()).ok()?;
    let Some(operation::Kind::Edited(edited)) = &mut operation.kind else {
        return None;
    };
    *edited = frame::Edited::default();
    Some(operation)
}

/// A body with other content. It keeps the commitment, which reveals nothing without the salt.
pub(crate) fn redacted(old: &Body, content: Vec<u8>) -> Body {
    Body {
        flags: old.flags | body::FLAG_ERASED,
        salt: [0; 16],
        content: content.into(),
        ..*old
    }
}
