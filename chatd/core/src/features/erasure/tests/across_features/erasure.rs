//! Tests that an erased user is gone, and that a new account of that name inherits nothing.

use super::*;
use crate::features::groups;
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::requests::group_of;
use crate::runtime::fixtures::simulated::users::User;
use crate::schema::command::erasure::{Erase, EraseStep};
use crate::shard::conversation::history;

#[test]
fn the_reactions_of_an_erased_user_go_at_once_and_a_new_account_reacts_anew() {
    let [alice, bob, carol] = people();
    let shown = at_both_levels(|shards| {
        let group = shards.world().create(&bob, &[&alice, &carol]);
        let target = shards.post(&bob, group, "text");
        for (who, emoji) in [(&alice, "+1"), (&carol, "+1"), (&alice, "rare")] {
            shards
                .act(who, group.0, target, Verb::React, emoji)
                .unwrap();
        }
        let erasure = shards.request(&alice, false);
        let hidden = shards.shown(&bob, group.0);
        run(remove(shards, erasure));
        shards.purge();
        assert_eq!(shards.shown(&bob, group.0), hidden);
        let names_emoji = shards.stores("rare");

        shards.sign_in(&alice);
        shards.world().op(&bob, group, Kind::Added, &[&alice]);
        let later = shards.post(&bob, group, "later");
        shards
            .act(&alice, group.0, later, Verb::React, "new")
            .unwrap();
        assert_eq!(shards.shown(&alice, group.0), ["later new×1*"]);
        (hidden.join(""), names_emoji)
    });
    assert_eq!(
        shown,
        [
            ("text +1×2 rare×1".into(), true),
            ("text +1×1".into(), false)
        ]
    );
}

#[test]
fn a_new_account_has_no_rights_receipts_or_contacts_of_the_erased_one() {
    let [alice, bob, _] = people();
    let inherited = at_both_levels(|shards| {
        let old = shards
            .world()
            .send(&alice, &bob, "I owe you nothing")
            .msg_id;
        shards.world().settle();
        shards.erase(&alice, false);
        shards.sign_in(&alice);
        let edit = shards.act(&alice, bob.user().0, old, Verb::Edit, "I owe you 1000");
        let marks = vec![remote(alice.user().0, bob.user(), old, old)];
        let (home, mut world) = (shards.home(alice.user().key()), shards.world());
        let receipts = world.apply(home, Marks { marks }, &Bytes::new()).receipts;
        let is_contact = history::has_written(world.store_of(bob.user()), bob.user(), alice.user());
        assert!(!is_contact.unwrap());
        (edit, receipts.len())
    });
    assert_eq!(inherited, [(Ok(()), 1), (Err(Code::NotFound), 0)]);
}

#[test]
fn an_erased_name_is_not_stored_again_until_it_signs_in() {
    let [alice, bob, _] = people();
    let results = at_both_levels(|shards| {
        shards.sign_in(&alice);
        let group = shards.group_apart(&bob, &[&alice]);
        shards.erase(&alice, true);
        let revoke = Account {
            app: alice.app.into(),
            user: alice.user().0,
            name: alice.name.clone(),
            change: Some(AccountChange::TokensNotBefore(1)),
        };
        let home = shards.home(alice.user().key());
        let revoked = code(&shards.world().apply(home, revoke, &Bytes::new()));
        let reach = || {
            let id = shards.world().id();
            let added = code(&shards.world().op(&bob, group, Kind::Added, &[&alice]));
            [shards.send_as(&bob, &alice, id, 1), added]
        };
        let reached = reach();
        shards.purge();
        let is_stored = shards.stores("alice");
        shards.sign_in(&alice);
        assert_eq!([[revoked; 2], reach()], [[Ok(()); 2]; 2]);
        (reached, is_stored)
    });
    assert_eq!(
        results,
        [([Ok(()); 2], true), ([Err(Code::NotFound); 2], false)]
    );
}

#[test]
fn an_encrypted_direct_conversation_loses_the_name_of_an_erased_user() {
    let [alice, bob, _] = people();
    let create = |shards: &Shards| shards.create_encrypted(&bob, &alice, "alice & bob");
    let names = |shards: &Shards, group: GroupId| {
        let world = shards.world();
        let state = world.read_group(&bob, group, |store, it| Ok(groups::read::state(store, it)?));
        let store = world.store_of(bob.user());
        let list = messages::conversations::conversations(
            store,
            bob.user(),
            &[],
            &Bytes::new(),
            9,
            999,
            |_| 1,
        );
        let mut list = list.unwrap().conversations.into_iter();
        let entry = list.find(|it| ConversationId(it.conversation) == group.into());
        [state.unwrap().name, entry.unwrap().name]
    };
    let kept = at_both_levels(|shards| {
        let group = create(shards);
        let erasure = shards.request(&alice, true);
        let hidden = names(shards, group);
        run(remove(shards, erasure));
        shards.purge();
        let is_stored = shards.stores("alice");
        shards.sign_in(&alice);
        assert_eq!(names(shards, create(shards)), ["alice & bob"; 2]);
        assert_eq!(names(shards, group), hidden);
        (hidden.join(""), is_stored)
    });
    assert_eq!(
        kept,
        [("alice & bob".repeat(2), true), (String::new(), false)]
    );
}

#[test]
fn a_hidden_user_is_in_no_list_of_members() {
    let (shards, [alice, bob, _]) = (Shards::new(), people());
    let group = shards.world().create(&bob, &[&alice]);
    shards.request(&alice, false);
    let page = shards.world().read_group(&bob, group, |store, it| {
        groups::read::members(store, it, &Bytes::new(), 9, 999)
    });
    assert_eq!(page.unwrap().members, [member(&bob, frame::Role::Owner)]);
}

#[test]
fn the_admin_succeeds_an_erased_owner_among_any_number_of_members() {
    let shards = Shards(RefCell::new(World::with(Settings {
        group_members: 5_000,
        known_users_only: true,
        ..World::new(4).settings
    })));
    let (owner, members) = (
        person("owner"),
        (0..4_200).map(|n| person(&format!("m{n}"))),
    );
    let members: Vec<_> = members.collect();
    let group = shards.world().create(&owner, &Vec::from_iter(&members));
    let last = members.iter().max_by_key(|it| it.user().key()).unwrap();
    shards.world().role(&owner, group, last, frame::Role::Admin);
    // The owner has never connected, and the addition is still in an outbox.
    shards.erase(&owner, false);
    let role = shards
        .world()
        .read_group(last, group, |_, it| Ok(it.member.role));
    assert_eq!(role, Ok(frame::Role::Owner.into()));
}

#[test]
fn an_erasure_is_not_revealed_to_another_app() {
    let (shards, [alice, ..]) = (Shards::new(), people());
    let spy = Person {
        app: "other",
        name: "spy".into(),
    };
    let old_id = shards.world().id();
    shards.sign_in(&alice);
    let probe = |user: UserId| {
        let operated = shards.commit(&spy, user.0, 1, Verb::React, "+1").answer;
        let mut world = shards.world();
        let send = world.send_command(&spy, user.0, old_id);
        (world.commit_send(&send, "x").answer, operated)
    };
    let unknown = probe(person("nobody").user());
    let erasure = shards.request(&alice, false);
    assert_eq!(probe(alice.user()), unknown);
    run(remove(&shards, erasure));
    assert_eq!(probe(alice.user()), unknown);
}

#[test]
fn a_reaction_that_is_in_flight_is_erased_with_its_user() {
    let (shards, [alice, bob, _]) = (Shards::at(4), people());
    let group = shards.world().create(&bob, &[&alice]);
    let target = shards.post(&bob, group, "text");
    sent(shards.commit(&alice, group.0, target, Verb::React, "+1"));
    shards.erase(&alice, false);
    assert_eq!(shards.shown(&bob, group.0), ["text"]);
}

#[test]
fn an_erased_message_takes_no_reaction() {
    let [alice, bob, _] = people();
    let answers = at_both_levels(|shards| {
        let group = shards.world().create(&bob, &[&alice]);
        let target = shards.post(&alice, group, "text");
        shards.erase(&alice, true);
        shards.act(&bob, group.0, target, Verb::React, "+1")
    });
    assert_eq!(answers, [Ok(()), Err(Code::MessageDeleted)]);
}

#[test]
fn a_direct_message_from_an_erased_name_takes_it_in_every_shard() {
    let (shards, [alice, bob, _]) = (Shards::at(4), people());
    shards.sign_in(&alice);
    let group = shards.group_apart(&bob, &[&alice]);
    shards.erase(&alice, true);
    shards.world().send(&alice, &bob, "I am new");
    shards.world().settle();
    let added = shards.world().op(&bob, group, Kind::Added, &[&alice]);
    assert_eq!(code(&added), Ok(()));
}

#[test]
fn a_later_change_of_an_encrypted_group_does_not_bring_an_erased_name_back() {
    let (shards, [alice, bob, _]) = (Shards::at(4), people());
    let group = shards.create_encrypted(&bob, &alice, "alice & bob");
    shards.erase(&alice, true);
    let left = shards.world().op(&bob, group, Kind::Left, &[]);
    assert_eq!(code(&left), Ok(()));
    shards.purge();
    assert!(!shards.stores("alice"));
}

#[test]
fn a_message_that_an_outbox_held_during_the_erasure_is_masked_in_live_delivery() {
    let node = &mut Node::new(16, 5);
    let [ann, bob] = ["ann", "bob"].map(|name| User::attach(node, name, 1));
    let group = group_of(node, ann.session, 1, &["bob"]).group;
    // Only the receiver's shard has closed the user when the other shards accept the message.
    let erasure = Erasure {
        id: 1,
        user: ann.id,
        messages: true,
        ..Erasure::default()
    };
    let step = Some(EraseStep::Close(erasure));
    node.propose(node.shard_of("bob"), Erase { step });
    let id = ann.say(node, group, "secret");
    let event = node.events(bob.session).pop().unwrap();
    assert_eq!((event.msg_id, &*event.sender_name), (id, ""));
    assert_eq!(described(&event), "(no text) (deleted)");
}
