//! Bounds the open segment files of a node.
//!
//! Each segment holds its own open file, so a read takes no lock that other segments share. At the limit,
//! files are closed with the CLOCK algorithm. A reader keeps a closed file alive until its copy is done.

use crate::mmap::WATCHED;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
};

/// The limits on mapped segment files.
#[derive(Clone, Copy, Debug)]
pub struct MapLimits {
    /// Files at once. Default: 4,096.
    pub maps: usize,
    /// Bytes at once; a file that is larger is mapped alone. Default: no limit.
    pub bytes: u64,
}

impl MapLimits {
    /// The limit on open files that are read with system calls, each of which takes a file descriptor.
    pub const DESCRIPTORS: usize = 384;

    /// The limits for a process that may have this many memory maps (`vm.max_map_count`). A quarter of them
    /// is left for its memory and threads.
    #[must_use]
    pub fn for_map_count(count: usize) -> Self {
        Self {
            maps: (count - count / 4).min(WATCHED),
            ..Self::default()
        }
    }
}

impl Default for MapLimits {
    fn default() -> Self {
        Self {
            maps: 4096,
            bytes: u64::MAX,
        }
    }
}

/// What this module needs to know of an open file.
pub(crate) trait Measured {
    fn bytes(&self) -> u64;
    fn blocks(&self) -> u32;
}

/// Where a segment keeps its open file.
pub(crate) struct Handle<F> {
    /// It is unique within the node, and names the segment's blocks in the cache.
    pub(crate) id: u64,
    open: Mutex<Option<Arc<F>>>,
    is_used: AtomicBool,
    blocks: AtomicU32,
}

impl<F> Handle<F> {
    pub(super) fn new(id: u64) -> Arc<Self> {
        Arc::new(Self {
            id,
            open: Mutex::default(),
            is_used: AtomicBool::new(false),
            blocks: AtomicU32::new(0),
        })
    }

    /// The number of the file's blocks, or 0 if it has never been open.
    pub(crate) fn blocks(&self) -> u32 {
        self.blocks.load(Relaxed)
    }

    /// The file, if it is open.
    pub(crate) fn opened(&self) -> Option<Arc<F>> {
        self.is_used.store(true, Relaxed);
        lock(&self.open).clone()
    }
}

/// The handles that have an open file.
pub(super) struct Maps<F> {
    handles: BTreeMap<u64, Arc<Handle<F>>>,
    /// The id from which the next search for an unused file starts.
    hand: u64,
    bytes: u64,
}

impl<F: Measured> Maps<F> {
    pub(super) const fn new() -> Self {
        Self {
            handles: BTreeMap::new(),
            hand: 0,
            bytes: 0,
        }
    }

    /// The number of open files, and their bytes.
    pub(super) fn size(&self) -> (usize, u64) {
        (self.handles.len(), self.bytes)
    }

    /// Gives a handle its file, unless another thread has done so meanwhile. Also returns the files that this
    /// has [closed](Self::close).
    pub(super) fn enter(
        &mut self,
        handle: &Arc<Handle<F>>,
        open: Arc<F>,
        limits: MapLimits,
    ) -> (Arc<F>, Vec<Arc<F>>) {
        if let Some(known) = handle.opened() {
            return (known, vec![open]);
        }
        let (bytes, mut closed) = (open.bytes(), Vec::new());
        while (self.handles.len() >= limits.maps || self.bytes + bytes > limits.bytes)
            && let Some(unused) = self.next_unused()
        {
            closed.extend(self.close(&unused));
        }
        self.bytes += bytes;
        handle.blocks.store(open.blocks(), Relaxed);
        self.handles.insert(handle.id, Arc::clone(handle));
        (Arc::clone(lock(&handle.open).insert(open)), closed)
    }

    /// Takes a handle's file, if it is open. The caller drops it after unlocking, because unmapping a large file
    /// takes milliseconds.
    #[must_use]
    pub(super) fn close(&mut self, handle: &Handle<F>) -> Option<Arc<F>> {
        let open = lock(&handle.open).take()?;
        self.handles.remove(&handle.id);
        self.bytes -= open.bytes();
        Some(open)
    }

    /// The next file that nobody has read since the hand passed it. After one full turn it is any file.
    fn next_unused(&mut self) -> Option<Arc<Handle<F>>> {
        let turn = || {
            let (ahead, behind) = (self.hand.., ..self.hand);
            self.handles.range(ahead).chain(self.handles.range(behind))
        };
        let unused = turn().find(|(_, handle)| !handle.is_used.swap(false, Relaxed));
        let handle = Arc::clone(unused.or_else(|| turn().next())?.1);
        self.hand = handle.id;
        Some(handle)
    }
}

/// Ignores lock poisoning, because a panic can at worst leave a file missing from the list.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
