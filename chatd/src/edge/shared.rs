//! The services and settings that every client connection uses.

use std::sync::Arc;

use chatd_core::session::SessionSettings;

use super::auth::Authenticator;
use super::heartbeat::Heartbeat;
use crate::shards::Shards;
use crate::shards::mailboxes::Sessions;
use crate::telemetry::metrics::Metrics;
use crate::workers::webhooks::hook::Hooks;

/// The state that all connections of a node share.
pub(crate) struct Shared {
    /// The registry of sessions and their mailboxes.
    pub sessions: Arc<Sessions>,
    /// The timer wheels for their deadlines.
    pub heartbeat: Arc<Heartbeat>,
    /// The shards, which receive their requests.
    pub shards: Shards,
    /// The verifier of tokens.
    pub authenticator: Arc<Authenticator>,
    /// The service that answers media requests.
    pub media: Arc<crate::object_storage::media::Media>,
    /// The apps' hooks before sending.
    pub hooks: Arc<Hooks>,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
    /// Settings of sessions over WebSocket.
    pub websocket: Arc<SessionSettings>,
    /// Settings of sessions over QUIC.
    pub quic: Arc<SessionSettings>,
    /// The reconnection window that clients are given during a drain.
    pub reconnect_within_ms: u32,
}
