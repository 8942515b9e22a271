//! Handles the calls of the server API and the webhook dispatcher at a shard's leader.

use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    ids::UserId,
};

use super::Leading;
use crate::features::presence::signals;
use crate::replication::store::ShardStore;
use crate::rpc::request::Request;
use crate::rpc::service::{Call, Reply};
use crate::rpc::session::Origin;
use crate::runtime::dispatch::lookup::Lookup;
use crate::runtime::proposals::queue::Waiter;
use crate::runtime::reads::cold_reads::Purpose;
use crate::runtime::shared::Shared;
use crate::schema::command::Command;
use crate::schema::view::answer_of;

impl<S: ShardStore> Leading<'_, S> {
    pub(crate) fn service(
        &mut self,
        shared: &mut Shared,
        origin: Origin,
        user: UserId,
        call: Box<Call>,
    ) {
        if let Err(refusal) = self.state.check_ready() {
            return shared.out.refuse(origin, refusal);
        }
        if !self.state.level().has(call.feature()) {
            // Callers know that the cluster is finalized, so this shard is about to learn it.
            let early = "this shard has not applied the finalization yet: try again";
            return shared
                .out
                .refuse(origin, Refusal::new(Code::Unavailable, early));
        }
        if let Call::BeginBackupJob(job) = &*call
            && let Some(refusal) = self.backup_refusal(shared, job)
        {
            return shared.out.refuse(origin, refusal);
        }
        let command: Command = match *call {
            Call::ApiKey(change) => change.into(),
            Call::BeginBackupJob(job) => (*job).into(),
            Call::BackupProgress(report) => report.into(),
            Call::EndBackupJob(end) => end.into(),
            Call::BackupUpdate(update) => update.into(),
            Call::Webhook(change) => change.into(),
            Call::Media(change) => change.into(),
            Call::SweepFiles(sweep) => sweep.into(),
            Call::Ranking(change) => change.into(),
            Call::Sample(policies) => {
                let lookup = self.leader.features.plan_samples(policies);
                return self.look_up(shared, lookup, Purpose::Answer(origin));
            }
            Call::Settle(settle) => settle.into(),
            Call::Replay(replay) => replay.into(),
            Call::Erase(erase) => erase.into(),
            Call::Purge(purge) => purge.into(),
            Call::Push(change) => change.into(),
            Call::ClaimTokens(page) => page.into(),
            Call::Policy(change) => change.into(),
            Call::Resolve(resolve) => resolve.into(),
            Call::Backfill(page) => page.into(),
            Call::ImportMark(mark) => mark.into(),
            Call::Move(step, body) => {
                return self.propose_for(shared, *step, body, Waiter::Request(origin));
            }
            Call::MovePage(read) => {
                let lookup = Lookup::Cut(self.state.id, read);
                return self.look_up(shared, lookup, Purpose::Answer(origin));
            }
            Call::MoveNames { app, ids } => {
                return self.look_up(shared, Lookup::Names(app, ids.all), Purpose::Answer(origin));
            }
            Call::Signal { app, signal } => {
                let sent = signals::send(&mut self.features(shared).1, &app, &signal);
                return match answer_of(sent) {
                    Ok(Ok(users)) => shared.out.reply(origin, Reply::Count(users.into())),
                    Ok(Err(refusal)) => shared.out.refuse(origin, refusal),
                    Err(unreadable) => self.stop_unless(Err(unreadable)),
                };
            }
            Call::Read(_) => {
                return self.begin_read(shared, Request::Service { origin, user, call });
            }
            Call::Peek(query) => return self.query(shared, origin, query),
            Call::WatchIdle => {
                let (features, cx) = self.features(shared);
                return features.queues.watch_idle(cx.out, origin);
            }
            Call::Watch { queue, version } => {
                let (features, mut cx) = self.features(shared);
                return features.queues.watch(&mut cx, origin, queue, version);
            }
        };
        self.propose_for(shared, command, Bytes::new(), Waiter::Request(origin));
    }
}
