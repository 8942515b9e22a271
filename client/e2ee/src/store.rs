//! The device's folder, which only its owner can read.
//!
//! ```text
//! lock               held while a process uses the folder
//! keys               the signature key and the private keys of key packages
//! <group>.state      the MLS state, the unsent ciphertext, and the valid length of the log
//! <group>.<n>.log    the decrypted entries; a deletion rewrites the log under the next number
//! ```
//! `keys` and each state are replaced atomically, and end with their SHA-256 hash. A log is synced before
//! the state that counts its bytes, so a crash leaves either the old conversation or the new one.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, ErrorKind, Write as _},
    os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use chat_wire::{frame::MediaReference, ids::GroupId};
use prost::Message;
use rustix::{
    fs::{FlockOperation, flock},
    io::Errno,
};
use sha2::{Digest as _, Sha256};

use crate::{Entry, Error};

const HASH_BYTES: usize = 32;

/// The part of a conversation's state that describes its log.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Log {
    #[prost(uint64, tag = "1")]
    pub(crate) number: u64,
    /// Later bytes are left over from a crash.
    #[prost(uint64, tag = "2")]
    pub(crate) bytes: u64,
    /// The application has taken the entries before this offset.
    #[prost(uint64, tag = "3")]
    pub(crate) taken_bytes: u64,
}

/// The files that follow the first of an entry. They are encoded as one more field of it, which earlier versions skip.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Album {
    #[prost(message, repeated, tag = "15")]
    pub(crate) more_files: Vec<MediaReference>,
}

#[derive(Debug)]
pub(crate) struct Store {
    folder: PathBuf,
    _lock: File,
}

fn at<T>(path: &Path, work: impl FnOnce() -> io::Result<T>) -> Result<T, Error> {
    work().map_err(|source| Error::Storage {
        path: path.to_owned(),
        source,
    })
}

fn private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.create(true).write(true).mode(0o600).open(path)
}

fn corrupt() -> io::Error {
    let why = "the file is corrupt: copy its folder, which may hold the only readable copy of messages. Then \
               remove the file, and the device is added to its groups anew";
    io::Error::new(ErrorKind::InvalidData, why)
}

pub(crate) fn state_name(group: GroupId) -> String {
    format!("{}.state", group.0)
}

impl Store {
    pub(crate) fn open(folder: &Path) -> Result<Self, Error> {
        at(folder, || {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(folder)?;
            let lock = private(&folder.join("lock"))?;
            // `File::try_lock` always fails on Android.
            flock(&lock, FlockOperation::NonBlockingLockExclusive).map_err(
                |error| match error {
                    Errno::WOULDBLOCK => io::Error::other("another process uses these keys"),
                    error => error.into(),
                },
            )?;
            Ok(Self {
                folder: folder.to_owned(),
                _lock: lock,
            })
        })
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.folder.join(name).exists()
    }

    pub(crate) fn read<M: Message + Default>(&self, name: &str) -> Result<Option<M>, Error> {
        let path = self.folder.join(name);
        at(&path, || {
            let bytes = match fs::read(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                read => read?,
            };
            let (value, hash) = bytes.split_last_chunk::<HASH_BYTES>().ok_or_else(corrupt)?;
            if Sha256::digest(value)[..] != hash[..] {
                return Err(corrupt());
            }
            M::decode(value).map(Some).map_err(|_| corrupt())
        })
    }

    pub(crate) fn write(&self, name: &str, value: &impl Message) -> Result<(), Error> {
        let (path, new) = (self.folder.join(name), self.folder.join("new"));
        let mut bytes = value.encode_to_vec();
        bytes.extend(Sha256::digest(&bytes));
        at(&path, || {
            let mut file = private(&new)?;
            file.set_len(0)?;
            file.write_all(&bytes)?;
            file.sync_data()?;
            fs::rename(&new, &path)?;
            File::open(&self.folder)?.sync_all()
        })
    }

    fn log_path(&self, group: GroupId, number: u64) -> PathBuf {
        self.folder.join(format!("{}.{number}.log", group.0))
    }

    /// Appends entries. They count once the state with this `log` is written.
    pub(crate) fn append(
        &self,
        group: GroupId,
        log: &mut Log,
        entries: &[(Entry, Album)],
    ) -> Result<(), Error> {
        if entries.is_empty() {
            return Ok(());
        }
        let path = self.log_path(group, log.number);
        let encoded = entries.iter().map(|(entry, album)| {
            let record = [entry.encode_to_vec(), album.encode_to_vec()].concat();
            let mut length = Vec::new();
            prost::encoding::encode_varint(record.len() as u64, &mut length);
            [length, record].concat()
        });
        let bytes = encoded.collect::<Vec<_>>().concat();
        at(&path, || {
            let file = private(&path)?;
            file.set_len(log.bytes)?;
            file.write_all_at(&bytes, log.bytes)?;
            file.sync_data()
        })?;
        log.bytes += bytes.len() as u64;
        Ok(())
    }

    /// The entries from one offset up to another.
    pub(crate) fn entries(
        &self,
        group: GroupId,
        log: &Log,
        from: u64,
        to: u64,
    ) -> Result<Vec<(Entry, Album)>, Error> {
        if from >= to {
            return Ok(Vec::new());
        }
        let path = self.log_path(group, log.number);
        at(&path, || {
            let mut bytes = vec![0; usize::try_from(to - from).map_err(io::Error::other)?];
            File::open(&path)?.read_exact_at(&mut bytes, from)?;
            let (mut rest, mut entries) = (&bytes[..], Vec::new());
            while !rest.is_empty() {
                let album = Album::decode_length_delimited(rest).map_err(|_| corrupt())?;
                let entry = Entry::decode_length_delimited(&mut rest).map_err(|_| corrupt())?;
                entries.push((entry, album));
            }
            Ok(entries)
        })
    }

    pub(crate) fn remove_log(&self, group: GroupId, number: u64) -> Result<(), Error> {
        remove(&self.log_path(group, number))
    }

    pub(crate) fn remove(&self, name: &str) -> Result<(), Error> {
        remove(&self.folder.join(name))
    }

    /// Removes the keys, states and logs. Other files in the folder are the application's.
    pub(crate) fn erase(&self) -> Result<(), Error> {
        let entries: Vec<_> = at(&self.folder, || fs::read_dir(&self.folder)?.collect())?;
        for entry in entries {
            let name = entry.file_name().to_string_lossy().into_owned();
            let (first, rest) = name.split_once('.').unwrap_or((&name, ""));
            let is_of_group = first.parse::<u64>().is_ok()
                && matches!(rest.rsplit('.').next(), Some("state" | "log"));
            if is_of_group || name == "keys" || name == "new" {
                self.remove(&name)?;
            }
        }
        Ok(())
    }
}

fn remove(path: &Path) -> Result<(), Error> {
    at(path, || match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(problem: &str) -> Entry {
        Entry {
            problem: Some(problem.into()),
            ..Entry::default()
        }
    }

    fn logged(problem: &str) -> (Entry, Album) {
        let more_files = vec![MediaReference::default(); problem.len()];
        (entry(problem), Album { more_files })
    }

    #[test]
    fn entries_whose_state_was_never_written_are_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let (store, group) = (Store::open(folder.path()).unwrap(), GroupId(7));
        let mut log = Log::default();
        store.append(group, &mut log, &[logged("first")]).unwrap();
        let mut lost = log;
        store
            .append(group, &mut lost, &[logged("before a crash")])
            .unwrap();
        store.append(group, &mut log, &[logged("second")]).unwrap();
        let read = store.entries(group, &log, 0, log.bytes).unwrap();
        assert_eq!(read, [logged("first"), logged("second")]);
    }

    #[test]
    fn a_corrupt_file_and_a_second_process_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path()).unwrap();
        let second = Store::open(folder.path()).unwrap_err().to_string();
        assert!(second.contains("another process"), "{second}");
        store.write("file", &entry("value")).unwrap();
        assert_eq!(store.read("file").unwrap(), Some(entry("value")));
        let file = private(&folder.path().join("file")).unwrap();
        file.write_all_at(b"V", 4).unwrap();
        let error = store.read::<Entry>("file").unwrap_err().to_string();
        assert!(error.contains("corrupt"), "{error}");
    }
}
