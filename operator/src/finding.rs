//! The reason, the message and the status of a condition.

/// The reason and message of a condition.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Finding {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl Finding {
    pub(crate) fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self {
            reason,
            message: message.into(),
        }
    }
}

/// The API server refuses an event note above 1 KiB, and events repeat these messages.
const MAX_MESSAGE_BYTES: usize = 1000;

/// The status of a condition, where `None` is `Unknown`, with its reason and message.
pub(crate) type Verdict = (Option<bool>, Finding);

/// Cuts a message to the length that a status may hold.
pub(crate) fn shorten(message: &str) -> String {
    message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)]
        .trim_end()
        .to_owned()
}
