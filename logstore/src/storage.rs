//! The engine's interface to the file system. All I/O goes through [`Storage`] and [`File`], so tests can
//! substitute a disk that fails.
//!
//! Paths are relative to the data directory and use `/` as the separator. The guarantees are those of
//! POSIX: data is durable after [`File::sync`], and a name after [`Storage::sync_dir`] of its directory.

use std::{io, sync::Arc};

mod descriptors;
pub mod disk;
pub mod observed;
mod removals;
mod seal;
#[cfg(feature = "simulated")]
pub mod simulated;

pub(crate) use removals::Removals;
pub(crate) use seal::{Sealed, Use};

/// A data directory on a real or simulated disk.
pub trait Storage: Send + Sync {
    /// Opens an existing file for reading and writing; `NotFound` if there is none, and
    /// `ExecutableFileBusy` while it is mapped.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn open(&self, path: &str) -> io::Result<Arc<dyn File>>;

    /// Creates a file that does not exist yet; `AlreadyExists` if it does.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn create(&self, path: &str) -> io::Result<Arc<dyn File>>;

    /// Maps a file that will never be written, truncated or recycled again. This fails with
    /// `ExecutableFileBusy` while the file is open for writing, and so does opening a mapped file for
    /// writing.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn map(&self, path: &str) -> io::Result<Arc<dyn Map>>;

    /// Opens a read-only view that uses system calls, so an unreadable sector is an error and does not
    /// terminate the process.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn read(&self, path: &str) -> io::Result<Arc<dyn Map>>;

    /// Renames a file, replacing one of that name.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Gives a file a second name, which is a hard link; `AlreadyExists` if that name is taken.
    ///
    /// # Errors
    /// `Unsupported` where that cannot be done: copy the file. Otherwise the disk's I/O error.
    fn link(&self, _from: &str, _to: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Removes a file's name.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn remove(&self, path: &str) -> io::Result<()>;

    /// The names in a directory, sorted; `""` is the data directory itself.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn list(&self, dir: &str) -> io::Result<Vec<String>>;

    /// Creates a directory with its parents; no error if it exists.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn create_dir(&self, dir: &str) -> io::Result<()>;

    /// Makes creations, links, renames and removals in `dir` durable.
    ///
    /// # Errors
    /// Returns the disk's I/O error; the engine stops then.
    fn sync_dir(&self, dir: &str) -> io::Result<()>;

    /// Bytes that can still be allocated.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn free_bytes(&self) -> io::Result<u64>;
}

/// The names in a directory that may not be there yet.
pub(crate) fn names(storage: &dyn Storage, dir: &str) -> io::Result<Vec<String>> {
    match storage.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names,
    }
}

/// Creates a file, replacing any that a crash or a full disk has left behind.
pub(crate) fn create_replacing(
    storage: &dyn Storage,
    unfinished: &str,
) -> io::Result<Arc<dyn File>> {
    match storage.create(unfinished) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            storage.remove(unfinished)?;
            storage.create(unfinished)
        }
        created => created,
    }
}

/// An open file. Calls may come from several threads.
pub trait File: Send + Sync {
    /// Writes all of `bytes` at `offset`, extending the file if need be.
    ///
    /// # Errors
    /// A short write is `WriteZero`; nothing is known then of what was written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Reads at most `buffer.len()` bytes at `offset`; fewer only at the end.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Calls `fdatasync`, which makes all earlier writes durable. After an error, the state of every write
    /// since the last success is unknown, so a failed sync must never be retried.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn sync(&self) -> io::Result<()>;

    /// Takes room on the disk for so many bytes from the beginning on, without writing them.
    ///
    /// # Errors
    /// `Unsupported` where that cannot be done: write them. Else what the disk says.
    fn allocate(&self, _bytes: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Length in bytes.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn len(&self) -> io::Result<u64>;

    /// Whether there are no bytes.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// A read-only view of a sealed file. Reads copy: no reference into the map
/// leaves a call.
pub trait Map: Send + Sync {
    /// Copies `buffer.len()` bytes from `offset`; false if they are not all there.
    fn copy(&self, buffer: &mut [u8], offset: u64) -> bool;

    /// Length in bytes.
    fn len(&self) -> u64;

    /// Whether these bytes are in memory, so that copying them does not wait for the disk. This is only a
    /// hint, because a page may be evicted at any time. An implementation may start to read the missing pages.
    /// The default implementation returns true.
    fn is_resident(&self, _offset: u64, _len: u64) -> bool {
        true
    }

    /// Whether there are no bytes.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether it keeps a file open.
    fn has_descriptor(&self) -> bool {
        true
    }
}
