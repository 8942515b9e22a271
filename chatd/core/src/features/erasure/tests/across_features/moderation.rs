//! Tests that reports, bans and deleted groups leave nothing on the disks that they should not.

use frame::group_change::Kind;

use super::*;
use crate::features::moderation::read::evidence;
use crate::runtime::fixtures::world::member;
use crate::schema::command::groups::{GroupData, GroupOp};
use crate::schema::command::moderation::Resolve;
use crate::schema::command::report::Report;
use crate::schema::command::sanction::SanctionChange;
use crate::schema::rows::moderation::ReportId;
use crate::schema::settings::subscription::Subscription;

pub(super) fn command(shards: &Shards, group: GroupId, kind: Kind, people: &[&Person]) -> GroupOp {
    let id = shards.world().id();
    let members = people
        .iter()
        .map(|it| member(it, frame::Role::Member))
        .collect();
    GroupOp {
        members,
        ..shards.world().op_command(&person("alice"), group, id, kind)
    }
}

#[test]
fn a_report_outlasts_a_deletion_but_no_erasure_and_no_resolution() {
    let [alice, bob, _] = people();
    for (end, keeps_text, keeps_reason) in [
        ("deletion", true, true),
        ("author", false, true),
        ("reporter", true, false),
        ("resolution", false, false),
    ] {
        let shards = Shards::at(4);
        let group = shards.world().create(&alice, &[&bob]);
        let msg_id = shards.post(&alice, group, "the insult");
        let id = ReportId {
            msg_id,
            reporter: bob.user().0,
            conversation: group.0,
        };
        let report = Report {
            app: bob.app.into(),
            id,
            reporter_name: "bob".into(),
            reason: "the reason".into(),
            ..Report::default()
        };
        let home = shards.home(group.key());
        let body = evidence(
            &shards.world().stores[&home],
            &mut report.clone(),
            Bytes::new(),
        )
        .unwrap();
        code(&shards.world().apply(home, report, &body)).unwrap();
        shards
            .act(&alice, group.0, msg_id, Verb::Delete, "")
            .unwrap();
        match end {
            "author" => shards.erase(&alice, false),
            "reporter" => shards.erase(&bob, false),
            "resolution" => {
                let app = Subscription::hash_of(bob.app);
                shards
                    .world()
                    .apply(home, Resolve { app, id }, &Bytes::new());
            }
            _ => {}
        }
        shards.purge();
        assert_eq!(
            (shards.stores("the insult"), shards.stores("the reason")),
            (keeps_text, keeps_reason),
            "{end}"
        );
    }
}

#[test]
fn a_round_removes_the_texts_of_a_deleted_group_from_members_and_former_members() {
    let [alice, bob, carol] = people();
    let shards = Shards::at(4);
    let group = shards.group_apart(&alice, &[&bob, &carol]);
    let id = shards.post(&alice, group, "secret");
    shards
        .act(&alice, group.0, id, Verb::Edit, "secret too")
        .unwrap();
    shards.post(&carol, group, "secret as well");
    shards.world().send(&alice, &bob, "unrelated");
    for (deletes, members) in [(false, vec![&carol]), (true, vec![&alice, &bob])] {
        let mut op = command(&shards, group, Kind::Removed, &members);
        (op.deletes, op.by_server) = (deletes, true);
        code(&shards.world().commit_op(&op)).unwrap();
    }
    shards.purge();
    assert!(!shards.stores("secret") && shards.stores("unrelated"));
}

#[test]
fn a_new_account_of_an_erased_name_reports_a_message_of_the_earlier_history() {
    let [alice, _, carol] = people();
    let shards = Shards::at(4);
    let group = shards.world().create(&alice, &[]);
    shards.sign_in(&carol);
    let msg_id = shards.post(&alice, group, "the insult");
    shards.erase(&carol, true);
    shards.world().ts_ms += 60_000;
    shards.sign_in(&carol);
    let mut share = command(&shards, group, Kind::Unspecified, &[]);
    share.permissions = Some(frame::GroupPermissions {
        earlier_history: Some(true),
        ..Default::default()
    });
    for op in [share, command(&shards, group, Kind::Added, &[&carol])] {
        code(&shards.world().commit_op(&op)).unwrap();
    }
    shards.world().settle();
    let report = Report {
        app: carol.app.into(),
        id: ReportId {
            msg_id,
            reporter: carol.user().0,
            conversation: group.0,
        },
        reporter_name: carol.name.clone(),
        reason: "rude".into(),
        ..Report::default()
    };
    let home = shards.home(group.key());
    let body = evidence(
        &shards.world().stores[&home],
        &mut report.clone(),
        Bytes::new(),
    )
    .unwrap();
    code(&shards.world().apply(home, report, &body)).unwrap();
}

#[test]
fn the_names_of_a_deleted_group_are_hidden_at_once_and_purged_from_level_5_on() {
    let [alice, bob, carol] = people();
    for level in [4, 5] {
        let shards = Shards::at(level);
        let group = shards.world().create(&alice, &[&bob, &carol]);
        let removal = command(&shards, group, Kind::Removed, &[&carol]);
        let mut rename = command(&shards, group, Kind::Renamed, &[]);
        rename.name = "the group, renamed".into();
        let idle = command(&shards, group, Kind::Added, &[&bob]);
        let mut deletion = command(&shards, group, Kind::Removed, &[&alice, &bob]);
        (deletion.deletes, deletion.by_server) = (true, true);
        for op in [&removal, &rename, &idle, &deletion] {
            code(&shards.world().commit_op(op)).unwrap();
        }
        for op in [&rename, &idle] {
            let repeated = shards.world().commit_op(op).answer;
            assert!(matches!(repeated, Some(Answer::Group(it)) if it.name.is_empty()));
        }
        shards.purge();
        assert_eq!(shards.stores("the group"), level == 4);
        run(async {
            shards.pause().await;
            Ok(())
        });
        shards.finalize_at(5);
        shards.purge();
        assert!(!shards.stores("the group"));
    }
}

#[test]
fn a_name_that_the_backend_deletes_leaves_every_row() {
    let [alice, bob, carol] = people();
    let mut kept = Vec::new();
    for case in [
        "plain",
        "channel",
        "former member",
        "erased member",
        "expired",
    ] {
        let shards = Shards::at(5);
        let group = loop {
            let id = shards.world().id();
            let group = GroupId::of(alice.user(), id);
            if shards.home(group.key()) == shards.home(bob.user().key()) {
                continue;
            }
            let create = GroupOp {
                name: "so rude".into(),
                channel: case == "channel",
                members: [&bob, &carol]
                    .map(|it| member(it, frame::Role::Member))
                    .to_vec(),
                ..shards.world().op_command(&alice, group, id, Kind::Created)
            };
            code(&shards.world().commit_op(&create)).unwrap();
            break group;
        };
        shards.world().settle();
        match case {
            "former member" => {
                let removal = command(&shards, group, Kind::Removed, &[&carol]);
                code(&shards.world().commit_op(&removal)).unwrap();
            }
            "expired" => shards.expire(group.key()),
            _ => {}
        }
        let mut rename = command(&shards, group, Kind::Renamed, &[]);
        rename.name = "polite".into();
        rename.by_server = true;
        rename.data = Some(GroupData {
            deletes_earlier_names: true,
            ..Default::default()
        });
        code(&shards.world().commit_op(&rename)).unwrap();
        shards.world().settle();
        if case == "erased member" {
            shards.erase(&carol, true);
        }
        shards.purge();
        assert!(shards.stores("polite"));
        kept.extend(shards.stores("so rude").then_some(case));
    }
    assert_eq!(kept, [""; 0]);
}

#[test]
fn an_owner_moderates_a_group_of_the_backend_below_level_5() {
    let [alice, bob, _] = people();
    for (level, expected) in [(4, Ok(())), (5, Err(Code::NotAllowed))] {
        let shards = Shards::at(level);
        let group = shards.world().create(&alice, &[&bob]);
        let [add, remove, rename, manage] = [i32::from(frame::Allowed::Backend); 4];
        let mut op = command(&shards, group, Kind::Unspecified, &[]);
        op.by_server = true;
        op.permissions = Some(frame::GroupPermissions {
            add,
            remove,
            rename,
            manage,
            ..Default::default()
        });
        code(&shards.world().commit_op(&op)).unwrap();
        let id = shards.post(&bob, group, "a complaint");
        assert_eq!(shards.act(&alice, group.0, id, Verb::Delete, ""), expected);
    }
}

#[test]
fn an_expired_message_takes_no_pin_below_level_5() {
    let [alice, bob, _] = people();
    for (level, expected) in [(4, Err(Code::NotFound)), (5, Ok(()))] {
        let shards = Shards::at(level);
        let group = shards.group_apart(&alice, &[&bob]);
        let id = shards.post(&bob, group, "old");
        shards.expire(group.key());
        assert_eq!(shards.act(&alice, group.0, id, Verb::Pin, ""), expected);
    }
}

/// Has the backend create a group of Alice and `other` under an id of its own.
pub(super) fn create_external(shards: &Shards, other: &Person) -> GroupId {
    let group = GroupId::of_external("default", "room");
    let mut op = command(shards, group, Kind::Created, &[other]);
    (op.name, op.by_server) = ("room".into(), true);
    op.data = Some(GroupData {
        external_id: Some("room".into()),
        ..Default::default()
    });
    code(&shards.world().commit_op(&op)).unwrap();
    shards.world().settle();
    group
}

pub(super) fn delete_and_create(shards: &Shards, group: GroupId, other: &Person) {
    let mut op = command(shards, group, Kind::Removed, &[&person("alice"), other]);
    (op.deletes, op.by_server) = (true, true);
    code(&shards.world().commit_op(&op)).unwrap();
    create_external(shards, other);
}

#[test]
fn deleting_the_names_of_a_recreated_group_keeps_its_earlier_messages_deleted() {
    let (shards, [alice, bob, _]) = (Shards::at(5), people());
    let group = create_external(&shards, &bob);
    shards.post(&alice, group, "secret");
    delete_and_create(&shards, group, &bob);
    let mut rename = command(&shards, group, Kind::Renamed, &[]);
    (rename.name, rename.by_server) = ("polite".into(), true);
    rename.data = Some(GroupData {
        deletes_earlier_names: true,
        ..Default::default()
    });
    code(&shards.world().commit_op(&rename)).unwrap();
    shards.purge();
    assert!(!shards.stores("secret"));
}

#[test]
fn a_muted_admin_renames_the_group_below_level_5() {
    let [alice, bob, _] = people();
    for (level, expected) in [(4, Ok(())), (5, Err(Code::Muted))] {
        let shards = Shards::at(level);
        let group = shards.world().create(&alice, &[&bob]);
        shards.world().role(&alice, group, &bob, frame::Role::Admin);
        let mut mute = command(&shards, group, Kind::Unspecified, &[&bob]);
        mute.sanction = Some(SanctionChange::default());
        code(&shards.world().commit_op(&mute)).unwrap();
        let id = shards.world().id();
        let mut rename = shards.world().op_command(&bob, group, id, Kind::Renamed);
        rename.name = "rude".into();
        assert_eq!(code(&shards.world().commit_op(&rename)), expected);
    }
}

#[test]
fn the_own_copy_of_a_deleted_message_takes_no_pin() {
    let (shards, [alice, bob, _]) = (Shards::at(5), people());
    let id = shards.world().send(&alice, &bob, "text").msg_id;
    shards.operate(&alice, &bob, id, None);
    shards.world().settle();
    let (mut op, body) = shards.build_operation(&alice, bob.user().0, id, Verb::Pin, "");
    op.is_local = true;
    let home = shards.home(alice.user().key());
    let answer = code(&shards.world().apply(home, op, &body));
    assert_eq!(answer, Err(Code::MessageDeleted));
}
