//! Tracks what is durable on each disk at every moment, for the durability oracle.
//!
//! A wrapper between the node and its disk parses WAL frames from the written bytes. A frame counts as
//! durable once a sync of its file has succeeded, whatever the node claims. At each start, the ledger
//! checks that recovery finds all of it.

use std::{
    collections::{BTreeMap, VecDeque},
    io, mem,
    sync::{Arc, Mutex},
};

use chat_proto::ids::ShardId;
use logstore::{
    log_index::LogIndex,
    storage::{File, Map, Storage, simulated::SimulatedDisk},
    wal::frame::{self, RecordHeader, kind},
};
use xxhash_rust::xxh3::xxh3_64;

use crate::{chance::Chance, trace};

/// Of so many of the newest frames it is known where they stand.
const FRAMES: usize = 64;

/// The durable state of one replica.
#[derive(Clone, Debug, Default)]
pub(crate) struct Kept {
    /// The replica's id, once its identity is synced.
    pub(crate) id: u64,
    pub(crate) term: u64,
    pub(crate) vote: u64,
    /// Segments hold everything up to here.
    base: u64,
    /// Of the entries behind that.
    terms: Vec<u64>,
}

impl Kept {
    /// As a start has found it.
    pub(crate) fn of(id: u64, log: &LogIndex, flushed: u64) -> Self {
        let base = flushed.max(log.first_position() - 1);
        let entries = base + 1..=log.last_position();
        Self {
            id,
            term: log.hard_state().term,
            vote: log.hard_state().vote,
            base,
            terms: entries
                .map(|position| log.term(position).unwrap())
                .collect(),
        }
    }

    pub(crate) const fn last(&self) -> u64 {
        self.base + self.terms.len() as u64
    }

    /// Whether it has this entry.
    pub(crate) fn has(&self, position: u64, term: u64) -> bool {
        position <= self.base || self.terms.get((position - self.base - 1) as usize) == Some(&term)
    }

    /// Whether it can vote for nobody else in this term.
    pub(crate) fn is_bound(&self, term: u64, candidate: u64) -> bool {
        self.term > term || (self.term, self.vote) == (term, candidate)
    }

    fn take(&mut self, record: &RecordHeader, vote: u64) {
        match record.kind {
            kind::ENTRY if record.position > self.base => {
                self.terms
                    .resize((record.position - self.base - 1) as usize, 0);
                assert!(
                    self.terms.last().is_none_or(|last| *last <= record.term),
                    "log matching: terms fall in a log on a disk, at {} of shard {}",
                    record.position,
                    record.shard
                );
                self.terms.push(record.term);
            }
            kind::REPLICA_CREATED => *self = Self::default(),
            kind::NAMED => self.id = vote,
            kind::HARD_STATE => (self.term, self.vote) = (record.term, vote),
            kind::INSTALLED => {
                let RecordHeader { position, term, .. } = *record;
                assert!(
                    position <= self.base || position >= self.last() || !self.has(position, term),
                    "durability: a snapshot truncates newer entries, at {position} of shard {}",
                    record.shard
                );
                (self.base, self.terms) = (position, Vec::new());
            }
            _ => {}
        }
    }
}

/// A frame that was written.
struct Frame {
    path: Arc<str>,
    offset: u64,
    /// Without its padding.
    bytes: usize,
    /// Each with the vote of a hard state or the id of an identity. Copies of older records say nothing new, and are left out.
    records: Vec<(RecordHeader, u64)>,
}

impl Frame {
    fn read(path: &Arc<str>, offset: u64, bytes: &[u8]) -> Option<Self> {
        let (mut headers, mut records) = (Vec::new(), Vec::new());
        frame::decode(bytes, &mut headers).ok()?;
        let mut at = frame::HEADER + headers.len() * frame::RECORD;
        for header in headers {
            let vote = bytes[at..]
                .first_chunk()
                .copied()
                .map_or(0, u64::from_le_bytes);
            at += header.length as usize;
            if header.flags & frame::MOVED == 0 {
                records.push((header, vote));
            }
        }
        Some(Self {
            path: Arc::clone(path),
            offset,
            bytes: at,
            records,
        })
    }
}

#[derive(Default)]
struct Synced {
    replicas: BTreeMap<u16, Kept>,
    frames: VecDeque<Frame>,
    /// The next frame is written in part, and then fails with ENOSPC.
    fills: bool,
}

/// A wrapper around a node's simulated disk that records which WAL frames are synced.
#[derive(Clone)]
pub(crate) struct Durable {
    node: usize,
    disk: SimulatedDisk,
    synced: Arc<Mutex<Synced>>,
}

impl Durable {
    pub(crate) fn new(node: usize, disk: SimulatedDisk) -> Self {
        Self {
            node,
            disk,
            synced: Arc::default(),
        }
    }

    /// The same node with another disk: what it had promised still counts.
    pub(crate) fn on(&self, disk: SimulatedDisk) -> Self {
        Self {
            disk,
            ..self.clone()
        }
    }

    pub(crate) fn with<T>(&self, shard: ShardId, look: impl FnOnce(&mut Kept) -> T) -> T {
        look(
            self.synced
                .lock()
                .unwrap()
                .replicas
                .entry(shard.0)
                .or_default(),
        )
    }

    pub(crate) fn fill_in_next_frame(&self, fills: bool) {
        self.synced.lock().unwrap().fills = fills;
    }

    /// A byte of a recent frame. Never of the last: damage there cannot be told from a write that was torn.
    pub(crate) fn proven_byte(&self, chance: &mut Chance) -> Option<(String, usize)> {
        let frames = &self.synced.lock().unwrap().frames;
        let proven = frames.len().checked_sub(1).filter(|proven| *proven > 0)?;
        let frame = &frames[chance.index(proven)];
        Some((
            frame.path.to_string(),
            frame.offset as usize + chance.index(frame.bytes),
        ))
    }

    fn watch(&self, path: &str, file: Arc<dyn File>) -> Arc<dyn File> {
        Arc::new(Watched {
            of: self.clone(),
            place: xxh3_64(path.as_bytes()) ^ self.node as u64,
            path: path.into(),
            file,
            unsynced: Mutex::default(),
        })
    }
}

impl Storage for Durable {
    fn open(&self, path: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.watch(path, self.disk.open(path)?))
    }

    fn create(&self, path: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.watch(path, self.disk.create(path)?))
    }

    fn map(&self, path: &str) -> io::Result<Arc<dyn Map>> {
        self.disk.map(path)
    }

    fn read(&self, path: &str) -> io::Result<Arc<dyn Map>> {
        self.disk.read(path)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        trace::bytes(xxh3_64(from.as_bytes()), to.as_bytes());
        self.disk.rename(from, to)
    }

    fn link(&self, from: &str, to: &str) -> io::Result<()> {
        trace::bytes(xxh3_64(from.as_bytes()), to.as_bytes());
        self.disk.link(from, to)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        trace::bytes(self.node as u64, path.as_bytes());
        self.disk.remove(path)
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.disk.list(dir)
    }

    fn create_dir(&self, dir: &str) -> io::Result<()> {
        self.disk.create_dir(dir)
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes()
    }
}

struct Watched {
    of: Durable,
    /// Node and path, for the trace's hash.
    place: u64,
    path: Arc<str>,
    file: Arc<dyn File>,
    unsynced: Mutex<Vec<Frame>>,
}

impl File for Watched {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        trace::bytes(self.place.wrapping_add(offset), bytes);
        let is_wal = self.path.starts_with("wal/");
        // A start may write the first block of a file again, which is no new frame.
        let is_repeated = || {
            let mut old = [0; frame::BLOCK];
            offset == 0 && self.file.read_at(&mut old, 0).is_ok() && old == bytes
        };
        let frame = (is_wal && !is_repeated()).then(|| Frame::read(&self.path, offset, bytes));
        let frame = frame.flatten();
        if let Some(frame) = frame.as_ref().filter(|it| !it.records.is_empty())
            && mem::take(&mut self.of.synced.lock().unwrap().fills)
        {
            self.file.write_at(&bytes[..frame.bytes / 2], offset)?;
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.file.write_at(bytes, offset)?;
        self.unsynced.lock().unwrap().extend(frame);
        Ok(())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn sync(&self) -> io::Result<()> {
        // What a failed sync has not written, no later one does.
        let frames = mem::take(&mut *self.unsynced.lock().unwrap());
        self.file.sync()?;
        let mut synced = self.of.synced.lock().unwrap();
        for frame in frames {
            for (record, vote) in &frame.records {
                synced
                    .replicas
                    .entry(record.shard)
                    .or_default()
                    .take(record, *vote);
                let what = match record.kind {
                    kind::ENTRY => "entry",
                    kind::SEGMENTS => "flush at",
                    kind::INSTALLED => "snapshot at",
                    kind::COMPACTED_TO => "cut up to",
                    _ => continue,
                };
                let RecordHeader {
                    shard,
                    position,
                    term,
                    ..
                } = record;
                trace::note(self.of.node, || {
                    format!("s{shard} synced: {what} {position}, term {term}")
                });
            }
            if synced.frames.len() == FRAMES {
                synced.frames.pop_front();
            }
            synced.frames.push_back(frame);
        }
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
}
