//! Drives one shard: processes Raft's `Ready`s, applies committed entries, and runs the leader's work.

use std::collections::{BTreeSet, VecDeque};

use chat_proto::{
    error::{Code, Refusal},
    ids::{NodeId, ReplicaId, SessionId, ShardId},
};

use super::{
    apply::Applied, leaderless::Leaderless, prefetch::Prefetch, replica_state::ReplicaState,
    timers::align,
};
use crate::{
    command::{self, settings::Settings},
    features::leader::Features,
    host::{
        interface::{Effect, HostSettings},
        leader::{Leader, Leading},
        panic_context::ShardPosition,
        reads::cold_reads::{MAX_WAITING, Purpose, Warming},
        shared::Shared,
        storage::replay,
    },
    message::{Attach, Now, ShardPayload, ToSession},
    replica::{PeerMessage, Replica, ToPersist},
    request::Request,
    shard::settings,
    store::{ShardStore, Unreadable},
    topology::split::Stage,
};

/// The most `Ready`s that are processed in one go. After a start, Raft hands out all committed entries
/// 1 MiB at a time, and other shards must run in between.
const READIES_PER_PASS: usize = 4;

/// How long a leader leads before it returns the shard to the preferred leader, whose node may be
/// restarting repeatedly. The first leader of a shard has replaced nobody, so it does not wait.
const SETTLED_MS: u64 = 10_000;

/// A follower applies committed entries within this time, or after the WAL bytes below, so that a row
/// which several entries change is written once. This also bounds what a new leader must apply first.
const FOLLOWS_WITHIN_MS: u64 = 200;
const FOLLOWS_WITHIN_BYTES: u64 = 256 * 1024;

/// The most Raft messages that wait for the next pass.
const MAX_INBOUND_MESSAGES: usize = 256;
/// The slots that the queue of Raft messages keeps allocated after a burst.
const KEPT_SLOTS: usize = 16;

/// One shard on this host: its replica, and its leader state while it leads.
pub(in crate::host) struct Shard<S: ShardStore> {
    pub(in crate::host) state: ReplicaState<S>,
    /// Present once the first entry of this leader's term is applied, and with it all earlier entries.
    pub(in crate::host) leader: Option<Box<Leader>>,
    /// The log index up to which entries are committed and may be applied.
    committed: u64,
    /// On a follower, since when committed entries have waited, and the size of the log at that time.
    waits: Option<(u64, u64)>,
    /// The sessions that arrived before the shard serves, at most [`MAX_WAITING`].
    early: VecDeque<Attach>,
    /// The settings that shard 0 sent before this replica led.
    received_settings: Option<Settings>,
    /// Queued Raft messages, at most [`MAX_INBOUND_MESSAGES`]. Raft resends any that are dropped.
    inbound: VecDeque<PeerMessage>,
    leaderless: Leaderless,
    prefetch: Prefetch,
    /// Whether the replay of the shard's log waits until other shards have been flushed.
    pub(in crate::host) awaits_turn: bool,
    /// Whether the shard has committed entries and applies none until memory is free.
    pub(in crate::host) lacks_memory: bool,
}

impl<S: ShardStore> Shard<S> {
    pub(in crate::host) fn new(id: ShardId, replica: Replica<S>) -> Self {
        Self {
            state: ReplicaState::new(id, replica),
            leader: None,
            committed: 0,
            waits: None,
            early: VecDeque::new(),
            received_settings: None,
            inbound: VecDeque::new(),
            leaderless: Leaderless::default(),
            prefetch: Prefetch::default(),
            awaits_turn: false,
            lacks_memory: false,
        }
    }

    /// The replica state together with the leader state, if this replica leads.
    pub(in crate::host) fn leading(&mut self) -> Option<Leading<'_, S>> {
        let leader = self.leader.as_deref_mut()?;
        Some(Leading {
            state: &mut self.state,
            leader,
        })
    }

    /// Whether this replica is Raft's leader or the sole voter.
    fn may_lead_soon(&self) -> bool {
        self.state.replica.is_leader() || self.state.replica.is_sole_voter()
    }

    /// Whether requests are served: it leads, knows its log, and has settings.
    pub(in crate::host) fn serves(&self) -> bool {
        self.leader.is_some() && self.state.is_ready()
    }

    /// Does all the work that can be done now. Returns true if another pass can do more.
    pub(in crate::host) fn advance(&mut self, shared: &mut Shared) -> bool {
        let more = match self.try_advance(shared) {
            Ok(more) => more && self.state.stopped.is_none(),
            Err(unreadable) => {
                self.state.stop(unreadable.to_string());
                false
            }
        };
        if let Some(stopped) = &mut self.state.stopped
            && !stopped.told
        {
            stopped.told = true;
            let reason = stopped.reason.clone();
            self.end_leadership(shared);
            // A stopped shard never writes its proposals, so their WAL space is returned.
            shared.wal_space.put_back(self.state.unsent.take_all());
            shared.effects.push(Effect::Stop {
                shard: self.state.id,
                reason,
            });
        }
        if let Some(leader) = &mut self.leader {
            leader
                .delivery
                .drain(|session, message| shared.tell(session, message));
        }
        self.leaderless = self.leaderless_at(shared.now);
        more
    }

    pub(super) fn leaderless_at(&self, now: Now) -> Leaderless {
        let replica = &self.state.replica;
        let follows = !replica.is_leader() && replica.leader().is_some();
        let is_served = replica.has_caught_up() && (follows || self.serves());
        self.leaderless.observe(is_served, now.mono_ms)
    }

    fn try_advance(&mut self, shared: &mut Shared) -> Result<bool, Unreadable> {
        if self.state.stopped.is_some() {
            return Ok(false);
        }
        self.hear_peers(shared);
        self.take_ready(shared)?;
        // A shard that stopped while applying proposes nothing more. Its waiters are notified.
        if self.state.stopped.is_some() {
            return Ok(false);
        }
        if let Some(mut leading) = self.leading() {
            leading.advance(shared)?;
            self.take_ready(shared)?;
        }
        if let Some(mut leading) = self.leading() {
            leading.send_pages(shared);
            if leading.state.has_map(&shared.settings.map) {
                leading.send_to_other_shards(shared)?;
            }
        }
        let leader = self.leader.as_ref();
        let more = leader.is_some_and(|leader| leader.has_more(shared.now.mono_ms));
        let to_apply = self.is_time_to_apply(shared) && !self.must_wait(shared);
        Ok(more || to_apply || self.state.replica.has_ready())
    }

    /// Processes `Ready`s and applies committed entries. Raft keeps running even while applying is
    /// blocked.
    fn take_ready(&mut self, shared: &mut Shared) -> Result<(), Unreadable> {
        self.apply_committed(shared)?;
        for _ in 0..READIES_PER_PASS {
            let Some(taken) = self.state.replica.take() else {
                break;
            };
            self.tell_peers(shared, taken.messages);
            if let Some(persist) = taken.persist {
                self.persist(shared, persist);
            }
            if let Some(committed) = taken.committed {
                assert!(
                    committed > self.committed,
                    "what is committed was taken back"
                );
                self.committed = committed;
            }
            if let Some(leader) = &mut self.leader {
                for (round, position) in taken.confirmed {
                    leader.reads.confirm(round, position);
                }
            }
            self.apply_committed(shared)?;
        }
        let waits = self.leader.is_some() || !self.early.is_empty();
        if waits && !self.may_lead_soon() {
            self.end_leadership(shared);
        }
        Ok(())
    }

    /// Takes a Raft message, and returns whether the shard needs a pass. A message with entries waits
    /// for the next pass, in which WAL space is lent, and so do all messages after it.
    pub(in crate::host) fn hear(&mut self, message: PeerMessage) -> bool {
        if self.state.stopped.is_some() {
            return false;
        }
        if self.inbound.is_empty() && !message.has_entries() {
            self.state.hear(message);
            return self.state.stopped.is_some() || self.state.replica.has_ready();
        }
        if self.inbound.len() < MAX_INBOUND_MESSAGES {
            self.inbound.push_back(message);
        }
        true
    }

    /// Steps the queued Raft messages, keeping only the entries that fit into the WAL. The leader
    /// resends the rest.
    fn hear_peers(&mut self, shared: &Shared) {
        let mut taken = 0;
        let lacks_memory = shared.is_memory_full && !self.state.flushes.is_idle()
            || (self.awaits_turn || self.lacks_memory) && shared.settings.memory.is_exhausted();
        for mut message in self.inbound.drain(..) {
            // An entry that frees space takes the reserve, as it does where it is proposed.
            let costs = message.payloads().map(|payload| match payload {
                payload if command::frees_space(payload) => 0,
                payload => payload.len(),
            });
            let (fitting, with) = shared.wal_space.fitting(taken, costs);
            if (fitting == 0 || lacks_memory) && message.has_entries() {
                continue;
            }
            message.keep(fitting);
            taken = with;
            self.state.hear(message);
        }
        self.inbound.shrink_to(KEPT_SLOTS);
    }

    /// The node that leads, as far as is known here.
    pub(in crate::host) fn led_by(&self) -> Option<NodeId> {
        self.node_of(self.state.replica.leader()?)
    }

    pub(in crate::host) fn node_of(&self, replica: ReplicaId) -> Option<NodeId> {
        self.state.replica.members().node_of(replica)
    }

    pub(in crate::host) fn lags(&self) -> Vec<(NodeId, u64)> {
        let lags = self.state.replica.lags().into_iter();
        lags.filter_map(|(replica, lag)| Some((self.node_of(replica)?, lag)))
            .collect()
    }

    fn tell_peers(&self, shared: &mut Shared, messages: Vec<PeerMessage>) {
        let shard = self.state.id;
        for message in messages.into_iter().filter(PeerMessage::is_for_peers) {
            if let Some(node) = self.node_of(message.to()) {
                shared.effects.push(Effect::ToPeer {
                    node,
                    shard,
                    message: Box::new(message),
                });
            }
        }
    }

    /// Starts a transfer to the preferred leader if that is ready, and returns whether it did. Without
    /// this, leadership would collect on the node with the longest uptime.
    pub(in crate::host) fn give_back(&mut self, now_ms: u64) -> bool {
        let leader = self.leader.as_ref();
        let is_first = self.state.replica.term() == 1;
        leader.is_some_and(|leader| is_first || now_ms >= leader.since_ms + SETTLED_MS)
            && self.state.stopped.is_none()
            && self.state.replica.give_back()
    }

    /// Records that another node is down. Returns true if it held a replica and no leader is known now.
    pub(in crate::host) fn node_is_gone(&mut self, node: NodeId) -> bool {
        let replica = &self.state.replica;
        let leader = replica.leader().filter(|_| self.led_by() == Some(node));
        let member = replica.members().all().find(|it| it.node == node.0);
        let gone = leader.or(member.map(|it| ReplicaId(it.replica)));
        let Some(gone) = gone.filter(|_| self.state.stopped.is_none()) else {
            return false;
        };
        self.state.replica.voter_is_gone(gone);
        self.led_by().is_none()
    }

    pub(in crate::host) fn misses_leader(&self) -> bool {
        self.state.stopped.is_none() && self.state.replica.misses_leader()
    }

    /// Advances Raft's clock. Returns whether the shard needs a pass.
    pub(in crate::host) fn tick(&mut self, shared: &mut Shared, ticks: usize) -> bool {
        if self.state.stopped.is_some() {
            return false;
        }
        shared.panic_context.enter(self.shard_position());
        let grace_ticks = shared.settings.grace_ms / crate::host::TICK_MS;
        (0..ticks).for_each(|_| self.state.replica.tick_with_grace(grace_ticks));
        self.report_lagging_followers(shared);
        self.state.replica.has_ready()
    }

    /// Reports the followers that need a snapshot.
    fn report_lagging_followers(&self, shared: &mut Shared) {
        let shard = self.state.id;
        for behind in self.state.replica.behind() {
            if let Some(node) = self.node_of(behind) {
                shared.effects.push(Effect::Behind { shard, node });
            }
        }
    }

    /// Whether this is a running follower with no proposal or flush in progress.
    pub(in crate::host) fn is_at_rest(&self) -> bool {
        let state = &self.state;
        self.leader.is_none()
            && state.stopped.is_none()
            && !state.replica.is_leader()
            && state.unsent.is_empty()
            && state.flushes.is_idle()
    }

    /// Asks the shard's leader, here or elsewhere, for a flush.
    pub(in crate::host) fn want_flush(&mut self, shared: &mut Shared) {
        let shard = self.state.id;
        match &mut self.leader {
            Some(leader) => leader.flush.want(&self.state.flushes),
            None => shared.send_to_shard(shard, shard, ShardPayload::FlushWanted),
        }
    }

    fn persist(&mut self, shared: &mut Shared, persist: ToPersist) {
        self.state
            .unsent
            .sent(&persist.entries, &mut shared.wal_space);
        if let Some(leader) = &mut self.leader {
            let bytes = || persist.entries.iter().map(|it| it.payload.len()).sum();
            leader.throttle.charge(shared.now.mono_ms, bytes);
        }
        let shard = self.state.id;
        shared.effects.push(Effect::Persist(shard, persist));
    }

    /// Whether something is committed and not applied.
    const fn has_committed(&self) -> bool {
        self.committed > self.state.applied
    }

    /// Whether committed entries should be applied now, instead of waiting for a larger batch.
    fn is_time_to_apply(&mut self, shared: &Shared) -> bool {
        if !self.has_committed() || self.awaits_turn {
            (self.waits, self.lacks_memory) = (None, false);
            return false;
        }
        // A replica cannot campaign before it has applied a committed membership change.
        if self.may_lead_soon() || self.state.replica.has_pending_change() {
            return true;
        }
        // Writes wait until a quorum has applied its Split.
        if matches!(shared.split_stage(), Stage::Preparing | Stage::Splitting) {
            return true;
        }
        let (now, log_bytes) = (shared.now, self.state.log_bytes());
        let (since_ms, bytes) = *self.waits.get_or_insert((now.mono_ms, log_bytes));
        now.mono_ms >= align(since_ms + FOLLOWS_WITHIN_MS)
            || log_bytes >= bytes + FOLLOWS_WITHIN_BYTES
    }

    /// Whether the next entry waits for a flush, for its rows or for memory.
    fn must_wait(&mut self, shared: &Shared) -> bool {
        self.lacks_memory = self.leader.is_none() && replay::lacks_memory(&self.state, shared);
        self.prefetch.waits(shared.now.mono_ms) || self.state.is_blocked() || self.lacks_memory
    }

    fn has_applied(&mut self, position: u64) {
        self.state.applied = position;
        self.state.replica.applied(position);
        self.prefetch = Prefetch::default();
    }

    /// Applies what is committed, as far as the disk allows.
    fn apply_committed(&mut self, shared: &mut Shared) -> Result<(), Unreadable> {
        if !self.is_time_to_apply(shared) {
            return Ok(());
        }
        while self.has_committed()
            && !self.must_wait(shared)
            && self.state.stopped.is_none()
            && shared.apply_bytes > 0
        {
            let blocks = self.prefetch.blocks();
            if self.leader.is_none() && self.state.unfinished.is_none() {
                let through = self.prefetch.limit(self.committed);
                let Some(last) = self.state.follow(shared, through, blocks)? else {
                    self.state
                        .prefetch(shared, &mut self.prefetch, self.committed);
                    continue;
                };
                if last > self.state.applied || self.state.unfinished.is_some() {
                    self.has_applied(last);
                    continue;
                }
            }
            let entry = self.state.replica.committed(self.state.applied + 1);
            let (shard, position, term) = (self.state.id, entry.position, entry.term);
            shared.panic_context.apply(position);
            let applied = match self.state.apply(shared, &entry, blocks)? {
                Applied::Not => break,
                Applied::Uncached => {
                    self.state
                        .prefetch(shared, &mut self.prefetch, self.committed);
                    continue;
                }
                applied => applied,
            };
            let left = self.state.unfinished.as_ref().map(|it| it.rest.items.len());
            let leader = self.leader.as_mut();
            let waiters = leader
                .map(|it| it.take_waiters(shared, shard, (position, term), left.unwrap_or(0)));
            if let Applied::Ran {
                batch,
                effects,
                froze,
                has_split,
            } = applied
            {
                if has_split {
                    // The leader's soft state covers both halves, so it starts again as after an election.
                    self.end_leadership(shared);
                }
                self.admit_early(shared);
                if let Some(mut leading) = self.leading() {
                    if froze {
                        leading.leader.flush.applied();
                    }
                    leading.take_effects(shared, &batch, effects, waiters.unwrap_or_default())?;
                }
            }
            if left.is_some() {
                self.prefetch = Prefetch::default();
                continue;
            }
            shared.apply_bytes = shared.apply_bytes.saturating_sub(entry.payload_bytes());
            self.has_applied(position);
            let replica = &self.state.replica;
            if self.leader.is_none() && replica.is_leader() && term == replica.term() {
                let features = if replica.is_sole_voter() {
                    Features::default()
                } else {
                    Features::after_failover(shared.now)
                };
                self.leader = Some(Box::new(Leader {
                    since_ms: shared.now.mono_ms,
                    features,
                    ..Leader::default()
                }));
                self.begin_to_lead(shared)?;
            }
        }
        Ok(())
    }

    /// When the shard's next timer expires.
    pub(in crate::host) fn due_ms(&self, settings: &HostSettings) -> Option<u64> {
        if self.state.stopped.is_some() {
            return None;
        }
        let prefetch_ms = self.prefetch.deadline_ms();
        let Some(leader) = self.leader.as_ref() else {
            let waits = self
                .waits
                .filter(|_| !self.state.is_blocked() && !self.lacks_memory);
            return prefetch_ms.or(waits.map(|(since_ms, _)| align(since_ms + FOLLOWS_WITHIN_MS)));
        };
        let repeats_settings = self.state.id.0 == 0 && self.state.settings.is_some();
        let due_ms = if self.state.has_map(&settings.map) {
            leader.due_ms(settings, repeats_settings)
        } else {
            leader.split.due_ms
        };
        due_ms.into_iter().chain(prefetch_ms).min()
    }

    /// Starts leading, with the whole log applied. This resends the outboxes and pending marks, and
    /// bootstraps a new cluster on shard 0.
    fn begin_to_lead(&mut self, shared: &mut Shared) -> Result<(), Unreadable> {
        assert!(
            self.state.applied <= self.committed,
            "it leads by an entry that is not committed"
        );
        let (shard, term) = (self.state.id, Some(self.state.replica.term()));
        shared.effects.push(Effect::Led { shard, term });
        self.state.settings = settings::current(self.state.replica.store())?;
        let inbound = self.received_settings.take();
        if let Some(mut leading) = self.leading() {
            leading.load_cut()?;
            leading.load_outboxes(shared)?;
            leading.leader.outbox.begin(shared.now.mono_ms);
            leading.place(shared)?;
            if leading.state.id.0 == 0 && leading.state.settings.is_none() {
                leading.bootstrap(shared);
            }
            if let Some(received) = inbound {
                leading.receive_settings(shared, received);
            }
        }
        self.admit_early(shared);
        Ok(())
    }

    pub(in crate::host) fn request(&mut self, shared: &mut Shared, request: Request) {
        match request {
            Request::Attach(attach) => self.attach(shared, attach),
            Request::Detach { session, user } => {
                shared
                    .confirmed_reads
                    .forget(user, |other| other == session);
                self.detach(shared, session);
            }
            request => match self.leading() {
                Some(mut leading) => leading.request(shared, request),
                None => self.not_led(shared, &request),
            },
        }
    }

    pub(in crate::host) fn message(
        &mut self,
        shared: &mut Shared,
        from: ShardId,
        payload: ShardPayload,
    ) {
        match (self.leading(), payload) {
            (Some(leading), _) if leading.state.stopped.is_some() => {}
            (Some(mut leading), payload) => leading.message(shared, from, payload),
            (None, ShardPayload::Settings(settings)) => self.received_settings = Some(settings),
            (None, _) => {}
        }
    }

    /// Completes a cold read, which a session may be `waiting` for.
    pub(in crate::host) fn warmed(
        &mut self,
        shared: &mut Shared,
        ticket: u64,
        waiting: Option<Warming>,
    ) {
        self.prefetch.warmed(ticket);
        if let Some(waiting) = waiting
            && let Some(mut leading) = self.leading()
        {
            leading.warmed(shared, waiting);
        }
    }

    /// Attaches a session, as soon as the shard serves.
    pub(in crate::host) fn attach(&mut self, shared: &mut Shared, attach: Attach) {
        let session = attach.session;
        if self.state.is_ready()
            && let Some(mut leading) = self.leading()
        {
            return leading.prepare(shared, attach);
        }
        if self.state.stopped.is_some() || !self.may_lead_soon() {
            return self.not_led(shared, &Request::Attach(attach));
        }
        if self.early.len() >= MAX_WAITING {
            // A session that can be redirected stays connected, and attaches again.
            if shared.split_stage() == Stage::Splitting || !self.state.replica.is_sole_voter() {
                return shared.tell(session, ToSession::NotLed(self.state.id));
            }
            let many = "the shard is not ready, and too many sessions wait for it: connect again";
            let refusal = Refusal::new(Code::Unavailable, many);
            return shared.tell(session, ToSession::Close(refusal));
        }
        self.early.push_back(attach);
    }

    /// Detaches a session whose connection is lost.
    fn detach(&mut self, shared: &mut Shared, session: SessionId) {
        self.early.retain(|attach| attach.session != session);
        match self.leading() {
            Some(mut leading) => leading.detach(shared, session),
            None => shared.cold_reads.forget(self.state.id, session),
        }
    }

    /// Detaches the sessions of a node. Returns whether there were any.
    pub(in crate::host) fn forget_node(&mut self, shared: &mut Shared, node: NodeId) -> bool {
        self.early.retain(|attach| attach.session.node != node);
        shared.cold_reads.forget_node(self.state.id, node);
        let Some(mut leading) = self.leading() else {
            return false;
        };
        let gone: Vec<_> = leading.leader.sessions_of(node).collect();
        for session in &gone {
            leading.detach(shared, *session);
        }
        !gone.is_empty()
    }

    /// Attaches the sessions that arrived early, if the shard serves now.
    fn admit_early(&mut self, shared: &mut Shared) {
        if self.early.is_empty() || !self.serves() {
            return;
        }
        let early = std::mem::take(&mut self.early);
        if let Some(mut leading) = self.leading() {
            for attach in early {
                leading.prepare(shared, attach);
            }
        }
    }

    /// Redirects a request to the leader, or refuses it if there is no other replica.
    fn not_led(&self, shared: &mut Shared, request: &Request) {
        if self.state.replica.is_sole_voter()
            && (self.state.stopped.is_some() || shared.split_stage() != Stage::Splitting)
        {
            shared.refuse_request(request, self.state.unavailable());
        } else {
            shared.not_led(self.state.id, request);
        }
    }

    /// Notifies all waiting sessions that the shard has stopped or another replica leads.
    fn end_leadership(&mut self, shared: &mut Shared) {
        let shard = self.state.id;
        let reads = shared.cold_reads.take_all(shard);
        let early = self
            .early
            .drain(..)
            .map(|attach| Purpose::Attach(Box::new(attach)));
        let reads: Vec<_> = reads.into_iter().chain(early).collect();
        let leader = self.leader.take();
        if leader.is_some() {
            shared.effects.push(Effect::Led { shard, term: None });
        }
        if self.state.replica.is_sole_voter() && self.state.stopped.is_some() {
            let refusal = self.state.unavailable();
            shared.refuse_reads(reads, &refusal);
            if let Some(leader) = leader {
                leader.end(shared, &refusal);
            }
            return;
        }
        let mut sessions: BTreeSet<_> = reads.iter().map(Purpose::session).collect();
        if let Some(leader) = leader {
            sessions.extend(leader.all_sessions());
        }
        for session in sessions {
            shared.tell(session, ToSession::NotLed(shard));
        }
    }

    pub(in crate::host) fn shard_position(&self) -> ShardPosition {
        ShardPosition {
            shard: self.state.id,
            position: self.state.applied,
            served: self.leader.is_some(),
        }
    }
}
