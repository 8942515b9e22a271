//! Channels: groups whose messages stay in the log at their home, where the members read them. Live
//! delivery is soft state and never reaches the disk.

mod announcer;
pub(crate) mod apply;
mod audience;
mod exchanges;
pub(crate) mod leader;
pub(crate) mod parts;
pub(crate) mod read;
#[cfg(test)]
mod tests;
