//! One Raft member of a shard, which wraps the `raft` crate. The caller proposes, takes what is ready,
//! and reports what is persisted.
//!
//! A `Ready` has three parts: messages, writes for the disk, and the commit index. Only `advance_append_async` and
//! `on_persist_ready` are used, so nothing that depends on an entry leaves before its sync is reported (invariants 1
//! and 2 of ARCHITECTURE.md). Acknowledgements and votes wait here until then. A `Ready` that only raises the commit
//! index is not written by itself, because a restarted replica learns that index again. It is piggybacked on the next
//! write.
//!
//! A follower that is behind the start of its leader's log gets a snapshot of segments and is recreated
//! from it. Raft is not involved: the leader sees a restarted follower that reports its new log index.
//!
//! A replica accepts messages from any sender, because its leader may be a member that it does not know
//! yet.

use std::collections::VecDeque;

use bytes::Bytes;
use chat_proto::ids::{ReplicaId, ShardId};
use raft::{
    Config, RawNode, StateRole,
    eraftpb::{Entry, EntryType, Message, MessageType},
};

use self::leadership::Leadership;
use self::message::SenderStatus;
use self::raft_storage::RaftStorage;
use super::store::{HardState, LogEntry, ShardStore};
use crate::base::plant::is_planted;

mod election;
mod leadership;
pub(crate) mod members;
pub(crate) mod message;
mod progress;
mod raft_storage;
mod reconfigure;

pub(crate) use election::{ELECTION_TICKS, HEARTBEAT_TICKS};
pub(crate) use members::MemberChange;
pub use members::{Members, membership_batch};
pub use message::{DurableReply, PeerMessage};

/// The most bytes of entries in one message between replicas.
const MESSAGE_BYTES: u64 = 1024 * 1024;
/// The most bytes that are proposed but not committed. Further proposals are refused.
const UNCOMMITTED_BYTES: u64 = 64 * 1024 * 1024;
/// The most bytes of committed entries in one `Ready`. Raft copies them although only the last index is
/// used, and after a start it hands out the whole log this way.
const COMMITTED_BYTES: u64 = 1024 * 1024;

/// A replica with more unapplied entries than this declines leadership, because it could serve only
/// after applying them.
const UNAPPLIED_ENTRIES: u64 = 1024;

/// Why a replica cannot start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "Raft cannot open the log of shard {shard}: {reason}. Stop the node and run `chatctl inspect` on its data directory"
)]
pub struct ReplicaError {
    /// The shard whose log cannot be opened.
    pub shard: ShardId,
    /// The error message of the `raft` crate.
    pub reason: String,
}

/// The error for a log that lacks entries which this replica had acknowledged to its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "its log ends at index {last}, before entries that it had acknowledged to the other replicas: \
     its disk has lost them"
)]
pub(crate) struct LostLog {
    last: u64,
}

/// The writes of one `Ready`. They must be durable before the caller reports them with
/// `Replica::persisted`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ToPersist {
    /// The number of the `Ready`, by which the caller reports that these writes are durable.
    pub ready: u64,
    /// New entries.
    pub entries: Vec<LogEntry>,
    /// The hard state, if it changed.
    pub hard_state: Option<HardState>,
}

/// An entry that is committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Committed {
    /// The log index.
    pub position: u64,
    /// The term of the leader that proposed it.
    pub term: u64,
    /// The entry's content.
    pub content: Content,
}

impl Committed {
    /// Bytes of its payload.
    #[must_use]
    pub(crate) fn payload_bytes(&self) -> usize {
        match &self.content {
            Content::Commands(payload) | Content::Members(payload) => payload.len(),
            Content::Nothing | Content::Unknown => 0,
        }
    }
}

/// The content of a committed entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// A batch of commands: see `schema::command`.
    Commands(Bytes),
    /// A membership change, with the batch that writes the new placement.
    Members(Bytes),
    /// A kind of membership change that this version never proposes.
    Unknown,
    /// No command: a leader's first entry, or the one that follows a membership change.
    Nothing,
}

/// The output of one `Ready`.
#[derive(Debug, Default)]
pub(crate) struct Taken {
    /// The messages that may be sent to other members now.
    pub messages: Vec<PeerMessage>,
    /// The writes that must be made durable.
    pub persist: Option<ToPersist>,
    /// The log index up to which entries may be applied: see [`Replica::committed`].
    pub committed: Option<u64>,
    /// The ReadIndex rounds that a quorum has confirmed, each with the commit index at its start.
    pub confirmed: Vec<(u64, u64)>,
}

/// The counters of a replica since it was created.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    /// The terms in which the replica was a candidate, including leadership transfers.
    pub elections: u64,
    /// The leadership transfers that the replica began.
    pub transfers: u64,
    /// Rounds of [`Replica::confirm`].
    pub read_rounds: u64,
}

/// One Raft member of a shard, with its store.
pub(crate) struct Replica<S: ShardStore> {
    shard: ShardId,
    id: ReplicaId,
    raft: RawNode<RaftStorage<S>>,
    leadership: Leadership,
    counts: Counts,
    /// The last `Ready` that was handed to the disk. `persisted` is the last one that is known to be durable.
    sent_to_disk: u64,
    persisted: u64,
    /// The messages that wait until the `Ready` with their number is durable.
    waiting: VecDeque<(u64, Vec<PeerMessage>)>,
    /// The highest indexes that other replicas have reported.
    inbound: SenderStatus,
    /// Whether this replica has had all of its leader's committed entries at some time since it started.
    caught_up: bool,
    /// Whether this replica declines leadership.
    declines: bool,
    /// The commit index at start-up. It is reported to the leader until an append arrives. The leader
    /// would otherwise search for this log's end in its own log, where that part may be compacted.
    begins_at: Option<u64>,
    /// The log has no membership entry above this index.
    last_change: u64,
}

impl<S: ShardStore> Replica<S> {
    /// Starts with the store's initial voters.
    #[cfg(test)]
    pub(crate) fn new(
        shard: ShardId,
        id: ReplicaId,
        store: S,
        seed: u64,
    ) -> Result<Self, ReplicaError> {
        let members = Members::new(store.voters().to_vec(), Vec::new());
        Self::with_members(shard, id, store, members, seed)
    }

    /// Starts from the store, which reports everything in segments as committed. `members` is the
    /// configuration at the flushed index.
    ///
    /// # Errors
    /// [`ReplicaError`] if raft refuses the stored state.
    pub(crate) fn with_members(
        shard: ShardId,
        id: ReplicaId,
        mut store: S,
        members: Members,
        seed: u64,
    ) -> Result<Self, ReplicaError> {
        let refused = |error: raft::Error| ReplicaError {
            shard,
            reason: error.to_string(),
        };
        let last_change = raft_storage::recover_commit(&mut store);
        let applied = store.flushed();
        let config = Config {
            id: id.0,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied,
            max_size_per_msg: MESSAGE_BYTES,
            max_inflight_msgs: 256,
            check_quorum: true,
            pre_vote: true,
            max_uncommitted_size: UNCOMMITTED_BYTES,
            max_committed_size_per_ready: COMMITTED_BYTES,
            // Followers learn the commit index from the next append or heartbeat. A separate message
            // would double the message count, and followers delay applying anyway.
            skip_bcast_commit: true,
            ..Config::default()
        };
        let silent = slog::Logger::root(slog::Discard, slog::o!());
        let raft = RawNode::new(&config, RaftStorage(store, members), &silent).map_err(refused)?;
        let mut replica = Self {
            shard,
            id,
            raft,
            leadership: Leadership::new(seed),
            counts: Counts::default(),
            sent_to_disk: 0,
            persisted: 0,
            waiting: VecDeque::new(),
            inbound: SenderStatus::default(),
            caught_up: false,
            declines: false,
            begins_at: None,
            last_change,
        };
        replica.begins_at = (!replica.is_sole_voter()).then(|| replica.positions().1);
        Ok(replica)
    }

    pub(crate) fn members(&self) -> &Members {
        &self.raft.store().1
    }

    pub(crate) fn is_voter(&self) -> bool {
        self.members().is_voter(self.id)
    }

    /// Whether this replica is the sole voter and has no learners.
    pub(crate) fn is_only_member(&self) -> bool {
        self.is_sole_voter() && self.members().learners().is_empty()
    }

    /// Whether the log may hold a membership change that is not applied.
    pub(crate) fn has_pending_change(&self) -> bool {
        self.last_change > self.raft.raft.raft_log.applied
    }

    /// Whether this replica is the sole voter.
    pub(crate) fn is_sole_voter(&self) -> bool {
        matches!(self.members().voters(), [one] if one.replica == self.id.0)
    }

    /// Campaigns at once. A sole voter need not wait for an election timeout.
    pub(crate) fn campaign(&mut self) -> Result<(), ReplicaError> {
        self.raft.campaign().map_err(|error| ReplicaError {
            shard: self.shard,
            reason: error.to_string(),
        })
    }

    /// Whether this replica does not lead, and has had no message from a leader since the last tick.
    pub(crate) fn misses_leader(&self) -> bool {
        !self.is_leader() && (self.leader().is_none() || self.raft.raft.election_elapsed > 0)
    }

    /// Like [`Self::tick`], but a leader and its followers wait `grace_ticks` longer for each other.
    pub(crate) fn tick_with_grace(&mut self, grace_ticks: u64) {
        self.leadership.extend_timeout(&mut self.raft, grace_ticks);
        self.tick();
    }

    /// Advances Raft's clock by one tick.
    pub(crate) fn tick(&mut self) {
        self.leadership.tick(&mut self.raft);
    }

    /// Records that another voter is down, and schedules an election if it was the leader.
    pub(crate) fn mark_voter_down(&mut self, gone: ReplicaId) {
        self.leadership.mark_voter_down(&mut self.raft, gone);
    }

    /// Asks a follower to take over. Returns false only if there is something to transfer and no
    /// suitable follower is reachable.
    pub(crate) fn transfer_leadership(&mut self, ends: bool) -> bool {
        !self.is_leader()
            || self.is_sole_voter()
            || self.leadership.transfer_leadership(&mut self.raft, ends)
    }

    /// Whether a leadership transfer is in progress. Raft aborts it after [`ELECTION_TICKS`].
    pub(crate) fn is_transferring_leadership(&self) -> bool {
        self.raft.raft.lead_transferee.is_some()
    }

    /// Asks the preferred leader to take over if it is ready. Returns whether it was asked.
    pub(crate) fn transfer_to_preferred(&mut self) -> bool {
        self.is_leader() && self.leadership.transfer_to_preferred(&mut self.raft)
    }

    /// Whether a write was handed to the disk and is not yet known to be durable.
    pub(crate) const fn waits_for_disk(&self) -> bool {
        self.persisted < self.sent_to_disk
    }

    /// Appends a payload to the log, and returns its log index and term. Returns `None` if this replica does not lead,
    /// or if too much is uncommitted. The log index is final only once the entry is committed with this term.
    pub(crate) fn propose(&mut self, payload: Bytes) -> Option<(u64, u64)> {
        self.propose_entry(EntryType::EntryNormal, payload)
    }

    fn propose_entry(&mut self, entry_type: EntryType, payload: Bytes) -> Option<(u64, u64)> {
        if !self.is_leader() {
            return None;
        }
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.id.0;
        message.entries = vec![Entry {
            entry_type,
            data: payload,
            ..Entry::default()
        }]
        .into();
        let proposed = self.raft.raft.step(message).is_ok();
        proposed.then(|| (self.raft.raft.raft_log.last_index(), self.raft.raft.term))
    }

    /// Steps a message from another replica. Messages that are misaddressed or refused by Raft are
    /// ignored.
    ///
    /// # Errors
    /// [`LostLog`], after which the replica must not be stepped again.
    pub(crate) fn step(&mut self, message: PeerMessage) -> Result<(), LostLog> {
        let drops = is_planted!(DropsUnknownLeader) && !self.members().contains(message.from());
        if message.to() != self.id || !message.is_for_peers() || drops {
            return Ok(());
        }
        if let Some(node) = message.via {
            self.raft.mut_store().1.record_contact(message.from(), node);
        }
        let (last, _) = self.positions();
        if message.commits_past_log(self.term(), last) {
            return Err(LostLog { last });
        }
        let from = message.from();
        let kind = message.kind();
        let known = message.commit();
        let term = self.term();
        self.hear(from, message.sender_status);
        // Raft refuses messages that come too late, so its error is ignored.
        drop(self.raft.step(message.into_raft()));
        // A new term with its own vote means a campaign, after a pre-vote or a leadership transfer.
        self.counts.elections += u64::from(self.term() > term && self.raft.raft.vote == self.id.0);
        self.fix_next(from);
        if self.leader() == Some(from) {
            self.caught_up |= self.positions().0 >= self.inbound.committed;
        }
        match kind {
            MessageType::MsgAppend => self.begins_at = None,
            MessageType::MsgHeartbeat if self.leader() == Some(from) => {
                // A heartbeat's commit index is capped at what the leader knows this log to have.
                self.begins_at = self.begins_at.filter(|begins_at| known < *begins_at);
                self.report_log_start();
            }
            MessageType::MsgHeartbeatResponse => {
                let began = self.leadership.answered(&mut self.raft, from);
                self.counts.transfers += u64::from(began);
            }
            _ => {}
        }
        Ok(())
    }

    fn hear(&mut self, from: ReplicaId, sender_status: SenderStatus) {
        self.leadership.record_contact(from, sender_status.declines);
        self.inbound.everywhere = self.inbound.everywhere.max(sender_status.everywhere);
        self.inbound.committed = self.inbound.committed.max(sender_status.committed);
    }

    /// Sets whether this replica declines leadership, because its node is unfit to lead.
    pub(crate) const fn decline(&mut self, declines: bool) {
        self.declines = declines;
    }

    /// Whether this replica has had all committed entries at some time since it started.
    pub(crate) const fn has_caught_up(&self) -> bool {
        self.caught_up
    }

    pub(crate) const fn counts(&self) -> Counts {
        self.counts
    }

    /// Reports `begins_at` to the leader. This is safe under any leader, because every future leader
    /// has the committed entries.
    fn report_log_start(&mut self) {
        if let (Some(position), Some(leader)) = (self.begins_at, self.leader()) {
            // The same holds for entries that all voters have, and the leader may have compacted
            // everything before them.
            let position = position.max(self.inbound.everywhere.min(self.positions().0));
            let mut message = Message::default();
            message.set_msg_type(MessageType::MsgAppendResponse);
            (message.from, message.to) = (self.id.0, leader.0);
            (message.term, message.index) = (self.term(), position);
            let message = PeerMessage::new(message, self.sender_status());
            self.waiting.push_back((self.sent_to_disk, vec![message]));
        }
    }

    /// Works around raft-rs #557. A stale rejection makes Raft go back to an entry that the follower
    /// has acknowledged. If that entry is compacted, replication stalls for ever. Raft has already
    /// queued the wrong append, so it is replaced.
    fn fix_next(&mut self, other: ReplicaId) {
        let raft = &mut self.raft.raft;
        if raft.state == StateRole::Leader
            && let Some(progress) = raft.mut_prs().get_mut(other.0)
            && progress.next_idx <= progress.matched
            && !is_planted!(BelievesLateRefusals)
        {
            let matched = progress.matched;
            progress.become_probe();
            raft.msgs.retain(|it| {
                it.to != other.0 || it.msg_type != MessageType::MsgAppend || it.index >= matched
            });
            raft.send_append(other.0);
        }
    }

    /// The form of [`Self::min_matched_index`] that is sent. Followers acknowledge entries up to it unchecked,
    /// so it must stay below the entry that adds a member.
    fn known_min_matched(&self) -> u64 {
        if is_planted!(SoleVoterIgnoresLearners) && self.is_sole_voter() {
            return u64::MAX;
        }
        let known = if self.is_leader() {
            let members = self.raft.raft.prs().iter();
            members.map(|(_, progress)| progress.matched).min()
        } else {
            None
        };
        let mut known = known.unwrap_or(0);
        if self.has_pending_change() {
            known = known.min(self.raft.raft.raft_log.applied);
        }
        known.max(self.inbound.everywhere)
    }

    /// Consumes the replica and returns its store.
    pub(crate) fn into_store(self) -> S {
        self.raft.raft.r.raft_log.store.0
    }

    fn to_peers(&self, messages: Vec<Message>) -> impl Iterator<Item = PeerMessage> + use<S> {
        let sender_status = if messages.is_empty() {
            SenderStatus::default()
        } else {
            self.sender_status()
        };
        let messages = messages.into_iter();
        messages.map(move |message| PeerMessage::new(message, sender_status))
    }

    fn sender_status(&self) -> SenderStatus {
        let unapplied = self
            .inbound
            .committed
            .saturating_sub(self.raft.raft.raft_log.applied);
        // Raft would ignore a leadership transfer, and the leader would stall until it gives up.
        let cannot_campaign = !self.is_voter() || self.has_pending_change();
        SenderStatus {
            everywhere: self.known_min_matched(),
            committed: self.positions().1,
            declines: self.declines || cannot_campaign || unapplied > UNAPPLIED_ENTRIES,
        }
    }

    /// Takes Raft's pending output. The entries to persist are already readable in the store.
    pub(crate) fn take(&mut self) -> Option<Taken> {
        self.caught_up |= self.is_leader();
        let mut taken = Taken::default();
        let persisted = self.persisted;
        while let Some((_, messages)) = self.waiting.pop_front_if(|waiting| waiting.0 <= persisted)
        {
            taken.messages.extend(messages);
        }
        if !self.raft.has_ready() {
            return (!taken.messages.is_empty()).then_some(taken);
        }
        let mut ready = self.raft.ready();
        let entries: Vec<_> = ready
            .take_entries()
            .into_iter()
            .map(raft_storage::log_entry)
            .collect();
        if let Some(first) = entries.first() {
            self.last_change = self.last_change.min(first.position - 1);
        }
        if let Some(change) = entries.iter().rfind(|entry| entry.kind != 0) {
            self.last_change = change.position;
        }
        let hard_state = ready.hs().map(raft_storage::hard_state);
        let store = self.store_mut();
        if !entries.is_empty() {
            store.append(&entries);
        }
        if let Some(state) = hard_state {
            store.set_hard_state(state);
        }
        assert!(
            entries.is_empty() || ready.must_sync(),
            "entries do not go to the disk"
        );
        if ready.must_sync() {
            assert!(
                ready.number() > self.sent_to_disk,
                "a ready goes to the disk twice"
            );
            let state = || raft_storage::hard_state(&self.raft.raft.hard_state());
            let hard_state = hard_state.or_else(|| Some(state()));
            self.sent_to_disk = ready.number();
            taken.persist = Some(ToPersist {
                ready: ready.number(),
                entries,
                hard_state,
            });
        }
        taken.messages.extend(self.to_peers(ready.take_messages()));
        let promises = ready.take_persisted_messages();
        if !promises.is_empty() {
            let promises = self.to_peers(promises);
            if self.persisted >= self.sent_to_disk {
                taken.messages.extend(promises);
            } else {
                self.waiting
                    .push_back((self.sent_to_disk, promises.collect()));
            }
        }
        let number_of = |context: &[u8]| Some(u64::from_be_bytes(context.try_into().ok()?));
        let confirmed = ready.read_states().iter();
        let confirmed =
            confirmed.filter_map(|state| Some((number_of(&state.request_ctx)?, state.index)));
        taken.confirmed = confirmed.collect();
        let committed = ready.take_committed_entries();
        taken.committed = committed.last().map(|entry| entry.index);
        let number = ready.number();
        self.raft.advance_append_async(ready);
        if self.persisted >= self.sent_to_disk {
            // This `Ready` has nothing to write, but Raft keeps a record of it until it is reported.
            self.raft.on_persist_ready(number);
        }
        Some(taken)
    }

    /// Whether [`Replica::take`] has output to return.
    #[must_use]
    pub(crate) fn has_ready(&self) -> bool {
        let waiting = self
            .waiting
            .front()
            .is_some_and(|waiting| waiting.0 <= self.persisted);
        waiting || self.raft.has_ready()
    }

    /// Returns an entry that [may be applied](Taken::committed).
    ///
    /// # Panics
    /// If the entry is not committed, not durable here, or missing from the log.
    #[must_use]
    pub(crate) fn committed(&self, position: u64) -> Committed {
        let log = &self.raft.raft.raft_log;
        assert!(
            position <= log.committed,
            "an entry takes effect before it is committed"
        );
        assert!(
            position <= log.persisted,
            "an entry takes effect before it is on this disk"
        );
        let entry = self.store().entry(position);
        raft_storage::committed(entry.expect("a committed entry stays until it is applied"))
    }

    /// Records that the writes of all `Ready`s up to this number are durable.
    pub(crate) fn persisted(&mut self, ready: u64) {
        // A late report for the replica that a snapshot replaced must not cover writes that this one
        // has not made.
        let ready = ready.min(self.sent_to_disk);
        self.raft.on_persist_ready(ready);
        self.persisted = self.persisted.max(ready);
    }

    /// Records that all entries up to this log index are applied.
    pub(crate) fn applied(&mut self, position: u64) {
        assert!(
            position >= self.raft.raft.raft_log.applied,
            "applying went back"
        );
        self.raft.advance_apply_to(position);
    }

    #[must_use]
    pub(crate) fn is_leader(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    /// Starts a ReadIndex round, whose result appears in [`Taken::confirmed`]. It may be lost.
    pub(crate) fn confirm(&mut self, round: u64) {
        self.counts.read_rounds += 1;
        self.raft.read_index(round.to_be_bytes().to_vec());
    }

    /// The leader, as far as this replica knows.
    #[must_use]
    pub(crate) fn leader(&self) -> Option<ReplicaId> {
        let leader = self.raft.raft.leader_id;
        (leader != 0).then_some(ReplicaId(leader))
    }

    #[must_use]
    pub(crate) fn term(&self) -> u64 {
        self.raft.raft.term
    }

    /// The last log index and the commit index.
    #[must_use]
    pub(crate) fn positions(&self) -> (u64, u64) {
        (
            self.raft.raft.raft_log.last_index(),
            self.raft.raft.raft_log.committed,
        )
    }

    #[must_use]
    pub(crate) const fn id(&self) -> ReplicaId {
        self.id
    }

    #[must_use]
    pub(crate) fn store(&self) -> &S {
        &self.raft.store().0
    }

    pub(crate) fn store_mut(&mut self) -> &mut S {
        &mut self.raft.mut_store().0
    }
}

#[cfg(test)]
mod tests;
