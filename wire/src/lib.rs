//! The protocol between clients and `chatd`: the schema, identifiers, error codes, limits and the two
//! encodings. The crate uses no I/O, clock or randomness.
//!
//! [`codec`] converts between bytes and [`frame::Frame`]s, and a frame can carry [`event`]s. Both
//! build on [`limits`], [`error`] and [`ids`].

#![allow(
    clippy::useless_conversion,
    reason = "a frozen type is the current one until that changes"
)]

#[doc(inline)]
pub use chat_proto::{body, ids, limits, media};

pub mod capability;
pub mod codec;
pub mod error;
pub mod event;
pub mod frame;
#[doc(hidden)]
pub mod latest;
pub mod overlay;
pub mod search;
