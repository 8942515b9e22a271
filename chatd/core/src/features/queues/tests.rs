//! Tests of retries, dead letters, overflow, purging and push decisions, on one shard in memory.

mod doubling;
mod leases;
mod owners;

use bytes::Bytes;
use chat_proto::{
    body,
    frame::{NativePush, PushSubscribe, push_subscribe::To},
    ids::ShardId,
};

use super::apply::MAX_QUEUE_BYTES;
use super::read;
use crate::access::queued::Item;
use crate::base::rules::Rules;
use crate::rpc::service::{Query, Reply};
use crate::runtime::dispatch::reads::query;
use crate::runtime::fixtures::world::{Person, World, person};
use crate::schema::command;
use crate::schema::command::accounts::{Account, AccountChange};
use crate::schema::command::backup::{BackupStep, BackupUpdate, Provenance};
use crate::schema::command::operations::Operation;
use crate::schema::command::permissions::PolicyChange;
use crate::schema::command::queues::{
    Endpoint, Outcome, Purge, PushChange, Replay, Settle, WebhookChange,
};
use crate::schema::rows::action::{Action, Verb};
use crate::schema::rows::policy::Subscriptions;
use crate::schema::rows::queue::{MAX_ENDPOINTS, PUSH_QUEUE, QueueState};
use crate::schema::rows::{family, keys};
use crate::schema::settings::subscription::EventKind;
use crate::shard::effects::{Answer, Notice};

const SHARD: ShardId = ShardId(1);
const QUEUE: u64 = 9;
const RETRY_MS: u64 = 5_000;

fn apply(world: &mut World, command: impl Into<command::Command>) -> Option<Answer> {
    world.apply(SHARD, command, &Bytes::new()).answer
}

fn change(id: u64, app: &str, delete: bool) -> WebhookChange {
    let endpoint = Endpoint {
        id,
        app: app.into(),
        events: EventKind::MessageCreated.bit() | EventKind::PushNeeded.bit(),
        ..Endpoint::default()
    };
    WebhookChange {
        endpoint,
        delete,
        keep_secret: false,
        keep_fails_closed: false,
    }
}

fn subscribed() -> World {
    let mut world = World::new(1);
    apply(&mut world, change(QUEUE, "default", false));
    world
}

fn send(world: &mut World, text: &str) {
    world.send(&person("alice"), &person("bob"), text);
}

fn due(world: &World, queue: u64) -> Vec<Item> {
    match query(
        &world.stores[&SHARD],
        Query::Due { queue, limit: 10 },
        world.ts_ms,
    ) {
        Ok(Reply::Batch(batch)) => batch.items,
        other => panic!("{other:?}"),
    }
}

fn state(world: &World, queue: u64) -> QueueState {
    read::state(&world.stores[&SHARD], queue).unwrap()
}

/// Settles all that is due. It does so twice, because a command may be repeated.
fn settle(world: &mut World, fails: bool) {
    let outcome = |item: &Item| item.outcome(fails.then(|| "HTTP 500".into()));
    let outcomes: Vec<_> = due(world, QUEUE).iter().map(outcome).collect();
    for outcomes in [outcomes.clone(), outcomes] {
        apply(
            world,
            Settle {
                queue: QUEUE,
                outcomes,
                retry_ms: RETRY_MS,
            },
        );
    }
}

#[test]
fn only_the_subscribed_app_fills_a_queue() {
    let mut world = subscribed();
    let other = |name: &str| Person {
        app: "other",
        name: name.into(),
    };
    world.send(&other("alice"), &other("bob"), "hidden");
    assert_eq!(state(&world, QUEUE), QueueState::default());
    send(&mut world, "hello");
    assert_eq!(due(&world, QUEUE).len(), 1);
    assert_eq!(state(&world, PUSH_QUEUE), QueueState::default());
}

#[test]
fn a_failing_event_backs_off_becomes_a_dead_letter_and_is_replayed() {
    let mut world = subscribed();
    send(&mut world, "hello");
    for backoff_ms in [1_000, 2_000, 4_000] {
        settle(&mut world, true);
        world.ts_ms += backoff_ms - 1;
        assert!(due(&world, QUEUE).is_empty());
        world.ts_ms += 1;
    }
    settle(&mut world, true);
    let dead = read::dead_letters(&world.stores[&SHARD], QUEUE, 0, 10).unwrap();
    assert_eq!(dead.items[0].failure.as_ref().unwrap().attempts, 4);
    assert_eq!(
        (state(&world, QUEUE).pending(), state(&world, QUEUE).dead),
        (0, 1)
    );

    let replay = Replay {
        queue: QUEUE,
        numbers: vec![1, 1, 2],
        discard: false,
    };
    assert_eq!(
        apply(&mut world, replay),
        Some(Answer::Service(Reply::Count(1)))
    );
    assert_eq!(due(&world, QUEUE)[0].body, dead.items[0].body);
    settle(&mut world, false);
    let end = state(&world, QUEUE);
    assert_eq!((end.pending(), end.dead, end.bytes), (0, 0, 0));
}

#[test]
fn a_full_queue_drops_its_oldest_events_and_a_deleted_one_is_purged() {
    let (mut world, text) = (subscribed(), "x".repeat(65_000));
    send(&mut world, &text);
    settle(&mut world, true);
    while state(&world, QUEUE).dropped < 3 {
        // Notes to oneself do not fill the outbox.
        world.send(&person("bob"), &person("bob"), &text);
    }
    let full = state(&world, QUEUE);
    assert!(
        full.bytes <= MAX_QUEUE_BYTES && full.retrying == 0,
        "{full:?}"
    );
    assert_eq!(due(&world, QUEUE)[0].number, 4);

    let purge = |world: &mut World| apply(world, Purge { queue: QUEUE });
    purge(&mut world);
    assert_eq!(state(&world, QUEUE), full);
    apply(&mut world, change(0, "default", true));
    while purge(&mut world) != Some(Answer::Service(Reply::Count(0))) {}
    assert_eq!(state(&world, QUEUE), QueueState::default());
    assert!(
        world
            .row(
                &keys::of_shard(family::QUEUED_EVENT, &[QUEUE, full.last]),
                person("bob").user().key()
            )
            .is_none()
    );
}

#[test]
fn the_most_endpoints_fit_into_the_settings_and_a_policy_takes_the_next() {
    let mut world = World::new(1);
    for at in 0..MAX_ENDPOINTS {
        apply(
            &mut world,
            change(u64::MAX - at as u64, &at.to_string(), false),
        );
    }
    let Some(Answer::Service(reply)) = apply(&mut world, change(QUEUE, "default", false)) else {
        panic!()
    };
    let Reply::Endpoints {
        revision,
        endpoints,
    } = reply
    else {
        panic!()
    };
    assert!(endpoints[0].is_in_policy());
    let subscription = endpoints[0].subscription();
    let copy = |world: &mut World, revision, all: &[_]| {
        let webhooks = Some(Subscriptions {
            revision,
            all: all.to_vec(),
        });
        apply(
            world,
            PolicyChange {
                app: subscription.app,
                webhooks,
                ..PolicyChange::default()
            },
        );
    };
    let purge = |world: &mut World| {
        apply(world, Purge { queue: QUEUE });
        due(world, QUEUE).len()
    };
    let restored = BackupStep::Restored(Provenance {
        generation: 7,
        ..Provenance::default()
    });
    apply(
        &mut world,
        BackupUpdate {
            step: Some(restored),
        },
    );
    for (url, is_of_source) in [("new", false), ("", true)] {
        let mut change = change(QUEUE, "default", false);
        change.endpoint.url = url.into();
        let Some(Answer::Service(Reply::Endpoints { endpoints, .. })) = apply(&mut world, change)
        else {
            panic!()
        };
        assert_eq!(endpoints[0].has_source_url, is_of_source);
    }
    copy(&mut world, revision, &[subscription]);
    // A copy that was made earlier can arrive later.
    copy(&mut world, revision - 1, &[]);
    let starts = [(); 2].map(|()| {
        let id = world.id();
        let mut send = world.send_command(&person("alice"), person("bob").user().0, id);
        send.to_name = Some("bob".into());
        let notices = world.commit_send(&send, "hello").notices;
        notices
            .iter()
            .any(|it| matches!(it, Notice::Queued { starts: true, .. }))
    });
    assert_eq!(starts, [true, false]);
    assert_eq!(purge(&mut world), 2);
    copy(&mut world, revision + 1, &[]);
    assert_eq!(purge(&mut world), 0);
    send(&mut world, "later");
    assert_eq!(purge(&mut world), 0);
}

#[test]
fn only_devices_that_have_not_acknowledged_within_five_seconds_are_notified() {
    let (mut world, bob) = (subscribed(), person("bob"));
    for device in [1, 2] {
        world.attach(&bob, device, None);
        let to = Some(To::Native(NativePush::default()));
        apply(
            &mut world,
            PushChange {
                user: bob.user().0,
                device,
                subscription: Some(PushSubscribe { to }),
            },
        );
    }
    send(&mut world, "hello");
    settle(&mut world, false);
    world.ack(&bob, 1, 1, &[]);
    world.ts_ms += read::PUSH_DELAY_MS - 1;
    assert!(due(&world, PUSH_QUEUE).is_empty());
    world.ts_ms += 1;
    let item = due(&world, PUSH_QUEUE).remove(0);
    assert_eq!(Vec::from_iter(item.targets.iter().map(|it| it.device)), [2]);
    assert_eq!(item.event.preview, "hello");

    let outcome = Outcome {
        native: vec![2],
        gone: vec![1, 2],
        ..item.outcome(None)
    };
    for outcome in [outcome.clone(), outcome] {
        apply(
            &mut world,
            Settle {
                queue: PUSH_QUEUE,
                outcomes: vec![outcome],
                retry_ms: 0,
            },
        );
    }
    let needed: Vec<_> = due(&world, QUEUE)
        .iter()
        .map(|it| it.event.kind())
        .collect();
    assert_eq!(needed, [EventKind::PushNeeded]);
    send(&mut world, "nobody is subscribed now");
    assert_eq!(state(&world, PUSH_QUEUE).last, 1);
}

#[test]
fn an_outcome_that_skips_an_event_does_not_move_the_cursor_past_it() {
    let mut world = subscribed();
    send(&mut world, "first");
    send(&mut world, "second");
    let skipping = Settle {
        queue: QUEUE,
        outcomes: vec![due(&world, QUEUE)[1].outcome(None)],
        retry_ms: RETRY_MS,
    };
    apply(&mut world, skipping);
    let numbers = due(&world, QUEUE).into_iter().map(|item| item.number);
    assert_eq!(Vec::from_iter(numbers), [1, 2]);
}

#[test]
fn a_long_push_queue_paces_a_large_group_but_no_mention_and_no_small_group() {
    use prost::Message as _;

    use super::apply::push::{LONG_QUEUE, PACED_INTERVAL_MS};

    const MEMBERS: u64 = 256;
    let mut settings = World::new(1).settings;
    settings.group_members = 1_024;
    let (mut world, ann) = (World::with(settings), person("ann"));
    let people = Vec::from_iter((0..MEMBERS).map(|it| person(&format!("m{it}"))));
    for member in &people {
        world.attach(member, 1, None);
        let to = Some(To::Native(NativePush {
            token: member.user().0.to_string(),
            ..NativePush::default()
        }));
        let (user, subscription) = (member.user().0, Some(PushSubscribe { to }));
        apply(
            &mut world,
            PushChange {
                user,
                device: 1,
                subscription,
            },
        );
    }
    let [large, small] =
        [&people[..], &people[..3]].map(|it| world.create(&ann, &Vec::from_iter(it)));
    let notified = |world: &mut World, group: chat_proto::ids::GroupId, mentions: &[u64]| {
        let (before, id) = (state(world, PUSH_QUEUE).last, world.id());
        let message = chat_proto::frame::Message {
            mentions: mentions.to_vec(),
            ..Default::default()
        };
        let send = world.send_command(&ann, group.0, id);
        world.apply(
            SHARD,
            send,
            &body::seal(body::SCHEME_MESSAGE, [1; 16], &message.encode_to_vec()),
        );
        world.settle();
        state(world, PUSH_QUEUE).last - before
    };
    world.ts_ms = (world.ts_ms + 1).next_multiple_of(PACED_INTERVAL_MS);
    for _ in 0..LONG_QUEUE / MEMBERS {
        assert_eq!(notified(&mut world, large, &[]), MEMBERS);
    }
    assert_eq!(notified(&mut world, large, &[]), 0);
    assert_eq!(notified(&mut world, large, &[people[7].user().0]), 1);
    assert_eq!([(); 2].map(|()| notified(&mut world, small, &[])), [3, 3]);
    let new = world.create(&ann, &Vec::from_iter(&people));
    assert_eq!(notified(&mut world, new, &[]), MEMBERS);
    world.ts_ms += PACED_INTERVAL_MS;
    assert_eq!(
        [(); 2].map(|()| notified(&mut world, large, &[])),
        [MEMBERS, 0]
    );
    world.rules = Rules::Five;
    assert_eq!(notified(&mut world, large, &[]), MEMBERS);
}

#[test]
fn revoking_a_users_tokens_ends_the_older_push_subscriptions() {
    let (mut world, bob) = (subscribed(), person("bob"));
    let subscribe = |device| PushChange {
        user: bob.user().0,
        device,
        subscription: Some(PushSubscribe {
            to: Some(To::Native(NativePush::default())),
        }),
    };
    for device in [1, 2] {
        world.attach(&bob, device, None);
        apply(&mut world, subscribe(device));
    }
    world.ts_ms += 1_000;
    let cutoff = Account {
        app: "default".into(),
        user: bob.user().0,
        name: String::new(),
        change: Some(AccountChange::TokensNotBefore(world.ts_ms)),
    };
    apply(&mut world, cutoff);
    apply(&mut world, subscribe(2));
    send(&mut world, "hello");
    world.ts_ms += read::PUSH_DELAY_MS;
    let targets = due(&world, PUSH_QUEUE).remove(0).targets;
    assert_eq!(Vec::from_iter(targets.iter().map(|it| it.device)), [2]);
}

#[test]
fn a_deletion_is_queued_once_even_if_the_receiver_has_hidden_the_message() {
    let (mut world, alice, bob) = (World::new(1), person("alice"), person("bob"));
    let mut subscription = change(QUEUE, "default", false);
    subscription.endpoint.events = EventKind::MessageDeleted.bit();
    apply(&mut world, subscription);
    let target = world.send(&alice, &bob, "hello").msg_id;
    for (actor, peer, verb) in [
        (&bob, &alice, Verb::Hide),
        (&alice, &bob, Verb::Delete),
        (&alice, &bob, Verb::Delete),
    ] {
        let operation = Operation {
            app: "default".into(),
            op_id: world.id().0.to_vec().into(),
            conversation: peer.user().0,
            action: Action {
                verb: verb.into(),
                target,
                emoji: String::new(),
                actor: actor.user().0,
                actor_name: actor.name.clone(),
                withdraws: false,
            },
            digest: 0,
            ..Default::default()
        };
        let answer = world.apply(SHARD, operation, &"sealed".into()).answer;
        assert!(matches!(answer, Some(Answer::Sent(_))), "{answer:?}");
    }
    assert_eq!(due(&world, QUEUE).len(), 1);
}

#[test]
fn a_message_that_is_deleted_in_time_causes_no_notification() {
    let (mut world, alice, bob) = (World::new(1), person("alice"), person("bob"));
    world.attach(&bob, 1, None);
    let to = Some(To::Native(NativePush::default()));
    let subscribe = PushChange {
        user: bob.user().0,
        device: 1,
        subscription: Some(PushSubscribe { to }),
    };
    apply(&mut world, subscribe);
    let target = world.send(&alice, &bob, "deleted").msg_id;
    send(&mut world, "kept");
    let delete = Operation {
        app: alice.app.into(),
        op_id: world.id().0.to_vec().into(),
        conversation: bob.user().0,
        action: Action {
            verb: Verb::Delete.into(),
            target,
            actor: alice.user().0,
            ..Default::default()
        },
        digest: 1,
        ..Default::default()
    };
    let sealed = body::seal(body::SCHEME_OPERATION, [3; 16], &[]);
    world.apply(SHARD, delete, &sealed);
    world.ts_ms += read::PUSH_DELAY_MS;
    let notified = due(&world, PUSH_QUEUE)
        .into_iter()
        .filter(|it| !it.targets.is_empty());
    assert_eq!(
        Vec::from_iter(notified.map(|it| it.event.preview)),
        ["kept"]
    );
}

#[test]
fn a_hook_that_is_replaced_keeps_the_failure_mode_that_it_has_at_the_commit() {
    let mut world = World::new(1);
    let mut put = |fails_closed, keep_fails_closed| {
        let mut change = change(QUEUE, "default", false);
        change.endpoint.events = EventKind::BeforeSend.bit();
        (change.endpoint.fails_closed, change.keep_fails_closed) =
            (fails_closed, keep_fails_closed);
        match apply(&mut world, change) {
            Some(Answer::Service(Reply::Endpoints { endpoints, .. })) => endpoints[0].fails_closed,
            other => panic!("no endpoint but {other:?}"),
        }
    };
    assert!(put(true, true));
    // This request has read the hook before it failed closed.
    assert!(put(false, true));
    assert!(!put(false, false));
}
