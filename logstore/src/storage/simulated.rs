//! An in-memory disk that simulates faults deterministically from a seed.
//!
//! It tracks the durable content and the unsynced writes of each file, and the durable names and unsynced
//! changes of each directory. [`SimulatedDisk::crash`] simulates a power loss: any subset of the 512-byte
//! sectors of each unsynced write survives, in any order, and each unsynced directory change may survive.
//! As in Linux's page cache, the writes of a failed sync stay visible but never become durable.
//!
//! Known limit: a new directory is durable at once.

use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, Mutex, MutexGuard},
};

use crate::storage::{File, Map, Storage};

mod handles;
mod state;

pub use state::{ColdRead, Fault, SECTOR};

use handles::{SimulatedFile, SimulatedMap};
use state::{Inode, NameChange, Random, State, lock, parent};

/// A simulated disk. Its clones share the same state.
#[derive(Clone)]
pub struct SimulatedDisk {
    state: Arc<Mutex<State>>,
}

impl Default for SimulatedDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl SimulatedDisk {
    /// An empty disk without a limit.
    #[must_use]
    pub fn new() -> Self {
        let mut state = State::default();
        state.directories.insert(String::new());
        Self {
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Plans a fault for the effect with a number (see [`SimulatedDisk::effects`]).
    pub fn plan(&self, effect: u64, fault: Fault) {
        self.lock().faults.insert(effect, fault);
    }

    /// How many effects there have been.
    #[must_use]
    pub fn effects(&self) -> u64 {
        self.lock().effects
    }

    /// Bounds the bytes of all files; writes beyond it get ENOSPC.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.lock().capacity = bytes;
    }

    /// Makes it a file system without hard links.
    pub fn refuse_links(&self) {
        self.lock().refuses_links = true;
    }

    /// Bytes of all files. One with several names counts once.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.lock().used()
    }

    /// Whether a planned [`Fault::PowerOff`] has come.
    #[must_use]
    pub fn is_off(&self) -> bool {
        self.lock().off
    }

    /// Simulates a power loss and a restart. The seed decides which unsynced changes survive. Existing
    /// handles become invalid, and planned faults are cleared.
    pub fn crash(&self, seed: u64) {
        let mut random = Random(seed);
        let mut state = self.lock();
        for inode in &mut state.inodes {
            inode.crash(&mut random);
        }
        let mut names = state.durable_names.clone();
        for change in std::mem::take(&mut state.pending_names) {
            if random.chance() {
                change.apply(&mut names);
            }
        }
        state.names.clone_from(&names);
        state.durable_names = names;
        state.restart();
    }

    /// Ends the process and leaves the page cache: everything written stays
    /// visible, what was not synced is still not durable.
    pub fn kill(&self) {
        self.lock().restart();
    }

    /// Flips bits of a byte, durable and visible.
    ///
    /// # Errors
    /// If there is no such file or byte.
    pub fn flip(&self, path: &str, offset: usize, mask: u8) -> io::Result<()> {
        let mut state = self.lock();
        let inode = state.inode(path)?;
        for bytes in [&mut inode.current, &mut inode.durable] {
            *bytes.get_mut(offset).ok_or(io::ErrorKind::UnexpectedEof)? ^= mask;
        }
        Ok(())
    }

    /// Overwrites durable and visible bytes.
    ///
    /// # Errors
    /// If there is no such file or range.
    pub fn overwrite(&self, path: &str, offset: usize, with: &[u8]) -> io::Result<()> {
        let mut state = self.lock();
        let inode = state.inode(path)?;
        for bytes in [&mut inode.current, &mut inode.durable] {
            bytes
                .get_mut(offset..offset + with.len())
                .ok_or(io::ErrorKind::UnexpectedEof)?
                .copy_from_slice(with);
        }
        Ok(())
    }

    /// Nothing that is mapped is in memory any more; what is read comes back, page
    /// by page.
    pub fn evict(&self) {
        for inode in &mut self.lock().inodes {
            inode.warm = Some(BTreeSet::new());
        }
    }

    /// Reads of maps that had to wait for the disk since it began.
    #[must_use]
    pub fn cold_reads(&self) -> Vec<ColdRead> {
        self.lock().cold_reads.clone()
    }

    /// The visible bytes of a file.
    ///
    /// # Errors
    /// If there is no such file.
    pub fn bytes(&self, path: &str) -> io::Result<Vec<u8>> {
        Ok(self.lock().inode(path)?.current.clone())
    }

    /// The names of all files.
    #[must_use]
    pub fn files(&self) -> Vec<String> {
        self.lock().names.keys().cloned().collect()
    }

    /// A disk of its own with the same content, pending writes included; no plans.
    #[must_use]
    pub fn duplicate(&self) -> Self {
        let state = self.lock();
        let mut copy = State {
            inodes: state.inodes.clone(),
            names: state.names.clone(),
            durable_names: state.durable_names.clone(),
            pending_names: state.pending_names.clone(),
            directories: state.directories.clone(),
            capacity: state.capacity,
            refuses_links: state.refuses_links,
            ..State::default()
        };
        copy.close_all();
        Self {
            state: Arc::new(Mutex::new(copy)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    fn file(&self, state: &mut State, inode: usize) -> io::Result<Arc<dyn File>> {
        if state.inodes[inode].maps > 0 {
            return Err(io::ErrorKind::ExecutableFileBusy.into());
        }
        state.inodes[inode].writers += 1;
        Ok(Arc::new(SimulatedFile {
            state: Arc::clone(&self.state),
            inode,
            life: state.life,
        }))
    }

    fn view(&self, path: &str, is_map: bool) -> io::Result<Arc<dyn Map>> {
        let mut state = self.lock();
        state.powered()?;
        let inode = *state.names.get(path).ok_or(io::ErrorKind::NotFound)?;
        let found = &mut state.inodes[inode];
        if is_map && found.writers > 0 {
            return Err(io::ErrorKind::ExecutableFileBusy.into());
        }
        found.maps += usize::from(is_map);
        let len = found.current.len() as u64;
        Ok(Arc::new(SimulatedMap {
            state: Arc::clone(&self.state),
            inode,
            len,
            life: state.life,
            is_map,
        }))
    }
}

impl Storage for SimulatedDisk {
    fn open(&self, path: &str) -> io::Result<Arc<dyn File>> {
        let mut state = self.lock();
        state.powered()?;
        let inode = *state.names.get(path).ok_or(io::ErrorKind::NotFound)?;
        self.file(&mut state, inode)
    }

    fn map(&self, path: &str) -> io::Result<Arc<dyn Map>> {
        self.view(path, true)
    }

    fn read(&self, path: &str) -> io::Result<Arc<dyn Map>> {
        self.view(path, false)
    }

    fn create(&self, path: &str) -> io::Result<Arc<dyn File>> {
        let mut state = self.lock();
        state.name_effect()?;
        let inode = state.inodes.len();
        state.add_name(path, inode)?;
        state.inodes.push(Inode::default());
        self.file(&mut state, inode)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.lock();
        state.name_effect()?;
        let inode = state.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        state.names.insert(to.to_owned(), inode);
        state.pending_names.push(NameChange::Rename {
            from: from.to_owned(),
            to: to.to_owned(),
        });
        Ok(())
    }

    fn link(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.lock();
        if state.refuses_links {
            return Err(io::ErrorKind::Unsupported.into());
        }
        state.name_effect()?;
        let inode = *state.names.get(from).ok_or(io::ErrorKind::NotFound)?;
        state.add_name(to, inode)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        let mut state = self.lock();
        state.name_effect()?;
        state.names.remove(path).ok_or(io::ErrorKind::NotFound)?;
        state.pending_names.push(NameChange::Remove {
            path: path.to_owned(),
        });
        Ok(())
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let state = self.lock();
        state.powered()?;
        if !state.directories.contains(dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let mut names: BTreeSet<String> = BTreeSet::new();
        for path in state.names.keys().chain(&state.directories) {
            if !path.is_empty() && parent(path) == dir {
                names.insert(path.rsplit('/').next().unwrap_or(path).to_owned());
            }
        }
        Ok(names.into_iter().collect())
    }

    fn create_dir(&self, dir: &str) -> io::Result<()> {
        let mut state = self.lock();
        state.powered()?;
        let mut path = String::new();
        for part in dir.split('/').filter(|part| !part.is_empty()) {
            if !path.is_empty() {
                path.push('/');
            }
            path.push_str(part);
            state.directories.insert(path.clone());
        }
        Ok(())
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        let mut state = self.lock();
        state.name_effect()?;
        let pending = std::mem::take(&mut state.pending_names);
        for change in pending {
            if change.directory() == dir {
                change.apply(&mut state.durable_names);
            } else {
                state.pending_names.push(change);
            }
        }
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let state = self.lock();
        state.powered()?;
        Ok(state
            .capacity
            .map_or(u64::MAX, |capacity| capacity.saturating_sub(state.used())))
    }
}

#[cfg(test)]
mod tests;
