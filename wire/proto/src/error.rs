//! The stable error codes of the protocol. A code's range gives the kind of failure.
//!
//! 1xx frame · 2xx authentication · 3xx authorization · 4xx request · 5xx conflict ·
//! 6xx server. A WebSocket that is closed for an error closes with 4000 + code,
//! a QUIC connection with the code itself.

use crate::frame;

/// Defines `Code` and `Refusal` for the module `frame` in scope. `chat-wire` calls it with its frozen codes.
#[macro_export]
macro_rules! error_types {
    ($(#[doc = $doc:literal] $name:ident = $code:literal, $text:literal, $retryable:literal;)*) => {
        /// An error code of the client protocol.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[repr(u16)]
        pub enum Code {
            $(#[doc = $doc] $name = $code,)*
        }

        impl Code {
            /// Every code, in ascending order.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The code's name in documents and logs.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }

            /// What it means, as docs/reference/protocol.md says it.
            #[must_use]
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$name => $doc.trim_ascii(),)* }
            }

            /// Whether the same request can succeed later, unchanged.
            #[must_use]
            pub const fn retryable(self) -> bool {
                match self { $(Self::$name => $retryable,)* }
            }
        }

        impl Code {
            /// The stable number.
            #[must_use]
            pub const fn number(self) -> u16 {
                self as u16
            }

            /// The code of a number, if this version knows it.
            #[must_use]
            pub fn from_number(number: u32) -> Option<Self> {
                Self::ALL
                    .iter()
                    .copied()
                    .find(|code| u32::from(code.number()) == number)
            }

            /// The close code of a WebSocket that ends for this reason.
            #[must_use]
            pub const fn websocket_close(self) -> u16 {
                4000 + self.number()
            }
        }

        /// An error for a client: a code, and a message that names the cause and the fix.
        #[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
        #[error("{} ({}): {message}", code.name(), code.number())]
        pub struct Refusal {
            /// What happened.
            pub code: Code,
            /// For people. Never holds a token or a payload.
            pub message: String,
            /// When to try again, if the server knows.
            pub retry_after_ms: Option<u32>,
        }

        impl Refusal {
            /// A refusal without a time.
            pub fn new(code: Code, message: impl Into<String>) -> Self {
                Self {
                    code,
                    message: message.into(),
                    retry_after_ms: None,
                }
            }

            /// The frame that tells the client.
            #[must_use]
            pub fn to_frame(&self, req: u32) -> frame::Frame {
                frame::Frame {
                    req,
                    body: Some(frame::Body::Error(frame::Error {
                        code: u32::from(self.code.number()),
                        retryable: self.code.retryable(),
                        retry_after_ms: self.retry_after_ms.unwrap_or(0),
                        message: self.message.clone(),
                        client_msg_id: bytes::Bytes::new(),
                    })),
                }
            }
        }
    };
}

error_types! {
    /// The bytes are not a frame, or the text is not valid UTF-8 or JSON.
    Malformed = 100, "MALFORMED", false;
    /// The frame exceeds the frame limit.
    FrameTooLarge = 101, "FRAME_TOO_LARGE", false;
    /// The server does not support this frame, version or encoding.
    Unsupported = 102, "UNSUPPORTED", false;
    /// HELLO was not first or was repeated, or the client sent a server's frame.
    UnexpectedFrame = 103, "UNEXPECTED_FRAME", false;
    /// HELLO did not arrive in time.
    HelloTimeout = 104, "HELLO_TIMEOUT", true;
    /// The client missed its heartbeat, or sent less than 16 KiB of a frame in a minute.
    Silent = 105, "SILENT", true;

    /// The token is missing, unreadable, not signed by a known key, or has claims of a wrong type.
    BadToken = 200, "BAD_TOKEN", false;
    /// The token has expired.
    TokenExpired = 201, "TOKEN_EXPIRED", false;
    /// The token is for another audience.
    WrongAudience = 202, "WRONG_AUDIENCE", false;
    /// REAUTH named another user, app or device.
    IdentityChanged = 203, "IDENTITY_CHANGED", false;
    /// The name hashes to the id of another user.
    NameCollision = 204, "NAME_COLLISION", false;

    /// The user is not a member of the group.
    NotMember = 300, "NOT_MEMBER", false;
    /// The user's role does not allow the request.
    NotAllowed = 301, "NOT_ALLOWED", false;
    /// The group is in slow mode: a message can be sent after `retry_after_ms`.
    SlowMode = 302, "SLOW_MODE", false;
    /// The user is banned from the app or the group, for `retry_after_ms` if that is set.
    Banned = 303, "BANNED", false;
    /// The user is muted in the app or the group, for `retry_after_ms` if that is set.
    Muted = 304, "MUTED", false;
    /// The app's backend has rejected the message.
    Rejected = 305, "REJECTED", false;
    /// The session sent audio without holding the floor.
    NoFloor = 330, "NO_FLOOR", false;

    /// A field is missing or has no valid value.
    InvalidArgument = 400, "INVALID_ARGUMENT", false;
    /// The content is missing, or its text is empty.
    EmptyContent = 401, "EMPTY_CONTENT", false;
    /// The content exceeds the content limit, or a file exceeds the file limit.
    ContentTooLarge = 402, "CONTENT_TOO_LARGE", false;
    /// The user, group or member does not exist in this app.
    NotFound = 404, "NOT_FOUND", false;
    /// The id is dated more than ten minutes ahead of the server.
    ExpiredId = 405, "EXPIRED_ID", false;
    /// The id is too old to be deduplicated, so whether it was accepted is unknown.
    TooOld = 406, "TOO_OLD", false;
    /// There are too many members, mentions, subscriptions or devices.
    LimitExceeded = 407, "LIMIT_EXCEEDED", false;
    /// An ACK is beyond the delivered events, or a number is out of range.
    OutOfRange = 408, "OUT_OF_RANGE", false;
    /// The user's files would exceed the storage quota.
    QuotaExceeded = 420, "QUOTA_EXCEEDED", false;
    /// No device of the user has a key package left.
    NoKeyPackage = 424, "NO_KEY_PACKAGE", false;

    /// The id was already used with a different body.
    Conflict = 500, "CONFLICT", false;
    /// An earlier SEND of this conversation failed: send that one again first.
    OutOfOrder = 501, "OUT_OF_ORDER", true;
    /// A newer session of the same device took over.
    Replaced = 502, "REPLACED", false;
    /// The last owner cannot leave or step down while others remain.
    LastOwner = 503, "LAST_OWNER", false;
    /// The message was deleted, so it can take no edit or reaction.
    MessageDeleted = 504, "MESSAGE_DELETED", false;
    /// The encrypted group is in another epoch: catch up, and encrypt again under a new id.
    StaleEpoch = 524, "STALE_EPOCH", false;
    /// The encrypted group's devices have changed: commit that, and encrypt again under a new id.
    CommitNeeded = 525, "COMMIT_NEEDED", false;

    /// A queue is full: try again.
    Overloaded = 600, "OVERLOADED", true;
    /// The rate limit is exceeded: wait for `retry_after_ms`.
    RateLimited = 601, "RATE_LIMITED", true;
    /// The disk is full: writes wait until space is freed.
    DiskFull = 602, "DISK_FULL", true;
    /// The node cannot reach a leader of the shard now.
    Unavailable = 603, "UNAVAILABLE", true;
    /// The shard map changed while the request was in flight.
    WrongShard = 604, "WRONG_SHARD", true;
    /// The node is draining or shutting down: reconnect.
    GoingAway = 605, "GOING_AWAY", true;
    /// The client lagged too long without CREDIT or ACK: reconnect and resume.
    SlowConsumer = 606, "SLOW_CONSUMER", true;
    /// The node has no free connection slot.
    TooManyConnections = 607, "TOO_MANY_CONNECTIONS", true;
    /// Stored data is corrupt or unreadable. The node reports this to its operators.
    Damaged = 608, "DAMAGED", true;
    /// The client's cursor is ahead of this replica: reconnect.
    StaleLeader = 609, "STALE_LEADER", true;
    /// The folder or bucket of the media files is unreachable or full.
    StorageUnavailable = 620, "STORAGE_UNAVAILABLE", true;
    /// The server hit a bug. Its log has the details.
    Internal = 699, "INTERNAL", true;
}

#[cfg(test)]
mod tests {
    use super::Code;

    #[test]
    fn numbers_rise_and_lead_back_to_their_codes() {
        assert!(
            Code::ALL
                .windows(2)
                .all(|pair| pair[0].number() < pair[1].number())
        );
        for code in Code::ALL {
            assert_eq!(Code::from_number(u32::from(code.number())), Some(*code));
        }
        assert_eq!(Code::from_number(999), None);
    }
}
