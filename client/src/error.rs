//! The client's errors, with one type for each operation that can fail.

use std::{io, time::Duration};

use chat_wire::{error::Code, frame, ids::ClientId};

use crate::queue::QueueError;

/// The server's refusal of a session, a request or a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} ({number}): {message}", chat_proto::error::Code::from_number(*number).map_or("UNKNOWN", chat_proto::error::Code::name))]
pub struct Refused {
    /// The code, if [`Code`] has a variant for it.
    pub code: Option<Code>,
    /// The number of the error code. It is stable, unlike the message.
    pub number: u32,
    /// Whether the same request can succeed later.
    pub retryable: bool,
    /// When to try again, ms; 0 if the server does not know.
    pub retry_after_ms: u32,
    /// What happened and what to do.
    pub message: String,
}

impl From<frame::Error> for Refused {
    fn from(error: frame::Error) -> Self {
        Self {
            code: Code::from_number(error.code),
            number: error.code,
            retryable: error.retryable,
            retry_after_ms: error.retry_after_ms,
            message: error.message,
        }
    }
}

/// The refusals by a moderator or by the app's backend, for which [`Code`] has no variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Moderated {
    /// The user is banned from the app or the group.
    Banned,
    /// The user is muted in the app or the group.
    Muted,
    /// The app's hook has rejected the message.
    Rejected,
}

impl Refused {
    /// The decision, if this refusal comes from moderation. `message` then contains the reason, and
    /// `retry_after_ms` is the rest of a ban or mute that ends within 49 days. The client does not try again.
    #[must_use]
    pub fn moderated(&self) -> Option<Moderated> {
        match chat_proto::error::Code::from_number(self.number)? {
            chat_proto::error::Code::Banned => Some(Moderated::Banned),
            chat_proto::error::Code::Muted => Some(Moderated::Muted),
            chat_proto::error::Code::Rejected => Some(Moderated::Rejected),
            _ => None,
        }
    }

    /// How long the user must wait, if a group's slow mode has refused the message. [`Code`] has no
    /// variant for that error, and the client does not send the message again.
    #[must_use]
    pub fn slow_mode_wait(&self) -> Option<Duration> {
        (self.number == u32::from(chat_proto::error::Code::SlowMode.number()))
            .then(|| Duration::from_millis(self.retry_after_ms.into()))
    }

    pub(crate) fn unsupported(capability: chat_proto::capability::Capability) -> Self {
        let name = capability.name();
        let message = format!(
            "the server does not offer `{name}`: upgrade the cluster, finalize it, and connect again"
        );
        Self::new(Code::Unsupported, message)
    }

    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code: Some(code),
            number: u32::from(code.number()),
            retryable: code.retryable(),
            retry_after_ms: 0,
            message: message.into(),
        }
    }
}

/// Why a session could not be opened or has ended. None of these is retried by the
/// client itself.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConnectError {
    /// A field of [`crate::Config`] has no valid value.
    #[error("the client's configuration is invalid: {0}")]
    Config(String),
    /// The token could not be read.
    #[error("the token cannot be read: {0}: check the file it comes from")]
    Token(String),
    /// The queue file cannot be used.
    #[error(transparent)]
    Queue(QueueError),
    /// The certificates that are to be trusted cannot be used.
    #[error("no certificate to trust: {0}")]
    Trust(String),
    /// No session within [`crate::Config::connect_timeout`].
    #[error("no session at {endpoint} after {attempts} attempts: {last}")]
    Unreachable {
        /// The configured endpoint.
        endpoint: String,
        /// The number of connection attempts.
        attempts: u32,
        /// Why the last attempt at that endpoint failed, followed by the other causes at further addresses.
        last: String,
    },
    /// The server refuses this device, token or version.
    #[error("the server refuses the session: {0}")]
    Refused(Refused),
    /// A newer session of the same device took over.
    #[error("another session of the same device took over: use another device id for this one")]
    Replaced,
    /// The application closed the client.
    #[error("the client is closed")]
    Closed,
}

/// Why a message has no SENT. It is no longer in the queue, unless the client was
/// closed and the queue is on disk.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SendError {
    /// [`crate::Client::try_send`] only: try later.
    #[error("{bound} messages wait for their answer already: wait for one of them")]
    QueueFull {
        /// What the queue takes at most.
        bound: usize,
    },
    /// The message could not be written to the queue's file: it is not sent.
    #[error(transparent)]
    Queue(QueueError),
    /// The server refused the message, and resending it would not help.
    #[error("message {id} is refused: {refused}")]
    Refused {
        /// The message that was not stored.
        id: ClientId,
        /// What the server said.
        refused: Refused,
    },
    /// [`crate::Client::abandon`] was called. It may have been committed all the same.
    #[error("message {id} was given up: whether it was committed is not known")]
    Abandoned {
        /// The message that was given up.
        id: ClientId,
    },
    /// The client ended first: whether the message was committed is not known. One
    /// with a queue on disk sends it again when it is opened the next time.
    #[error("the client ended before the message was answered")]
    Closed,
}

impl SendError {
    /// The server's code, if it was the server.
    #[must_use]
    pub const fn code(&self) -> Option<Code> {
        match self {
            Self::Refused { refused, .. } => refused.code,
            _ => None,
        }
    }

    /// Whether the same message may be tried again later.
    #[must_use]
    pub const fn retryable(&self) -> bool {
        matches!(self, Self::QueueFull { .. } | Self::Closed)
    }
}

/// Why a request has no answer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RequestError {
    /// The server refused the request.
    #[error("{0}")]
    Refused(Refused),
    /// No answer in time: whether a change was made is not known. Asking again is safe
    /// only with the same operation, so read the state first.
    #[error(
        "no answer within {after_ms} ms: the server is unreachable or overloaded, or the data is corrupt and awaits repair"
    )]
    TimedOut {
        /// [`crate::Config::request_timeout`].
        after_ms: u64,
    },
    /// The client ended first.
    #[error("the client ended before the request was answered")]
    Closed,
    /// An answer of a kind that does not fit the request.
    #[error("the server answered with another kind of frame: it may use another protocol version")]
    UnexpectedAnswer,
}

impl RequestError {
    /// The server's code, if it was the server.
    #[must_use]
    pub const fn code(&self) -> Option<Code> {
        match self {
            Self::Refused(refused) => refused.code,
            _ => None,
        }
    }
}

/// Why a connection was lost: the client connects again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransportError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Protocol(String),
    /// Closed by the server with an error code.
    #[error("closed by the server with code {code}: {reason}")]
    Closed { code: u32, reason: String },
    /// Closed without an error.
    #[error("the server closed the connection")]
    Ended,
}
