//! The form in which a deleted message is shown.

use crate::frame::{self, content};

/// The text that stands for a deleted message, for clients that do not know `deleted`.
const PLACEHOLDER: &str = "This message was deleted.";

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
