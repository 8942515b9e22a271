//! Tests that a reaction, which can be a text, goes when it is taken back and with its message.

use super::moderation::command;
use super::*;
use crate::features::erasure::imported;
use crate::features::operations::read::list_reactions;
use crate::runtime::fixtures::world::message;
use crate::schema::command::groups::GroupOp;
use crate::schema::command::import::ImportMessage;
use crate::schema::rows::keys::Values as _;
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::removed::{self, Removed};
use crate::schema::settings::subscription::Subscription;
use crate::shard::conversation::history;

#[test]
fn a_reaction_that_is_taken_back_leaves_a_former_member_from_level_5_on() {
    let [alice, bob, carol] = people();
    let shown = [4, 5].map(|level| {
        let shards = Shards::at(level);
        let group = shards.group_apart(&alice, &[&bob, &carol]);
        let target = shards.post(&alice, group, "text");
        let act = |verb| shards.act(&carol, group.0, target, verb, "rude").unwrap();
        act(Verb::React);
        shards.world().op(&alice, group, Kind::Removed, &[&bob]);
        act(Verb::Unreact);
        shards.shown(&bob, group.0).concat()
    });
    assert_eq!(shown, ["text rude×1", "text"]);
}

#[test]
fn the_reactions_of_a_deleted_message_are_hidden_at_once_and_purged_from_level_5_on() {
    let [alice, bob, _] = people();
    for deletes_group in [false, true] {
        let shards = Shards::at(4);
        let group = shards.group_apart(&alice, &[&bob]);
        let endpoint = Endpoint {
            id: 9,
            app: "default".into(),
            events: EventKind::MessageReacted.bit(),
            ..Endpoint::default()
        };
        let change = WebhookChange {
            endpoint,
            ..WebhookChange::default()
        };
        let home = shards.home(group.key());
        shards.world().apply(home, change, &Bytes::new());
        let target = shards.post(&alice, group, "text");
        for (verb, text) in [
            (Verb::React, "insult"),
            (Verb::React, "first insult"),
            (Verb::Unreact, "first insult"),
        ] {
            shards.act(&bob, group.0, target, verb, text).unwrap();
        }
        let is_read = || {
            let mut events = shards.world().inbox(&alice).into_iter();
            events.any(|it| format!("{:?}", it.to_frame()).contains("insult"))
        };
        assert!(is_read());
        if deletes_group {
            let mut op = command(&shards, group, Kind::Removed, &[&alice, &bob]);
            (op.deletes, op.by_server) = (true, true);
            code(&shards.world().commit_op(&op)).unwrap();
        } else {
            shards
                .act(&alice, group.0, target, Verb::Delete, "")
                .unwrap();
        }
        shards.purge();
        assert!(!is_read() && shards.stores("insult"), "{deletes_group}");
        shards.finalize_at(5);
        shards.purge();
        assert!(!shards.stores("insult"), "{deletes_group}");
    }
}

#[test]
fn the_deletion_of_a_message_schedules_the_ids_of_its_reactions_for_the_purge() {
    let (shards, [alice, bob, _]) = (Shards::at(5), people());
    let group = shards.group_apart(&alice, &[&bob]);
    shards.purge();
    let target = shards.post(&alice, group, "text");
    shards.world().ts_ms += 3_600_000;
    let reaction = sent(shards.commit(&bob, group.0, target, Verb::React, "insult")).msg_id;
    shards
        .act(&alice, group.0, target, Verb::Delete, "")
        .unwrap();
    let world = shards.world();
    let row = world
        .store_of(alice.user())
        .load::<Removed>(&removed::key());
    let waiting = row.unwrap().unwrap().waiting;
    let covers = |id| waiting.iter().any(|it| (it.first..=it.last).contains(&id));
    assert!(covers(reaction) && !covers(target - 1), "{waiting:?}");
}

fn subscribe_to_reactions(shards: &Shards, home: InboxKey) {
    let endpoint = Endpoint {
        id: 9,
        app: "default".into(),
        events: EventKind::MessageReacted.bit(),
        ..Endpoint::default()
    };
    let change = WebhookChange {
        endpoint,
        ..WebhookChange::default()
    };
    let home = shards.home(home);
    shards.world().apply(home, change, &Bytes::new());
}

#[test]
fn a_queued_reaction_to_a_direct_message_goes_with_that_message() {
    let [alice, bob, _] = people();
    let kept = [&alice, &bob].map(|actor| {
        let shards = Shards::at(5);
        subscribe_to_reactions(&shards, bob.user().key());
        let target = shards.world().send(&alice, &bob, "text").msg_id;
        shards.world().settle();
        // The receiver's shard commits the operations of both users.
        let act = |who: &Person, verb, text: &str| {
            let peer = if who.name == "bob" { &alice } else { &bob };
            let op = shards.build_operation(who, peer.user().0, target, verb, text);
            let home = shards.home(bob.user().key());
            code(&shards.world().apply(home, op.0, &op.1)).unwrap();
            shards.world().settle();
        };
        act(actor, Verb::React, "insult");
        act(&alice, Verb::Delete, "");
        shards.purge();
        shards.stores("insult")
    });
    assert_eq!(kept, [false, false]);
}

/// The overlay after a user has hidden a message with an erased user's reaction, before and after the rewrite for
/// that erasure. `then` gets the shards and that user.
fn hidden_overlays(level: u32, then: impl Fn(&Shards, UserId)) -> [Bytes; 2] {
    let [alice, bob, carol] = people();
    [false, true].map(|is_rewritten| {
        let shards = Shards::at(level);
        let group = rejoining::share_history(&shards, &alice, &[&carol]);
        let target = shards.post(&alice, group, "text");
        shards.world().op(&alice, group, Kind::Added, &[&bob]);
        shards.world().settle();
        let reacted = shards.act(&carol, group.0, target, Verb::React, "rare");
        reacted.unwrap();
        shards.erase(&carol, false);
        if is_rewritten {
            shards.purge();
        }
        shards.act(&bob, group.0, target, Verb::Hide, "").unwrap();
        then(&shards, bob.user());
        let log = Log::Inbox(bob.user().key());
        let key = Target::new(log, group.into(), MsgId(target)).key();
        shards.world().row(&key, bob.user().key()).unwrap().header
    })
}

#[test]
fn hiding_a_message_of_the_earlier_history_writes_the_same_row_before_and_after_a_rewrite() {
    let [before, after] = hidden_overlays(5, |_, _| {});
    assert_eq!(before, after);
}

#[test]
fn the_rows_that_differ_at_level_4_are_equal_after_the_first_round_of_level_6() {
    let [before, after] = hidden_overlays(4, |_, _| {});
    assert_ne!(before, after);
    let [before, after] = hidden_overlays(4, |shards, user| {
        shards.finalize_at(6);
        shards.purge();
        assert!(removed::is_full_round(shards.world().store_of(user)).unwrap());
    });
    assert_eq!(before, after);
}

#[test]
fn a_reaction_after_its_groups_deletion_has_the_same_effect_before_and_after_a_rewrite() {
    let [alice, bob, _] = people();
    let events = [false, true].map(|is_rewritten| {
        let shards = Shards::at(5);
        let group = shards.group_apart(&alice, &[&bob]);
        let target = shards.post(&alice, group, "text");
        let act = |verb| shards.act(&bob, group.0, target, verb, "rare").unwrap();
        act(Verb::React);
        // The member's shard has a deletion that the home has lost.
        let deleted = rows::moderation::DeletedGroup {
            group: group.0,
            through: target,
            ..Default::default()
        };
        let key = rows::moderation::deleted_key(group);
        let (shard, header) = (shards.home(bob.user().key()), deleted.encode_to_vec());
        let mut store = shards.world().stores[&shard].clone();
        let (header, body) = (header.into(), None);
        store.overwrite([(key, Row { header, body })]);
        let old = store.clone();
        store.overwrite(
            old.rows()
                .filter(|_| is_rewritten)
                .filter_map(|(key, row)| {
                    Some((*key, redact(key, &row.header, &Source(&old, row))?))
                }),
        );
        shards.world().replace(shard, store);
        act(Verb::Unreact);
        let world = shards.world();
        let head = history::read_head(world.store_of(bob.user()), bob.user().key());
        head.unwrap().seq
    });
    assert_eq!(events[0], events[1]);
}

#[test]
fn the_backend_lists_no_reaction_of_a_deleted_message() {
    let (shards, [alice, bob, _]) = (Shards::at(5), people());
    let group = shards.group_apart(&alice, &[&bob]);
    let target = shards.post(&alice, group, "text");
    let counts = [Verb::React, Verb::Delete].map(|verb| {
        shards.act(&alice, group.0, target, verb, "rude").unwrap();
        let (home, world) = (shards.home(group.key()), shards.world());
        let users = list_reactions(&world.stores[&home], group, MsgId(target), UserId(0));
        users.unwrap().len()
    });
    assert_eq!(counts, [1, 0]);
}

#[test]
fn a_finalization_purges_the_reactions_of_messages_whose_own_round_has_ended() {
    let (shards, [alice, bob, _]) = (Shards::at(4), people());
    let group = shards.group_apart(&alice, &[&bob]);
    let target = shards.post(&alice, group, "text");
    for (verb, text) in [(Verb::React, "insult"), (Verb::Delete, "")] {
        shards.act(&alice, group.0, target, verb, text).unwrap();
    }
    shards.purge();
    run(async {
        shards.pause().await;
        Ok(())
    });
    shards.finalize_at(5);
    shards.purge();
    assert!(!shards.stores("insult"));
}

#[test]
fn an_export_has_the_imported_reactions_of_a_user_without_an_account() {
    let (shards, [alice, bob, _]) = (Shards::at(5), people());
    let (id, imported_id) = (shards.world().id(), MsgId::imported(1_600_000_000_000, 0).0);
    let group = GroupId::of(bob.user(), id);
    let create = GroupOp {
        name: "team".into(),
        by_server: true,
        imported_id,
        ..shards.world().op_command(&bob, group, id, Kind::Created)
    };
    code(&shards.world().commit_op(&create)).unwrap();
    let (home, msg_id) = (shards.home(group.key()), imported_id + 2);
    let import = ImportMessage {
        app: bob.app.into(),
        sender_name: bob.name.clone(),
        to: group.0,
        msg_id,
        ..Default::default()
    };
    code(&shards.world().apply(home, import, &message("text"))).unwrap();
    let (mut op, body) = shards.build_operation(&alice, group.0, msg_id, Verb::React, "rare");
    (op.is_imported, op.by_server) = (true, true);
    code(&shards.world().apply(home, op, &body)).unwrap();
    let (app, mut events) = (Subscription::hash_of(bob.app), Vec::new());
    let store = &shards.world().stores[&home];
    imported::search(store, app, alice.user(), Default::default(), &mut events).unwrap();
    assert!(format!("{events:?}").contains("rare"), "{events:?}");
}
