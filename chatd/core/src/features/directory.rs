//! What a backend looks up: the lists of an app's users and groups.
//!
//! Each shard lists its own users and groups by their time of creation, and the server API merges the lists.

pub(crate) mod apply;
pub(crate) mod read;
#[cfg(test)]
mod tests;
