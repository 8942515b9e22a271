//! The seeds of a test run. Together they reach every tracked event, take every step of the model test and
//! find every injected bug.
//!
//! A code change alters what a seed does. A long run has more seeds, and prints which of them the lists here
//! must gain.

use std::collections::BTreeSet;

/// The seeds with random faults. A long run has all below [`LONG_FAULTS`].
pub(crate) const FAULTS: &[u64] = &[
    0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 13, 14, 15, 16, 19, 20, 32, 39, 44, 60, 64, 79, 87, 104,
    116, 118, 144, 147,
];
pub(crate) const LONG_FAULTS: u64 = 150;

/// These include one node, upgrades, membership changes, backups, webhooks, corrupt segments and retention.
pub(crate) const DOUBLINGS: &[u64] = &[
    1_000_000, 1_000_001, 1_000_002, 1_000_003, 1_000_005, 1_000_007, 1_000_008, 1_000_010,
    1_000_011, 1_000_014, 1_000_016, 1_000_019, 1_000_030,
];

/// The seeds of the model test.
pub(crate) const MODEL: &[u64] = &[
    0, 2, 8, 9, 14, 19, 20, 64, 69, 502, 2399, 3053, 3275, 1_000_001, 1_000_502,
];
/// A long run adds these, of which the higher ones have rare orders of steps.
pub(crate) const LONG_MODEL: &[u64] = &[
    1, 3, 4, 5, 6, 7, 12, 18, 77, 500, 501, 1086, 1114, 1221, 1231, 1243, 2004, 2046, 2109, 2117,
    2226, 2318, 2379, 8309, 1_000_009,
];

/// The seeds in which the model test's apps move to another cluster. In the last, some shards expire messages and double
/// between a whole export and one of changes. In 7028, a rehearsal only deletes a message of a group.
pub(crate) const MOVE: &[u64] = &[2009, 2010, 3022, 7028, 1_005_012];
/// A long run adds these.
pub(crate) const LONG_MOVE: std::ops::Range<u64> = 0..10;

/// The seeds of every run, and in a long run also the others.
pub(crate) fn of_this_run(always: &[u64], long: impl Iterator<Item = u64>) -> BTreeSet<u64> {
    let is_long = std::env::var_os("CHAT_TESTS_LONG").is_some();
    long.filter(|_| is_long).chain(always.to_vec()).collect()
}

/// Fails if there is something that all seeds of `always` miss, and names few other seeds that reach it.
/// `runs` has each seed with what its run has missed.
pub(crate) fn assert_coverage(always: &[u64], runs: &[(u64, Vec<&str>)]) {
    let mut missed = BTreeSet::from_iter(runs.iter().flat_map(|run| run.1.clone()));
    for (_, by_run) in runs.iter().filter(|run| always.contains(&run.0)) {
        missed.retain(|it| by_run.contains(it));
    }
    let mut left = missed.clone();
    let mut additions = Vec::new();
    loop {
        let gain = |by_run: &[&str]| left.iter().filter(|it| !by_run.contains(it)).count();
        let best = runs.iter().max_by_key(|run| gain(&run.1));
        let Some((seed, by_run)) = best.filter(|run| gain(&run.1) > 0) else {
            break;
        };
        left.retain(|it| by_run.contains(it));
        additions.push(seed);
    }
    assert!(
        missed.is_empty(),
        "the seeds in {} never reach {missed:?}. Adding {additions:?} would leave {left:?}. \
        Set CHAT_TESTS_LONG=1 to try more seeds.",
        file!()
    );
}

#[test]
#[should_panic(expected = r#"never reach {"b", "c"}. Adding [3] would leave {"c"}"#)]
fn only_the_seeds_of_every_run_count_towards_coverage() {
    let runs = [
        (1, vec!["a", "b", "c"]),
        (2, vec!["b", "c"]),
        (3, vec!["a", "c"]),
    ];
    assert_coverage(&[1, 2], &runs);
}
