//! The state that only a shard's leader has. The modules below do the leader's work, one mechanism each.
//!
//! The state is created when the first entry of the leader's own term is applied. It is dropped whole
//! when leadership ends, so nothing can leak into a later term.

mod background;
mod backpressure;
mod catch_up;
mod compaction;
pub(super) mod cross_shard;
mod cut;
mod dry_run;
mod effects;
mod linearizable;
mod lost_cursors;
mod moves;
mod propose;
mod rate_limit;
mod reads;
mod requests;
mod service;
mod sessions;
pub(super) mod settings;
mod split;
mod split_admission;
mod tokens;
pub(super) mod topology;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use chat_proto::{
    error::Refusal,
    ids::{MsgId, NodeId, SessionId, ShardId},
};

use super::backpressure::Backpressure;
use super::compaction::SizeReports;
use super::cut::CutState;
use super::delivery::SessionState;
use super::dispatch::soft_state::Features;
use super::interface::HostSettings;
use super::moves::Moves;
use super::outbox::OutboxState;
use super::proposals::batching::Proposals;
use super::proposals::queue::Waiter;
use super::proposals::throttle::Throttle;
use super::rate_limit::user_rate_limiter::UserRateLimiter;
use super::reads::ReadState;
use super::replica_state::ReplicaState;
use super::shared::Shared;
use super::split::SplitState;
use super::storage::flushes::NextFlush;
use super::storage::planner::Planner;
use super::storage::share::Share;
use super::storage::wal_space::MAX_WAIT_MS;
use crate::base::time::Now;
use crate::replication::store::{ShardStore, Unreadable};
use crate::rpc::session::ToSession;
use crate::schema::settings::Settings;
use crate::shard::leader::LeaderContext;
use crate::shard::leader::delivery::Delivery;

/// The soft state of a shard's leader for one term.
#[derive(Debug, Default)]
pub(crate) struct Leader {
    /// When this replica began to lead.
    pub(super) since_ms: u64,
    /// The highest message id that the shard had assigned by then.
    pub(super) inherited_id: MsgId,
    /// The lowest and the highest id of the messages that each other shard has delivered in this term, apart from those ahead of the clock.
    pub(super) delivered_ids: BTreeMap<ShardId, RangeInclusive<MsgId>>,
    /// No device that has had a session in this term was last seen before this time, in ms since 1970.
    pub(super) earliest_seen_ms: u64,
    pub(super) backpressure: Backpressure,
    pub(super) proposals: Proposals,
    pub(super) sessions: SessionState,
    pub(crate) delivery: Delivery,
    pub(super) rate_limiter: UserRateLimiter,
    pub(super) reads: ReadState,
    pub(super) outbox: OutboxState,
    pub(super) features: Features,
    /// The settings that the shard will have when this leader's proposals are applied.
    pub(super) settings_proposed: Option<Settings>,
    /// On shard 0, when the settings are next sent to all shards.
    pub(super) settings_due_ms: u64,
    /// On shard 0, whether a change of the topology is proposed and not yet applied.
    pub(super) topology_proposed: bool,
    pub(super) flush: NextFlush,
    pub(super) cut: CutState,
    pub(super) planner: Planner,
    pub(super) share: Share,
    /// On shard 0, the sizes that the other shards have reported.
    pub(super) sizes: SizeReports,
    pub(super) wal_full: WalStall,
    pub(super) moves: Moves,
    pub(super) split: SplitState,
    pub(super) throttle: Throttle,
}

/// Measures for how long a shard within its share of the WAL has refused requests for lack of space. A
/// shard above its share is not counted, because it causes its own backpressure.
#[derive(Debug, Default)]
pub(super) struct WalStall {
    since_ms: u64,
    /// The time of the last refusal.
    last_ms: u64,
}

impl WalStall {
    /// The stall counts as over after this long without a refusal.
    const QUIET_MS: u64 = 2 * MAX_WAIT_MS;

    fn refused(&mut self, now_ms: u64) {
        if self.last_ms == 0 || now_ms > self.last_ms + Self::QUIET_MS {
            self.since_ms = now_ms;
        }
        self.last_ms = now_ms;
    }

    pub(super) fn for_ms(&self, now_ms: u64) -> u64 {
        if self.last_ms == 0 || now_ms > self.last_ms + Self::QUIET_MS {
            return 0;
        }
        self.last_ms - self.since_ms
    }
}

/// Borrows a shard's replica state together with its leader state, since the leader's work needs both.
pub(crate) struct Leading<'a, S: ShardStore> {
    pub(crate) state: &'a mut ReplicaState<S>,
    pub(crate) leader: &'a mut Leader,
}

impl Leader {
    /// When the leader's next timer expires.
    pub(super) fn due_ms(&self, settings: &HostSettings, repeats_settings: bool) -> Option<u64> {
        let slow = self.delivery.slowest_since_ms();
        [
            slow.map(|since| since + settings.slow_consumer_ms),
            repeats_settings.then_some(self.settings_due_ms),
            self.backpressure.due_ms(),
            self.proposals.due_ms(),
            self.sessions.due_ms(settings),
            self.reads.due_ms(),
            self.outbox.due_ms(),
            self.features.due_ms(),
            self.planner.due_ms(),
            self.share.due_ms(),
            self.moves.due_ms(),
            self.split.due_ms,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Prepares to repeat what the new leaders of `shards` may have missed. Returns whether the
    /// shard needs a pass.
    pub(super) fn leaders_changed(&mut self, now: Now, shards: &BTreeSet<ShardId>) -> bool {
        let has_resends = self.outbox.leaders_changed(now.mono_ms, shards);
        self.features.leaders_changed(now, shards) || has_resends
    }

    /// Whether the leader has work that can be done at once.
    pub(super) fn has_more(&self, now_ms: u64) -> bool {
        self.proposals.has_more(now_ms) || self.delivery.wants_pages()
    }

    /// Returns the waiters of the entry being applied, except those of the commands that are `left`. Waiters of
    /// truncated entries are redirected.
    pub(super) fn take_waiters(
        &mut self,
        shared: &mut Shared,
        shard: ShardId,
        position: u64,
        term: u64,
        left: usize,
    ) -> Vec<Waiter> {
        let mut lost = Vec::new();
        let waiters = self
            .proposals
            .take(shared.now.mono_ms, position, term, left, &mut lost);
        for session in lost.iter().filter_map(Waiter::session) {
            shared.out.tell(session, ToSession::NotLed(shard));
        }
        waiters
    }

    /// The sessions of a node that are attached, attaching or subscribed to a group.
    pub(super) fn sessions_of(&self, node: NodeId) -> impl Iterator<Item = SessionId> {
        let attaching = self.sessions.attaching();
        let here = attaching
            .chain(self.delivery.sessions())
            .chain(self.features.sessions())
            .chain(self.sessions.subscribers());
        here.filter(move |session| session.node == node)
    }

    /// All sessions that are attached, waiting or subscribed to a group.
    pub(super) fn all_sessions(mut self) -> BTreeSet<SessionId> {
        let waiters = self.proposals.take_all().into_iter();
        let mut all: BTreeSet<_> = waiters.filter_map(|waiter| waiter.session()).collect();
        all.extend(self.backpressure.take_all().map(|it| it.describe().session));
        all.extend(self.delivery.sessions());
        all.extend(self.sessions.subscribers());
        all.extend(self.features.sessions());
        all.extend(self.reads.requests().map(|it| it.describe().session));
        all
    }

    /// Refuses every waiter and closes every session, when a shard without other replicas has stopped.
    pub(super) fn end(mut self, shared: &mut Shared, refusal: &Refusal) {
        for waiter in self.proposals.take_all() {
            shared.refuse_waiter(waiter, refusal.clone());
        }
        for write in self.backpressure.take_all() {
            shared.refuse_request(&write, refusal.clone());
        }
        for read in self.reads.requests() {
            shared.refuse_request(read, refusal.clone());
        }
        for session in self.delivery.sessions() {
            shared.out.tell(session, ToSession::Close(refusal.clone()));
        }
    }
}

impl<S: ShardStore> Leading<'_, S> {
    /// The state of the features, and what they may use of the leader.
    pub(super) fn features<'a>(
        &'a mut self,
        shared: &'a mut Shared,
    ) -> (&'a mut Features, LeaderContext<'a, S>) {
        let state = &*self.state;
        let context = LeaderContext {
            shard: state.id,
            term: state.replica.term(),
            store: state.replica.store(),
            level: state.level(),
            epoch: state.epoch(),
            generation: state.generation(),
            readiness: state.check_ready(),
            now: shared.now,
            map: &shared.settings.map,
            presence_coalesce_ms: shared.settings.presence_coalesce_ms,
            max_memory_bytes: shared.settings.max_memory_bytes,
            delivery: &mut self.leader.delivery,
            out: &mut shared.out,
            channel_tails: &mut shared.channel_tails,
        };
        (&mut self.leader.features, context)
    }

    /// Whether the shard is sealed for a doubling, or has proposed that.
    pub(super) fn is_sealed(&self) -> bool {
        self.state.applied < self.leader.split.seal_at
            || self
                .state
                .settings
                .as_ref()
                .is_some_and(Settings::is_sealed)
    }

    /// Whether a doubling has paused the writes of sessions. Those wait and retry as they do without a leader.
    pub(super) fn is_paused(&self, shared: &Shared) -> bool {
        shared.now.mono_ms < self.leader.split.paused_until_ms || self.is_sealed()
    }

    /// Records that a request was refused for lack of WAL space.
    pub(super) fn count_wal_stall(&mut self, shared: &Shared) {
        let log_bytes = self.state.log_bytes();
        let shards = shared.settings.map.len_with_system();
        if !shared.disk_full && shared.wal_space.is_light(log_bytes, shards) {
            self.leader.wal_full.refused(shared.now.mono_ms);
        }
    }

    /// Stops the shard on a read error, because an unreadable row must not be treated as absent.
    pub(super) fn stop_unless(&mut self, result: Result<(), Unreadable>) {
        if let Err(unreadable) = result {
            self.state.stop(unreadable.to_string());
        }
    }
}
