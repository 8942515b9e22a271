//! Writes a frozen memtable as segments. A flush is slow, so it runs without access to its shard.
//!
//! Each file is written under a temporary name, synced and renamed, and then the directory is synced once.
//! The WAL may commit the segments only after that, so every file that it names is complete. Any other file
//! is left over from a crash, and [`sweep`] removes it.

use crate::{
    key::{Key, Shape},
    plant::is_planted,
    reads::Frozen,
    replicas::{ReplicaKey, SegmentRef},
    segment::{
        Name, ReadError, SEGMENT_DIR, SegmentFiles, SegmentMeta, SegmentOptions,
        builder::{self, BuildError},
        inbox::Head,
        reader::Segment,
        runs,
    },
    storage::{self, Storage},
};
use std::{collections::BTreeSet, io, sync::Arc};

/// The suffix of a file that is still being written.
pub(crate) const UNFINISHED: &str = ".tmp";

/// A job that writes one frozen memtable as segments. It can run on any thread.
pub struct FlushJob {
    key: ReplicaKey,
    frozen: Arc<Frozen>,
    older: Arc<Vec<Arc<Segment>>>,
    files: Arc<SegmentFiles>,
    options: SegmentOptions,
}

/// A finished flush that the WAL does not name yet. The caller commits [`Flushed::added`] with the other
/// fields, and then calls [`Shard::install`](crate::shard::Shard::install).
#[derive(Debug)]
pub struct Flushed {
    /// The replica that was flushed.
    pub key: ReplicaKey,
    /// The segments hold everything up to here.
    pub position: u64,
    /// The term of that position.
    pub term: u64,
    pub(crate) segments: Vec<SegmentMeta>,
    /// The highest order of a posting in any of the segments.
    pub(crate) highest_order: u64,
}

/// Why a flush failed. The memtable is kept, so no data is lost, but its WAL entries cannot be freed.
#[derive(Debug, thiserror::Error)]
pub enum FlushError {
    /// The disk is full. The flush can be retried when there is space.
    #[error("no space for segment {path}: free disk space; no data is lost")]
    DiskFull {
        /// The file that found no room.
        path: String,
    },
    /// A write or a sync failed, so the state of the disk is unknown and the node must stop.
    #[error("writing segment {path} failed: {source}; the node must stop")]
    Disk {
        /// The file at which the disk failed.
        path: String,
        /// The disk's I/O error.
        source: io::Error,
    },
    /// An older segment, which the new one continues, cannot be read: repair it.
    #[error("a flush cannot read an older segment: {0}")]
    Older(ReadError),
}

impl FlushError {
    pub(crate) fn of(path: &str, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::StorageFull => Self::DiskFull { path },
            _ => Self::Disk { path, source },
        }
    }
}

impl Flushed {
    /// The new segments as the log's `segments` record has them.
    #[must_use]
    pub fn added(&self) -> Vec<SegmentRef> {
        self.segments.iter().map(SegmentMeta::reference).collect()
    }

    /// The new segments.
    #[must_use]
    pub fn segments(&self) -> &[SegmentMeta] {
        &self.segments
    }
}

impl FlushJob {
    pub(crate) fn new(
        key: ReplicaKey,
        frozen: Arc<Frozen>,
        older: Arc<Vec<Arc<Segment>>>,
        files: Arc<SegmentFiles>,
        options: SegmentOptions,
    ) -> Self {
        Self {
            key,
            frozen,
            older,
            files,
            options,
        }
    }

    /// The replica that is flushed.
    #[must_use]
    pub fn key(&self) -> ReplicaKey {
        self.key
    }

    /// The segments will hold everything up to here.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.frozen.position
    }

    /// Bytes of the memtable that it writes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.frozen.table.bytes()
    }

    /// Does the work: some tens of milliseconds for 16 MiB, mostly waiting for the
    /// disk. A memtable without rows gives no segment.
    ///
    /// # Errors
    /// A [`FlushError`] if the disk is full or fails, or if an older segment cannot be read.
    pub fn run(self) -> Result<Flushed, FlushError> {
        let Frozen {
            table,
            position,
            term,
            ..
        } = &*self.frozen;
        let rows = table.rows();
        let mut segments: Vec<SegmentMeta> = Vec::new();
        // The chain of an inbox that is cut between two parts goes on in the second.
        let mut chain: Option<(u64, Head)> = None;
        let parts = builder::parts(&rows, self.options.target_bytes);
        for (part, range) in parts.into_iter().enumerate() {
            let part = u16::try_from(part).expect("a memtable is not thousands of segments");
            let name = Name {
                shard: self.key.shard,
                position: *position,
                part,
                level: 0,
            };
            let rows = &rows[range];
            let mut heads = |inbox| match chain {
                Some((cut, head)) if cut == inbox => Ok(Some(head)),
                _ => self.head(inbox),
            };
            let written = self.write(rows, name, &mut heads);
            if let Err(FlushError::DiskFull { path }) = &written {
                self.give_back(path, &segments);
            }
            let (meta, last) = written?;
            chain = last.or(chain);
            segments.push(meta);
        }
        if !segments.is_empty() && !is_planted!(self.files.plant, SkipSegmentDirSync) {
            let synced = self.files.storage.sync_dir(SEGMENT_DIR);
            synced.map_err(|source| FlushError::Disk {
                path: SEGMENT_DIR.to_owned(),
                source,
            })?;
        }
        let postings = rows.iter().filter(|(key, _)| key.shape() == Shape::Posting);
        Ok(Flushed {
            highest_order: postings.map(|(key, _)| key.number(8)).max().unwrap_or(0),
            key: self.key,
            position: *position,
            term: *term,
            segments,
        })
    }

    /// Removes the output after the disk has filled up. The WAL does not name these files, and the next
    /// attempt replaces any that cannot be removed.
    fn give_back(&self, path: &str, written: &[SegmentMeta]) {
        let unfinished = format!("{path}{UNFINISHED}");
        let whole = written.iter().map(|meta| meta.path_in(self.key));
        for path in whole.chain([unfinished]) {
            drop(self.files.storage.remove(&path));
        }
    }

    /// Writes one segment; gives also the last inbox's head of chain, if it has one.
    fn write(
        &self,
        rows: &builder::Rows<'_>,
        name: Name,
        heads: &mut builder::Heads<'_>,
    ) -> Result<(SegmentMeta, Option<(u64, Head)>), FlushError> {
        let storage = &*self.files.storage;
        let path = name.path(self.key, None);
        let unfinished = format!("{path}{UNFINISHED}");
        let disk = |source| FlushError::of(&path, source);
        let file = storage::create_replacing(storage, &unfinished).map_err(disk)?;
        let (options, format) = (&self.options, self.frozen.format);
        let built = builder::build(rows, name, options, format, heads, file.clone());
        let built = built.map_err(|error| match error {
            BuildError::Disk(error) => disk(error),
            BuildError::Read(error) => FlushError::Older(error),
        })?;
        if !is_planted!(self.files.plant, SkipSegmentSync) {
            file.sync().map_err(disk)?;
        }
        storage.rename(&unfinished, &path).map_err(disk)?;
        Ok(built)
    }

    /// The head of an inbox's chain in the newest segment that has one.
    fn head(&self, inbox: u64) -> Result<Option<Head>, ReadError> {
        let (from, to) = (Key::first(inbox, 0), Key::last(inbox, u8::MAX));
        for segment in runs::overlapping(&self.older, &from, &to) {
            let record = segment.record(inbox)?;
            if let Some(head) = record.and_then(|record| record.head) {
                return Ok(Some(head));
            }
        }
        Ok(None)
    }
}

/// Removes the segment files that no replica needs, which crashes and retired replicas leave behind, and
/// returns their paths. `found` are the usable replicas. The finished files of the replicas in `kept` stay, because
/// a corrupt replica needs them for its repair. Call it at start-up, before any flush.
///
/// # Errors
/// Returns the disk's I/O error.
pub fn sweep<'a>(
    storage: &dyn Storage,
    found: impl IntoIterator<Item = (ReplicaKey, &'a [SegmentRef])>,
    kept: &[ReplicaKey],
) -> io::Result<Vec<String>> {
    let mut named = BTreeSet::new();
    let mut kept: Vec<_> = kept.iter().map(|key| prefix(*key)).collect();
    for (key, segments) in found {
        let metas = segments
            .iter()
            .map(|segment| SegmentMeta::decode(&segment.meta));
        match metas.collect::<Option<Vec<_>>>() {
            Some(metas) => named.extend(metas.iter().map(|meta| meta.path_in(key))),
            // A newer version described them; it must find them again.
            None => kept.push(prefix(key)),
        }
    }
    let names = storage::names(storage, SEGMENT_DIR)?;
    let paths = names
        .into_iter()
        .map(|name| format!("{SEGMENT_DIR}/{name}"));
    let unneeded = |path: &String| {
        path.ends_with(UNFINISHED)
            || !named.contains(path) && !kept.iter().any(|prefix| path.starts_with(prefix))
    };
    let removed: Vec<_> = paths.filter(unneeded).collect();
    removed.iter().try_for_each(|path| storage.remove(path))?;
    Ok(removed)
}

/// What the paths of a replica's segments begin with.
pub(crate) fn prefix(ReplicaKey { shard, replica }: ReplicaKey) -> String {
    format!("{SEGMENT_DIR}/{shard:04}-{replica:08}-")
}
