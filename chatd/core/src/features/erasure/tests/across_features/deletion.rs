//! Tests that deleted, replaced and expired texts are gone, and who may remove them.

use super::*;
use crate::schema::rows::erasure;
use crate::schema::rows::log::{Log, Target};
use crate::shard::conversation::history;

fn edit_in_a_direct_conversation_and_a_group(shards: &Shards) -> GroupId {
    let [alice, bob, _] = people();
    let group = shards.world().create(&alice, &[&bob]);
    let direct = shards.world().send(&alice, &bob, "password").msg_id;
    let posted = shards.post(&alice, group, "password");
    for (to, target) in [(bob.user().0, direct), (group.0, posted)] {
        shards
            .act(&alice, to, target, Verb::Edit, "password 2")
            .unwrap();
        shards.act(&alice, to, target, Verb::Edit, "oops").unwrap();
    }
    group
}

#[test]
fn a_round_removes_replaced_texts_even_if_an_older_release_stored_them() {
    let [alice, bob, _] = people();
    let stays = at_both_levels(|shards| {
        edit_in_a_direct_conversation_and_a_group(shards);
        shards.purge();
        shards.stores("password")
    });
    assert_eq!(stays, [true, false]);

    let shards = Shards::at(3);
    let group = edit_in_a_direct_conversation_and_a_group(&shards);
    shards.finalize();
    shards.purge();
    assert!(!shards.stores("password"));
    for conversation in [alice.user().0, group.0] {
        assert_eq!(shards.shown(&bob, conversation), ["oops (edited)"]);
    }
}

#[test]
fn a_wrong_guess_of_a_removed_text_gets_the_answer_of_the_right_one() {
    let [alice, bob, _] = people();
    let guesses = at_both_levels(|shards| {
        let [kept, deleted] = [(); 2].map(|()| shards.world().id());
        for id in [kept, deleted] {
            shards.send_as(&alice, &bob, id, 4711).unwrap();
        }
        let target = shards.world().inbox(&bob)[1].header.msg_id.0;
        shards
            .act(&alice, bob.user().0, target, Verb::Delete, "")
            .unwrap();
        let guess = |id| shards.send_as(&alice, &bob, id, 4712);
        let at_once = [guess(kept), guess(deleted)];
        shards.purge();
        assert_eq!([guess(kept), guess(deleted)], at_once);
        let key = keys::dedup(bob.user().key(), alice.user(), deleted);
        let row = shards.world().row(&key, bob.user().key()).unwrap();
        let digest = keys::decode::<keys::Answered>(&key, &row).unwrap().digest;
        shards.erase(&alice, true);
        (at_once, digest, guess(kept))
    });
    let conflict = Err(Code::Conflict);
    let old = ([conflict, conflict], 4711, conflict);
    assert_eq!(guesses, [old, ([conflict, Ok(())], 0, Err(Code::TooOld))]);
}

/// Queues the new messages and the edits in the shard of this user.
fn register_webhook(shards: &Shards, at: &Person) {
    let endpoint = Endpoint {
        id: 9,
        app: "default".into(),
        events: EventKind::MessageCreated.bit() | EventKind::MessageEdited.bit(),
        ..Endpoint::default()
    };
    let change = WebhookChange {
        endpoint,
        ..WebhookChange::default()
    };
    let home = shards.home(at.user().key());
    shards.world().apply(home, change, &Bytes::new());
}

fn queued(shards: &Shards, at: &Person) -> Vec<crate::access::queued::Item> {
    let (home, due) = (
        shards.home(at.user().key()),
        service::Query::Due { queue: 9, limit: 9 },
    );
    let reply =
        crate::runtime::dispatch::reads::query(&shards.world().stores[&home], due, u64::MAX);
    let Ok(Reply::Batch(batch)) = reply else {
        panic!("{reply:?}")
    };
    batch.items
}

fn has_queued_text(shards: &Shards, at: &Person) -> Vec<bool> {
    Vec::from_iter(queued(shards, at).iter().map(|it| !it.body().is_empty()))
}

fn block(shards: &Shards, blocker: &Person, other: &Person) {
    let block = Block {
        user: blocker.user().0,
        other: other.user().0,
        other_name: String::new(),
        blocked: true,
    };
    let home = shards.home(blocker.user().key());
    shards.world().apply(home, block, &Bytes::new());
}

#[test]
fn only_the_blocker_keeps_a_text_whose_edit_the_block_has_dropped() {
    let (shards, [alice, bob, _]) = (Shards::at(4), people());
    shards.sign_in(&bob);
    register_webhook(&shards, &bob);
    let id = shards.world().id();
    shards.send_as(&alice, &bob, id, 4711).unwrap();
    shards.world().settle();
    let target = shards.world().inbox(&alice)[0].header.msg_id.0;
    let before = shards.shown(&bob, alice.user().0);
    block(&shards, &bob, &alice);
    assert_eq!(has_queued_text(&shards, &bob), [true]);
    shards
        .act(&alice, bob.user().0, target, Verb::Edit, "oops")
        .unwrap();
    assert_eq!(has_queued_text(&shards, &bob), [false, true]);
    assert!(queued(&shards, &bob)[1].event.blocked);
    assert_eq!(shards.send_as(&alice, &bob, id, 4712), Ok(()));
    shards.purge();
    assert_eq!(shards.shown(&bob, alice.user().0), before);
}

#[test]
fn queued_webhooks_lose_deleted_replaced_and_expired_texts_at_once() {
    let [alice, bob, _] = people();
    let texts = [(3, false), (4, false), (3, true)].map(|(level, finalizes)| {
        let shards = Shards::at(level);
        register_webhook(&shards, &bob);
        let [deleted, edited, _] =
            [(); 3].map(|()| shards.world().send(&alice, &bob, "text").msg_id);
        for (target, verb) in [
            (deleted, Verb::Delete),
            (edited, Verb::Edit),
            (edited, Verb::Edit),
        ] {
            shards
                .act(&alice, bob.user().0, target, verb, "text")
                .unwrap();
        }
        if finalizes {
            shards.finalize();
        }
        let before_expiry = has_queued_text(&shards, &bob);
        shards.expire(bob.user().key());
        [before_expiry, has_queued_text(&shards, &bob)]
    });
    assert_eq!(texts[0], [[true; 5]; 2]);
    // The event of the edited message has its current text, if the overlay names the edit.
    assert_eq!(texts[1], [[false, true, true, false, true], [false; 5]]);
    assert_eq!(texts[2], [[false, false, true, false, true], [false; 5]]);
}

#[test]
fn only_its_author_deletes_the_copies_of_a_message_that_has_expired_at_its_home() {
    let [alice, bob, carol] = people();
    let results = at_both_levels(|shards| {
        let group = shards.group_apart(&alice, &[&bob, &carol]);
        let [of_alice, of_bob] = [&alice, &bob].map(|who| shards.post(who, group, "regret"));
        shards.world().op(&carol, group, Kind::Left, &[]);
        shards.world().settle();
        shards.expire(group.key());
        let answers = [of_alice, of_bob].map(|it| shards.act(&bob, group.0, it, Verb::Delete, ""));
        (
            answers,
            [&alice, &carol].map(|who| shards.shown(who, group.0).join(", ")),
        )
    });
    assert_eq!(results[0].0, [Err(Code::NotFound); 2]);
    assert_eq!(results[1].0, [Ok(()); 2]);
    assert_eq!(results[1].1, ["regret, (no text) (deleted)"; 2]);
}

#[test]
fn an_expired_direct_message_can_be_deleted_by_its_author_and_not_by_its_receiver() {
    let (shards, [alice, ..]) = (Shards::at(4), people());
    let mut others = (0..).map(|n| person(&format!("user{n}")));
    let home = shards.home(alice.user().key());
    let bob = others
        .find(|it| shards.home(it.user().key()) != home)
        .unwrap();
    let target = shards.world().send(&alice, &bob, "regret").msg_id;
    shards
        .act(&alice, bob.user().0, target, Verb::React, "+1")
        .unwrap();
    shards.expire(bob.user().key());
    // Bob's request goes to the shard of Alice, in which something else has expired.
    let expire = Expire {
        number: 1,
        through: 1,
        ids_before_ms: 0,
    };
    shards.world().apply(home, expire, &Bytes::new());
    let by_receiver = shards.act(&bob, alice.user().0, target, Verb::Delete, "");
    assert_eq!(by_receiver, Err(Code::NotFound));
    shards
        .act(&alice, bob.user().0, target, Verb::Delete, "")
        .unwrap();
    assert_eq!(shards.shown(&alice, bob.user().0), ["(no text) (deleted)"]);
}

#[test]
fn an_edit_expires_with_its_message() {
    let [alice, bob, _] = people();
    let is_kept = at_both_levels(|shards| {
        let target = shards.world().send(&alice, &bob, "text").msg_id;
        shards
            .act(&alice, bob.user().0, target, Verb::Edit, "edited")
            .unwrap();
        let (home, inbox) = (shards.home(bob.user().key()), bob.user().key());
        let mut world = shards.world();
        let expire = Expire {
            number: 1,
            through: 1,
            ids_before_ms: 0,
        };
        world.apply(home, expire, &Bytes::new());
        let posting = keys::posting(inbox, family::INCOMING, alice.user().into(), MsgId(target));
        let expired = [posting, keys::event(inbox, 1)].map(|key| Write { key, value: None });
        world.write(home, expired.into());
        format!("{:?}", world.inbox(&bob)[0].to_frame()).contains("edited\"")
    });
    assert_eq!(is_kept, [true, false]);
}

#[test]
fn a_member_acts_only_on_the_messages_of_their_memberships() {
    let [alice, bob, _] = people();
    let answers = at_both_levels(|shards| {
        let group = shards.world().create(&alice, &[]);
        let mut posts = Vec::new();
        for change in [Kind::Added, Kind::Removed, Kind::Added] {
            posts.push(shards.post(&alice, group, "text"));
            shards.world().op(&alice, group, change, &[&bob]);
        }
        shards.world().role(&alice, group, &bob, frame::Role::Admin);
        let act = |verb| {
            posts
                .iter()
                .map(|it| shards.act(&bob, group.0, *it, verb, "+1"))
                .collect::<Vec<_>>()
        };
        [act(Verb::React), act(Verb::Delete)]
    });
    assert_eq!(answers[0], [[Ok(()); 3]; 2]);
    assert_eq!(
        answers[1],
        [[Err(Code::NotFound), Ok(()), Err(Code::NotFound)]; 2]
    );
}

#[test]
fn a_former_member_deletes_their_own_messages_and_learns_nothing_of_others() {
    let [alice, bob, _] = people();
    let answers = at_both_levels(|shards| {
        let group = shards.world().create(&alice, &[&bob]);
        let [of_alice, of_bob] = [&alice, &bob].map(|who| shards.post(who, group, "text"));
        shards.world().op(&bob, group, Kind::Left, &[]);
        let answers =
            [of_alice, 5, of_bob].map(|it| shards.act(&bob, group.0, it, Verb::Delete, ""));
        (answers, shards.shown(&alice, group.0).join(", "))
    });
    let refused = Err(Code::NotMember);
    assert_eq!(answers[0], ([refused; 3], "text, text".into()));
    assert_eq!(
        answers[1],
        (
            [refused, refused, Ok(())],
            "text, (no text) (deleted)".into()
        )
    );
}

#[test]
fn a_rewrite_removes_replaced_texts_only_from_the_first_round_of_level_4() {
    let shards = Shards::at(3);
    edit_in_a_direct_conversation_and_a_group(&shards);
    shards.finalize();
    assert!(shards.keeps("password"));
    shards.purge();
    assert!(!shards.keeps("password"));
}

#[test]
fn a_reaction_at_level_4_does_not_save_a_text_that_was_replaced_at_level_3() {
    let (shards, [alice, bob, _]) = (Shards::at(3), people());
    let group = shards.world().create(&alice, &[&bob]);
    let target = shards.post(&alice, group, "password");
    let act = |verb, text| shards.act(&alice, group.0, target, verb, text).unwrap();
    act(Verb::Edit, "oops");
    shards.finalize();
    act(Verb::React, "+1");
    shards.purge();
    assert!(!shards.stores("password"));
}

#[test]
fn a_round_changes_nothing_that_a_read_shows_of_an_edited_message() {
    let (shards, [_, bob, _]) = (Shards::at(4), people());
    edit_in_a_direct_conversation_and_a_group(&shards);
    let frames = || {
        let events = shards.world().inbox(&bob);
        Vec::from_iter(events.iter().map(|it| it.to_frame().unwrap()))
    };
    let before = frames();
    shards.purge();
    assert_eq!(frames(), before);
}

#[test]
fn a_merge_that_drops_expired_messages_asks_for_a_round() {
    let deletions = at_both_levels(|shards| {
        let home = person("bob").user().key();
        let shard = shards.home(home);
        let position = shards.world().stores[&shard].applied();
        shards.expire(home);
        let merge = Merge {
            number: 2,
            inputs: vec![RunName { position, level: 0 }],
            rewrite_through: 0,
            trims: false,
        };
        let mut world = shards.world();
        assert_eq!(code(&world.apply(shard, merge, &Bytes::new())), Ok(()));
        erasure::load_state(&world.stores[&shard])
            .unwrap()
            .deletions
    });
    assert_eq!(deletions, [0, 1]);
}

#[test]
fn an_admin_deletes_expired_messages_only_from_after_the_join() {
    let (shards, [alice, bob, carol]) = (Shards::at(4), people());
    let group = shards.group_apart(&alice, &[&carol]);
    let earlier = shards.post(&alice, group, "earlier");
    shards.world().op(&alice, group, Kind::Added, &[&bob]);
    shards.world().role(&alice, group, &bob, frame::Role::Admin);
    let later = shards.post(&alice, group, "later");
    shards.expire(group.key());
    for target in [earlier, later] {
        shards.act(&bob, group.0, target, Verb::Delete, "").unwrap();
    }
    assert_eq!(
        shards.shown(&carol, group.0),
        ["earlier", "(no text) (deleted)"]
    );
}

#[test]
fn the_digest_of_a_message_that_a_block_has_dropped_ends_with_an_edit() {
    let (shards, [alice, bob, _]) = (Shards::at(4), people());
    shards.sign_in(&bob);
    block(&shards, &bob, &alice);
    let id = shards.world().id();
    shards.send_as(&alice, &bob, id, 4711).unwrap();
    shards.world().settle();
    let target = shards.world().inbox(&alice)[0].header.msg_id.0;
    shards
        .act(&alice, bob.user().0, target, Verb::Edit, "oops")
        .unwrap();
    assert_eq!(shards.send_as(&alice, &bob, id, 4712), Ok(()));
}

#[test]
fn created_groups_are_counted_only_from_level_4() {
    let counts = at_both_levels(|shards| {
        let (alice, mut world) = (person("alice"), shards.world());
        world.create(&alice, &[]);
        world.settle();
        let head = history::read_head(world.store_of(alice.user()), alice.user().key());
        head.unwrap().created_groups
    });
    assert_eq!(counts, [0, 1]);
}

#[test]
fn the_webhook_of_an_edit_says_whether_the_recipient_got_it() {
    let (shards, bob) = (Shards::at(4), person("bob"));
    // `act` commits at the peer's shard, and a deletion for oneself needs the actor's.
    let home = |who: &Person| shards.home(who.user().key());
    let mut senders = (0..).map(|number| person(&format!("alice-{number}")));
    let alice = senders.find(|it| home(it) == home(&bob)).unwrap();
    shards.sign_in(&bob);
    register_webhook(&shards, &bob);
    let send = || {
        let sent = shards.world().send(&alice, &bob, "text");
        shards.world().settle();
        sent.msg_id
    };
    let edit_is_blocked = |target| {
        let edited = shards.act(&alice, bob.user().0, target, Verb::Edit, "oops");
        edited.unwrap();
        let event = queued(&shards, &bob).pop().unwrap().event;
        assert_eq!(event.kind(), EventKind::MessageEdited);
        event.blocked
    };
    let delivered = send();
    assert!(!edit_is_blocked(delivered));
    let hidden = shards.act(&bob, alice.user().0, delivered, Verb::Hide, "");
    hidden.unwrap();
    block(&shards, &bob, &alice);
    assert!(edit_is_blocked(delivered));
    assert!(edit_is_blocked(send()));
}

#[test]
fn the_edit_that_a_home_keeps_for_later_members_goes_with_its_message_and_its_author() {
    let [alice, bob, _] = people();
    for end in ["deletion", "erasure"] {
        let shards = Shards::at(4);
        let group = shards.group_apart(&alice, &[&bob]);
        let id = shards.post(&alice, group, "first");
        shards
            .act(&alice, group.0, id, Verb::Edit, "second")
            .unwrap();
        shards.purge();
        let target = Target::new(Log::Group(group), group.into(), MsgId(id));
        let kept = shards.world().row(&target.edit_key(), group.key()).unwrap();
        assert!(kept.body.unwrap().ends_with(b"second"));
        match end {
            "deletion" => shards.act(&alice, group.0, id, Verb::Delete, "").unwrap(),
            _ => shards.erase(&alice, true),
        }
        shards.purge();
        assert!(!shards.stores("second"), "{end}");
    }
}

#[test]
fn a_returned_admin_deletes_the_expired_messages_of_an_earlier_membership() {
    let (shards, [alice, bob, carol]) = (Shards::at(5), people());
    let group = shards.group_apart(&alice, &[&carol]);
    let mut posts = Vec::new();
    for (text, change) in [
        ("before", Kind::Added),
        ("during", Kind::Removed),
        ("between", Kind::Added),
    ] {
        posts.push(shards.post(&alice, group, text));
        shards.world().op(&alice, group, change, &[&bob]);
    }
    shards.world().role(&alice, group, &bob, frame::Role::Admin);
    shards.expire(group.key());
    for target in posts {
        shards.act(&bob, group.0, target, Verb::Delete, "").unwrap();
    }
    assert_eq!(
        shards.shown(&carol, group.0),
        ["before", "(no text) (deleted)", "between"]
    );
}
