//! The admin port: health probes, metrics, the admin API, and the background audit that counts
//! missing messages.
//!
//! It is separate from the client port and listens on loopback by default. On any other address it
//! requires a bearer token. With a certificate it serves TLS.

pub(crate) mod audit;
mod can_stop;
pub(crate) mod client_balance;
pub(crate) mod clock_jumps;
mod diagnosis;
pub(crate) mod drain;
mod error;
pub(crate) mod expiry;
pub(crate) mod gauges;
mod left_behind;
mod moves;
mod overview;
mod placement;
pub(crate) mod port;
mod readiness;
mod retention;
pub(crate) mod routes;
mod split;
pub(crate) mod state;
pub(crate) mod tokens;
