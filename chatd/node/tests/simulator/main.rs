//! The deterministic cluster simulator. It runs one to seven nodes on one thread, with the production code
//! on simulated disks and links. Simulated users chat while the faults that the seed has chosen strike.
//! docs/internals/simulator.md lists the checks.
//!
//! A failing run prints its seed, and the same seed gives the same run: `cargo xtask sim --seed N --trace`.

#![expect(
    clippy::unwrap_used,
    clippy::cast_possible_truncation,
    reason = "what cannot be ends the run, which names its seed"
)]

mod bootstrap;
mod campaign;
mod carrier;
mod chance;
mod changes;
mod configurations;
mod copies;
mod durable;
mod group;
mod happened;
mod history;
mod ledger;
mod person;
mod planted;
mod process;
mod run;
mod scenario;
mod seeds;
mod sending;
mod sight;
mod subscriber;
mod trace;
mod world;

use std::collections::BTreeSet;

use carrier::Carrier;
use happened::Event;
use planted::Bug;
use run::{Run, Summary, in_parallel};

/// Disks in memory come and go: the system's allocator would fetch each of their pages from the kernel anew.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Names the seed of a run that fails.
struct Seed(u64);

impl Drop for Seed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the run of seed {} has failed", self.0);
        }
    }
}

#[test]
fn whatever_is_cut_off_nothing_acknowledged_is_lost_doubled_reordered_or_shown_to_a_stranger() {
    let seeds = seeds::of_this_run(seeds::FAULTS, 0..seeds::LONG_FAULTS);
    let runs = in_parallel(seeds.into_iter(), Run::shared);
    let summary = Summary(&runs);
    println!("{summary}");
    assert!(runs.iter().all(Run::is_ok));
    let missed = runs.iter().map(|run| (run.seed, run.happened.never()));
    seeds::assert_coverage(seeds::FAULTS, &Vec::from_iter(missed));
    assert!(summary.sends_per_second() >= 20);
}

#[test]
fn every_rule_holds_while_the_shards_double() {
    let runs = in_parallel(seeds::DOUBLINGS.iter().copied(), Run::shared);
    let summary = Summary(&runs);
    println!("{summary}");
    assert!(runs.iter().all(Run::is_ok));
    let count = |event| summary.happened().count(event);
    assert!(2 * count(Event::DoublingUnderFaults) > count(Event::Doubling));
    assert!(count(Event::AimedFault) > 0 && count(Event::CheckedSeal) > 0);
    assert!(count(Event::InheritedWebhook) > 0 && count(Event::DoubledRestore) > 0);
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let hashes = in_parallel(0..10, |seed| {
        let (first, second) = (Run::shared(seed).hash, Run::of(seed, None).hash);
        assert_eq!(first, second, "seed {seed}");
        first
    });
    assert_eq!(BTreeSet::from_iter(hashes).len(), 10);
}

/// What is asked twice takes effect once.
#[test]
fn requests_that_come_twice_change_nothing() {
    for seed in [2, 12, 22, 32] {
        let run = Run::of(seed, Some(Bug::Carrier(Carrier::AsksTwice)));
        assert!(run.is_ok(), "{run}");
        let [sent, messages] =
            [Event::CheckedSent, Event::Acknowledged].map(|it| run.happened.count(it));
        assert!(2 * sent > 3 * messages, "{sent} for {messages}");
    }
}
