//! Counts of unread mentions. Each mention has a row in its user's inbox, or at the home of a channel. A deletion
//! writes nothing here, because a count checks the overlay of each message.

pub(crate) mod apply;
pub(super) mod read;
mod rows;

#[cfg(test)]
mod tests;
