//! Runs a node's merges, and checks that no read can observe one.

use std::cell::Cell;

use chatd_core::replication::store::KeyFilter;
use chatd_core::schema::rows::erasure::State;
use chatd_core::schema::rows::progress::{self, Progress};
use chatd_core::schema::rows::{family, keys, trimming};
use chatd_core::shard::redaction::redact;
use logstore::{erase::RowSource, inspect, key::Shape, storage::Storage};

use super::*;

/// A replica just before a merge may be installed.
pub(super) struct Before {
    shard: ShardId,
    flushed: u64,
    rows: Vec<(Key, Row)>,
    /// The position of each segment, and its number of postings.
    postings: Vec<(u64, u64)>,
}

/// The sub-key of the purge state in the family of the settings.
const PURGE_STATE: u8 = 0x28;

/// A row, the shard that it is in, and whether a read of that shard has failed.
struct Source<'a>(&'a Shard, &'a Row, &'a Cell<bool>);

impl RowSource for Source<'_> {
    fn get(&self, key: &Key) -> Option<Row> {
        self.0.get(key).inspect_err(|_| self.2.set(true)).ok()?
    }

    fn range(&self, from: &Key, to: &Key, limit: usize) -> Option<Vec<(Key, Row)>> {
        let rows = self.0.range(from, to, Direction::Rising, limit);
        rows.inspect_err(|_| self.2.set(true)).ok()
    }

    fn body(&self) -> Option<bytes::Bytes> {
        self.1.body.clone()
    }
}

/// Whether a user is erased, or an import has discarded an inbox.
fn has_erasures(rows: &[(Key, Row)]) -> bool {
    let families = [family::ERASED_USER, family::INBOX_FLOOR];
    rows.iter().any(|(key, _)| families.contains(&key.family))
}

/// Whether the shard has joined a purge round, whose rewrites also remove deleted and replaced texts.
fn has_purge_round(rows: &[(Key, Row)]) -> bool {
    let state = Key::new(keys::SHARD.0, family::SETTINGS, &[PURGE_STATE]);
    let row = rows.iter().find(|(key, _)| *key == state);
    row.is_some_and(|(key, row)| keys::decode::<State>(key, row).unwrap().round > 0)
}

/// The position of each segment of a shard that has split, and the number of postings that it must keep. Data of
/// level 4 may hold a posting twice, and then only the newer one counts.
fn own_postings(
    store: &Shard,
    storage: &Arc<dyn Storage>,
    own: &KeyFilter,
) -> Option<Vec<(u64, u64)>> {
    let (mut seen, mut counts) = (BTreeSet::new(), Vec::new());
    let segments: Vec<_> = store.segments().filter(|it| it.postings > 0).collect();
    for meta in segments.iter().rev() {
        let mut count = 0;
        let see = |key: Key, _| {
            count +=
                u64::from(key.shape() == Shape::Posting && own.keeps(&key) && seen.insert(key));
        };
        inspect::rows(storage, &meta.path_in(store.key()), see).ok()?;
        counts.push((meta.name.position, count));
    }
    Some(counts)
}

impl Process {
    /// One step of the merger.
    pub(crate) fn merge(&mut self, now_ms: u64) {
        let mut out = Vec::new();
        self.with(|running| running.node.merger.step(now_ms, &mut out));
        self.flusher_outputs(out);
    }
}

impl Before {
    /// The replicas for which `event` may install a merge.
    pub(super) fn of(worker: &Worker, storage: &Arc<dyn Storage>, event: &ToWorker) -> Vec<Self> {
        let ToWorker::Persisted(readies) = event else {
            return Vec::new();
        };
        let marked = readies.iter().filter(|(_, ready)| *ready == 0);
        marked
            .filter_map(|(shard, _)| Self::read(worker, storage, *shard))
            .collect()
    }

    fn read(worker: &Worker, storage: &Arc<dyn Storage>, shard: ShardId) -> Option<Self> {
        let store = worker.host().store(shard)?;
        let progress = progress::progress(store).ok()?;
        let dedup_limit_ms = progress.ids_before_ms;
        let mut rows = store.range(&all_rows()).ok()?;
        rows.retain(|(key, _)| {
            key.family != family::DEDUP || key.number(8) >> 16 >= dedup_limit_ms
        });
        if has_erasures(&rows) || has_purge_round(&rows) {
            // A range over all inboxes ignores their floors, and reads mask what a rewrite redacts.
            let has_failed = Cell::new(false);
            rows.retain(|(key, row)| Source(store.shard(), row, &has_failed).get(key).is_some());
            for (key, row) in &mut rows {
                if let Some(masked) =
                    redact(key, &row.header, &Source(store.shard(), row, &has_failed))
                {
                    *row = masked;
                }
                // A rewrite still sees expired overlays, and so also forgets the digests of their messages.
                if key.family == family::DEDUP && progress.expired_through > 0 {
                    let answer = keys::Answered {
                        digest: 0,
                        ..keys::decode(key, row).unwrap()
                    };
                    row.header = format!("{answer:?}").into();
                }
            }
            if has_failed.get() {
                return None;
            }
        }
        let segments = store.shard().segments();
        let postings = match trimming::load(store).ok()?.keys {
            None => segments.map(|it| (it.name.position, it.postings)).collect(),
            // Retention hides nothing, so the rows include all of the shard's own postings.
            Some(_) if progress.expired_through == 0 => Vec::new(),
            Some(own) => own_postings(store.shard(), storage, &own.filter())?,
        };
        Some(Self {
            shard,
            flushed: store.shard().flushed(),
            rows,
            postings,
        })
    }

    pub(super) fn compare(
        self,
        worker: &Worker,
        storage: &Arc<dyn Storage>,
        happened: &mut Happened,
    ) {
        let shard = self.shard;
        // A repair may install a peer's newer segments, which changes rows. A merge keeps the position.
        let Some(after) =
            Self::read(worker, storage, shard).filter(|it| it.flushed == self.flushed)
        else {
            return;
        };
        assert!(
            self.rows == after.rows,
            "compaction: a merge has changed what a read finds, shard {shard}\n{:?}",
            self.rows
                .iter()
                .zip(&after.rows)
                .find(|(old, new)| old != new)
        );
        let sum = |it: &Self| it.postings.iter().map(|(_, count)| count).sum::<u64>();
        if sum(&after) == sum(&self) || has_erasures(&self.rows) {
            return;
        }
        happened.once(Event::Purge);
        let store = worker.host().store(shard).unwrap().shard();
        let Some(flushed) = store.snapshot() else {
            return;
        };
        let key = Key::new(keys::SHARD.0, family::SETTINGS, &[0x10]);
        let row = flushed.rows().get(&key).ok().flatten();
        let retention_limit = row.map_or(0, |row| {
            let progress: Progress = keys::decode(&key, &row).unwrap();
            progress.expired_through
        });
        let above = |it: &Self| -> u64 {
            let above = it
                .postings
                .iter()
                .filter(|(position, _)| *position > retention_limit);
            above.map(|(_, count)| count).sum()
        };
        assert!(
            above(&after) == above(&self),
            "retention: a merge has dropped rows above the flushed floor {retention_limit}, shard {shard}: {:?}, then {:?}",
            self.postings,
            after.postings
        );
    }
}
