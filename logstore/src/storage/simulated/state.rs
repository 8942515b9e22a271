//! The state of a simulated disk: its visible data, its durable data and its unsynced changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Mutex, MutexGuard},
};

/// What survives of a write survives in pieces of this size.
pub const SECTOR: usize = 512;

/// A fault to inject. Its time is given in effects, which are the calls that change the disk, counted from
/// 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The effect does not happen, and nothing after it does: the power is off.
    PowerOff,
    /// The effect fails with EIO. A write leaves its first half, a sync leaves
    /// everything visible and nothing durable.
    Io,
    /// The effect fails with ENOSPC and does nothing.
    NoSpace,
    /// A write stops half-way and says so.
    Short,
    /// A write goes to this many bytes after its place and says nothing.
    Misdirected(u64),
    /// A write has this bit (of its bytes, modulo) flipped and says nothing.
    Flip(u64),
}

/// A read of a map that had to wait for the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColdRead {
    /// The name of the thread that waited.
    pub thread: String,
    /// A number of the file.
    pub file: usize,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) inodes: Vec<Inode>,
    pub(super) names: BTreeMap<String, usize>,
    pub(super) durable_names: BTreeMap<String, usize>,
    pub(super) pending_names: Vec<NameChange>,
    pub(super) directories: BTreeSet<String>,
    pub(super) effects: u64,
    pub(super) faults: BTreeMap<u64, Fault>,
    pub(super) off: bool,
    /// Rises at each restart: handles of an earlier life are dead.
    pub(super) life: u64,
    pub(super) capacity: Option<u64>,
    pub(super) refuses_links: bool,
    pub(super) cold_reads: Vec<ColdRead>,
}

#[derive(Default, Clone)]
pub(super) struct Inode {
    /// Pages of the maps that are in memory; without, all of them are.
    pub(super) warm: Option<BTreeSet<usize>>,
    pub(super) current: Vec<u8>,
    pub(super) durable: Vec<u8>,
    pub(super) pending: Vec<Change>,
    /// Handles of this life that may write, and maps.
    pub(super) writers: usize,
    pub(super) maps: usize,
}

#[derive(Clone)]
pub(super) struct Change {
    pub(super) offset: usize,
    pub(super) bytes: Vec<u8>,
}

#[derive(Clone)]
pub(super) enum NameChange {
    Create { path: String, inode: usize },
    Rename { from: String, to: String },
    Remove { path: String },
}

pub(super) fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state
        .lock()
        .expect("no call panics while it holds the disk")
}

impl State {
    pub(super) fn used(&self) -> u64 {
        let live: BTreeSet<usize> = self.names.values().copied().collect();
        live.iter()
            .map(|inode| self.inodes[*inode].current.len() as u64)
            .sum()
    }

    pub(super) fn inode(&mut self, path: &str) -> io::Result<&mut Inode> {
        let inode = *self.names.get(path).ok_or(io::ErrorKind::NotFound)?;
        Ok(&mut self.inodes[inode])
    }

    pub(super) fn add_name(&mut self, path: &str, inode: usize) -> io::Result<()> {
        if self.names.contains_key(path) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        if !self.directories.contains(parent(path)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let path = path.to_owned();
        self.names.insert(path.clone(), inode);
        self.pending_names.push(NameChange::Create { path, inode });
        Ok(())
    }

    pub(super) fn restart(&mut self) {
        self.off = false;
        self.life += 1;
        self.faults.clear();
        self.close_all();
    }

    /// No handle of an earlier life counts.
    pub(super) fn close_all(&mut self) {
        for inode in &mut self.inodes {
            (inode.writers, inode.maps) = (0, 0);
        }
    }

    pub(super) fn powered(&self) -> io::Result<()> {
        if self.off {
            Err(io::Error::other("the power is off"))
        } else {
            Ok(())
        }
    }

    /// Counts an effect: the fault that is planned for it, if it happens all the same.
    pub(super) fn effect(&mut self) -> io::Result<Option<Fault>> {
        self.powered()?;
        self.effects += 1;
        match self.faults.remove(&self.effects) {
            Some(Fault::PowerOff) => {
                self.off = true;
                self.powered()?;
                Ok(None)
            }
            Some(Fault::NoSpace) => Err(io::ErrorKind::StorageFull.into()),
            other => Ok(other),
        }
    }

    /// An effect that either happens or fails as a whole.
    pub(super) fn name_effect(&mut self) -> io::Result<()> {
        match self.effect()? {
            Some(Fault::Io) => Err(io::Error::from_raw_os_error(5)),
            _ => Ok(()),
        }
    }
}

impl Inode {
    pub(super) fn crash(&mut self, random: &mut Random) {
        let mut pieces = Vec::new();
        for change in std::mem::take(&mut self.pending) {
            let Change { offset, bytes } = change;
            let mut at = 0;
            while at < bytes.len() {
                let upto = (SECTOR - (offset + at) % SECTOR).min(bytes.len() - at);
                let piece = bytes[at..at + upto].to_vec();
                pieces.push(Change {
                    offset: offset + at,
                    bytes: piece,
                });
                at += upto;
            }
        }
        // A shuffled order is any order; a coin for each piece is any subset. At the
        // extremes all or nothing survives, which a coin alone would hardly ever do.
        let keep = random.below(4);
        for index in (1..pieces.len()).rev() {
            pieces.swap(index, random.below(index + 1));
        }
        for piece in pieces {
            if keep == 0 || (keep != 1 && random.chance()) {
                piece.apply(&mut self.durable);
            }
        }
        self.current.clone_from(&self.durable);
    }
}

impl Change {
    pub(super) fn apply(&self, to: &mut Vec<u8>) {
        let Self { offset, bytes } = self;
        if to.len() < offset + bytes.len() {
            to.resize(offset + bytes.len(), 0);
        }
        to[*offset..offset + bytes.len()].copy_from_slice(bytes);
    }
}

impl NameChange {
    pub(super) fn apply(&self, names: &mut BTreeMap<String, usize>) {
        match self {
            Self::Create { path, inode } => {
                names.insert(path.clone(), *inode);
            }
            Self::Rename { from, to } => {
                if let Some(inode) = names.remove(from) {
                    names.insert(to.clone(), inode);
                }
            }
            Self::Remove { path } => {
                names.remove(path);
            }
        }
    }

    pub(super) fn directory(&self) -> &str {
        match self {
            Self::Create { path, .. } | Self::Remove { path } => parent(path),
            Self::Rename { to, .. } => parent(to),
        }
    }
}

pub(super) fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// SplitMix64 (Steele, Lea, Flood 2014): small, seeded, the same everywhere.
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.next() % bound as u64).expect("below a usize")
    }

    pub(super) fn chance(&mut self) -> bool {
        self.next() & 1 == 0
    }
}
