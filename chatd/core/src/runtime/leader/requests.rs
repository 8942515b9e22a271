//! Dispatches the requests of sessions and the messages of other shards at a shard's leader.

use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    frame::Body,
    ids::ShardId,
};

use super::Leading;
use crate::base::level::Feature;
use crate::features::moderation;
use crate::features::presence::watchers::Watcher;
use crate::features::presence::{signals, typing};
use crate::replication::store::ShardStore;
use crate::rpc::between_shards::ShardPayload;
use crate::rpc::request::Request;
use crate::rpc::session::{Origin, ToSession};
use crate::runtime::proposals::queue::Waiter;
use crate::runtime::shared::Shared;
use crate::schema::command::report::Report;

impl<S: ShardStore> Leading<'_, S> {
    pub(crate) fn request(&mut self, shared: &mut Shared, request: Request) {
        match request {
            // `Shard` handles these, because sessions also come and go while there is no leader.
            Request::Attach(_) | Request::Detach { .. } => {}
            Request::Spent {
                session,
                user,
                device,
                units,
                inboxes,
            } => self.spent(shared, session, user, device, units, inboxes),

            write @ (Request::Send { .. }
            | Request::GroupOp { .. }
            | Request::Operation { .. }
            | Request::Import { .. }) => self.admit_write(shared, write),

            Request::Report {
                origin,
                report,
                body,
            } => self.propose_report(shared, origin, *report, body),
            // BLOCK has no id. A late attempt of a session that has been replaced must not undo what
            // its successor has done since. A live session reattaches and repeats the request.
            Request::Block { origin, .. }
                if self.leader.delivery.feed(origin.session).is_none() =>
            {
                shared
                    .out
                    .tell(origin.session, ToSession::NotLed(self.state.id));
            }

            Request::Ack {
                session, inbox_seq, ..
            } => self.acknowledge(shared, session, inbox_seq),
            Request::Mark {
                session,
                conversation,
                seen,
                ..
            } => {
                self.seen(shared, session, conversation, seen);
                // A Split drops the collected marks, and a session repeats only those from shortly before a redirect.
                if self.is_paused(shared) {
                    shared.out.tell(session, ToSession::NotLed(self.state.id));
                }
            }
            Request::Credit {
                session, events, ..
            } => {
                let now_ms = shared.now.mono_ms;
                self.leader.delivery.credit(now_ms, session, events);
            }
            Request::Account { origin, account } => {
                let taken = self.change_account(shared, origin, *account);
                self.stop_unless(taken);
            }
            Request::ReadTail {
                origin,
                group,
                after_seq,
                limit,
                ..
            } => {
                let (features, mut cx) = self.features(shared);
                features
                    .channels
                    .read_tail(&mut cx, origin, group, after_seq, limit);
            }
            read
            @ (Request::Read { .. } | Request::ReadGroup { .. } | Request::ReadPart { .. }) => {
                self.begin_read(shared, read)
            }
            Request::Service { origin, user, call } => self.service(shared, origin, user, call),
            Request::PresenceSubscribe {
                origin,
                user,
                users,
            } => {
                self.subscribe(shared, origin, user, users);
            }
            Request::Voice { origin, user, call } => {
                let (features, mut cx) = self.features(shared);
                let served = features.voice.call(&mut cx, origin, user, *call);
                self.stop_unless(served);
            }
            Request::Audio { session, packet } => {
                let (features, mut cx) = self.features(shared);
                features.voice.audio(&mut cx, session, packet);
            }
            Request::Typing {
                session,
                conversation,
                on,
                ..
            } => {
                let typed = typing::typed(&mut self.features(shared).1, session, conversation, on);
                self.stop_unless(typed);
            }
            write => self.commit(shared, write, Waiter::Request),
        }
    }

    /// Proposes a report together with its message.
    fn propose_report(
        &mut self,
        shared: &mut Shared,
        origin: Origin,
        mut report: Report,
        supplied: Bytes,
    ) {
        let body = self
            .state
            .check_feature(Feature::Moderation)
            .and_then(|()| {
                moderation::read::evidence(self.state.replica.store(), &mut report, supplied)
                    .map_err(|unreadable| Refusal::new(Code::Damaged, unreadable.to_string()))
            });
        match body {
            Ok(body) => self.propose_for(shared, report, body, Waiter::Request(origin)),
            Err(refusal) => shared.out.refuse(origin, refusal),
        }
    }

    pub(crate) fn message(&mut self, shared: &mut Shared, from: ShardId, payload: ShardPayload) {
        if let ShardPayload::Settings(settings) = &payload
            && self.settings_wait_for_cut(settings)
        {
            return self.wait_for_cut(from, settings.backup_begun, payload);
        }
        let (features, mut cx) = self.features(shared);
        let watcher_of = |session| Watcher {
            session,
            shard: from,
        };
        match payload {
            ShardPayload::AfterCut(number, payload) => {
                self.after_cut(shared, from, number, *payload)
            }

            ShardPayload::Settings(settings) => self.receive_settings(shared, settings),
            ShardPayload::Placed(placement) => self.placement_reported(from, placement),
            ShardPayload::Rebuild(replica) => self.rebuild_wanted(replica),
            ShardPayload::SplitOrder(order) => {
                let taken = self.take_order(shared, order);
                self.stop_unless(taken);
            }
            ShardPayload::SplitReport(report) => {
                let coordinator = self.leader.split.coordinator();
                coordinator.shard_reported(shared.now.mono_ms, from, report);
            }
            ShardPayload::ReplicaReady { attempt, replica } => {
                let coordinator = self.leader.split.coordinator();
                coordinator.replica_reported(shared.now.mono_ms, from, attempt, replica);
            }
            ShardPayload::ReplicaCapacity(capacity) => {
                let coordinator = self.leader.split.coordinator();
                coordinator.capacity_reported(shared.now.mono_ms, from, capacity);
            }
            ShardPayload::SplitThrottle => self.throttle_for_split(shared),
            ShardPayload::Size(report) => self.size_reported(shared, from, report),
            ShardPayload::Share(report, bytes) => self.take_share(shared, &report, bytes),
            ShardPayload::FlushWanted => self.leader.flush.want(&self.state.flushes),
            ShardPayload::Outbox(items) => {
                let arrived = self.outbox_arrives(shared, from, items);
                self.stop_unless(arrived);
            }
            ShardPayload::OutboxApplied(applied) => self.outbox_applied(shared, from, applied),
            ShardPayload::ChannelHead(head) => {
                let arrived = features.channels.head_arrives(&mut cx, from, &head);
                self.stop_unless(arrived);
            }
            ShardPayload::ChannelHeadsWanted(known) => {
                let answered = features.channels.heads_wanted(&mut cx, from, &known);
                self.stop_unless(answered);
            }
            ShardPayload::HeadsChecksum(sum) => features.channels.compare(&mut cx, from, sum),
            ShardPayload::HeadsDiffer(sum) => features.channels.poll_again(&mut cx, from, sum),
            ShardPayload::WatchesChecksum(sum) => {
                if !features.presence.renew(cx.now, from, sum) {
                    cx.send_to_shard(from, ShardPayload::WatchesDiffer);
                }
            }
            ShardPayload::WatchesDiffer => features.presence.resend(cx.now, &[from].into()),
            ShardPayload::Marks(marks) => self.marks_arrive(shared, marks),
            ShardPayload::MarksApplied(marks) => self.marks_confirmed(shared, marks),
            ShardPayload::Watch { watcher, users } => {
                let recalled = features.presence.recall(cx.store, &users);
                let sent = features.presence.watch(cx.now, watcher_of(watcher), users);
                cx.send_all_to_shards(sent);
                self.stop_unless(recalled);
            }
            ShardPayload::WatchAlso { watcher, user } => {
                let recalled = features.presence.recall(cx.store, &[user]);
                let watcher = watcher_of(watcher);
                let sent = features.presence.watch_also(cx.now, watcher, user);
                cx.send_all_to_shards(sent);
                self.stop_unless(recalled);
            }
            ShardPayload::Presences { watcher, presences } => {
                for presence in presences {
                    if features.presence.heard(watcher, presence) {
                        cx.delivery.signal(watcher, Body::Presence(presence));
                    }
                }
            }
            ShardPayload::Signal(signal) => {
                let shown = signals::arrives(&mut cx, &signal);
                self.stop_unless(shown);
            }
            ShardPayload::SignalTo(signal, users) => {
                let shown = signals::arrives_for(&mut cx, &signal, &users);
                self.stop_unless(shown);
            }
            ShardPayload::Typing {
                sender,
                conversation,
                to,
                on,
            } => {
                let typed = typing::arrives(&mut cx, from, sender, conversation, to, on);
                self.stop_unless(typed);
            }
        }
    }
}
