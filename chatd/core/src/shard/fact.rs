//! What a command has done to messages. The code that writes a log records these facts, and threads, pins,
//! mentions and queues react to them. A repeated command records none.

use bytes::Bytes;
use chat_proto::{
    body, frame,
    ids::{MsgId, UserId},
};
use prost::Message as _;

use crate::schema::rows::action::{Action, Verb};
use crate::schema::rows::log::Target;

/// A change of one message in one log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fact {
    pub(crate) change: Change,
    pub(crate) message: Target,
    pub(crate) actor: UserId,
    pub(crate) outcome: Outcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// The message is new, and has this number in its log unless it was blocked.
    Posted {
        seq: u64,
    },
    /// The edit with this id has replaced the content.
    Edited {
        id: MsgId,
    },
    /// The message was deleted for everyone.
    Deleted,
    /// The actor has deleted the message for themselves.
    Hidden,
    /// A reaction was added or removed.
    Reacted,
    Pinned,
    Unpinned,
}

/// How the readers of the log learn of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The owner of the inbox gets an event.
    Delivered,
    /// The owner gets no event, because the message is hidden in that inbox.
    Withheld,
    /// The owner gets no event, and has blocked the actor.
    Blocked,
    /// A group's home has stored the change, and does not announce it.
    Logged,
    /// A channel's home has appended an entry, which it announces to the members.
    Announced,
}

impl Fact {
    /// The fact of the operation with this id.
    pub(crate) fn of_operation(
        action: &Action,
        id: MsgId,
        message: Target,
        outcome: Outcome,
    ) -> Self {
        let change = match action.verb() {
            Verb::Edit => Change::Edited { id },
            Verb::Delete => Change::Deleted,
            Verb::Hide => Change::Hidden,
            Verb::React | Verb::Unreact => Change::Reacted,
            Verb::Pin => Change::Pinned,
            Verb::Unpin => Change::Unpinned,
        };
        Self {
            change,
            message,
            actor: UserId(action.actor),
            outcome,
        }
    }
}

/// The users, the thread and the files that a `Message` refers to. Decoding it skips the texts.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct References {
    #[prost(message, optional, tag = "1")]
    content: Option<Files>,
    #[prost(fixed64, repeated, tag = "3")]
    pub(crate) mentions: Vec<u64>,
    #[prost(bool, tag = "4")]
    pub(crate) silent: bool,
    #[prost(int64, tag = "70")]
    pub(crate) thread: i64,
    #[prost(message, optional, boxed, tag = "71")]
    declaration: Option<Box<frame::Declaration>>,
}

/// The same for a `Content`.
#[derive(Clone, PartialEq, prost::Message)]
struct Files {
    #[prost(message, optional, boxed, tag = "2")]
    first: Option<Box<frame::MediaReference>>,
    #[prost(message, optional, tag = "80")]
    extras: Option<MoreFiles>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct MoreFiles {
    #[prost(message, repeated, tag = "2")]
    files: Vec<frame::MediaReference>,
}

impl References {
    /// The id of the message that an encrypted message edits, or 0.
    pub(crate) fn replaces(&self) -> i64 {
        self.declaration.as_ref().map_or(0, |it| it.replaces)
    }

    /// The URLs of the files and of their thumbnails.
    pub(crate) fn file_urls(&self) -> impl Iterator<Item = &str> {
        let files = self.content.iter().flat_map(|it| {
            let more = it.extras.iter().flat_map(|it| &it.files);
            it.first.as_deref().into_iter().chain(more)
        });
        files.flat_map(|it| [&it.url[..], &it.thumbnail_url])
    }

    /// Reads the body of the command that has made a change. The log has these fields nowhere else.
    pub(crate) fn decode_body(change: Change, sealed: &Bytes) -> Option<Self> {
        let content = || Some(body::open(sealed).ok()?.content);
        match change {
            Change::Posted { .. } => Self::decode(&content()?[..]).ok(),
            Change::Edited { .. } => match frame::Operation::decode(content()?).ok()?.kind? {
                frame::operation::Kind::Edited(it) => Some(Self {
                    content: it
                        .content
                        .and_then(|it| Files::decode(&it.encode_to_vec()[..]).ok()),
                    mentions: it.mentions,
                    ..Self::default()
                }),
                _ => None,
            },
            _ => None,
        }
    }
}
