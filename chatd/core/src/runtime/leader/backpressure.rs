//! Admits writes as fast as other shards apply their copies, so that outboxes stay short for everybody.
//!
//! A write is charged the rows that it will cause elsewhere, until their shards have applied them. Each app has two
//! pools of such rows at each shard: one for its light conversations, and one at which the others take turns. A write
//! that finds no room waits here, before it is acknowledged. Decision 74 has the reasons.

use chat_proto::ids::{ConversationId, UserId};

use super::Leading;
use crate::replication::store::ShardStore;
use crate::rpc::request::Request;
use crate::runtime::backpressure::Backpressure;
use crate::runtime::backpressure::app::{App, Decision, Limits, Write};
use crate::runtime::backpressure::charge::Charge;
use crate::runtime::interface::throttled::Throttled;
use crate::runtime::proposals::queue::Waiter;
use crate::runtime::refusals;
use crate::runtime::shared::Shared;
use crate::runtime::work::{Audience, MEMBER_ROWS, ROW_BYTES};
use crate::schema::rows::action::Verb;

/// The interval at which waits and charges expire.
const CHECK_MS: u64 = 50;
/// A delivery is late if it takes this much longer than two commits.
const TIMELY_MS: u64 = 20;
/// A conversation whose writes wait for this long is reported.
const REPORTED_WAIT_MS: u64 = 500;

/// The app and the conversation that are charged for a write.
struct Payer<'a> {
    app: &'a str,
    /// The group, or else the user who writes. The writes of one conversation stay in order.
    conversation: u64,
    /// The number of users whom the write adds to its group or removes from it.
    named: usize,
    is_urgent: bool,
}

impl<'a> Payer<'a> {
    fn of(request: &'a Request) -> Self {
        let or_user = |to, user| ConversationId(to).group().map_or(user, |it| it.0);
        let (app, conversation, named, is_urgent) = match request {
            Request::Send { send, .. } => (&send.app, or_user(send.to, send.sender), 0, false),
            Request::Operation { op, .. } if op.is_own() => (&op.app, op.action.actor, 0, false),
            Request::Operation { op, .. } => {
                let conversation = or_user(op.conversation, op.action.actor);
                let verb = op.action.verb();
                let moderates = verb == Verb::Delete || verb == Verb::Unreact && op.by_server;
                (&op.app, conversation, 0, moderates)
            }
            Request::GroupOp { op, .. } => {
                (&op.app, op.group, op.members.len(), !op.adds_members())
            }
            // The direct messages of an import stay in order, whoever has written them.
            Request::Import { message, .. } => (&message.app, or_user(message.to, 0), 0, false),
            _ => unreachable!("no other request writes to an outbox for each member"),
        };
        Self {
            app,
            conversation,
            named,
            is_urgent,
        }
    }
}

/// The rows that a write causes at other shards. Each of them stores the body once.
fn remote_rows(store: &impl ShardStore, request: &Request) -> usize {
    let payer = Payer::of(request);
    let (inboxes, copies) = match ConversationId(payer.conversation).group() {
        Some(group) => {
            let audience = Audience::of(store, group);
            (audience.inboxes, audience.shards.min(audience.inboxes))
        }
        None => (1, 1),
    };
    let body_rows = request.describe().content_bytes / ROW_BYTES;
    (inboxes + 2 * payer.named).max(1) * MEMBER_ROWS + copies.max(1) * body_rows
}

impl<S: ShardStore> Leading<'_, S> {
    /// Proposes a message, an operation or a change of a group, or holds it until earlier ones are delivered.
    pub(super) fn admit_write(&mut self, shared: &mut Shared, request: Request) {
        if self.refuses_writes(shared) {
            self.release_writes(shared);
            return self.write(shared, request, None);
        }
        let limits = self.pool_limits(shared);
        let description = request.describe();
        let payer = Payer::of(&request);
        let conversation = payer.conversation;
        let is_urgent = payer.is_urgent;
        let Backpressure { apps, holding, .. } = &mut self.leader.backpressure;
        if !apps.contains_key(payer.app) {
            apps.insert(payer.app.to_owned(), App::default());
        }
        let app = apps.get_mut(payer.app).expect("it was inserted");
        let was_holding = app.is_holding();
        // A backend's concurrent changes have no order, and a ban must not wait for one of its additions.
        let is_ordered = !matches!(&request, Request::GroupOp { op, .. } if op.by_server);
        let write = Write {
            actor: is_ordered.then_some(description.payer),
            is_urgent,
            changes_group: matches!(request, Request::GroupOp { .. }),
            rows: remote_rows(self.state.replica.store(), &request),
            content_bytes: description.content_bytes + description.list_bytes,
            since_ms: shared.now.mono_ms,
            request,
        };
        match app.admit(
            conversation,
            write,
            &limits,
            shared.settings.may_hold_writes(),
        ) {
            Decision::Admitted(request, charge) => self.write(shared, request, Some(charge)),
            Decision::Refused(request) => refuse(shared, &request),
            Decision::Held => {
                shared.counters.writes_delayed += 1;
                if !was_holding {
                    let busy = apps.iter().filter(|(_, it)| it.is_holding());
                    *holding = busy.map(|(name, _)| name.clone()).collect();
                }
            }
        }
    }

    /// Proposes the held writes that have room now, and refuses those that have waited for too long.
    pub(super) fn release_writes(&mut self, shared: &mut Shared) {
        if self.refuses_writes(shared) {
            for request in self.leader.backpressure.take_all() {
                self.write(shared, request, None);
            }
            return;
        }
        if shared.now.mono_ms >= self.leader.backpressure.check_ms {
            self.expire_writes(shared);
        }
        let limits = self.pool_limits(shared);
        let state = &mut *self.state;
        let mut rows = |request: &Request, is_group_changing: bool| {
            let rows = remote_rows(state.replica.store(), request);
            // A dry run on the applied rows proves nothing while a join or an unmute is ahead of the write.
            let is_void = rows > limits.light
                && !is_group_changing
                && super::dry_run::delivers_nothing(state, shared, request);
            (!is_void).then_some(rows)
        };
        let Backpressure { apps, holding, .. } = &mut self.leader.backpressure;
        let now_ms = shared.now.mono_ms;
        let mut released = Vec::new();
        holding.retain(|name| {
            let app = apps
                .get_mut(name)
                .expect("an app that holds writes is kept");
            released.extend(std::iter::from_fn(|| {
                app.release(now_ms, &limits, &mut rows)
            }));
            app.is_holding()
        });
        let pauses = holding.iter().map(|it| apps[it].paused_until_ms);
        self.leader.backpressure.resume_ms = pauses.filter(|it| *it > now_ms).min();
        for (request, charge) in released {
            self.write(shared, request, Some(charge));
        }
    }

    fn expire_writes(&mut self, shared: &mut Shared) {
        let now_ms = shared.now.mono_ms;
        let grace_ms = shared.settings.grace_ms;
        self.leader.outbox.expire_charges(now_ms);
        let Backpressure {
            apps,
            holding,
            check_ms,
            ..
        } = &mut self.leader.backpressure;
        *check_ms = now_ms + CHECK_MS;
        let heaviest = holding
            .iter()
            .filter_map(|name| Some((apps[name].heaviest(now_ms, REPORTED_WAIT_MS)?, name)));
        if let Some(((_, conversation, is_import), app)) = heaviest.max() {
            let conversation = ConversationId(conversation);
            let throttled = Throttled {
                app: app.clone(),
                group: conversation.group(),
                sender: conversation.user().filter(|it| *it != UserId(0)),
                is_import,
            };
            shared.settings.throttled.record(now_ms, throttled);
        }
        let mut expired = Vec::new();
        apps.retain(|_, app| {
            app.expire(now_ms, grace_ms, &mut expired);
            !app.is_idle()
        });
        holding.retain(|name| apps.get(name).is_some_and(App::is_holding));
        for request in expired {
            refuse(shared, &request);
        }
    }

    /// Whether every write is refused or redirected for another reason, which its client should learn at once.
    fn refuses_writes(&self, shared: &Shared) -> bool {
        !self.state.is_ready() || shared.disk_full || self.is_paused(shared)
    }

    fn pool_limits(&self, shared: &Shared) -> Limits {
        let window = self.leader.proposals.window_rows(&shared.settings);
        Limits {
            light: window / 16,
            light_pool: window,
            heavy_pool: window.div_ceil(self.leader.backpressure.holding.len().max(1)),
            overdue: 2 * window,
            lag_ms: TIMELY_MS + 2 * self.leader.proposals.commit_ms() + shared.settings.grace_ms,
            grace_ms: shared.settings.grace_ms,
        }
    }

    fn write(&mut self, shared: &mut Shared, request: Request, charge: Option<Charge>) {
        let waiter =
            |origin| charge.map_or(Waiter::Request(origin), |it| Waiter::Charged(origin, it));
        self.commit_admitted(shared, request, waiter);
    }
}

fn refuse(shared: &mut Shared, request: &Request) {
    shared.counters.writes_refused += 1;
    let refusal = refusals::undelivered(shared.counters.writes_refused);
    shared.refuse_request(request, refusal);
}
