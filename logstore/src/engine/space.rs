//! Reuses WAL files, keeps the WAL within its budget, and handles a full disk.
//!
//! Files are reused strictly from oldest to newest. A file is free when a durable checkpoint contains its
//! control records and all its entries are compacted.
//!
//! Known limit: one stalled replica pins the oldest file, and all later ones, until its entries are
//! rewritten.

use super::log::{Log, LogError};
use crate::{
    manifest::{self, Checkpoint},
    plant::is_planted,
    replicas::ReplicaKey,
    wal::{
        self,
        pool::{PrepareFile, PreparedFile, RESERVE},
    },
};
use std::io;

/// Statistics of the WAL's disk usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogStats {
    /// Files in use, the one being written included.
    pub live_files: usize,
    /// Empty files, the reserve included.
    pub free_files: usize,
    /// Bytes of each.
    pub file_bytes: u64,
    /// Bytes of the files in use.
    pub live_bytes: u64,
    /// The limit on the size of all WAL files, including the empty ones.
    pub budget_bytes: u64,
    /// Commits that had to wait while a file was prepared.
    pub stalls: u64,
    /// The last durable frame.
    pub last_lsn: u64,
    /// The lsn of the next frame. After opening, it is two above the last frame that was found, synced or
    /// not.
    pub next_lsn: u64,
    /// The checkpoint's number.
    pub generation: u64,
}

impl LogStats {
    /// The percentage in use of the space for entries, which is the budget less the reserve.
    #[must_use]
    pub const fn percent_used(&self) -> u64 {
        let reserve = RESERVE as u64 * self.file_bytes;
        let bytes = self.budget_bytes.saturating_sub(reserve);
        if bytes == 0 {
            return 100;
        }
        self.live_bytes.saturating_mul(100) / bytes
    }
}

/// A replica whose entries keep a WAL file from being reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pin {
    /// The replica that keeps the file.
    pub key: ReplicaKey,
    /// The replica releases the file once it has flushed and compacted up to this position.
    pub position: u64,
}

/// Tells whether the WAL and the disk have space for entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Bytes free on the disk.
    pub free_bytes: u64,
    /// Whether entries are taken.
    pub accepting: bool,
}

impl Log {
    /// The WAL's current statistics.
    #[must_use]
    pub fn stats(&self) -> LogStats {
        LogStats {
            live_files: self.live.len(),
            free_files: self.pool.len(),
            file_bytes: self.options.file_bytes,
            live_bytes: self.live.len() as u64 * self.options.file_bytes,
            budget_bytes: self.options.budget_bytes,
            stalls: self.stalls,
            last_lsn: self.writer.last_lsn(),
            next_lsn: self.writer.numbers().next_lsn,
            generation: self.generation,
        }
    }

    /// The replicas that pin files more than `behind_bytes` behind the end of the WAL. Half the budget
    /// selects those that should flush now, and 0 selects all that pin a file other than the current one.
    #[must_use]
    pub fn pins(&self, behind_bytes: u64) -> Vec<Pin> {
        let keep = usize::try_from(behind_bytes / self.options.file_bytes).unwrap_or(usize::MAX);
        let old = self.live.len().saturating_sub(1).saturating_sub(keep);
        let mut pins: Vec<Pin> = Vec::new();
        for index in 0..old {
            for (key, position) in self.live.claims(index, &self.replicas) {
                match pins.iter_mut().find(|pin| pin.key == key) {
                    Some(pin) => pin.position = pin.position.max(position),
                    None => pins.push(Pin { key, position }),
                }
            }
        }
        pins
    }

    /// The replicas that pin the oldest file, unless it is the current one.
    #[must_use]
    pub fn pins_of_oldest(&self) -> Vec<Pin> {
        if self.live.len() <= 1 {
            return Vec::new();
        }
        let claims = self.live.claims(0, &self.replicas).into_iter();
        claims
            .map(|(key, position)| Pin { key, position })
            .collect()
    }

    /// The number of segments that a checkpoint lists, which decides how long it takes.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.replicas.all.values().map(|it| it.segments.len()).sum()
    }

    /// Recycles the oldest files that no replica needs, and returns their number. It writes a checkpoint if
    /// there are any.
    ///
    /// # Errors
    /// See [`LogError`]. On a full disk that has no room for the checkpoint, it is
    /// `Ok(0)`, and may be tried again.
    pub fn reclaim(&mut self) -> Result<usize, LogError> {
        self.check_poison()?;
        self.shrink_pool()?;
        let in_use = self.live.len().saturating_sub(1);
        let unneeded =
            (0..in_use).take_while(|index| self.live.claims(*index, &self.replicas).is_empty());
        let count = unneeded.count();
        if count == 0 {
            return Ok(0);
        }
        let first = &self.live.files()[count];
        assert!(
            first.first_lsn <= self.writer.numbers().next_lsn,
            "the log goes on where a checkpoint says that it begins"
        );
        let checkpoint = Checkpoint {
            generation: self.generation + 1,
            lsn: self.writer.last_lsn(),
            synced_lsn: self.writer.last_lsn(),
            first_lsn: first.first_lsn,
            first_file: first.number,
            epoch: self.writer.numbers().epoch,
            next_file: self.pool.next_file,
            log_id: self.writer.numbers().log_id,
            replicas: self.replicas.clone(),
        };
        let early = is_planted!(self.options.plant, RecycleBeforeManifest);
        if !early {
            match manifest::write(&*self.storage, &checkpoint, self.options.plant) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::StorageFull => return Ok(0),
                Err(error) => return Err(self.poison(error)),
            }
            self.generation += 1;
        }
        let files: Vec<_> = self.live.take(count).collect();
        for file in files {
            self.recycle(file.number)?;
        }
        self.shrink_pool()?;
        Ok(count)
    }

    /// Returns a file to the pool, or removes it during a purge or if an earlier run made it with another
    /// `file_bytes`: the pool holds files of one size only. A start repeats a lost removal.
    fn recycle(&mut self, number: u32) -> Result<(), LogError> {
        let path = wal::file_path(number);
        let bytes = self.storage.open(&path).and_then(|file| file.len());
        // A file that cannot be measured now is measured again before it is written.
        if number < self.purge_below || bytes.is_ok_and(|bytes| bytes != self.options.file_bytes) {
            let removed = self.storage.remove(&path);
            return removed.map_err(|error| self.poison(error));
        }
        self.pool.put(number);
        Ok(())
    }

    /// A job that prepares one more empty file, if one is wanted and within the
    /// budget. It may run on another thread; its result comes back to
    /// [`Log::prepared`].
    #[must_use]
    pub fn prepare_pool_file(&mut self) -> Option<PrepareFile> {
        if self.stopped || self.pool.is_preparing() || !self.wants_pool_file() {
            return None;
        }
        self.pool.prepare(&self.storage, &self.options)
    }

    /// Whether there are fewer empty files than there should be.
    pub(super) fn wants_pool_file(&self) -> bool {
        self.poisoned.is_none()
            && (self.pool.len() < self.options.pool_files + RESERVE
                || self.pool.has_below(self.purge_below))
            && self.allowed_files() > 0
    }

    /// Takes the result of a preparation job. A failure only leaves the pool one file short, and
    /// [`Log::check_space`] reports a full disk.
    pub fn prepared(&mut self, result: io::Result<PreparedFile>) {
        self.was_prepared(&result);
        self.pool.prepared(result.ok());
    }

    /// Compares the disk's free bytes with the two thresholds. Called every second
    /// or so, and after a [`LogError::DiskFull`].
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    pub fn check_space(&mut self) -> io::Result<Space> {
        let free_bytes = self.storage.free_bytes()?;
        self.free_bytes = free_bytes;
        if free_bytes < self.options.stop_free_bytes {
            self.stopped = true;
        } else if free_bytes >= self.options.resume_free_bytes {
            self.stopped = false;
        }
        Ok(Space {
            free_bytes,
            accepting: !self.stopped && self.poisoned.is_none(),
        })
    }

    /// Removes spare files. They are kept within the budget while the disk has space for another whole WAL,
    /// because files are freed in bursts and zeroing them again would double the WAL's writes.
    fn shrink_pool(&mut self) -> Result<(), LogError> {
        self.drop_old_pool_files()?;
        let options = &self.options;
        let plenty = options
            .resume_free_bytes
            .saturating_add(options.budget_bytes);
        let files =
            usize::try_from(options.budget_bytes / options.file_bytes).unwrap_or(usize::MAX);
        let kept = if self.free_bytes >= plenty {
            files.saturating_sub(self.live.len() + usize::from(self.pool.is_preparing()))
        } else {
            0
        };
        let wanted = kept.max(options.pool_files + RESERVE);
        if self.pool.len() <= wanted {
            return Ok(());
        }
        while self.pool.len() > wanted {
            let Some(number) = self.pool.give_up() else {
                break;
            };
            self.storage
                .remove(&wal::file_path(number))
                .map_err(|error| self.poison(error))?;
        }
        self.storage
            .sync_dir(wal::DIRECTORY)
            .map_err(|error| self.poison(error))
    }

    /// During a purge, deletes an old empty file once its successor is ready, or first if the budget has no room for
    /// that.
    pub(super) fn drop_old_pool_files(&mut self) -> Result<(), LogError> {
        let blocks_successor = |log: &Self| {
            log.allowed_files() == 0 && !log.pool.is_preparing() && log.pool.len() > RESERVE
        };
        while (self.spare_files() > 0 || blocks_successor(self))
            && let Some(number) = self.pool.take_below(self.purge_below)
        {
            let removed = self.storage.remove(&wal::file_path(number));
            removed.map_err(|error| self.poison(error))?;
        }
        Ok(())
    }

    pub(super) fn poison(&mut self, error: io::Error) -> LogError {
        self.poisoned = Some(error.to_string());
        LogError::Io(error)
    }
}
