//! Threads. A reply is an ordinary message that names its root. The index of the replies is at a group's home,
//! and in both inboxes of a direct conversation, so a reply writes nothing more for each member.

pub(crate) mod apply;
pub(crate) mod outline;
pub(crate) mod read;
pub(crate) mod request;
mod rows;
pub(crate) mod unread;

#[cfg(test)]
mod tests;
