//! Tests permissions through sessions, and their rare paths against shards in memory.

use bytes::Bytes;
use chat_proto::{
    error::Code,
    frame::{self, Allowed, Body, GroupPermissions, group_change::Kind},
    ids::GroupId,
};

use crate::base::rules::Rules;
use crate::replication::store::Write;
use crate::rpc::service::Call;
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::requests::{create_group, group_state};
use crate::runtime::fixtures::simulated::team::Team;
use crate::runtime::fixtures::simulated::users::{Op, User, described, send_to};
use crate::runtime::fixtures::world::{World, person, refused, sent};
use crate::schema::command::groups::GroupOp;
use crate::schema::command::messages::Send;
use crate::schema::command::mls::MlsOp;
use crate::schema::command::permissions::{PolicyChange, home_of};
use crate::schema::rows::permissions::DEFAULTS;
use crate::schema::rows::policy::{Right, load_policy, policy_key};
use crate::schema::settings::subscription::Subscription;

fn set_policy(node: &mut Node, allow: u32, deny: u32) {
    let app = Subscription::hash_of("default");
    let home = node.settings.map.shard_of(home_of(app));
    node.call(
        home,
        Call::Policy(PolicyChange {
            explicit: None,
            app,
            allow,
            deny,
            limits: Default::default(),
            webhooks: Default::default(),
        }),
    )
    .unwrap();
}

fn open(earlier_history: bool) -> GroupPermissions {
    GroupPermissions {
        open: Some(true),
        earlier_history: Some(earlier_history),
        ..Default::default()
    }
}

/// Sets the permission of an action, and returns the action's frame for a user who has written `own`.
fn restricted(team: &mut Team, action: &str, allowed: Allowed, own: i64) -> Body {
    let (mut permissions, allowed) = (GroupPermissions::default(), allowed.into());
    let (group, op_id, cid) = (team.group, team.node.op_id(), team.cid.id);
    let (field, frame) = match action {
        "send" => (
            &mut permissions.post,
            Body::Send(send_to(&mut team.node, group, "x")),
        ),
        "edit" => (
            &mut permissions.post,
            Op::Edit("x").frame(&mut team.node, group, own),
        ),
        "speak" => (
            &mut permissions.post,
            Body::FloorRequest(frame::FloorRequest {
                conversation: group,
                ..Default::default()
            }),
        ),
        "add" => (
            &mut permissions.add,
            Body::GroupAdd(frame::GroupAdd {
                op_id,
                group,
                members: vec!["new".into()],
            }),
        ),
        "remove" => (
            &mut permissions.remove,
            Body::GroupRemove(frame::GroupRemove {
                op_id,
                group,
                members: vec![cid],
            }),
        ),
        "rename" => (
            &mut permissions.rename,
            Body::GroupUpdate(frame::GroupUpdate {
                op_id,
                group,
                name: "x".into(),
                avatar_url: None,
            }),
        ),
        "role" => (
            &mut permissions.manage,
            Body::GroupRole(frame::GroupRole {
                op_id,
                group,
                member: cid,
                role: frame::Role::Admin.into(),
            }),
        ),
        _ => (&mut permissions.manage, team.configuration(open(false))),
    };
    *field = allowed;
    team.configure(permissions);
    frame
}

#[test]
fn every_role_may_do_exactly_what_the_permissions_say_in_groups_and_channels() {
    let all = [
        Allowed::Members,
        Allowed::Admins,
        Allowed::Owners,
        Allowed::Backend,
    ];
    let actions = [
        "send",
        "edit",
        "speak",
        "add",
        "remove",
        "rename",
        "role",
        "configure",
    ];
    for (channel, action) in [false, true]
        .into_iter()
        .flat_map(|it| actions.map(|action| (it, action)))
    {
        let lowest = if matches!(action, "role" | "configure") {
            2
        } else {
            0
        };
        for (allowed, rank) in all[lowest..]
            .iter()
            .flat_map(|it| (0..=4).map(move |rank| (*it, rank)))
        {
            let mut team = Team::new(channel);
            let who = [team.sue, team.bob, team.adm, team.ann, team.bob][rank];
            let own = team
                .say(if rank == 0 { team.bob } else { who }, "own")
                .unwrap();
            let frame = restricted(&mut team, action, allowed, own);
            let get = Body::GroupGet(frame::GroupGet { group: team.group });
            let before = team.ann.ask(&mut team.node, get.clone());
            let (outcome, expected) = match rank {
                0 => (who.ask(&mut team.node, frame), Err(Code::NotMember)),
                4 if matches!(action, "edit" | "speak") => continue,
                4 => (team.node.act("bob", frame), Ok(())),
                _ if rank >= allowed as usize => (who.ask(&mut team.node, frame), Ok(())),
                _ => (who.ask(&mut team.node, frame), Err(Code::NotAllowed)),
            };
            let case = format!("{action} for {allowed:?} by rank {rank}, channel: {channel}");
            assert_eq!(outcome.map(drop), expected, "{case}");
            if expected.is_err() {
                assert_eq!(team.ann.ask(&mut team.node, get), before, "{case}");
            }
        }
    }
}

#[test]
fn a_change_of_permissions_is_validated_announced_and_merged() {
    let mut team = Team::new(false);
    let mut configure = |permissions| {
        let frame = team.configuration(permissions);
        team.ann.ask(&mut team.node, frame).map(group_state)
    };
    let with = |manage: Allowed| GroupPermissions {
        manage: manage.into(),
        ..Default::default()
    };
    let slow = |seconds| GroupPermissions {
        slow_mode_seconds: Some(seconds),
        ..Default::default()
    };
    for bad in [
        with(Allowed::Admins),
        slow(86_401),
        GroupPermissions {
            post: 9,
            ..Default::default()
        },
    ] {
        assert_eq!(configure(bad), Err(Code::InvalidArgument));
    }
    assert_eq!(configure(with(Allowed::Backend)), Err(Code::NotAllowed));
    configure(slow(5)).unwrap();
    let both = GroupPermissions {
        open: Some(true),
        slow_mode_seconds: Some(5),
        ..DEFAULTS
    };
    assert_eq!(configure(open(false)).unwrap().permissions, Some(both));
    assert_eq!(configure(open(false)).unwrap().msg_id, 0);
    assert_eq!(configure(DEFAULTS).unwrap().permissions, None);
    team.node.run(80);
    let events = team.node.events(team.bob.session).into_iter();
    let announced = events.filter_map(|event| match event.what? {
        frame::event::What::GroupChange(change) => change.permissions,
        _ => None,
    });
    assert_eq!(
        announced.collect::<Vec<_>>(),
        [slow(5), open(false), DEFAULTS]
    );
}

#[test]
fn users_join_only_open_groups_of_their_app() {
    for channel in [false, true] {
        let mut team = Team::new(channel);
        let other = User::attach(&mut team.node, "other/sue", 1);
        team.say(team.bob, "before").unwrap();
        assert_eq!(team.join(team.sue), Err(Code::NotAllowed));
        team.configure(open(false));
        assert_eq!(team.join(other), Err(Code::NotFound));
        let state = team.join(team.sue).unwrap();
        assert_eq!((state.members, state.my_role()), (5, frame::Role::Member));
        let again = team.join(team.adm).unwrap();
        assert_eq!((again.msg_id, again.my_role()), (0, frame::Role::Admin));
        team.configure(open(true));
        team.say(team.sue, "after").unwrap();
        assert_eq!(team.history(team.sue), ["after"]);
    }
}

#[test]
fn earlier_history_shows_current_texts_and_follows_later_operations() {
    for channel in [false, true] {
        let mut team = Team::new(channel);
        let (group, bob, sue) = (team.group, team.bob, team.sue);
        let [one, two, three, four, five] =
            ["one", "two", "three", "four", "five"].map(|text| team.say(bob, text).unwrap());
        for (target, op) in [
            (one, Op::Edit("uno")),
            (two, Op::Delete),
            (three, Op::React("+")),
        ] {
            bob.operate(&mut team.node, group, target, op).unwrap();
        }
        team.configure(open(true));
        team.join(sue).unwrap();
        team.configure(open(false));
        team.say(bob, "six").unwrap();
        let deleted = "(no text) (deleted)";
        assert_eq!(
            team.history(sue),
            ["uno (edited)", deleted, "three +×1", "four", "five", "six"]
        );
        assert_eq!(sue.conversations(&mut team.node)[0].unread, 1);
        let mut copies = sue.history(&mut team.node, group);

        for (who, target, op) in [
            (sue, three, Op::React("+")),
            (bob, one, Op::Delete),
            (bob, four, Op::Edit("vier")),
            (sue, five, Op::Hide),
        ] {
            who.operate(&mut team.node, group, target, op).unwrap();
        }
        let expected = [deleted, deleted, "three +×2*", "vier (edited)", "six"];
        assert_eq!(team.history(sue), expected);
        assert_eq!(sue.conversations(&mut team.node)[0].unread, 1);
        if !channel {
            for event in team.node.events(sue.session) {
                for copy in &mut copies {
                    let mut frozen = copy.clone().into();
                    chat_wire::overlay::apply(&mut frozen, &event.clone().into(), sue.id);
                    *copy = frozen.into();
                }
            }
            copies.retain(|it| !it.hidden);
            assert_eq!(copies.iter().map(described).collect::<Vec<_>>(), expected);
        }
        team.leave(sue);
        assert!(
            team.history(sue).len() <= 1,
            "the earlier messages end with the membership"
        );
    }
}

#[test]
fn slow_mode_paces_members_even_after_a_new_join_and_answers_retries() {
    let mut team = Team::new(false);
    team.configure(GroupPermissions {
        slow_mode_seconds: Some(2),
        ..open(false)
    });
    let first = Body::Send(send_to(&mut team.node, team.group, "first"));
    team.bob.write(&mut team.node, first.clone()).unwrap();
    assert!(team.bob.write(&mut team.node, first).unwrap().duplicate);
    team.leave(team.bob);
    team.join(team.bob).unwrap();
    assert_eq!(team.say(team.bob, "early"), Err(Code::SlowMode));
    let wait_ms = team.node.find(team.bob.session, |frame| match &frame.body {
        Some(Body::Error(error)) => Some(error.retry_after_ms),
        _ => None,
    });
    for who in [team.adm, team.adm, team.cid] {
        team.say(who, "other").unwrap();
    }
    assert!((1_000..2_000).contains(&wait_ms.unwrap()));
    team.node.run(wait_ms.unwrap().into());
    team.say(team.bob, "in time").unwrap();
}

#[test]
fn only_the_backend_starts_conversations_if_the_app_says_so() {
    let Team {
        mut node,
        ann,
        bob,
        cid,
        sue,
        ..
    } = Team::new(false);
    let node = &mut node;
    let [other, peer] = ["other/a", "other/b"].map(|name| User::attach(node, name, 1));
    ann.say(node, bob.id, "before");
    set_policy(node, 0, Right::StartDirect.bit());
    for (from, to) in [(ann, bob), (bob, ann), (sue, sue), (other, peer)] {
        from.say(node, to.id, "allowed");
    }
    for (from, to) in [(sue, ann), (sue, bob), (sue, cid), (cid, sue)] {
        assert_eq!(from.try_say(node, to.id, "spam"), Err(Code::NotAllowed));
    }
    let unknown = Node::send_of(node.id(), frame::target::To::Name("nobody".into()), "spam");
    assert_eq!(sue.ask(node, Body::Send(unknown)), Err(Code::NotAllowed));
    let opening = send_to(node, cid.id, "about your order");
    node.act("sue", Body::Send(opening)).unwrap();
    node.crash();
    let [cid, sue] = ["cid", "sue"].map(|name| User::attach(node, name, 1));
    cid.say(node, sue.id, "yes?");
    sue.say(node, cid.id, "thanks");
    assert_eq!(sue.try_say(node, ann.id, "spam"), Err(Code::NotAllowed));
    set_policy(node, Right::StartDirect.bit(), 0);
    sue.say(node, ann.id, "hello");
}

#[test]
fn an_app_reserves_creations_and_profile_fields_for_its_backend() {
    let Team { mut node, ann, .. } = Team::new(false);
    let node = &mut node;
    let profile = |name: &str, custom: &str| {
        Body::ProfileSet(frame::ProfileSet {
            display_name: Some(name.into()),
            avatar_url: None,
            custom: Some(custom.into()),
        })
    };
    let channel = |node: &mut Node| {
        Body::GroupCreate(frame::GroupCreate {
            op_id: node.op_id(),
            name: "c".into(),
            channel: true,
            ..Default::default()
        })
    };
    ann.ask(node, profile("Ann", "basic")).unwrap();
    set_policy(node, Right::CreateChannels.bit(), Right::CreateGroups.bit());
    set_policy(node, 0, Right::SetCustom.bit());
    let Ok(Body::AppPermissions(shown)) =
        ann.ask(node, Body::Permissions(frame::PermissionsGet {}))
    else {
        panic!("no APP_PERMISSIONS");
    };
    assert!(!shown.create_groups && !shown.set_custom && shown.create_channels && shown.upload);
    assert_eq!(
        ann.ask(node, profile("Ann", "premium")),
        Err(Code::NotAllowed)
    );
    ann.ask(node, profile("Annie", "basic")).unwrap();
    let group = create_group(node.id(), &["bob"]);
    assert_eq!(ann.ask(node, group.clone()), Err(Code::NotAllowed));
    node.act("ann", group).unwrap();
    let allowed = channel(node);
    ann.ask(node, allowed.clone()).unwrap();
    set_policy(node, 0, Right::CreateChannels.bit());
    let denied = channel(node);
    assert_eq!(ann.ask(node, denied), Err(Code::NotAllowed));
    assert!(group_state(ann.ask(node, allowed).unwrap()).duplicate);
}

#[test]
fn a_new_membership_keeps_hidden_messages_hidden_and_gets_only_its_own_share_of_edits() {
    let mut team = Team::new(false);
    let (group, bob, cid, sue) = (team.group, team.bob, team.cid, team.sue);
    let [hidden, edited] = ["hidden", "edited"].map(|text| team.say(bob, text).unwrap());
    cid.operate(&mut team.node, group, hidden, Op::Hide)
        .unwrap();
    team.configure(open(true));
    team.leave(cid);
    team.join(cid).unwrap();
    assert_eq!(team.history(cid), ["edited"]);

    team.join(sue).unwrap();
    bob.operate(&mut team.node, group, edited, Op::React("+"))
        .unwrap();
    team.leave(sue);
    team.configure(open(false));
    team.join(sue).unwrap();
    bob.operate(&mut team.node, group, edited, Op::Edit("secret"))
        .unwrap();
    assert!(!format!("{:?}", team.node.events(sue.session)).contains("secret"));
}

fn deny(world: &mut World, right: Right) {
    let (app, allow, deny) = (Subscription::hash_of("default"), 0, right.bit());
    let home = world.home(home_of(app));
    world.apply(
        home,
        PolicyChange {
            explicit: None,
            app,
            allow,
            deny,
            limits: Default::default(),
            webhooks: Default::default(),
        },
        &Bytes::new(),
    );
    world.settle();
}

fn configuration(world: &mut World, group: GroupId, permissions: GroupPermissions) -> GroupOp {
    let id = world.id();
    GroupOp {
        permissions: Some(permissions),
        ..world.op_command(&person("ann"), group, id, Kind::Unspecified)
    }
}

#[test]
fn a_policy_reaches_all_shards_in_the_same_millisecond_and_after_its_home_has_lost_it() {
    let (world, app) = (&mut World::new(4), Subscription::hash_of("default"));
    let denied = |world: &World| -> Vec<_> {
        let stores = world.stores.values();
        stores
            .map(|it| load_policy(it, app).unwrap().denied)
            .collect()
    };
    deny(world, Right::Upload);
    deny(world, Right::SetCustom);
    assert_eq!(
        denied(world),
        [Right::Upload.bit() | Right::SetCustom.bit(); 4]
    );
    let (key, value) = (policy_key(app), None);
    world.write(world.home(home_of(app)), vec![Write { key, value }]);
    world.ts_ms += 10;
    deny(world, Right::CreateChannels);
    assert_eq!(denied(world), [Right::CreateChannels.bit(); 4]);
}

#[test]
fn a_reply_that_overtakes_the_opening_of_its_conversation_is_to_be_repeated() {
    let (world, ann, bob) = (&mut World::new(4), person("ann"), person("bob"));
    assert_ne!(world.home(ann.user().key()), world.home(bob.user().key()));
    world.attach(&ann, 1, None);
    deny(world, Right::StartDirect);
    let id = world.id();
    let opening = Send {
        by_server: true,
        to_name: Some(bob.name.clone()),
        ..world.send_command(&ann, bob.user().0, id)
    };
    let (after, id) = (
        sent(world.commit_send(&opening, "hello")).msg_id,
        world.id(),
    );
    let reply = Send {
        after,
        after_is_vouched: true,
        ..world.send_command(&bob, ann.user().0, id)
    };
    assert_eq!(
        refused(&world.commit_send(&reply, "yes?")),
        Code::Unavailable
    );
    world.settle();
    sent(world.commit_send(&reply, "yes?"));
}

#[test]
fn slow_mode_ignores_a_time_from_a_clock_that_was_ahead() {
    let (world, bob) = (&mut World::new(1), person("bob"));
    let group = world.create(&person("ann"), &[&bob]);
    let slow = GroupPermissions {
        slow_mode_seconds: Some(2),
        ..Default::default()
    };
    let op = configuration(world, group, slow);
    world.commit_op(&op);
    world.ts_ms += 10_000;
    sent(world.send_group(&bob, group, "ahead"));
    world.ts_ms -= 10_000;
    sent(world.send_group(&bob, group, "corrected"));
    assert_eq!(
        refused(&world.send_group(&bob, group, "early")),
        Code::SlowMode
    );
}

#[test]
fn an_encrypted_group_is_neither_open_nor_shares_earlier_messages() {
    let (world, ann) = (&mut World::new(1), person("ann"));
    let id = world.id();
    let group = GroupId::of(ann.user(), id);
    world.commit_op(&GroupOp {
        name: "secret".into(),
        mls: Some(MlsOp {
            device: 1,
            ..MlsOp::default()
        }),
        ..world.op_command(&ann, group, id, Kind::Created)
    });
    let earlier = GroupPermissions {
        open: None,
        ..open(true)
    };
    for permissions in [open(false), earlier] {
        let op = configuration(world, group, permissions);
        assert_eq!(refused(&world.commit_op(&op)), Code::Unsupported);
    }
}

#[test]
fn the_rights_to_create_groups_and_channels_follow_until_they_are_set() {
    let [direct, groups, channels] = [
        Right::StartDirect,
        Right::CreateGroups,
        Right::CreateChannels,
    ]
    .map(Right::bit);
    let (all, upload) = (direct | groups | channels, Right::Upload.bit());
    // Each change has its rules, what it allows and denies, and what is denied afterwards.
    let histories: [&[(Rules, u32, u32, u32)]; 6] = [
        // Level 6 has not recorded what was allowed, so the backend allows it once more.
        &[
            (Rules::Six, groups | channels, direct, direct),
            (Rules::Seven, 0, direct, all),
            (Rules::Seven, groups | channels, 0, direct),
            (Rules::Seven, 0, direct, direct),
        ],
        &[(Rules::Seven, 0, direct, all), (Rules::Seven, direct, 0, 0)],
        &[
            (Rules::Seven, channels, groups, groups),
            (Rules::Seven, 0, groups, groups),
        ],
        &[
            (Rules::Seven, groups, direct, direct),
            (Rules::Seven, 0, groups, all),
        ],
        &[
            (Rules::Six, 0, groups | channels, groups | channels),
            (Rules::Seven, groups, 0, channels),
        ],
        &[
            (Rules::Six, 0, groups, groups),
            (Rules::Seven, 0, upload, groups | upload),
            (Rules::Seven, upload, groups, groups | channels),
        ],
    ];
    for history in histories {
        let (mut world, app) = (World::new(1), Subscription::hash_of("default"));
        let home = world.home(home_of(app));
        for &(rules, allow, deny, denied) in history {
            world.rules = rules;
            let change = PolicyChange {
                app,
                allow,
                deny,
                ..PolicyChange::default()
            };
            world.apply(home, change, &Bytes::new());
            let policy = load_policy(&world.stores[&home], app).unwrap();
            assert_eq!(policy.denied, denied, "{history:?}");
        }
    }
}
