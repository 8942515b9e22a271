//! Executes merges at a set pace. The first merge of each [`Lane`] runs, and the two take turns. The mergers of
//! one node share the free disk space, and may share the pace.
//!
//! A merge advances in small steps. Whoever drives the merger calls [`Merger::step`] at
//! [`Merger::deadline_ms`], so it can stop between any two of them.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use chat_proto::ids::ShardId;
use logstore::{
    merge::{MergeError, MergeStep},
    storage::Storage,
};

use crate::{
    flusher::FromFlusher,
    message::{Job, Lane, Merge, MergeOutcome, ToLog, ToWorker},
};

/// The queue of merges and their pace.
pub struct Merger {
    storage: Arc<dyn Storage>,
    /// An ordinary merge starts only if this much space stays free.
    reserve_bytes: u64,
    bytes_per_second: u64,
    queues: [Queue; 2],
    /// The lane that took the last step.
    last: Lane,
    /// The time up to which the pace is spent, in microseconds so that small steps add up.
    spent_us: Arc<AtomicU64>,
    /// The size of the inputs of the node's merges that have begun, and of this merger's.
    running_bytes: Arc<AtomicU64>,
    own_bytes: u64,
    /// The time of this merger's next step.
    next_us: u64,
    /// The lack of space has been logged, and no merge has finished since.
    has_warned: bool,
}

#[derive(Default)]
struct Queue {
    merges: VecDeque<Job>,
    /// Whether the first merge has begun.
    has_begun: bool,
}

impl Merger {
    pub(crate) fn new(
        storage: Arc<dyn Storage>,
        reserve_bytes: u64,
        bytes_per_second: u64,
    ) -> Self {
        Self {
            storage,
            reserve_bytes,
            bytes_per_second,
            queues: Default::default(),
            last: Lane::Large,
            spent_us: Arc::default(),
            running_bytes: Arc::default(),
            own_bytes: 0,
            next_us: 0,
            has_warned: false,
        }
    }

    /// A further merger of the same node.
    #[must_use]
    pub fn sibling(&self, shares_pace: bool) -> Self {
        Self {
            spent_us: if shares_pace {
                Arc::clone(&self.spent_us)
            } else {
                Arc::default()
            },
            running_bytes: Arc::clone(&self.running_bytes),
            ..Self::new(
                Arc::clone(&self.storage),
                self.reserve_bytes,
                self.bytes_per_second,
            )
        }
    }

    /// Queues a merge.
    pub fn take(&mut self, merge: Merge) {
        self.queues[merge.lane as usize].merges.push_back(merge.job);
    }

    /// When the next step is due, if there is work.
    #[must_use]
    pub fn deadline_ms(&self) -> Option<u64> {
        let has_work = self.queues.iter().any(|queue| !queue.merges.is_empty());
        has_work.then_some(self.next_us / 1_000)
    }

    /// Advances a merge by one step, if that is due.
    pub fn step(&mut self, now_ms: u64, out: &mut Vec<FromFlusher>) {
        let waiting = |lane: &Lane| !self.queues[*lane as usize].merges.is_empty();
        let lanes = Lane::ALL.into_iter().filter(waiting);
        let next = lanes.min_by_key(|lane| *lane == self.last);
        let Some(lane) = next.filter(|_| now_ms >= self.next_us / 1_000) else {
            return;
        };
        self.last = lane;
        let queue = &mut self.queues[lane as usize];
        let (job, frees_space) = match queue.merges.pop_front().expect("the lane has a merge") {
            Job::Merge { job, frees_space } => (job, frees_space),
            Job::DryRun(shard, request, mut job) => {
                // The rewrite reports a run that cannot be read, and waits for its repair.
                let (bytes, verdict) = job.step().unwrap_or((0, Some(true)));
                match verdict.map(|it| MergeOutcome::DryRun(request, it)) {
                    Some(it) => {
                        out.push(FromFlusher::Worker(shard, ToWorker::Merge(shard, lane, it)))
                    }
                    None => queue.merges.push_front(Job::DryRun(shard, request, job)),
                }
                return self.charge(now_ms, bytes);
            }
        };
        let shard = ShardId(job.key().shard);
        let (has_begun, input_bytes) = (std::mem::take(&mut queue.has_begun), job.input_bytes());
        let may_start = has_begun || self.reserve(input_bytes, frees_space);
        let stepped = may_start.then(|| job.step());
        if !matches!(stepped, None | Some(Ok(MergeStep::More { .. }))) {
            self.release(input_bytes);
        }
        let outcome = match stepped {
            Some(Ok(MergeStep::More { job, bytes })) => {
                self.charge(now_ms, bytes);
                let queue = &mut self.queues[lane as usize];
                queue.has_begun = true;
                return queue.merges.push_front(Job::Merge { job, frees_space });
            }
            Some(Ok(MergeStep::Done(merged))) => {
                self.has_warned = false;
                self.charge(now_ms, if has_begun { 0 } else { merged.bytes() });
                MergeOutcome::Written(Box::new(merged))
            }
            // It only waits for the merges of other threads.
            None if frees_space => MergeOutcome::NoSpace,
            None | Some(Err(MergeError::DiskFull { .. })) => {
                if frees_space {
                    out.push(FromFlusher::Log(ToLog::ReleaseBallast));
                }
                if !std::mem::replace(&mut self.has_warned, true) {
                    out.push(FromFlusher::Remark(format!(
                        "compaction of shard {shard} waits for free disk space: enlarge the volume, \
                         or set a limit with `chatctl cluster retention`"
                    )));
                }
                MergeOutcome::NoSpace
            }
            Some(Err(MergeError::Input(error))) => MergeOutcome::Unreadable(error),
            Some(Err(error)) => {
                let reason = format!("compaction of shard {shard} failed: {error}");
                return out.push(FromFlusher::Failed(reason));
            }
        };
        out.push(FromFlusher::Worker(
            shard,
            ToWorker::Merge(shard, lane, outcome),
        ));
    }

    /// Delays the next step until the pace has covered these bytes, and those that any merger has charged before.
    fn charge(&mut self, now_ms: u64, bytes: u64) {
        let took_us = bytes * 1_000_000 / self.bytes_per_second.max(1);
        self.spent_us.fetch_max(now_ms * 1_000, Relaxed);
        self.next_us = self.spent_us.fetch_add(took_us, Relaxed) + took_us;
    }

    /// Counts a merge as begun, if the disk has space for it beside those that are running. One that frees space may
    /// use the reserve, and needs no space at all while no other merger could take it.
    fn reserve(&mut self, input_bytes: u64, frees_space: bool) -> bool {
        let running = self.running_bytes.fetch_add(input_bytes, Relaxed);
        let reserve_bytes = if frees_space { 0 } else { self.reserve_bytes };
        let needed = (input_bytes + running).saturating_add(reserve_bytes);
        let fits = frees_space && running == self.own_bytes
            || self.storage.free_bytes().is_ok_and(|free| free >= needed);
        self.own_bytes += input_bytes;
        if !fits {
            self.release(input_bytes);
        }
        fits
    }

    fn release(&mut self, input_bytes: u64) {
        self.own_bytes -= input_bytes;
        self.running_bytes.fetch_sub(input_bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use logstore::{
        cache::BlockCache,
        key::{Key, Value, Write},
        log_index::{LogEntry, LogIndex},
        replicas::ReplicaKey,
        run::MergePlan,
        segment::{MapLimits, SegmentFiles, SegmentOptions},
        shard::Shard,
        storage::simulated::SimulatedDisk,
    };

    use super::*;

    const RESERVE_BYTES: u64 = 1 << 20;

    fn shard_with_one_run(disk: &SimulatedDisk, shard: u16, rows: u64) -> Shard {
        let (storage, cache) = (Arc::new(disk.clone()), BlockCache::new(0));
        let files = SegmentFiles::new(storage, cache, MapLimits::default()).unwrap();
        let key = ReplicaKey { shard, replica: 1 };
        let options = SegmentOptions::default();
        let mut shard = Shard::open(key, LogIndex::new(), 0, &[], &files, options).unwrap();
        let entries = [1, 2].map(|position| LogEntry {
            position,
            term: 1,
            kind: 0,
            payload: "entry".into(),
        });
        shard.log_mut().append(entries).unwrap();
        let row = |inbox| Write {
            key: Key::new(inbox, 0, &[]),
            value: Some(Value {
                header: "row".into(),
                body: None,
            }),
        };
        shard.apply(1, (1..=rows).map(row).collect());
        assert!(shard.freeze(2));
        let flushed = shard.flush_job().unwrap().run().unwrap();
        drop(shard.install(flushed));
        shard
    }

    fn merge(shard: &Shard, lane: Lane) -> Merge {
        let plan = MergePlan {
            inputs: vec![shard.runs()[0].id],
            expire_ids_before_ms: None,
        };
        let (job, frees_space) = (Box::new(shard.merge_job(&plan).unwrap()), false);
        Merge {
            lane,
            job: Job::Merge { job, frees_space },
        }
    }

    #[test]
    fn the_mergers_of_a_node_share_the_pace_and_the_disk_space() {
        let disk = SimulatedDisk::new();
        let shards = [1, 2].map(|it| shard_with_one_run(&disk, it, 200_000));
        let mut first = Merger::new(Arc::new(disk.clone()), RESERVE_BYTES, 1 << 20);
        let (mut second, mut out) = (first.sibling(true), Vec::new());
        let for_both = RESERVE_BYTES + 2 * shards[0].runs()[0].bytes;
        first.take(merge(&shards[0], Lane::Small));
        first.step(0, &mut out);
        // Beside another merger, even a merge that frees space needs some.
        disk.set_capacity(Some(disk.used() + for_both - RESERVE_BYTES - 1));
        let mut purge = merge(&shards[1], Lane::Small);
        if let Job::Merge { frees_space, .. } = &mut purge.job {
            *frees_space = true;
        }
        second.take(purge);
        second.step(0, &mut out);
        assert!(matches!(
            out[..],
            [FromFlusher::Worker(
                _,
                ToWorker::Merge(.., MergeOutcome::NoSpace)
            )]
        ));
        for (free_bytes, fits) in [(for_both - 1, false), (for_both, true)] {
            disk.set_capacity(Some(disk.used() + free_bytes));
            second.take(merge(&shards[1], Lane::Small));
            second.step(0, &mut out);
            assert_eq!(second.deadline_ms().is_some(), fits);
        }
        let deadlines = [&first, &second].map(|it| it.deadline_ms().unwrap() / 1_000);
        assert_eq!(deadlines, [1, 2]);
        let mut independent = first.sibling(false);
        independent.charge(0, 1 << 20);
        assert_eq!(independent.next_us, 1_000_000);
        for merger in [&mut first, &mut second] {
            while let Some(due_ms) = merger.deadline_ms() {
                merger.step(due_ms, &mut out);
            }
        }
        assert_eq!(first.running_bytes.load(Relaxed), 0);
    }

    #[test]
    fn a_small_merge_overtakes_a_large_one_but_does_not_take_its_disk_space() {
        let disk = SimulatedDisk::new();
        let [small, large] = [(1, 1), (2, 200_000)].map(|it| shard_with_one_run(&disk, it.0, it.1));
        let outcomes = |free_bytes| {
            disk.set_capacity(Some(disk.used() + free_bytes));
            let (mut merger, mut out) = (
                Merger::new(Arc::new(disk.clone()), RESERVE_BYTES, 1),
                Vec::new(),
            );
            merger.take(merge(&large, Lane::Large));
            merger.step(0, &mut out);
            merger.take(merge(&small, Lane::Small));
            while let Some(due_ms) = merger.deadline_ms() {
                merger.step(due_ms, &mut out);
            }
            Vec::from_iter(out.into_iter().filter_map(|output| match output {
                FromFlusher::Worker(_, ToWorker::Merge(_, lane, outcome)) => {
                    Some((lane, matches!(outcome, MergeOutcome::Written(_))))
                }
                _ => None,
            }))
        };
        assert_eq!(
            outcomes(1 << 30),
            [(Lane::Small, true), (Lane::Large, true)]
        );
        let for_one = RESERVE_BYTES + large.runs()[0].bytes;
        assert_eq!(
            outcomes(for_one),
            [(Lane::Small, false), (Lane::Large, true)]
        );
    }

    #[test]
    fn only_a_merge_that_frees_space_may_use_the_reserve() {
        let disk = SimulatedDisk::new();
        let shard = shard_with_one_run(&disk, 1, 1);
        let run = shard.runs()[0];
        let plan = MergePlan {
            inputs: vec![run.id],
            expire_ids_before_ms: None,
        };
        let is_written = |free_bytes, frees_space| {
            disk.set_capacity(Some(disk.used() + free_bytes));
            let mut merger = Merger::new(Arc::new(disk.clone()), RESERVE_BYTES, 1 << 20);
            let job = Box::new(shard.merge_job(&plan).unwrap());
            let lane = Lane::Small;
            merger.take(Merge {
                lane,
                job: Job::Merge { job, frees_space },
            });
            let mut out = Vec::new();
            while let Some(due_ms) = merger.deadline_ms() {
                merger.step(due_ms, &mut out);
            }
            let Some(FromFlusher::Worker(_, ToWorker::Merge(.., outcome))) = out.pop() else {
                panic!("the merge has no outcome");
            };
            matches!(outcome, MergeOutcome::Written(_))
        };
        let enough = RESERVE_BYTES + run.bytes;
        assert!(is_written(enough, false));
        assert!(!is_written(enough - 1, false));
        assert!(is_written(enough - 1, true));
    }
}
