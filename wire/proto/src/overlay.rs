//! The forms in which a deleted or replaced message and a removed reaction are shown.

use crate::frame::{self, content};

/// The text that stands for a deleted message, for clients that do not know `deleted`.
const PLACEHOLDER: &str = "This message was deleted.";

/// The text that stands for a message whose edit the reader may not have.
const REPLACED: &str = "This message was edited, and is not available.";

/// The 32-bit FNV-1a hash of a reaction.
#[must_use]
pub fn reaction_digest(emoji: &str) -> u32 {
    let step = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    emoji.bytes().fold(0x811c_9dc5, step)
}

/// What stands for the text of a reaction in the event with which the backend has removed it.
#[must_use]
pub fn withdrawn_reaction(emoji: &str) -> String {
    format!("removed:{}", reaction_digest(emoji))
}

/// The content of a message whose edit the reader may not have.
#[must_use]
pub fn replaced_content() -> frame::Content {
    let text = REPLACED.to_owned();
    content::Kind::System(frame::SystemText { text }).into()
}

/// What remains of a message after its deletion. A reply stays in its thread.
#[must_use]
pub fn placeholder(message: &frame::Message) -> frame::Message {
    let text = PLACEHOLDER.to_owned();
    let kind = content::Kind::System(frame::SystemText { text });
    frame::Message {
        content: Some(kind.into()),
        client_msg_id: message.client_msg_id.clone(),
        silent: true,
        thread: message.thread,
        ..frame::Message::default()
    }
}
