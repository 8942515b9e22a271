//! A private directory: only this process's user can access it, and no path in it leads outside.
//!
//! The directory itself may be a symbolic link. No link below it is followed, so somebody who had
//! write access cannot redirect the node's writes.
//!
//! Permissions that are too wide, as `fsGroup` volumes and older versions leave them, are restricted
//! if this user is the owner. A file or directory with another owner is refused. The root of a volume
//! often has another owner, in which case a subdirectory works.

use std::{
    fs::{DirBuilder, File},
    io::{self, Read as _, Write as _},
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::fs::DirBuilderExt as _,
    },
    path::{Path, PathBuf},
};

use rustix::fs::{self, AtFlags, FileType, Mode, OFlags};

use super::file_descriptors;

/// The permissions of a directory.
const FOLDER_MODE: Mode = Mode::RWXU;
/// The permissions of a file.
const FILE_MODE: Mode = Mode::RUSR.union(Mode::WUSR);
/// The permission bits for the group and for others, none of which may be set.
const OTHERS: Mode = Mode::RWXG.union(Mode::RWXO);

/// Why a directory or a file in it cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PrivateDirError {
    /// Another user owns the file or directory.
    #[error(
        "{path} belongs to user {owner}, and this process is user {user}: change its owner, or, if \
         it is the root of a volume, use a directory inside it ({path}/chatd), which chatd will \
         create"
    )]
    Foreign {
        /// The path with the wrong owner.
        path: String,
        /// The uid that owns it.
        owner: u32,
        /// The uid of this process.
        user: u32,
    },
    /// The path is a symbolic link or has the wrong file type.
    #[error(
        "{path} is a symbolic link or a special file, and the data directory may hold only regular \
         files: replace it with the file itself"
    )]
    Link {
        /// The path of the link or special file.
        path: String,
    },
    /// A system call failed.
    #[error("{path}: {error}")]
    Io {
        /// The path of the file or directory.
        path: String,
        /// The error of the system call.
        error: io::Error,
    },
}

impl PrivateDirError {
    /// The kind of the I/O error. A wrong owner or file type counts as a denied permission.
    #[must_use]
    pub fn kind(&self) -> io::ErrorKind {
        match self {
            Self::Io { error, .. } => error.kind(),
            Self::Foreign { .. } | Self::Link { .. } => io::ErrorKind::PermissionDenied,
        }
    }
}

/// An open directory whose owner and permissions have been checked.
#[derive(Debug)]
pub struct PrivateDir {
    descriptor: OwnedFd,
    path: PathBuf,
}

impl PrivateDir {
    /// Opens the directory, and creates it and its parents if they are missing.
    pub fn open(path: &Path) -> Result<Self, PrivateDirError> {
        let failed = |error| io_error(path, error);
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)
            .map_err(failed)?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let opened = file_descriptors::retry(|| Ok(fs::open(path, flags, Mode::empty())?));
        Self::own(opened.map_err(failed)?, path.into())
    }

    /// Opens a subdirectory, and creates it if it is missing.
    pub fn folder(&self, name: &str) -> Result<Self, PrivateDirError> {
        let path = self.path.join(name);
        match fs::mkdirat(&self.descriptor, name, FOLDER_MODE) {
            Ok(()) | Err(rustix::io::Errno::EXIST) => {}
            Err(error) => return Err(io_error(&path, error.into())),
        }
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Self::own(self.open_at(name, flags)?, path)
    }

    fn own(descriptor: OwnedFd, path: PathBuf) -> Result<Self, PrivateDirError> {
        take(&descriptor, FileType::Directory, FOLDER_MODE, &path)?;
        Ok(Self { descriptor, path })
    }

    /// The path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Opens a file in the directory for reading and writing, and creates it if it is missing.
    pub fn open_or_create(&self, name: &str) -> Result<File, PrivateDirError> {
        self.file(name, OFlags::RDWR | OFlags::CREATE)
    }

    /// Reads a file of at most `at_most` bytes. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// [`PrivateDirError`]; `FileTooLarge` for more bytes.
    pub fn read(&self, name: &str, at_most: u64) -> Result<Option<Vec<u8>>, PrivateDirError> {
        let file = match self.file(name, OFlags::RDONLY) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let mut bytes = Vec::new();
        let failed = |error| io_error(&self.path.join(name), error);
        file.take(at_most + 1)
            .read_to_end(&mut bytes)
            .map_err(failed)?;
        if bytes.len() as u64 > at_most {
            return Err(failed(io::ErrorKind::FileTooLarge.into()));
        }
        Ok(Some(bytes))
    }

    /// Replaces a file atomically and durably. A crash leaves either the old or the new content.
    pub fn replace(&self, name: &str, bytes: &[u8]) -> Result<(), PrivateDirError> {
        let new = format!("{name}.new");
        // Removes what a crash left behind. A symbolic link is removed, not followed.
        match fs::unlinkat(&self.descriptor, &*new, AtFlags::empty()) {
            Ok(()) | Err(rustix::io::Errno::NOENT) => {}
            Err(error) => return Err(io_error(&self.path.join(new), error.into())),
        }
        let mut file = self.file(&new, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?;
        let written = file.write_all(bytes).and_then(|()| file.sync_all());
        written
            .and_then(|()| {
                fs::renameat(&self.descriptor, &*new, &self.descriptor, name)?;
                Ok(fs::fsync(&self.descriptor)?)
            })
            .map_err(|error| io_error(&self.path.join(name), error))
    }

    fn file(&self, name: &str, flags: OFlags) -> Result<File, PrivateDirError> {
        // `NONBLOCK` keeps the open from blocking on a named pipe.
        let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::NONBLOCK;
        let descriptor = self.open_at(name, flags)?;
        let path = self.path.join(name);
        take(&descriptor, FileType::RegularFile, FILE_MODE, &path)?;
        Ok(descriptor.into())
    }

    fn open_at(&self, name: &str, flags: OFlags) -> Result<OwnedFd, PrivateDirError> {
        let opened =
            file_descriptors::retry(|| Ok(fs::openat(&self.descriptor, name, flags, FILE_MODE)?));
        opened.map_err(|error| {
            let path = self.path.join(name);
            match rustix::io::Errno::from_io_error(&error) {
                Some(rustix::io::Errno::LOOP) => PrivateDirError::Link {
                    path: path.display().to_string(),
                },
                _ => io_error(&path, error),
            }
        })
    }
}

/// Checks the type and owner of an open file, and restricts its permissions if they are too wide.
fn take(opened: &OwnedFd, kind: FileType, mode: Mode, path: &Path) -> Result<(), PrivateDirError> {
    let failed = |error: rustix::io::Errno| io_error(path, error.into());
    let found = fs::fstat(opened.as_fd()).map_err(failed)?;
    if FileType::from_raw_mode(found.st_mode) != kind {
        return Err(PrivateDirError::Link {
            path: path.display().to_string(),
        });
    }
    let user = rustix::process::geteuid().as_raw();
    if found.st_uid != user {
        return Err(PrivateDirError::Foreign {
            path: path.display().to_string(),
            owner: found.st_uid,
            user,
        });
    }
    if Mode::from_raw_mode(found.st_mode).intersects(OTHERS) {
        tracing::warn!(path = %path.display(), mode = format!("{:o}", found.st_mode & 0o7777),
            "other users had access to this path, so its mode is restricted to the owner");
        fs::fchmod(opened, mode).map_err(failed)?;
    }
    Ok(())
}

fn io_error(path: &Path, error: io::Error) -> PrivateDirError {
    PrivateDirError::Io {
        path: path.display().to_string(),
        error,
    }
}

#[cfg(test)]
mod tests;
