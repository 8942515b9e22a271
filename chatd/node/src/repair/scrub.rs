//! Paces the verification of a worker's segments.
//!
//! A pass covers the segments that each replica had flushed when the pass began, so it ends even if
//! data arrives faster than the scrub reads. Each pass begins where the previous process had stopped, so a
//! node that restarts often still covers all segments.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use chat_proto::ids::ShardId;
use logstore::{
    scrub::{Verification, Verified},
    shard::Shard,
};

use super::{
    disk::{DiskJob, Work},
    report::{ScrubPosition, ScrubProgress},
};

/// The shortest time between the starts of two passes. A node with little data mostly rests.
const MIN_PASS_INTERVAL_MS: u64 = 10_000;
/// A step counts as at least this much, because opening a file has a cost of its own.
const MIN_STEP_BYTES: u64 = 4096;
/// A peer's repeated doubts about one segment cause one verification in this time.
const SUSPECT_INTERVAL_MS: u64 = 10_000;

/// The ids of a shard's segments that the current pass has yet to verify.
struct Remaining {
    shard: ShardId,
    first: u64,
    last: u64,
}

/// The scrub of one worker.
#[derive(Default)]
pub(crate) struct Scrub {
    /// 0 turns the passes off. Suspect segments are still verified.
    bytes_per_second: u64,
    shards: BTreeSet<ShardId>,
    /// Where each pass begins and ends.
    origin: ScrubPosition,
    pass: VecDeque<Remaining>,
    next_pass_ms: u64,
    /// When the next step may begin, in microseconds.
    next_step_us: u64,
    /// A verification of the pass, between two steps.
    current: Option<(ShardId, Box<Verification>)>,
    /// Segments that a peer has rejected. They are verified at once, without pacing.
    suspects: BTreeMap<ShardId, u64>,
    /// The last suspect of each shard, and when it may be verified again.
    suspected: BTreeMap<ShardId, (u64, u64)>,
    /// A verification of a suspect, between two steps.
    urgent: Option<(ShardId, Box<Verification>)>,
    /// When the flusher got the step of the pass that it has. `None` for a suspect's step.
    step_began_ms: Option<u64>,
    progress: ScrubProgress,
}

impl Scrub {
    pub(crate) const fn set_rate(&mut self, bytes_per_second: u64) {
        self.bytes_per_second = bytes_per_second;
    }

    pub(super) fn add(&mut self, shard: ShardId) {
        self.shards.insert(shard);
    }

    /// Continues at the first of the saved positions that is in one of this scrub's shards.
    pub(crate) fn resume(&mut self, saved: &[ScrubPosition]) {
        let own = saved.iter().find(|(shard, _)| self.shards.contains(shard));
        self.origin = own.copied().unwrap_or_default();
    }

    pub(super) fn remove(&mut self, shard: ShardId) {
        self.shards.remove(&shard);
        self.pass.retain(|it| it.shard != shard);
        self.current.take_if(|(of, _)| *of == shard);
        self.urgent.take_if(|(of, _)| *of == shard);
    }

    pub(crate) fn take_progress(&mut self) -> ScrubProgress {
        let progress = self.progress;
        (self.progress.bytes, self.progress.passes) = (0, 0);
        progress
    }

    /// Schedules a verification, and returns false if the segment has just had one.
    pub(super) fn suspect(&mut self, now_ms: u64, shard: ShardId, segment: u64) -> bool {
        let last = self.suspected.get(&shard);
        if last.is_some_and(|(last, retry_ms)| *last == segment && now_ms < *retry_ms) {
            return false;
        }
        let retry_ms = now_ms + SUSPECT_INTERVAL_MS;
        self.suspected.insert(shard, (segment, retry_ms));
        self.suspects.insert(shard, segment);
        true
    }

    pub(super) fn deadline_ms(&self) -> Option<u64> {
        let next_step_ms = self.next_step_us / 1_000;
        (self.bytes_per_second > 0).then(|| {
            if self.pass.is_empty() {
                next_step_ms.max(self.next_pass_ms)
            } else {
                next_step_ms
            }
        })
    }

    pub(super) fn next_job<'a>(
        &mut self,
        now_ms: u64,
        local: impl Fn(ShardId) -> Option<&'a Shard>,
    ) -> Option<DiskJob> {
        while self.urgent.is_none()
            && let Some((shard, id)) = self.suspects.pop_first()
        {
            let verification = local(shard).and_then(|it| it.verification(id..=id));
            self.urgent = verification.map(|it| (shard, it));
        }
        let (shard, verification) = match self.urgent.take() {
            Some(urgent) => urgent,
            None if self.deadline_ms()? > now_ms => return None,
            None => {
                let next = self.current.take();
                let next = next.or_else(|| self.next_segment(now_ms, local))?;
                self.step_began_ms = Some(now_ms);
                next
            }
        };
        let work = Work::Verify(verification);
        Some(DiskJob { shard, work })
    }

    fn next_segment<'a>(
        &mut self,
        now_ms: u64,
        local: impl Fn(ShardId) -> Option<&'a Shard>,
    ) -> Option<(ShardId, Box<Verification>)> {
        if self.pass.is_empty() {
            self.next_pass_ms = now_ms + MIN_PASS_INTERVAL_MS;
            let mut wrapped = Vec::new();
            for &shard in &self.shards {
                let mut ids = Vec::new();
                for meta in local(shard).into_iter().flat_map(Shard::segments) {
                    self.progress.remaining_bytes += meta.file_bytes;
                    ids.push(meta.id());
                }
                let (before, after) =
                    ids.split_at(ids.partition_point(|id| (shard, *id) < self.origin));
                let remaining = |ids: &[u64]| {
                    let (first, last) = (*ids.first()?, *ids.last()?);
                    Some(Remaining { shard, first, last })
                };
                self.pass.extend(remaining(after));
                wrapped.extend(remaining(before));
            }
            self.pass.extend(wrapped);
        }
        while let Some(Remaining { shard, first, last }) = self.pass.front_mut() {
            if let Some(next) = local(*shard).and_then(|it| it.verification(*first..=*last)) {
                self.progress.position = (*shard, next.segment().id());
                *first = next.segment().id() + 1;
                return Some((*shard, next));
            }
            self.pass.pop_front();
        }
        self.progress.passes += 1;
        self.progress.remaining_bytes = 0;
        None
    }

    pub(super) fn verified(&mut self, shard: ShardId, verified: Verified) {
        let Verified { bytes, rest } = verified;
        let rest = rest.map(|rest| (shard, rest));
        self.progress.bytes += bytes;
        let Some(began_ms) = self.step_began_ms.take() else {
            self.urgent = rest;
            return;
        };
        self.current = rest;
        self.progress.remaining_bytes = self.progress.remaining_bytes.saturating_sub(bytes);
        let pause_us = bytes.max(MIN_STEP_BYTES) * 1_000_000 / self.bytes_per_second.max(1);
        self.next_step_us = self.next_step_us.max(began_ms * 1_000) + pause_us;
    }
}
