use bytes::Bytes;
use chat_proto::{
    error::Code,
    frame::{Body, group_change::Kind as Change},
};

use super::*;
use crate::base::rules::Rules;
use crate::replication::placement::map::SYSTEM;
use crate::replication::store::{Value, Write};
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::requests::group_of;
use crate::runtime::fixtures::simulated::users::{Op, User, described};
use crate::runtime::fixtures::world::{Person, World, person, refused};
use crate::schema::command::groups::GroupOp;
use crate::schema::rows::erasure::{Erased, erased_key};
use crate::schema::settings::Settings;

/// A group of alice and `others` users of the shard that is not its home.
fn group(others: usize) -> (World, GroupId, Person, Vec<Person>) {
    let mut world = World::with(Settings {
        group_members: 500,
        ..World::new(2).settings
    });
    let alice = person("alice");
    let group = loop {
        let group = world.create(&alice, &[]);
        if world.home(group.key()) == world.home(alice.user().key()) {
            break group;
        }
    };
    let people = (0..).map(|number| person(&format!("user-{number}")));
    let people = people.filter(|it| world.home(it.user().key()) != world.home(group.key()));
    let people: Vec<_> = people.take(others + 1).collect();
    world.op(&alice, group, Change::Added, &Vec::from_iter(&people[1..]));
    world.settle();
    (world, group, alice, people)
}

/// The shard of `who` loses what `act` does, and a new generation begins.
fn lose(world: &mut World, who: &Person, act: impl FnOnce(&mut World)) {
    let shard = world.home(who.user().key());
    let earlier = world.stores[&shard].clone();
    act(world);
    world.settle();
    world.replace(shard, earlier);
    let settings = Settings {
        version: 2,
        generation: 77,
        // A list of 400 members is larger.
        outbox_bytes: 4096,
        revision: 1,
        ..world.settings.clone()
    };
    for shard in [1, 2].map(ShardId) {
        world.apply(shard, settings.clone(), &Bytes::new());
    }
}

fn reads(world: &World, who: &Person, text: &str) -> bool {
    world.texts(who).iter().any(|it| it == text)
}

#[test]
fn after_a_loss_a_message_reaches_exactly_the_members_that_the_home_lists() {
    let (mut world, group, alice, people) = group(400);
    let removed: Vec<_> = people[1..].iter().step_by(7).collect();
    lose(&mut world, &people[0], |world| {
        world.op(&alice, group, Change::Removed, &removed);
        world.op(&alice, group, Change::Added, &[&people[0]]);
    });
    let first = world.send_group(&alice, group, "secret");
    assert!(first.outbox.len() > 4, "the list has only one part");
    world.settle();
    for who in &people {
        let is_removed = removed.iter().any(|it| it.name == who.name);
        assert_eq!(reads(&world, who, "secret"), !is_removed, "{}", who.name);
    }
    assert_eq!(world.send_group(&alice, group, "more").outbox.len(), 2);
}

#[test]
fn a_shard_that_has_lost_the_removal_of_its_last_member_forgets_them_at_the_next_join() {
    let (mut world, group, alice, people) = group(1);
    lose(&mut world, &people[0], |world| {
        world.op(&alice, group, Change::Removed, &[&people[1]]);
    });
    world.send_group(&alice, group, "first");
    world.op(&alice, group, Change::Added, &[&people[0]]);
    world.send_group(&alice, group, "secret");
    world.settle();
    let readers = [0, 1].map(|it| reads(&world, &people[it], "secret"));
    assert_eq!(readers, [true, false]);
}

#[test]
fn a_list_gives_an_erased_account_no_inbox_but_admits_a_later_one() {
    for (inbox_through, is_admitted) in [(i64::MAX, false), (1, true)] {
        let (mut world, group, alice, people) = group(1);
        let inbox = people[0].user().key();
        lose(&mut world, &people[0], |world| {
            world.op(&alice, group, Change::Added, &[&people[0]]);
        });
        let erased = Erased {
            erasure: 1,
            inbox_through,
            ..Erased::default()
        };
        let header = prost::Message::encode_to_vec(&erased).into();
        let (key, value) = (erased_key(inbox), Some(Value { header, body: None }));
        world.write(world.home(inbox), vec![Write { key, value }]);
        world.send_group(&alice, group, "secret");
        world.settle();
        assert_eq!(
            world.row(&keys::profile(inbox), inbox).is_some(),
            is_admitted
        );
    }
}

#[test]
fn a_creation_sends_no_list_and_keeps_the_limit_of_the_outbox() {
    let mut world = World::with(Settings {
        outbox_bytes: 1,
        ..World::new(2).settings
    });
    let (alice, id) = (person("alice"), world.id());
    let op = GroupOp {
        name: "g".into(),
        ..world.op_command(&alice, GroupId::of(alice.user(), id), id, Change::Created)
    };
    assert_eq!(refused(&world.commit_op(&op)), Code::Overloaded);
}

#[test]
fn no_list_is_sent_before_finalization() {
    let (mut world, group, alice, people) = group(1);
    lose(&mut world, &people[0], |_| ());
    world.rules = Rules::Three;
    assert_eq!(world.send_group(&alice, group, "hi").outbox.len(), 2);
}

#[test]
fn an_edit_after_a_loss_does_not_reach_a_user_whose_shard_has_lost_the_removal() {
    let mut node = Node::new(16, 5);
    let of_bob = node.shard_of("bob");
    let mut names = (0..).map(|number| format!("cat-{number}"));
    let cat = names.find(|it| node.shard_of(it) == of_bob).unwrap();
    let attach = |node: &mut Node| ["ann", "bob", &cat].map(|it| User::attach(node, it, 1));
    let [ann, bob, _] = attach(&mut node);
    let group = group_of(&mut node, ann.session, 1, &["bob", &cat]).group;
    assert_ne!(
        crate::replication::router::of_group(&node.settings.map, GroupId(group)),
        of_bob
    );
    let message = ann.say(&mut node, group, "old");
    let earlier = node.host.store(of_bob).unwrap().clone();
    let remove = frame::GroupRemove {
        op_id: node.id().0.to_vec().into(),
        group,
        members: vec![bob.id],
    };
    ann.ask(&mut node, Body::GroupRemove(remove)).unwrap();
    node.run(1_000);
    let lose = |shard, store| {
        if shard == of_bob {
            earlier.clone()
        } else {
            store
        }
    };
    node.crash_and(|shard, store| lose(shard, store).restarted());
    node.run(1_000);
    assert!(node.host.renew(node.now, SYSTEM, 77, None));
    node.run(1_000);
    let [ann, bob, cat] = attach(&mut node);
    ann.operate(&mut node, group, message, Op::Edit("new"))
        .unwrap();
    let texts = [bob, cat].map(|it| described(&it.history(&mut node, group)[0]));
    assert_eq!(texts, ["(no text) (edited)", "new (edited)"]);
}
