//! Reads and writes what all features share of a conversation: inboxes, history, rosters and receipts.

pub(crate) mod channel_index;
pub(crate) mod departures;
pub(crate) mod heads;
pub(crate) mod hidings;
pub(crate) mod history;
pub(crate) mod inbox;
pub(crate) mod locate;
pub(crate) mod receipts;
pub(crate) mod received;
pub(crate) mod roster;
pub(crate) mod transcript;
