//! Tests segments and shards through their public API: against a model, on corrupt files, and on the sample
//! files of every format version.

#![expect(
    clippy::unwrap_used,
    reason = "what the tests share belongs to tests, too"
)]

mod bounds;
mod cold;
mod damage;
mod erase;
mod fixture;
mod format_2;
mod merges;
mod model;
mod pages;
mod planted;
mod repair;
mod replacement;
mod samples;
mod snapshots;
mod split;
