//! Tests of erasures, purge rounds and operations across a doubling of the shards.

use chat_proto::ids::{NodeId, SessionId};

use super::*;
use crate::base::level::Level;
use crate::rpc::request::operation::{build_fallback, route};
use crate::rpc::request::{Request, ToShard};
use crate::rpc::session::Origin;
use crate::runtime::fixtures::world::one_per_shard;
use crate::schema::command::erasure::EraseStep;
use crate::schema::command::queues::{Endpoint, WebhookChange};
use crate::schema::rows::family;
use crate::schema::settings::subscription::EventKind;
use crate::shard::redaction::may_stay;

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

/// Deletes a direct message through all fallbacks. Returns the shard that has committed the deletion.
fn delete(
    shards: &Shards,
    [actor, peer]: [&Person; 2],
    target: i64,
    by_server: bool,
) -> Result<u16, Code> {
    let (op, body) = shards.build_operation(actor, peer.user().0, target, Verb::Delete, "");
    let op = Box::new(Operation { by_server, ..op });
    let session = SessionId {
        node: NodeId(1),
        start: 1,
        number: 1,
    };
    let (map, origin) = (shards.world().settings.map(), Origin { session, req: 1 });
    let first = ToShard::new(
        &map,
        route(&map, &op),
        Request::Operation { origin, op, body },
    );
    for to in std::iter::successors(Some(first), |it| {
        build_fallback(&map, Level::SUPPORTED, &it.request)
    }) {
        let (command, body) = to.request.into_command().unwrap();
        let effects = shards.world().apply(to.shard, command, &body);
        match effects.answer {
            Some(Answer::Refused(refusal)) if refusal.code == Code::NotFound => {}
            Some(Answer::Refused(refusal)) => return Err(refusal.code),
            _ => return Ok(to.shard.0),
        }
    }
    Err(Code::NotFound)
}

fn shows_secret(shards: &Shards, who: &Person) -> bool {
    let mut world = shards.world();
    world.settle();
    world
        .inbox(who)
        .iter()
        .any(|it| format!("{:?}", it.to_frame().unwrap()).contains("secret"))
}

#[test]
fn a_deletion_between_separated_users_does_not_overtake_the_sent_copy() {
    let (shards, [ann, bob]) = one_shard();
    shards.world().attach(&bob, 1, None);
    shards.world().double();
    shards.expire(bob.user().key());
    let target = shards.world().send(&bob, &ann, "secret").msg_id;
    assert_eq!(
        delete(&shards, [&ann, &bob], target, false),
        Err(Code::NotAllowed)
    );
    assert_eq!(delete(&shards, [&ann, &bob], target, true), Ok(1));
    assert!(!shows_secret(&shards, &ann) && !shows_secret(&shards, &bob));
}

#[test]
fn the_receivers_shard_commits_a_deletion_whichever_copy_has_expired() {
    let [ann, bob] = &one_per_shard::<2>();
    for [expired, kept] in [[ann, bob], [bob, ann]] {
        for (users, by_server) in [([ann, bob], true), ([bob, ann], true), ([bob, ann], false)] {
            let (shards, _) = one_shard();
            shards.world().attach(bob, 1, None);
            let target = shards.world().send(bob, ann, "secret").msg_id;
            shards.world().double();
            shards.expire(expired.user().key());
            assert!(shows_secret(&shards, kept));
            assert_eq!(delete(&shards, users, target, by_server), Ok(1));
            assert!(!shows_secret(&shards, kept));
        }
    }
}
