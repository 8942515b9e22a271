//! The limits of a port, and what it tells the routes about a connection.

use std::{net::SocketAddr, time::Duration};

use axum::{body::Body, http::Response};

use crate::http::admin::error::with_code;

/// The maximum number of open connections.
pub(crate) const CONNECTIONS: usize = 32;
/// The timeout for the headers of a connection's first request, and for each body.
pub(super) const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of a request body.
pub(super) const BODY_BYTES: usize = 64 * 1024;

/// What differs between the listeners that this module serves.
#[derive(Clone, Copy)]
pub(crate) struct Profile {
    /// The label of its refused connections.
    pub name: &'static str,
    /// The maximum number of open connections.
    pub connections: usize,
    /// For how long a connection stays open without a request.
    pub idle_timeout: Duration,
    /// Whether a connection stays open after a response that is not marked as [`Authenticated`].
    pub pools_anybody: bool,
    /// The time in which a client must take a response, which holds memory until then.
    pub write_timeout: Duration,
    /// For how long a connection of a full port may make no progress before a new one evicts it.
    pub patience: Duration,
    /// The maximum size of a request body.
    pub body_bytes: usize,
    /// The memory of all bodies together, beyond which a long one gets 429.
    pub all_bodies_bytes: usize,
    /// Gives every response the listener's form of errors.
    pub finish: fn(Response<Body>) -> Response<Body>,
}

/// The profile of the admin port.
pub(crate) const ADMIN: Profile = Profile {
    name: "admin",
    connections: CONNECTIONS,
    idle_timeout: HEAD_TIMEOUT,
    pools_anybody: true,
    write_timeout: Duration::from_secs(60),
    patience: Duration::ZERO,
    body_bytes: BODY_BYTES,
    all_bodies_bytes: usize::MAX,
    finish: with_code,
};

/// The properties of the connection on which a request arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    /// The request came over TLS or loopback, so no other machine could read it.
    pub is_private: bool,
    pub address: SocketAddr,
}

/// Marks the response to a request with a valid key.
#[derive(Clone, Copy)]
pub(crate) struct Authenticated;
