//! Tests users who return to a group or to a name, at the feature levels 4 and 5.

use super::*;
use crate::schema::command::groups::GroupOp;
use crate::shard::conversation::history;

pub(super) fn share_history(shards: &Shards, owner: &Person, others: &[&Person]) -> GroupId {
    let mut world = shards.world();
    let (group, id) = (world.create(owner, others), world.id());
    let op = GroupOp {
        permissions: Some(frame::GroupPermissions {
            earlier_history: Some(true),
            ..Default::default()
        }),
        ..world.op_command(owner, group, id, Kind::Unspecified)
    };
    assert_eq!(code(&world.commit_op(&op)), Ok(()));
    group
}

#[test]
fn a_message_of_an_earlier_membership_stays_deleted_and_only_its_own_copy_stops_counting() {
    let [alice, bob, _] = people();
    let counts = [4, 5].map(|level| {
        let shards = Shards::at(level);
        let group = share_history(&shards, &alice, &[&bob]);
        let unread = || {
            messages::conversations::unread_of(
                shards.world().store_of(bob.user()),
                bob.user(),
                &[group.into()],
            )
            .unwrap()[0]
        };
        let [_, secret] = ["kept", "secret"].map(|it| shards.post(&alice, group, it));
        shards.world().op(&alice, group, Kind::Removed, &[&bob]);
        let missed = shards.post(&alice, group, "missed");
        shards.world().op(&alice, group, Kind::Added, &[&bob]);
        shards.world().settle();
        shards.act(&bob, group.0, secret, Verb::Hide, "").unwrap();
        shards
            .act(&alice, group.0, secret, Verb::Delete, "")
            .unwrap();
        assert_eq!(shards.shown(&bob, group.0), ["kept", "(no text) (deleted)"]);
        let before = unread();
        shards
            .act(&alice, group.0, missed, Verb::Delete, "")
            .unwrap();
        (before, unread())
    });
    assert_eq!(counts, [(2, 1), (1, 1)]);
}

#[test]
fn a_new_account_reacts_to_earlier_history_until_it_is_erased_too() {
    let [alice, bob, _] = people();
    let shown = [4, 5].map(|level| {
        let shards = Shards::at(level);
        let group = share_history(&shards, &bob, &[&alice]);
        let target = shards.post(&bob, group, "text");
        let react = |emoji| {
            shards
                .act(&alice, group.0, target, Verb::React, emoji)
                .unwrap()
        };
        ["rare", "+1"].into_iter().for_each(react);
        shards.erase(&alice, false);
        shards.sign_in(&alice);
        shards.world().op(&bob, group, Kind::Added, &[&alice]);
        react("+1");
        shards.purge();
        assert!(!shards.stores("rare"));
        let shown = shards.shown(&bob, group.0).concat();
        shards.erase(&alice, false);
        assert_eq!(shards.shown(&bob, group.0), ["text"]);
        shown
    });
    assert_eq!(shown, ["text", "text +1×1"]);
}

#[test]
fn a_revocation_without_the_erased_name_holds_for_a_new_account() {
    let [alice, ..] = people();
    let answers = [4, 5].map(|level| {
        let shards = Shards::at(level);
        shards.sign_in(&alice);
        shards.erase(&alice, true);
        let revoke = Account {
            app: alice.app.into(),
            user: alice.user().0,
            name: String::new(),
            change: Some(AccountChange::TokensNotBefore(u64::MAX)),
        };
        let home = shards.home(alice.user().key());
        let revoked = code(&shards.world().apply(home, revoke, &Bytes::new()));
        (revoked, shards.try_sign_in(&alice))
    });
    assert_eq!(
        answers,
        [(Err(Code::NotFound), Ok(())), (Ok(()), Err(Code::BadToken))]
    );
}

#[test]
fn an_imported_author_without_an_inbox_can_be_erased() {
    let ([alice, bob, _], shards) = (people(), Shards::at(4));
    let mut world = shards.world();
    let (id, imported_id) = (world.id(), MsgId::imported(1_600_000_000_000, 0).0);
    let group = GroupId::of(bob.user(), id);
    let create = GroupOp {
        name: "team".into(),
        by_server: true,
        imported_id,
        ..world.op_command(&bob, group, id, Kind::Created)
    };
    assert_eq!(code(&world.commit_op(&create)), Ok(()));
    let message = crate::schema::command::import::ImportMessage {
        app: alice.app.into(),
        sender_name: alice.name.clone(),
        to: group.0,
        msg_id: imported_id + 2,
        ..Default::default()
    };
    let home = world.home(group.key());
    world.apply(
        home,
        message,
        &crate::runtime::fixtures::world::message("secret"),
    );
    world.settle();
    drop(world);
    assert_eq!(shards.shown(&bob, group.0), ["secret"]);
    shards.erase(&alice, true);
    shards.purge();
    assert!(!shards.stores("secret") && !shards.stores("alice"));
}

#[test]
fn a_newcomer_answers_in_a_thread_only_from_level_5_on() {
    use chat_proto::body;
    let [alice, bob, _] = people();
    let answers = [4, 5].map(|level| {
        let shards = Shards::at(level);
        let group = shards.world().create(&alice, &[]);
        let message = frame::Message {
            thread: shards.post(&alice, group, "root"),
            ..Default::default()
        };
        let sealed = body::seal_short(
            body::SCHEME_MESSAGE,
            &prost::Message::encode_to_vec(&message),
        );
        let mut world = shards.world();
        world.op(&alice, group, Kind::Added, &[&bob]);
        [&bob, &alice, &bob].map(|who| {
            let (id, home) = (world.id(), world.home(group.key()));
            let send = world.send_command(who, group.0, id);
            code(&world.apply(home, send, &sealed)).is_ok()
        })
    });
    assert_eq!(answers, [[false, true, false], [false, true, true]]);
}

#[test]
fn a_hidden_message_of_the_earlier_history_takes_no_edit_after_the_inbox_has_expired() {
    let (shards, [alice, bob, carol]) = (Shards::at(5), people());
    let is_apart = |it: &GroupId| shards.home(it.key()) != shards.home(bob.user().key());
    let mut groups = (0..100).map(|_| share_history(&shards, &alice, &[]));
    let group = groups.find(is_apart).unwrap();
    let [hidden, shown] = ["hidden", "shown"].map(|it| shards.post(&alice, group, it));
    shards
        .world()
        .op(&alice, group, Kind::Added, &[&bob, &carol]);
    shards.world().settle();
    shards.act(&bob, group.0, hidden, Verb::Hide, "").unwrap();
    shards.expire(bob.user().key());
    let heads = || {
        [&bob, &carol].map(|it| {
            let head = history::read_head(shards.world().store_of(it.user()), it.user().key());
            head.unwrap().seq
        })
    };
    let [of_bob, of_carol] = heads();
    for target in [hidden, shown] {
        shards
            .act(&alice, group.0, target, Verb::Edit, "new")
            .unwrap();
    }
    assert_eq!(heads(), [of_bob + 1, of_carol + 2]);
}

#[test]
fn a_home_lists_who_has_hidden_a_message_only_from_level_5_on() {
    let [alice, bob, _] = people();
    let counts = [4, 5].map(|level| {
        let shards = Shards::at(level);
        let group = shards.world().create(&alice, &[&bob]);
        let target = shards.post(&alice, group, "text");
        shards.act(&bob, group.0, target, Verb::Hide, "").unwrap();
        let (home, world) = (shards.home(group.key()), shards.world());
        let rows = world.stores[&home].rows();
        rows.filter(|it| it.0.family == family::CHANNEL_INDEX)
            .count()
    });
    assert_eq!(counts, [1, 2]);
}

#[test]
fn a_new_account_gets_the_edits_of_a_message_that_the_erased_one_had_hidden() {
    let (shards, [alice, bob, _]) = (Shards::at(5), people());
    let group = share_history(&shards, &alice, &[&bob]);
    let target = shards.post(&alice, group, "text");
    shards.act(&bob, group.0, target, Verb::Hide, "").unwrap();
    shards.erase(&bob, false);
    shards.sign_in(&bob);
    shards.world().op(&alice, group, Kind::Added, &[&bob]);
    let edited = shards.act(&alice, group.0, target, Verb::Edit, "the edit");
    edited.unwrap();
    let last = shards.world().inbox(&bob).pop().unwrap();
    assert!(format!("{:?}", last.to_frame()).contains("the edit"));
}

#[test]
fn the_leader_takes_erased_names_and_covered_texts_out_of_the_backends_messages() {
    let (shards, [alice, bob, _]) = (Shards::at(5), people());
    shards.sign_in(&alice);
    shards.erase(&alice, true);
    let mut world = shards.world();
    let id = world.id();
    let send = Send {
        by_server: true,
        ..world.send_command(&alice, bob.user().0, id)
    };
    let import = crate::schema::command::import::ImportMessage {
        app: alice.app.into(),
        sender_name: alice.name.clone(),
        to: bob.user().0,
        to_name: bob.name.clone(),
        msg_id: MsgId::imported(1_600_000_000_000, 0).0,
        ..Default::default()
    };
    let store = world.store_of(bob.user());
    let floors = rows::erasure::read_tombstones(store).unwrap();
    let has_bodies = [send.into(), import.into()].map(|mut command| {
        let mut body = crate::runtime::fixtures::world::message("secret");
        crate::runtime::dispatch::screening::omit_erased_names(
            store,
            &floors,
            &mut command,
            &mut body,
        )
        .unwrap();
        assert!(!format!("{command:?}").contains("alice"), "{command:?}");
        !body.is_empty()
    });
    assert_eq!(has_bodies, [true, false]);
}

#[test]
fn a_direct_reply_names_no_future_root_after_an_expiry() {
    let (shards, [alice, bob, _]) = (Shards::at(5), people());
    let root = shards.world().send(&alice, &bob, "root").msg_id;
    shards.world().settle();
    shards.expire(bob.user().key());
    let mut world = shards.world();
    world.ts_ms += 60_000;
    let answers = [root, i64::MAX / 2].map(|thread| {
        let message = frame::Message {
            thread,
            ..Default::default()
        };
        let sealed = body::seal_short(body::SCHEME_MESSAGE, &message.encode_to_vec());
        let (id, home) = (world.id(), world.home(bob.user().key()));
        let send = world.send_command(&alice, bob.user().0, id);
        code(&world.apply(home, send, &sealed))
    });
    assert_eq!(answers, [Ok(()), Err(Code::NotFound)]);
}
