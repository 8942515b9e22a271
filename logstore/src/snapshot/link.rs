//! Gives the child of a split its parent's segments as hard links, which it installs like a snapshot.
//!
//! Each job has a path suffix of its own, as a repair does. Its paths therefore collide neither with those of
//! an earlier attempt nor with those of a snapshot that arrives meanwhile.

use super::{Arrived, Snapshot};
use crate::{
    flush::{FlushError, UNFINISHED},
    replicas::ReplicaKey,
    segment::{SEGMENT_DIR, SegmentFiles, SegmentMeta, reader::Segment},
    storage::{self, Storage},
};
use std::{
    io::{self, ErrorKind},
    sync::Arc,
};

/// A copy is written and synced in pieces of this size, so that it does not delay the WAL's syncs.
const PIECE_BYTES: usize = 4 << 20;

/// The work of linking a parent's files. It can run on any thread, and keeps them from being removed.
pub struct LinkJob {
    child: ReplicaKey,
    parent: Snapshot,
    suffix: u64,
    files: Arc<SegmentFiles>,
}

impl LinkJob {
    pub(crate) fn new(child: ReplicaKey, parent: Snapshot, files: Arc<SegmentFiles>) -> Self {
        Self {
            child,
            parent,
            suffix: files.corruption.next_suffix(),
            files,
        }
    }

    /// Makes the links durable. It copies the files if the file system has no hard links. A file that is missing,
    /// fenced or corrupt becomes a [corrupt segment](crate::shard::Shard::corrupt_segments) of the child.
    ///
    /// # Errors
    /// A [`FlushError`] if the disk is full or fails. The links are removed then.
    pub fn run(self) -> Result<Arrived, FlushError> {
        let segments = self.parent.segments.iter().map(|it| self.inherit(it));
        let segments = segments.collect::<Result<_, _>>()?;
        let synced = self.files.storage.sync_dir(SEGMENT_DIR);
        synced.map_err(|source| FlushError::of(SEGMENT_DIR, source))?;
        Ok(Arrived {
            key: self.child,
            position: self.parent.position,
            term: self.parent.term,
            segments,
            link_suffix: Some(self.suffix),
            _only: Arc::default(),
        })
    }

    fn inherit(&self, original: &Segment) -> Result<Arc<Segment>, FlushError> {
        let meta = SegmentMeta {
            shipped_with: Some(self.suffix),
            ..original.meta().clone()
        };
        let segment = Segment::new(meta, self.child, Arc::clone(&self.files));
        segment.set_named(false);
        if let Some(order) = original.known_highest_order() {
            segment.set_highest_order(order);
        }
        let (from, to) = (original.path(), segment.path());
        // A fence covers one path, so a link would raise SIGBUS again. Other corrupt files are linked, because
        // their intact blocks may be the only copy.
        let defect = if original.files().is_fenced(from) {
            Some("fenced")
        } else {
            match link_or_copy(&*self.files.storage, from, to) {
                Ok(()) => original.is_corrupt().then_some("corrupt"),
                Err(error) if error.kind() == ErrorKind::NotFound => Some("missing"),
                Err(error) if error.kind() == ErrorKind::InvalidData => Some("unreadable"),
                Err(error) => return Err(FlushError::of(to, error)),
            }
        };
        if let Some(defect) = defect {
            let finding = format!("its original {from} was {defect} when the shard split");
            self.files.corruption.record(to, finding);
        }
        Ok(segment)
    }
}

/// Replaces any file that an earlier process has left at `to`.
fn link_or_copy(storage: &dyn Storage, from: &str, to: &str) -> io::Result<()> {
    let mut linked = storage.link(from, to);
    if matches!(&linked, Err(error) if error.kind() == ErrorKind::AlreadyExists) {
        storage.remove(to)?;
        linked = storage.link(from, to);
    }
    if !matches!(&linked, Err(error) if error.kind() == ErrorKind::Unsupported) {
        return linked;
    }
    let unfinished = format!("{to}{UNFINISHED}");
    copy(storage, from, &unfinished)
        .and_then(|()| storage.rename(&unfinished, to))
        .inspect_err(|_| drop(storage.remove(&unfinished)))
}

/// Fails with `InvalidData` if the original cannot be read.
fn copy(storage: &dyn Storage, from: &str, to: &str) -> io::Result<()> {
    let original = storage.read(from)?;
    let file = storage::create_replacing(storage, to)?;
    let mut piece = Vec::new();
    for offset in (0..original.len()).step_by(PIECE_BYTES) {
        let rest = usize::try_from(original.len() - offset).unwrap_or(PIECE_BYTES);
        piece.resize(rest.min(PIECE_BYTES), 0);
        if !original.copy(&mut piece, offset) {
            return Err(ErrorKind::InvalidData.into());
        }
        file.write_at(&piece, offset)?;
        file.sync()?;
    }
    Ok(())
}
