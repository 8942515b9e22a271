//! The files of the client's directory, which only its owner can read.
//!
//! ```text
//! chat.db      the database, whose rollback journal keeps no deleted text and holds no lock between transactions
//! lock         locked while a client is connected, and not empty once the database exists
//! uploads/     the copies of files that wait for their upload
//! cache/       downloaded and sent files, and the starts of unfinished downloads
//! signed-out   the devices that the server has yet to revoke
//! ```

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::{
    fs::{FlockOperation, flock},
    io::Errno,
};

use crate::error::{ChatError, Result};

/// A client that was just dropped holds its lock until it has disconnected.
const LOCK_ATTEMPTS: u32 = 100;
const LOCK_PAUSE: Duration = Duration::from_millis(20);
/// The end of the name of an unfinished download. No file of the cache has that many letters after its dot.
pub(super) const PARTIAL: &str = ".unfinished";

#[derive(Clone)]
pub(crate) struct Directory(pub(crate) PathBuf);

/// The id under which the thumbnail of a queued file is copied and uploaded.
pub(crate) const fn thumbnail_id(file_id: u64) -> u64 {
    !file_id
}

pub(super) fn open_private(path: &Path) -> io::Result<File> {
    File::options()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(path)
}

pub(crate) fn or_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| {
        if error.kind() == io::ErrorKind::NotFound {
            Ok(())
        } else {
            Err(error)
        }
    })
}

impl Directory {
    pub(crate) fn at(path: &str) -> Result<Self> {
        if path.is_empty() {
            return Err(ChatError::invalid("the directory must not be empty"));
        }
        Ok(Self(std::path::absolute(path)?))
    }

    pub(crate) fn database(&self) -> PathBuf {
        self.0.join("chat.db")
    }

    pub(super) fn uploads(&self) -> PathBuf {
        self.0.join("uploads")
    }

    pub(crate) fn upload(&self, id: u64, is_encrypted: bool) -> PathBuf {
        self.uploads().join(format!(
            "{id}.{}",
            if is_encrypted { "encrypted" } else { "plain" }
        ))
    }

    /// Writes the copy of a file durably, and returns the result of `write`.
    pub(crate) fn write_upload<T>(
        &self,
        id: u64,
        is_encrypted: bool,
        write: impl FnOnce(&mut File) -> io::Result<T>,
    ) -> Result<T> {
        let path = self.upload(id, is_encrypted);
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(true);
        let written = options.open(&path).and_then(|mut file| {
            let result = write(&mut file)?;
            file.sync_all()?;
            File::open(self.uploads())?.sync_all().map(|()| result)
        });
        Ok(written.inspect_err(|_| drop(fs::remove_file(&path)))?)
    }

    /// Removes the copies of a file and of its thumbnail. One that stays is removed when the directory is next opened.
    pub(crate) fn remove_upload(&self, id: u64) {
        for id in [id, thumbnail_id(id)] {
            for is_encrypted in [false, true] {
                drop(fs::remove_file(self.upload(id, is_encrypted)));
            }
        }
    }

    pub(super) fn cache(&self) -> PathBuf {
        self.0.join("cache")
    }

    pub(crate) fn cached(&self, name: &str) -> PathBuf {
        self.cache().join(name)
    }

    pub(crate) fn partial(&self, name: &str) -> PathBuf {
        self.cached(&format!("{name}{PARTIAL}"))
    }

    pub(super) fn remove_cached(&self, name: &str) {
        drop(fs::remove_file(self.cached(name)));
        drop(fs::remove_file(self.partial(name)));
    }

    /// Creates the directory if necessary. It is locked until the file is dropped.
    pub(crate) async fn lock(&self) -> Result<File> {
        let created = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.0);
        let file = created.and_then(|()| open_private(&self.0.join("lock")));
        let file = file.map_err(|error| {
            io::Error::new(error.kind(), format!("{}: {error}", self.0.display()))
        })?;
        for _ in 0..LOCK_ATTEMPTS {
            // `File::try_lock` always fails on Android.
            match flock(&file, FlockOperation::NonBlockingLockExclusive) {
                Err(Errno::WOULDBLOCK) => tokio::time::sleep(LOCK_PAUSE).await,
                locked => return Ok(locked.map(|()| file).map_err(io::Error::from)?),
            }
        }
        Err(ChatError::InUse {
            reason: format!(
                "another client has {} open: close or suspend it first",
                self.0.display()
            ),
        })
    }

    pub(super) fn create_folders(&self) -> io::Result<()> {
        let create = |path| DirBuilder::new().recursive(true).mode(0o700).create(path);
        create(self.uploads()).and_then(|()| create(self.cache()))
    }

    /// Removes the messages, keys and files, while the caller holds `lock`. Other files in the directory are the
    /// application's.
    pub(crate) fn erase(&self, lock: &File) -> Result<()> {
        lock.set_len(0)?;
        let files = [self.database(), self.0.join("chat.db-journal")].map(fs::remove_file);
        let folders = [self.uploads(), self.cache()].map(fs::remove_dir_all);
        files.into_iter().chain(folders).try_for_each(or_missing)?;
        Ok(File::open(&self.0)?.sync_all()?)
    }
}
