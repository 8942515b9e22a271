//! The bugs that the simulator must find, each with the seed to begin with.

use std::{any::Any, panic::catch_unwind};

use chat_core::plant::Plant as Core;
use logstore::plant::Plant as Disk;

use crate::{carrier::Carrier, live};

/// Where a bug is planted.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Bug {
    /// In logstore.
    Disk(Disk),
    /// In chat-core.
    Core(Core),
    /// In what carries messages between all of them.
    Carrier(Carrier),
}

/// See the module.
pub(crate) struct Planted {
    pub(crate) bug: Bug,
    /// Nodes of the run.
    pub(crate) nodes: u64,
    /// Where the test begins to look. None: it is too rare, and only campaigns look for it.
    pub(crate) seed: Option<u64>,
}

const fn planted(bug: Bug, nodes: u64, seed: u64) -> Planted {
    let seed = Some(seed);
    Planted { bug, nodes, seed }
}

/// None of the first 200 seeds finds it.
const fn rare(bug: Bug, nodes: u64) -> Planted {
    let seed = None;
    Planted { bug, nodes, seed }
}

/// `cargo xtask sim --plant all` says which seeds find them now. Not a manifest in one slot: two writes of thousands
/// would have to be hit, which the crash sweeps of logstore do.
pub(crate) const ALL: [Planted; 29] = [
    planted(Bug::Disk(Disk::AckBeforeSync), 1, 0),
    planted(Bug::Disk(Disk::SkipDirSync), 1, 0),
    planted(Bug::Disk(Disk::RetrySync), 1, 0),
    planted(Bug::Disk(Disk::NoTailCopy), 1, 0),
    planted(Bug::Disk(Disk::RecycleBeforeManifest), 1, 0),
    planted(Bug::Disk(Disk::CutProvenDamage), 1, 0),
    planted(Bug::Disk(Disk::BodyUnchecked), 1, 1),
    planted(Bug::Carrier(Carrier::ForgetsFlushes), 1, 0),
    planted(Bug::Carrier(Carrier::DropsConfirmations), 1, 0),
    planted(Bug::Disk(Disk::AckBeforeSync), 3, 0),
    planted(Bug::Disk(Disk::SkipDirSync), 3, 0),
    planted(Bug::Disk(Disk::RetrySync), 3, 1),
    planted(Bug::Carrier(Carrier::AcksEarly), 3, 0),
    planted(Bug::Carrier(Carrier::ForgetsVotes), 3, 0),
    planted(Bug::Carrier(Carrier::NewDisk), 3, 12),
    planted(Bug::Carrier(Carrier::KeepsCutEnds), 3, 9),
    rare(Bug::Core(Core::BelievesLateRefusals), 3),
    rare(Bug::Core(Core::ForgetsRefused), 3),
    rare(Bug::Core(Core::ReadsUnasked), 3),
    planted(Bug::Carrier(Carrier::CutsAtFlush), 3, 0),
    planted(Bug::Disk(Disk::KeepsHotRows), 3, 0),
    planted(Bug::Core(Core::KeepsCache), 3, 0),
    planted(Bug::Core(Core::RightsBeforeDedup), 3, 9),
    planted(Bug::Carrier(Carrier::TellsOwnCopy), 4, 0),
    planted(Bug::Carrier(Carrier::ConfirmsUnapplied), 3, 3),
    planted(Bug::Carrier(Carrier::SwapsChanges), 3, 2),
    planted(Bug::Carrier(Carrier::ConfirmsMarks), 3, 0),
    planted(Bug::Carrier(Carrier::AcksWhatWasSent), 3, 0),
    planted(Bug::Carrier(Carrier::ForgetsWatched), 3, 0),
];

impl Planted {
    /// As `--plant` names it.
    pub(crate) fn name(&self) -> String {
        let bug = match self.bug {
            Bug::Disk(bug) => format!("{bug:?}"),
            Bug::Core(bug) => format!("{bug:?}"),
            Bug::Carrier(bug) => format!("{bug:?}"),
        };
        format!("{bug}/{}", self.nodes)
    }

    /// What a run of this seed finds, if anything: the rule that was broken.
    pub(crate) fn found_by(&self, seed: u64) -> Option<String> {
        let found = catch_unwind(|| live(self.nodes, seed, Some(self.bug)));
        found.err().map(|broken| rule(&*broken))
    }
}

/// The first line of what a panic says.
fn rule(broken: &(dyn Any + Send)) -> String {
    let text = broken.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| broken.downcast_ref::<&str>().copied());
    let first = text.and_then(|text| text.lines().next());
    let first = first.unwrap_or("a panic without words");
    let first = first.trim_start_matches("assertion `left == right` failed: ");
    first.chars().take(90).collect()
}
