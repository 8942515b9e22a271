//! Tests that a notification reaches only the device that owns its token, and only while it is needed.

use chat_proto::{
    error::Code,
    frame::{self, WebPush},
    ids::UserId,
};
use prost::Message as _;

use super::*;
use crate::replication::store::ReadRows as _;
use crate::schema::command::accounts::{Account, AccountChange, RevokeDevice};
use crate::schema::command::erasure::{Erase, EraseStep, Erasure};
use crate::schema::command::operations::Operation;
use crate::schema::rows::action::{Action, Verb};
use crate::schema::rows::queue;

fn phone(token: &str) -> To {
    To::Native(NativePush {
        provider: "fcm".into(),
        token: token.into(),
    })
}

fn browser(auth: u8) -> To {
    To::Web(WebPush {
        endpoint: "https://push.example/1".into(),
        auth: vec![auth; 16].into(),
        ..WebPush::default()
    })
}

fn at_home(world: &mut World, who: &Person, command: impl Into<command::Command>) -> Answer {
    let home = world.home(who.user().key());
    world.apply(home, command, &Bytes::new()).answer.unwrap()
}

fn set(world: &mut World, who: &Person, device: u64, to: Option<To>) -> Answer {
    world.ts_ms += 1;
    let change = PushChange {
        user: who.user().0,
        device,
        subscription: to.map(|to| PushSubscribe { to: Some(to) }),
    };
    at_home(world, who, change)
}

fn subscribe(world: &mut World, who: &Person, device: u64, to: To) {
    world.attach(who, device, None);
    set(world, who, device, Some(to));
}

fn account(world: &mut World, who: &Person, change: AccountChange) {
    let account = Account {
        app: who.app.into(),
        user: who.user().0,
        name: String::new(),
        change: Some(change),
    };
    at_home(world, who, account);
}

fn revoke(world: &mut World, who: &Person) {
    let revoke = RevokeDevice {
        device: 1,
        even_unknown: false,
        ..RevokeDevice::default()
    };
    account(world, who, AccountChange::RevokeDevice(revoke));
}

fn erase(world: &mut World, who: &Person) {
    let step = Some(EraseStep::Close(Erasure {
        id: 1,
        user: who.user().0,
        ..Erasure::default()
    }));
    at_home(world, who, Erase { step });
}

fn devices(world: &World, who: &Person) -> Vec<u64> {
    let all = queue::subscriptions(who.user().key());
    let rows = world.store_of(who.user()).range(&all).unwrap();
    rows.iter().map(|(key, _)| key.number(0)).collect()
}

fn owned_tokens(world: &World) -> usize {
    let all = keys::all(keys::SHARD, family::PUSH_TOKEN, &[], usize::MAX);
    let stores = world.stores.values();
    stores.map(|it| it.range(&all).unwrap().len()).sum()
}

fn people(count: usize) -> Vec<Person> {
    (0..count).map(|at| person(&format!("u{at}"))).collect()
}

#[test]
fn the_last_subscription_keeps_a_token_in_whatever_order_the_claims_arrive() {
    for to in [phone("shared"), browser(1)] {
        for last in 0..8 {
            let (mut world, people) = (World::new(4), people(8));
            for who in people.iter().chain([&people[last]]) {
                subscribe(&mut world, who, 1, to.clone());
            }
            subscribe(&mut world, &people[last], 2, to.clone());
            world.settle();
            for (at, who) in people.iter().enumerate() {
                assert_eq!(
                    devices(&world, who),
                    Vec::from_iter((at == last).then_some(2))
                );
            }
            assert_eq!(owned_tokens(&world), 1);
        }
    }
}

#[test]
fn a_device_that_subscribes_again_while_its_loss_is_in_flight_keeps_the_token() {
    let (mut world, alice, bob) = (World::new(1), person("alice"), person("bob"));
    for who in [&alice, &bob] {
        subscribe(&mut world, who, 1, phone("shared"));
    }
    for claim in world.waiting(SHARD, SHARD) {
        world.deliver(SHARD, &claim);
    }
    subscribe(&mut world, &alice, 1, phone("shared"));
    world.settle();
    assert_eq!(
        (devices(&world, &alice), devices(&world, &bob)),
        (vec![1], vec![])
    );
}

#[test]
fn another_app_or_a_browser_without_the_secret_takes_over_nothing() {
    let (mut world, alice) = (World::new(4), person("alice"));
    let stranger = Person {
        app: "other",
        name: "eve".into(),
    };
    for (who, auth) in [(&alice, 1), (&stranger, 2)] {
        subscribe(&mut world, who, 1, phone("same"));
        subscribe(&mut world, who, 2, browser(auth));
    }
    world.settle();
    assert_eq!(devices(&world, &alice), [1, 2]);
}

#[test]
fn a_subscription_dated_by_a_wrong_clock_does_not_keep_its_token() {
    let (mut world, alice, bob) = (World::new(4), person("alice"), person("bob"));
    world.ts_ms += 3_600_000;
    subscribe(&mut world, &alice, 1, phone("shared"));
    world.settle();
    world.ts_ms -= 3_600_000;
    subscribe(&mut world, &bob, 1, phone("shared"));
    world.settle();
    assert_eq!(
        (devices(&world, &alice), devices(&world, &bob)),
        (vec![], vec![1])
    );
}

#[test]
fn every_end_of_a_subscription_releases_its_token() {
    let ends: [fn(&mut World, &Person); 5] = [
        |world, who| drop(set(world, who, 1, None)),
        |world, who| {
            set(world, who, 1, Some(phone("renewed")));
            set(world, who, 1, None);
        },
        |world, who| world.evict_first_device(who),
        revoke,
        erase,
    ];
    for (at, end) in ends.into_iter().enumerate() {
        let (mut world, bob) = (World::new(4), person("bob"));
        subscribe(&mut world, &bob, 1, phone("first"));
        world.settle();
        assert_eq!(owned_tokens(&world), 1);
        end(&mut world, &bob);
        world.settle();
        assert_eq!(owned_tokens(&world), 0, "{at}");
    }
}

#[test]
fn subscriptions_of_level_3_get_one_owner_after_finalization() {
    let (mut world, people) = (World::new(2), people(300));
    world.rules = Rules::Three;
    for (at, who) in people.iter().enumerate() {
        subscribe(&mut world, who, 1, phone(&(at / 2).to_string()));
    }
    world.settle();
    assert_eq!(owned_tokens(&world), 0);
    world.rules = Rules::Four;
    for shard in [ShardId(1), ShardId(2)] {
        while let Some(page) = read::unclaimed_tokens(&world.stores[&shard]).unwrap() {
            let answer = world.apply(shard, page, &Bytes::new()).answer;
            assert_eq!(answer, Some(Answer::Service(Reply::Done)));
            world.settle();
        }
    }
    for (at, who) in people.iter().enumerate() {
        assert_eq!(devices(&world, who).len(), at % 2, "{at}");
    }
}

#[test]
fn a_user_who_is_being_erased_cannot_subscribe() {
    let (mut world, bob) = (World::new(1), person("bob"));
    world.attach(&bob, 1, None);
    erase(&mut world, &bob);
    let answer = set(&mut world, &bob, 1, Some(phone("late")));
    assert!(matches!(answer, Answer::Refused(it) if it.code == Code::NotFound));
    assert_eq!(devices(&world, &bob), [0; 0]);
}

fn operate(world: &mut World, verb: Verb, target: i64, kind: Option<frame::operation::Kind>) {
    let operation = Operation {
        app: "default".into(),
        op_id: world.id().0.to_vec().into(),
        conversation: person("bob").user().0,
        action: Action {
            verb: verb.into(),
            target,
            actor: person("alice").user().0,
            ..Action::default()
        },
        digest: 1,
        ..Default::default()
    };
    let content = frame::Operation {
        target,
        kind,
        ..Default::default()
    }
    .encode_to_vec();
    let sealed = body::seal(body::SCHEME_OPERATION, [3; 16], &content);
    world.apply(SHARD, operation, &sealed);
}

/// Bob's phone has a notification in each place where one can wait: as a retry in the push queue, and as
/// a dead letter of `push.needed`. Returns the message's id.
fn waiting() -> (World, i64) {
    let (mut world, bob) = (World::new(1), person("bob"));
    let mut webhook = change(QUEUE, "default", false);
    webhook.endpoint.events = EventKind::PushNeeded.bit();
    apply(&mut world, webhook);
    subscribe(&mut world, &bob, 1, phone("bob's"));
    let msg_id = world.send(&person("alice"), &bob, "old").msg_id;
    world.ts_ms += read::PUSH_DELAY_MS;
    for (queue, retry_ms) in [(PUSH_QUEUE, u64::MAX), (QUEUE, 0)] {
        let outcomes = vec![due(&world, queue)[0].outcome(Some("down".into()))];
        let settle = Settle {
            queue,
            outcomes,
            retry_ms,
        };
        apply(&mut world, settle);
    }
    world.ts_ms += 1_000;
    (world, msg_id)
}

/// What the retry, the dead letter and its replay show to the phone. They must agree.
fn shown(world: &mut World) -> Option<String> {
    world.settle();
    let retry = due(world, PUSH_QUEUE).remove(0);
    let dead = read::dead_letters(&world.stores[&SHARD], QUEUE, 0, 1).unwrap();
    let replay = Replay {
        queue: QUEUE,
        numbers: vec![1],
        discard: false,
    };
    apply(world, replay);
    for item in [&dead.items[0], &due(world, QUEUE)[0]] {
        assert_eq!(item.event.target.as_ref(), retry.targets.first());
        assert_eq!(item.is_obsolete(), retry.targets.is_empty());
        assert_eq!(item.event.preview, retry.event.preview);
    }
    assert_eq!(retry.targets.is_empty(), retry.event.preview.is_empty());
    retry.targets.first().map(|_| retry.event.preview.clone())
}

#[test]
fn a_queued_notification_ends_with_its_subscription_or_its_reason() {
    assert_eq!(shown(&mut waiting().0).as_deref(), Some("old"));
    let ends: [fn(&mut World, &Person, i64); 8] = [
        |world, bob, _| drop(set(world, bob, 1, None)),
        |world, bob, _| revoke(world, bob),
        |world, bob, _| account(world, bob, AccountChange::TokensNotBefore(world.ts_ms)),
        |world, _, _| subscribe(world, &person("carol"), 1, phone("bob's")),
        |world, bob, _| erase(world, bob),
        |world, bob, _| drop(world.ack(bob, 1, 1, &[])),
        |world, bob, msg_id| {
            let alice: UserId = person("alice").user();
            world.attach(bob, 2, None);
            world.ack(bob, 2, 1, &[(alice.into(), msg_id, msg_id)]);
        },
        |world, _, msg_id| operate(world, Verb::Delete, msg_id, None),
    ];
    for (at, end) in ends.into_iter().enumerate() {
        let (mut world, msg_id) = waiting();
        end(&mut world, &person("bob"), msg_id);
        assert_eq!(shown(&mut world), None, "{at}");
    }
}

#[test]
fn a_queued_notification_shows_the_edited_text() {
    let (mut world, msg_id) = waiting();
    let kind = Some(frame::content::Kind::Text("new".into()));
    let edited = frame::operation::Kind::Edited(frame::Edited {
        content: Some(frame::Content { kind, extras: None }),
        ..frame::Edited::default()
    });
    operate(&mut world, Verb::Edit, msg_id, Some(edited));
    assert_eq!(shown(&mut world).as_deref(), Some("new"));
}

#[test]
fn a_slow_attempt_and_its_retry_notify_no_device_twice() {
    let (mut world, bob) = (subscribed(), person("bob"));
    for (device, to) in [(1, phone("1")), (2, browser(2)), (3, browser(3))] {
        subscribe(&mut world, &bob, device, to);
    }
    send(&mut world, "hello");
    settle(&mut world, false);
    world.ts_ms += read::PUSH_DELAY_MS;
    let item = due(&world, PUSH_QUEUE).remove(0);
    let failure = Outcome {
        finished: vec![2],
        ..item.outcome(Some("timeout".into()))
    };
    for outcome in [item.lease(), failure] {
        let settle = Settle {
            queue: PUSH_QUEUE,
            outcomes: vec![outcome],
            retry_ms: u64::MAX,
        };
        apply(&mut world, settle);
        assert_eq!(due(&world, QUEUE).len(), 1);
    }
    world.ts_ms += 1_000;
    let retry = due(&world, PUSH_QUEUE).remove(0);
    assert_eq!(
        Vec::from_iter(retry.targets.iter().map(|it| it.device)),
        [1, 3]
    );
    assert_eq!(retry.outcome(None).native, [0; 0]);
}

#[test]
fn a_token_from_before_a_doubling_has_one_owner_and_changes_hands() {
    let (mut world, people) = (World::new(1), people(16));
    let (old, new) = people.split_at(8);
    for owners in [old, new] {
        for (at, who) in owners.iter().enumerate() {
            subscribe(&mut world, who, 1, phone(&format!("token {at}")));
        }
        world.double();
        assert_eq!(owned_tokens(&world), 8);
    }
    assert!(old.iter().all(|who| devices(&world, who).is_empty()));
    assert!(new.iter().all(|who| devices(&world, who) == [1]));
}
