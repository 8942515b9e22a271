//! Mutation testing: the injected bugs that the simulator must find. `planted.txt` has the seed that last
//! found each of them, and `cargo xtask sim --plant all --record` writes it.

use std::{collections::BTreeMap, fs};

use chatd_core::base::plant::Plant as Core;
use logstore::plant::Plant as Disk;

use crate::{
    carrier::Carrier,
    run::{Run, Verdict, in_parallel},
    scenario::{FIRST_DOUBLING_SEED, Fault, Scenario},
    seeds,
    world::model,
};

/// A bug that none of so many seeds finds is a defect of the simulator.
pub(crate) const FOUND_WITHIN: u64 = 2_000;
const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/simulator/planted.txt");

/// Where a bug is injected.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Bug {
    /// In logstore.
    Disk(Disk),
    /// In chatd-core.
    Core(Core),
    /// In what carries messages between all of them.
    Carrier(Carrier),
}

/// An injected bug, and the faults that are needed to expose it.
pub(crate) struct Planted {
    pub(crate) bug: Bug,
    /// The search begins here.
    pub(crate) first_seed: u64,
    /// Seeds without these faults count as tried, and are not run.
    needs: &'static [Fault],
    /// The same holds for seeds without membership changes.
    needs_changes: bool,
    /// The model test must find it.
    is_for_model: bool,
}

const fn planted(bug: Bug, needs: &'static [Fault]) -> Planted {
    Planted {
        bug,
        needs,
        first_seed: 0,
        needs_changes: false,
        is_for_model: false,
    }
}

const fn in_moves(bug: Core) -> Planted {
    Planted {
        needs_changes: true,
        ..planted(Bug::Core(bug), &[])
    }
}

const fn in_doublings(bug: Core) -> Planted {
    Planted {
        first_seed: FIRST_DOUBLING_SEED,
        ..planted(Bug::Core(bug), &[])
    }
}

const fn in_model(bug: Core) -> Planted {
    Planted {
        is_for_model: true,
        ..planted(Bug::Core(bug), &[])
    }
}

/// Not a manifest in one slot: two writes of thousands would have to be hit,
/// which the crash sweeps of logstore do.
pub(crate) static ALL: [Planted; 55] = [
    planted(Bug::Disk(Disk::AckBeforeSync), &[]),
    planted(Bug::Disk(Disk::SkipDirSync), &[Fault::PowerCut]),
    planted(Bug::Disk(Disk::RetrySync), &[Fault::FailedSync]),
    planted(
        Bug::Disk(Disk::NoTailCopy),
        &[Fault::FailedSync, Fault::PowerCut],
    ),
    planted(Bug::Disk(Disk::RecycleBeforeManifest), &[]),
    planted(Bug::Disk(Disk::CutProvenDamage), &[]),
    planted(Bug::Disk(Disk::BodyUnchecked), &[Fault::PowerCut]),
    planted(Bug::Carrier(Carrier::ForgetsFlushes), &[Fault::FullDisk]),
    planted(Bug::Carrier(Carrier::AcksEarly), &[]),
    planted(Bug::Carrier(Carrier::ForgetsVotes), &[]),
    planted(Bug::Carrier(Carrier::NewDisk), &[]),
    planted(Bug::Core(Core::BelievesLateRefusals), &[Fault::Reordering]),
    planted(Bug::Core(Core::RightsBeforeDedup), &[]),
    planted(Bug::Core(Core::ForgetsRevocation), &[]),
    planted(Bug::Core(Core::ReadsBeforeJoin), &[]),
    planted(Bug::Core(Core::TrustsStaleMembers), &[Fault::Loss]),
    planted(Bug::Core(Core::FormatBeforeFinalization), &[]),
    planted(Bug::Carrier(Carrier::DropsConfirmations), &[]),
    planted(Bug::Carrier(Carrier::ConfirmsUnapplied), &[]),
    planted(Bug::Carrier(Carrier::SwapsChanges), &[]),
    planted(Bug::Carrier(Carrier::ConfirmsMarks), &[]),
    planted(Bug::Carrier(Carrier::KeepsCutEnds), &[]),
    planted(
        Bug::Core(Core::ForgetsRefused),
        &[Fault::Transfer, Fault::Loss],
    ),
    planted(Bug::Core(Core::ReadsUnasked), &[Fault::Isolation]),
    planted(Bug::Carrier(Carrier::AcksWhatWasSent), &[Fault::Clients]),
    planted(Bug::Carrier(Carrier::ForgetsWatched), &[]),
    planted(Bug::Carrier(Carrier::CutsAtFlush), &[]),
    planted(Bug::Disk(Disk::KeepsHotRows), &[]),
    planted(
        Bug::Disk(Disk::RepairsByNameAlone),
        &[Fault::CorruptSegment],
    ),
    planted(Bug::Core(Core::KeepsCache), &[]),
    planted(Bug::Core(Core::ServesDeletedEdits), &[]),
    planted(Bug::Core(Core::IgnoresBlocks), &[]),
    planted(Bug::Carrier(Carrier::TellsOwnCopy), &[]),
    planted(Bug::Core(Core::PurgesBeforeFlush), &[]),
    planted(Bug::Core(Core::ShowsExpiredRows), &[]),
    planted(Bug::Core(Core::ConfirmationCrossesCut), &[]),
    in_moves(Core::ReusesReplicaId),
    in_moves(Core::KeepsOldVoters),
    in_moves(Core::LeavesTwoChangesUncommitted),
    in_moves(Core::SoleVoterIgnoresLearners),
    in_moves(Core::DropsUnknownLeader),
    in_moves(Core::RetiresBeforeRemoval),
    in_moves(Core::RemovesBeforePromotion),
    in_moves(Core::AdoptsOlderTopology),
    planted(Bug::Core(Core::FailedWebhookIsDropped), &[]),
    in_model(Core::KeepsReplacedText),
    in_model(Core::QueuesOutliveRetention),
    in_model(Core::InheritsMessages),
    in_model(Core::ServesHiddenFiles),
    in_model(Core::AddsBlocker),
    in_doublings(Core::SealsBeforeDrain),
    in_doublings(Core::ChildKeepsOutboxCounters),
    in_doublings(Core::ShowsOtherHalf),
    in_doublings(Core::DoublesBeforeAllSeals),
    in_doublings(Core::SplitsWithoutChild),
];

impl Planted {
    /// As `--plant` names it.
    pub(crate) fn name(&self) -> String {
        match self.bug {
            Bug::Disk(bug) => format!("{bug:?}"),
            Bug::Core(bug) => format!("{bug:?}"),
            Bug::Carrier(bug) => format!("{bug:?}"),
        }
    }

    pub(crate) fn named(name: &str) -> &'static Self {
        let found = ALL.iter().find(|it| it.name().eq_ignore_ascii_case(name));
        found.unwrap_or_else(|| panic!("{name} is none of {:?}", ALL.each_ref().map(Self::name)))
    }

    /// The first run that fails with the bug, and not without it.
    pub(crate) fn find(&self, seeds: impl Iterator<Item = u64>) -> Option<Run> {
        let may_find = |seed: &u64| {
            let scenario = Scenario::of(*seed);
            self.needs.iter().all(|fault| scenario.has(*fault))
                && (scenario.changes.is_some() || !self.needs_changes)
        };
        let with_bug = |seed| match self.is_for_model {
            true => model::run(seed, Some(self.bug)).0,
            false => Run::of(seed, Some(self.bug)),
        };
        let without_bug = |seed| match self.is_for_model {
            true => model::shared(seed).0,
            false => Run::shared(seed),
        };
        let mut runs = seeds.filter(may_find).map(with_bug);
        runs.find(|run| matches!(run.verdict, Verdict::Failed(_)) && without_bug(run.seed).is_ok())
    }
}

fn recorded() -> BTreeMap<String, u64> {
    let text = fs::read_to_string(RECORDED).unwrap();
    let lines = text.lines().map(|line| line.split_once(' ').unwrap());
    lines
        .map(|(name, seed)| (name.to_owned(), seed.parse().unwrap()))
        .collect()
}

pub(crate) fn record(found: impl Iterator<Item = (String, u64)>) {
    let mut all = recorded();
    all.extend(found);
    let lines = all.iter().map(|(name, seed)| format!("{name} {seed}\n"));
    fs::write(RECORDED, lines.collect::<String>()).unwrap();
}

/// Only the seeds of every test run count. The recorded one is tried first, which saves time.
#[test]
fn each_planted_bug_is_found() {
    let recorded = recorded();
    let missed = in_parallel(ALL.iter(), |planted| {
        let mut seeds = Vec::from(match planted.first_seed {
            _ if planted.is_for_model => seeds::MODEL,
            FIRST_DOUBLING_SEED => seeds::DOUBLINGS,
            _ => seeds::FAULTS,
        });
        seeds.sort_by_key(|seed| recorded.get(&planted.name()) != Some(seed));
        let found = planted.find(seeds.into_iter());
        found.is_none().then(|| planted.name())
    });
    let missed: Vec<_> = missed.into_iter().flatten().collect();
    assert!(
        missed.is_empty(),
        "not found: {missed:?}. Run `cargo xtask sim --plant NAME --record`, and copy its seed from planted.txt to seeds.rs."
    );
}
