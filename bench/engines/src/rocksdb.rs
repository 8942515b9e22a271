//! Replays into RocksDB, with a column family for each shard and one for shared bodies.
//!
//! A value is the length of the header, the header, and then nothing, the body, or the key of a shared body. RocksDB
//! decides itself when to flush and to compact. It keeps no Raft log, so its WAL holds only rows.

mod ffi;

use std::{cmp::Reverse, collections::BTreeMap, path::Path};

use anyhow::{Context as _, Result};
use bytes::{Buf as _, BufMut as _, Bytes};
use chatd_core::replication::store::{
    BodyRef, Direction, Key, LogEntry, MergePlan, Range, Row, Write,
};
use logstore::log_index::LogIndex;

use crate::engine::{Budget, Engine, Head};
use ffi::{Database, Family};

/// As in logstore, a body is stored once if its copies would exceed this size.
const SHARED_BYTES: u32 = 1 << 10;
const INLINE: u8 = 0;
const SHARED: u8 = 1;
/// A list of conversations seeks to the end of one that has more postings than this.
const STEPS_BEFORE_SEEK: usize = 16;

/// The prefix of a key is its inbox and its family. The block size and the codecs are those of logstore.
fn options(budget: Budget, own: &str) -> String {
    let Budget {
        memtable_bytes,
        cache_bytes,
        ..
    } = budget;
    let recycled = if budget.durable { 4 } else { 0 };
    format!(
        "create_if_missing=true; max_background_jobs=2; db_write_buffer_size={memtable_bytes}; \
        write_buffer_size={memtable_bytes}; arena_block_size=65536; allow_concurrent_memtable_write=false; \
        manual_wal_flush=true; recycle_log_file_num={recycled}; max_total_wal_size=1073741824; \
        prefix_extractor=capped:9; memtable_prefix_bloom_size_ratio=0.005; memtable_whole_key_filtering=true; \
        compression=kLZ4Compression; bottommost_compression=kZSTD; bottommost_compression_opts={{level=1;enabled=true}}; \
        block_based_table_factory={{block_size=8192; block_cache={cache_bytes}; filter_policy=bloomfilter:10; \
        data_block_index_type=kDataBlockBinaryAndHash}}; {own}"
    )
}

pub(crate) struct RocksDb {
    database: Database,
    bodies: Family,
    /// The log entries since the last recorded flush hold the bodies of writes.
    shards: BTreeMap<u16, (Family, LogIndex)>,
    is_durable: bool,
}

fn encode(key: &Key) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(48);
    key.write(&mut bytes);
    bytes
}

impl RocksDb {
    /// `own` are further options, in the syntax of RocksDB.
    pub(crate) fn open(directory: &Path, budget: Budget, own: &str) -> Result<Self> {
        let database = Database::open(directory, &options(budget, own), budget.durable)?;
        Ok(Self {
            bodies: database.create_family("bodies")?,
            database,
            shards: BTreeMap::new(),
            is_durable: budget.durable,
        })
    }

    fn family(&mut self, shard: u16) -> Result<Family> {
        if !self.shards.contains_key(&shard) {
            let family = self.database.create_family(&shard.to_string())?;
            self.shards.insert(shard, (family, LogIndex::new()));
        }
        Ok(self.shards[&shard].0)
    }

    fn log(&mut self, shard: u16) -> Result<&mut LogIndex> {
        self.family(shard)?;
        Ok(&mut self.shards.get_mut(&shard).expect("it was created").1)
    }

    fn row(&self, mut value: &[u8], with_body: bool) -> Result<Row> {
        let len = value.get_u16().into();
        let header = value.copy_to_bytes(len);
        let body = match value.split_first().filter(|_| with_body) {
            None => None,
            Some((&INLINE, body)) => Some(Bytes::copy_from_slice(body)),
            Some((_, key)) => {
                let found = self
                    .database
                    .get(self.bodies, &[key], |it| Ok(Bytes::copy_from_slice(it)))?;
                Some(
                    found
                        .into_iter()
                        .flatten()
                        .next()
                        .context("a shared body is missing")?,
                )
            }
        };
        Ok(Row { header, body })
    }

    /// Visits the rows from `from` to `to` until `visit` returns false.
    fn scan(
        &self,
        family: Family,
        (from, to): (&Key, &Key),
        direction: Direction,
        mut visit: impl FnMut(Key, &[u8]) -> Result<bool>,
    ) -> Result<()> {
        let is_one_prefix = (from.inbox, from.family) == (to.inbox, to.family);
        let (lowest, mut above) = (encode(from), encode(to));
        above.push(0);
        let visit = |key: &[u8], value: &[u8]| visit(Key::read(key).context("a key")?, value);
        self.database
            .scan(family, &lowest..&above, is_one_prefix, direction, visit)
    }
}

impl Engine for RocksDb {
    fn append(&mut self, shard: u16, entries: Vec<LogEntry>) -> Result<()> {
        Ok(self.log(shard)?.append(entries)?)
    }

    fn apply(&mut self, shard: u16, _: u64, writes: Vec<Write>) -> Result<()> {
        let family = self.family(shard)?;
        let log = &self.shards[&shard].1;
        let content = |at: &BodyRef| {
            let payload = log.payload(at.position).context("an entry is missing")?;
            anyhow::Ok(payload.slice(at.offset as usize..(at.offset + at.len) as usize))
        };
        let shared_key = |at: &BodyRef| {
            [
                at.group,
                at.order,
                at.position,
                u64::from(shard) << 32 | u64::from(at.offset),
            ]
            .map(u64::to_be_bytes)
        };
        let mut copies = BTreeMap::<BodyRef, u32>::new();
        for body in writes.iter().filter_map(|it| it.value.as_ref()?.body) {
            *copies.entry(body).or_default() += 1;
        }
        copies.retain(|body, copies| *copies > 1 && *copies * body.len > SHARED_BYTES);
        for at in copies.keys() {
            self.database.put(
                self.bodies,
                shared_key(at).as_flattened(),
                Some(&content(at)?),
            );
        }
        let (mut key, mut bytes) = (Vec::new(), Vec::new());
        for write in &writes {
            key.clear();
            write.key.write(&mut key);
            bytes.clear();
            if let Some(value) = &write.value {
                bytes.put_u16(value.header.len().try_into()?);
                bytes.put_slice(&value.header);
                match &value.body {
                    None => {}
                    Some(at) if copies.contains_key(at) => {
                        bytes.push(SHARED);
                        bytes.put_slice(shared_key(at).as_flattened());
                    }
                    Some(at) => {
                        bytes.push(INLINE);
                        bytes.put_slice(&content(at)?);
                    }
                }
            }
            self.database
                .put(family, &key, write.value.as_ref().map(|_| &bytes[..]));
        }
        self.database.write()
    }

    fn sync(&mut self) -> Result<()> {
        if self.is_durable {
            self.database.sync()?;
        }
        Ok(())
    }

    fn freeze(&mut self, shard: u16, position: u64) -> Result<()> {
        self.log(shard)?.compact_to(position - 1, 0);
        Ok(())
    }

    fn merge(&mut self, _: u16, _: &MergePlan) -> Result<()> {
        Ok(())
    }

    fn drain(&mut self) -> Result<()> {
        self.database.wait_for_compactions()
    }

    fn get(&mut self, shard: u16, keys: &[Key]) -> Result<Vec<Option<Row>>> {
        let (family, keys) = (self.family(shard)?, Vec::from_iter(keys.iter().map(encode)));
        self.database
            .get(family, &keys, |value| self.row(value, true))
    }

    fn range(&mut self, shard: u16, range: &Range) -> Result<Vec<(Key, Row)>> {
        let (family, mut rows, mut bytes) = (self.family(shard)?, Vec::new(), 0);
        if range.limit > 0 {
            self.scan(
                family,
                (&range.from, &range.to),
                range.direction,
                |key, value| {
                    let row = self.row(value, range.body_bytes > 0)?;
                    bytes += row.body.as_ref().map_or(0, Bytes::len);
                    rows.push((key, row));
                    Ok(rows.len() < range.limit && bytes < range.body_bytes.max(1))
                },
            )?;
        }
        Ok(rows)
    }

    fn count(&mut self, shard: u16, ranges: &[(Key, Key)]) -> Result<Vec<u64>> {
        let (family, mut counts) = (self.family(shard)?, vec![0; ranges.len()]);
        for ((from, to), count) in ranges.iter().zip(&mut counts) {
            self.scan(family, (from, to), Direction::Rising, |_, _| {
                *count += 1;
                Ok(true)
            })?;
        }
        Ok(counts)
    }

    /// An index of the conversations would cost each message a read and two more writes, so this reads the postings.
    fn groups(
        &mut self,
        shard: u16,
        inbox: u64,
        families: &[u8],
        before: Option<Head>,
        limit: usize,
    ) -> Result<Vec<Head>> {
        let (column, mut newest) = (self.family(shard)?, BTreeMap::<u64, u64>::new());
        for family in families {
            let from = Key::first(inbox, *family);
            let mut next = Some(Key::last(inbox, *family));
            while let Some(to) = next.take() {
                let mut steps = (None, 0);
                self.scan(column, (&from, &to), Direction::Falling, |key, _| {
                    let (group, order) = (key.number(0), key.number(8));
                    let known = newest.entry(group).or_default();
                    *known = order.max(*known);
                    steps = (
                        Some(group),
                        if steps.0 == Some(group) {
                            steps.1 + 1
                        } else {
                            0
                        },
                    );
                    if steps.1 == STEPS_BEFORE_SEEK {
                        next = group
                            .checked_sub(1)
                            .map(|it| Key::posting(inbox, *family, it, u64::MAX));
                    }
                    Ok(steps.1 < STEPS_BEFORE_SEEK)
                })?;
            }
        }
        let mut heads = Vec::from_iter(newest.into_iter().map(|(group, order)| (order, group)));
        heads.retain(|head| before.is_none_or(|before| *head < before));
        heads.sort_unstable_by_key(|head| Reverse(*head));
        heads.truncate(limit);
        Ok(heads)
    }
}
