//! Tests that a reaction, which can be a text, goes when it is taken back and with its message.

use super::{moderation::command, *};
use crate::{
    rows::removed::{self, Removed},
    shard::keys::Values as _,
};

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
