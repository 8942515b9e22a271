//! The stable error codes of the protocol. A code's range gives the kind of failure.
//!
//! 1xx frame · 2xx authentication · 3xx authorization · 4xx request · 5xx conflict ·
//! 6xx server. A WebSocket that is closed for an error closes with 4000 + code,
//! a QUIC connection with the code itself.

use crate::frame;

impl Refusal {
    /// Converts a refusal of the codec. A code that this type lacks becomes MALFORMED.
    pub(crate) fn from_codec(refusal: chat_proto::error::Refusal) -> Self {
        let code = Code::from_number(refusal.code.number().into());
        Self::new(code.unwrap_or(Code::Malformed), refusal.message)
    }
}

/// Defines the types twice. A row that begins with `+` is only in [`latest`]. No row is ever added.
macro_rules! codes {
    ($(
        #[doc = $doc:literal] $name:ident = $code:literal, $text:literal, $retryable:literal;
        $(+ #[doc = $new_doc:literal] $new:ident = $($value:literal),+;)*
    )*) => {
        chat_proto::error_types! { $(#[doc = $doc] $name = $code, $text, $retryable;)* }

        /// The same types with every code of release 0.1.4.
        #[doc(hidden)]
        pub mod latest {
            use crate::frame::latest as frame;

            chat_proto::error_types! {$(
                #[doc = $doc] $name = $code, $text, $retryable;
                $(#[doc = $new_doc] $new = $($value),+;)*
            )*}
        }

        impl From<Refusal> for latest::Refusal {
            fn from(refusal: Refusal) -> Self {
                Self {
                    code: match refusal.code { $(Code::$name => latest::Code::$name,)* },
                    message: refusal.message,
                    retry_after_ms: refusal.retry_after_ms,
                }
            }
        }
    };
}

codes! {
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
    + /// The group is in slow mode: a message can be sent after `retry_after_ms`.
    SlowMode = 302, "SLOW_MODE", false;
    + /// The user is banned from the app or the group, for `retry_after_ms` if that is set.
    Banned = 303, "BANNED", false;
    + /// The user is muted in the app or the group, for `retry_after_ms` if that is set.
    Muted = 304, "MUTED", false;
    + /// The app's backend has rejected the message.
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
