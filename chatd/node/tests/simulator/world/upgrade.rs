//! Mixed versions: a run that begins on an earlier release, is upgraded and rolled back at
//! restarts, and is finalized while the other faults strike.
//!
//! An old node is this code at the first feature level of the run, with its peer protocol. It stands for the
//! released binary because of the rule that is checked here: a data directory that an old binary
//! can open holds only released formats. `Config::host.level` survives restarts, like the file does.

use std::collections::BTreeMap;

use chat_node::peers::Negotiated;
use chatd_core::base::level::{Level, NodeLevel};
use chatd_core::base::rules::Rules;
use chatd_core::replication::store::ReadRows as _;
use chatd_core::rpc::peer;
use chatd_core::runtime::ShardStatus;
use chatd_core::schema::command::{self, Command};
use chatd_core::schema::rows::family;

use super::*;
use crate::{
    process::all_rows,
    scenario::{LEVEL_3, LEVEL_4, LEVEL_5},
};

/// The highest kind of command that the initial level has.
const LAST_INITIAL_KIND: u8 = 15;
/// The further kinds that level 3 has.
const LEVEL_3_KINDS: [u8; 20] = [
    16, 17, 18, 19, 24, 25, 28, 36, 37, 38, 39, 40, 41, 48, 58, 60, 61, 62, 63, 64,
];
/// The further kinds that level 4 has.
const LEVEL_4_KINDS: [u8; 8] = [70, 72, 73, 74, 75, 76, 77, 78];
/// The further kinds that level 5 has.
const LEVEL_5_KINDS: [u8; 4] = [80, 81, 82, 83];
/// The further kinds that level 6 has.
const LEVEL_6_KINDS: [u8; 1] = [65];
/// The mean time between two restarts that may change a node's version.
const RESTART_INTERVAL_MS: u64 = 2_000;
/// The same for old nodes once finalization is due, and for all nodes while a request is under way.
const HURRIED_RESTART_INTERVAL_MS: u64 = 400;
/// The mean time between two attempts to finalize.
const ATTEMPT_INTERVAL_MS: u64 = 300;
/// The longest time from the check of the versions to the write of the level.
const MAX_CHECK_AGE_MS: u64 = 400;
const FINALIZED_WITHIN_MS: u64 = 10_000;

/// The state of an upgrade.
pub(super) struct Upgrade {
    /// The highest level that an old node supports.
    old_level: Level,
    /// It is separate, so that runs without an upgrade draw the same numbers as without this file.
    chance: Chance,
    /// By node: whether its last process is of the previous release.
    is_old: Vec<bool>,
    finalize_from_ms: u64,
    /// A request that has passed the check: the node, its process, and when it writes the level.
    accepted: Option<(usize, u32, u64)>,
    /// Whether any request has passed the check.
    is_racing: bool,
    /// By node and shard: the applied log index up to which formats were checked.
    checked: BTreeMap<(usize, ShardId), u64>,
}

impl Upgrade {
    /// `None` for a run that starts finalized.
    pub(super) fn of(scenario: &Scenario) -> Option<Self> {
        let mut chance = Chance::new(scenario.seed.rotate_left(32));
        (scenario.first_level < Level::SUPPORTED).then(|| Self {
            old_level: scenario.first_level,
            finalize_from_ms: 2_000 + chance.below(FAULTS_MS * 2 / 3),
            chance,
            is_old: vec![true; scenario.nodes],
            accepted: None,
            is_racing: false,
            checked: BTreeMap::new(),
        })
    }
}

impl World {
    fn is_finalized(&self, at: usize) -> bool {
        self.level(at).get() == Level::SUPPORTED
    }

    pub(super) fn level(&self, at: usize) -> &NodeLevel {
        &self.nodes[at].config.host.level
    }

    fn is_old(&self, at: usize) -> bool {
        self.upgrade.as_ref().is_some_and(|it| it.is_old[at])
    }

    /// Picks the binary with which a node starts. An old one refuses a finalized directory.
    pub(super) fn choose_version(&mut self, at: usize, faults: bool) {
        let may_be_old = faults && !self.is_finalized(at);
        let Some(upgrade) = &mut self.upgrade else {
            return;
        };
        let is_first = self.nodes[at].start == 0;
        // A rollback that races with the finalization is the case that needs the peer handshake.
        let permille = if upgrade.is_racing { 600 } else { 250 };
        let is_old = may_be_old && (is_first || upgrade.chance.permille(permille));
        if !std::mem::replace(&mut upgrade.is_old[at], is_old) && is_old {
            self.happened.once(Event::RolledBack);
        }
        trace::note(at, || {
            format!("runs the {} version", if is_old { "old" } else { "new" })
        });
    }

    /// What the administrator does in a millisecond. Without faults the upgrade is completed at once.
    pub(super) fn tend_upgrade(&mut self, faults: bool) {
        let Some(upgrade) = &mut self.upgrade else {
            return;
        };
        let (now_ms, at) = (self.now.mono_ms, upgrade.chance.index(self.nodes.len()));
        let hurries = upgrade.accepted.is_some()
            || (upgrade.is_old[at] && now_ms >= upgrade.finalize_from_ms);
        let interval_ms = if hurries {
            HURRIED_RESTART_INTERVAL_MS
        } else {
            RESTART_INTERVAL_MS
        };
        let restarts = upgrade.chance.below(interval_ms) == 0;
        let fault = upgrade.chance.pick(&[Fault::Shutdown, Fault::Kill]);
        let attempts = upgrade.chance.below(ATTEMPT_INTERVAL_MS) == 0;
        let attempts = attempts && now_ms >= upgrade.finalize_from_ms;
        let delay_ms = upgrade.chance.below(MAX_CHECK_AGE_MS);
        if let Some((at, start, _)) = upgrade.accepted.take_if(|it| it.2 <= now_ms)
            && self.nodes[at].start == start
            && self.nodes[at].running.is_some()
        {
            self.raise_level(at);
            self.happened.once(match self.scenario.first_level {
                Level::INITIAL => Event::FinalizedFromInitial,
                LEVEL_3 => Event::FinalizedFromLevel3,
                LEVEL_4 => Event::FinalizedFromLevel4,
                LEVEL_5 => Event::FinalizedFromLevel5,
                _ => Event::FinalizedFromReleased,
            });
        }
        if !faults && self.is_old(at) {
            self.begin(Fault::Kill, at, now_ms);
        } else if faults && restarts && !self.is_finalized(at) {
            self.begin(fault, at, now_ms + delay_ms);
        }
        if attempts && self.passes_check(at) {
            let request = (at, self.nodes[at].start, now_ms + delay_ms);
            let upgrade = self.upgrade.as_mut().unwrap();
            upgrade.accepted.get_or_insert(request);
            upgrade.is_racing = true;
        }
    }

    /// The check of `POST /v1/finalize` at a node, with every node that is down declared dead.
    fn passes_check(&self, at: usize) -> bool {
        let runs = |at: &usize| self.nodes[*at].running.is_some();
        let has_quorum =
            |voters: &Vec<usize>| 2 * voters.iter().copied().filter(runs).count() > voters.len();
        runs(&at)
            && !self.is_finalized(at)
            && !(0..self.nodes.len()).filter(runs).any(|at| self.is_old(at))
            && self.placed.iter().all(has_quorum)
    }

    fn raise_level(&mut self, at: usize) {
        if !self.is_finalized(at) {
            let level = Level::SUPPORTED;
            assert!(!self.is_old(at), "upgrade: an old node is finalized");
            self.check_rows(at);
            trace::note(at, || format!("raises its level to {level}"));
            self.level(at).raise(level);
        }
    }

    /// Until now an old binary could open the directory, so it must know the family of every row.
    fn check_rows(&self, at: usize) {
        let process = &self.nodes[at];
        let shards = (0..=self.map.count()).map(ShardId);
        let stores = shards.filter_map(|it| process.worker(it)?.host().store(it));
        // A corrupt segment cannot be read.
        for (key, _) in stores.filter_map(|it| it.range(&all_rows()).ok()).flatten() {
            let family = family::of(key.family).unwrap();
            assert!(
                (family.feature).is_none_or(|it| self.scenario.first_level.has(it)),
                "upgrade: a row of {} is written before finalization on n{at}",
                family.name
            );
        }
    }

    /// Two new nodes negotiate the newest protocol, but its messages wait for their sender's finalization.
    pub(super) fn check_protocol(&self, from: usize, message: &ToNode, negotiated: Negotiated) {
        assert!(
            message.protocol() <= negotiated.protocol,
            "upgrade: a link carries a message that its protocol lacks"
        );
        assert!(
            message.protocol() <= self.level(from).get().max(LEVEL_3).peer_protocol(),
            "upgrade: a message of a newer protocol is sent before finalization\n{message:?}"
        );
    }

    /// The handshake of a connection, or `None` if it is refused.
    pub(super) fn negotiate(&mut self, from: usize, to: usize) -> Option<Negotiated> {
        let (level, mut protocol) = (self.level(from).get(), peer::VERSION);
        if self.is_old(from) || self.is_old(to) {
            if self.is_finalized(from) || self.is_finalized(to) {
                self.happened.once(Event::OldNodeRefused);
                return None;
            }
            let is_mixed = self.is_old(from) != self.is_old(to);
            self.happened.times(Event::MixedLink, is_mixed.into());
            protocol = level.peer_protocol();
        } else if self.is_finalized(from) {
            self.raise_level(to);
        }
        Some(Negotiated { protocol, level })
    }

    /// In the end every node and every shard is finalized.
    pub(super) fn agree_on_the_level(&mut self) {
        self.until(FINALIZED_WITHIN_MS, false, |world| {
            let lacks = |at: &usize| {
                let is_behind = |it: &ShardStatus| it.serves && it.level < Level::SUPPORTED;
                !world.is_finalized(*at) || world.nodes[*at].shards().iter().any(is_behind)
            };
            let mut whole = (0..world.nodes.len()).filter(|at| !world.nodes[*at].rots);
            let at = whole.find(lacks)?;
            Some(format!(
                "upgrade: n{at} or a shard that it leads is never finalized"
            ))
        });
    }
}

impl Upgrade {
    /// A replica has changed: while an old binary can open its directory, it must be able to read it.
    pub(super) fn check_formats(&mut self, at: usize, process: &Process, status: &ShardStatus) {
        if process.config.host.level.get() > self.old_level {
            return;
        }
        let shard = status.shard;
        let store = process.store(shard).unwrap();
        let checked = self
            .checked
            .insert((at, shard), status.applied)
            .unwrap_or(0);
        let entries = (checked + 1..=status.last).filter_map(|index| store.log().entry(index));
        let mut commands = entries.filter(|entry| !entry.payload.is_empty());
        let is_readable = if self.old_level == Level::INITIAL {
            store.segments().all(|meta| meta.name.level == 0)
                && commands.all(|entry| {
                    entry.kind == 0 && is_initial(&command::decode(&entry.payload).unwrap())
                })
        } else {
            commands.filter(|entry| entry.kind == 0).all(|entry| {
                is_readable_at(self.old_level, &command::decode(&entry.payload).unwrap())
            })
        };
        assert!(
            status.level <= self.old_level && is_readable,
            "upgrade: a new format is written before finalization, shard {shard} on n{at}"
        );
    }
}

/// Whether the release of a level can read a batch, and its messages keep the format of that release.
fn is_readable_at(level: Level, batch: &command::Batch) -> bool {
    let rules = Rules::written_at(level);
    let is_known = |item: &command::Item| match &item.command {
        Command::Settings(settings) => settings.level() <= level,
        Command::Send(_) => batch.rules == rules,
        other => {
            other.kind() <= LAST_INITIAL_KIND
                || LEVEL_3_KINDS.contains(&other.kind())
                || (level > LEVEL_3 && LEVEL_4_KINDS.contains(&other.kind()))
                || (level > LEVEL_4 && LEVEL_5_KINDS.contains(&other.kind()))
                || (level > LEVEL_5 && LEVEL_6_KINDS.contains(&other.kind()))
        }
    };
    let mut items = batch.items.iter();
    batch.rules <= rules && items.all(|item| item.as_ref().is_some_and(is_known))
}

/// Whether a binary of the initial level can read a batch.
fn is_initial(batch: &command::Batch) -> bool {
    let is_known = |item: &command::Item| match &item.command {
        Command::Settings(it) => {
            (
                it.level,
                it.retention_age_ms,
                it.retention_bytes,
                it.revision,
            ) == (0, 0, 0, 0)
        }
        other => other.kind() <= LAST_INITIAL_KIND,
    };
    batch.rules <= Rules::Two
        && batch
            .items
            .iter()
            .all(|item| item.as_ref().is_some_and(is_known))
}
