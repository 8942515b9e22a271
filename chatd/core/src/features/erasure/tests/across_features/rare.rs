//! Tests the cases of deletion and erasure that need several rare conditions at once.

use super::*;
use crate::features::groups;
use crate::schema::command::accounts::RevokeDevice;
use crate::schema::rows::erasure::{self, Erased};

#[test]
fn finalization_keeps_the_reactions_of_a_new_account() {
    let (shards, [alice, bob, _]) = (Shards::at(3), people());
    shards.sign_in(&alice);
    shards.erase(&alice, false);
    shards.sign_in(&alice);
    let group = shards.world().create(&bob, &[&alice]);
    let target = shards.post(&bob, group, "text");
    shards
        .act(&alice, group.0, target, Verb::React, "+1")
        .unwrap();
    let before = shards.shown(&bob, group.0);
    shards.finalize();
    assert_eq!(shards.shown(&bob, group.0), before);
}

#[test]
fn a_deletion_after_an_expiry_reveals_no_erasure_to_another_app() {
    let (shards, [alice, ..]) = (Shards::at(4), people());
    let spy = Person {
        app: "other",
        name: "spy".into(),
    };
    shards.sign_in(&alice);
    shards.expire(alice.user().key());
    let home = shards.home(alice.user().key());
    let nobody = (0..)
        .map(|n| person(&format!("n{n}")))
        .find(|it| shards.home(it.user().key()) == home)
        .unwrap();
    shards.request(&alice, false);
    let probe = |who: &Person| shards.act(&spy, who.user().0, 1, Verb::Delete, "");
    assert_eq!(probe(&alice), probe(&nobody));
}

#[test]
fn a_stranger_learns_nothing_by_deleting_in_an_empty_group() {
    let (shards, [alice, _, carol]) = (Shards::at(4), people());
    let group = shards.world().create(&alice, &[]);
    let target = shards.post(&alice, group, "text");
    shards.world().op(&alice, group, Kind::Left, &[]);
    let real = [target, target + 1].map(|it| shards.act(&carol, group.0, it, Verb::Delete, ""));
    shards.expire(group.key());
    let bogus = shards.commit(&carol, group.0, 1, Verb::Delete, "");
    assert_eq!(
        (real, code(&bogus), bogus.outbox.len()),
        ([Err(Code::NotMember); 2], Err(Code::NotMember), 0)
    );
}

#[test]
fn a_device_of_an_erased_name_can_be_revoked() {
    let (shards, [alice, ..]) = (Shards::at(4), people());
    shards.sign_in(&alice);
    shards.erase(&alice, true);
    let revoke = Account {
        app: alice.app.into(),
        user: alice.user().0,
        name: alice.name.clone(),
        change: Some(AccountChange::RevokeDevice(RevokeDevice {
            device: 7,
            even_unknown: true,
            ..RevokeDevice::default()
        })),
    };
    let home = shards.home(alice.user().key());
    let mut world = shards.world();
    assert_eq!(code(&world.apply(home, revoke, &Bytes::new())), Ok(()));
    world.ts_ms += 10;
    let attach = Attach {
        app: alice.app.into(),
        name: alice.name.clone(),
        user: alice.user().0,
        device: 7,
        issued_ms: Some(world.ts_ms),
        ..Attach::default()
    };
    assert_eq!(
        code(&world.apply(home, attach, &Bytes::new())),
        Err(Code::BadToken)
    );
}

#[test]
fn an_encrypted_group_keeps_a_name_that_only_resembles_that_of_a_direct_conversation() {
    let (shards, [_, bob, carol]) = (Shards::at(4), people());
    let sales = person("sales");
    shards.sign_in(&sales);
    let group = shards.create_encrypted(&bob, &carol, "sales & marketing");
    shards.erase(&sales, true);
    let state = shards
        .world()
        .read_group(&bob, group, |store, it| Ok(groups::read::state(store, it)?));
    assert_eq!(state.unwrap().name, "sales & marketing");
}

#[test]
fn a_new_account_is_reported_if_its_own_shard_was_finalized_last() {
    let (shards, [alice, bob, _]) = (Shards::at(3), people());
    shards.sign_in(&alice);
    let group = shards.group_apart(&bob, &[&alice]);
    shards.erase(&alice, false);
    // The group's home had already been finalized when it reopened the user.
    let (home, key) = (
        shards.home(group.key()),
        erasure::erased_key(alice.user().key()),
    );
    let mut store = shards.world().stores[&home].clone();
    let erased = Erased {
        is_vacant: true,
        ..erasure::load_erased(&store, alice.user()).unwrap().unwrap()
    };
    store.overwrite([(
        key,
        Row {
            header: erased.encode_to_vec().into(),
            body: None,
        },
    )]);
    shards.world().replace(home, store);
    shards.finalize();
    let add = || code(&shards.world().op(&bob, group, Kind::Added, &[&alice]));
    assert_eq!(add(), Err(Code::NotFound));
    shards.sign_in(&alice);
    assert_eq!(add(), Ok(()));
}

#[test]
fn replicas_write_the_same_overlay_whether_or_not_they_have_rewritten_it() {
    let [alice, bob, carol] = people();
    for reactors in [vec![&alice], vec![&alice, &bob]] {
        let overlays = [false, true].map(|has_rewritten| {
            let shards = Shards::at(4);
            let group = shards.world().create(&bob, &[&alice, &carol]);
            let target = shards.post(&bob, group, "text");
            shards.world().settle();
            shards.erase(&carol, false);
            for who in &reactors {
                shards
                    .act(who, group.0, target, Verb::React, &who.name)
                    .unwrap();
            }
            shards.erase(&alice, false);
            let before = shards.world().stores.clone();
            shards.purge();
            if !has_rewritten {
                for (shard, old) in before {
                    let mut store = shards.world().stores[&shard].clone();
                    let old = old.rows().filter(|(key, _)| {
                        [family::OVERLAY, family::REACTIONS].contains(&key.family)
                    });
                    store.overwrite(old.map(|(key, row)| (*key, row.clone())));
                    shards.world().replace(shard, store);
                }
            }
            shards.erase(&carol, false);
            shards
                .act(&bob, group.0, target, Verb::Edit, "edited")
                .unwrap();
            let world = shards.world();
            let rows = world.stores.values().flat_map(MemoryStore::rows);
            let overlays = rows.filter(|(key, _)| key.family == family::OVERLAY);
            Vec::from_iter(overlays.map(|(_, row)| row.header.clone()))
        });
        assert_eq!(overlays[0], overlays[1]);
    }
}

#[test]
fn a_name_stays_closed_while_the_cutoff_of_its_erasure_is_in_the_future() {
    for is_from_own_shard in [false, true] {
        let (shards, [alice, bob, _]) = (Shards::at(4), people());
        shards.sign_in(&alice);
        let group = shards.group_apart(&bob, &[&alice]);
        shards.world().ts_ms += 60_000;
        if is_from_own_shard {
            shards.world().send(&bob, &alice, "from a wrong clock");
        } else {
            shards.post(&bob, group, "from a wrong clock");
        }
        shards.world().ts_ms -= 60_000;
        shards.erase(&alice, true);
        shards.world().ts_ms += 59_000;
        assert_eq!(shards.try_sign_in(&alice), Err(Code::Unavailable));
        shards.world().ts_ms += 7_000;
        shards.sign_in(&alice);
        let group = shards.world().create(&alice, &[&bob]);
        shards.post(&alice, group, "new");
        assert_eq!(shards.shown(&bob, group.0), ["new"]);
    }
}

#[test]
fn a_name_stays_closed_after_an_erasure_during_which_the_clock_was_ahead() {
    let (shards, [alice, bob, _]) = (Shards::at(4), people());
    shards.world().ts_ms += 60_000;
    shards.world().send(&alice, &bob, "from a wrong clock");
    shards.erase(&alice, true);
    shards.world().ts_ms -= 30_000;
    assert_eq!(shards.try_sign_in(&alice), Err(Code::Unavailable));
    shards.world().ts_ms += 30_000;
    shards.sign_in(&alice);
}
