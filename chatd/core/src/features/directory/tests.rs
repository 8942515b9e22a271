//! Tests the lists, and groups with an id of the app.

use chat_proto::{
    error::Code,
    frame::{self, Body, GroupPermissions},
    ids::{GroupId, ShardId, UserId},
};

use super::read;
use crate::base::level::Level;
use crate::base::rules::Rules;
use crate::rpc::session::ToSession;
use crate::runtime::dispatch::acting::Actor;
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::requests::{group_state, history_get};
use crate::runtime::fixtures::simulated::team::Team;
use crate::runtime::fixtures::simulated::users::User;
use crate::runtime::fixtures::world::{World, member, person};
use crate::schema::command::groups::GroupData;
use crate::schema::rows::directory::{Entry, List};
use crate::schema::settings::Settings;
use crate::schema::settings::subscription::Subscription;

fn create(node: &mut Node, members: &[&str], channel: bool) -> Result<frame::GroupState, Code> {
    let (limits, map) = (node.settings.limits, node.settings.map.clone());
    let frame = Body::GroupCreate(frame::GroupCreate {
        op_id: node.op_id(),
        name: "order".into(),
        members: members.iter().map(|it| (*it).to_owned()).collect(),
        channel,
        permissions: Some(GroupPermissions {
            open: Some(true),
            earlier_history: Some(true),
            ..Default::default()
        }),
    });
    let data = GroupData {
        external_id: Some("order-1042".into()),
        custom: Some(format!("{}", members.len())),
        ..GroupData::default()
    };
    let actor = Actor::new("default", "ann", &limits, &map, Level::SUPPORTED);
    match node.request(|origin| actor.group_op_with(frame, data, origin, [0; 16]))? {
        ToSession::Answer { body, .. } => Ok(group_state(body)),
        other => panic!("no answer but {other:?}"),
    }
}

#[test]
fn an_id_of_the_app_names_one_group_until_that_is_deleted() {
    for (channel, then_channel) in [(false, false), (false, true), (true, false), (true, true)] {
        let team = &mut Team::new(false);
        let (ann, bob, sue) = (team.ann, team.bob, team.sue);
        let first = create(&mut team.node, &["bob"], channel).unwrap();
        team.group = first.group;
        assert_eq!(
            (first.group, first.duplicate),
            (GroupId::of_external("default", "order-1042").0, false)
        );
        assert_eq!(
            create(&mut team.node, &["bob", "sue"], channel),
            Err(Code::Conflict)
        );
        assert_eq!(
            create(&mut team.node, &["bob"], !channel),
            Err(Code::Conflict)
        );
        let join = frame::GroupJoin {
            op_id: team.node.op_id(),
            group: 0,
            external_id: "order-1042".into(),
        };
        let joined = group_state(sue.ask(&mut team.node, Body::GroupJoin(join)).unwrap());
        assert_eq!((&*joined.external_id, &*joined.custom), ("order-1042", "1"));
        for members in [&["bob"][..], &["sue", "bob", "ann"]] {
            let again = create(&mut team.node, members, channel).unwrap();
            assert_eq!(
                (again.group, again.duplicate, again.members, &*again.custom),
                (first.group, true, 3, "1")
            );
        }
        assert_eq!(
            create(&mut team.node, &["sue"], channel),
            Err(Code::Conflict)
        );
        team.say(ann, "old").unwrap();
        let leave = Body::GroupLeave(frame::GroupLeave {
            op_id: team.node.op_id(),
            group: first.group,
        });
        team.join(team.cid).unwrap();
        team.cid.ask(&mut team.node, leave.clone()).unwrap();

        // The new group does not inherit this removal, so the user joins it below.
        team.join(team.cid).unwrap();
        let removal = Body::GroupRemove(frame::GroupRemove {
            op_id: team.node.op_id(),
            group: first.group,
            members: vec![team.cid.id],
        });
        ann.ask(&mut team.node, removal).unwrap();

        let (limits, map) = (team.node.settings.limits, team.node.settings.map.clone());
        let server = Actor::new("default", "server", &limits, &map, Level::SUPPORTED);
        let mut remove = frame::GroupRemove {
            op_id: team.node.op_id(),
            group: first.group,
            members: vec![ann.id, bob.id, sue.id],
        };
        team.node
            .request(|origin| server.delete_group(&remove, origin, [0; 16]))
            .unwrap();
        let second = create(&mut team.node, &["bob", "adm"], then_channel).unwrap();
        assert_eq!(
            (
                second.group,
                second.duplicate,
                second.channel,
                &*second.custom
            ),
            (first.group, false, then_channel, "2")
        );
        // Neither the repeated deletion nor a late step of it reaches the new group.
        remove.members = vec![ann.id];
        team.node
            .request(|origin| server.delete_group(&remove, origin, [0; 16]))
            .unwrap();
        remove.op_id = team.node.op_id();
        let late = (team.node).request(|origin| server.continue_deletion(&remove, origin, [0; 16]));
        assert_eq!(late, Err(Code::NotFound));
        let repeated = group_state(team.cid.ask(&mut team.node, leave).unwrap());
        assert_eq!((repeated.duplicate, &*repeated.custom), (true, ""));
        let offline = User::attach(&mut team.node, "sue", 2);
        let last = team.node.events(offline.session).pop().unwrap().what;
        assert!(matches!(last, Some(frame::event::What::GroupChange(change)) if change.deleted));
        team.say(ann, "new").unwrap();
        team.join(team.cid).unwrap();
        assert_eq!(
            [bob, team.cid].map(|it| team.history(it)),
            [["new"], ["new"]]
        );
        let get = history_get(first.group, Some(frame::history_get::From::After(0)), 50);
        let Body::HistoryPage(page) = team.cid.page(&mut team.node, Body::History(get)) else {
            panic!("no page");
        };
        assert_eq!(page.events[0].msg_id, second.msg_id);
        assert_eq!(team.history(sue), [""; 0]);
        assert_eq!(bob.conversations(&mut team.node)[0].unread, 1);
    }
}

/// All pages of a list in all shards, or `None` while a shard is incomplete.
fn listed(world: &World, app: &str, list: List) -> Option<Vec<u64>> {
    let mut all = Vec::new();
    for store in world.stores.values() {
        let mut below = None;
        loop {
            let page = read::page(store, Subscription::hash_of(app), list, below, 7).unwrap();
            (!page.is_incomplete).then_some(())?;
            assert!(below.iter().chain(&page.entries).is_sorted_by(|a, b| a > b));
            let Some(last) = page.entries.last() else {
                break;
            };
            below = Some(*last);
            all.extend(page.entries);
        }
    }
    all.sort_unstable();
    Some(all.iter().map(|it: &Entry| it.id).collect())
}

#[test]
fn users_and_groups_from_before_the_upgrade_are_listed_beside_new_ones() {
    let mut world = World::with(Settings {
        level: 3,
        ..World::new(2).settings
    });
    world.rules = Rules::Three;
    let people: Vec<_> = (0..700).map(|at| person(&format!("user {at}"))).collect();
    let (app, (old, new)) = (people[0].app, people.split_at(690));
    let sign_in = |world: &mut World, who| {
        world.ts_ms += 1;
        world.attach(who, 1, None);
    };
    old.iter().for_each(|who| sign_in(&mut world, who));
    let mut groups = vec![world.create(&old[0], &[]).0];
    let deleted = world.create(&old[0], &[]);
    let shards: Vec<_> = world.stores.keys().copied().collect();
    for shard in &shards {
        let settings = Settings {
            level: 4,
            ..world.settings.clone()
        };
        world.apply(*shard, settings, &bytes::Bytes::new());
    }
    // An entry of the older format can still follow.
    sign_in(&mut world, &new[0]);
    world.rules = Rules::Four;
    assert_eq!(listed(&world, app, List::Users), None);
    new[1..].iter().for_each(|who| sign_in(&mut world, who));
    groups.push(world.create(&new[0], &[]).0);
    for group in [deleted, world.create(&old[0], &[])] {
        let id = world.id();
        let mut op = world.op_command(&old[0], group, id, frame::group_change::Kind::Removed);
        (op.deletes, op.by_server) = (true, true);
        op.members = vec![member(&old[0], frame::Role::Owner)];
        world.commit_op(&op);
    }
    for shard in shards {
        while let Some(page) = read::unlisted(&world.stores[&shard]).unwrap() {
            world.apply(shard, page, &bytes::Bytes::new());
        }
    }
    let users = people.iter().map(|it| UserId::of(app, &it.name).0);
    assert_eq!(listed(&world, app, List::Users), Some(users.collect()));
    assert_eq!(listed(&world, app, List::Groups), Some(groups));
    assert_eq!(listed(&world, "another app", List::Users), Some(Vec::new()));
}

#[test]
fn both_halves_continue_a_scan_after_a_doubling_and_list_each_user_once() {
    let mut world = World::with(Settings {
        level: 3,
        ..World::new(1).settings
    });
    world.rules = Rules::Three;
    let people: Vec<_> = (0..600).map(|at| person(&format!("user {at}"))).collect();
    for who in &people {
        world.ts_ms += 1;
        world.attach(who, 1, None);
    }
    world.settings.level = Level::SUPPORTED.0;
    world.apply(ShardId(1), world.settings.clone(), &bytes::Bytes::new());
    world.rules = Rules::NEWEST;
    let step = |world: &mut World, shard: ShardId| {
        let page = read::unlisted(&world.stores[&shard]).unwrap();
        page.map(|it| world.apply(shard, it, &bytes::Bytes::new()))
    };
    step(&mut world, ShardId(1)).unwrap();
    world.double();
    for shard in [1, 2].map(ShardId) {
        assert_eq!(listed(&world, "default", List::Users), None);
        while step(&mut world, shard).is_some() {}
    }
    let users = people.iter().map(|it| it.user().0).collect();
    assert_eq!(listed(&world, "default", List::Users), Some(users));
}
