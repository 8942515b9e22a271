//! Replaces all WAL files, because a reused file keeps its old bytes until they are overwritten.
//!
//! File numbers only rise, so one number separates the old files from the new ones. The empty files
//! are replaced first. The WAL then leaves its current file, and each old file is deleted once no
//! replica needs it. A restart abandons the purge.

use super::{
    log::{Log, LogError},
    space::Pin,
};
use crate::wal::{self, pool::RESERVE};

impl Log {
    /// Starts to replace every file that exists now. [`Log::continue_purge`] does the work.
    pub fn begin_purge(&mut self) {
        self.purge_below = self.pool.next_file;
    }

    /// Takes the next step of a purge, and returns true if no old file is left. Otherwise the caller
    /// flushes [`Log::pins_of_purge`], and goes on reclaiming and preparing files.
    ///
    /// # Errors
    /// See [`LogError`].
    pub fn continue_purge(&mut self) -> Result<bool, LogError> {
        self.check_poison()?;
        self.drop_old_pool_files()?;
        if self.pool.has_below(self.purge_below) {
            return Ok(false);
        }
        let is_old = |number| number < self.purge_below;
        // Leaving a file early wastes its rest, so the older ones go first and the WAL does not fill up.
        let has_room = self.live.len() == 1 && self.pool.len() > RESERVE;
        if self.writer.file().is_some_and(is_old) && has_room {
            self.writer.end_file();
            self.write_planned(&[], false)?;
            return Ok(false);
        }
        if self.live.files().iter().any(|file| is_old(file.number)) {
            return Ok(false);
        }
        let synced = self.storage.sync_dir(wal::DIRECTORY);
        synced.map_err(|error| self.poison(error))?;
        self.purge_below = 0;
        Ok(true)
    }

    /// The replicas that keep a purge from deleting a file.
    #[must_use]
    pub fn pins_of_purge(&self) -> Vec<Pin> {
        let mut files = self.live.files().iter();
        let Some(newest) = files.rposition(|file| file.number < self.purge_below) else {
            return Vec::new();
        };
        let kept = self.live.len().saturating_sub(newest + 2);
        self.pins(kept as u64 * self.options.file_bytes)
    }
}
