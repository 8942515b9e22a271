//! Push-to-talk. The listeners and the floor of a conversation are soft state of the leader at its home, so
//! a leader change ends every grant.

mod leader;
pub(crate) mod request;
pub(crate) mod rooms;
