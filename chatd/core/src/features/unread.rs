//! The total of a user's unread messages. It adds up the counts of the conversation list, and has no rows.

pub(crate) mod read;
pub(crate) mod request;
