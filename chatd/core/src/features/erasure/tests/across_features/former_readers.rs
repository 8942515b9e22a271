//! Tests that edits and deletions take a text from former members and blockers.

use super::*;
use crate::shard::conversation::departures::MAX_DEPARTURES;

const WITHOUT_TEXT: &str = "(no text) (edited)";

fn change(shards: &Shards, owner: &Person, group: GroupId, kind: Kind, people: &[&Person]) {
    assert_eq!(code(&shards.world().op(owner, group, kind, people)), Ok(()));
    shards.world().settle();
}

#[test]
fn an_edit_takes_the_replaced_text_from_a_former_member_and_does_not_give_the_new_one() {
    let [alice, bob, carol] = people();
    for (level, expected, is_stored) in [(6, "second (edited)", true), (7, WITHOUT_TEXT, false)] {
        let shards = &Shards::at(level);
        let group = shards.group_apart(&alice, &[&bob, &carol]);
        let id = shards.post(&alice, group, "first");
        let edit = |text| shards.act(&alice, group.0, id, Verb::Edit, text).unwrap();
        edit("second");
        change(shards, &alice, group, Kind::Removed, &[&bob, &carol]);
        change(shards, &alice, group, Kind::Added, &[&carol]);
        let events = shards.world().inbox(&bob).len();
        edit("third");
        for _ in 0..2 {
            assert_eq!(shards.shown(&bob, group.0), [expected]);
            assert_eq!(shards.shown(&carol, group.0), ["third (edited)"]);
            shards.purge();
        }
        assert_eq!(shards.stores("second"), is_stored);
        assert_eq!(shards.world().inbox(&bob).len(), events);

        change(shards, &alice, group, Kind::Added, &[&bob]);
        edit("fourth");
        assert_eq!(shards.shown(&bob, group.0), ["fourth (edited)"]);
    }
}

#[test]
fn an_edit_takes_the_replaced_text_from_a_blocker_who_still_gets_the_deletion() {
    let [alice, bob, _] = people();
    for (level, expected, is_stored) in [(6, "first", true), (7, WITHOUT_TEXT, false)] {
        let shards = &Shards::at(level);
        let id = shards.world().send(&alice, &bob, "first").msg_id;
        shards.world().settle();
        let block = Block {
            user: bob.user().0,
            other: alice.user().0,
            blocked: true,
            ..Block::default()
        };
        let home = shards.home(bob.user().key());
        code(&shards.world().apply(home, block, &Bytes::new())).unwrap();
        let act = |verb, text| shards.act(&alice, bob.user().0, id, verb, text).unwrap();
        act(Verb::Edit, "second");
        for _ in 0..2 {
            assert_eq!(shards.shown(&bob, alice.user().0), [expected]);
            assert_eq!(shards.shown(&alice, bob.user().0), ["second (edited)"]);
            shards.purge();
        }
        assert_eq!(shards.stores("first"), is_stored);
        act(Verb::Delete, "");
        assert_eq!(shards.shown(&bob, alice.user().0), ["(no text) (deleted)"]);
    }
}

#[test]
fn edits_and_deletions_reach_a_member_who_has_left_after_more_others_than_one_command_reads() {
    let (shards, [alice, bob, _]) = (&Shards::at(7), people());
    let group = shards.group_apart(&alice, &[&bob]);
    let ids = ["edited", "deleted", "expired"].map(|text| shards.post(&alice, group, text));
    // Real departures would take seconds. Each of the two lists gets its rows ahead of Bob's.
    let home = group.key();
    let keys = (1..=MAX_DEPARTURES as u64).flat_map(|user| {
        let departure = Key::posting(home.0, family::DEPARTURE, 4, user);
        [departure, group::former_member_key(group, UserId(user))]
    });
    let shard = shards.home(home);
    let mut store = shards.world().stores[&shard].clone();
    let (header, body) = (Bytes::new(), None);
    let empty = Row { header, body };
    store.overwrite(keys.map(|key| (key, empty.clone())));
    shards.world().replace(shard, store);
    change(shards, &alice, group, Kind::Removed, &[&bob]);

    let act = |id, verb| shards.act(&alice, group.0, id, verb, "new").unwrap();
    // Bob returns before the home has come to his departure, and leaves again.
    sent(shards.commit(&alice, group.0, ids[0], Verb::Edit, "new"));
    change(shards, &alice, group, Kind::Added, &[&bob]);
    change(shards, &alice, group, Kind::Removed, &[&bob]);
    act(ids[1], Verb::Delete);
    shards.expire(home);
    act(ids[2], Verb::Delete);
    let deleted = "(no text) (deleted)";
    assert_eq!(
        shards.shown(&bob, group.0),
        [WITHOUT_TEXT, deleted, deleted]
    );
}
