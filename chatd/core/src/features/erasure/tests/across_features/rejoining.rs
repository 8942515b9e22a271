//! Tests users who return to a group or to a name, at the feature levels 4 and 5.

use super::*;
use crate::conversation::history;

pub(super) fn share_history(shards: &Shards, owner: &Person, others: &[&Person]) -> GroupId {
    let mut world = shards.world();
    let (group, id) = (world.create(owner, others), world.id());
    let op = groups::command::GroupOp {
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
    let create = groups::command::GroupOp {
        name: "team".into(),
        by_server: true,
        imported_id,
        ..world.op_command(&bob, group, id, Kind::Created)
    };
    assert_eq!(code(&world.commit_op(&create)), Ok(()));
    let message = crate::features::import::command::ImportMessage {
        app: alice.app.into(),
        sender_name: alice.name.clone(),
        to: group.0,
        msg_id: imported_id + 2,
        ..Default::default()
    };
    let home = world.home(group.key());
    world.apply(home, message, &crate::fixtures::world::message("secret"));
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
