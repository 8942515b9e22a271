//! Tests that an erasure with messages covers the names of groups and the reasons that the user has written.

use chat_proto::event::MAX_NAME_BYTES;

use super::*;
use crate::features::groups;
use crate::runtime::fixtures::world::group_state;
use crate::schema::command::sanction::SanctionChange;

fn build_op(shards: &Shards, actor: &Person, group: Option<GroupId>, kind: Kind) -> GroupOp {
    let mut world = shards.world();
    let id = world.id();
    let group = group.unwrap_or_else(|| GroupId::of(actor.user(), id));
    world.op_command(actor, group, id, kind)
}

fn commit(shards: &Shards, op: &GroupOp) -> frame::GroupState {
    let state = group_state(shards.world().commit_op(op));
    shards.world().settle();
    state
}

/// The name of a group at its home and in the inbox of a member.
fn read_names(shards: &Shards, who: &Person, group: GroupId) -> [String; 2] {
    let (user, after) = (who.user(), 0);
    let listed = run(ask(shards, Query::Groups { user, after })).groups;
    let listed = listed.into_iter().find(|it| it.group == group.0).unwrap();
    let world = shards.world();
    let state = world.read_group(who, group, |store, it| Ok(groups::read::state(store, it)?));
    [state.unwrap().name, listed.name]
}

#[test]
fn the_names_that_a_user_gave_to_a_group_are_erased_with_the_messages() {
    let [alice, bob, carol] = people();
    let cases = [(6, true, true), (7, false, true), (7, true, false)];
    for ((level, messages, is_kept), channel) in
        cases.into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        let shards = &Shards::at(level);
        let named = |group, kind, name: &str| GroupOp {
            name: name.into(),
            ..build_op(shards, &alice, group, kind)
        };
        let create = GroupOp {
            channel,
            members: [&bob, &carol]
                .map(|it| member(it, frame::Role::Member))
                .into(),
            ..named(None, Kind::Created, "her first name")
        };
        let group = GroupId(commit(shards, &create).group);
        commit(
            shards,
            &named(Some(group), Kind::Renamed, "her second name"),
        );
        // The answer to another user's change has the name too.
        let by_carol = build_op(shards, &carol, Some(group), Kind::Left);
        commit(shards, &by_carol);

        shards.erase(&alice, messages);
        let mut shown = read_names(shards, &bob, group).to_vec();
        shown.push(commit(shards, &by_carol).name);
        assert!(shown.iter().all(|it| it.is_empty() != is_kept), "{shown:?}");
        shards.purge();
        let stored = ["her first name", "her second name"].map(|it| shards.stores(it));
        assert_eq!(stored, [is_kept; 2]);
    }
}

#[test]
fn a_group_keeps_a_name_from_the_backend_from_another_user_and_from_a_new_account() {
    let (shards, [alice, bob, _]) = (&Shards::at(7), people());
    let rename = |actor: &Person, group, by_server| {
        let op = GroupOp {
            name: "kept".into(),
            by_server,
            ..build_op(shards, actor, Some(group), Kind::Renamed)
        };
        commit(shards, &op);
    };
    let [by_backend, by_bob] = [(); 2].map(|()| shards.world().create(&alice, &[&bob]));
    shards
        .world()
        .role(&alice, by_bob, &bob, frame::Role::Admin);
    rename(&alice, by_backend, true);
    rename(&bob, by_bob, false);
    shards.erase(&alice, true);
    shards.sign_in(&alice);
    let by_new_account = shards.world().create(&alice, &[&bob]);
    rename(&alice, by_new_account, false);
    shards.purge();
    for group in [by_backend, by_bob, by_new_account] {
        assert_eq!(read_names(shards, &bob, group), ["kept"; 2]);
    }
}

#[test]
fn an_encrypted_direct_conversation_loses_the_start_of_an_erased_name_that_was_cut() {
    // The first name of the second pair leaves no room for the separator.
    for lengths in [[64, 64], [MAX_NAME_BYTES, 3]] {
        let [first, second] =
            [("a", lengths[0]), ("z", lengths[1])].map(|(it, n)| person(&it.repeat(n)));
        let name = &format!("{} & {}", first.name, second.name)[..MAX_NAME_BYTES];
        let (creator, erased) = match lengths {
            [64, 64] => (&first, &second),
            _ => (&second, &first),
        };
        for (level, is_kept) in [(6, true), (7, false)] {
            let shards = &Shards::at(level);
            let group = shards.create_encrypted(creator, erased, name);
            shards.erase(erased, true);
            let names = read_names(shards, creator, group);
            assert_eq!(names.map(|it| it.is_empty()), [!is_kept; 2]);
            shards.purge();
            assert_eq!(shards.stores(&erased.name[..32]), is_kept);
        }
    }
}

#[test]
fn a_ban_loses_its_reason_with_the_messages_of_its_author_and_still_holds() {
    let [alice, bob, carol] = people();
    for (level, messages, is_kept) in [(6, true, true), (7, false, true), (7, true, false)] {
        let shards = &Shards::at(level);
        let ban = |group, reason: &str| {
            let op = GroupOp {
                members: vec![member(&carol, frame::Role::Member)],
                sanction: Some(SanctionChange {
                    ban: true,
                    reason: reason.into(),
                    ..SanctionChange::default()
                }),
                ..build_op(shards, &alice, Some(group), Kind::Removed)
            };
            commit(shards, &op);
        };
        let group = shards.world().create(&alice, &[&bob]);
        ban(group, "the old reason");
        shards.erase(&alice, messages);
        let added = shards.world().op(&bob, group, Kind::Added, &[&carol]);
        let Some(Answer::Refused(refusal)) = added.answer else {
            panic!("{added:?}");
        };
        assert_eq!(refusal.code, Code::Banned);

        shards.sign_in(&alice);
        let other = shards.world().create(&alice, &[&bob]);
        ban(other, "the new reason");
        shards.purge();
        let stored = ["the old reason", "the new reason"].map(|it| shards.stores(it));
        assert_eq!(stored, [is_kept, true]);
    }
}
