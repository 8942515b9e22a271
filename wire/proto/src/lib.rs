//! The current protocol between clients and `chatd`. The crate uses no I/O, clock or randomness.
//!
//! Its frames, error codes and capabilities grow in any release, so they must not appear in the public API of
//! another crate. Programs use `chat-wire`, which has frozen forms of them. It re-exports [`body`], [`ids`],
//! [`limits`], [`media`], and parts of [`codec`], [`event`] and [`search`], so those are stable.

pub mod body;
pub mod capability;
pub mod codec;
pub mod error;
pub mod event;
pub mod extras;
pub mod frame;
pub mod ids;
pub mod limits;
pub mod media;
pub mod overlay;
pub mod search;
