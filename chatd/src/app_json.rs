//! The JSON form of ids, messages and events, which the server API and webhooks share.

#![allow(
    unused_qualifications,
    reason = "the schema of a flattened field is derived with full paths"
)]

pub(crate) mod permissions;

use std::borrow::Cow;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    frame::{self, content::Kind, event::What, group_change, operation},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{ObjectBuilder, RefOr, Schema, Type},
};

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

/// The content of a message. It has exactly one of these fields.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Content {
    /// Plain text.
    Text(String),
    /// A reference to a file that is stored elsewhere.
    Media(Media),
    /// Data that the app defines.
    Custom(Custom),
    /// A text of the server, such as the placeholder of a deleted message. It cannot be sent.
    System(String),
}

/// A reference to a file.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Media {
    url: String,
    #[serde(default)]
    mime_type: String,
    #[serde(default)]
    size_bytes: u64,
    /// The file's BLAKE3 hash in base64, or empty.
    #[serde(default)]
    blake3: String,
    #[serde(default)]
    caption: String,
    /// The file's name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    name: String,
    /// A small picture of the file.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    thumbnail_url: String,
    /// The width of a picture or a video, in pixels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    width: Option<u32>,
    /// Its height.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    height: Option<u32>,
    /// The length of a recording.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    duration_ms: Option<u32>,
}

/// Data that the app defines.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Custom {
    r#type: String,
    /// The data in base64.
    #[serde(default)]
    data: String,
}

impl Content {
    pub(crate) fn into_frame(self) -> Result<frame::Content, Refusal> {
        let decode = |field: &str, text: String| {
            let invalid =
                |_| Refusal::new(Code::InvalidArgument, format!("`{field}` must be base64"));
            STANDARD.decode(text).map(Bytes::from).map_err(invalid)
        };
        let kind = match self {
            Self::Text(text) => Kind::Text(text),
            Self::Media(media) => Kind::Media(frame::MediaReference {
                url: media.url,
                mime_type: media.mime_type,
                size_bytes: media.size_bytes,
                blake3: decode("media.blake3", media.blake3)?,
                caption: media.caption,
                name: media.name,
                thumbnail_url: media.thumbnail_url,
                dimensions: (media.width.zip(media.height))
                    .map(|(width, height)| frame::Dimensions { width, height }),
                duration_ms: media.duration_ms.unwrap_or(0),
            }),
            Self::Custom(custom) => Kind::Custom(frame::Custom {
                r#type: custom.r#type,
                data: decode("custom.data", custom.data)?,
            }),
            Self::System(_) => {
                let own =
                    "`content.system` is written by the server only: send text, media or custom";
                return Err(Refusal::new(Code::InvalidArgument, own));
            }
        };
        Ok(frame::Content { kind: Some(kind) })
    }

    pub(crate) fn of(content: Option<frame::Content>) -> Option<Self> {
        Some(match content?.kind? {
            Kind::Text(text) => Self::Text(text),
            Kind::Media(media) => Self::Media(Media {
                url: media.url,
                mime_type: media.mime_type,
                size_bytes: media.size_bytes,
                blake3: STANDARD.encode(media.blake3),
                caption: media.caption,
                name: media.name,
                thumbnail_url: media.thumbnail_url,
                width: media.dimensions.map(|it| it.width),
                height: media.dimensions.map(|it| it.height),
                duration_ms: Some(media.duration_ms).filter(|ms| *ms > 0),
            }),
            Kind::Custom(custom) => Self::Custom(Custom {
                r#type: custom.r#type,
                data: STANDARD.encode(custom.data),
            }),
            Kind::System(system) => Self::System(system.text),
            Kind::Encrypted(_) => return None,
        })
    }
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
        let (id, name) = (Id(member.user), member.name);
        Self { id, name, role }
    }
}

/// A change of a group.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct GroupChange {
    /// One of `created`, `added`, `removed`, `left`, `renamed`, `role`, `permissions` and `deleted`, or `unspecified` if
    /// only the keys of an encrypted group changed.
    kind: String,
    /// The group's name, if it was created or renamed.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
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
        kind => kind.as_str_name(),
    };
    GroupChange {
        permissions: change.permissions.map(Into::into),
        kind: kind.trim_start_matches("KIND_").to_ascii_lowercase(),
        name: Some(change.name).filter(|name| !name.is_empty()),
        members: change.members.into_iter().map(Member::from).collect(),
    }
}

/// The items, unless there are none.
fn some<T>(items: impl Iterator<Item = T>) -> Option<Vec<T>> {
    Some(items.collect::<Vec<_>>()).filter(|items| !items.is_empty())
}
