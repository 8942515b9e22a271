//! Imports history with its original times. [The decision record](../../../../docs/decisions/0062-imported-ids-carry-their-time.md)
//! explains the ids.
//!
//! An imported message is written as a sent one is, but its id follows from its time. A repeated import therefore
//! finds the message by that id at any later time, and needs no row of its own. Groups and reactions are the ordinary
//! commands with a flag. Nothing that is imported causes a webhook or a notification.

pub(crate) mod apply;
pub mod request;
#[cfg(test)]
pub(super) mod tests;
