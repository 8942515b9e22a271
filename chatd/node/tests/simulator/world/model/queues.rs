//! The read paths of push notifications and webhooks. Each app has an endpoint that fails every
//! attempt, so all of its events stay as dead letters and are checked again after every step.

use chat_proto::frame::push_subscribe::To;
use chatd_core::access::queued::Item;
use chatd_core::features::erasure::procedure::Cluster as _;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::queues::Batch;
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::queues::{Endpoint, Outcome, Settle, WebhookChange};
use chatd_core::schema::rows::queue::{MAX_BATCH, PUSH_QUEUE, PushTarget};
use chatd_core::schema::settings::subscription::EventKind;

use super::{reference::Place, *};
use crate::world::driven::all;

/// The queue of the first app's endpoint. The other app has the next.
const FIRST_QUEUE: u64 = 100;
const LIMIT: u32 = MAX_BATCH as u32;

fn token_of(target: &PushTarget) -> Marker {
    let Some(To::Native(native)) = &target.subscription.to else {
        panic!("{target:?}");
    };
    Marker::all_in(native.token.as_bytes()).next().unwrap()
}

fn facts_of(item: &Item) -> Facts {
    let fields = format!("{:?} {:?}", item.event, item.targets);
    facts::in_bytes(fields.as_bytes())
        .chain(facts::in_bytes(item.body()))
        .collect()
}

impl Play<'_> {
    pub(super) async fn register_endpoints(&self) {
        for (id, (app, _)) in (FIRST_QUEUE..).zip(APPS) {
            let endpoint = Endpoint {
                id,
                app: app.into(),
                events: 2 * EventKind::PushNeeded.bit() - 1,
                ..Endpoint::default()
            };
            let change = WebhookChange {
                endpoint,
                ..WebhookChange::default()
            };
            self.cluster
                .service(SYSTEM, Call::Webhook(change))
                .await
                .unwrap();
        }
        self.cluster
            .await_settings(|it| it.webhooks.len() == APPS.len(), |_| {})
            .await;
    }

    /// Gives the tokens from before the upgrade their owners, as the daemon does in the background.
    pub(super) async fn claim_tokens(&self) {
        let of_shard = async |shard| {
            let next = || {
                self.cluster
                    .service(shard, Call::Read(Query::UnclaimedTokens))
            };
            while let Ok(Reply::UnclaimedTokens(Some(page))) = next().await {
                self.cluster
                    .service(shard, Call::ClaimTokens(page))
                    .await
                    .unwrap();
            }
        };
        all(self.cluster.shards().into_iter().map(of_shard)).await;
    }

    async fn batch(&self, shard: ShardId, query: Query) -> Batch {
        match self.cluster.service(shard, Call::Read(query)).await {
            Ok(Reply::Batch(batch)) => batch,
            other => panic!("{other:?}"),
        }
    }

    async fn dead_letters(&self, shard: ShardId, queue: u64) -> Vec<Item> {
        let mut items = Vec::<Item>::new();
        loop {
            let (after, limit) = (items.last().map_or(0, |it| it.number), LIMIT);
            let batch = self
                .batch(
                    shard,
                    Query::DeadLetters {
                        queue,
                        after,
                        limit,
                    },
                )
                .await;
            items.extend(batch.items);
            if !batch.more {
                return items;
            }
        }
    }

    /// Attempts the events that are due, and returns them.
    async fn attempt(
        &self,
        shard: ShardId,
        queue: u64,
        outcome: impl Fn(&Item) -> Outcome,
    ) -> Vec<Item> {
        let (mut attempted, limit) = (Vec::new(), LIMIT);
        loop {
            let Batch { items, more, .. } = self.batch(shard, Query::Due { queue, limit }).await;
            if !items.is_empty() {
                let outcomes = items.iter().map(&outcome).collect();
                let settle = Settle {
                    queue,
                    outcomes,
                    retry_ms: 0,
                };
                self.cluster
                    .service(shard, Call::Settle(settle))
                    .await
                    .unwrap();
            }
            attempted.extend(items);
            if !more {
                return attempted;
            }
        }
    }

    pub(super) async fn queues(&self) {
        // A doubling between an attempt and its outcome would repeat the event. It divides waiting events instead.
        if self.cluster.world().is_doubling() {
            return;
        }
        all(self
            .cluster
            .shards()
            .into_iter()
            .map(|it| self.notifications(it)))
        .await;
        all((FIRST_QUEUE..)
            .zip(APPS)
            .map(|(queue, (app, _))| self.webhooks(queue, app)))
        .await;
    }

    /// Hands the notifications that are due to the webhooks, as the daemon does for native tokens.
    async fn notifications(&self, shard: ShardId) {
        let outcome = |item: &Item| Outcome {
            preview: item.event.preview.clone(),
            ..item.outcome(None)
        };
        for item in self.attempt(shard, PUSH_QUEUE, outcome).await {
            for target in &item.targets {
                let (who, message) = (self.recipient(&item), item.event.msg_id);
                let mut seen = facts_of(&item);
                seen.insert(Fact::Notification(message));
                self.check(
                    "a push notification",
                    Reader::User(who),
                    &seen,
                    &Facts::new(),
                );
                let is_new = self
                    .pushes
                    .borrow_mut()
                    .insert((who, token_of(target), message));
                assert!(is_new, "model: u{who} is notified twice of {message}");
            }
        }
    }

    /// Sends all queued notifications without judging them.
    pub(super) async fn drop_notifications(&self) {
        let (queue, limit) = (PUSH_QUEUE, LIMIT);
        let of_shard = async |shard| {
            let is_empty = async || {
                self.attempt(shard, queue, |it| it.outcome(None)).await;
                let left = self.batch(shard, Query::Due { queue, limit }).await;
                let is_empty = left.items.is_empty() && left.wait_ms.is_none();
                is_empty.ok_or_else(|| "move: a notification is never due".to_owned())
            };
            self.cluster.until(1_000, is_empty).await;
        };
        all(self.cluster.shards().into_iter().map(of_shard)).await;
    }

    fn recipient(&self, item: &Item) -> Who {
        self.model.account_of(item.event.recipient).unwrap()
    }

    async fn webhooks(&self, queue: u64, app: &'static str) {
        let of_shard = async |shard| {
            let mut items = self
                .attempt(shard, queue, |it| it.outcome(Some("down".into())))
                .await;
            items.extend(self.dead_letters(shard, queue).await);
            items
        };
        let (model, mut seen, mut notified) = (&self.model, Facts::new(), BTreeSet::new());
        for item in all(self.cluster.shards().into_iter().map(of_shard))
            .await
            .iter()
            .flatten()
        {
            let message = model.message_of(item.event.msg_id);
            assert!(
                item.event.kind() != EventKind::MessageCreated
                    || message.is_none_or(|it| it.imported.is_none()),
                "model: an import causes a webhook"
            );
            let Some(target) = &item.event.target else {
                seen.extend(facts_of(item));
                continue;
            };
            // The backend passes this event on to a phone.
            let who = self.recipient(item);
            assert_eq!(
                model.accounts[who].app, app,
                "model: a webhook is for another app"
            );
            self.check(
                "a queued push.needed",
                Reader::User(who),
                &facts_of(item),
                &Facts::new(),
            );
            notified.insert((who, token_of(target), item.event.msg_id));
        }
        let is_owed = |it: &&reference::Message| {
            let is_to_erased = matches!(it.place, Place::Direct(to) if !model.is_active(to));
            model.accounts[it.author].app == app
                && !it.may_be_missing
                && !it.may_lack_webhook
                && !is_to_erased
        };
        let announced = |message: &reference::Message| {
            let text = message.latest.as_ref()?.text;
            let is_live = message.imported.is_none_or(|it| it.text != text);
            (is_live && !model.announced_elsewhere.contains(&text)).then_some(Fact::Marker(text))
        };
        let owed = model.messages.iter().filter(is_owed);
        let owed = owed.filter_map(announced).collect();
        self.check("a webhook", Reader::Backend(app), &seen, &owed);
        let pushes = self.pushes.borrow();
        let mut due = self.owed_pushes.intersection(&pushes);
        let lost = due.find(|it| model.accounts[it.0].app == app && !notified.contains(it));
        assert_eq!(lost, None, "model: a notification has no push.needed");
    }

    /// The newest message is owed to the phones of its recipients.
    pub(super) fn expect_pushes(&mut self) {
        let message = self.model.messages.last().unwrap();
        for who in &message.recipients {
            let token = self.model.accounts[*who].token;
            self.owed_pushes
                .extend(token.map(|it| (*who, it, message.id)));
        }
    }

    /// A notification is owed only if nothing spoke against it at any time before it was due.
    pub(super) fn forget_cancelled_pushes(&mut self) {
        let (model, pushes) = (&self.model, self.pushes.borrow());
        self.owed_pushes.retain(|push| {
            let (who, token, id) = *push;
            let facts = [Fact::Marker(token), Fact::Notification(id)];
            let root = model.message_of(id).and_then(|it| it.root);
            let mark = root.and_then(|it| model.messages[it].thread_marks.get(&who));
            !pushes.contains(push)
                && mark.is_none_or(|it| *it < id)
                && facts.iter().all(|it| model.allows(Reader::User(who), it))
                && !model.owed(who, |it| it.id == id).is_empty()
        });
    }

    pub(super) async fn await_pushes(&mut self) {
        let cluster = self.cluster;
        let have_arrived = async || {
            self.forget_cancelled_pushes();
            let Some((who, _, message)) = self.owed_pushes.first().copied() else {
                return Ok(());
            };
            self.queues().await;
            Err(format!("model: u{who} is never notified of {message}"))
        };
        cluster.until(1_000, have_arrived).await;
    }
}
