//! An administrator who doubles the shards, and the faults that aim at each step of a doubling.
//!
//! A doubling begins only in a healthy cluster. While it waits for that, the random faults therefore have lulls.

use std::collections::{BTreeSet, VecDeque};

use chatd_core::replication::topology::Topology;
use chatd_core::replication::topology::change::TopologyChange;
use chatd_core::replication::topology::split::Stage;
use chatd_core::rpc::between_shards::{ShardMessage, ShardPayload};
use chatd_core::schema::settings::seal::{Phase, SplitOrder};

use super::*;

mod checks;
mod limits;
mod scripts;

/// How often the administrator repeats a request.
const ATTEMPT_INTERVAL_MS: u64 = 50;
/// Of a thousand steps, so many are followed by a fault or a cancellation.
const STRUCK: u64 = 250;
/// While a doubling waits, random faults begin only in the first quarter of each period.
const LULL_PERIOD_MS: u64 = 4_000;
/// The faults last at most so much longer for a doubling that is late.
const PROLONGED_MS: u64 = 8_000;
/// Without faults and apart from trimming, a doubling ends within this time. It allows for one aborted pause.
const DOUBLED_WITHIN_MS: u64 = 20_000;
/// Parent and child each rewrite the segments, and may each owe two merges of them from before.
const REWRITES: u64 = 6;

/// A moment of a doubling at which a fault may strike.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Flush,
    Pause,
    Seal,
    Decision,
    Fork,
    ChildElection,
    Trimming,
}

/// The state of the doublings of a run.
pub(super) struct Splitter {
    /// It is separate, so that runs without doublings draw the same numbers as without this file.
    chance: Chance,
    /// The number of shards that the administrator wants.
    target: u16,
    next_attempt_ms: u64,
    /// The administrator cancels the split, and then asks for it again.
    is_cancelling: bool,
    /// The newest topology that shard 0 has applied, and when its stage began.
    topology: Arc<Topology>,
    stage_since_ms: u64,
    /// The newest order, and the node that gave it.
    order: SplitOrder,
    coordinator: usize,
    /// Whether a leader's report has named a flush for its followers.
    has_flush_index: bool,
    /// The steps that have had their chance of a fault, each with its attempt.
    seen: BTreeSet<(u64, Step)>,
    /// The times of the coming faults, each with the node that took the step.
    strikes: BTreeSet<(u64, usize)>,
    /// The confirmations that the carrier delays, each with its time and its node.
    delayed: VecDeque<(u64, usize, Box<ShardMessage>)>,
}

impl Splitter {
    /// Nothing happens before [`World::double`].
    pub(super) fn of(scenario: &Scenario) -> Self {
        Self {
            chance: Chance::new(scenario.seed.rotate_left(24)),
            target: scenario.shards,
            next_attempt_ms: 0,
            is_cancelling: false,
            topology: Arc::default(),
            stage_since_ms: 0,
            order: SplitOrder::default(),
            coordinator: 0,
            has_flush_index: false,
            seen: BTreeSet::new(),
            strikes: BTreeSet::new(),
            delayed: VecDeque::new(),
        }
    }

    fn stage(&self) -> Stage {
        self.topology.split_stage()
    }

    fn is_paused(&self) -> bool {
        matches!(self.order.phase(), Phase::Pause | Phase::Seal)
    }
}

impl World {
    /// From now on the administrator asks for so many further doublings, and again if the split gives up.
    pub(super) fn double(&mut self, times: u32) {
        self.splitter.target = self.map.count() << times;
    }

    /// Plans the split of a seed. The last of several doublings is left to the phase with retention, if there is one.
    pub(super) fn schedule_split(&mut self) {
        let all = self.scenario.doublings;
        let times = all - u32::from(all > 1 && self.retention_limits().is_some());
        self.double(times);
        self.splitter.next_attempt_ms = 2_000 + self.splitter.chance.below(FAULTS_MS >> times);
    }

    /// Whether a doubling is still wanted, or some children do not serve yet.
    pub(super) fn is_doubling(&self) -> bool {
        self.map.count() < self.splitter.target || self.splitter.stage() == Stage::Splitting
    }

    pub(super) fn prolong_faults(&mut self) {
        let until_ms = self.now.mono_ms + PROLONGED_MS;
        while self.is_doubling() && self.now.mono_ms < until_ms {
            self.turn(true, true);
        }
    }

    /// Whether random faults and backups hold off, so that a pause can begin.
    pub(super) fn is_lull(&self) -> bool {
        let splitter = &self.splitter;
        splitter.stage() == Stage::Preparing
            && !splitter.is_paused()
            && (self.now.mono_ms - splitter.stage_since_ms) % LULL_PERIOD_MS >= LULL_PERIOD_MS / 4
    }

    pub(super) fn unfinished_split(&self) -> Option<String> {
        let (count, stage) = (self.map.count(), self.splitter.stage());
        (self.is_doubling() || stage != Stage::Ended).then(|| {
            let reason = self.splitter.topology.split_progress().reason;
            format!("doubling: the split stays at {count} shards, {stage:?}: {reason}")
        })
    }

    /// The time in which a healed cluster must end its split, at the merge rate of its slowest node.
    pub(super) fn time_for_split_ms(&self) -> u64 {
        if self.unfinished_split().is_none() {
            return 0;
        }
        let stored = |node: &Process| -> u64 {
            let segments = node.files().filter(|it| it.0.starts_with("segments/"));
            segments.map(|(_, bytes)| bytes.len() as u64).sum()
        };
        let bytes = self.nodes.iter().map(stored).max().unwrap();
        let rates = self
            .nodes
            .iter()
            .map(|it| it.config.host.compaction.bytes_per_second);
        let trimming_ms = 1_000 * REWRITES * bytes / rates.min().unwrap();
        let has_begun = matches!(self.splitter.stage(), Stage::Splitting | Stage::Trimming);
        let left = (self.splitter.target / self.map.count()).ilog2() + u32::from(has_begun);
        u64::from(left) * (DOUBLED_WITHIN_MS + trimming_ms)
    }

    /// One millisecond of the administrator and of the aimed faults.
    pub(super) fn tend_split(&mut self, faults: bool) {
        if self.scenario.doublings == 0 {
            return;
        }
        for at in 0..self.nodes.len() {
            // Sessions hear of a map a little later than the workers.
            if self.nodes[at].split.has_new_map
                && !self.is_paused(at)
                && self.splitter.chance.permille(200)
            {
                self.nodes[at].split.has_new_map = false;
                self.announce_map(at);
            }
        }
        let now_ms = self.now.mono_ms;
        while let Some(&(_, at)) = self.splitter.strikes.first().filter(|it| it.0 <= now_ms) {
            self.splitter.strikes.pop_first();
            if faults {
                self.strike_step(at);
            }
        }
        while let Some((_, at, message)) = self.splitter.delayed.pop_front_if(|it| it.0 <= now_ms) {
            self.send_to_shard(at, message, false);
        }
        if now_ms >= self.splitter.next_attempt_ms {
            self.splitter.next_attempt_ms = now_ms + ATTEMPT_INTERVAL_MS;
            self.ask_for_split();
        }
    }

    fn ask_for_split(&mut self) {
        let split_to = |count: u16| TopologyChange {
            split_to: Some(count.into()),
            ..TopologyChange::default()
        };
        let (count, target) = (self.map.count(), self.splitter.target);
        if self.splitter.is_cancelling {
            if self.commit(|_| split_to(count)).is_some() {
                trace::heading("the split is cancelled");
                self.happened
                    .times(Event::CancelledSplit, (count < target).into());
                self.splitter.is_cancelling = false;
                self.splitter.next_attempt_ms += self.splitter.chance.below(500);
            }
        } else if count < target && self.splitter.stage() == Stage::Ended {
            self.commit(|_| split_to(target));
        }
    }

    /// Strikes the node that has just taken a step, the coordinator or any node.
    fn strike_step(&mut self, actor: usize) {
        use Fault::{FullDisk, Isolation, Kill, Pause, PowerCut, SlowDisk, SlowFlush};
        let Splitter {
            chance,
            coordinator,
            ..
        } = &mut self.splitter;
        let any = chance.index(self.nodes.len());
        let at = chance.pick(&[actor, *coordinator, any, any]);
        let most_ms = chance.pick(&[200, 1_500, 5_000]);
        let until_ms = self.now.mono_ms + 1 + chance.below(most_ms);
        let fault = chance.pick(&[
            Kill, Kill, PowerCut, PowerCut, Isolation, FullDisk, Pause, SlowDisk, SlowFlush,
        ]);
        self.happened.once(Event::AimedFault);
        match chance.below(6) {
            0 => (self.splitter.is_cancelling, self.splitter.next_attempt_ms) = (true, 0),
            1 => {
                trace::note(at, || format!("FAULT stores no topology until {until_ms}"));
                self.nodes[at].split.stores_from_ms = until_ms;
            }
            _ => self.strike_node(fault, at, until_ms),
        }
    }

    /// Follows the split through what a worker has done in a step.
    pub(super) fn observe_split(&mut self, at: usize, outward: &[Outward], faults: bool) {
        if self.scenario.doublings == 0 {
            return;
        }
        let applied = self.nodes[at].split.applied.take();
        if let Some(topology) = applied.filter(|it| it.revision > self.splitter.topology.revision) {
            self.observe_topology(at, topology, faults);
        }
        if std::mem::take(&mut self.nodes[at].split.is_forking) {
            self.reach(at, Step::Fork);
        }
        for out in outward {
            match out {
                Outward::Shard(message) => {
                    if let ShardPayload::SplitOrder(order) = message.payload {
                        self.observe_order(at, order);
                    }
                    if let ShardPayload::SplitReport(report) = message.payload {
                        self.splitter.has_flush_index |= report.flush_index > 0;
                    }
                    if let (Carrier::DelaysConfirmations(ms), ShardPayload::OutboxApplied(_)) =
                        (self.carrier, &message.payload)
                    {
                        self.splitter.delayed.push_back((
                            self.now.mono_ms + ms,
                            at,
                            message.clone(),
                        ));
                    }
                }
                Outward::Peer(_, shard, _)
                    if self.splitter.stage() == Stage::Splitting
                        && shard.0 > self.map.count() / 2 =>
                {
                    self.reach(at, Step::ChildElection)
                }
                _ => {}
            }
        }
    }

    fn observe_topology(&mut self, at: usize, topology: Arc<Topology>, faults: bool) {
        let (map, stage) = (topology.map(), topology.split_stage());
        if std::mem::replace(&mut self.splitter.topology, topology).split_stage() != stage {
            trace::heading(&format!("the split is at {stage:?}"));
            self.splitter.stage_since_ms = self.now.mono_ms;
        }
        if map != self.map {
            assert_eq!(
                map,
                self.map.doubled(),
                "doubling: a map is skipped or taken back"
            );
            self.map.shards().for_each(|it| self.check_seal(it));
            self.map = map;
            self.placed.extend_from_within(1..);
            self.ledger.doubles();
            self.webhooks.double();
            self.happened.once(Event::Doubling);
            self.happened
                .times(Event::DoublingUnderFaults, faults.into());
            self.reach(at, Step::Decision);
        }
        if stage == Stage::Trimming {
            self.reach(at, Step::Trimming);
        }
    }

    fn observe_order(&mut self, at: usize, order: SplitOrder) {
        let (splitter, happened) = (&mut self.splitter, &mut self.happened);
        let last = splitter.order;
        if (order.attempt, order.round) <= (last.attempt, last.round) {
            return;
        }
        if splitter.is_paused() && order.attempt > last.attempt {
            happened.times(Event::AbortedPause, (order.epoch == last.epoch).into());
            happened.times(Event::LostCoordinator, (at != splitter.coordinator).into());
        }
        (splitter.order, splitter.coordinator) = (order, at);
        match order.phase() {
            Phase::Serve => {}
            Phase::Flush => self.reach(at, Step::Flush),
            Phase::Pause => self.reach(at, Step::Pause),
            Phase::Seal => self.reach(at, Step::Seal),
        }
    }

    /// A node has taken a step. The first time in an attempt, a fault may follow.
    fn reach(&mut self, at: usize, step: Step) {
        let Splitter {
            chance,
            topology,
            seen,
            strikes,
            ..
        } = &mut self.splitter;
        if seen.insert((topology.split_progress().attempt, step)) {
            trace::note(at, || format!("the split reaches {step:?}"));
            if chance.permille(STRUCK) {
                let most_ms = if step == Step::Trimming {
                    300
                } else {
                    chance.pick(&[1, 10, 40])
                };
                strikes.insert((self.now.mono_ms + chance.below(most_ms), at));
            }
        }
    }
}
