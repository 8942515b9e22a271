//! End-to-end encryption: the delivery service of MLS (RFC 9420). It stores key packages, gives each
//! encrypted group one order of commits, and refuses messages that a departed device could read or a new
//! one could not.

pub(crate) mod apply;
pub(crate) mod read;
pub(crate) mod request;
pub mod rows;

#[cfg(test)]
mod tests;
