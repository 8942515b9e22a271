//! Negotiation of the peer protocol by ALPN.
//!
//! From protocol 7 on, the dialling node sends its feature level, as a little-endian `u32`, after the
//! peer handshake. The listening node raises its own level to it before it answers.

use chatd_core::base::level::Level;
use chatd_core::rpc::peer::VERSION;
use rustls::CommonState;

const PREFIX: &str = "chatd-peer/";
/// The first feature level that a handshake carries.
const FIRST_LEVEL: Level = Level(3);
/// The first protocol whose handshake carries the feature level.
pub(in crate::peer) const WITH_LEVEL: u32 = FIRST_LEVEL.peer_protocol();

/// The ALPN names of the protocols that a node at this feature level speaks, newest first.
pub(super) fn offered(level: Level) -> Vec<Vec<u8>> {
    let name = |version| format!("{PREFIX}{version}").into_bytes();
    (level.peer_protocol()..=VERSION).rev().map(name).collect()
}

/// The protocol that a TLS handshake has selected.
pub(in crate::peer) fn negotiated(connection: &CommonState) -> Option<u32> {
    let name = std::str::from_utf8(connection.alpn_protocol()?).ok()?;
    name.strip_prefix(PREFIX)?.parse().ok()
}
