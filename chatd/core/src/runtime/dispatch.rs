//! The tables that pass each frame, command, outbox entry, fact and read to its feature. No other module of the
//! core chooses among the features.

pub mod acting;
pub(super) mod commands;
pub(crate) mod deliver;
mod follow_up;
pub(crate) mod frames;
pub mod lookup;
mod outbox;
pub(crate) mod reads;
pub mod scan;
pub(crate) mod screening;
pub(crate) mod soft_state;
