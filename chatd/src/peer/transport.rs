//! Connects nodes over mutual TLS: the listener, the handshake, the links that carry messages, and an
//! HTTP client for single requests.

pub(super) mod certificate;
pub(super) mod handshake;
pub(super) mod http_client;
pub(super) mod protocol;
