//! A user's account: devices and their revocation, the profile, and account data.

pub(crate) mod apply;
pub mod check;
pub(crate) mod leader;
pub mod read;
pub(crate) mod request;
#[cfg(test)]
mod tests;
