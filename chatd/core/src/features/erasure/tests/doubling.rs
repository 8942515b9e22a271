//! Tests of erasures, purge rounds and operations across a doubling of the shards.

use super::*;
use crate::{
    command::subscription::EventKind,
    features::{
        erasure::command::EraseStep,
        operations::request::route,
        queues::command::{Endpoint, WebhookChange},
    },
    fixtures::world::one_per_shard,
    rows::family,
    shard::redaction::may_stay,
};

fn one_shard() -> (Shards, [Person; 2]) {
    (Shards(RefCell::new(World::new(1))), one_per_shard())
}

#[test]
fn an_erasure_continues_in_both_halves_and_ignores_a_reopening_by_the_old_map() {
    let (shards, [ann, bob]) = one_shard();
    shards.world().send(&bob, &ann, "secret");
    let asked = shards.request(&bob, true);
    let old = erasure::Reopen {
        erasure: asked.id,
        user: asked.user,
        through_id: 1,
        shards: 0,
    };
    run(shards.call(vec![(ShardId(1), step(EraseStep::Empty(old)))]));
    shards.world().double();
    run(shards.call(vec![(ShardId(1), step(EraseStep::Reopen(old)))]));
    run(remove(&shards, asked));
    assert!(!shards.keeps("secret"));
    for store in shards.world().stores.values() {
        assert!(
            !erasure::load_erased(store, bob.user())
                .unwrap()
                .unwrap()
                .is_closed
        );
    }
}

#[test]
fn the_next_round_removes_the_texts_that_a_shard_has_of_its_sibling() {
    let (shards, [ann, bob]) = one_shard();
    let (mut world, parent) = (shards.world(), ShardId(1));
    let endpoint = Endpoint {
        id: 9,
        app: ann.app.into(),
        events: EventKind::MessageCreated.bit(),
        ..Endpoint::default()
    };
    world.apply(
        parent,
        WebhookChange {
            endpoint,
            ..WebhookChange::default()
        },
        &Bytes::new(),
    );
    world.send(&ann, &bob, "secret");
    let (queued, copy) = (
        keys::of_shard(family::QUEUED_EVENT, &[9, 1]),
        keys::outbox(parent, 1),
    );
    let [event, entry] = [queued, copy].map(|it| world.stores[&parent].get(&it).unwrap().unwrap());
    world.double();
    for (store, is_own) in world.stores.values().zip([false, true]) {
        assert_ne!(erasure::load_state(store).unwrap().deleted_ms, 0);
        let rewritten = redact(&queued, &event.header, &Source(store, &event)).unwrap();
        assert_eq!(rewritten.body.is_some(), is_own);
        assert_eq!(
            may_stay(&copy, Some(&entry.header[..]), &Source(store, &entry)),
            is_own
        );
    }
}

#[test]
fn an_operation_between_separated_users_finds_its_first_answer_or_its_message() {
    let (shards, [ann, bob]) = one_shard();
    let target = shards.world().send(&bob, &ann, "hello").msg_id;
    let react = |emoji| shards.build_operation(&ann, bob.user().0, target, Verb::React, emoji);
    let commit = |(op, body): &(Operation, Bytes)| {
        let shard = route(&shards.world().settings.map(), op);
        shards.world().apply(shard, op.clone(), body)
    };
    let (old, mut new) = (react("a"), react("b"));
    let first = sent(commit(&old)).msg_id;
    shards.world().double();
    assert_eq!(sent(commit(&old)).msg_id, first);
    assert_eq!(refused(&commit(&new)), Code::NotFound);
    new.0.is_received = true;
    assert!(!sent(commit(&new)).duplicate);
}
