//! Runs a trace against an engine, and prints one JSON line for each stretch of it.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    hash::Hash as _,
    io::{BufReader, Read},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use rustix::time::{ClockId, clock_gettime};
use xxhash_rust::xxh3::Xxh3Default;

use crate::{
    engine::{Budget, Engine},
    own::Logstore,
    rocksdb::RocksDb,
    trace::{self, Operation},
};

/// The trace is decoded in pieces of this size, and that time does not count.
const PIECE_BYTES: u64 = 256 << 10;

/// Runs a trace against one storage engine.
#[derive(clap::Parser)]
pub struct Plan {
    trace: PathBuf,
    /// An empty directory for the engine's files.
    directory: PathBuf,
    /// The offsets in the trace at which the stretches end.
    #[arg(long, value_delimiter = ',', required = true)]
    ends: Vec<u64>,
    /// Uses RocksDB with these further options instead of logstore.
    #[arg(long, value_name = "OPTIONS")]
    rocksdb: Option<String>,
    #[command(flatten)]
    budget: Budget,
}

impl Plan {
    /// # Errors
    /// If the trace cannot be read, or the engine fails.
    pub fn run(&self) -> Result<()> {
        let file = File::open(&self.trace).with_context(|| self.trace.display().to_string())?;
        let engine: Box<dyn Engine> = match &self.rocksdb {
            Some(options) => Box::new(RocksDb::open(&self.directory, self.budget, options)?),
            None => Box::new(Logstore::open(&self.directory, self.budget)?),
        };
        let mut replay = Replay::new(BufReader::with_capacity(1 << 20, file), engine);
        for end in &self.ends {
            let (seconds, written) = (cpu_seconds(ClockId::ProcessCPUTime), written_bytes()?);
            let decoding_seconds = replay.run_to(*end)?;
            let figures = serde_json::json!({
                "cpu_seconds": cpu_seconds(ClockId::ProcessCPUTime) - seconds - decoding_seconds,
                "written_bytes": written_bytes()? - written,
                "stored_bytes": stored_bytes(&self.directory)?,
                "digest": replay.answers.digest(),
            });
            println!("{figures}");
        }
        Ok(())
    }
}

struct Replay<R> {
    trace: R,
    offset: u64,
    engine: Box<dyn Engine>,
    /// The first log index of each shard that was appended after the last sync.
    unsynced: BTreeMap<u16, u64>,
    answers: Xxh3Default,
}

impl<R: Read> Replay<R> {
    fn new(trace: R, engine: Box<dyn Engine>) -> Self {
        Self {
            trace,
            offset: 0,
            engine,
            unsynced: BTreeMap::new(),
            answers: Xxh3Default::new(),
        }
    }

    /// Returns the CPU time that reading the trace took.
    fn run_to(&mut self, end: u64) -> Result<f64> {
        let (mut decoding_seconds, mut piece) = (0.0, Vec::new());
        while self.offset < end {
            let (began, piece_end) = (
                cpu_seconds(ClockId::ThreadCPUTime),
                end.min(self.offset + PIECE_BYTES),
            );
            while self.offset < piece_end {
                piece.push(trace::read(&mut self.trace, &mut self.offset)?);
            }
            decoding_seconds += cpu_seconds(ClockId::ThreadCPUTime) - began;
            for (shard, operation) in piece.drain(..) {
                self.run(shard, operation)?;
            }
        }
        self.engine.drain()?;
        Ok(decoding_seconds)
    }

    fn run(&mut self, shard: u16, operation: Operation) -> Result<()> {
        let (engine, answers) = (&mut self.engine, &mut self.answers);
        // As in a node, an entry is synced before it is applied, and one sync covers all shards.
        if let Operation::Apply(position, _) | Operation::Freeze(position) = &operation
            && self
                .unsynced
                .get(&shard)
                .is_some_and(|first| first <= position)
        {
            self.unsynced.clear();
            engine.sync()?;
        }
        match operation {
            Operation::Append(entries) => {
                if let Some(first) = entries.first() {
                    self.unsynced.entry(shard).or_insert(first.position);
                    engine.append(shard, entries)?;
                }
            }
            Operation::Apply(position, writes) => engine.apply(shard, position, writes)?,
            Operation::Freeze(position) => engine.freeze(shard, position)?,
            Operation::Merge(plan) => engine.merge(shard, &plan)?,
            Operation::Get(keys) => {
                for row in engine.get(shard, &keys)? {
                    row.map(|it| (it.header, it.body)).hash(answers);
                }
            }
            Operation::Range(range) => {
                for (key, row) in engine.range(shard, &range)? {
                    (key, row.header, row.body).hash(answers);
                }
            }
            Operation::Count(ranges) => engine.count(shard, &ranges)?.hash(answers),
            Operation::Groups(inbox, families, before, limit) => {
                engine
                    .groups(shard, inbox, &families, before, limit)?
                    .hash(answers);
            }
        }
        Ok(())
    }
}

fn cpu_seconds(clock: ClockId) -> f64 {
    let time = clock_gettime(clock);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// The bytes that this process has passed to `write` calls.
fn written_bytes() -> Result<u64> {
    let text = fs::read_to_string("/proc/self/io")?;
    let value = text.lines().find_map(|line| line.strip_prefix("wchar: "));
    Ok(value.context("/proc/self/io has no wchar")?.parse()?)
}

/// The size of the sorted files of either engine.
fn stored_bytes(directory: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            bytes += stored_bytes(&path)?;
        } else if path
            .extension()
            .is_some_and(|it| it == "seg" || it == "sst" || it == "blob")
        {
            bytes += path.metadata().map_or(0, |it| it.len());
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use chat_node::observer::Access;
    use chatd_core::replication::store::{BodyRef, Key, LogEntry, Value, Write};

    use super::*;

    /// The digest of a trace that stores a body, flushes it and reads it.
    fn digest(body: &'static str) -> u64 {
        let entry = |position| LogEntry {
            position,
            term: 1,
            kind: 0,
            payload: body.into(),
        };
        let key = Key::new(7, 0, &[1]);
        let value = Some(Value {
            header: "header".into(),
            body: Some(BodyRef {
                position: 1,
                offset: 0,
                len: 4,
                group: 1,
                order: 1,
            }),
        });
        let accesses = [
            Access::Append(&[entry(1), entry(2)]),
            Access::Apply(1, &[Write { key, value }]),
            Access::Freeze(2),
            Access::Get(&[key]),
        ];
        let trace = accesses.map(|it| trace::encode(1, it)).concat();
        let directory = tempfile::tempdir().unwrap();
        let budget = Budget {
            memtable_bytes: 1 << 20,
            cache_bytes: 1 << 20,
            durable: false,
        };
        let engine = Logstore::open(directory.path(), budget).unwrap();
        let mut replay = Replay::new(&trace[..], Box::new(engine));
        replay.run_to(trace.len() as u64).unwrap();
        assert!(stored_bytes(directory.path()).unwrap() > 0);
        replay.answers.digest()
    }

    #[test]
    fn the_digest_of_a_replay_follows_the_bodies_that_it_reads() {
        assert_eq!(digest("same"), digest("same"));
        assert_ne!(digest("same"), digest("sane"));
    }
}
