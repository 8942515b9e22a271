//! Direct messages, and the list of a user's conversations.

pub(crate) mod apply;
pub(crate) mod conversations;
pub mod request;

#[cfg(test)]
mod tests;
