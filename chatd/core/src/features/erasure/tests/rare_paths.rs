//! Tests erasures that overlap, stop halfway, or cover more than one page.

use chat_proto::{
    codec::Encoding,
    error::{Code, Refusal},
    ids::{GroupId, ShardId, UserId},
};

use super::*;
use crate::access::relations;
use crate::features::erasure::procedure::{read, step};
use crate::rpc::request::Read;
use crate::rpc::service::erasure::{Found, Query};
use crate::runtime::dispatch::reads::read_inbox;
use crate::schema::command::blocks::Block;
use crate::schema::command::erasure::{EraseStep, Erasure, Rewrite};
use crate::schema::command::media::{MediaChange, MediaReservation, MediaStep};
use crate::schema::rows::erasure::Reopen;
use crate::schema::rows::group;
use crate::schema::view::answer_of;

fn is_closed(shards: &Shards, shard: ShardId, who: &Person) -> bool {
    relations::is_closed(&shards.world().stores[&shard], who.user().key()).unwrap()
}

fn is_member(shards: &Shards, group: GroupId, who: &Person) -> bool {
    let key = group::member_key(group, who.user().key());
    shards.world().row(&key, group.key()).is_some()
}

fn apply(
    shards: &Shards,
    shard: ShardId,
    kind: fn(Reopen) -> EraseStep,
    erasure: &Erasure,
) -> Result<Found, Refusal> {
    let call = step(kind(Reopen {
        shards: 0,
        erasure: erasure.id,
        user: erasure.user,
        through_id: 1,
    }));
    run(async { Ok(at(shards, shard, call).await) })
}

fn flush(shards: &Shards) {
    run(async {
        shards.pause().await;
        Ok(())
    });
}

/// Four shards, and Alice with an inbox.
fn with_alice() -> (Shards, Person, ShardId) {
    let (shards, alice) = (Shards::new(), person("alice"));
    shards.world().attach(&alice, 1, None);
    let home = shards.home(alice.user().key());
    (shards, alice, home)
}

/// Another user with an inbox in this shard.
fn neighbor(shards: &Shards, home: ShardId) -> Person {
    let mut people = (0..).map(|n| person(&format!("user{n}")));
    let other = people.find(|it| shards.home(it.user().key()) == home);
    let other = other.unwrap();
    shards.world().attach(&other, 1, None);
    other
}

#[test]
fn a_user_leaves_more_groups_than_one_page_lists() {
    let (shards, alice, _) = with_alice();
    let create = |_| shards.world().create(&person("bob"), &[&alice]);
    let groups: Vec<_> = (0..201).map(create).collect();
    shards.erase(&alice, false);
    assert!(!groups.iter().any(|it| is_member(&shards, *it, &alice)));
}

#[test]
fn a_shard_deletes_one_inbox_at_a_time() {
    let (shards, alice, home) = with_alice();
    let other = neighbor(&shards, home);
    let [first, second] = [&alice, &other].map(|who| shards.request(who, false));
    apply(&shards, home, EraseStep::Empty, &first).unwrap();
    let busy = apply(&shards, home, EraseStep::Empty, &second).unwrap_err();
    assert_eq!(busy.code, Code::Unavailable);
    flush(&shards);
    apply(&shards, home, EraseStep::Reopen, &first).unwrap();
    apply(&shards, home, EraseStep::Reopen, &second).unwrap_err();
    assert!(!is_closed(&shards, home, &alice) && is_closed(&shards, home, &other));
}

#[test]
fn the_flush_of_an_earlier_erasure_leaves_a_later_one_closed() {
    let (shards, alice, home) = with_alice();
    let first = shards.request(&alice, false);
    apply(&shards, home, EraseStep::Empty, &first).unwrap();
    shards.request(&alice, true);
    flush(&shards);
    apply(&shards, home, EraseStep::Reopen, &first).unwrap();
    assert!(is_closed(&shards, home, &alice));
}

#[test]
fn a_restore_that_applies_two_erasures_keeps_the_wider_one() {
    let (shards, alice, _) = with_alice();
    shards.world().send(&alice, &person("bob"), "secret");
    let [wide, narrow] = [(1, true), (2, false)].map(|(id, messages)| {
        let listed = Erasure {
            id,
            app: alice.app.into(),
            user: alice.user().0,
            messages,
            ..Erasure::default()
        };
        run(request(&shards, listed))
    });
    run(remove(&shards, narrow));
    run(remove(&shards, wide));
    assert!(!shards.keeps("secret"));
}

#[test]
fn a_round_that_began_before_the_removal_does_not_count_for_an_erasure() {
    let (shards, alice, _) = with_alice();
    let purge_once = || {
        let ledger = run(ask(&shards, Query::Open)).ledger;
        assert!(run(purge(&shards, &ledger, true)));
    };
    let query = Query::Erasures { first: 0, limit: 1 };
    let is_purged = || run(ask(&shards, query)).purged_ms != [0];
    let erasure = shards.request(&alice, false);
    purge_once();
    run(remove(&shards, erasure));
    assert!(!is_purged());
    purge_once();
    assert!(is_purged());
}

#[test]
fn a_deletion_during_the_drain_needs_another_round() {
    let (shards, alice, _) = with_alice();
    let bob = person("bob");
    let home = shards.home(bob.user().key());
    let state = || run(at(&shards, home, read(Query::Shard))).state;
    let delete = || {
        let target = shards.world().send(&alice, &bob, "secret").msg_id;
        shards.operate(&alice, &bob, target, None);
    };
    delete();
    let (round, deletions) = (1, state().deletions);
    delete();
    let rewrite = step(EraseStep::Rewrite(Rewrite { round, deletions }));
    run(at(&shards, home, rewrite));
    assert_ne!(state().deleted_ms, 0);
}

#[test]
fn a_closed_user_cannot_begin_an_upload() {
    let (shards, alice, home) = with_alice();
    shards.request(&alice, false);
    let create = MediaChange {
        user: alice.user().0,
        id: 1,
        secret: vec![7; 16].into(),
        step: Some(MediaStep::Create(MediaReservation::default())),
    };
    let effects = shards.world().apply(home, create, &Bytes::new());
    assert_eq!(refused(&effects), Code::NotFound);
}

#[test]
fn an_erasure_is_not_removed_before_the_one_that_took_over() {
    let (shards, alice, _) = with_alice();
    let [first, second] = [false, true].map(|messages| shards.request(&alice, messages));
    let early = run(async { Ok(remove(&shards, first.clone()).await) });
    assert_eq!(early.unwrap_err().code, Code::Unavailable);
    run(remove(&shards, second));
    run(remove(&shards, first));
    assert_eq!(run(ask(&shards, Query::Open)).erasures, []);
}

#[test]
fn a_group_that_adds_the_user_during_the_last_step_is_left_at_the_next_erasure() {
    let (shards, alice, home) = with_alice();
    // Later rules refuse that addition, because the name is vacant.
    shards.world().rules = crate::base::rules::Rules::Three;
    let bob = person("bob");
    let mut groups = std::iter::repeat_with(|| shards.world().create(&bob, &[]));
    let group = groups.find(|it| shards.home(it.key()) != home).unwrap();
    let add = || shards.world().op(&bob, group, Kind::Added, &[&alice]);
    let other = neighbor(&shards, home);
    let [first, second] = [&alice, &other].map(|who| shards.request(who, false));
    // The home is busy, so the first attempt stops before the inbox is deleted.
    shards.world().settle();
    apply(&shards, home, EraseStep::Empty, &second).unwrap();
    run(async { Ok(remove(&shards, first.clone()).await) }).unwrap_err();
    assert_eq!(refused(&add()), Code::NotFound);

    // The next attempt stops after the group's shard has reopened.
    flush(&shards);
    apply(&shards, home, EraseStep::Empty, &first).unwrap();
    flush(&shards);
    apply(&shards, shards.home(group.key()), EraseStep::Reopen, &first).unwrap();
    add();
    shards.world().settle();
    run(remove(&shards, first));
    assert!(is_member(&shards, group, &alice));
    shards.erase(&alice, true);
    assert!(!is_member(&shards, group, &alice));
}

#[test]
fn an_erasure_ends_the_blocks_of_the_user_and_keeps_those_of_others() {
    let (shards, alice, home) = with_alice();
    let block = |owner: UserId, other: UserId| {
        let block = Block {
            user: owner.0,
            other: other.0,
            blocked: true,
            ..Block::default()
        };
        let shard = shards.home(owner.key());
        shards.world().apply(shard, block, &Bytes::new())
    };
    let separates = |owner: UserId, other: UserId| {
        relations::separates(shards.world().store_of(owner), owner, other).unwrap()
    };
    // Each direction has more rows than one read returns.
    let users = |name| (0..300).map(move |n| person(&format!("{name}{n}")).user());
    let erased = alice.user();
    for (by, of) in users("blocker").zip(users("blocked")) {
        block(by, erased);
        block(erased, of);
    }
    shards.world().settle();
    assert!(users("blocked").all(|it| separates(it, erased)));
    let erasure = shards.request(&alice, true);
    apply(&shards, home, EraseStep::Empty, &erasure).unwrap();
    let late = person("late").user();
    assert_eq!(refused(&block(erased, late)), Code::NotFound);
    run(remove(&shards, erasure));
    shards.world().settle();
    assert!(users("blocker").all(|it| separates(it, erased) && separates(erased, it)));
    assert!(!users("blocked").any(|it| separates(it, erased) || separates(erased, it)));
}

#[test]
fn the_name_of_an_erased_user_leaves_the_block_lists_of_others() {
    let ((shards, alice, _), bob) = (with_alice(), person("bob").user());
    let block = Block {
        user: bob.0,
        other: alice.user().0,
        other_name: alice.name.clone(),
        blocked: true,
    };
    let shard = shards.home(bob.key());
    shards.world().apply(shard, block, &Bytes::new());
    shards.erase(&alice, true);
    assert!(!shards.keeps("alice"));
}

#[test]
fn the_inbox_of_a_closed_user_cannot_be_read() {
    let (shards, alice, home) = with_alice();
    let refusal = || {
        let (cursor, limit) = (Bytes::new(), 10);
        let read = Read::Conversations { cursor, limit };
        let store = &shards.world().stores[&home];
        let page = read_inbox(store, alice.user(), &read, Encoding::Proto, None);
        answer_of(page).unwrap().err().map(|it| it.code)
    };
    assert_eq!(refusal(), None);
    shards.request(&alice, false);
    assert_eq!(refusal(), Some(Code::NotFound));
}
