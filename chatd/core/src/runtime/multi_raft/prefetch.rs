//! Pauses a shard whose next entries need rows from the disk, while a reader thread loads them. The other
//! shards of the thread go on meanwhile.
//!
//! A command reveals one uncached row at a time, so an entry can take several rounds. The thread reads the rows
//! itself if the rounds do not help, or if the readers are busy or hang.

use std::borrow::Cow;

use super::apply::changes_runs;
use crate::replication::replica::Content;
use crate::replication::store::{ShardStore, UncachedRead};
use crate::runtime::dispatch::lookup::Lookup;
use crate::runtime::interface::Effect;
use crate::runtime::reads::cold_reads::MAX_WARMING;
use crate::runtime::replica_state::ReplicaState;
use crate::runtime::shared::Shared;
use crate::runtime::state_machine::Run;
use crate::runtime::work::ROW_BYTES;
use crate::schema::command;

const MAX_ROUNDS: u32 = 16;
const MAX_WAIT_MS: u64 = 1_000;
/// With this many reads in flight, one more would wait longer than a direct read from the disk takes.
const BUSY_READS: usize = 64;

/// The rounds since a shard has last applied an entry.
#[derive(Debug, Default)]
pub(super) struct Prefetch {
    /// The ticket of the read in flight, and when the shard stops waiting for it.
    pending: Option<(u64, u64)>,
    /// The last entry of the first round. Later ones wait, or a busy shard would always miss a row.
    through: Option<u64>,
    last_reads: Vec<UncachedRead>,
    rounds: u32,
    has_failed: bool,
}

impl Prefetch {
    /// When the shard stops waiting, if it waits.
    pub(crate) fn deadline_ms(&self) -> Option<u64> {
        self.pending.map(|(_, deadline_ms)| deadline_ms)
    }

    /// Whether the shard still waits for a reader.
    pub(super) fn waits(&mut self, now_ms: u64) -> bool {
        self.has_failed |= self.pending.take_if(|it| it.1 <= now_ms).is_some();
        self.pending.is_some()
    }

    pub(super) fn warmed(&mut self, ticket: u64) {
        self.pending.take_if(|it| it.0 == ticket);
    }

    const fn give_up(&mut self, shared: &mut Shared) {
        self.has_failed = true;
        shared.counters.repeated_misses += 1;
    }

    /// Whether the next entry is applied even if that blocks the thread.
    pub(super) const fn blocks(&self) -> bool {
        self.has_failed
    }

    /// The last of the committed entries that may be applied as one batch.
    pub(super) fn limit(&self, committed: u64) -> u64 {
        self.through.unwrap_or(committed)
    }
}

impl<S: ShardStore> ReplicaState<S> {
    /// Begins a round, after one of the next entries has missed a row.
    pub(super) fn prefetch(
        &mut self,
        shared: &mut Shared,
        prefetch: &mut Prefetch,
        committed: u64,
    ) {
        prefetch.rounds += 1;
        if prefetch.rounds > MAX_ROUNDS
            || MAX_WARMING - shared.cold_reads.free_slots() >= BUSY_READS
        {
            return prefetch.give_up(shared);
        }
        let mut run = Run::new(self.replica.store(), &mut self.cache).blocking(false);
        let mut last = self.applied;
        let mut payloads = 0;
        // An uncached read counts as a row here, so the rehearsal must reach further than the step.
        let max_rows = 2 * shared.settings.entry_rows();
        while last < prefetch.limit(committed)
            && payloads + run.rows() * ROW_BYTES < shared.run_bytes()
        {
            let entry = self.replica.committed(last + 1);
            (last, payloads) = (entry.position, payloads + entry.payload_bytes());
            let Content::Commands(payload) = &entry.content else {
                continue;
            };
            let unfinished = self
                .unfinished
                .as_ref()
                .filter(|_| last == self.applied + 1);
            let rest = unfinished.map(|it| Cow::Borrowed(&it.rest));
            if let Some(batch) = rest.or_else(|| command::decode(payload).ok().map(Cow::Owned)) {
                if changes_runs(&batch) {
                    break;
                }
                shared.panic_context.apply(last);
                run.rehearse(self.id, last, payload, &batch, max_rows);
            }
        }
        let work = payloads + run.rows() * ROW_BYTES;
        shared.apply_bytes = shared.apply_bytes.saturating_sub(work);
        let mut reads = run.into_uncached();
        reads.dedup();
        prefetch.through = Some(last);
        // Without reads, the row has arrived meanwhile or belongs to a later entry.
        if reads.is_empty() {
            return;
        }
        if reads == prefetch.last_reads {
            return prefetch.give_up(shared);
        }
        shared.counters.cold_reads += 1;
        let ticket = shared.cold_reads.reserve();
        prefetch.pending = Some((ticket, shared.now.mono_ms + MAX_WAIT_MS));
        prefetch.last_reads.clone_from(&reads);
        shared.effects().push(Effect::Warm {
            shard: self.id,
            ticket,
            lookup: Box::new(Lookup::Rows(reads)),
        });
    }
}
