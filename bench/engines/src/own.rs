//! Replays into logstore. It flushes and merges where the recorded node did, on the caller's thread.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    path::Path,
    sync::Arc,
};

use anyhow::{Context as _, Result};
use chatd_core::{
    replication::store::{Key, LogEntry, MergePlan, Range, Row, Write},
    shard::redaction,
};
use logstore::{
    cache::BlockCache,
    engine::{self, Append, Log},
    log_index::LogIndex,
    merge::MergeStep,
    replicas::ReplicaKey,
    segment::{Format, MapLimits, SegmentFiles, SegmentOptions},
    shard::Shard,
    storage::{Storage, disk::Disk},
};

use crate::engine::{Budget, Engine, Head};

const FORMAT: Format = Format::V2(redaction::subject);

pub(crate) struct Logstore {
    files: Arc<SegmentFiles>,
    shards: BTreeMap<u16, Shard>,
    wal: Option<Log>,
    /// The records of the next sync.
    unsynced: Vec<Append>,
}

impl Logstore {
    pub(crate) fn open(directory: &Path, budget: Budget) -> Result<Self> {
        let storage: Arc<dyn Storage> = Arc::new(Disk::new(directory)?);
        let options = engine::Options {
            // A node asks an idle shard to flush when it holds a WAL file. A replay has no limit instead.
            budget_bytes: u64::MAX,
            ..engine::Options::default()
        };
        let opened = budget
            .durable
            .then(|| engine::open(storage.clone(), options));
        let wal = opened.transpose()?.map(|it| it.log);
        let cache = BlockCache::new(budget.cache_bytes / 2);
        let files = SegmentFiles::new(storage, cache, MapLimits::default())?;
        files.set_row_cache_bytes(budget.cache_bytes / 2);
        Ok(Self {
            files,
            shards: BTreeMap::new(),
            wal,
            unsynced: Vec::new(),
        })
    }

    fn shard(&mut self, shard: u16) -> Result<&mut Shard> {
        let replica = u32::try_from(self.shards.len())? + 1;
        Ok(match self.shards.entry(shard) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let (key, options) = (ReplicaKey { shard, replica }, SegmentOptions::default());
                self.unsynced.push(Append::CreateReplica { key });
                new.insert(Shard::open(
                    key,
                    LogIndex::new(),
                    0,
                    &[],
                    &self.files,
                    options,
                )?)
            }
        })
    }
}

impl Engine for Logstore {
    fn append(&mut self, shard: u16, entries: Vec<LogEntry>) -> Result<()> {
        let shard = self.shard(shard)?;
        shard.log_mut().append(entries.iter().cloned())?;
        let key = shard.key();
        self.unsynced.push(Append::Entries { key, entries });
        Ok(())
    }

    fn apply(&mut self, shard: u16, position: u64, writes: Vec<Write>) -> Result<()> {
        self.shard(shard)?.apply(position, writes);
        Ok(())
    }

    fn sync(&mut self) -> Result<()> {
        if let Some(wal) = &mut self.wal {
            wal.commit(&self.unsynced)?;
            wal.reclaim()?;
        }
        self.unsynced.clear();
        Ok(())
    }

    fn freeze(&mut self, shard: u16, position: u64) -> Result<()> {
        let shard = self.shard(shard)?;
        assert!(shard.freeze_in(position, FORMAT), "no earlier flush waits");
        let Some(job) = shard.flush_job() else {
            return Ok(());
        };
        let flushed = job.run()?;
        let (key, position, term, added) =
            (flushed.key, flushed.position, flushed.term, flushed.added());
        drop(shard.install(flushed));
        shard.log_mut().compact_to(position, term);
        let removed = Vec::new();
        self.unsynced.extend([
            Append::Segments {
                key,
                position,
                term,
                added,
                removed,
            },
            Append::CompactedTo {
                key,
                position,
                term,
            },
        ]);
        Ok(())
    }

    fn merge(&mut self, shard: u16, plan: &MergePlan) -> Result<()> {
        let shard = self.shard(shard)?;
        let job = shard.merge_job(plan).context("a merge lacks its inputs")?;
        let mut job = job.in_format(FORMAT).with_large_parts(true);
        let merged = loop {
            match job.step()? {
                MergeStep::More { job: rest, .. } => job = *rest,
                MergeStep::Done(merged) => break merged,
            }
        };
        let record = merged.record();
        drop(shard.install_merge(merged));
        self.unsynced.push(record);
        Ok(())
    }

    fn drain(&mut self) -> Result<()> {
        Ok(())
    }

    fn get(&mut self, shard: u16, keys: &[Key]) -> Result<Vec<Option<Row>>> {
        let rows = self.shard(shard)?.rows();
        Ok(match keys {
            [key] => vec![rows.get(key)?],
            _ => rows.get_many(keys, usize::MAX)?,
        })
    }

    fn range(&mut self, shard: u16, range: &Range) -> Result<Vec<(Key, Row)>> {
        let Range {
            from,
            to,
            direction,
            limit,
            body_bytes,
        } = *range;
        Ok(self
            .shard(shard)?
            .rows()
            .range_within(&from, &to, direction, limit, body_bytes)?)
    }

    fn count(&mut self, shard: u16, ranges: &[(Key, Key)]) -> Result<Vec<u64>> {
        Ok(self.shard(shard)?.rows().count_many(ranges)?)
    }

    fn groups(
        &mut self,
        shard: u16,
        inbox: u64,
        families: &[u8],
        before: Option<Head>,
        limit: usize,
    ) -> Result<Vec<Head>> {
        let heads = self
            .shard(shard)?
            .rows()
            .groups(inbox, families, before, limit)?;
        Ok(heads.iter().map(|it| (it.order, it.group)).collect())
    }
}
