//! The rows of uploaded files and their users' quotas. The daemon stores the bytes.

pub(crate) mod apply;
pub mod read;
pub(crate) mod request;
pub(crate) mod rows;
pub(crate) mod scan;

#[cfg(test)]
mod tests;
