//! Tests every operation on a message, by every role, on every kind of target.

use chat_proto::{
    error::Code,
    frame::{self, Body},
};

use super::{op, user};
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::requests::group_of;
use crate::runtime::fixtures::simulated::users::{Op, User};

/// Owner, admin, member, former member, stranger, and the owner's namesake in another app.
const ROLES: [&str; 6] = ["ann", "adm", "bob", "exe", "sue", "other/ann"];
const OPS: [Op<'_>; 5] = [
    Op::Edit("changed"),
    Op::Delete,
    Op::Hide,
    Op::React("new"),
    Op::Unreact("old"),
];

/// For each target, the outcomes of [`OPS`]. Each word has one letter for each of [`ROLES`]: `o` done,
/// `a` NOT_ALLOWED, `m` NOT_MEMBER, `f` NOT_FOUND and `d` MESSAGE_DELETED.
const TABLE: [(&str, &str); 9] = [
    (
        "the owner's message      ",
        "oaammf ooammf ooooff ooommf ooommf",
    ),
    (
        "a member's message       ",
        "aaommf ooommf ooooff ooommf ooommf",
    ),
    (
        "a former member's message",
        "aaammf ooaomf ooooff ooommf ooommf",
    ),
    (
        "a message after a removal",
        "aaommf ooommf ooofff ooommf ooommf",
    ),
    (
        "a deleted message        ",
        "aadmmf ooommf ooooff dddmmf dddmmf",
    ),
    (
        "a change of the group    ",
        "fffmmf fffmmf ffffff fffmmf fffmmf",
    ),
    (
        "a message of no group    ",
        "ffffff ffffff ffffff ffffff ffffff",
    ),
    (
        "a direct message to ann  ",
        "afofff afofff ofofff ofofff ofofff",
    ),
    (
        "a deleted direct message ",
        "afdfff afofff ofofff dfdfff dfdfff",
    ),
];

struct World {
    node: Node,
    users: [User; 6],
    group: u64,
    /// The conversation and id of each target of [`TABLE`]. A direct message names its author.
    targets: [(u64, i64); 9],
}

impl World {
    fn new() -> Self {
        let mut world = Node::new(4, 7);
        let node = &mut world;
        let users = ROLES.map(|name| User::attach(node, name, 1));
        let [ann, _, bob, exe, ..] = users;
        let created = group_of(node, ann.session, 1, &["adm", "bob", "exe"]);
        let group = created.group;
        let (op_id, member, role) = (op(node), user("adm"), frame::Role::Admin.into());
        ann.ask(
            node,
            Body::GroupRole(frame::GroupRole {
                op_id,
                group,
                member,
                role,
            }),
        )
        .unwrap();
        let [own, member, former, deleted] =
            [ann, bob, exe, bob].map(|who| who.say(node, group, "text"));
        bob.operate(node, group, deleted, Op::Delete).unwrap();
        let (op_id, members) = (op(node), vec![exe.id]);
        ann.ask(
            node,
            Body::GroupRemove(frame::GroupRemove {
                op_id,
                group,
                members,
            }),
        )
        .unwrap();
        let late = bob.say(node, group, "text");
        let [direct, gone] = [(); 2].map(|()| bob.say(node, ann.id, "text"));
        bob.operate(node, ann.id, gone, Op::Delete).unwrap();
        // No message is on its way to an inbox any more.
        node.run(6_000);
        let targets = [
            (group, own),
            (group, member),
            (group, former),
            (group, late),
            (group, deleted),
            (group, created.msg_id),
            (group ^ 2, own),
            (bob.id, direct),
            (bob.id, gone),
        ];
        Self {
            node: world,
            users,
            group,
            targets,
        }
    }

    /// The number of events that each role has received, and what the member reads.
    fn state(&mut self) -> ([usize; 6], Vec<frame::Event>) {
        let [ann, _, bob, ..] = self.users;
        let read = [self.group, ann.id].map(|with| bob.history(&mut self.node, with));
        (
            self.users.map(|who| self.node.events(who.session).len()),
            read.concat(),
        )
    }
}

#[test]
fn every_operation_on_a_message_is_carried_out_for_those_who_may_and_otherwise_changes_nothing() {
    let mut found = TABLE.map(|(target, _)| (target, vec![String::new(); OPS.len()]));
    for (at, op) in OPS.into_iter().enumerate() {
        for (role, name) in ROLES.iter().enumerate() {
            let mut world = World::new();
            let who = world.users[role];
            for ((conversation, msg_id), (target, words)) in
                world.targets.into_iter().zip(&mut found)
            {
                // The author knows a direct conversation by its receiver.
                let conversation = if conversation == who.id {
                    world.users[0].id
                } else {
                    conversation
                };
                let before = world.state();
                let outcome = who.operate(&mut world.node, conversation, msg_id, op);
                world.node.run(80);
                assert!(
                    outcome.is_ok() || world.state() == before,
                    "{op:?} by {name} changed {target}"
                );
                words[at].push(match outcome {
                    Ok(()) => 'o',
                    Err(Code::NotAllowed) => 'a',
                    Err(Code::NotMember) => 'm',
                    Err(Code::NotFound) => 'f',
                    Err(Code::MessageDeleted) => 'd',
                    Err(other) => panic!("{op:?} by {name} on {target}: {other:?}"),
                });
            }
        }
    }
    for ((target, words), (_, expected)) in found.into_iter().zip(TABLE) {
        assert_eq!(words.join(" "), expected, "{target}");
    }
}
