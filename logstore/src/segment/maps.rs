//! Bounds the open segment files of a node.
//!
//! Each segment holds its own open file, so a read takes no lock that other segments share. At the limit,
//! files are closed with the CLOCK algorithm. A reader keeps a closed file alive until its copy is done.

use super::files::{MapLimits, Open};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

/// Where a segment keeps its open file.
pub(crate) struct Handle {
    /// It is unique within the node, and names the segment's blocks in the cache.
    pub(crate) id: u64,
    open: Mutex<Option<Arc<Open>>>,
    is_used: AtomicBool,
}

impl Handle {
    pub(super) fn new(id: u64) -> Arc<Self> {
        Arc::new(Self {
            id,
            open: Mutex::default(),
            is_used: AtomicBool::new(false),
        })
    }

    /// The file, if it is open.
    pub(crate) fn opened(&self) -> Option<Arc<Open>> {
        self.is_used.store(true, Relaxed);
        lock(&self.open).clone()
    }
}

/// The handles that have an open file.
#[derive(Default)]
pub(super) struct Maps {
    handles: BTreeMap<u64, Arc<Handle>>,
    /// The id from which the next search for an unused file starts.
    hand: u64,
    bytes: u64,
}

impl Maps {
    /// The number of open files, and their bytes.
    pub(super) fn size(&self) -> (usize, u64) {
        (self.handles.len(), self.bytes)
    }

    /// Gives a handle its file, unless another thread has done so meanwhile.
    pub(super) fn enter(
        &mut self,
        handle: &Arc<Handle>,
        open: Open,
        limits: MapLimits,
    ) -> Arc<Open> {
        if let Some(open) = handle.opened() {
            return open;
        }
        let bytes = open.footer.file_bytes;
        while (self.handles.len() >= limits.maps || self.bytes + bytes > limits.bytes)
            && let Some(unused) = self.next_unused()
        {
            self.close(&unused);
        }
        self.bytes += bytes;
        self.handles.insert(handle.id, Arc::clone(handle));
        Arc::clone(lock(&handle.open).insert(Arc::new(open)))
    }

    /// Closes a handle's file, and returns it if it was open.
    pub(super) fn close(&mut self, handle: &Handle) -> Option<Arc<Open>> {
        let open = lock(&handle.open).take()?;
        self.handles.remove(&handle.id);
        self.bytes -= open.footer.file_bytes;
        Some(open)
    }

    /// The next file that nobody has read since the hand passed it. After one full turn it is any file.
    fn next_unused(&mut self) -> Option<Arc<Handle>> {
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
