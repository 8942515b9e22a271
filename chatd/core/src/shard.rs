//! What features work with at a shard, and the mechanisms that they share: the changes of a command, deduplication,
//! message ids, outboxes, conversations, and the replicated state of compaction, backups and splits.
//!
//! Applying a command reads no clock, randomness or local settings, so all replicas get the same writes.

pub mod audit;
pub mod backup;
pub(crate) mod changes;
pub mod compaction;
pub mod conversation;
pub(crate) mod dedup;
pub(crate) mod effects;
pub(crate) mod erased_names;
pub(crate) mod fact;
pub(crate) mod imported;
pub mod leader;
pub(crate) mod listing;
pub(crate) mod message_id;
pub(crate) mod outbox;
mod places;
pub(crate) mod profile;
pub(crate) mod purge;
pub mod redaction;
pub mod restore;
pub mod settings;
pub(crate) mod split;
pub mod topology;

#[cfg(test)]
mod tests;
