//! Helpers that inspect and compare the data directory of a stopped node, and modify it as another version
//! or a failing disk would.

use std::{
    path::Path,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use chat_wire::ids::UserId;
use chatd_core::replication::placement::map::ShardMap;
use chatd_core::replication::router;
use chatd_core::schema::command::compaction::Flush;
use chatd_core::schema::command::{BATCH_HEADER_BYTES, BatchBuilder, Command};
use logstore::{
    engine::{self, Append},
    log_index::{HardState, LogEntry},
    storage::disk::Disk,
};

/// A command kind that is not given out.
pub(crate) const UNKNOWN_KIND: u8 = 200;

/// The shard of a user in a node of the tests.
pub(crate) fn shard_of(name: &str) -> u16 {
    router::of_user(&ShardMap::even(4), UserId::of("default", name)).0
}

fn open(data: &Path) -> engine::Opened {
    let options = engine::Options {
        file_bytes: 4 << 20,
        budget_bytes: 32 << 20,
        stop_free_bytes: 0,
        resume_free_bytes: 0,
        ..engine::Options::default()
    };
    engine::open(Arc::new(Disk::new(data).unwrap()), options).unwrap()
}

/// The log of a shard.
pub(crate) fn entries(data: &Path, shard: u16) -> Vec<LogEntry> {
    open(data).replicas[&shard]
        .log
        .entries(0, u64::MAX, u64::MAX)
}

/// Puts an entry at a position, in place of it and all behind it, and calls it committed.
pub(crate) fn put(data: &Path, shard: u16, position: u64, payload: Bytes) {
    let mut opened = open(data);
    let replica = &opened.replicas[&shard];
    let (key, state) = (replica.key, replica.log.hard_state());
    let entry = LogEntry {
        position,
        term: state.term,
        kind: 0,
        payload,
    };
    let state = HardState {
        commit: position,
        ..state
    };
    let batch = [
        Append::Entries {
            key,
            entries: vec![entry],
        },
        Append::HardState { key, state },
    ];
    opened.log.commit(&batch).unwrap();
    opened.log.prove().unwrap();
}

/// Puts a command behind the last entry of a shard. Its position.
pub(crate) fn add(data: &Path, shard: u16, command: &Command) -> u64 {
    add_payload(data, shard, batch(command))
}

/// Puts a command that nobody knows behind the last entry of a shard. Its position.
pub(crate) fn add_unknown(data: &Path, shard: u16) -> u64 {
    let mut payload = batch(&Command::Flush(Flush {})).to_vec();
    payload[BATCH_HEADER_BYTES] = UNKNOWN_KIND;
    add_payload(data, shard, payload.into())
}

fn add_payload(data: &Path, shard: u16, payload: Bytes) -> u64 {
    let position = entries(data, shard).last().unwrap().position + 1;
    put(data, shard, position, payload);
    position
}

fn batch(command: &Command) -> Bytes {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let now_ms = u64::try_from(now.as_millis()).unwrap();
    let mut batch = BatchBuilder::new(now_ms, ShardMap::even(4).epoch);
    batch.push(command, &[]);
    batch.finish()
}
