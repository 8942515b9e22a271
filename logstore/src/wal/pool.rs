//! The pool of preallocated, durable WAL files that are ready for writing.
//!
//! The last `RESERVE` files are for control records only. On a full disk the node can therefore still vote,
//! flush and retire replicas, which frees space. A [`PrepareFile`] creates each file under a temporary
//! name, on a thread of the caller.
//!
//! Known limit: a recycled file keeps its old bytes until they are overwritten. The salted checksums keep
//! recovery from using them, and `engine::purge` replaces all files on request.

use crate::{
    plant::{Planted, is_planted},
    storage::{File, Storage},
    wal,
};
use std::{collections::VecDeque, io, sync::Arc};

/// Files that only control records may take.
pub(crate) const RESERVE: usize = 2;

/// The bytes that are written and synced at once while a file is filled. A WAL sync never queues behind
/// more than this.
const PIECE: usize = 1 << 20;

/// The numbers of the WAL files that are ready for writing.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    free: VecDeque<u32>,
    /// Numbers below this have been given out.
    pub(crate) next_file: u32,
    preparing: bool,
}

impl Pool {
    pub(crate) fn new(free: impl IntoIterator<Item = u32>, next_file: u32) -> Self {
        Self {
            free: free.into_iter().collect(),
            next_file,
            preparing: false,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.free.len()
    }

    pub(crate) fn take(&mut self, control: bool) -> Option<u32> {
        if !control && self.free.len() <= RESERVE {
            return None;
        }
        self.free.pop_front()
    }

    pub(crate) fn put(&mut self, number: u32) {
        self.free.push_back(number);
    }

    /// The last one again, to be removed.
    pub(crate) fn give_up(&mut self) -> Option<u32> {
        self.free.pop_back()
    }

    pub(crate) fn has_below(&self, number: u32) -> bool {
        self.free.iter().any(|it| *it < number)
    }

    /// Takes a file with a lower number, to be removed.
    pub(crate) fn take_below(&mut self, number: u32) -> Option<u32> {
        let at = self.free.iter().position(|it| *it < number)?;
        self.free.remove(at)
    }

    pub(crate) fn is_preparing(&self) -> bool {
        self.preparing
    }

    /// The number for one more file, unless one is being made already.
    pub(crate) fn start_preparing(&mut self) -> Option<u32> {
        if self.preparing {
            return None;
        }
        self.preparing = true;
        self.next_file += 1;
        Some(self.next_file - 1)
    }

    /// Takes what a job made; a failed one only frees its place.
    pub(crate) fn prepared(&mut self, file: Option<PreparedFile>) {
        self.preparing = false;
        if let Some(file) = file {
            self.free.push_back(file.number);
        }
    }
}

/// A job that creates one zeroed WAL file. It may run on any thread, and its result goes to
/// [`Log::prepared`](crate::engine::Log::prepared).
pub struct PrepareFile {
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) number: u32,
    pub(crate) bytes: u64,
    pub(crate) plant: Planted,
}

/// A zeroed WAL file that can join the pool.
#[derive(Debug)]
pub struct PreparedFile {
    pub(crate) number: u32,
}

impl PrepareFile {
    /// Zeroes the file, syncs it, gives it its name and makes the name durable.
    ///
    /// # Errors
    /// Returns the disk's I/O error; nothing is left behind if it can be helped, and the log
    /// is as it was: a file that was never ready holds nothing.
    pub fn run(self) -> io::Result<PreparedFile> {
        let temporary = format!("{}/{:08}.new", wal::DIRECTORY, self.number);
        let path = wal::file_path(self.number);
        if let Err(error) = self.make(&temporary, &path) {
            // Already failing: the next start removes what this cannot.
            drop(self.storage.remove(&temporary));
            drop(self.storage.remove(&path));
            return Err(error);
        }
        Ok(PreparedFile {
            number: self.number,
        })
    }

    fn make(&self, temporary: &str, path: &str) -> io::Result<()> {
        fill(&*self.storage.create(temporary)?, 0, self.bytes)?;
        self.storage.rename(temporary, path)?;
        if is_planted!(self.plant, SkipDirSync) {
            return Ok(());
        }
        self.storage.sync_dir(wal::DIRECTORY)
    }
}

/// Fills an empty file with one byte, and syncs it.
pub(crate) fn fill(file: &dyn File, with: u8, bytes: u64) -> io::Result<()> {
    let piece = |left: u64| usize::try_from(left).unwrap_or(PIECE).min(PIECE);
    let filling = vec![with; piece(bytes)];
    let mut offset = 0;
    while offset < bytes {
        let next = &filling[..piece(bytes - offset)];
        file.write_at(next, offset)?;
        file.sync()?;
        offset += next.len() as u64;
    }
    Ok(())
}
