//! Routes the effects of applied commands: answers, events, outbox entries and marks. Only the leader
//! does this.

use chat_proto::{
    body,
    error::{Code, Refusal},
    event::Kind,
    frame::{Body, Done},
    ids::{GroupId, SessionId, ShardId, UserId},
};

use super::{Leader, Leading};
use crate::access::relations;
use crate::replication::store::{ShardStore, Unreadable};
use crate::rpc::between_shards::OutboxApplied;
use crate::rpc::session::{Origin, ToSession};
use crate::runtime::dispatch::soft_state::Features;
use crate::runtime::proposals::queue::Waiter;
use crate::runtime::shared::Shared;
use crate::schema::command::{Batch, Command, Item};
use crate::shard::effects::{AccountNotice, Answer, Effects, Notice, Reach};

impl<S: ShardStore> Leading<'_, S> {
    /// Routes the effects of one applied entry. `waiters` has one element for each command.
    pub(crate) fn take_effects(
        &mut self,
        shared: &mut Shared,
        batch: &Batch,
        effects: Vec<Effects>,
        waiters: Vec<Waiter>,
    ) -> Result<(), Unreadable> {
        // The clock can go back.
        self.leader.earliest_seen_ms = self.leader.earliest_seen_ms.min(batch.ts_ms);
        let mut waiters = waiters.into_iter();
        let mut effects = effects.into_iter();
        for item in &batch.items {
            let waiter = waiters.next().unwrap_or(Waiter::Nobody);
            if let Some(item) = item
                && let Some(effects) = effects.next()
            {
                self.take_effect(shared, item, effects, waiter)?;
            }
        }
        Ok(())
    }

    fn take_effect(
        &mut self,
        shared: &mut Shared,
        item: &Item,
        effects: Effects,
        waiter: Waiter,
    ) -> Result<(), Unreadable> {
        let (waiter, charge) = match waiter {
            Waiter::Charged(origin, charge) => (Waiter::Request(origin), Some(charge)),
            waiter => (waiter, None),
        };
        if matches!(&item.command, Command::Deliver(it) if it.sent_copy_of().is_some()) {
            self.leader.reads.sent_copy_applied();
        }
        for notice in effects.notices {
            self.notice(shared, item, notice, waiter.session());
        }
        let is_refused = matches!(effects.answer, Some(Answer::Refused(_)));
        if is_refused
            && let Command::Deliver(deliver) = &item.command
            && let Ok(source) = u16::try_from(deliver.source)
        {
            self.leader.outbox.delivery_refused(ShardId(source));
        }
        // The command has removed the device, even if nobody waits for its answer any more.
        if let Command::Attach(attach) = &item.command
            && let Some(Answer::Attached { dropped, .. }) = effects.answer
            && let Some(device) = dropped
        {
            self.evict(shared, UserId(attach.user), device);
        }
        if let Some(answer) = effects.answer {
            self.answer(shared, waiter, answer, effects.reach);
        }
        if !effects.events.is_empty() {
            let Ok(body) = body::open(&item.body) else {
                self.state
                    .stop("a message body in the log is corrupt".into());
                return Ok(());
            };
            // An outbox may have held a message while its sender was erased. Only pages are masked.
            let needs_masks = matches!(item.command, Command::Deliver(_))
                && relations::is_closed(
                    self.state.replica.store(),
                    effects.events[0].header.sender.key(),
                )?;
            // An operation or a group's change can arrive in several parts, and after newer ids.
            let header = &effects.events[0].header;
            let id = header.msg_id;
            if id.shard() != self.state.id
                && header.kind != Kind::GroupChange
                && !header.is_operation()
                && !id.is_imported()
                && id.unix_ms() <= shared.now.unix_ms
            {
                let ids = (self.leader.delivered_ids)
                    .entry(id.shard())
                    .or_insert(id..=id);
                *ids = id.min(*ids.start())..=id.max(*ids.end());
            }
            for event in &effects.events {
                let user = event.user;
                let seq = event.inbox_seq;
                let now_ms = shared.now.mono_ms;
                let busy = shared.out.too_busy_for(body.content.len());
                let delivery = &mut self.leader.delivery;
                let body = (!needs_masks).then_some(&body);
                delivery.event(now_ms, busy, user, seq, &event.header, body);
                let (features, mut cx) = self.features(shared);
                features.appended(&mut cx, user, &event.header)?;
            }
        }
        let parts = effects.outbox.len();
        for entry in effects.outbox {
            let charge = charge.as_ref().map(|it| it.part(parts));
            self.leader
                .outbox
                .add_entry(shared.now.mono_ms, entry, &item.body, charge);
        }
        for receipt in effects.receipts {
            self.leader
                .delivery
                .receipt(receipt.inbox, &receipt.receipt);
        }
        if !effects.pending.is_empty() {
            let repeat_ms = shared.now.mono_ms + shared.settings.outbox_resend_ms;
            self.leader.outbox.add_marks(repeat_ms, effects.pending);
        }
        if !effects.member_marks.is_empty() {
            for mark in &effects.member_marks {
                self.leader.sessions.receipt_subscribers.changed(mark);
            }
            self.leader.notify_receipt_subscribers(shared);
        }
        match &item.command {
            Command::Handshake(_) | Command::Incarnation(_) => self.load_outboxes(shared)?,
            Command::Cut(_) => self.load_cut()?,
            // The stored outboxes have entries that this leader has forgotten.
            Command::SplitOrder(_) if is_refused => self.load_outboxes(shared)?,
            Command::TopologyChange(_) => self.leader.topology_proposed = false,
            Command::GroupOp(op) => self.group_changed(shared, GroupId(op.group))?,
            _ => {}
        }
        Ok(())
    }

    fn answer(&mut self, shared: &mut Shared, waiter: Waiter, answer: Answer, reach: Reach) {
        match (waiter, answer) {
            (Waiter::Attach(waiting), answer @ Answer::Attached { .. }) => {
                self.attached(shared, &waiting, &answer, true);
            }
            (Waiter::Request(Origin { session, req }), Answer::Sent(sent)) => {
                shared.counters.acknowledged += 1;
                shared.out.tell(
                    session,
                    ToSession::Sent {
                        req,
                        sent,
                        members: reach.members,
                        inboxes: reach.inboxes,
                    },
                );
            }
            (Waiter::Request(Origin { session, req }), Answer::Group(state)) => {
                let body = Body::GroupState(state);
                shared.out.tell(session, ToSession::Answer { req, body });
            }
            (Waiter::Request(Origin { session, req }), Answer::Done) => {
                let body = Body::Done(Done {});
                shared.out.tell(session, ToSession::Answer { req, body });
            }
            (Waiter::Request(Origin { session, req }), Answer::Account(body)) => {
                shared
                    .out
                    .tell(session, ToSession::Answer { req, body: *body });
            }
            (Waiter::Request(origin), Answer::Service(reply)) => shared.out.reply(origin, reply),
            (Waiter::Nobody, _) => {}
            (waiter, Answer::Refused(refusal)) => {
                if let Waiter::Attach(waiting) = &waiter {
                    self.leader.sessions.cancel_attach(waiting.attach.session);
                }
                shared.refuse_waiter(waiter, refusal);
            }
            (waiter, _) => {
                let other = "a command produced the wrong kind of answer";
                shared.refuse_waiter(waiter, Refusal::new(Code::Internal, other));
            }
        }
    }

    fn notice(
        &mut self,
        shared: &mut Shared,
        item: &Item,
        notice: Notice,
        requester: Option<SessionId>,
    ) {
        let (features, mut cx) = self.features(shared);
        match notice {
            // Applying has already stored the settings. Shard 0 now sends them to the other shards.
            Notice::Settings(_) => self.leader.settings_due_ms = 0,
            Notice::Moves => {
                let loaded = self.load_cut();
                self.stop_unless(loaded);
            }
            // Every replica of shard 0 reads the topology from its rows.
            Notice::Topology => self.leader.split.topology = None,
            Notice::Account(user, notice) => {
                let is_erased = notice == AccountNotice::Erased;
                for (session, refusal) in Features::announce_account_change(&mut cx, user, notice) {
                    self.close(shared, session, refusal);
                }
                if is_erased {
                    let (features, mut cx) = self.features(shared);
                    features.erased(&mut cx, user);
                }
            }
            Notice::TokensRevoked(user) => {
                let ended = self.end_revoked_sessions(shared, user, requester);
                self.stop_unless(ended);
            }
            Notice::GroupLimit(user) => Features::announce_group_limit(&mut cx, user),
            Notice::LevelRises(level) => Features::announce_level(&mut cx, level),
            Notice::PrivacyBegins => {
                let told = Features::announce_privacy(&mut cx);
                self.stop_unless(told);
            }
            Notice::Channel(group, notice) => features.channels.changed(&mut cx, group, notice),
            Notice::Queued {
                queue,
                version,
                starts,
            } => features.queues.queued(cx.out, queue, version, starts),
            Notice::Duplicate { .. } => shared.counters.duplicates += 1,
            Notice::Applied {
                source,
                incarnation,
                number,
                previous,
            } => {
                let proposed = match &item.command {
                    Command::Deliver(deliver) => deliver.number,
                    _ => number,
                };
                let applied = OutboxApplied {
                    incarnation,
                    number,
                    previous,
                };
                self.leader
                    .outbox
                    .delivery_applied(source, applied, proposed);
            }
            Notice::MarksApplied(marks) => self.marks_applied(shared, marks),
            Notice::Block { owner, other } => {
                let changed = features.block_changed(&mut cx, owner, other);
                self.stop_unless(changed);
            }
            Notice::NameCollision { .. } => shared.counters.name_collisions += 1,
            Notice::OutboxGap { from, to, .. } => shared.counters.outbox_lost += to - from + 1,
            Notice::Undeliverable { .. } => shared.counters.undeliverable += 1,
        }
    }

    /// Ends the receipt subscriptions and the push-to-talk of users who are no longer members of the group.
    fn group_changed(&mut self, shared: &mut Shared, of: GroupId) -> Result<(), Unreadable> {
        let store = self.state.replica.store();
        let receipt_subscribers = &mut self.leader.sessions.receipt_subscribers;
        let mut gone = Vec::new();
        for (session, user) in receipt_subscribers.of(of) {
            if !relations::is_member(store, of, user)? {
                gone.push(session);
            }
        }
        for session in gone {
            receipt_subscribers.unfollow(of, session);
            shared
                .out
                .tell(session, ToSession::ReceiptsUnsubscribed(of));
        }
        let (features, mut cx) = self.features(shared);
        features.voice.group_changed(&mut cx, of)
    }
}

impl Leader {
    /// Sends RECEIPTs to the subscribers of groups, as far as the pace allows.
    pub(super) fn notify_receipt_subscribers(&mut self, shared: &mut Shared) {
        let now_ms = shared.now.mono_ms;
        for (session, receipt) in self
            .sessions
            .receipt_subscribers
            .tell(now_ms, &mut shared.receipts)
        {
            shared
                .out
                .tell(session, ToSession::Signal(Body::Receipt(receipt)));
        }
    }
}
