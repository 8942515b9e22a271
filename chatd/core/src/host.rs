//! The multi-Raft driver of one thread: `step` takes events, and `poll` returns their effects.
//!
//! ```text
//! step ─▶ queue of commands ─▶ poll: one entry a shard and pass ─▶ Effect::Persist
//!                                                                       │
//! answers, events, messages ◀─ poll: apply what is committed ◀─ step(Persisted)
//! ```
//! A host owns its shards exclusively. Messages for shards elsewhere leave as [`Effect::ToShard`].
//! Nothing that depends on this node's copy of a log entry leaves before [`ToHost::Persisted`] has
//! reported its sync.
//!
//! A session's read that would block on the disk leaves as [`Effect::Warm`], and runs once its data is
//! cached. A committed entry waits for its rows in the same way.

mod accessors;
mod background;
mod catch_up;
pub(crate) mod context;
mod control;
mod cut;
mod delivery;
mod interface;
pub(crate) mod leader;
mod moves;
mod multi_raft;
mod outbox;
mod panic_context;
mod proposals;
mod rate_limit;
mod reads;
mod refusals;
mod requests;
mod service;
mod settings;
pub(crate) mod shared;
mod storage;
mod topology;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    ids::{NodeId, ReplicaId, ShardId},
};
use multi_raft::{
    leadership_transfer::LeadershipTransfer, replica_state::ReplicaState, shard::Shard,
    ticks::Ticks, timers::Timers,
};
use rate_limit::fair_queue::{Admitted, FairQueue};
use reads::cold_reads::Purpose;
use shared::Shared;

use crate::{
    command::Command,
    message::{LIST_KEEPS, Now, ShardMessage},
    placement::map::ShardMap,
    plant::{self, is_planted},
    replica::Replica,
    request::ToShard,
    shard::settings::placed,
    store::ShardStore,
};

pub use interface::{
    Counters, Effect, HostError, HostSettings, ShardStatus, ToHost, TransferStatus,
    memory::MemoryUse,
};
pub use multi_raft::ticks::TICK_MS;
pub use panic_context::{PanicContext, ShardPosition};
pub use reads::cold_reads::MAX_WARMING;
pub use refusals::refused;
pub use settings::ChangeOutcome;
pub use shared::Backlog;
pub use storage::wal_space::{ENTRY_COST, EntryCost, Returned, WalAllowance, largest_entry_bytes};
pub use topology::TopologyOutcome;

pub use crate::replica::{DurableReply, Members, PeerMessage, ToPersist, membership_batch};

/// The most passes in one [`Host::poll`]. If work remains, [`Host::deadline_ms`] asks for another poll
/// at once.
const MAX_PASSES: usize = 32;
/// The most bytes of entries and rows that one poll applies. The next poll continues with the following
/// shards. This bounds the delay that a large change causes, and replays long logs shard by shard, so
/// that the first shards serve while the others recover.
const MAX_APPLY_BYTES: usize = 4 * 1024 * 1024;
/// A poll ends once it has a group message for this many sessions, so that their sockets are written
/// while the remaining shards apply it.
const FAN_OUT_PER_POLL: usize = 32;
/// The extra bytes that single-replica shards may apply in one poll until they lead. Reconnecting
/// clients make polls long, and every group waits for the last shard. Replicated shards get no extra,
/// because other replicas serve meanwhile and heartbeats must not be delayed.
const RECOVERY_BYTES: usize = 8 * MAX_APPLY_BYTES;

/// Drives the shards of one thread, without I/O.
///
/// The caller adds the shards and then repeats three steps: pass every event to [`Host::step`], call
/// [`Host::poll`] once, and carry out the effects in order. If no event arrives, the caller polls again
/// at [`Host::deadline_ms`].
pub struct Host<S: ShardStore> {
    shards: BTreeMap<ShardId, Shard<S>>,
    /// Shards with something to do.
    dirty: BTreeSet<ShardId>,
    timers: Timers,
    fair_queue: FairQueue,
    /// Shards that are here and cannot be stepped, and why.
    down: BTreeMap<ShardId, Down>,
    ticks: Ticks,
    /// The shards that may use [`RECOVERY_BYTES`].
    recovering: BTreeSet<ShardId>,
    leadership_transfer: LeadershipTransfer,
    memory: storage::memory::Budget,
    pressure: storage::pressure::Pressure,
    /// The shard that the next poll begins with.
    next_shard: ShardId,
    /// The last poll stopped at [`FAN_OUT_PER_POLL`], so the next one inherits its remaining apply
    /// budget.
    interrupted: bool,
    /// The interrupted poll has shards left to visit. The fair queue grants no new quanta, which would
    /// delay those shards.
    keeps_turns: bool,
    shared: Shared,
    /// A buffer for effects that are being handed out, kept to reuse its allocation.
    leaving: Vec<Effect>,
}

/// A shard that cannot be stepped.
struct Down {
    reason: String,
    /// Whether the shard has other replicas that may lead it.
    has_other_replicas: bool,
}

impl<S: ShardStore> Host<S> {
    /// A host without shards.
    #[must_use]
    pub fn new(settings: HostSettings) -> Self {
        Self {
            shards: BTreeMap::new(),
            dirty: BTreeSet::new(),
            timers: Timers::default(),
            fair_queue: FairQueue::new(settings.turn_units, settings.pass_units),
            down: BTreeMap::new(),
            ticks: Ticks::default(),
            recovering: BTreeSet::new(),
            leadership_transfer: LeadershipTransfer::default(),
            memory: storage::memory::Budget::default(),
            pressure: storage::pressure::Pressure::default(),
            next_shard: ShardId(0),
            interrupted: false,
            keeps_turns: false,
            shared: Shared::new(settings),
            leaving: Vec::new(),
        }
    }

    /// Adds a shard. Applying resumes after the flushed log index. A sole voter campaigns at once.
    ///
    /// # Errors
    /// [`HostError`]: the shard is not added.
    pub fn add_shard(
        &mut self,
        shard: ShardId,
        replica: ReplicaId,
        store: S,
        now: Now,
    ) -> Result<(), HostError> {
        if self.shards.contains_key(&shard) {
            return Err(HostError::Twice(shard));
        }
        let row = placed(&store);
        let has_founded = matches!(store.voters(), [sole] if sole.replica == replica.0);
        let recorded = row
            .iter()
            .flatten()
            .find_map(|it| it.sole_member_on(self.shared.settings.node));
        // The only member has a new id, and corrects the row when it leads.
        let ignores_row = has_founded && recorded.is_some_and(|it| it != replica)
            || is_planted!(KeepsOldVoters) && self.down.contains_key(&shard);
        let members = match &row {
            Ok(Some(row)) if !ignores_row => Members::new(row.voters.clone(), row.learners.clone()),
            _ => Members::new(store.voters().to_vec(), Vec::new()),
        };
        let seed = self.shared.settings.seed;
        let mut member = Replica::with_members(shard, replica, store, members, seed)?;
        let topology = self.shared.topology.as_ref();
        if let Some(placed) = topology.and_then(|it| it.shards.get(usize::from(shard.0))) {
            member.prefer(&placed.desired);
        }
        // A sole voter need not wait for an election timeout.
        if member.is_sole_voter() && row.is_ok() {
            member.campaign()?;
            self.recovering.insert(shard);
        }
        self.down.remove(&shard);
        let mut new = Shard::new(shard, member);
        if let Err(unreadable) = row {
            new.state.stop(unreadable.to_string());
        }
        new.state
            .cache
            .limit_slots(self.shared.settings.cache_slots);
        self.pressure
            .add(now.mono_ms, &mut new, &self.shared.settings);
        new.state.cache = plant::kept((self.shared.settings.seed, shard.0), new.state.cache);
        // Adding a shard must not delay the ticks of the others: replicas that install snapshots are
        // added one after another.
        if self.shards.is_empty() {
            self.ticks.begin(now.mono_ms);
        }
        self.shards.insert(shard, new);
        self.ticks.misses_leader(shard);
        self.dirty.insert(shard);
        self.shared.now = now;
        Ok(())
    }

    /// Whether a shard is a follower with no proposal or flush in progress.
    #[must_use]
    pub fn is_at_rest(&self, shard: ShardId) -> bool {
        self.shards.get(&shard).is_some_and(Shard::is_at_rest)
    }

    /// Records that the leader offered a snapshot up to `position`, which this replica already has. The
    /// replica then tells the leader so.
    pub fn has_up_to(&mut self, shard: ShardId, position: u64) {
        if let Some(shard) = self.shards.get_mut(&shard) {
            shard.state.replica.has_up_to(position);
        }
    }

    /// Removes a shard that is [at rest](Self::is_at_rest), so that the caller can install a snapshot
    /// and [add](Self::add_shard) it again. Meanwhile, requests are redirected to another replica.
    pub fn take_shard(&mut self, shard: ShardId) -> Option<(ReplicaId, S)> {
        let taken = self.shards.remove(&shard)?;
        self.dirty.remove(&shard);
        self.timers.set(shard, None);
        self.set_down(shard, "this replica is installing a snapshot".into(), true);
        let ReplicaState { replica, cache, .. } = taken.state;
        plant::keep((self.shared.settings.seed, shard.0), cache);
        Some((replica.id(), replica.into_store()))
    }

    /// Marks a shard as unable to run. Requests are redirected if it has other replicas, and otherwise
    /// refused with `reason`.
    pub fn set_down(&mut self, shard: ShardId, reason: String, has_other_replicas: bool) {
        self.down.insert(
            shard,
            Down {
                reason,
                has_other_replicas,
            },
        );
    }

    /// Names the nodes whose links have a backlog. Their sessions get fewer events until the next call.
    /// The caller calls this before every [`Host::poll`] or never, because a node for which a poll
    /// produces many events also counts as busy until the next call.
    pub fn set_busy(&mut self, nodes: impl Iterator<Item = (NodeId, Backlog)>) {
        self.shared.set_busy(nodes);
    }

    /// Lends WAL space for the next [`Host::poll`]. The caller [takes back](Host::give_back) the rest
    /// afterwards. A host that was never lent any treats the WAL as unbounded.
    pub const fn lend(&mut self, wal_space: WalAllowance) {
        self.shared.wal_space.lend(wal_space);
    }

    /// Returns the WAL space that was lent and not used.
    pub const fn give_back(&mut self) -> Returned {
        self.shared.wal_space.give_back()
    }

    /// Begins a graceful shutdown. Requests of sessions still complete, and no other work starts.
    /// Queued deliveries from other shards are dropped, and stay in their outboxes.
    pub fn finish(&mut self) {
        self.shared.finishing = true;
        self.look_who_may_lead();
        for (id, shard) in &mut self.shards {
            if let Some(leader) = &mut shard.leader {
                leader.proposals.drop_own();
            }
            self.dirty.insert(*id);
        }
    }

    /// Takes one event. The next [`Host::poll`] returns its effects.
    pub fn step(&mut self, now: Now, event: ToHost) {
        self.shared.now = now;
        match event {
            ToHost::Session(to) => self.session(to),
            ToHost::Shard(message) => self.message(*message),
            ToHost::Peer { shard, message } => self.hear(shard, *message),
            ToHost::Persisted { shard, ready } => {
                self.leadership_transfer.wrote(now.mono_ms);
                self.at(shard, |shard, _| shard.state.replica.persisted(ready));
            }
            ToHost::Flushed { shard } => self.at(shard, |shard, _| {
                shard.state.flushes.finished();
                shard.state.layout_version += 1;
            }),
            ToHost::Merged { shard } => self.at(shard, |shard, _| shard.state.layout_version += 1),
            ToHost::DryRunEnded {
                shard,
                request,
                is_affected,
            } => self.at(shard, |shard, _| {
                shard.state.layout_version += 1;
                shard.state.findings.record(request, is_affected);
            }),
            ToHost::FlushWanted { shard } => self.want_flush(shard),
            ToHost::CannotFlush { shard, reason } => {
                self.at(shard, |shard, _| shard.state.stop(reason));
            }
            ToHost::Warmed { shard, ticket } => {
                let waiting = self.shared.cold_reads.warmed(ticket);
                self.at(shard, |shard, shared| shard.warmed(shared, ticket, waiting));
            }
            ToHost::Scanned {
                shard,
                ticket,
                scanned,
            } => {
                let waiting = self.shared.cold_reads.warmed(ticket);
                self.at(shard, |shard, shared| {
                    if let Some((waiting, mut leading)) = waiting.zip(shard.leading()) {
                        leading.scanned(shared, waiting, scanned);
                    }
                });
            }
            ToHost::DiskFull(full) => {
                self.shared.disk_full = full;
                self.refuse_waiting();
                self.look_who_may_lead();
            }
            ToHost::MemoryShort => self.flush_largest(),
            ToHost::BetterNotLead(better_not) => {
                self.shared.better_not_lead = better_not;
                self.look_who_may_lead();
            }
            ToHost::Gone { node } => self.node_is_gone(node),
            ToHost::Moved { shards } => self.leaders_changed(&shards),
            ToHost::Left { node } => self.sessions_are_gone(node),
        }
    }

    /// Steps a Raft message. Most are heartbeat responses without consequences, which leave the shard
    /// clean.
    fn hear(&mut self, id: ShardId, message: PeerMessage) {
        let Some(shard) = self.shards.get_mut(&id) else {
            return;
        };
        self.shared.panic_context.enter(shard.shard_position());
        if shard.hear(message) {
            self.dirty.insert(id);
        }
        self.shared.panic_context.leave();
    }

    /// Passes a cross-shard message to its destination.
    fn message(&mut self, ShardMessage { from, to, payload }: ShardMessage) {
        self.at(to, |shard, shared| shard.message(shared, from, payload));
    }

    /// Runs `act` on a shard, if it is here, and marks the shard for the next poll.
    fn at(&mut self, id: ShardId, act: impl FnOnce(&mut Shard<S>, &mut Shared)) {
        let Some(shard) = self.shards.get_mut(&id) else {
            return;
        };
        self.dirty.insert(id);
        self.shared.panic_context.enter(shard.shard_position());
        act(shard, &mut self.shared);
        self.shared.panic_context.leave();
    }

    /// Passes a session's request through the fair queue.
    fn session(&mut self, to: ToShard) {
        match self.fair_queue.admit(to, self.shared.now.mono_ms) {
            Admitted::Now(to) => self.serve(to),
            Admitted::Later => {}
            Admitted::Refused(refused) => {
                for to in refused {
                    let many = "too many requests of this user are queued: try again later";
                    let refusal = Refusal::new(Code::Overloaded, many);
                    self.shared.refuse_request(&to.request, refusal);
                }
            }
        }
    }

    /// Serves a request that the fair queue has released.
    fn serve(&mut self, to: ToShard) {
        if !self.shards.contains_key(&to.shard) {
            let refusal = match self.down.get(&to.shard) {
                Some(down) if down.has_other_replicas => {
                    return self.shared.not_led(to.shard, &to.request);
                }
                Some(down) => refusals::stopped(to.shard, &down.reason),
                None => refusals::elsewhere(to.shard),
            };
            return self.shared.refuse_request(&to.request, refusal);
        }
        self.at(to.shard, |shard, shared| shard.request(shared, to.request));
    }

    /// Serves the reads that ReadIndex has confirmed and the fair queue releases.
    fn serve_confirmed(&mut self) {
        while let Some(to) = self.shared.confirmed_reads.next(self.shared.now.mono_ms) {
            if !self.leads(to.shard) {
                self.shared.not_led(to.shard, &to.request);
                continue;
            }
            self.at(to.shard, |shard, shared| {
                let mut leading = shard.leading().expect("it leads");
                leading.serve_read(shared, to.request);
            });
        }
    }

    fn want_flush(&mut self, shard: ShardId) {
        self.at(shard, Shard::want_flush);
    }

    fn node_is_gone(&mut self, node: NodeId) {
        for shard in self.shards.values_mut() {
            if shard.node_is_gone(node) {
                self.ticks.misses_leader(shard.state.id);
                self.dirty.insert(shard.state.id);
            }
        }
    }

    fn sessions_are_gone(&mut self, node: NodeId) {
        self.fair_queue.forget_node(node);
        self.shared.confirmed_reads.forget_node(node);
        for (id, shard) in &mut self.shards {
            if shard.forget_node(&mut self.shared, node) {
                self.dirty.insert(*id);
            }
        }
    }

    fn leaders_changed(&mut self, moved: &BTreeSet<ShardId>) {
        for (id, shard) in &mut self.shards {
            if let Some(leader) = &mut shard.leader
                && leader.leaders_changed(self.shared.now, moved)
            {
                self.dirty.insert(*id);
            }
        }
    }

    /// Decides again whether this node should lead.
    fn look_who_may_lead(&mut self) {
        self.leadership_transfer
            .look_who_may_lead(&mut self.shards, &self.shared, &mut self.dirty);
    }

    /// Flushes the shards that hold most in memory, a few at a time.
    fn flush_largest(&mut self) {
        for id in
            storage::memory::when_short(storage::memory::held(&self.shards), &self.shared.settings)
        {
            self.want_flush(id);
        }
    }

    /// Whether a shard is led here.
    #[must_use]
    pub fn leads(&self, shard: ShardId) -> bool {
        let shard = self.shards.get(&shard);
        shard.is_some_and(|shard| shard.leader.is_some())
    }

    /// Which shard owns which keys.
    #[must_use]
    pub fn map(&self) -> &ShardMap {
        &self.shared.settings.map
    }

    /// Whether requests wait in a fair queue.
    #[must_use]
    pub fn has_requests_waiting(&self) -> bool {
        self.fair_queue.is_waiting() || self.shared.confirmed_reads.is_waiting()
    }

    /// The longest wait in a fair queue since the last call.
    pub fn take_waited_ms(&mut self, now: Now) -> u64 {
        let reads_ms = self.shared.confirmed_reads.take_waited_ms(now.mono_ms);
        self.fair_queue.take_waited_ms(now.mono_ms).max(reads_ms)
    }

    /// Refuses all waiting writers while the disk is full, because their commands may be written only
    /// much later.
    fn refuse_waiting(&mut self) {
        if !self.shared.disk_full {
            return;
        }
        for shard in self.shards.values_mut() {
            if let Some(mut leading) = shard.leading() {
                leading.refuse_waiting(&mut self.shared);
            }
        }
    }

    /// Proposes what was collected, takes what is ready, applies what is committed and
    /// delivers, until nothing more can be done without the disk.
    pub fn poll(&mut self, now: Now, out: &mut Vec<Effect>) {
        self.shared.now = now;
        while now.mono_ms >= self.ticks.due_ms() && !self.shards.is_empty() {
            self.tick(now.mono_ms);
        }
        self.leadership_transfer
            .on_time(&mut self.shards, &self.shared, &mut self.dirty);
        while let Some(due) = self.timers.pop_due(now.mono_ms) {
            self.dirty.insert(due);
        }
        self.next_waiting();
        if !std::mem::take(&mut self.keeps_turns) {
            self.fair_queue.begin_pass();
            self.shared.confirmed_reads.begin_pass();
        }
        while let Some(to) = self.fair_queue.next(now.mono_ms) {
            self.serve(to);
        }
        self.serve_confirmed();
        self.recover();
        self.hand_out(out);
        self.advance_dirty(out);
    }

    fn recover(&mut self) {
        let of_others = std::mem::replace(&mut self.shared.apply_bytes, RECOVERY_BYTES);
        let mut recovering = std::mem::take(&mut self.recovering);
        recovering.retain(|id| {
            let shard = self.shards.get(id);
            let shard = shard.filter(|it| it.state.replica.is_sole_voter());
            let goes_on = shard.is_some_and(|it| it.leader.is_none() && it.state.stopped.is_none());
            if goes_on && self.shared.apply_bytes > 0 {
                self.advance(*id);
            }
            goes_on
        });
        (self.recovering, self.shared.apply_bytes) = (recovering, of_others);
    }

    fn advance_dirty(&mut self, out: &mut Vec<Effect>) {
        if !std::mem::take(&mut self.interrupted) {
            self.shared.apply_bytes = MAX_APPLY_BYTES;
        }
        (self.shared.fanned_out, self.shared.layouts_read) = (0, 0);
        for _ in 0..MAX_PASSES {
            let mut dirty = std::mem::take(&mut self.dirty);
            let mut next = self.next_shard;
            while let Some(id) = dirty.range(next..).next().or(dirty.first()).copied() {
                if self.shared.fanned_out >= FAN_OUT_PER_POLL && self.shared.apply_bytes > 0 {
                    self.keeps_turns = id > self.next_shard;
                    (self.interrupted, self.next_shard) = (true, id);
                    self.dirty.append(&mut dirty);
                    return self.hand_out(out);
                }
                dirty.remove(&id);
                next = ShardId(id.0.wrapping_add(1));
                let applies = self.shared.apply_bytes > 0;
                self.advance(id);
                // The remaining shards do everything except apply, and go first in the next poll.
                if applies && self.shared.apply_bytes == 0 {
                    self.next_shard = next;
                }
            }
            self.hand_out(out);
            if self.dirty.is_empty() || self.shared.apply_bytes == 0 {
                break;
            }
        }
    }

    fn tick(&mut self, now_ms: u64) {
        self.ticks
            .tick(&mut self.shards, &mut self.shared, &mut self.dirty);
        self.leadership_transfer
            .go_on(&mut self.shards, &self.shared, &mut self.dirty);
        let (shards, settings) = (&mut self.shards, &self.shared.settings);
        self.shared.is_memory_full = self.pressure.measure(shards, settings);
        let replays = self
            .pressure
            .begin_turns(now_ms, shards, settings, &mut self.dirty);
        if replays || self.shared.is_memory_full {
            self.flush_largest();
        }
        let held = storage::memory::held(&self.shards);
        for id in self.memory.over(now_ms, held, &self.shared.settings) {
            self.want_flush(id);
        }
    }

    fn advance(&mut self, id: ShardId) {
        let Some(shard) = self.shards.get_mut(&id) else {
            return;
        };
        self.shared.panic_context.enter(shard.shard_position());
        let more = shard.advance(&mut self.shared);
        self.shared.panic_context.leave();
        // Anything that changes a shard's deadline also marks it dirty, so it passes through here.
        self.timers.set(id, shard.due_ms(&self.shared.settings));
        if more {
            self.dirty.insert(id);
        }
    }

    /// Retries the cold reads that waited for a free slot.
    fn next_waiting(&mut self) {
        for _ in 0..self.shared.cold_reads.free_slots() {
            let Some((id, waiting)) = self.shared.cold_reads.next_waiting() else {
                break;
            };
            self.at(id, |shard, shared| match waiting {
                Purpose::Page(session) => {
                    if let Some(leader) = &mut shard.leader {
                        leader.delivery.release(session);
                    }
                }
                Purpose::Attach(attach) => shard.attach(shared, *attach),
                _ => unreachable!("requests without room are refused"),
            });
        }
    }

    /// Moves the effects to `out`. Messages to shards that this host leads are delivered directly.
    fn hand_out(&mut self, out: &mut Vec<Effect>) {
        while !self.shared.effects.is_empty() {
            let mut leaving = std::mem::take(&mut self.leaving);
            std::mem::swap(&mut leaving, &mut self.shared.effects);
            for effect in leaving.drain(..) {
                match effect {
                    Effect::ToShard(message)
                        if self.shared.settings.short_cut && self.leads(message.to) =>
                    {
                        self.message(*message);
                    }
                    other => out.push(other),
                }
            }
            leaving.shrink_to(LIST_KEEPS);
            self.leaving = leaving;
        }
    }

    /// Proposes an administrative command, such as a retention floor, settings or a new incarnation.
    /// Returns false if the shard is not led here or its queue is full, and the caller then retries.
    pub fn propose(&mut self, now: Now, shard: ShardId, command: Command) -> bool {
        self.shared.now = now;
        let Some(to) = self.shards.get_mut(&shard) else {
            return false;
        };
        self.dirty.insert(shard);
        let leader = to.leader.as_mut();
        leader.is_some_and(|leader| leader.proposals.push_own(command, Bytes::new()))
    }

    /// Announces an accepted data loss. The generation changes, so that older cursors get GAP, and with
    /// `incarnation` the shard's outboxes restart. The call is idempotent, and returns false until the
    /// shard leads.
    pub fn renew(
        &mut self,
        now: Now,
        shard: ShardId,
        generation: u32,
        incarnation: Option<u64>,
    ) -> bool {
        let Some(to) = self.shards.get(&shard).filter(|to| to.leader.is_some()) else {
            return false;
        };
        // A shard serves nothing without settings. The caller retries once shard 0 has sent them.
        let Some(settings) = &to.state.settings else {
            return false;
        };
        settings::generation_bump(shard, settings, now, generation, incarnation)
            .into_iter()
            .all(|command| self.propose(now, shard, command))
    }

    /// When [`Host::poll`] is due if nothing happens before, on the clock that never
    /// goes back.
    #[must_use]
    pub fn deadline_ms(&self) -> Option<u64> {
        if self.shards.is_empty() {
            return None;
        }
        if !self.dirty.is_empty()
            || !self.shared.effects.is_empty()
            || self.has_requests_waiting()
            || self.shared.cold_reads.has_next()
        {
            return Some(self.shared.now.mono_ms);
        }
        let next_tick_ms = self.ticks.due_ms();
        Some(
            self.timers
                .first_ms()
                .map_or(next_tick_ms, |due| due.min(next_tick_ms)),
        )
    }
}

#[cfg(test)]
mod tests;
