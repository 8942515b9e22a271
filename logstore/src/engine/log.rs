//! The state of a node's WAL, which the other modules of the engine operate on, and its errors.

use std::{collections::BTreeMap, io, sync::Arc};

use crate::{
    recovery::live::Live,
    replicas::{Damage, ReplicaKey, Replicas},
    startup::Options,
    storage::Storage,
    wal::{
        frame::{RecordHeader, kind},
        pool::{Pool, PrepareFile},
        writer::Writer,
    },
};

/// The state of the ballast files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Ballast {
    /// The files have not been listed since start-up, so there may also be too many.
    #[default]
    Unknown,
    /// A file may be missing.
    Missing,
    /// A job is creating a file.
    Filling,
    /// All files exist.
    Whole,
}

/// The write-ahead log of a node. One thread owns it.
pub struct Log {
    pub(super) storage: Arc<dyn Storage>,
    pub(super) options: Options,
    pub(super) writer: Writer,
    pub(super) pool: Pool,
    /// Files in use.
    pub(super) live: Live,
    pub(super) replicas: Replicas,
    /// The position of the latest snapshot that each replica has installed since the start.
    pub(super) installed: BTreeMap<ReplicaKey, u64>,
    pub(super) generation: u64,
    pub(super) poisoned: Option<String>,
    /// Whether free space fell below the stop threshold and has not yet reached the resume threshold.
    pub(super) stopped: bool,
    /// The free disk space at the last check, less the files prepared since.
    pub(super) free_bytes: u64,
    /// Whether the last attempt to prepare a file failed.
    pub(super) cannot_prepare: bool,
    /// Files that had to be prepared while a commit waited.
    pub(super) stalls: u64,
    pub(super) ballast: Ballast,
    /// A purge deletes the files with lower numbers. It is 0 while none runs.
    pub(super) purge_below: u32,
}

/// Why a batch was not made durable.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The disk failed. The batch may or may not be durable, and the WAL accepts no other. The node must
    /// stop.
    #[error(
        "the WAL's disk failed ({0}): no further write can be made durable; \
             the node must stop and recover"
    )]
    Io(io::Error),
    /// An earlier write or sync failed.
    #[error("the WAL's disk failed earlier ({reason}): the node must stop and recover")]
    Poisoned {
        /// What happened then.
        reason: String,
    },
    /// The disk is full. Nothing was written; control records may still be.
    #[error("the disk is full ({free_bytes} bytes free): entries are refused until space is freed")]
    DiskFull {
        /// Bytes free.
        free_bytes: u64,
    },
    /// The log has reached its budget. Nothing was written: flush the shards of
    /// [`Log::pins`], compact, and [`Log::reclaim`].
    #[error("the WAL has reached its budget of {budget_bytes} bytes: shards must be flushed first")]
    Full {
        /// What all WAL files together may take.
        budget_bytes: u64,
    },
    /// An entry is too large for any frame. Nothing was written.
    #[error("an entry has {bytes} bytes, but at most {most} fit a WAL frame")]
    TooLarge {
        /// The length of the entry that was refused.
        bytes: usize,
        /// The size of the largest entry that fits a frame, as [`Log::max_entry_bytes`] returns it.
        most: usize,
    },
    /// The batch contradicts what the log says. Nothing was written.
    #[error("shard {}, replica {}: {what}", key.shard, key.replica)]
    Refused {
        /// The replica that the batch names.
        key: ReplicaKey,
        /// What contradicts the log.
        what: &'static str,
    },
}

/// The record that marks a replica as corrupt.
pub(super) fn damage_record(key: ReplicaKey, damage: &Damage) -> (RecordHeader, Vec<u8>) {
    let mut body = Vec::new();
    damage.encode(&mut body);
    let header = RecordHeader {
        shard: key.shard,
        replica: key.replica,
        kind: kind::DAMAGED,
        position: damage.kept_to,
        needs: kind::since(kind::DAMAGED),
        ..RecordHeader::default()
    };
    (header, body)
}

impl Pool {
    /// A job for the file with a number.
    pub(super) fn job(
        &self,
        storage: &Arc<dyn Storage>,
        number: u32,
        options: &Options,
    ) -> PrepareFile {
        PrepareFile {
            storage: Arc::clone(storage),
            number,
            bytes: options.file_bytes,
            plant: options.plant,
        }
    }

    /// A job for the next file, one at a time.
    pub(super) fn prepare(
        &mut self,
        storage: &Arc<dyn Storage>,
        options: &Options,
    ) -> Option<PrepareFile> {
        let number = self.start_preparing()?;
        Some(self.job(storage, number, options))
    }
}
