//! Tests that the store on disk and the in-memory store of host tests are equivalent. After any writes,
//! freezes and flushes, every read gives the same rows from both.

use std::sync::Arc;

use bytes::Bytes;
use chat_proto::ids::ReplicaId;
use logstore::{
    cache::BlockCache,
    replicas::ReplicaKey,
    segment::{MapLimits, SegmentFiles, SegmentOptions},
    storage::simulated::SimulatedDisk,
};
use proptest::{collection::vec, prelude::*};

use super::*;
use chatd_core::base::rules::Rules;
use chatd_core::replication::store::memory::MemoryStore;
use chatd_core::replication::store::{BodyRef, Direction, Value};

mod lazy;

const VOTER: ReplicaId = ReplicaId(1);
const INBOXES: u64 = 3;
/// A state, events, both kinds of postings, and the shard's own rows.
const STATE: u8 = 2;
const EVENT: u8 = 32;
const POSTINGS: [u8; 2] = [40, 41];

#[derive(Clone, Debug)]
enum Act {
    /// One entry: rows of these (inbox, kind, number), of which state is deleted if `false`.
    Write(Vec<(u64, u8, u64, bool)>),
    Freeze,
    /// The oldest frozen part becomes segments.
    Flush,
}

fn act() -> impl Strategy<Value = Act> {
    let row = (0..INBOXES, 0..4_u8, 1..12_u64, prop::bool::weighted(0.8));
    prop_oneof![
        6 => vec(row, 1..8).prop_map(Act::Write),
        1 => Just(Act::Freeze),
        1 => Just(Act::Flush),
    ]
}

fn key(inbox: u64, kind: u8, number: u64) -> Key {
    let inbox = InboxKey(inbox);
    let posting = [(number % 3).to_be_bytes(), number.to_be_bytes()].concat();
    match kind {
        0 => Key::new(inbox.0, STATE, &number.to_be_bytes()[6..]),
        1 => Key::new(inbox.0, EVENT, &number.to_be_bytes()),
        2 => Key::new(inbox.0, POSTINGS[0], &posting),
        _ => Key::new(inbox.0, POSTINGS[1], &posting),
    }
}

struct Both {
    disk: RaftStore,
    memory: MemoryStore,
    position: u64,
}

/// An empty one of shard 1, on a disk of its own.
fn on_disk(voters: &[u64]) -> RaftStore {
    let disk = Arc::new(SimulatedDisk::new());
    let files = SegmentFiles::new(disk, BlockCache::new(1 << 20), MapLimits::default());
    let (key, options) = (
        ReplicaKey {
            shard: 1,
            replica: 1,
        },
        SegmentOptions::default(),
    );
    let shard = Shard::open(key, LogIndex::new(), 0, &[], &files.unwrap(), options).unwrap();
    let placed = |id: &u64| PlacedReplica {
        replica: *id,
        node: *id,
    };
    RaftStore::new(shard, voters.iter().map(placed).collect(), |_, _| {})
}

impl Both {
    fn new() -> Self {
        Self {
            disk: on_disk(&[VOTER.0]),
            memory: MemoryStore::new(VOTER),
            position: 0,
        }
    }

    /// The same entry for both: each body is a part of its payload.
    fn write(&mut self, rows: &[(u64, u8, u64, bool)]) {
        self.position += 1;
        let position = self.position;
        let entry = LogEntry {
            position,
            term: 1,
            kind: 0,
            payload: Bytes::from(format!("entry {position:>10}")),
        };
        self.disk.append(std::slice::from_ref(&entry));
        self.memory.append(&[entry]);
        let mut writes = std::collections::BTreeMap::new();
        for &(inbox, kind, number, stays) in rows {
            let header = match kind {
                0 | 1 => format!("{position}").into(),
                _ => Bytes::copy_from_slice(&position.to_be_bytes()),
            };
            let place = BodyRef {
                // Entries may be applied together.
                position: position
                    .saturating_sub(number % 2)
                    .max(self.memory.flushed() + 1),
                offset: u32::try_from(number).unwrap(),
                len: 3,
                group: number % 3,
                order: number,
            };
            let value = Value {
                header,
                body: (kind == 1).then_some(place),
            };
            // What is no state is written once and stays.
            let value = (stays || kind > 0).then_some(value);
            let key = key(inbox, kind, number);
            if kind == 0 || self.memory.get(&key).unwrap().is_none() {
                writes.insert(key, value);
            }
        }
        let writes = writes.into_iter().map(|(key, value)| Write { key, value });
        let writes: Vec<_> = writes.collect();
        self.disk.apply(position, writes.clone());
        self.memory.apply(position, writes);
    }

    fn freeze(&mut self) {
        // The flush is an entry, and applied after the freeze.
        let position = self.position + 1;
        assert_eq!(
            self.disk.freeze(position, Rules::Four),
            self.memory.freeze(position, Rules::Four)
        );
        self.write(&[]);
    }

    fn flush(&mut self) {
        let job = self.disk.shard().flush_job();
        assert_eq!(self.memory.flush_done(), job.is_some());
        if let Some(job) = job {
            let flushed = job.run().unwrap();
            drop(self.disk.shard_mut().install(flushed));
        }
    }

    fn compare(&self, from: u64, to: u64, limit: usize) {
        let Self { disk, memory, .. } = self;
        assert_eq!(disk.flushed(), memory.flushed());
        assert_eq!(disk.last_position(), memory.last_position());
        assert_eq!(disk.term(self.position), memory.term(self.position));
        let position = disk.flushed() + from - 1;
        assert_eq!(disk.bytes_after(position), memory.bytes_after(position));
        for inbox in 0..INBOXES {
            for kind in 0..4 {
                for number in 1..12 {
                    let key = key(inbox, kind, number);
                    assert_eq!(disk.get(&key), memory.get(&key), "{key:?}");
                }
                let (from, to) = (key(inbox, kind, from), key(inbox, kind, to));
                for direction in [Direction::Rising, Direction::Falling] {
                    for body_bytes in [0, 4, usize::MAX] {
                        let range = Range {
                            from,
                            to,
                            direction,
                            limit,
                            body_bytes,
                        };
                        assert_eq!(disk.range(&range), memory.range(&range), "{range:?}");
                    }
                }
                if kind > 1 {
                    assert_eq!(disk.count(&from, &to), memory.count(&from, &to));
                }
            }
            let inbox = InboxKey(inbox);
            for before in [None, Some((from, 1))] {
                let heads = disk.groups(inbox, &POSTINGS, before, limit);
                assert_eq!(heads, memory.groups(inbox, &POSTINGS, before, limit));
            }
        }
    }
}

proptest! {
    #[test]
    fn both_stores_keep_the_same_promises(
        acts in vec(act(), 1..40),
        from in 1..12_u64,
        to in 1..12_u64,
        limit in 1..9_usize,
    ) {
        let mut both = Both::new();
        for act in &acts {
            match act {
                Act::Write(rows) => both.write(rows),
                Act::Freeze => both.freeze(),
                Act::Flush => both.flush(),
            }
        }
        both.compare(from, to, limit);
    }
}
