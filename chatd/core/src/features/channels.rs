//! Channels: groups whose messages stay in the log at their home, where the members read them. Live
//! delivery is soft state and never reaches the disk.

pub(crate) mod announcer;
pub(crate) mod apply;
pub(crate) mod audience;
mod exchanges;
pub(crate) mod leader;
pub mod message;
pub(crate) mod parts;
pub(crate) mod read;
pub(crate) mod tail_cache;
#[cfg(test)]
mod tests;
