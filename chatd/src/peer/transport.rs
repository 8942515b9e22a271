//! Connects nodes over mutual TLS: their certificates, the handshake, the negotiation of the protocol, and an HTTP
//! client for single requests.

pub(super) mod certificate;
pub(super) mod handshake;
pub(super) mod http_client;
pub(super) mod protocol;
