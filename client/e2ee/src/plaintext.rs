//! What a device encrypts: a message, an edit or a reaction.

use bytes::Bytes;
use chat_client::Content;
use chat_wire::{
    frame::{self, content, mls_plaintext::What, operation::Kind},
    ids::{ClientId, UserId},
    limits::EMOJI_BYTES,
};

use crate::Error;

/// Refuses what a member may not send. The server cannot check it, so senders and receivers do.
pub(crate) fn check(plaintext: &frame::MlsPlaintext) -> Result<(), Error> {
    let content = match &plaintext.what {
        Some(What::Message(message)) => &message.content,
        Some(What::Operation(operation)) => match &operation.kind {
            Some(Kind::Edited(edited)) => &edited.content,
            Some(Kind::Reacted(frame::Reacted { emoji, .. })) => {
                if (1..=EMOJI_BYTES).contains(&emoji.len()) && !emoji.contains(char::is_control) {
                    return Ok(());
                }
                let limit =
                    format!("an emoji has 1 to {EMOJI_BYTES} bytes without control characters");
                return Err(Error::Invalid(limit));
            }
            _ => return Err(Error::invalid("only edits and reactions are encrypted")),
        },
        None => return Err(Error::invalid("the message needs a newer client")),
    };
    match content.as_ref().and_then(|it| it.kind.as_ref()) {
        Some(content::Kind::Text(text)) if !text.is_empty() => Ok(()),
        Some(content::Kind::Media(media)) if !media.url.is_empty() => Ok(()),
        Some(content::Kind::Custom(custom)) if !custom.r#type.is_empty() => Ok(()),
        _ => Err(Error::invalid("the content is empty or of an unknown kind")),
    }
}

/// A message, an edit or a reaction before encryption. The server sees only its thread, its files and the target of an edit.
#[derive(Clone, Debug, PartialEq)]
pub struct Plaintext {
    pub(crate) frame: frame::MlsPlaintext,
    /// The root of the message's thread, or 0.
    pub(crate) thread: i64,
}

impl Plaintext {
    /// A message.
    #[must_use]
    pub fn new(content: Content) -> Self {
        Self::of(What::Message(frame::Message {
            content: Some(content.into_frame()),
            ..Default::default()
        }))
    }

    /// A text message.
    pub fn text(text: impl Into<String>) -> Self {
        Self::new(Content::text(text))
    }

    /// Replaces the content of one of the user's own messages.
    #[must_use]
    pub fn edit(msg_id: i64, content: Content) -> Self {
        let edited = frame::Edited {
            content: Some(content.into_frame()),
            mentions: Vec::new(),
        };
        Self::operation(msg_id, Kind::Edited(edited))
    }

    /// Adds the user's reaction to a message, or takes it back.
    pub fn reaction(msg_id: i64, emoji: impl Into<String>, removed: bool) -> Self {
        let emoji = emoji.into();
        Self::operation(msg_id, Kind::Reacted(frame::Reacted { emoji, removed }))
    }

    /// The content of a message. An edit and a reaction have none.
    #[must_use]
    pub const fn content(&self) -> Option<&frame::Content> {
        match &self.frame.what {
            Some(What::Message(message)) => message.content.as_ref(),
            _ => None,
        }
    }

    /// Makes a message a reply.
    #[must_use]
    pub fn reply_to(mut self, msg_id: i64) -> Self {
        if let Some(What::Message(message)) = &mut self.frame.what {
            message.reply_to = msg_id;
        }
        self
    }

    /// Makes a message a reply in the thread of the message `root`. The server sees that id.
    #[must_use]
    pub const fn in_thread(mut self, root: i64) -> Self {
        if let Some(What::Message(_)) = &self.frame.what {
            self.thread = root;
        }
        self
    }

    /// Sets the users whom a message mentions.
    #[must_use]
    pub fn mentions(mut self, users: &[UserId]) -> Self {
        if let Some(What::Message(message)) = &mut self.frame.what {
            message.mentions = users.iter().map(|user| user.0).collect();
        }
        self
    }

    fn operation(target: i64, kind: Kind) -> Self {
        Self::of(What::Operation(frame::Operation {
            target,
            op_id: Bytes::new(),
            kind: Some(kind),
        }))
    }

    const fn of(what: What) -> Self {
        Self {
            frame: frame::MlsPlaintext {
                what: Some(what),
                attachment: None,
            },
            thread: 0,
        }
    }

    /// The plaintext with an id that stays the same if it is encrypted again.
    pub(crate) fn with_id(mut self, id: ClientId) -> frame::MlsPlaintext {
        let id = Bytes::copy_from_slice(&id.0);
        match &mut self.frame.what {
            Some(What::Message(message)) => {
                message.client_msg_id = id;
                // A client without threads then shows an ordinary reply.
                if message.reply_to == 0 {
                    message.reply_to = self.thread;
                }
            }
            Some(What::Operation(operation)) => operation.op_id = id,
            None => {}
        }
        self.frame
    }
}
