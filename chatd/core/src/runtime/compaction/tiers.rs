//! The size-tiered merge policy.

use std::ops::Range;

use logstore_types::run::MAX_REWRITTEN_LEVEL;

use crate::replication::store::Run;
use crate::shard::compaction::MAX_INPUTS;

/// The levels from here on are left for the merges that retention needs. A run reaches this one only by
/// rewrites, and then takes the level of a newer run with which it is merged.
pub(super) const LAST_LEVEL: u8 = MAX_REWRITTEN_LEVEL - 14;

/// A read may visit every run, so a shard with more runs than this accepts merges of half the fan-in.
const MANY_RUNS: usize = 18;

/// A node's compaction settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// An ordinary merge reads at least this many runs, unless the shard has many. It is at least 2.
    pub fan_in: usize,
    /// The leader plans no ordinary merge whose inputs are larger than this.
    pub max_run_bytes: u64,
    /// The rate limit of this node's merges. 0 pauses them.
    pub bytes_per_second: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            fan_in: 8,
            max_run_bytes: u64::MAX,
            bytes_per_second: 64 << 20,
        }
    }
}

impl Limits {
    /// The limits to try in turn for a shard with this many runs.
    fn with_fallback(self, runs: usize) -> impl Iterator<Item = Self> {
        let fan_in = (self.fan_in / 2).max(2);
        let relaxed = (runs > MANY_RUNS).then_some(Self { fan_in, ..self });
        std::iter::once(self).chain(relaxed)
    }
}

/// Chooses the adjacent runs whose merge costs the fewest bytes for each run that it removes.
/// `allows` can veto a window, and must then also veto every longer one with the same start.
pub(super) fn choose(
    runs: &[Run],
    limits: Limits,
    allows: impl Fn(Range<usize>) -> bool,
) -> Option<Range<usize>> {
    let mut limits = limits.with_fallback(runs.len());
    limits.find_map(|limits| cheapest(runs, limits, &allows))
}

fn cheapest(
    runs: &[Run],
    limits: Limits,
    allows: impl Fn(Range<usize>) -> bool,
) -> Option<Range<usize>> {
    let mut best: Option<(u64, Range<usize>)> = None;
    for start in 0..runs.len() {
        for (count, total) in merges_at_start(&runs[start..], limits) {
            let cost = total / (count - 1) as u64;
            if best.as_ref().is_none_or(|(lowest, _)| cost < *lowest) {
                if !allows(start..start + count) {
                    break;
                }
                best = Some((cost, start..start + count));
            }
        }
    }
    best.map(|(_, window)| window)
}

/// An estimate of the bytes that the merges which are due now read. It is 0 only if [`choose`] finds
/// none, and leaves out the merges of their outputs.
pub(super) fn due_bytes(runs: &[Run], limits: Limits) -> u64 {
    let mut due = limits
        .with_fallback(runs.len())
        .map(|it| due_within(runs, it));
    due.find(|bytes| *bytes > 0).unwrap_or(0)
}

fn due_within(mut runs: &[Run], limits: Limits) -> u64 {
    let mut due = 0;
    while !runs.is_empty() {
        let (count, total) = merges_at_start(runs, limits).last().unwrap_or((1, 0));
        due += total;
        runs = &runs[count..];
    }
    due
}

/// The number and the size of the inputs of each possible merge that begins with the first run.
fn merges_at_start(runs: &[Run], limits: Limits) -> impl Iterator<Item = (usize, u64)> {
    let mut total = 0;
    let mut largest = 0;
    let windows = (1..=MAX_INPUTS).zip(runs).map_while(move |(count, run)| {
        (total, largest) = (total + run.bytes, largest.max(run.bytes));
        // Growth bounds how often a byte is rewritten. Three quarters of the fan-in are enough,
        // because flushes differ in size.
        let grows = 4 * total >= 3 * limits.fan_in as u64 * largest;
        let is_possible = count >= limits.fan_in && grows && run.id.level < LAST_LEVEL;
        (total <= limits.max_run_bytes).then_some(is_possible.then_some((count, total)))
    });
    windows.flatten()
}
