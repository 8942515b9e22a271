//! A shard's deterministic state machine. `step` reads rows and returns what a command does. It reads no
//! clock, randomness or local settings, and changes nothing itself. The leader and the followers run it
//! over the same log and get the same writes. Only the leader's answers and deliveries leave the node.

pub mod account;
pub mod activity;
pub mod backup;
pub(crate) mod block;
pub mod compaction;
pub(crate) mod conversations;
pub(crate) mod effects;
pub(crate) mod erasure;
pub(crate) mod group;
pub(crate) mod inbox;
pub mod keys;
pub(crate) mod marks;
pub(crate) mod media;
pub(crate) mod mls;
pub(crate) mod number;
pub(crate) mod outbox;
pub(crate) mod overlay;
pub(crate) mod queue;
pub mod redaction;
pub mod restore;
pub(crate) mod roster;
pub(crate) mod run;
pub(crate) mod service;
pub mod settings;
pub(crate) mod step;
pub mod topology;
pub mod walk;

mod attach;
mod changes;
mod credentials;
mod dedup;
mod departures;
mod mention;
mod operation;
mod profile;
mod push;
mod ranking;
mod user_data;
mod view;
mod webhooks;

#[cfg(test)]
mod tests;
