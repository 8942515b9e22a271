//! Receives a snapshot in chunks, and verifies each file before giving it its final name.
//!
//! No file is overwritten. A name includes the snapshot's position, so it cannot collide with a running
//! flush or an earlier snapshot, and the WAL names no file until all have arrived. An aborted transfer
//! therefore leaves the shard unchanged, and its files are removed. The transfer holds one chunk in memory,
//! and one block while it verifies a file.

use super::{SegmentList, Wanted};
use crate::{
    engine::Append,
    flush::UNFINISHED,
    inspect::{self, Finding},
    plant::is_planted,
    reads::ReadError,
    replicas::ReplicaKey,
    segment::{Part, SEGMENT_DIR, SegmentFiles, SegmentMeta, corruption, reader::Segment},
    storage::{self, File},
};
use std::{collections::BTreeMap, io, sync::Arc};

/// A file is synced after this many bytes. One sync of a whole large file would delay the WAL's syncs.
const SYNC_BYTES: u64 = 1 << 20;

/// An incoming snapshot whose files are still being received.
pub struct Arrival {
    key: ReplicaKey,
    position: u64,
    term: u64,
    /// The segments that the replica already has or has received.
    segments: Vec<Arc<Segment>>,
    /// Those of them that it has received.
    received: Vec<Arc<Segment>>,
    /// The segments that are still missing, with the next one last.
    missing: Vec<SegmentMeta>,
    /// The received part of the next segment.
    partial: Option<Partial>,
    files: Arc<SegmentFiles>,
    only: Arc<()>,
}

/// The verified files of an abandoned snapshot. Dropping it removes them.
pub struct Received {
    key: ReplicaKey,
    segments: Vec<Arc<Segment>>,
}

/// A received snapshot that is verified and durable, but not yet named by the WAL.
pub struct Arrived {
    pub(crate) key: ReplicaKey,
    pub(crate) position: u64,
    pub(crate) term: u64,
    pub(crate) segments: Vec<Arc<Segment>>,
    /// The suffix of the paths, if the files are links to those of a parent.
    pub(crate) link_suffix: Option<u64>,
    /// A shard has one arrival at a time.
    pub(super) _only: Arc<()>,
}

/// Why a snapshot or one of its chunks was rejected. The shard is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum ArrivalError {
    /// The data was not requested or is unusable. Nothing was written, so the caller can request the wanted
    /// bytes again or abandon the snapshot.
    #[error("a snapshot is refused: {0}")]
    Refused(&'static str),
    /// The replica already has everything that the snapshot holds. A newer snapshot may be useful.
    #[error("a snapshot holds nothing that this replica lacks")]
    Known,
    /// A file does not match the list. It was removed and is wanted again. If this happens twice, use
    /// another sender.
    #[error("{segment} did not arrive as its list describes it: {part}, {reason}")]
    Damaged {
        /// The file that arrived corrupt.
        segment: String,
        /// Where in it.
        part: Part,
        /// The check that failed.
        reason: &'static str,
    },
    /// The disk has no space for a file. The partial file was removed and is wanted again. Abandoning the
    /// snapshot frees the earlier files.
    #[error("no space for {segment} of a snapshot: free disk space; the shard is unchanged")]
    DiskFull {
        /// The file that found no room.
        segment: String,
    },
    /// A write or a sync failed, so the state of the disk is unknown and the node must stop.
    #[error("writing {segment} of a snapshot failed: {source}; the node must stop")]
    Disk {
        /// The file at which the disk failed.
        segment: String,
        /// The disk's I/O error.
        source: io::Error,
    },
}

impl ArrivalError {
    fn of(segment: &str) -> impl Fn(io::Error) -> Self {
        move |source| {
            let segment = segment.to_owned();
            match source.kind() {
                io::ErrorKind::StorageFull => Self::DiskFull { segment },
                _ => Self::Disk { segment, source },
            }
        }
    }
}

impl Arrival {
    /// `held` is what the replica has: it is not shipped again, unless it is corrupt.
    pub(crate) fn new(
        key: ReplicaKey,
        list: SegmentList,
        held: &[Arc<Segment>],
        files: Arc<SegmentFiles>,
        only: Arc<()>,
    ) -> Self {
        let content = |meta: &SegmentMeta| (meta.name, meta.digest);
        let held: BTreeMap<_, _> = held
            .iter()
            .filter(|held| !held.is_corrupt())
            .map(|held| (content(held.meta()), held))
            .collect();
        let (mut segments, mut missing) = (Vec::new(), Vec::new());
        for meta in list.segments.into_iter().rev() {
            match held.get(&content(&meta)) {
                Some(held) => segments.push(Arc::clone(held)),
                None => missing.push(meta),
            }
        }
        Self {
            key,
            position: list.position,
            term: list.term,
            segments,
            received: Vec::new(),
            missing,
            partial: None,
            files,
            only,
        }
    }

    /// The files of a repair. A number of their own takes the place of the snapshot's position in
    /// their paths.
    pub(crate) fn of_repair(
        key: ReplicaKey,
        segments: Vec<SegmentMeta>,
        files: Arc<SegmentFiles>,
    ) -> Self {
        let list = SegmentList {
            position: files.corruption.next_suffix(),
            term: 0,
            segments,
        };
        Self::new(key, list, &[], files, Arc::default())
    }

    /// What comes next; `None` when everything is here.
    #[must_use]
    pub fn wanted(&self) -> Option<Wanted> {
        let next = self.missing.last()?;
        Some(Wanted {
            segment: next.id(),
            offset: self.partial.as_ref().map_or(0, |partial| partial.bytes),
        })
    }

    /// The replica that receives the snapshot.
    #[must_use]
    pub const fn key(&self) -> ReplicaKey {
        self.key
    }

    /// The missing files in the order in which they must be written: where each continues, and its length.
    pub fn missing(&self) -> impl Iterator<Item = (Wanted, u64)> {
        let mut here = self.partial.as_ref().map_or(0, |partial| partial.bytes);
        self.missing.iter().rev().map(move |meta| {
            let (segment, offset) = (meta.id(), std::mem::take(&mut here));
            (Wanted { segment, offset }, meta.file_bytes)
        })
    }

    /// The bytes that have yet to be written.
    #[must_use]
    pub fn missing_bytes(&self) -> u64 {
        self.missing().map(|(at, bytes)| bytes - at.offset).sum()
    }

    /// Whether the disk has space for all missing files. A snapshot that does not fit would fill the disk,
    /// be abandoned and start again.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.has_room_beside(0)
    }

    /// Whether the missing files would leave `reserve_bytes` of the disk free.
    #[must_use]
    pub fn has_room_beside(&self, reserve_bytes: u64) -> bool {
        let needed = self.missing_bytes().saturating_add(reserve_bytes);
        let free = self.files.storage.free_bytes();
        free.is_ok_and(|free| free >= needed)
    }

    /// Abandons the snapshot, but keeps its verified files for the next one to [`reuse`](Self::reuse).
    #[must_use]
    pub fn into_received(self) -> Received {
        Received {
            key: self.key,
            segments: self.received,
        }
    }

    /// Takes the files of an abandoned snapshot that this one lists too, and removes the others.
    ///
    /// # Panics
    /// If a chunk was written before.
    pub fn reuse(&mut self, earlier: Received) {
        let is_new = self.partial.is_none() && self.received.is_empty();
        assert!(is_new, "earlier files are reused after a write");
        for segment in earlier.segments {
            let had = segment.meta();
            // A path must not name a later snapshot, which could arrive again and write the same path.
            let fits = earlier.key == self.key && had.shipped_with <= Some(self.position);
            let is_same = |meta: &SegmentMeta| (meta.name, meta.digest) == (had.name, had.digest);
            if let Some(at) = self.missing.iter().position(is_same).filter(|_| fits) {
                self.missing.remove(at);
                self.received.push(Arc::clone(&segment));
                self.segments.push(segment);
            }
        }
    }

    /// Writes a chunk of any size. After a file's last chunk, it blocks while the file is verified and
    /// synced.
    ///
    /// # Errors
    /// An [`ArrivalError`] if the chunk is refused, the file is corrupt, or the disk is full or fails.
    pub fn write(&mut self, at: Wanted, chunk: &[u8]) -> Result<(), ArrivalError> {
        let wanted = self.wanted();
        let (Some(next), true) = (self.missing.last(), wanted == Some(at)) else {
            return Err(ArrivalError::Refused(
                "a chunk is not the one that was requested",
            ));
        };
        if chunk.is_empty() || chunk.len() as u64 > next.file_bytes - at.offset {
            let what = "a chunk is empty or extends beyond its file";
            return Err(ArrivalError::Refused(what));
        }
        let meta = SegmentMeta {
            shipped_with: Some(self.position),
            ..next.clone()
        };
        // What fails is dropped, and with it what had come of the file.
        let mut partial = match self.partial.take() {
            Some(partial) => partial,
            None => Partial::create(&self.files, meta.path_in(self.key))?,
        };
        partial.write(chunk)?;
        if partial.bytes < next.file_bytes {
            self.partial = Some(partial);
            return Ok(());
        }
        let is_trusted = corruption::is_repair_suffix(self.position)
            && is_planted!(self.files.plant, RepairsByNameAlone);
        if !is_trusted {
            partial.verify(next)?;
        }
        partial.finish()?;
        let segment = Segment::new(meta, self.key, Arc::clone(&self.files));
        segment.set_named(false);
        self.received.push(Arc::clone(&segment));
        self.segments.push(segment);
        self.missing.pop();
        Ok(())
    }

    /// Makes the names of the files durable.
    ///
    /// # Errors
    /// [`ArrivalError::Refused`] if something is wanted still; else what the disk says.
    pub fn finish(self) -> Result<Arrived, ArrivalError> {
        if !self.missing.is_empty() {
            return Err(ArrivalError::Refused("some of its files have not arrived"));
        }
        let synced = self.files.storage.sync_dir(SEGMENT_DIR);
        synced.map_err(ArrivalError::of(SEGMENT_DIR))?;
        Ok(Arrived {
            key: self.key,
            position: self.position,
            term: self.term,
            segments: self.segments,
            link_suffix: None,
            _only: self.only,
        })
    }
}

impl Arrived {
    /// The replica that received the snapshot.
    #[must_use]
    pub const fn key(&self) -> ReplicaKey {
        self.key
    }

    /// The record that installs the snapshot. The WAL may name the files from now on, so they survive a
    /// drop.
    pub(crate) fn installed(&self) -> Append {
        self.segments
            .iter()
            .for_each(|segment| segment.set_named(true));
        let segments = self
            .segments
            .iter()
            .map(|segment| segment.meta().reference());
        Append::Installed {
            key: self.key,
            position: self.position,
            term: self.term,
            segments: segments.collect(),
        }
    }
}

/// A partly received file. Dropping it removes the temporary file.
struct Partial {
    files: Arc<SegmentFiles>,
    path: String,
    file: Arc<dyn File>,
    bytes: u64,
}

impl Drop for Partial {
    fn drop(&mut self) {
        // There is none any more if the file got its own.
        drop(self.files.storage.remove(&unfinished(&self.path)));
    }
}

fn unfinished(path: &str) -> String {
    format!("{path}{UNFINISHED}")
}

impl Partial {
    fn create(files: &Arc<SegmentFiles>, path: String) -> Result<Self, ArrivalError> {
        let file = storage::create_replacing(&*files.storage, &unfinished(&path));
        Ok(Self {
            file: file.map_err(ArrivalError::of(&path))?,
            files: Arc::clone(files),
            path,
            bytes: 0,
        })
    }

    fn write(&mut self, chunk: &[u8]) -> Result<(), ArrivalError> {
        let written = self.file.write_at(chunk, self.bytes);
        written.map_err(ArrivalError::of(&self.path))?;
        self.bytes += chunk.len() as u64;
        if self.bytes % SYNC_BYTES < chunk.len() as u64 && self.bytes >= SYNC_BYTES {
            self.file.sync().map_err(ArrivalError::of(&self.path))?;
        }
        Ok(())
    }

    /// Checks that the file is the segment that was described.
    fn verify(&self, wanted: &SegmentMeta) -> Result<(), ArrivalError> {
        let storage = &*self.files.storage;
        let failed = ArrivalError::of(&self.path);
        let unfinished = unfinished(&self.path);
        match inspect::compare(storage, &unfinished, wanted) {
            Ok(None) => Ok(()),
            Ok(Some(Finding { part, reason })) | Err(ReadError::Damaged { part, reason, .. }) => {
                Err(ArrivalError::Damaged {
                    segment: self.path.clone(),
                    part,
                    reason,
                })
            }
            Err(error) => Err(failed(io::Error::other(error))),
        }
    }

    /// Syncs the file and gives it its name.
    fn finish(self) -> Result<(), ArrivalError> {
        let (storage, failed) = (&*self.files.storage, ArrivalError::of(&self.path));
        self.file.sync().map_err(&failed)?;
        let renamed = storage.rename(&unfinished(&self.path), &self.path);
        renamed.map_err(&failed)
    }
}
