//! Opens a node's segment files on first use, and reads verified blocks from them. A closed segment takes
//! only the memory of its [`SegmentMeta`](super::SegmentMeta).

use super::{
    block::{self, Kind, Salt},
    corruption::Corruption,
    encoding::Input,
    footer::{FOOTER_BYTES, Footer, HEADER_BYTES, Name, PLACE_BYTES, SEGMENT_DIR, Summary, header},
    maps::{self, MapLimits, Maps, lock},
};
use crate::{
    cache::BlockCache,
    hot::RowBudget,
    mmap::FAULTS,
    plant::Planted,
    storage::{Map, Removals, Storage},
};
use std::{
    collections::BTreeSet,
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

/// Why a read failed. None of these errors means that the row is absent.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// A part of a segment is corrupt.
    #[error("{part} of {segment} is corrupt ({reason}): check the file with `chatctl inspect`")]
    Damaged {
        /// The file that is corrupt.
        segment: String,
        /// Where in it.
        part: Part,
        /// The check that failed.
        reason: &'static str,
    },
    /// The file raised a disk fault that terminated an earlier run.
    #[error(
        "the disk failed to read {segment} in an earlier run: check the disk, then run `chatctl inspect --verify`, which lifts the fence if the file is readable again"
    )]
    Fenced {
        /// The file that is fenced.
        segment: String,
    },
    /// The file could not be opened or mapped.
    #[error("cannot open {segment}: {source}")]
    Open {
        /// The file that could not be opened.
        segment: String,
        /// The disk's I/O error.
        source: io::Error,
    },
    /// The read needs a block that is not in memory. Only the non-blocking reads of
    /// [`Shard::at_hand`](crate::shard::Shard::at_hand) return this.
    #[error("the read needs a block that is not in memory")]
    Cold,
}

/// A part of a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The block of this number.
    Block(u32),
    /// The header at its beginning.
    Header,
    /// The footer at its end.
    Footer,
    /// The block table, which has the offset and length of each block.
    Places,
}

impl std::fmt::Display for Part {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Block(number) => write!(f, "block {number}"),
            Self::Header => f.write_str("the header"),
            Self::Footer => f.write_str("the footer"),
            Self::Places => f.write_str("the block table"),
        }
    }
}

/// Where a segment keeps its open file.
pub(crate) type Handle = maps::Handle<Open>;

/// The bounded set of mapped segment files, which all shards of a data directory share.
pub struct SegmentFiles {
    pub(crate) storage: Arc<dyn Storage>,
    /// The same object as `storage`.
    removals: Arc<Removals>,
    pub(crate) cache: BlockCache,
    pub(crate) plant: Planted,
    pub(crate) corruption: Corruption,
    pub(crate) row_budget: RowBudget,
    limits: MapLimits,
    maps: Mutex<Maps<Open>>,
    next_id: AtomicU64,
    pub(crate) decoded_blocks: AtomicU64,
    /// Files that are not to be opened.
    fenced: BTreeSet<String>,
    access: Access,
}

/// How a file is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Through a memory map, with a check of each block's CRC. A bad sector terminates the process.
    Map,
    /// With system calls, for merges, scrubs and inspection, which also check digests. A bad sector is an error.
    Read,
}

/// An open segment file whose footer and summary have been verified.
pub(crate) struct Open {
    map: Arc<dyn Map>,
    pub(crate) footer: Footer,
    pub(crate) summary: Summary,
    salt: Salt,
    access: Access,
}

impl SegmentFiles {
    /// The segments of a data directory; creates their folder if need be.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    pub fn new(
        storage: Arc<dyn Storage>,
        cache: BlockCache,
        limits: MapLimits,
    ) -> io::Result<Arc<Self>> {
        Self::planted(storage, cache, limits, Planted::default())
    }

    /// The same with the bug of an engine's [`Options`](crate::engine::Options::plant), for the tests that
    /// must find it.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    pub fn planted(
        storage: Arc<dyn Storage>,
        cache: BlockCache,
        limits: MapLimits,
        plant: impl Into<Planted>,
    ) -> io::Result<Arc<Self>> {
        storage.create_dir(SEGMENT_DIR)?;
        storage.sync_dir("")?;
        let fenced = fenced(&*storage)?;
        let access = Access::Map;
        let files = Self {
            plant: plant.into(),
            limits,
            fenced,
            access,
            ..Self::bare(Arc::new(Removals::new(storage)), cache)
        };
        Ok(Arc::new(files))
    }

    /// Opens the segments for inspection. It creates nothing and ignores fences.
    pub(crate) fn reading(storage: Arc<dyn Storage>, cache: BlockCache) -> Arc<Self> {
        Arc::new(Self::bare(Arc::new(Removals::new(storage)), cache))
    }

    /// A view of the same directory that reads with `pread` and has its own cache and its own
    /// limit of open files, so that background work evicts nothing that readers need.
    pub(crate) fn unshared(&self, cache_bytes: usize, open_files: usize) -> Arc<Self> {
        let mut files = Self::bare(self.removals.clone(), BlockCache::new(cache_bytes));
        files.limits.maps = open_files;
        Arc::new(files)
    }

    fn bare(removals: Arc<Removals>, cache: BlockCache) -> Self {
        Self {
            storage: removals.clone(),
            removals,
            cache,
            plant: Planted::default(),
            corruption: Corruption::default(),
            row_budget: RowBudget::default(),
            limits: MapLimits::default(),
            maps: Mutex::new(Maps::new()),
            next_id: AtomicU64::new(0),
            decoded_blocks: AtomicU64::new(0),
            fenced: BTreeSet::new(),
            access: Access::Read,
        }
    }

    /// Repeats the removal of the files that an I/O error has left behind.
    ///
    /// # Errors
    /// The I/O error and the path of a file that still cannot be removed.
    pub fn retry_removals(&self) -> io::Result<()> {
        self.removals.retry()
    }

    /// Maps that are open now, and their bytes.
    #[must_use]
    pub fn mapped(&self) -> (usize, u64) {
        lock(&self.maps).size()
    }

    /// Sets the memory that the shards share for caching small state rows. With 0, each keeps up to
    /// 1,024 rows.
    pub fn set_row_cache_bytes(&self, bytes: usize) {
        self.row_budget.store(bytes, Ordering::Relaxed);
    }

    /// The number of blocks that reads have decompressed and verified, because the cache lacked them.
    #[must_use]
    pub fn decoded_blocks(&self) -> u64 {
        self.decoded_blocks.load(Ordering::Relaxed)
    }

    /// The cache of decompressed blocks.
    #[must_use]
    pub fn cache(&self) -> &BlockCache {
        &self.cache
    }

    /// Whether a read of the file raised SIGBUS in an earlier run.
    pub(crate) fn is_fenced(&self, path: &str) -> bool {
        self.fenced.contains(path)
    }

    /// A handle for a segment whose file is not open yet.
    pub(crate) fn handle(&self) -> Arc<Handle> {
        Handle::new(self.next_id.fetch_add(1, Ordering::Relaxed))
    }

    pub(crate) fn open(
        &self,
        handle: &Arc<Handle>,
        path: &str,
        name: Name,
    ) -> Result<Arc<Open>, ReadError> {
        if self.fenced.contains(path) {
            return Err(ReadError::Fenced {
                segment: path.to_owned(),
            });
        }
        let open = Open::new(&*self.storage, path, Some(name), self.access)?;
        let mut limits = self.limits;
        if open.map.has_descriptor() {
            limits.maps = limits.maps.min(MapLimits::DESCRIPTORS);
        }
        let (open, closed) = lock(&self.maps).enter(handle, Arc::new(open), limits);
        drop(closed);
        Ok(open)
    }

    /// Closes a segment's file, if it is open.
    pub(crate) fn close(&self, handle: &Handle) {
        let closed = lock(&self.maps).close(handle);
        drop(closed);
    }
}

impl maps::Measured for Open {
    fn bytes(&self) -> u64 {
        self.footer.file_bytes
    }

    fn blocks(&self) -> u32 {
        self.footer.blocks
    }
}

impl Open {
    /// Opens a file; `name` is who it must be, if that is known.
    pub(crate) fn new(
        storage: &dyn Storage,
        path: &str,
        name: Option<Name>,
        access: Access,
    ) -> Result<Self, ReadError> {
        let map = match access {
            Access::Map => storage.map(path),
            Access::Read => storage.read(path),
        };
        let map = map.map_err(|source| ReadError::Open {
            segment: path.to_owned(),
            source,
        })?;
        let damaged = |part, reason| ReadError::Damaged {
            segment: path.to_owned(),
            part,
            reason,
        };
        let mut bytes = [0; FOOTER_BYTES];
        let end = map.len().checked_sub(FOOTER_BYTES as u64);
        if !end.is_some_and(|at| map.copy(&mut bytes, at)) {
            return Err(damaged(Part::Footer, "the file is shorter than a footer"));
        }
        let footer = Footer::decode(&bytes).map_err(|reason| damaged(Part::Footer, reason))?;
        let places = u64::from(footer.blocks) * PLACE_BYTES as u64;
        if name.is_some_and(|name| name != footer.name)
            || footer.file_bytes != map.len()
            || footer.places.checked_add(places) != end
            || footer.blocks == 0
        {
            return Err(damaged(Part::Footer, "it belongs to another file"));
        }
        let mut bytes = [0; HEADER_BYTES];
        if !map.copy(&mut bytes, 0) || bytes != header(&footer.name, footer.version) {
            return Err(damaged(Part::Header, "it does not match the footer"));
        }
        let salt = footer.name.salt();
        let number = footer.blocks - 1;
        let part = Part::Block(number);
        let content = read(&*map, &footer, &salt, number, Kind::Summary, Access::Read)
            .map_err(|reason| damaged(part, reason))?;
        let summary = Summary::decode(&content).ok_or(damaged(part, "the summary's fields"))?;
        Ok(Self {
            map,
            footer,
            summary,
            salt,
            access,
        })
    }

    /// Where a block stands; `None` if there is none of the number.
    pub(crate) fn place(&self, number: u32) -> Option<(u64, u32)> {
        place(&*self.map, &self.footer, number)
    }

    /// Whether a block can be copied without waiting for the disk, as far as can be
    /// told: a page may leave memory at any moment.
    pub(crate) fn is_at_hand(&self, number: u32) -> bool {
        let at = self.footer.places + u64::from(number) * PLACE_BYTES as u64;
        self.map.is_resident(at, PLACE_BYTES as u64)
            && self
                .place(number)
                .is_none_or(|(at, len)| self.map.is_resident(at, u64::from(len)))
    }

    /// Has the disk read the pages of a block with one request. The copy would otherwise fault on each in turn.
    /// If the block is not in memory, the disk also reads the next `ahead` bytes.
    pub(crate) fn request(&self, number: u32, ahead: u64) {
        if let (Access::Map, Some((at, len))) = (self.access, self.place(number))
            && !self.map.is_resident(at, len.into())
            && ahead > 0
        {
            self.map.is_resident(at.saturating_add(len.into()), ahead);
        }
    }

    /// Copies a block and verifies the copy.
    pub(crate) fn read(&self, number: u32, kind: Kind) -> Result<Vec<u8>, &'static str> {
        read(
            &*self.map,
            &self.footer,
            &self.salt,
            number,
            kind,
            self.access,
        )
    }

    /// Copies a block of any kind and verifies the copy.
    pub(crate) fn read_any(&self, number: u32) -> Result<block::Opened, &'static str> {
        let mut bytes = Stored::new();
        copy(&*self.map, &self.footer, number, &mut bytes)?;
        block::open(&self.salt, number, &bytes)
    }

    /// The raw bytes of the block table.
    pub(crate) fn places(&self) -> Option<Vec<u8>> {
        let mut places = vec![0; self.footer.blocks as usize * PLACE_BYTES];
        self.map
            .copy(&mut places, self.footer.places)
            .then_some(places)
    }
}

/// The segments under which the disk failed in earlier runs.
pub(crate) fn fenced(storage: &dyn Storage) -> io::Result<BTreeSet<String>> {
    let file = match storage.open(FAULTS) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        file => file?,
    };
    // A line a death; one that is cut short names no file.
    let len = file.len()?.min(1 << 20);
    let mut bytes = vec![0; usize::try_from(len).expect("at most a MiB")];
    file.read_at(&mut bytes, 0)?;
    Ok(String::from_utf8_lossy(&bytes)
        .lines()
        .map(str::to_owned)
        .collect())
}

fn place(map: &dyn Map, footer: &Footer, number: u32) -> Option<(u64, u32)> {
    let mut bytes = [0; PLACE_BYTES];
    let at = footer.places + u64::from(number) * PLACE_BYTES as u64;
    let there = number < footer.blocks && map.copy(&mut bytes, at);
    let mut input = Input(&bytes);
    if there {
        Some((input.u64()?, input.u32()?))
    } else {
        None
    }
}

/// The stored bytes of a block. A usual one fits on the stack.
type Stored = smallvec::SmallVec<u8, 8192>;

fn copy(
    map: &dyn Map,
    footer: &Footer,
    number: u32,
    bytes: &mut Stored,
) -> Result<(), &'static str> {
    let (at, len) = place(map, footer, number).ok_or("there is no such block")?;
    if at
        .checked_add(u64::from(len))
        .is_none_or(|end| end > footer.places)
    {
        return Err("its offset is beyond the last block");
    }
    bytes.resize(len as usize, 0);
    map.copy(bytes, at)
        .then_some(())
        .ok_or("its offset is beyond the end of the file")
}

fn read(
    map: &dyn Map,
    footer: &Footer,
    salt: &Salt,
    number: u32,
    kind: Kind,
    access: Access,
) -> Result<Vec<u8>, &'static str> {
    let mut bytes = Stored::new();
    copy(map, footer, number, &mut bytes)?;
    // A merge gives its rows a new digest, so it must check the old one.
    let opened = match access {
        Access::Map => block::open_by_crc(salt, number, &bytes),
        Access::Read => block::open(salt, number, &bytes),
    }?;
    if opened.kind == kind {
        Ok(opened.content)
    } else {
        Err("it is the wrong kind of block")
    }
}
