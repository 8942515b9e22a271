//! Presence and typing indicators. Both are soft state at the leader, and only last-seen times reach the disk.

pub(crate) mod apply;
mod leader;
pub(crate) mod request;
mod rows;
pub(crate) mod state;
pub(crate) mod tracker;
pub(crate) mod typing;
