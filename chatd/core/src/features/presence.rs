//! Presence and typing indicators. Both are soft state at the leader, and only last-seen times reach the disk.

pub(crate) mod last_seen;
mod leader;
pub(crate) mod request;
pub(crate) mod state;
pub(crate) mod tracker;
pub(crate) mod typing;
