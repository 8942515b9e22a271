//! Divides the retention size among the shards by what they store. Decision 73 has the reasons.
//!
//! Every size counts as a lower bound, and an unknown one as 0, so missing knowledge never deletes a message.

use std::collections::BTreeMap;

use chat_proto::ids::ShardId;

use crate::rpc::between_shards::size::{ShardSize, SizeReport};

/// The sizes of a cluster's data shards.
#[derive(Debug)]
pub struct Sizes(Vec<ShardSize>);

impl Sizes {
    /// Takes the known sizes of `count` shards. Until a parent and its child have both trimmed, they count as
    /// the halves of the larger one, because they hold the same rows.
    pub fn new(count: u16, known: impl IntoIterator<Item = (ShardId, ShardSize)>) -> Self {
        let mut sizes = vec![ShardSize::default(); count.into()];
        for (shard, size) in known {
            if (1..=count).contains(&shard.0) {
                sizes[usize::from(shard.0 - 1)] = size;
            }
        }
        let (parents, children) = sizes.split_at_mut(usize::from(count / 2));
        for (parent, child) in parents.iter_mut().zip(children) {
            if parent.is_untrimmed || child.is_untrimmed {
                parent.bytes = parent.bytes.max(child.bytes) / 2;
                parent.is_untrimmed = true;
                *child = *parent;
            }
        }
        Self(sizes)
    }

    /// The most that a shard may keep. It is unlimited while the total is within the limit. Beyond that, the
    /// largest shards divide evenly what the others leave.
    #[must_use]
    pub fn share_bytes(&self, shard: ShardId, limit_bytes: u64) -> u64 {
        let mut sizes = Vec::from_iter(self.0.iter().map(|it| it.bytes));
        sizes.sort_unstable();
        let own = self.0.get(usize::from(shard.0).wrapping_sub(1));
        let halves = 1 + u64::from(own.is_some_and(|it| it.is_untrimmed));
        let mut left_bytes = limit_bytes;
        for (bytes, left) in sizes.iter().zip((1..=sizes.len() as u64).rev()) {
            if *bytes > left_bytes / left {
                return (left_bytes / left).saturating_mul(halves);
            }
            left_bytes -= bytes;
        }
        u64::MAX
    }
}

/// The reports that the leader of shard 0 has received, with their times.
#[derive(Debug, Default)]
pub(crate) struct SizeReports(BTreeMap<ShardId, (SizeReport, u64)>);

impl SizeReports {
    /// A shard may have shrunk since an older report.
    const MAX_AGE_MS: u64 = 10_000;

    /// Records the report of one of `count` shards, and returns that shard's share.
    pub(crate) fn answer(
        &mut self,
        now_ms: u64,
        count: u16,
        from: ShardId,
        report: SizeReport,
    ) -> u64 {
        self.0.insert(from, (report, now_ms));
        let current = self.0.iter().filter(|(_, (it, ms))| {
            (it.epoch, it.limit_bytes) == (report.epoch, report.limit_bytes)
                && now_ms < ms + Self::MAX_AGE_MS
        });
        Sizes::new(count, current.map(|(shard, (it, _))| (*shard, it.size)))
            .share_bytes(from, report.limit_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share_of_first(bytes: [u64; 4], untrimmed: &[u16]) -> u64 {
        let known = (1..).zip(bytes).map(|(shard, bytes)| {
            let is_untrimmed = untrimmed.contains(&shard);
            (
                ShardId(shard),
                ShardSize {
                    bytes,
                    is_untrimmed,
                },
            )
        });
        Sizes::new(4, known).share_bytes(ShardId(1), 100)
    }

    #[test]
    fn the_largest_shards_divide_what_the_others_leave() {
        assert_eq!(share_of_first([97, 1, 1, 1], &[]), u64::MAX);
        assert_eq!(share_of_first([98, 1, 1, 1], &[]), 97);
        assert_eq!(share_of_first([90, 10, 50, 10], &[]), 40);
        assert_eq!(share_of_first([26, 900, 900, 900], &[]), 25);
    }

    #[test]
    fn the_rows_that_a_parent_and_its_child_both_hold_count_once() {
        for untrimmed in [&[1][..], &[3], &[1, 3]] {
            assert_eq!(share_of_first([90, 5, 90, 5], untrimmed), u64::MAX);
            assert_eq!(share_of_first([96, 5, 96, 5], untrimmed), 90);
        }
    }

    #[test]
    fn a_report_counts_only_while_it_is_recent_and_of_the_same_map() {
        let mut reports = SizeReports::default();
        let mut answer = |now_ms, shard, epoch| {
            let size = ShardSize {
                bytes: 60,
                is_untrimmed: false,
            };
            reports.answer(
                now_ms,
                2,
                ShardId(shard),
                SizeReport {
                    epoch,
                    limit_bytes: 100,
                    size,
                },
            )
        };
        assert_eq!(answer(0, 1, 1), u64::MAX);
        assert_eq!(answer(0, 2, 1), 50);
        assert_eq!(answer(0, 2, 2), u64::MAX);
        assert_eq!(answer(SizeReports::MAX_AGE_MS, 2, 1), u64::MAX);
    }
}
