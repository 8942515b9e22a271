//! The parameters that a seed chooses before its run: nodes, shards, sizes and faults.
//!
//! Each seed enables about half of the faults (swarm testing). With all of them enabled, a restart would
//! soon clear whatever another fault had left stuck.

use std::fmt;

use chatd_core::base::level::Level;

use crate::chance::Chance;

/// The feature level of the previous release.
const RELEASED_LEVEL: Level = Level(6);
/// The first feature level above the initial one.
pub(crate) const LEVEL_3: Level = Level(3);
/// The feature level of version 0.1.4.
pub(crate) const LEVEL_4: Level = Level(4);
/// The feature level of version 0.1.5.
pub(crate) const LEVEL_5: Level = Level(5);

/// The shards double in the runs from this seed on.
pub(crate) const FIRST_DOUBLING_SEED: u64 = 1_000_000;
/// No doubling leads to more shards.
const MAX_DOUBLED_SHARDS: u16 = 16;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Messages between replicas, and between shards, are lost.
    Loss,
    /// They come twice.
    Duplication,
    /// They pass each other.
    Reordering,
    /// A connection is slow for a while.
    Delay,
    /// A connection is reset.
    Reset,
    /// Nothing comes from one node to another.
    OneWayCut,
    /// A leader loses all other nodes, and keeps its clients.
    Isolation,
    /// A node that lives is taken for gone.
    FalseAlarm,
    /// At any effect on the disk: what was not synced is torn or lost.
    PowerCut,
    /// The same on all nodes at once.
    Blackout,
    /// SIGKILL: the page cache stays.
    Kill,
    /// SIGTERM: the node hands over what it leads, and ends.
    Shutdown,
    /// SIGSTOP, and SIGCONT later.
    Pause,
    SlowDisk,
    /// No segment is written, while the log goes on and fills.
    SlowFlush,
    FullDisk,
    /// A write or a sync fails.
    FailedSync,
    /// In the log or a segment of one node.
    FlippedBit,
    /// A segment is corrupt or missing on one or more nodes, and no rule is excused for it.
    CorruptSegment,
    /// What is read next waits for the disk.
    ColdPages,
    /// By two seconds at most, forwards or back.
    ClockJump,
    /// By minutes, so that message ids lie far ahead of other clocks.
    FarClockJump,
    /// A node gives away what it leads.
    Transfer,
    /// Sessions and shards find the queues of workers full.
    ShortQueues,
    /// People lose their connection, or look away.
    Clients,
}

/// With the mean time between two of them, in ms; 0 for what lasts as long as there are faults.
const FAULTS: [(Fault, u64); 24] = [
    (Fault::Loss, 0),
    (Fault::Duplication, 0),
    (Fault::Reordering, 0),
    (Fault::Delay, 3_000),
    (Fault::Reset, 3_000),
    (Fault::OneWayCut, 8_000),
    (Fault::Isolation, 10_000),
    (Fault::FalseAlarm, 10_000),
    (Fault::PowerCut, 10_000),
    (Fault::Blackout, 25_000),
    (Fault::Kill, 15_000),
    (Fault::Shutdown, 20_000),
    (Fault::Pause, 12_000),
    (Fault::SlowDisk, 8_000),
    (Fault::FullDisk, 12_000),
    (Fault::FailedSync, 12_000),
    (Fault::FlippedBit, 8_000),
    (Fault::ColdPages, 500),
    (Fault::ClockJump, 8_000),
    (Fault::FarClockJump, 15_000),
    (Fault::Transfer, 5_000),
    (Fault::ShortQueues, 0),
    (Fault::Clients, 1_000),
    (Fault::SlowFlush, 8_000),
];

/// A node that is alone waits for no election, so its faults come so many times as often.
const ALONE_TIMES: u64 = 6;

/// The membership changes of a run. `world/membership.rs` has the operations of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Changes {
    /// From three nodes to five, and back.
    Scale,
    /// A node is replaced and a dead one is decommissioned. Both come back.
    Replace,
    /// A rebalance and a decommission are cancelled.
    Cancel,
    /// Replicas with corrupt logs are rebuilt during a rebalance.
    Rebuild,
    /// A standalone node grows to three, and then leaves.
    Grow,
}

/// The cluster's shape and the enabled faults of one run.
#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    pub(crate) seed: u64,
    /// With those that are added later.
    pub(crate) nodes: usize,
    /// At bootstrap, and without the system shard.
    pub(crate) shards: u16,
    /// How often the shards double.
    pub(crate) doublings: u32,
    /// Of each shard.
    pub(crate) copies: usize,
    /// The log's budget: so small that who is away for seconds is given segments.
    pub(crate) log_files: u64,
    /// So long a connection may be silent before its ends give it up.
    pub(crate) silent_ms: u64,
    /// The feature level at which the run begins. Of eleven seeds, one is upgraded from the initial level,
    /// one from level 3, and one from level 4, level 5 or that of the previous release.
    pub(crate) first_level: Level,
    /// The app of the simulated users has a webhook endpoint. About one seed in four has one.
    pub(crate) webhooks: bool,
    /// The run takes backups. One seed in seven does, unless it begins on an earlier release.
    pub(crate) backups: bool,
    /// About one of five seeds has them.
    pub(crate) changes: Option<Changes>,
    /// Those that are turned on, as in [`FAULTS`].
    pub(crate) faults: Vec<(Fault, u64)>,
}

impl Scenario {
    /// Of ten seeds six have 3 nodes × 8 shards, one has 65 shards, and three have 1 to 7 nodes.
    pub(crate) fn of(seed: u64) -> Self {
        let mut chance = Chance::new(!seed);
        let (nodes, shards) = match seed % 10 {
            2 => (1, 4),
            5 => (chance.pick(&[2, 4, 4]), 8),
            8 => (chance.pick(&[5, 6, 7]), 8),
            9 => (3, 64),
            _ => (3, 8),
        };
        let (shards, doublings) = if seed < FIRST_DOUBLING_SEED {
            (shards, 0)
        } else {
            let few = chance.pick(&[1, 1, 2, 2, 3, 4, 4, 8]);
            (
                few,
                (MAX_DOUBLED_SHARDS / few)
                    .ilog2()
                    .min(chance.pick(&[1, 2, 3])),
            )
        };
        let first_level = match seed % 22 {
            8 | 19 => Level::INITIAL,
            9 => LEVEL_4,
            10 | 21 => LEVEL_3,
            // Every third of these seeds begins at the released level.
            20 if seed % 66 == 64 => RELEASED_LEVEL,
            20 => LEVEL_5,
            _ => Level::SUPPORTED,
        };
        let upgrades = first_level < Level::SUPPORTED;
        let changes = match seed % 20 {
            _ if upgrades => None,
            10 => Some(Changes::Scale),
            11 => Some(Changes::Replace),
            13 => Some(Changes::Cancel),
            14 => Some(Changes::Rebuild),
            16 => Some(Changes::Grow),
            _ => None,
        };
        let mut faults = Vec::new();
        for (fault, every_ms) in FAULTS {
            let permille = match fault {
                // A corrupt log is not repaired, so the other nodes have to be a majority.
                Fault::FlippedBit if nodes < 3 => 0,
                // Together with a lost node or a sole voter, it would cost a quorum.
                Fault::FlippedBit if changes.is_some() => 0,
                // A split needs every voter, and only `Changes::Rebuild` has a spare for a node that cannot start.
                Fault::FlippedBit if doublings > 0 => 0,
                // The rules of the initial level do not keep a conversation in order after such a jump.
                Fault::FarClockJump if first_level == Level::INITIAL => 0,
                // Each of these excuses something from a rule.
                Fault::FlippedBit | Fault::FarClockJump => 200,
                _ => 500,
            };
            let times = match nodes {
                1 if !matches!(fault, Fault::Pause | Fault::SlowDisk | Fault::Clients) => {
                    ALONE_TIMES
                }
                _ => chance.pick(&[1, 1, 1, 3]),
            };
            if chance.permille(permille) {
                faults.push((fault, every_ms / times));
            }
        }
        // A node that has lost its log could be the only one with an intact copy.
        if seed % 10 == 7 && faults.iter().all(|(fault, _)| *fault != Fault::FlippedBit) {
            faults.push((Fault::CorruptSegment, 700));
        }
        if changes == Some(Changes::Rebuild) {
            faults.push((Fault::FlippedBit, 3_000));
        }
        Self {
            seed,
            nodes: match changes {
                None => nodes,
                Some(Changes::Cancel | Changes::Grow) => 4,
                Some(_) => 5,
            },
            shards,
            doublings,
            copies: if nodes >= 5 {
                chance.pick(&[3, 5])
            } else {
                nodes.min(3)
            },
            log_files: if shards << doublings > 8 {
                6
            } else {
                chance.pick(&[6, 6, 10])
            },
            silent_ms: chance.pick(&[500, 5_000]),
            first_level,
            // A node of the initial level knows no calls, and the daemon makes none before finalization.
            webhooks: seed % 4 == 2 && first_level > Level::INITIAL,
            backups: seed % 7 == 4 && !upgrades,
            changes,
            faults,
        }
    }

    /// For tests that want one thing to happen: four shards, and these faults, often.
    pub(crate) fn by_hand(seed: u64, nodes: usize, faults: &[Fault]) -> Self {
        let chosen = FAULTS.iter().filter(|(fault, _)| faults.contains(fault));
        Self {
            seed,
            nodes,
            shards: 4,
            doublings: 0,
            copies: nodes.min(3),
            log_files: 6,
            silent_ms: 500,
            first_level: Level::SUPPORTED,
            webhooks: seed % 4 == 2,
            backups: false,
            changes: None,
            faults: chosen
                .map(|(fault, ms)| (*fault, ms / ALONE_TIMES))
                .collect(),
        }
    }

    /// The number of nodes that run at first.
    pub(crate) const fn initial_nodes(&self) -> usize {
        match self.changes {
            None => self.nodes,
            Some(Changes::Grow) => 1,
            Some(_) => self.copies,
        }
    }

    /// In one run of thirteen a few users are a heavy load: writes are held, and entries take several steps.
    pub(crate) const fn step_rows(&self) -> usize {
        if self.seed % 13 == 5 { 16 } else { 2_048 }
    }

    /// Whether the nodes cache a topology.
    pub(crate) const fn has_topology(&self) -> bool {
        self.changes.is_some() || self.doublings > 0
    }

    /// Whether the run begins with one node that is not a cluster.
    pub(crate) fn is_standalone(&self) -> bool {
        self.changes == Some(Changes::Grow) || (self.nodes == 1 && self.doublings == 0)
    }

    pub(crate) fn has(&self, fault: Fault) -> bool {
        self.faults.iter().any(|(on, _)| *on == fault)
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            seed,
            nodes,
            shards,
            copies,
            ..
        } = self;
        let faults: Vec<_> = self.faults.iter().map(|(fault, _)| fault).collect();
        write!(
            f,
            "seed {seed}: {nodes} nodes, {shards} + 1 shards with {copies} copies, {faults:?}"
        )?;
        if self.first_level < Level::SUPPORTED {
            write!(f, ", from level {}", self.first_level)?;
        }
        if self.doublings > 0 {
            write!(f, ", doubling to {} shards", shards << self.doublings)?;
        }
        self.changes.map_or(Ok(()), |it| write!(f, ", {it:?}"))
    }
}
