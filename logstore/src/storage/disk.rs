//! Implements [`Storage`] on a directory of a real file system.
//!
//! This module buffers nothing and never retries a write or sync. It reports a short write or a failed
//! sync, and the engine then stops. Only an open is retried, when file descriptors are exhausted
//! (`descriptors`).
//!
//! The directory and its files are private to one user, and wider permissions are tightened when they are
//! opened. Files of other users are refused. Symbolic links inside the directory are not followed, but the
//! directory itself may be one.
//!
//! Known limit: `fdatasync` is only as reliable as the device. A disk that ignores cache flushes goes
//! unnoticed until its frames fail their checksums.

use crate::{
    mmap,
    storage::{
        File, Map, Storage,
        descriptors::Descriptors,
        seal::{Sealed, Written},
    },
};
use rustix::{
    fd::{AsFd, BorrowedFd, OwnedFd},
    fs::{AtFlags, Dir, FallocateFlags, FileType, Mode, OFlags, fstatvfs},
    io::Errno,
};
use std::{
    fs, io,
    os::unix::fs::{FileExt, MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

/// Of the directory and its folders.
const FOLDER_MODE: u32 = 0o700;
/// Of its files.
const FILE_MODE: u32 = 0o600;

/// The space that is preallocated for recording faults. Each run records at most one.
const NOTE_BYTES: u64 = 4096;
/// The errors with which file systems and security modules refuse hard links.
const NO_HARD_LINKS: [i32; 6] = [
    libc::EPERM,
    libc::EACCES,
    libc::EOPNOTSUPP,
    libc::ENOSYS,
    libc::EMLINK,
    libc::EXDEV,
];

/// A data directory on a file system.
#[derive(Debug)]
pub struct Disk {
    root: Arc<Root>,
}

#[derive(Debug)]
struct Root {
    folder: fs::File,
    path: PathBuf,
    descriptors: Descriptors,
    /// Where faults of maps are noted; opened with the first map.
    faults: OnceLock<Arc<fs::File>>,
}

impl Disk {
    /// Takes a directory as the data directory, and creates it if need be.
    ///
    /// # Errors
    /// What the file system says; and if it belongs to another user.
    pub fn new(root: impl Into<PathBuf>) -> io::Result<Self> {
        let path = root.into();
        if !path.is_dir() {
            fs::create_dir_all(&path)?;
            if let Some(parent) = path
                .parent()
                .filter(|parent| !parent.as_os_str().is_empty())
            {
                fs::File::open(parent)?.sync_all()?;
            }
        }
        let folder = fs::File::open(&path)?;
        make_own(&folder, &path, FOLDER_MODE)?;
        let descriptors = Descriptors::default();
        descriptors.fill(&folder);
        let faults = OnceLock::new();
        Ok(Self {
            root: Arc::new(Root {
                folder,
                path,
                descriptors,
                faults,
            }),
        })
    }

    /// Sets a callback that runs whenever the process has no file descriptor left for this directory,
    /// before the reserve is used. Only the first callback is kept.
    #[must_use]
    pub fn reporting_shortages(self, report: fn(&io::Error)) -> Self {
        self.root.descriptors.report.get_or_init(|| report);
        self
    }
}

/// Refuses a file that another user owns, and tightens permissions that are too wide.
fn make_own(file: &fs::File, path: &Path, mode: u32) -> io::Result<()> {
    let metadata = file.metadata()?;
    let own = rustix::process::geteuid().as_raw();
    if metadata.uid() != own {
        return Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            format!(
                "{} belongs to user {}, and this process runs as user {own}: name a folder \
                 inside it that is this user's own, or run as its owner",
                path.display(),
                metadata.uid()
            ),
        ));
    }
    if metadata.mode() & 0o777 & !mode != 0 {
        file.set_permissions(fs::Permissions::from_mode(mode))?;
    }
    Ok(())
}

impl Root {
    /// The folder of a path below the directory, and the name in it.
    fn place<'a>(&self, path: &'a str) -> io::Result<(Option<OwnedFd>, &'a str)> {
        let mut folder = None;
        let mut name = path;
        while let Some((first, rest)) = name.split_once('/') {
            let opened = {
                let within = folder.as_ref().map_or(self.folder.as_fd(), AsFd::as_fd);
                self.open_at(within, first, OFlags::RDONLY | OFlags::DIRECTORY)?
            };
            folder = Some(opened);
            name = rest;
        }
        Ok((folder, name))
    }

    /// Opens a name in a folder, not what it links to.
    fn open_at(&self, folder: BorrowedFd<'_>, name: &str, flags: OFlags) -> io::Result<OwnedFd> {
        let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let mode = Mode::from_raw_mode(FILE_MODE);
        let opened = rustix::fs::openat(folder, name, flags, mode);
        opened.map_err(|errno| self.explain(folder, name, errno))
    }

    /// Replaces the error with a clearer one if it was caused by a symbolic link.
    fn explain(&self, folder: BorrowedFd<'_>, name: &str, errno: Errno) -> io::Error {
        let found = rustix::fs::statat(folder, name, AtFlags::SYMLINK_NOFOLLOW);
        let link =
            found.is_ok_and(|found| FileType::from_raw_mode(found.st_mode) == FileType::Symlink);
        if link && matches!(errno, Errno::LOOP | Errno::NOTDIR) {
            return io::Error::new(
                io::ErrorKind::PermissionDenied,
                format!(
                    "{name} in the data directory {} is a symbolic link, and none is followed \
                     there: put what it links to in its place",
                    self.path.display()
                ),
            );
        }
        errno.into()
    }

    /// Opens a file, out of the reserve of descriptors if need be.
    fn open(&self, path: &str, flags: OFlags) -> io::Result<fs::File> {
        let file = self.descriptors.open(&self.folder, || {
            let (folder, name) = self.place(path)?;
            let within = folder.as_ref().map_or(self.folder.as_fd(), AsFd::as_fd);
            Ok(fs::File::from(self.open_at(within, name, flags)?))
        })?;
        make_own(&file, &self.path.join(path), FILE_MODE)?;
        Ok(file)
    }

    /// Opens a folder; `""` is the directory itself.
    fn open_folder(&self, path: &str) -> io::Result<fs::File> {
        let path = if path.is_empty() { "." } else { path };
        self.descriptors.open(&self.folder, || {
            let (folder, name) = self.place(path)?;
            let within = folder.as_ref().map_or(self.folder.as_fd(), AsFd::as_fd);
            let flags = OFlags::RDONLY | OFlags::DIRECTORY;
            Ok(fs::File::from(self.open_at(within, name, flags)?))
        })
    }

    /// Does something with a name in its folder.
    fn at<T>(
        &self,
        path: &str,
        act: impl Fn(BorrowedFd<'_>, &str) -> rustix::io::Result<T>,
    ) -> io::Result<T> {
        self.descriptors.open(&self.folder, || {
            let (folder, name) = self.place(path)?;
            let within = folder.as_ref().map_or(self.folder.as_fd(), AsFd::as_fd);
            Ok(act(within, name)?)
        })
    }

    /// Does something with two names in their folders.
    fn between(
        &self,
        from: &str,
        to: &str,
        act: impl Fn(BorrowedFd<'_>, &str, BorrowedFd<'_>, &str) -> rustix::io::Result<()>,
    ) -> io::Result<()> {
        self.at(from, |from_folder, from_name| {
            let (folder, name) = self.place(to).map_err(|error| {
                Errno::from_raw_os_error(error.raw_os_error().unwrap_or(libc::EIO))
            })?;
            let within = folder.as_ref().map_or(self.folder.as_fd(), AsFd::as_fd);
            act(from_folder, from_name, within, name)
        })
    }

    /// Opens the list of faults and preallocates space for the next entry, because the signal handler
    /// cannot recover from a full disk.
    fn faults(&self) -> io::Result<&Arc<fs::File>> {
        if let Some(faults) = self.faults.get() {
            return Ok(faults);
        }
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::APPEND;
        let faults = self.open(mmap::FAULTS, flags)?;
        let end = faults.metadata()?.len();
        match allocate(&faults, FallocateFlags::KEEP_SIZE, end, NOTE_BYTES) {
            // A file system that cannot keep room free keeps none.
            Err(error) if error.kind() != io::ErrorKind::Unsupported => return Err(error),
            _ => {}
        }
        Ok(self.faults.get_or_init(|| Arc::new(faults)))
    }
}

impl Storage for Disk {
    fn open(&self, path: &str) -> io::Result<Arc<dyn File>> {
        let file = Written::new(self.root.open(path, OFlags::RDWR)?)?;
        Ok(Arc::new(DiskFile { file }))
    }

    fn create(&self, path: &str) -> io::Result<Arc<dyn File>> {
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL;
        let file = Written::new(self.root.open(path, flags)?)?;
        Ok(Arc::new(DiskFile { file }))
    }

    fn map(&self, path: &str) -> io::Result<Arc<dyn Map>> {
        let Ok(faults) = self.root.faults() else {
            // A bad sector under a map would end the process at every start, since there is no
            // room to note which file it was. Read by calls it is an error.
            return self.read(path);
        };
        let file = Sealed::new(self.root.open(path, OFlags::RDONLY)?)?;
        mmap::map(file, path, faults)
    }

    fn read(&self, path: &str) -> io::Result<Arc<dyn Map>> {
        let file = self.root.open(path, OFlags::RDONLY)?;
        let len = file.metadata()?.len();
        Ok(Arc::new(Calls { file, len }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.root
            .between(from, to, |from_folder, from, to_folder, to| {
                rustix::fs::renameat(from_folder, from, to_folder, to)
            })
    }

    fn link(&self, from: &str, to: &str) -> io::Result<()> {
        let linked = self
            .root
            .between(from, to, |from_folder, from, to_folder, to| {
                rustix::fs::linkat(from_folder, from, to_folder, to, AtFlags::empty())
            });
        linked.map_err(|error| match error.raw_os_error() {
            Some(code) if NO_HARD_LINKS.contains(&code) => io::ErrorKind::Unsupported.into(),
            _ => error,
        })
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.root.at(path, |folder, name| {
            rustix::fs::unlinkat(folder, name, AtFlags::empty())
        })
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let folder = self.root.open_folder(dir)?;
        let mut names = Vec::new();
        for entry in Dir::new(OwnedFd::from(folder))? {
            // A name that is not UTF-8 is none of ours.
            match entry?.file_name().to_str() {
                Ok("." | "..") | Err(_) => {}
                Ok(name) => names.push(name.to_owned()),
            }
        }
        names.sort();
        Ok(names)
    }

    fn create_dir(&self, dir: &str) -> io::Result<()> {
        let mut made = String::new();
        for part in dir.split('/').filter(|part| !part.is_empty()) {
            let parent = made.clone();
            if !made.is_empty() {
                made.push('/');
            }
            made.push_str(part);
            let mode = Mode::from_raw_mode(FOLDER_MODE);
            match self.root.at(&made, |folder, name| {
                rustix::fs::mkdirat(folder, name, mode)
            }) {
                Ok(()) => self.root.open_folder(&parent)?.sync_all()?,
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
            let folder = self.root.open_folder(&made)?;
            make_own(&folder, &self.root.path.join(&made), FOLDER_MODE)?;
        }
        Ok(())
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.root.open_folder(dir)?.sync_all()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let stat = fstatvfs(&self.root.folder)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }
}

/// Takes room for a part of a file.
fn allocate(file: &fs::File, flags: FallocateFlags, from: u64, bytes: u64) -> io::Result<()> {
    match rustix::fs::fallocate(file, flags, from, bytes) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Err(io::ErrorKind::Unsupported.into()),
        allocated => Ok(allocated?),
    }
}

/// Reads as far as the file goes.
fn read_at(file: &fs::File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut done = 0;
    while done < buffer.len() {
        match file.read_at(&mut buffer[done..], offset + done as u64) {
            Ok(0) => break,
            Ok(read) => done += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(done)
}

struct DiskFile {
    file: Written,
}

impl File for DiskFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let file = self.file.file();
        let written = file.write_at(bytes, offset)?;
        let rest = &bytes[written..];
        if rest.is_empty() {
            return Ok(());
        }
        // A disk that fills in the middle of a write says so only to who asks for the rest.
        file.write_at(rest, offset + written as u64)?;
        Err(io::ErrorKind::WriteZero.into())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        read_at(self.file.file(), buffer, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.file().sync_data()
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        allocate(self.file.file(), FallocateFlags::empty(), 0, bytes)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.file().metadata()?.len())
    }
}

/// Implements the map interface with read system calls instead of a memory map.
struct Calls {
    file: fs::File,
    len: u64,
}

impl Map for Calls {
    fn copy(&self, buffer: &mut [u8], offset: u64) -> bool {
        read_at(&self.file, buffer, offset).is_ok_and(|read| read == buffer.len())
    }

    fn len(&self) -> u64 {
        self.len
    }

    /// Residency is unknown, so a caller that must not block lets another thread read first.
    fn is_resident(&self, _offset: u64, _len: u64) -> bool {
        false
    }
}

#[cfg(test)]
mod tests;
