//! Decides which runs expire under an age limit and a size limit.
//!
//! Invariants:
//! - Only the oldest visible runs expire, and none while retention is paused.
//! - A run expires only if one is older than the age limit, or the shard exceeds its share of the size limit.

use std::ops::Range;

use chat_proto::limits::ID_AHEAD_MS;

use super::layout::{Layout, bytes};
use crate::rpc::between_shards::size::ShardSize;
use crate::schema::command::compaction::Expire;
use crate::schema::settings::{RETENTION_PAUSED, Settings};
use crate::shard::leader::tail_cache::CACHED_MS;

/// A run covers at most this fraction of either limit, because it expires as a whole.
const RUNS_PER_LIMIT: u64 = 8;
/// A client id that is younger than this never gets TOO_OLD, however quickly runs expire.
const MIN_ID_AGE_MS: u64 = 10 * 60 * 1_000;
/// Messages keep at least this fraction of the size limit, however large the other state is.
const MIN_MESSAGE_SHARE: u64 = 4;
const MIN_FLUSH_INTERVAL_MS: u64 = 1_000;

/// The retention limits of one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    age_ms: Option<u64>,
    /// An even share of the size limit, which the shard may always keep.
    bytes: Option<u64>,
    /// The size that the shard may keep because other shards store less than their even share.
    share_bytes: u64,
    /// Nothing expires. The limits still bound the runs, so that those can expire on time later.
    is_paused: bool,
}

impl Retention {
    /// Divides the cluster's limits among its data shards. 0 turns a limit off.
    #[must_use]
    pub fn new(age_ms: u64, cluster_bytes: u64, shards: u32) -> Self {
        let is_paused = (age_ms | cluster_bytes) & RETENTION_PAUSED != 0;
        let [age_ms, cluster_bytes] = [age_ms, cluster_bytes].map(|it| it & !RETENTION_PAUSED);
        Self {
            is_paused,
            share_bytes: 0,
            age_ms: (age_ms > 0).then_some(age_ms),
            bytes: (cluster_bytes > 0).then(|| cluster_bytes / u64::from(shards.max(1))),
        }
    }

    pub(crate) fn of(settings: &Settings) -> Self {
        Self::new(
            settings.retention_age_ms,
            settings.retention_bytes,
            settings.shards,
        )
    }

    /// The same limits for a shard with this [share](super::Sizes::share_bytes) of the size limit.
    #[must_use]
    pub const fn with_share(self, share_bytes: u64) -> Self {
        Self {
            share_bytes,
            ..self
        }
    }

    pub(crate) const fn paused_if(self, is_paused: bool) -> Self {
        Self {
            is_paused: self.is_paused || is_paused,
            ..self
        }
    }

    /// How often a shard flushes under an age limit. Only flushed messages can expire.
    pub(crate) fn flush_interval_ms(self) -> Option<u64> {
        let interval = |age_ms: u64| (age_ms / RUNS_PER_LIMIT / 2).max(MIN_FLUSH_INTERVAL_MS);
        self.age_ms.map(interval)
    }

    pub(super) const fn age_only(self) -> Self {
        Self {
            bytes: None,
            ..self
        }
    }

    /// The size limit of a run, given the size of all newer runs. A share can fall to the even one at any time,
    /// and the run that then expires is still small beside what stays.
    pub(super) fn max_run_bytes(self, newer_bytes: u64) -> u64 {
        self.bytes.map_or(u64::MAX, |bytes| {
            bytes.max(newer_bytes.min(self.share_bytes)) / RUNS_PER_LIMIT
        })
    }

    pub(super) fn max_span_ms(self) -> u64 {
        self.age_ms.map_or(u64::MAX, |age| age / RUNS_PER_LIMIT)
    }
}

impl Layout {
    /// The shard's size, as it counts towards the size limit.
    #[must_use]
    pub fn size(&self) -> ShardSize {
        ShardSize {
            bytes: self.state_bytes() + bytes(&self.planned[self.visible()]),
            is_untrimmed: self.trimmed_epoch().is_none(),
        }
    }

    /// The highest log index of the newest run that has expired.
    #[must_use]
    pub const fn expired_through(&self) -> u64 {
        self.progress.expired_through
    }

    /// The size of what has survived the purges of expired runs.
    fn state_bytes(&self) -> u64 {
        bytes(&self.planned[..self.count_through(self.progress.purged_through)])
    }

    /// The size of the runs that `retention` would expire now.
    #[must_use]
    pub fn expiring_bytes(&self, retention: Retention, now_ms: u64) -> u64 {
        bytes(&self.planned[self.expiring(retention, now_ms)])
    }

    pub(super) fn expire(&self, retention: Retention, now_ms: u64) -> Option<Expire> {
        let mut expiring = self.expiring(retention, now_ms);
        let is_cached = |index: &usize| {
            let flushed_ms = self.flushed_ms(*index);
            flushed_ms.is_some_and(|ms| ms.abs_diff(now_ms) < CACHED_MS)
        };
        expiring.end = expiring.clone().find(is_cached).unwrap_or(expiring.end);
        let flushed_ms = self.flushed_ms(expiring.clone().next_back()?);
        debug_assert!(!retention.is_paused && expiring.start == self.visible().start);
        debug_assert!(
            retention
                .bytes
                .is_some_and(|it| self.size().bytes > it.max(retention.share_bytes))
                || retention.age_ms.is_some_and(|age| self
                    .visible()
                    .filter_map(|it| self.flushed_ms(it))
                    .any(|ms| ms + age <= now_ms)),
            "no limit of {retention:?} is exceeded"
        );
        let runs = &self.planned[expiring];
        let newest_id_ms = runs.iter().filter_map(|run| run.highest_ms).max();
        let ids_before_ms = newest_id_ms.map_or(0, |ms| ms.saturating_add(1));
        Some(Expire {
            number: self.progress.number + 1,
            through: runs.last()?.id.position,
            ids_before_ms: ids_before_ms
                .min(flushed_ms.unwrap_or(u64::MAX))
                .min(now_ms.saturating_sub(MIN_ID_AGE_MS)),
        })
    }

    /// Whether the age limit needs a flush, which dates the messages before it.
    pub(super) fn needs_dating(&self, retention: Retention, now_ms: u64) -> bool {
        let last_ms = self.flush_times.last().map_or(0, |(_, ms)| *ms);
        let is_due = |interval_ms| now_ms.abs_diff(last_ms) >= interval_ms;
        retention.flush_interval_ms().is_some_and(is_due)
    }

    /// The time that adjacent planned runs cover.
    pub(super) fn span_ms(&self, window: Range<usize>) -> u64 {
        let from = self.flushed_ms(window.start.saturating_sub(1));
        let to = self.flushed_ms(window.end - 1);
        from.zip(to).map_or(0, |(from, to)| to.saturating_sub(from))
    }

    /// The time of a planned run's flush. A run from before finalization takes that of the first
    /// dated flush, so it expires late rather than early.
    fn flushed_ms(&self, index: usize) -> Option<u64> {
        let position = self.planned[index].id.position;
        let at = self.flush_times.partition_point(|(it, _)| *it < position);
        self.flush_times.get(at).map(|(_, ms)| *ms)
    }

    fn expiring(&self, retention: Retention, now_ms: u64) -> Range<usize> {
        let start = self.visible().start;
        if retention.is_paused {
            return start..start;
        }
        let by_age = retention.age_ms.map(|age| self.end_by_age(age, now_ms));
        // Until they are trimmed, the runs hold the sibling's messages too.
        let shards = if self.trimmed_epoch().is_some() { 1 } else { 2 };
        let by_size = retention
            .bytes
            .map(|limit| self.end_by_size(limit.saturating_mul(shards).max(retention.share_bytes)));
        start..by_age.max(by_size).unwrap_or(start)
    }

    /// One run that is too young keeps all later ones, whose dates may come from a slow clock.
    /// A run that is dated in the future keeps nothing: it goes with the next old one.
    fn end_by_age(&self, age_ms: u64, now_ms: u64) -> usize {
        let mut end = self.visible().start;
        for index in self.visible() {
            match self.flushed_ms(index) {
                Some(ms) if ms.saturating_add(age_ms) <= now_ms => end = index + 1,
                Some(ms) if ms > now_ms.saturating_add(ID_AHEAD_MS) => {}
                _ => break,
            }
        }
        end
    }

    fn end_by_size(&self, limit: u64) -> usize {
        let mut end = self.visible().start;
        let kept = limit
            .saturating_sub(self.state_bytes())
            .max(limit / MIN_MESSAGE_SHARE);
        let mut total = bytes(&self.planned[end..]);
        // Each Expire causes a flush. Without some headroom that flush would exceed the limit
        // again, and the runs would become ever smaller and more numerous.
        let low = if total > kept {
            kept - kept / RUNS_PER_LIMIT
        } else {
            u64::MAX
        };
        while let Some(run) = self.planned.get(end)
            && (total > kept || total - run.bytes >= low)
        {
            total -= run.bytes;
            end += 1;
        }
        end
    }
}
