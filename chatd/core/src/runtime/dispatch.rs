//! The tables that pass each frame, command, outbox entry, fact and read to its feature.

pub mod acting;
pub(super) mod commands;
mod deliver;
mod follow_up;
pub(crate) mod frames;
pub mod lookup;
mod outbox;
pub(crate) mod reads;
pub mod scan;
pub(crate) mod screening;
pub(super) mod soft_state;
