//! Tests the limits of bans, mutes and reports, and their rare paths, against shards in memory.

use bytes::Bytes;
use chat_proto::{
    frame::{Role, group_change},
    ids::GroupId,
    limits::{GROUP_REMOVALS, GROUP_SANCTIONS, OPEN_REPORTS},
};

use super::*;
use crate::features::moderation::read;
use crate::runtime::fixtures::world::{World, group_state, member, message, person, sent};
use crate::schema::command::groups::GroupOp;
use crate::schema::command::messages::Send;
use crate::schema::command::mls::MlsOp;
use crate::schema::command::report::Report;
use crate::schema::rows::family;
use crate::schema::rows::keys::Values as _;
use crate::schema::rows::moderation::removal_key;
use crate::shard::effects::{Answer, Effects};

fn code(effects: Effects) -> Result<(), Code> {
    match effects.answer {
        Some(Answer::Refused(refusal)) => Err(refusal.code),
        _ => Ok(()),
    }
}

fn op_on(world: &mut World, group: GroupId, kind: group_change::Kind, name: &str) -> GroupOp {
    let id = world.id();
    GroupOp {
        members: vec![member(&person(name), Role::Member)],
        ..world.op_command(&person("ann"), group, id, kind)
    }
}

fn sanction(
    world: &mut World,
    group: GroupId,
    name: &str,
    change: SanctionChange,
) -> Result<(), Code> {
    let mut op = op_on(world, group, group_change::Kind::Unspecified, name);
    op.sanction = Some(change);
    code(world.commit_op(&op))
}

/// Has `bob` report a message. `supplied` is the content that the request carries.
fn report_in(world: &mut World, id: ReportId, supplied: Bytes) -> Result<(), Code> {
    let report = Report {
        app: "default".into(),
        id,
        reporter_name: "bob".into(),
        reason: String::new(),
        ..Report::default()
    };
    let home = world.home(id.home());
    let body = read::evidence(&world.stores[&home], &mut report.clone(), supplied).unwrap();
    code(world.apply(home, report, &body))
}

#[test]
fn a_full_list_of_mutes_is_read_in_pages_and_takes_another_once_some_have_ended() {
    let (world, ann) = (&mut World::new(1), person("ann"));
    let group = world.create(&ann, &[]);
    sanction(world, group, "0", terms(false, 0)).unwrap();
    for at in 0..GROUP_SANCTIONS {
        sanction(world, group, &at.to_string(), terms(false, 60)).unwrap();
    }
    sanction(world, group, "never muted", lifted(false)).unwrap();
    let (mut users, mut cursor) = (Vec::new(), Some(Bytes::new()));
    while let Some(from) = cursor {
        let page = world.read_group(&ann, group, |store, access| {
            read::sanctions(store, access, &from, 200, world.ts_ms)
        });
        let page = page.unwrap();
        users.extend(page.sanctions.iter().map(|it| it.user));
        cursor = page.more.then_some(page.next);
    }
    assert!(users.len() == GROUP_SANCTIONS as usize && users.is_sorted_by(|a, b| a < b));
    for (later_ms, expected) in [(59_999, Err(Code::LimitExceeded)), (1, Ok(()))] {
        world.ts_ms += later_ms;
        assert_eq!(sanction(world, group, "new", terms(false, 0)), expected);
    }
}

#[test]
fn the_deletion_of_a_group_deletes_its_mutes() {
    let world = &mut World::new(1);
    let group = world.create(&person("ann"), &[]);
    let stored = |world: &World| {
        let rows = world.stores[&world.home(group.key())].rows();
        rows.filter(|it| it.0.family == family::SANCTION).count()
    };
    sanction(world, group, "bob", terms(false, 0)).unwrap();
    assert_eq!(stored(world), 1);
    let mut op = op_on(world, group, group_change::Kind::Removed, "ann");
    (op.deletes, op.by_server) = (true, true);
    code(world.commit_op(&op)).unwrap();
    assert_eq!(stored(world), 0);
}

#[test]
fn a_group_forgets_its_oldest_removals_at_the_limit_and_all_when_it_is_deleted() {
    use group_change::Kind::{Added, Removed};
    const STEP: u32 = 500;
    let mut settings = World::new(1).settings;
    (settings.level, settings.group_members) = (7, 2 * STEP);
    let world = &mut World::with(settings);
    world.rules = crate::base::rules::Rules::Seven;
    let group = world.create(&person("ann"), &[]);
    let home = world.home(group.key());
    let stored = |world: &World| {
        let rows = world.stores[&home].rows();
        rows.filter(|it| it.0.family == family::REMOVAL).count()
    };
    let add_and_remove = |world: &mut World, first: u32| {
        for kind in [Added, Removed] {
            let mut op = op_on(world, group, kind, "ann");
            let people = (first..first + STEP).map(|it| person(&it.to_string()));
            op.members = people.map(|it| member(&it, Role::Member)).collect();
            code(world.commit_op(&op)).unwrap();
        }
    };
    for step in 0..GROUP_REMOVALS / STEP {
        add_and_remove(world, step * STEP);
    }
    // A second removal of a user replaces the first.
    add_and_remove(world, 0);
    assert_eq!(stored(world), GROUP_REMOVALS as usize);
    add_and_remove(world, GROUP_REMOVALS);
    assert!(stored(world) < GROUP_REMOVALS as usize);
    let is_kept = [0, STEP, GROUP_REMOVALS].map(|name| {
        let key = removal_key(group, person(&name.to_string()).user());
        world.stores[&home].has(&key).unwrap()
    });
    assert_eq!(is_kept, [true, false, true]);
    let mut op = op_on(world, group, Removed, "ann");
    (op.deletes, op.by_server) = (true, true);
    code(world.commit_op(&op)).unwrap();
    assert_eq!(stored(world), 0);
}

#[test]
fn each_resolved_report_makes_room_for_one_more() {
    let (world, ann, bob) = (&mut World::new(1), person("ann"), person("bob"));
    let reportable = |_| ReportId {
        msg_id: world.send(&ann, &bob, "rude").msg_id,
        reporter: bob.user().0,
        conversation: ann.user().0,
    };
    let ids: Vec<_> = (0..OPEN_REPORTS + 2).map(reportable).collect();
    for id in &ids[2..] {
        report_in(world, *id, Bytes::new()).unwrap();
    }
    let full = Err(Code::LimitExceeded);
    assert_eq!(report_in(world, ids[0], Bytes::new()), full);
    let (app, id) = (Subscription::hash_of("default"), ids[2]);
    for _ in 0..2 {
        world.apply(world.home(id.home()), Resolve { app, id }, &Bytes::new());
    }
    assert_eq!(report_in(world, ids[0], Bytes::new()), Ok(()));
    assert_eq!(report_in(world, ids[1], Bytes::new()), full);
}

#[test]
fn a_report_in_an_encrypted_group_has_the_reporters_text_and_is_unverified() {
    let (world, ann) = (&mut World::new(1), person("ann"));
    let id = world.id();
    let group = GroupId::of(ann.user(), id);
    let create = GroupOp {
        name: "secret".into(),
        members: vec![member(&person("bob"), Role::Member)],
        mls: Some(MlsOp {
            device: 1,
            ..MlsOp::default()
        }),
        ..world.op_command(&ann, group, id, group_change::Kind::Created)
    };
    let (epoch, id) = (group_state(world.commit_op(&create)).epoch, world.id());
    let send = Send {
        epoch: Some(epoch),
        ..world.send_command(&ann, group.0, id)
    };
    let id = ReportId {
        msg_id: sent(world.commit_send(&send, "ciphertext")).msg_id,
        reporter: person("bob").user().0,
        conversation: group.0,
    };
    report_in(world, id, message("claimed")).unwrap();
    let store = &world.stores[&world.home(id.home())];
    let page = read::reports(store, Subscription::hash_of("default"), id, 9).unwrap();
    let ShownReport {
        report, content, ..
    } = &page.items[0];
    assert_eq!(
        (report.is_verified, content),
        (false, &Some(text("claimed")))
    );
}
