//! Remembers the files that could not be removed, so that their removal can be repeated.
//!
//! Segment names recur, for example when a snapshot arrives. A name is therefore forgotten before it is given to
//! another file, and no retry can remove a file that is in use. There is at most one entry for each name that the
//! process has tried to remove.

use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use super::{File, Map, Storage};

/// A data directory that records its failed removals.
pub(crate) struct Removals {
    inner: Arc<dyn Storage>,
    failed: Mutex<BTreeSet<String>>,
}

impl Removals {
    pub(crate) fn new(inner: Arc<dyn Storage>) -> Self {
        let failed = Mutex::default();
        Self { inner, failed }
    }

    /// Repeats every failed removal, and returns an error of those that fail again.
    pub(crate) fn retry(&self) -> io::Result<()> {
        let mut result = Ok(());
        self.failed().retain(|path| match self.inner.remove(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                result = Err(io::Error::new(error.kind(), format!("{path}: {error}")));
                true
            }
            _ => false,
        });
        result
    }

    fn failed(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.failed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a call that gives a file this name. If it fails, the name may still be that of the old file.
    fn reuse<T>(&self, path: &str, call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let had_failed = self.failed().remove(path);
        let result = call();
        if had_failed && result.is_err() {
            self.failed().insert(path.to_owned());
        }
        result
    }
}

impl Storage for Removals {
    fn open(&self, path: &str) -> io::Result<Arc<dyn File>> {
        self.inner.open(path)
    }

    fn create(&self, path: &str) -> io::Result<Arc<dyn File>> {
        self.reuse(path, || self.inner.create(path))
    }

    fn map(&self, path: &str) -> io::Result<Arc<dyn Map>> {
        self.inner.map(path)
    }

    fn read(&self, path: &str) -> io::Result<Arc<dyn Map>> {
        self.inner.read(path)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.reuse(to, || self.inner.rename(from, to))
    }

    fn link(&self, from: &str, to: &str) -> io::Result<()> {
        self.reuse(to, || self.inner.link(from, to))
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.inner.remove(path).inspect_err(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                self.failed().insert(path.to_owned());
            }
        })
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.inner.list(dir)
    }

    fn create_dir(&self, dir: &str) -> io::Result<()> {
        self.inner.create_dir(dir)
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.inner.sync_dir(dir)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.inner.free_bytes()
    }
}

#[cfg(all(test, feature = "simulated"))]
mod tests {
    use super::*;
    use crate::storage::simulated::{Fault, SimulatedDisk};

    #[test]
    fn a_retry_spares_a_new_file_with_the_same_name() {
        let disk = SimulatedDisk::new();
        let storage = Removals::new(Arc::new(disk.clone()));
        for path in ["old", "reused"] {
            storage.create(path).unwrap();
            disk.plan(disk.effects() + 1, Fault::Io);
            storage.remove(path).unwrap_err();
        }
        assert!(storage.create("old").is_err());
        storage.create("new").unwrap();
        storage.rename("new", "reused").unwrap();
        storage.retry().unwrap();
        assert_eq!(disk.files(), ["reused"]);
    }
}
