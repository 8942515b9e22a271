//! Groups: their members and roles, and the fan-out of their messages.

pub(crate) mod apply;
pub(crate) mod commits;
pub(crate) mod data;
pub(crate) mod naming;
pub(crate) mod read;
pub mod request;

#[cfg(test)]
mod tests;
