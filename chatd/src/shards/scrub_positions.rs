//! Keeps the position of each shard thread's scrub in the data directory, so that a restart continues the pass.
//!
//! The file is only a hint. It is not synced, its errors are ignored, and any content is a valid position.

use std::{
    io,
    sync::{Mutex, MutexGuard, PoisonError},
};

use chat_node::{repair::ScrubPosition, worker::Worker};
use chat_proto::ids::ShardId;
use logstore::storage::Storage;

const FILE: &str = "SCRUB";
/// A record is a shard number and a segment id, both little-endian.
const RECORD_BYTES: usize = 10;
const MAX_THREADS: usize = 256;
const SAVE_INTERVAL_MS: u64 = 1_000;

/// The positions of all shard threads.
#[derive(Default)]
pub(super) struct ScrubPositions(Mutex<State>);

#[derive(Default)]
struct State {
    records: Vec<[u8; RECORD_BYTES]>,
    has_changed: bool,
    next_save_ms: u64,
}

/// Divides the scrub's rate among the workers, and lets each continue where the previous process stopped.
pub(super) fn resume(workers: &mut [Worker], bytes_per_second: u64, disk: &dyn Storage) {
    let rate = bytes_per_second.div_ceil(workers.len() as u64);
    let positions = load(disk);
    for worker in workers {
        worker.set_scrub_rate(rate);
        worker.resume_scrub(&positions);
    }
}

fn load(disk: &dyn Storage) -> Vec<ScrubPosition> {
    let mut bytes = vec![0; MAX_THREADS * RECORD_BYTES];
    let read = disk.open(FILE).and_then(|file| file.read_at(&mut bytes, 0));
    let (records, _) = bytes[..read.unwrap_or(0)].as_chunks::<RECORD_BYTES>();
    let positions = records.iter().map(|&[low, high, ref id @ ..]| {
        (
            ShardId(u16::from_le_bytes([low, high])),
            u64::from_le_bytes(*id),
        )
    });
    // No segment has the id 0, which a thread keeps until its scrub has begun.
    positions.filter(|(_, id)| *id != 0).collect()
}

impl ScrubPositions {
    /// Notes a thread's position, without touching the disk.
    pub(super) fn set(&self, thread: usize, (shard, id): ScrubPosition) {
        let mut record = [0; RECORD_BYTES];
        record[..2].copy_from_slice(&shard.0.to_le_bytes());
        record[2..].copy_from_slice(&id.to_le_bytes());
        let mut state = self.state();
        if state.records.len() <= thread {
            state.records.resize(thread + 1, [0; RECORD_BYTES]);
        }
        state.has_changed |= std::mem::replace(&mut state.records[thread], record) != record;
    }

    /// Writes the positions if they have changed, at most once a second.
    pub(super) fn save(&self, disk: &dyn Storage, now_ms: u64) {
        let mut state = self.state();
        if !state.has_changed || now_ms < state.next_save_ms {
            return;
        }
        (state.has_changed, state.next_save_ms) = (false, now_ms + SAVE_INTERVAL_MS);
        let bytes = state.records.as_flattened().to_vec();
        drop(state);
        let file = match disk.open(FILE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => disk.create(FILE),
            file => file,
        };
        drop(file.and_then(|file| file.write_at(&bytes, 0)));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
