//! Presence and typing indicators. Both are soft state at the leader, and only last-seen times reach the disk.

pub(super) mod apply;
mod leader;
pub(crate) mod request;
mod rows;
pub(crate) mod state;
mod subscriptions;
pub(crate) mod tracker;
pub(crate) mod typing;
