//! The row that says which keys a shard has kept at its last split, and which runs still hold the others.

use prost::Message;

use super::keys::{self, Values};
use super::{division, family};
use crate::replication::store::{Key, KeyFilter, Unreadable};

/// The sub-key of the row in the settings family.
const TRIMMING: u8 = 0x13;

/// The inbox keys of a shard.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct OwnKeys {
    #[prost(fixed64, tag = "1")]
    pub(crate) first: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) last: u64,
}

impl OwnKeys {
    /// The rows that belong to these keys.
    #[must_use]
    pub fn filter(self) -> KeyFilter {
        KeyFilter::new(self.first..=self.last, division::keeps_shard_row)
    }
}

/// A shard's last split. All fields are empty if it has had none.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Trimming {
    /// The epoch that the split began.
    #[prost(uint32, tag = "1")]
    pub epoch: u32,
    /// The keys that the shard has kept.
    #[prost(message, optional, tag = "2")]
    pub keys: Option<OwnKeys>,
    /// The log index of the Split. The runs below it hold the other keys too.
    #[prost(uint64, tag = "3")]
    pub split_at: u64,
    /// Merges that drop the other keys are planned for the runs up to this log index.
    #[prost(uint64, tag = "4")]
    pub planned_through: u64,
    /// Some queues may still have events of the other keys.
    #[prost(bool, tag = "5")]
    pub has_undivided_queues: bool,
}

impl Trimming {
    /// Whether the run with this log index holds other keys, even after the planned merges.
    pub(crate) const fn needs(&self, position: u64) -> bool {
        self.planned_through < position && position < self.split_at
    }
}

pub(crate) fn key() -> Key {
    Key::new(keys::SHARD.0, family::SETTINGS, &[TRIMMING])
}

/// The row as of the last applied entry.
pub fn load(rows: &impl Values) -> Result<Trimming, Unreadable> {
    Ok(rows.load(&key())?.unwrap_or_default())
}
