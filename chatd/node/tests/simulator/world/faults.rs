//! Starts and ends faults.

use chat_node::peers::LocalDispatcher;
use chatd_core::replication::router;

use super::*;
use crate::person::user;

/// A healthy disk takes so long on average for a write and its sync.
const SYNC_MS: u64 = 4;
/// A clock that is further off makes its node hand over what it leads.
const WRONG_CLOCK_MS: u64 = 500;

/// A node's active faults and their end times.
#[derive(Clone, Debug, Default)]
pub(super) struct Ailments {
    pub(super) down_until_ms: u64,
    pub(super) paused_until_ms: u64,
    pub(super) slow_until_ms: u64,
    pub(super) slow_sync_ms: u64,
    /// No client connects to it.
    pub(super) is_avoided: bool,
    full_until_ms: u64,
    declines_until_ms: u64,
    wrong_clock_until_ms: u64,
    clock_ahead_ms: i64,
    /// Its clock does not jump further than the cluster tolerates.
    keeps_clock_near: bool,
    /// It was told to end, and does then.
    ends_ms: Option<u64>,
}

impl Ailments {
    pub(super) const fn sync_ms(&self, now: Now) -> u64 {
        if now.mono_ms < self.slow_until_ms {
            self.slow_sync_ms
        } else {
            SYNC_MS
        }
    }
}

impl World {
    /// Whether the clock of a node is ahead by more than the skew that the cluster tolerates.
    pub(super) fn has_clock_far_ahead(&self) -> bool {
        let tolerated_ms = chat_proto::limits::AFTER_AHEAD_MS.cast_signed();
        self.ailments
            .iter()
            .any(|it| it.clock_ahead_ms > tolerated_ms)
    }

    pub(super) fn keep_clocks_near(&mut self, keeps: bool) {
        for ailments in &mut self.ailments {
            ailments.keeps_clock_near = keeps;
        }
    }

    /// What the clocks of a node say.
    pub(super) fn now_at(&self, at: usize) -> Now {
        let unix_ms = self
            .now
            .unix_ms
            .saturating_add_signed(self.ailments[at].clock_ahead_ms);
        Now {
            unix_ms,
            ..self.now
        }
    }

    pub(super) fn is_paused(&self, at: usize) -> bool {
        self.now.mono_ms < self.ailments[at].paused_until_ms
    }

    pub(super) fn begin_faults(&mut self) {
        for kind in 0..self.scenario.faults.len() {
            let (fault, every_ms) = self.scenario.faults[kind];
            if every_ms > 0 && self.chance.below(every_ms) == 0 {
                let at = self.chance.index(self.nodes.len());
                let until_ms = self.a_while();
                self.begin(fault, at, until_ms);
            }
        }
    }

    /// When something ends that begins now: within an election timeout, about then, or long after.
    fn a_while(&mut self) -> u64 {
        let most_ms = self.chance.pick(&[200, 1_500, 4_000]);
        let part = if self.nodes.len() == 1 { 4 } else { 1 };
        self.now.mono_ms + 1 + self.chance.below(most_ms / part)
    }

    pub(super) fn begin(&mut self, fault: Fault, at: usize, until_ms: u64) {
        let count = self.nodes.len();
        let other = (at + 1 + self.chance.index(count.max(2) - 1)) % count;
        let lasts = |to| trace::arrow(at, to, || format!("FAULT {fault:?} until {until_ms}"));
        let strikes = |to| trace::arrow(at, to, || format!("FAULT {fault:?}"));
        let (process, ailments) = (&mut self.nodes[at], &mut self.ailments[at]);
        match fault {
            Fault::Loss | Fault::Duplication | Fault::Reordering | Fault::ShortQueues => {}
            Fault::Delay | Fault::Reset | Fault::OneWayCut | Fault::Isolation if count == 1 => {}
            Fault::Delay => {
                lasts(other);
                self.happened.once(Event::Delay);
                self.between
                    .delay(at, other, self.chance.pick(&[20, 100, 600]), until_ms);
            }
            Fault::Reset => {
                strikes(other);
                self.between.reset(at, other);
            }
            Fault::OneWayCut => {
                lasts(other);
                self.happened.once(Event::OneWayCut);
                self.between.cut(at, other, until_ms);
            }
            Fault::Isolation => self.isolate_a_leader(until_ms),
            Fault::FalseAlarm => {
                strikes(at);
                self.report_gone(at);
            }
            Fault::PowerCut => process.plan_power_cut(&mut self.chance),
            Fault::FailedSync => process.plan_failure(&mut self.chance),
            Fault::Blackout => self.black_out(),
            Fault::Kill | Fault::Shutdown if process.running.is_none() => {}
            Fault::Kill => {
                lasts(at);
                self.happened.once(Event::Kill);
                ailments.down_until_ms = until_ms;
                self.stop(at, SimulatedDisk::kill);
            }
            Fault::Shutdown => {
                strikes(at);
                self.happened.once(Event::Shutdown);
                process.finish();
                ailments
                    .ends_ms
                    .get_or_insert(self.now.mono_ms + self.chance.below(500));
            }
            Fault::Pause => {
                lasts(at);
                self.happened.once(Event::Pause);
                ailments.paused_until_ms = until_ms;
            }
            Fault::SlowDisk => {
                lasts(at);
                self.happened.once(Event::SlowDisk);
                ailments.slow_until_ms = until_ms;
                ailments.slow_sync_ms = self.chance.pick(&[30, 200, 1_500]);
            }
            Fault::SlowFlush => {
                lasts(at);
                process.flushes_from_ms = until_ms;
            }
            Fault::FullDisk => {
                lasts(at);
                ailments.full_until_ms = until_ms;
                let free = self.chance.pick(&[0, 0, 100 << 10, 600 << 10]);
                process.disk.set_capacity(Some(process.disk.used() + free));
                if self.scenario.has(Fault::FailedSync) && until_ms.is_multiple_of(2) {
                    process.plan_full_disk_in_frame();
                }
            }
            Fault::FlippedBit => self.flip_a_bit(at),
            Fault::CorruptSegment => self.corrupt_a_segment(),
            Fault::ColdPages => process.disk.evict(),
            Fault::ClockJump | Fault::FarClockJump => {
                lasts(at);
                self.happened.once(Event::ClockJump);
                let most_ms = if fault == Fault::ClockJump || ailments.keeps_clock_near {
                    2_000
                } else {
                    120_000
                };
                ailments.wrong_clock_until_ms = until_ms;
                ailments.clock_ahead_ms =
                    self.chance.below(most_ms).cast_signed() * self.chance.pick(&[-1, 1]);
            }
            Fault::Transfer => {
                lasts(at);
                ailments.declines_until_ms = until_ms;
                self.set_eligible_leaders(at);
            }
            Fault::Clients => self.disturb_somebody(until_ms),
        }
    }

    /// Ends those whose time is over.
    pub(super) fn tend_ailments(&mut self, at: usize) {
        let (now_ms, ailments) = (self.now.mono_ms, &mut self.ailments[at]);
        if now_ms == ailments.full_until_ms {
            self.nodes[at].disk.set_capacity(None);
        }
        if now_ms == ailments.wrong_clock_until_ms {
            ailments.clock_ahead_ms = 0;
        }
        let looks = now_ms == ailments.declines_until_ms || now_ms % 1_000 == 137 * at as u64;
        if ailments
            .ends_ms
            .take_if(|ends_ms| now_ms >= *ends_ms)
            .is_some()
        {
            self.stop(at, SimulatedDisk::kill);
        }
        if looks && self.nodes.len() > 1 && !self.is_paused(at) {
            self.set_eligible_leaders(at);
        }
    }

    /// All that can end does so now.
    pub(super) fn heal(&mut self) {
        self.between.heal();
        for (process, ailments) in self.nodes.iter_mut().zip(&mut self.ailments) {
            process.flushes_from_ms = 0;
            process.split.stores_from_ms = 0;
            process.disk.set_capacity(None);
            *ailments = Ailments {
                ends_ms: ailments.ends_ms,
                ..Ailments::default()
            };
        }
    }

    /// A node has ended by itself, or could not start.
    pub(super) fn stays_down(&mut self, at: usize, faults: bool) {
        self.ailments[at].down_until_ms = if faults {
            self.a_while()
        } else {
            self.now.mono_ms + 200
        };
    }

    /// In place of what the daemon finds out each second: whether the node's clock is wrong, or others reach a node
    /// that it does not.
    fn set_eligible_leaders(&mut self, at: usize) {
        let (linked, ailments) = (self.nodes[at].peers.linked(), &self.ailments[at]);
        let mut further = linked
            .iter()
            .flat_map(|other| self.nodes[index(*other)].peers.linked());
        let declines = further.any(|node| !linked.contains(&node))
            || ailments.clock_ahead_ms.unsigned_abs() > WRONG_CLOCK_MS
            || self.now.mono_ms < ailments.declines_until_ms;
        for worker in 0..WORKERS {
            LocalDispatcher::tell_worker(
                &mut self.nodes[at],
                worker,
                ToHost::DeclinesLeadership(declines),
            );
        }
    }

    /// Each node loses power in the middle of what its log has to write.
    pub(super) fn black_out(&mut self) {
        trace::heading("FAULT Blackout");
        self.happened
            .times(Event::Blackout, u64::from(self.nodes.len() > 1));
        for at in 0..self.nodes.len() {
            self.nodes[at].write_without_sync(self.now);
            self.nodes[at].lose_power(&mut self.chance);
            self.ended(at);
            self.ailments[at].down_until_ms = self.now.mono_ms + self.chance.below(300);
        }
    }

    /// A node that leads the shard of one of its clients loses the others, and does not know it yet. They may take it
    /// for gone, and then have another leader at once.
    fn isolate_a_leader(&mut self, until_ms: u64) {
        let at_its_leader = |who: u64| {
            let at = self.people[who as usize].node()?;
            let shard = router::of_user(&self.nodes[at].config.host.map, user(who));
            self.nodes[at].leads(shard).then_some(at)
        };
        let leaders: Vec<_> = (0..PEOPLE).filter_map(at_its_leader).collect();
        if leaders.is_empty() {
            return;
        }
        let at = self.chance.pick(&leaders);
        trace::note(at, || format!("FAULT Isolation until {until_ms}"));
        self.happened.once(Event::Isolation);
        for other in 0..self.nodes.len() {
            self.between.cut(at, other, until_ms);
            self.between.cut(other, at, until_ms);
        }
        if self.chance.permille(500) {
            self.report_gone(at);
        }
    }

    /// All flips of a run hit the node that the first one has hit.
    fn flip_a_bit(&mut self, at: usize) {
        let at = self.nodes.iter().position(|node| node.rots).unwrap_or(at);
        let process = &mut self.nodes[at];
        let mut segments = process.disk.files();
        segments.retain(|path| path.starts_with("segments/"));
        let place = if segments.is_empty() || self.chance.permille(500) {
            process.durable.proven_byte(&mut self.chance)
        } else {
            let path = segments.swap_remove(self.chance.index(segments.len()));
            let bytes = process.disk.bytes(&path).unwrap().len();
            Some((path, self.chance.index(bytes.max(1))))
        };
        if let Some((path, offset)) = place
            && process
                .disk
                .flip(&path, offset, 1 << self.chance.below(8))
                .is_ok()
        {
            trace::note(at, || format!("FAULT FlippedBit in {path} at {offset}"));
            self.happened.once(Event::FlippedBit);
            process.rots = true;
            // Only a start reads the log.
            if self.chance.permille(500) {
                self.stop(at, SimulatedDisk::kill);
            }
        }
    }
}
