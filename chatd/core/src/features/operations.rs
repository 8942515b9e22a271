//! Edits, deletions and reactions, which the protocol calls operations.

pub(crate) mod apply;
pub(crate) mod read;
pub(crate) mod request;
#[cfg(test)]
mod tests;
