//! Erasing and exporting users, and purging deleted data from the disks.

pub(crate) mod apply;
mod imported;
pub mod procedure;
pub(crate) mod read;

#[cfg(test)]
mod tests;
