//! A shard's deterministic state machine. `step` reads rows and returns what a command does. It reads no
//! clock, randomness or local settings, and changes nothing itself. The leader and the followers run it
//! over the same log and get the same writes. Only the leader's answers and deliveries leave the node.

pub mod backup;
pub mod compaction;
pub(crate) mod effects;
pub(crate) mod erased_names;
pub mod keys;
pub(crate) mod listing;
pub(crate) mod number;
pub(crate) mod outbox;
pub(crate) mod purge;
pub mod redaction;
pub mod restore;
pub(crate) mod run;

pub mod settings;
pub(crate) mod split;
pub(crate) mod step;
pub mod topology;
pub mod trimming;
pub mod walk;

pub(crate) mod changes;
pub(crate) mod dedup;
pub(crate) mod deliver;
pub(crate) mod profile;
pub(crate) mod progress;
pub(crate) mod view;

#[cfg(test)]
mod tests;
