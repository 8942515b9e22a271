//! Carries a worker's merges from the committed plan to the installed output.
//!
//! The record of a merge travels in the worker's own commit. The WAL therefore sees merges,
//! snapshots and repairs of a shard in the order in which the worker installs them.

use chat_proto::ids::ShardId;
use chatd_core::base::time::Now;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::replication::store::ShardStore as _;
use chatd_core::runtime::ToHost;
use chatd_core::runtime::compaction::{Layout, Pending};
use chatd_core::schema::rows::trimming::OwnKeys;
use chatd_core::shard::redaction;
use logstore::{
    merge::{MergeJob, Merged},
    shard::Shard,
};

use super::{
    merge_queue::{Merges, SegmentWrites, Stage, StorageUse},
    state::{FromWorker, Worker},
};
use crate::{
    message::{Job, Lane, Merge, MergeOutcome, ToFlusher},
    observer::{Access, observe},
    store::segment_format,
};

/// How soon a merge that found no space, or a corrupt input, is tried again.
const RETRY_MS: u64 = 1_000;
/// A layout takes a block of every segment, and after a start all shards need theirs.
const LAYOUTS_PER_PASS: usize = 32;

fn job(shard: &Shard, pending: &Pending) -> Option<MergeJob> {
    let job = match pending.rewrite_through {
        0 => shard.merge_job(&pending.plan),
        through => shard.rewrite_job(&pending.plan, through, redaction::redact),
    };
    Some(
        job?.in_format(segment_format(pending.is_format_2))
            .with_large_parts(pending.has_large_parts)
            .keeping(pending.keeps.map(OwnKeys::filter)),
    )
}

impl Worker {
    /// The runs of a shard and its pending merges. `None` if it is not here or cannot be read.
    #[must_use]
    pub fn layout(&self, shard: ShardId) -> Option<Layout> {
        let store = self.host.store(shard)?;
        Layout::read(store, store.runs(), store.flushed()).ok()
    }

    /// What each replica stores. It reads no rows, because every scrape of the metrics asks for it.
    #[must_use]
    pub fn storage_use(&self) -> Vec<StorageUse> {
        let of = |shard: ShardId| {
            let runs = self.host.store(shard)?.runs();
            Some(StorageUse {
                segments: runs.iter().map(|run| u64::from(run.segments)).sum(),
                bytes: runs.iter().map(|run| run.bytes).sum(),
                backlog_bytes: self.merges.backlog_bytes.get(&shard).map_or(0, |it| *it),
            })
        };
        let shards = [SYSTEM].into_iter().chain(self.host.map().shards());
        shards.filter_map(of).collect()
    }

    /// What was written to segments since the last call.
    pub fn take_segment_writes(&mut self) -> SegmentWrites {
        std::mem::take(&mut self.segment_writes)
    }

    /// Starts the next merges of each lane that has room. Small merges go first, because they remove
    /// the most runs for their cost.
    pub(super) fn start_merge(&mut self, now_ms: u64, out: &mut Vec<FromWorker>) {
        self.read_layouts(now_ms);
        for lane in Lane::ALL {
            let pace = self.host.compaction_limits().bytes_per_second;
            if self.merges.has_room(lane, pace) {
                self.start_in(now_ms, lane, pace, out);
            }
        }
    }

    /// Finds the next merges of some shards that have changed, or whose retry is due.
    fn read_layouts(&mut self, now_ms: u64) {
        let due = self.merges.retry_ms.extract_if(.., |_, ms| *ms <= now_ms);
        self.merges.changed.extend(due.map(|(shard, _)| shard));
        for _ in 0..LAYOUTS_PER_PASS {
            let Some(shard) = self.merges.changed.pop_first() else {
                break;
            };
            let layout = self.layout(shard).unwrap_or_default();
            let backlog_bytes = layout.backlog_bytes(self.host.compaction_limits());
            self.merges.backlog_bytes.insert(shard, backlog_bytes);
            self.merges
                .trimmed_epochs
                .insert(shard, layout.trimmed_epoch());
            match layout.next_merge() {
                Some(pending) => self.merges.ready.insert(shard, pending.clone()),
                None => self.merges.ready.remove(&shard),
            };
        }
    }

    fn start_in(&mut self, now_ms: u64, lane: Lane, pace: u64, out: &mut Vec<FromWorker>) {
        let Merges {
            ready,
            dry_runs,
            stages,
            ..
        } = &self.merges;
        let merges = ready
            .iter()
            .map(|(shard, it)| (it.priority(), *shard, false));
        let dry_runs = dry_runs
            .iter()
            .map(|(shard, it)| ((true, it.run.bytes), *shard, true));
        let mut waiting =
            Vec::from_iter(merges.chain(dry_runs).filter(|((_, bytes), shard, _)| {
                Lane::of(*bytes, pace) == lane && !stages.contains_key(&(*shard, lane))
            }));
        waiting.sort_unstable();
        for ((_, bytes), shard, is_dry_run) in waiting {
            if !self.merges.has_room(lane, pace) {
                break;
            }
            let job = match is_dry_run {
                _ if self.merges.stages.contains_key(&(shard, lane)) => None,
                true => self.take_dry_run(shard),
                false => self.take_merge(now_ms, shard),
            };
            if let Some(job) = job {
                self.merges
                    .stages
                    .insert((shard, lane), Stage::Running(bytes));
                out.push(FromWorker::Merger(Merge { lane, job }));
            }
        }
    }

    fn running_store(&self, shard: ShardId) -> Option<&Shard> {
        let store = self
            .host
            .store(shard)
            .filter(|_| self.host.is_running(shard));
        Some(store?.shard())
    }

    fn take_merge(&mut self, now_ms: u64, shard: ShardId) -> Option<Job> {
        let pending = self.merges.ready.remove(&shard)?;
        let (store, frees_space) = (self.running_store(shard)?, pending.frees_space);
        let is_corrupt = pending
            .plan
            .inputs
            .iter()
            .any(|run| store.is_run_corrupt(*run));
        if is_corrupt
            || pending.is_format_2 && store.needs_chains()
            || !frees_space && self.holds_runs(now_ms, shard)
        {
            self.merges.retry_ms.insert(shard, now_ms + RETRY_MS);
            return None;
        }
        let job = Box::new(job(store, &pending)?);
        observe(shard.0, Access::Merge(&pending.plan));
        Some(Job::Merge { job, frees_space })
    }

    fn take_dry_run(&mut self, shard: ShardId) -> Option<Job> {
        let request = self.merges.dry_runs.remove(&shard)?;
        let (redact, may_stay) = (redaction::redact, redaction::may_stay);
        let job = self.running_store(shard)?.dry_run(
            request.run.id,
            request.through,
            redact,
            may_stay,
        )?;
        Some(Job::DryRun(shard, request, Box::new(job)))
    }

    /// Whether a snapshot transfer or a repair needs the shard's runs unchanged.
    fn holds_runs(&self, now_ms: u64, shard: ShardId) -> bool {
        self.is_in_transfer(now_ms, shard) || self.repairs.is_fetching(shard)
    }

    /// Whether the shard's next merge waits for a snapshot transfer or a repair. One that retention needs
    /// does not.
    fn delays_merge(&self, now_ms: u64, shard: ShardId) -> bool {
        let frees_space = |layout: Layout| layout.next_merge().is_some_and(|it| it.frees_space);
        self.holds_runs(now_ms, shard) && !self.layout(shard).is_some_and(frees_space)
    }

    /// The merger has finished a job.
    pub(super) fn merge_ended(
        &mut self,
        now: Now,
        shard: ShardId,
        lane: Lane,
        outcome: MergeOutcome,
    ) {
        let now_ms = now.mono_ms;
        let stage = self.merges.stages.remove(&(shard, lane));
        assert!(
            matches!(stage, Some(Stage::Running(_))),
            "a merge ended that was not started"
        );
        // The shard may have been retired meanwhile, and even created again.
        let key = self.host.store(shard).map(|store| store.shard().key());
        match outcome {
            MergeOutcome::DryRun(request, is_affected) => {
                // A request that was repeated meanwhile is answered too.
                self.merges.dry_runs.remove(&shard);
                return self.host.step(
                    now,
                    ToHost::DryRunEnded {
                        shard,
                        request,
                        is_affected,
                    },
                );
            }
            MergeOutcome::Written(merged)
                if key == Some(merged.key())
                    && self.host.is_running(shard)
                    && !self.repairs.is_committing(shard)
                    && !self.delays_merge(now_ms, shard) =>
            {
                // No ready has the number 0: it only asks to be told that the commit is durable.
                self.commit.readies.push((shard, 0));
                self.commit.appends.push(merged.record());
                let stage = Stage::Committing(merged, self.commits_sent + 1);
                self.merges.stages.insert((shard, lane), stage);
                return;
            }
            MergeOutcome::Unreadable(error) => {
                if let Some(store) = self.host.store(shard) {
                    store.shard().report_damage(&error);
                }
            }
            MergeOutcome::Written(_) | MergeOutcome::NoSpace => {}
        }
        self.merges.retry_ms.insert(shard, now_ms + RETRY_MS);
    }

    /// Replaces the inputs by the output once the record is durable.
    pub(super) fn install_merge(&mut self, now: Now, out: &mut Vec<FromWorker>) {
        let done = self.commits_done;
        let is_durable =
            |_: &_, it: &mut Stage| matches!(it, Stage::Committing(_, commit) if *commit <= done);
        for (_, stage) in Vec::from_iter(self.merges.stages.extract_if(.., is_durable)) {
            if let Stage::Committing(merged, _) = stage {
                self.install_merged(now, *merged, out);
            }
        }
    }

    fn install_merged(&mut self, now: Now, merged: Merged, out: &mut Vec<FromWorker>) {
        let shard = ShardId(merged.key().shard);
        let store = self.host.store_mut(shard);
        let store = store.expect("a shard is not taken out while its merge commits");
        self.segment_writes.merges += 1;
        self.segment_writes.merged_bytes += merged.bytes();
        let retired = store.shard_mut().install_merge(merged);
        out.push(FromWorker::Flusher(ToFlusher::Free(retired)));
        self.merges.changed(shard);
        self.host.step(now, ToHost::Merged { shard });
    }
}
