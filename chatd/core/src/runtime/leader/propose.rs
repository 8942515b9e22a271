//! Admits the commands of clients into the queue, and proposes what is queued. It refuses them
//! when the disk, the WAL or the memory is full.

use bytes::Bytes;
use chat_proto::error::{Code, Refusal};

use super::Leading;
use crate::base::rules::Rules;
use crate::replication::store::ShardStore;
use crate::rpc::request::{Description, Request};
use crate::rpc::session::{Origin, ToSession};
use crate::runtime::dispatch::screening;
use crate::runtime::proposals::queue::Waiter;
use crate::runtime::refusals::{disk_full, stalled, wal_full};
use crate::runtime::shared::Shared;
use crate::runtime::storage::flushes::Gain;
use crate::runtime::storage::wal_space::MAX_WAIT_MS;
use crate::schema::command::Command;
use crate::schema::command::compaction::Flush;
use crate::schema::view::answer_of;

/// The reciprocal of the share of the memtable budget that a graceful shutdown may leave unflushed.
const REPLAYED_PART: u64 = 32;

impl<S: ShardStore> Leading<'_, S> {
    /// Proposes the command of a request that needs nothing else from the leader.
    pub(crate) fn commit(
        &mut self,
        shared: &mut Shared,
        request: Request,
        waiter: impl FnOnce(Origin) -> Waiter,
    ) {
        let Description {
            session,
            req,
            feature,
            ..
        } = request.describe();
        let (Some(req), Some((command, body))) = (req, request.into_command()) else {
            unreachable!("the leader serves all requests without a command")
        };
        let origin = Origin { session, req };
        // The session's own shard has the feature, so this one soon will.
        if feature.is_some_and(|it| !self.state.level().has(it)) {
            let early = "this shard has not applied the cluster's finalization yet: try again";
            return shared
                .out
                .refuse(origin, Refusal::new(Code::Unavailable, early));
        }
        self.propose_for(shared, command, body, waiter(origin));
    }

    /// Like [`Self::commit`], but also for a change of a group, which first gets the names of its members.
    pub(super) fn commit_admitted(
        &mut self,
        shared: &mut Shared,
        request: Request,
        waiter: impl FnOnce(Origin) -> Waiter,
    ) {
        let Request::GroupOp { origin, op, body } = request else {
            return self.commit(shared, request, waiter);
        };
        let waiter = waiter(origin);
        if let Err(refusal) = self.may_write(shared) {
            return shared.refuse_waiter(waiter, refusal);
        }
        if let Some(Err(refusal)) = op.feature().map(|it| self.state.check_feature(it)) {
            return shared.refuse_waiter(waiter, refusal);
        }
        match screening::add_member_names(self.state.replica.store(), *op, body) {
            Ok((op, body)) => self.propose_for(shared, op, body, waiter),
            Err(unreadable) => {
                let why = unreadable.to_string();
                self.state.stop(why.clone());
                shared.refuse_waiter(waiter, Refusal::new(Code::Damaged, why));
            }
        }
    }

    pub(super) fn propose_for(
        &mut self,
        shared: &mut Shared,
        command: impl Into<Command>,
        mut body: Bytes,
        waiter: Waiter,
    ) {
        if let Err(refusal) = self.may_write(shared) {
            return shared.refuse_waiter(waiter, refusal);
        }
        if let Some(session) = waiter.session().filter(|_| self.is_paused(shared)) {
            return shared.out.tell(session, ToSession::NotLed(self.state.id));
        }
        if !shared.wal_space.takes_requests(self.state.log_bytes()) {
            self.count_wal_stall(shared);
            return shared.refuse_waiter(waiter, wal_full());
        }
        if self.leader.proposals.is_stalled(shared.now.mono_ms) {
            return shared.refuse_waiter(waiter, stalled());
        }
        let throttle = &self.leader.throttle;
        let now_ms = shared.now.mono_ms;
        // Attaching a session writes little, and refusing it would close the connection.
        if !throttle.is_open(now_ms) && !matches!(waiter, Waiter::Attach(_)) {
            return shared.refuse_waiter(waiter, throttle.refusal(now_ms));
        }
        if let Some(refusal) = self.backlog_refusal(shared)
            && !matches!(waiter, Waiter::Attach(_))
        {
            return shared.refuse_waiter(waiter, refusal);
        }
        if shared.is_memory_full && !matches!(waiter, Waiter::Attach(_)) {
            let low = "the server is low on memory: try again";
            return shared.refuse_waiter(waiter, Refusal::new(Code::Overloaded, low));
        }
        let mut command: Command = command.into();
        if let Err(refusal) = self.omit_erased_names(&mut command, &mut body) {
            return shared.refuse_waiter(waiter, refusal);
        }
        if let Err(waiter) = self.leader.proposals.push(command, body, waiter) {
            let full = "the shard's queue is full: try again";
            shared.refuse_waiter(waiter, Refusal::new(Code::Overloaded, full));
        }
    }

    fn omit_erased_names(
        &mut self,
        command: &mut Command,
        body: &mut Bytes,
    ) -> Result<(), Refusal> {
        if !Rules::written_at(self.state.level()).omits_erased_names() {
            return Ok(());
        }
        let screened = screening::omit_erased_names(
            &self.state.cache.over(self.state.replica.store()),
            &self.state.deleted_inboxes,
            command,
            body,
        );
        answer_of(screened).unwrap_or_else(|unreadable| {
            self.state.stop(unreadable.to_string());
            Err(Refusal::new(Code::Damaged, unreadable.to_string()))
        })
    }

    pub(super) fn may_write(&self, shared: &Shared) -> Result<(), Refusal> {
        self.state.check_ready()?;
        if shared.disk_full {
            return Err(disk_full());
        }
        Ok(())
    }

    /// Proposes the queued commands, after a flush if one is due.
    pub(crate) fn propose(&mut self, shared: &mut Shared) {
        let now = shared.now;
        let epoch = self
            .state
            .settings
            .as_ref()
            .map_or(shared.settings.map.epoch, |it| it.epoch);
        // A backup's cut takes the place of the next flush, and is as urgent as a full memtable.
        let cut = self.wanted_cut().filter(|_| !shared.finishing);
        let is_awaited = cut.is_some() || self.leader.cut.moves.wants_flush() && !shared.finishing;
        let gain = if is_awaited {
            Gain::Memory
        } else {
            self.gain_of_flush(shared)
        };
        let is_due = self.leader.flush.is_due(&self.state.flushes, gain);
        let proposals = &mut self.leader.proposals;
        if is_due {
            let flush = cut.map_or(Command::Flush(Flush {}), Command::Cut);
            if proposals.propose_alone(self.state, &flush, now, epoch, &mut shared.wal_space) {
                self.leader.flush.proposed();
            }
        }
        let commands = proposals.propose(
            self.state,
            now,
            epoch,
            &shared.settings,
            &mut shared.wal_space,
        );
        if commands > 0 {
            shared.counters.entries += 1;
            shared.counters.commands += u64::from(commands);
        }
        let waited = |since| shared.now.mono_ms >= since + MAX_WAIT_MS;
        // Raft accepts no proposals during a leadership transfer, which is not a lack of WAL space.
        if proposals.short_since_ms().is_some_and(waited)
            && !self.state.replica.is_transferring_leadership()
        {
            self.refuse_without_wal_space(shared);
        }
    }

    fn gain_of_flush(&self, shared: &Shared) -> Gain {
        let store = self.state.replica.store();
        let shards = shared.settings.map.len_with_system();
        if shared.finishing {
            self.gain_before_stop(shared)
        } else if store.unflushed_bytes() >= shared.settings.flush_bytes {
            Gain::Memory
        } else if self.state.applied <= store.flushed() {
            Gain::Nothing
        } else if shared.wal_space.wants_flush(self.state.log_bytes(), shards) {
            Gain::Log
        } else {
            Gain::Little
        }
    }

    /// A shard without other replicas serves nobody while it replays its log, and a flush is much faster than
    /// that. The smallest shards are left out, because they would write tiny segments.
    fn gain_before_stop(&self, shared: &Shared) -> Gain {
        let state = &*self.state;
        let settings = &shared.settings;
        let least = settings.memory_bytes / REPLAYED_PART / settings.map.len_with_system() as u64;
        let flushes = state.replica.is_only_member()
            && state.flushes.is_idle()
            && !shared.disk_full
            && state.applied > state.replica.store().flushed()
            && state.replica.store().held_bytes(state.applied) >= least;
        if flushes { Gain::Memory } else { Gain::Nothing }
    }

    /// Refuses the queued requests after the WAL has had no space for too long.
    fn refuse_without_wal_space(&mut self, shared: &mut Shared) {
        let refusal = if shared.disk_full {
            disk_full()
        } else {
            wal_full()
        };
        for waiter in self.leader.proposals.take_queued_waiters() {
            self.count_wal_stall(shared);
            match waiter {
                Waiter::Attach(waiting) => self.attach_without_wal_space(shared, waiting),
                waiter => shared.refuse_waiter(waiter, refusal.clone()),
            }
        }
    }

    /// Refuses all waiters because the disk is full. A command in flight keeps its place and takes
    /// effect when space is freed, so a retry with the same id is then answered as a duplicate.
    pub(crate) fn refuse_waiting(&mut self, shared: &mut Shared) {
        for waiter in self.leader.proposals.take_waiters() {
            if let Waiter::Attach(waiting) = &waiter {
                self.leader.sessions.cancel_attach(waiting.attach.session);
            }
            shared.refuse_waiter(waiter, disk_full());
        }
    }
}
