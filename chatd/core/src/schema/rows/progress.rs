//! The row that says how far a shard's log has planned merges and expired messages.

use prost::Message;

use super::family;
use super::keys::{self, Values};
use crate::replication::store::{Key, Unreadable};

/// The sub-key of the row in the settings family.
const PROGRESS: u8 = 0x10;

/// How far a shard's log has planned merges and expired messages.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Progress {
    /// The number of the last Merge or Expire.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The highest log index that any Merge or Expire has named.
    #[prost(uint64, tag = "2")]
    pub planned_through: u64,
    /// The retention low-water mark: the events of runs up to this log index are hidden.
    #[prost(uint64, tag = "3")]
    pub expired_through: u64,
    /// Merges that drop the hidden rows are planned for the runs up to this log index.
    #[prost(uint64, tag = "4")]
    pub purged_through: u64,
    /// Client ids that are dated before this time get TOO_OLD.
    #[prost(uint64, tag = "5")]
    pub ids_before_ms: u64,
    /// The log index of the last Expire.
    #[prost(uint64, tag = "6")]
    pub expired_at: u64,
    /// How many users are being erased. Every SEND reads this row, and with 0 it needs no other.
    #[prost(uint32, tag = "60")]
    pub closed_users: u32,
}

pub(crate) fn progress_key() -> Key {
    Key::new(keys::SHARD.0, family::SETTINGS, &[PROGRESS])
}

/// The progress as of the last applied entry.
pub fn progress(rows: &impl Values) -> Result<Progress, Unreadable> {
    Ok(rows.load(&progress_key())?.unwrap_or_default())
}
