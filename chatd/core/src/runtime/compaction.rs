//! Decides which runs of a shard are merged and which expire.
//!
//! The leader proposes one step at a time, and every replica executes the committed plans at its own pace. A [`Layout`]
//! joins a replica's runs with those plans, so it shows both the merges that this replica has yet to execute and the
//! runs that all replicas will have afterwards.

mod layout;
mod retention;
mod rewrites;
mod shares;
mod steps;
mod tiers;

pub(crate) use layout::Hold;
pub use layout::{Layout, Pending};
pub use retention::Retention;
pub use rewrites::DryRun;
pub(crate) use rewrites::Findings;
pub(crate) use shares::SizeReports;
pub use shares::Sizes;
pub(crate) use steps::Step;
pub use tiers::Limits;

#[cfg(test)]
mod tests;
