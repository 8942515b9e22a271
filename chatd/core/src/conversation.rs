//! The model of a conversation, which all features share: its logs, members, marks and overlays, and the
//! facts that commands record about its messages. It names no feature.

pub mod action;
pub mod channel;
pub(crate) mod channel_index;
pub(crate) mod departures;
pub(crate) mod fact;
pub mod group;
pub(crate) mod heads;
pub(crate) mod hidings;
pub(crate) mod history;
pub(crate) mod imported;
pub(crate) mod inbox;
pub(crate) mod locate;
pub(crate) mod log;
pub mod marks;
pub(crate) mod overlay;
pub mod page;
pub mod permissions;
pub(crate) mod receipts;
pub(crate) mod received;
pub(crate) mod roster;
pub(crate) mod transcript;
