//! Tests what an erasure must not undo: bans, mutes, removals, the backend's choice of owners, and a new account.

use super::moderation::command;
use super::*;
use crate::features::{accounts, directory};
use crate::rpc::request::account::AccountRead;
use crate::schema::command::sanction::SanctionChange;
use crate::schema::rows::directory::List;
use crate::schema::settings::subscription::Subscription;

#[test]
fn an_erasure_removes_the_name_and_reason_of_a_ban_and_from_level_7_on_leaves_it_in_force() {
    let [alice, bob, carol] = people();
    for (level, expected) in [(4, Ok(())), (6, Ok(())), (7, Err(Code::Banned))] {
        let shards = Shards::at(level);
        let group = shards.world().create(&alice, &[&bob]);
        shards.sign_in(&carol);
        let named = |kind| {
            let mut op = command(&shards, group, kind, &[&carol]);
            op.sanction = (kind == Kind::Removed).then(|| SanctionChange {
                ban: true,
                reason: "the reason".into(),
                ..Default::default()
            });
            code(&shards.world().commit_op(&op))
        };
        named(Kind::Removed).unwrap();
        assert_eq!(named(Kind::Added), Err(Code::Banned));
        // The upgrade, and a second erasure, neither bring a ban back nor end it.
        for _ in 0..2 {
            shards.erase(&carol, true);
            shards.purge();
            assert!(!shards.stores("the reason") && !shards.stores("carol"));
            shards.world().ts_ms += 60_000;
            shards.sign_in(&carol);
            shards.finalize_at(7);
        }
        assert_eq!(named(Kind::Added), expected);
    }
}

#[test]
fn a_ban_and_a_mute_in_the_app_outlast_an_erasure_until_the_backend_lifts_them() {
    let (shards, carol) = (Shards::at(7), person("carol"));
    let (user, app) = (carol.user(), carol.app);
    let home = shards.home(user.key());
    let sanction = |ban, lift| {
        let account = Account {
            app: app.into(),
            user: user.0,
            name: String::new(),
            change: Some(AccountChange::Sanction(SanctionChange {
                ban,
                lift,
                reason: "the reason".into(),
                ..Default::default()
            })),
        };
        code(&shards.world().apply(home, account, &Bytes::new())).unwrap();
    };
    // The number of entries in the app's list, and whether each of the user's sanctions is a ban.
    let listed = || {
        let store = &shards.world().stores[&home];
        let list =
            directory::read::page(store, Subscription::hash_of(app), List::Sanctioned, None, 9);
        let read = AccountRead::Sanctions {
            app: app.into(),
            now_ms: 0,
        };
        let Ok(Body::SanctionsPage(page)) = accounts::read::read(store, user, &read) else {
            panic!("no page");
        };
        let kinds = Vec::from_iter(page.sanctions.iter().map(|it| it.ban));
        (list.unwrap().entries.len(), kinds)
    };
    shards.sign_in(&carol);
    sanction(true, false);
    sanction(false, false);
    shards.erase(&carol, true);
    shards.purge();
    assert!(!shards.stores("the reason") && !shards.stores("carol"));
    shards.world().ts_ms += 60_000;
    assert_eq!(shards.try_sign_in(&carol), Err(Code::Banned));
    assert_eq!(listed(), (1, vec![true, false]));
    sanction(true, true);
    shards.sign_in(&carol);
    assert_eq!(listed(), (1, vec![false]));
    sanction(true, false);
    assert_eq!(listed(), (1, vec![true, false]));
    sanction(true, true);
    sanction(false, true);
    assert_eq!(listed(), (0, vec![]));
}

#[test]
fn a_removal_outlasts_an_erasure_and_an_erasure_is_no_removal() {
    let [alice, bob, carol] = people();
    for (level, expected) in [(6, Ok(())), (7, Err(Code::NotAllowed))] {
        let shards = Shards::at(level);
        let group = shards.world().create(&alice, &[&bob, &carol]);
        let mut open = command(&shards, group, Kind::Unspecified, &[]);
        open.permissions = Some(frame::GroupPermissions {
            open: Some(true),
            ..Default::default()
        });
        for op in [open, command(&shards, group, Kind::Removed, &[&bob])] {
            code(&shards.world().commit_op(&op)).unwrap();
        }
        let returns = [&bob, &carol].map(|who| {
            shards.erase(who, true);
            shards.world().ts_ms += 60_000;
            shards.sign_in(who);
            let mut join = command(&shards, group, Kind::Added, &[who]);
            (join.actor, join.actor_name, join.is_join) = (who.user().0, who.name.clone(), true);
            code(&shards.world().commit_op(&join))
        });
        assert_eq!(returns, [expected, Ok(())]);
    }
}

#[test]
fn nobody_succeeds_an_erased_owner_where_the_backend_manages_the_roles() {
    use frame::Allowed::{Backend, Owners};
    let [alice, bob, _] = people();
    for (level, manage, owners) in [(6, Backend, 1), (7, Owners, 1), (7, Backend, 0)] {
        let shards = Shards::at(level);
        let id = shards.world().create(&alice, &[&bob]);
        let as_backend = |mut op: GroupOp| {
            op.by_server = true;
            code(&shards.world().commit_op(&op))
        };
        let mut configure = command(&shards, id, Kind::Unspecified, &[]);
        configure.permissions = Some(frame::GroupPermissions {
            manage: manage.into(),
            ..Default::default()
        });
        as_backend(configure).unwrap();
        let removal = command(&shards, id, Kind::Removed, &[&alice]);
        assert_eq!(as_backend(removal), Err(Code::LastOwner));
        shards.erase(&alice, false);
        let key = group::group_key(id);
        let row = shards.world().row(&key, id.key()).unwrap();
        let row: group::Group = keys::decode(&key, &row).unwrap();
        assert_eq!((row.members, row.owners), (1, owners));
    }
}

#[test]
fn an_erasure_says_whether_the_name_had_an_account_and_a_repeated_key_spares_a_new_one() {
    let (shards, [alice, bob, _]) = (Shards::at(7), people());
    let erase = |who: &Person, key| {
        let new = Erasure {
            app: who.app.into(),
            user: who.user().0,
            messages: true,
            requested_ms: shards.world().ts_ms,
            key,
            ..Erasure::default()
        };
        let erasure = run(request(&shards, new));
        run(remove(&shards, erasure.clone()));
        shards.world().ts_ms += 60_000;
        erasure
    };
    shards.sign_in(&alice);
    let first = erase(&alice, 1);
    assert!(!first.is_unknown && !erase(&alice, 0).is_unknown);
    assert!(erase(&bob, 0).is_unknown && erase(&bob, 0).is_unknown);
    shards.sign_in(&alice);
    shards.world().send(&alice, &alice, "new");
    assert_eq!(erase(&alice, 1).id, first.id);
    assert_eq!(shards.world().texts(&alice), ["new"]);
}
