//! Black-box tests of a real `chatd` over real sockets, with third-party clients (tokio-websockets, quinn
//! and plain TCP).

#![expect(clippy::unwrap_used, reason = "a test that cannot go on says where")]

mod admin;
mod bounds;
mod budget;
mod client;
mod descriptors;
mod full_disk;
mod newer;
mod node;
mod page;
mod panics;
#[cfg(target_os = "linux")]
mod priority;
mod quic;
mod refusals;
mod requests;
mod secrets;
mod start;
pub(crate) mod stopped;
pub(crate) mod tokens;
mod transports;
mod unauthenticated;
mod websocket;
