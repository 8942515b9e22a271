//! Applies the commands of moderation.

pub(crate) mod removals;
pub(crate) mod reports;
pub(crate) mod sanctions;
