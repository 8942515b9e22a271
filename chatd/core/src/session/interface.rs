//! The interface between a session and its connection: settings, inputs and outputs.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize},
};

use bytes::Bytes;
use chat_proto::{
    capability::Capability, codec::BadRequest, error::Refusal, frame::Frame, limits::Limits,
};

use super::app_rate_limiter::AppRateLimiter;
use super::question::{HookedApps, Question};
use crate::base::address::Policy;
use crate::replication::placement::map::ShardMap;
use crate::rpc::request::ToShard;
use crate::rpc::session::{Identity, ToSession};

/// An event that a session handles.
#[derive(Debug)]
pub enum Input {
    /// A frame arrived from the client.
    Frame(Frame),
    /// Bytes arrived that are not a valid frame. The session tells the client and ends.
    BadFrame(Refusal),
    /// A well-formed frame with an invalid value came. A live session refuses only that request.
    BadRequest(BadRequest),
    /// The answer to [`Output::Authenticate`].
    Authenticated(Result<Identity, Refusal>),
    /// A message from a shard thread.
    Host(ToSession),
    /// The request of an [`Output::Submit`], returned because the host's queue was full.
    Overloaded(ToShard),
    /// The server drains, or answers [`Output::Unserved`]. The session writes GOAWAY, and goes on until the client
    /// leaves or the daemon closes it.
    Drain {
        /// The client reconnects at a random time within this period.
        reconnect_within_ms: u32,
        /// The `host:port` to reconnect to, or empty for the same endpoint.
        endpoint: String,
    },
    /// Another node has fewer clients. The session writes GOAWAY, and goes on until the client leaves.
    Redirect {
        /// The client reconnects at a random time within this period.
        reconnect_within_ms: u32,
        /// The `host:port` of that node, or empty if it has none of its own.
        endpoint: String,
    },
    /// The node's shard map. If it is newer, the session attaches again and reroutes its requests.
    Map(Arc<ShardMap>),
    /// The connection is gone, or the edge ends it: nothing more can be written. The
    /// session detaches; step it until `Session::is_over`.
    Lost,
    /// Time has passed: the deadline of `Session::deadline_ms` is due.
    Tick,
}

/// An action that a session asks of its connection. Actions must be performed in order.
#[derive(Debug)]
pub enum Output {
    /// Write this frame. Bulk frames (pages) may go on a stream of their own.
    Write {
        /// The encoded frame.
        bytes: Bytes,
        /// Whether the frame is a PAGE, which takes the bulk lane.
        bulk: bool,
    },
    /// Audio for the client, or an event for the metrics of push-to-talk.
    Voice(VoiceOutput),
    /// Check this token and answer with [`Input::Authenticated`].
    Authenticate(String),
    /// Serve this request, which needs the media store, and answer with [`ToSession::Answer`] or
    /// [`ToSession::Refused`]. Only sessions with the capability `media` ask for this.
    Media {
        /// The request's number.
        req: u32,
        /// MEDIA_CREATE, MEDIA_FINISH, MEDIA_DELETE or MEDIA_LIST, with valid fields.
        body: Box<chat_proto::frame::Body>,
    },
    /// Ask the app's hook about a message, and answer with [`ToSession::Verdict`] in any case.
    Hook(Box<Question>),
    /// Hand this request to the host of its shard.
    Submit(ToShard),
    /// The session's own shard has had no reachable leader for seconds. Answer with [`Input::Drain`] if
    /// other nodes may serve the client. Otherwise the session waits and repeats this output.
    Unserved,
    /// Close the connection after the frames that were written. A WebSocket closes with 1000 without a refusal, and
    /// otherwise with 4000 + its code. QUIC closes with the code.
    Close(Option<Refusal>),
}

/// What push-to-talk asks of a connection.
#[derive(Debug)]
pub enum VoiceOutput {
    /// Write this VOICE frame, as a datagram if possible. Drop it if the client is behind.
    Write(Bytes),
    /// A packet of the client was accepted.
    Received,
    /// A packet was dropped for this reason.
    Dropped(&'static str),
    /// The client's request for the floor, or its grant, had this outcome.
    Floor(&'static str),
}

/// What sessions need to know of a node's Web Push configuration.
#[derive(Clone, Debug)]
pub struct WebPushSettings {
    /// The VAPID public key, as an uncompressed P-256 point.
    pub public_key: Bytes,
    /// Which push URLs are allowed.
    pub policy: Policy,
}

/// The settings and state that all sessions of a node share.
#[derive(Clone, Debug)]
pub struct SessionSettings {
    /// What clients may send.
    pub limits: Limits,
    /// The heartbeat interval in WELCOME. A client must send something at least this often.
    pub heartbeat_ms: u32,
    /// The key of the resume token's MAC. Changing it voids old tokens, which costs their clients only the
    /// shortcut.
    pub resume_key: [u8; 32],
    /// The capabilities of this server, as WELCOME lists them.
    pub capabilities: Vec<String>,
    /// The most bytes that may wait for a client. The shard gets credits for about half of them at a time.
    pub mailbox_bytes: usize,
    /// How long the token check may take, and then how long the attachment may take, before the session ends as
    /// UNAVAILABLE.
    pub attach_timeout_ms: u64,
    /// Whether other nodes may lead shards. If so, unanswered requests are kept for retries.
    pub retries: bool,
    /// Whether a doubling of the shards may pause writes now. Requests then wait longer for a leader.
    pub is_doubling: Arc<AtomicBool>,
    /// The bytes that all sessions with these settings keep for retries.
    pub kept_bytes: Arc<AtomicUsize>,
    /// The per-app rate limiter of all sessions with these settings.
    pub apps: Arc<AppRateLimiter>,
    /// The apps that have a hook before sending.
    pub hooks: Arc<HookedApps>,
    /// The Web Push configuration, if the node has one.
    pub web_push: Option<WebPushSettings>,
}

impl SessionSettings {
    /// Returns the default settings with these limits and this resume key.
    #[must_use]
    pub fn new(limits: Limits, resume_key: [u8; 32]) -> Self {
        Self {
            limits,
            heartbeat_ms: 270_000,
            resume_key,
            capabilities: default_capabilities(),
            mailbox_bytes: 8 << 20,
            attach_timeout_ms: 10_000,
            retries: true,
            is_doubling: Arc::default(),
            kept_bytes: Arc::default(),
            apps: Arc::default(),
            hooks: Arc::default(),
            web_push: None,
        }
    }
}

/// The default capabilities. The daemon adds `media` and `push` if it is configured for them.
fn default_capabilities() -> Vec<String> {
    let needs_settings = |it: &Capability| matches!(it, Capability::Media | Capability::Push);
    let optional = Capability::ALL
        .into_iter()
        .filter(|it| !needs_settings(it) && *it != Capability::ReadOnly);
    ["groups", "marks", "presence", "typing"]
        .into_iter()
        .chain(optional.map(Capability::name))
        .map(String::from)
        .collect()
}
