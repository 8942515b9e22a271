//! Deletes the files of a retired replica that no open shard accounts for, as after corruption.
//!
//! An open shard's files are deleted through [`Shard::retire`](crate::shard::Shard::retire) instead, so
//! that they outlive their readers.

use std::{io, sync::Arc};

use crate::{
    flush,
    replicas::ReplicaKey,
    segment::{SEGMENT_DIR, SegmentFiles},
    storage::{self, Storage},
};

/// The files that a retired replica may have left. Any thread can delete them.
pub struct Remains {
    storage: Arc<dyn Storage>,
    key: ReplicaKey,
}

impl SegmentFiles {
    /// The files of a replica. Call this only after the WAL has committed its retirement.
    #[must_use]
    pub fn remains(&self, key: ReplicaKey) -> Remains {
        let storage = Arc::clone(&self.storage);
        Remains { storage, key }
    }
}

impl Remains {
    /// Deletes the segments. An unfinished file is left to the job that writes it, or to the next start.
    ///
    /// # Errors
    /// If the files cannot be listed or deleted. [`SegmentFiles::retry_removals`] repeats a failed deletion.
    pub fn delete(self) -> io::Result<()> {
        let (prefix, mut result) = (flush::prefix(self.key), Ok(()));
        for name in storage::names(&*self.storage, SEGMENT_DIR)? {
            let path = format!("{SEGMENT_DIR}/{name}");
            if path.starts_with(&prefix)
                && !path.ends_with(flush::UNFINISHED)
                && let Err(error) = self.storage.remove(&path)
                && error.kind() != io::ErrorKind::NotFound
            {
                result = Err(error);
            }
        }
        result
    }
}
