//! Shares the free WAL space between a node's threads. The WAL thread publishes the amount, and a shard
//! thread reserves an entry's worst-case size before proposing it.
//!
//! The cost is two atomic operations per pass of a shard thread, and none per message. Loans, returns and
//! completed writes all adjust one counter, so on an idle node it equals the WAL's own figure.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use chatd_core::runtime::{Returned, WalAllowance};
use logstore::engine::{self, Log, Options};

/// The most that is lent to one pass. It is more than a pass can propose, and leaves space for other
/// threads.
const LENT_BYTES: i64 = 32 << 20;
/// The reserve that one shard may need until its flush has freed a file: a vote, a new leader's first
/// entry, placement, settings, the flush's entry, its segments and the log compaction that follows. Each
/// may take its own frame and the frame that records its durability.
const RESERVE_PER_SHARD: u64 = 7 * engine::entry_bytes(0);

/// Free WAL space, counted in bytes that entries of any size are sure to fit into.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FreeWalSpace {
    /// The space in files that are ready.
    pub ready_bytes: i64,
    /// The space including the files that the budget still allows, whether or not the disk can hold them.
    /// It tells a refusal for the budget from a refusal for the disk.
    pub budget_bytes: i64,
}

impl FreeWalSpace {
    /// What the log has for entries whose largest is counted as `largest`.
    pub fn of(log: &Log, largest: u64) -> Self {
        let stats = log.stats();
        let files = (stats.live_files + stats.free_files - log.spare_files()) as u64;
        let allowed = (stats.budget_bytes / stats.file_bytes).saturating_sub(files);
        let ready_bytes = signed(log.ready_room().bytes(largest));
        // At the end of a file the largest may be what does not fit.
        let further = allowed.saturating_mul(stats.file_bytes.saturating_sub(largest));
        Self {
            ready_bytes,
            budget_bytes: ready_bytes.saturating_add(signed(further)),
        }
    }
}

/// What [`FreeWalSpace::of`] says of an empty log.
pub(crate) fn capacity_bytes(options: &Options, largest: u64) -> u64 {
    options.whole_room().bytes(largest)
}

/// The atomic counters from which shard threads borrow WAL space.
#[derive(Debug)]
pub struct SharedWalSpace {
    /// In files that are ready, less what is lent, or proposed and not written.
    lendable: AtomicI64,
    /// In files that the budget allows, less the same.
    free: AtomicU64,
    capacity: u64,
}

impl SharedWalSpace {
    /// Without any room, until the log thread says what there is.
    pub fn new(capacity: u64) -> Self {
        Self {
            lendable: AtomicI64::new(0),
            free: AtomicU64::new(0),
            capacity,
        }
    }

    /// Lends space for one pass of a shard thread.
    pub fn lend(&self) -> WalAllowance {
        let take = |lendable: i64| Some(lendable - lendable.clamp(0, LENT_BYTES));
        let before = self
            .lendable
            .try_update(Ordering::AcqRel, Ordering::Acquire, take)
            .expect("it always takes something, if only nothing");
        WalAllowance {
            lent: before.clamp(0, LENT_BYTES).unsigned_abs(),
            free: self.free.load(Ordering::Relaxed),
            capacity: self.capacity,
        }
    }

    /// Returns the unused part of a loan after a pass.
    pub fn give_back(&self, returned: Returned) {
        self.change(signed(returned.left) - signed(returned.reserve));
    }

    /// By the log thread: what there is has changed, or what was proposed is written.
    pub fn change(&self, by: i64) {
        self.lendable.fetch_add(by, Ordering::AcqRel);
    }

    /// By the log thread, after a change: what the budget still allows.
    pub(crate) fn set_free(&self, wal_space: FreeWalSpace) {
        let proposed = wal_space.ready_bytes - self.lendable.load(Ordering::Acquire);
        let free = wal_space.budget_bytes - proposed.max(0);
        self.free
            .store(u64::try_from(free).unwrap_or(0), Ordering::Relaxed);
    }

    /// What there is when nothing is in the log.
    #[must_use]
    pub const fn capacity(&self) -> u64 {
        self.capacity
    }

    /// What the budget still allows.
    pub(crate) fn free(&self) -> u64 {
        self.free.load(Ordering::Relaxed)
    }

    pub(crate) fn lendable(&self) -> i64 {
        self.lendable.load(Ordering::Acquire)
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// The error for a WAL that is too small for the node's limits, with the settings that would suffice.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the log is too small for {what}: {advice}")]
pub struct LogTooSmall {
    what: String,
    advice: String,
}

/// Checks that two of the largest entries fit the WAL, and that its reserve covers what all shards need to
/// free a file.
///
/// # Errors
/// [`LogTooSmall`], which names the settings to change.
pub fn check(
    options: &Options,
    largest_entry_bytes: usize,
    shards: usize,
) -> Result<(), LogTooSmall> {
    let reserve = RESERVE_PER_SHARD * shards as u64;
    let budget = |options: &Options| {
        let entries = options.smallest_budget([largest_entry_bytes; 2])?;
        (options.reserve_bytes() >= reserve).then_some(entries)
    };
    let with = |file_bytes| Options {
        file_bytes,
        ..options.clone()
    };
    let needed = budget(options);
    if needed.is_some_and(|needed| options.budget_bytes >= needed) {
        return Ok(());
    }
    let what =
        format!("{shards} shards and a largest request of {largest_entry_bytes} bytes in the log");
    let larger = (22..=30).map(|power| 1 << power);
    let mut larger = larger.filter(|file_bytes| *file_bytes > options.file_bytes);
    let advice = match needed {
        Some(needed) => format!("set `log.budget_bytes` to {needed} at least"),
        None => match larger.find_map(|bytes| Some((bytes, budget(&with(bytes))?))) {
            Some((file_bytes, budget)) => format!(
                "set `log.file_bytes` to {file_bytes} and `log.budget_bytes` to {budget} at least"
            ),
            None => "lower `limits.frame_bytes` or `cluster.group_members`".into(),
        },
    };
    Err(LogTooSmall { what, advice })
}

#[cfg(test)]
mod tests {
    use chat_proto::limits::Limits;
    use chatd_core::runtime::{ENTRY_COST, largest_entry_bytes};

    use super::*;

    fn wal_space(ready_bytes: i64, budget_bytes: i64) -> FreeWalSpace {
        FreeWalSpace {
            ready_bytes,
            budget_bytes,
        }
    }

    #[test]
    fn an_entry_is_counted_as_the_log_counts_it() {
        for bytes in [1, 100, 3_904, 3_912, 3_913, 4_096, 65_536, 1 << 20] {
            assert_eq!(ENTRY_COST.of(bytes), engine::entry_bytes(bytes));
        }
    }

    #[test]
    fn what_is_lent_is_nobody_elses_until_it_comes_back() {
        let shared = SharedWalSpace::new(1 << 30);
        assert_eq!(shared.lend().lent, 0);
        shared.change(LENT_BYTES + 1000);
        shared.set_free(wal_space(LENT_BYTES + 1000, LENT_BYTES + 5000));
        let first = shared.lend();
        assert_eq!(
            (first.lent, first.free),
            (LENT_BYTES as u64, LENT_BYTES as u64 + 5000)
        );
        assert_eq!(shared.lend().lent, 1000);
        assert_eq!(shared.lend().lent, 0);
        let back = Returned {
            left: 4000,
            reserve: 4096,
        };
        shared.give_back(back);
        assert_eq!(shared.lendable(), -96);
        assert_eq!(shared.lend().lent, 0, "the reserve is not lent");
        // What was proposed takes of the budget before it is written.
        shared.set_free(wal_space(LENT_BYTES + 1000, LENT_BYTES + 5000));
        assert_eq!(shared.lend().free, 5000 - 1000 - 96);
    }

    #[test]
    fn a_log_that_cannot_hold_the_largest_request_or_all_flushes_is_refused_with_what_to_set() {
        let options = |file_bytes, budget_bytes| Options {
            file_bytes,
            budget_bytes,
            ..Options::default()
        };
        let largest = largest_entry_bytes(&Limits::default());
        assert_eq!(check(&options(64 << 20, 1 << 30), largest, 2000), Ok(()));
        assert_eq!(check(&options(4 << 20, 24 << 20), largest, 65), Ok(()));
        let number = |text: &str, setting: &str| -> Option<u64> {
            let (_, rest) = text.split_once(&format!("`{setting}` to "))?;
            rest.split(' ').next()?.parse().ok()
        };
        for (file_bytes, budget_bytes, shards) in [
            (1 << 20, 1 << 30, 5),
            (4 << 20, 1 << 30, 2000),
            (64 << 20, 64 << 20, 5),
        ] {
            let refused = check(&options(file_bytes, budget_bytes), largest, shards);
            let text = refused.unwrap_err().to_string();
            let file_bytes = number(&text, "log.file_bytes").unwrap_or(file_bytes);
            let budget_bytes = number(&text, "log.budget_bytes").unwrap();
            let advised = options(file_bytes, budget_bytes);
            assert_eq!(check(&advised, largest, shards), Ok(()), "{text}");
        }
        let text = check(&options(4 << 20, 1 << 30), 9 << 20, 5)
            .unwrap_err()
            .to_string();
        assert!(text.contains("lower `limits.frame_bytes`"), "{text}");
    }
}
