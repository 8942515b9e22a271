//! The JSON form of ids, messages and events, which the server API and webhooks share.

#![allow(
    unused_qualifications,
    reason = "the schema of a flattened field is derived with full paths"
)]

mod content;
mod fields;
pub(crate) mod permissions;

use std::borrow::Cow;

use chat_proto::frame::{self, event::What, group_change, operation};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{ObjectBuilder, RefOr, Schema, Type},
};

pub(crate) use content::Content;

/// A 64-bit id. It is a decimal string in JSON, because JavaScript rounds such numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Id(pub u64);

impl Id {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let is_decimal = text.len() <= 20 && text.bytes().all(|it| it.is_ascii_digit());
        text.parse().ok().filter(|_| is_decimal).map(Self)
    }

    /// `None` for 0, which stands for no id.
    pub(crate) fn nonzero(id: u64) -> Option<Self> {
        (id != 0).then_some(Self(id))
    }

    pub(crate) const fn of_message(id: i64) -> Self {
        Self(id.cast_unsigned())
    }
}

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let id = String::deserialize(deserializer).ok();
        id.and_then(|text| Self::parse(&text))
            .ok_or_else(|| de::Error::custom("an id must be a string of digits, such as \"42\""))
    }
}

impl PartialSchema for Id {
    fn schema() -> RefOr<Schema> {
        let string = ObjectBuilder::new().schema_type(Type::String);
        let described = string.description(Some("A 64-bit id in decimal."));
        described.pattern(Some("^[0-9]{1,20}$")).into()
    }
}

impl ToSchema for Id {
    fn name() -> Cow<'static, str> {
        "Id".into()
    }
}

/// A user, by id and name.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct UserRef {
    pub id: Id,
    pub name: String,
}

/// A role in a group.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Role {
    Member,
    Admin,
    Owner,
}

/// A member of a group.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Member {
    id: Id,
    name: String,
    /// A member who has left or was removed has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    role: Option<Role>,
}

impl From<frame::Member> for Member {
    fn from(member: frame::Member) -> Self {
        let role = match member.role() {
            frame::Role::Unspecified => None,
            frame::Role::Member => Some(Role::Member),
            frame::Role::Admin => Some(Role::Admin),
            frame::Role::Owner => Some(Role::Owner),
        };
        let id = Id(member.user);
        let name = member.name;
        Self { id, name, role }
    }
}

/// A change of a group.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct GroupChange {
    /// One of `created`, `added`, `removed`, `left`, `renamed`, `role`, `permissions`, `avatar` and `deleted`, or `unspecified` if
    /// only the keys of an encrypted group changed.
    kind: String,
    /// The group's name, if it was created or renamed.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// The picture that was set. It is empty if the picture was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    avatar_url: Option<String>,
    /// The members concerned.
    members: Vec<Member>,
    /// The permissions that were set.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    permissions: Option<permissions::GroupPermissions>,
}

/// The users who have reacted with one emoji.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Reaction {
    emoji: String,
    count: u32,
    /// The user whose history is read is one of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    mine: Option<bool>,
}

/// A message or a change of a group. In a webhook it can also be an edit, a deletion or a reaction.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Event {
    /// It orders the events of a conversation.
    pub id: Id,
    /// The group, or the other user as the reader sees it. In a webhook that is the recipient.
    pub conversation: Id,
    /// The time in the id, in ms since 1970.
    ts_ms: u64,
    /// The user who sent the message or made the change.
    sender: UserRef,
    #[serde(flatten)]
    #[schema(inline)]
    details: Details,
}

#[derive(Debug, Default, Serialize, ToSchema)]
struct Details {
    #[serde(skip_serializing_if = "Option::is_none")]
    content: Option<Content>,
    /// The message that this one answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    reply_to: Option<Id>,
    /// The message in whose thread this one is a reply.
    #[serde(skip_serializing_if = "Option::is_none")]
    thread: Option<Id>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mentions: Option<Vec<Id>>,
    /// The message causes no push notification.
    #[serde(skip_serializing_if = "Option::is_none")]
    silent: Option<bool>,
    /// When the message was last edited, in ms since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    edited_ms: Option<u64>,
    /// The message was deleted for everyone.
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reactions: Option<Vec<Reaction>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    change: Option<GroupChange>,
    /// The message that was edited, deleted, reacted to, pinned or unpinned.
    #[serde(skip_serializing_if = "Option::is_none")]
    target: Option<Id>,
    /// The emoji of a reaction.
    #[serde(skip_serializing_if = "Option::is_none")]
    emoji: Option<String>,
    /// Whether the reaction was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    removed: Option<bool>,
    /// Whether the target was pinned or unpinned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pinned: Option<bool>,
}

impl From<frame::Event> for Event {
    fn from(event: frame::Event) -> Self {
        let reaction = |it: frame::Reaction| Reaction {
            emoji: it.emoji,
            count: it.count,
            mine: it.mine.then_some(true),
        };
        let mut details = Details {
            edited_ms: Some(event.edited_ms).filter(|ms| *ms > 0),
            deleted: event.deleted.then_some(true),
            reactions: some(event.reactions.into_iter().map(reaction)),
            ..Details::default()
        };
        match event.what {
            Some(What::Message(message)) => {
                details.content = Content::of(message.content);
                details.reply_to = Id::nonzero(message.reply_to.cast_unsigned());
                details.thread = Id::nonzero(message.thread.cast_unsigned());
                details.mentions = some(message.mentions.into_iter().map(Id));
                details.silent = message.silent.then_some(true);
            }
            Some(What::GroupChange(change)) => details.change = Some(change_of(change)),
            Some(What::Operation(operation)) => details.add_operation(operation),
            None => {}
        }
        Self {
            id: Id::of_message(event.msg_id),
            conversation: Id(event.conversation),
            ts_ms: event.ts_ms,
            sender: UserRef {
                id: Id(event.sender),
                name: event.sender_name,
            },
            details,
        }
    }
}

impl Details {
    fn add_operation(&mut self, operation: frame::Operation) {
        self.target = Some(Id::of_message(operation.target));
        match operation.kind {
            Some(operation::Kind::Edited(edited)) => {
                self.content = Content::of(edited.content);
                self.mentions = some(edited.mentions.into_iter().map(Id));
            }
            Some(operation::Kind::Reacted(reacted)) => {
                self.emoji = Some(reacted.emoji);
                self.removed = Some(reacted.removed);
            }
            Some(operation::Kind::Pinned(pinned)) => self.pinned = Some(!pinned.removed),
            Some(operation::Kind::Deleted(_)) | None => {}
        }
    }
}

fn change_of(change: frame::GroupChange) -> GroupChange {
    let kind = match change.kind() {
        _ if change.deleted => "deleted",
        group_change::Kind::Unspecified if change.permissions.is_some() => "permissions",
        group_change::Kind::Unspecified if change.avatar_url.is_some() => "avatar",
        kind => kind.as_str_name(),
    };
    GroupChange {
        permissions: change.permissions.map(Into::into),
        avatar_url: change.avatar_url,
        kind: kind.trim_start_matches("KIND_").to_ascii_lowercase(),
        name: Some(change.name).filter(|name| !name.is_empty()),
        members: change.members.into_iter().map(Member::from).collect(),
    }
}

/// The items, unless there are none.
fn some<T>(items: impl Iterator<Item = T>) -> Option<Vec<T>> {
    Some(items.collect::<Vec<_>>()).filter(|items| !items.is_empty())
}
