//! Tests edits, deletions and reactions through sessions.

use chat_proto::{
    error::Code,
    frame::{self, Body},
    limits::{CONTENT_BYTES, EMOJI_BYTES, REACTIONS},
};

use crate::base::level::NodeLevel;
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::requests::{group_of, seen};
use crate::runtime::fixtures::simulated::users::{Op, User, described};

const DELETED: &str = "(no text) (deleted)";

fn users<const N: usize>(shards: u16, names: [&str; N]) -> (Node, [User; N]) {
    let mut node = Node::new(shards, 5);
    let users = names.map(|name| User::attach(&mut node, name, 1));
    (node, users)
}

#[test]
fn operations_on_direct_messages_look_the_same_live_in_history_in_the_list_and_on_a_new_device() {
    // With one shard, both inboxes are candidates for each target.
    for shards in [1, 16] {
        let (mut node, [ann, bob]) = users(shards, ["ann", "bob"]);
        assert_eq!(node.shard_of("ann") == node.shard_of("bob"), shards == 1);
        let node = &mut node;
        let [a, b, c] = ["a", "b", "c"].map(|text| ann.say(node, bob.id, text));
        let d = bob.say(node, ann.id, "d");
        for (who, with, target, op) in [
            (ann, bob, a, Op::Edit("a1")),
            (bob, ann, a, Op::React("x")),
            (bob, ann, a, Op::React("y")),
            (ann, bob, a, Op::React("y")),
            (ann, bob, a, Op::Edit("a2")),
            (bob, ann, a, Op::Unreact("x")),
            (bob, ann, b, Op::React("x")),
            (ann, bob, b, Op::Delete),
            (bob, ann, c, Op::Hide),
            (ann, bob, c, Op::Edit("c1")),
            (ann, bob, d, Op::React("z")),
        ] {
            who.operate(node, with.id, target, op).unwrap();
        }
        let a = "a2 (edited) y×2*";
        assert_eq!(
            seen(node, ann, "ann", bob.id),
            [a, DELETED, "c1 (edited)", "d z×1*"]
        );
        assert_eq!(seen(node, bob, "bob", ann.id), [a, DELETED, "d z×1"]);
    }
}

#[test]
fn a_note_to_oneself_takes_operations() {
    let (mut node, [ann]) = users(4, ["ann"]);
    let note = ann.say(&mut node, ann.id, "milk");
    for op in [Op::Edit("bread"), Op::React("x")] {
        ann.operate(&mut node, ann.id, note, op).unwrap();
    }
    assert_eq!(seen(&mut node, ann, "ann", ann.id), ["bread (edited) x×1*"]);
    assert_eq!(node.events(ann.session).len(), 3);
}

#[test]
fn a_groups_operations_reach_the_members_who_have_the_message_and_nobody_else() {
    let (mut node, [ann, bob, cid]) = users(8, ["ann", "bob", "cid"]);
    let node = &mut node;
    let group = group_of(node, ann.session, 1, &["bob"]).group;
    let early = bob.say(node, group, "early");
    let add = frame::GroupAdd {
        op_id: node.id().0.to_vec().into(),
        group,
        members: vec!["cid".into()],
    };
    ann.ask(node, Body::GroupAdd(add)).unwrap();
    let [late, rude] = ["late", "rude"].map(|text| bob.say(node, group, text));
    for (who, target, op) in [
        (bob, early, Op::Edit("not for cid")),
        (cid, late, Op::React("x")),
        (ann, late, Op::React("x")),
        (ann, rude, Op::Delete),
        (bob, rude, Op::Hide),
    ] {
        who.operate(node, group, target, op).unwrap();
    }
    assert_eq!(
        seen(node, ann, "ann", group),
        ["not for cid (edited)", "late x×2*", DELETED]
    );
    assert_eq!(
        seen(node, bob, "bob", group),
        ["not for cid (edited)", "late x×2"]
    );
    assert_eq!(seen(node, cid, "cid", group), ["late x×2*", DELETED]);
    assert!(!format!("{:?}", node.events(cid.session)).contains("not for cid"));
}

#[test]
fn a_former_member_gets_the_deletions_of_its_messages_and_nothing_else() {
    let (mut node, [ann, bob]) = users(8, ["ann", "bob"]);
    let node = &mut node;
    let group = group_of(node, ann.session, 1, &["bob"]).group;
    let [kept, rude] = ["kept", "rude"].map(|text| ann.say(node, group, text));
    for _ in 0..2 {
        let add = frame::GroupAdd {
            op_id: node.id().0.to_vec().into(),
            group,
            members: vec!["bob".into()],
        };
        ann.ask(node, Body::GroupAdd(add)).unwrap();
        let op_id = node.id().0.to_vec().into();
        bob.ask(node, Body::GroupLeave(frame::GroupLeave { op_id, group }))
            .unwrap();
    }
    let late = ann.say(node, group, "late");
    let before = node.events(bob.session).len();
    for (target, op) in [
        (kept, Op::React("x")),
        (late, Op::Delete),
        (rude, Op::Edit("x")),
        (rude, Op::Delete),
    ] {
        ann.operate(node, group, target, op).unwrap();
    }
    assert_eq!(node.events(bob.session).len(), before + 1);
    assert_eq!(seen(node, bob, "bob", group), ["kept", DELETED]);
}

#[test]
fn the_home_finds_every_message_of_a_group_by_its_id() {
    let (mut node, [ann]) = users(2, ["ann"]);
    let group = group_of(&mut node, ann.session, 1, &[]).group;
    let ids: Vec<_> = (0..21).map(|_| ann.say(&mut node, group, "x")).collect();
    for id in ids {
        assert_eq!(ann.operate(&mut node, group, id, Op::React("x")), Ok(()));
        assert_eq!(
            ann.operate(&mut node, group, id + 1, Op::React("x")),
            Err(Code::NotFound)
        );
    }
}

#[test]
fn a_resuming_device_gets_no_text_that_was_deleted_or_replaced() {
    let (mut node, [ann, bob]) = users(4, ["ann", "bob"]);
    let node = &mut node;
    for last in [Op::Delete, Op::Edit("kept"), Op::Hide] {
        let message = ann.say(node, bob.id, "secret");
        ann.operate(node, bob.id, message, Op::Edit("secret too"))
            .unwrap();
        let (who, with) = if matches!(last, Op::Hide) {
            (bob, ann)
        } else {
            (ann, bob)
        };
        who.operate(node, with.id, message, last).unwrap();
    }
    let head = node.events(bob.session).len() as u64;
    assert_eq!(head, 9);
    for cursor in 0..head {
        let session = node.attach("bob", 2, Node::resume_from(cursor));
        let capable = User::attach(node, "bob", 3).session;
        node.run(200);
        assert_eq!(node.events(session).len() as u64, head - cursor);
        let told = format!("{:?}{:?}", node.events(session), node.events(capable));
        assert!(told.contains("kept") && !told.contains("secret"), "{told}");
    }
}

#[test]
fn a_client_without_the_capability_gets_empty_events_and_reads_the_result() {
    let (mut node, [ann, bob]) = users(4, ["ann", "bob"]);
    let old = User {
        session: node.attach("bob", 2, None),
        ..bob
    };
    let [a, b] = ["a", "b"].map(|text| ann.say(&mut node, bob.id, text));
    ann.operate(&mut node, bob.id, a, Op::Edit("a1")).unwrap();
    ann.operate(&mut node, bob.id, b, Op::Delete).unwrap();
    let events = node.events(old.session);
    let events: Vec<_> = events
        .iter()
        .map(|it| (it.inbox_seq, it.what.is_some()))
        .collect();
    assert_eq!(events, [(1, true), (2, true), (3, false), (4, false)]);
    let history = old.history(&mut node, ann.id);
    assert_eq!(described(&history[0]), "a1 (edited)");
    assert!(format!("{:?}", history[1].what).contains("This message was deleted."));
}

#[test]
fn operations_neither_reorder_the_list_nor_count_as_unread_and_deletions_are_subtracted() {
    let (mut node, [ann, bob, cid]) = users(4, ["ann", "bob", "cid"]);
    let node = &mut node;
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|text| ann.say(node, bob.id, text));
    cid.say(node, bob.id, "newest");
    let list = |node: &mut Node| -> Vec<_> {
        let entry = |it: frame::Conversation| {
            format!(
                "{} {} {}",
                it.name,
                it.unread,
                described(&it.last_event.unwrap())
            )
        };
        bob.conversations(node).into_iter().map(entry).collect()
    };
    ann.operate(node, bob.id, d, Op::Edit("d1")).unwrap();
    ann.operate(node, bob.id, b, Op::React("x")).unwrap();
    assert_eq!(list(node), ["cid 1 newest", "ann 4 d1 (edited)"]);
    ann.operate(node, bob.id, a, Op::Delete).unwrap();
    bob.operate(node, ann.id, a, Op::Hide).unwrap();
    bob.operate(node, ann.id, d, Op::Hide).unwrap();
    ann.operate(node, bob.id, d, Op::Delete).unwrap();
    assert_eq!(list(node)[1], "ann 2 c");
    node.frame(
        bob.session,
        0,
        Body::Mark(frame::Mark {
            conversation: ann.id,
            seen_up_to: b,
        }),
    );
    node.run(500);
    assert_eq!(list(node)[1], "ann 1 c");
    ann.operate(node, bob.id, c, Op::Delete).unwrap();
    assert_eq!(list(node)[1], format!("ann 0 {DELETED}"));
}

#[test]
fn a_repeated_operation_has_its_first_answer_and_one_that_changes_nothing_makes_no_event() {
    let (mut node, [ann, bob]) = users(4, ["ann", "bob"]);
    let node = &mut node;
    let group = group_of(node, ann.session, 1, &["bob"]).group;
    for conversation in [bob.id, group] {
        let message = ann.say(node, conversation, "a");
        let before = node.events(bob.session).len();
        let edit = Op::Edit("a1").frame(node, conversation, message);
        let first = ann.write(node, edit.clone()).unwrap();
        for op in [
            Op::Unreact("x"),
            Op::React("x"),
            Op::React("x"),
            Op::Delete,
            Op::Delete,
        ] {
            ann.operate(node, conversation, message, op).unwrap();
        }
        let again = ann.write(node, edit.clone()).unwrap();
        assert_eq!(
            again,
            frame::Sent {
                duplicate: true,
                ..first
            }
        );
        let Body::Edit(edit) = edit else {
            unreachable!()
        };
        let other = Body::Edit(frame::Edit {
            mentions: vec![bob.id],
            ..edit
        });
        assert_eq!(ann.write(node, other), Err(Code::Conflict));
        assert_eq!(node.events(bob.session).len(), before + 3);
    }
}

#[test]
fn an_invalid_or_oversized_operation_is_refused_and_changes_nothing() {
    let (mut node, [ann, bob]) = users(4, ["ann", "bob"]);
    let node = &mut node;
    let message = ann.say(node, bob.id, "a");
    let (long_text, long_emoji) = (
        "x".repeat(CONTENT_BYTES as usize),
        "x".repeat(EMOJI_BYTES + 1),
    );
    for (conversation, target, op, code) in [
        (bob.id, message, Op::Edit(""), Code::EmptyContent),
        (bob.id, message, Op::Edit(&long_text), Code::ContentTooLarge),
        (bob.id, message, Op::React(""), Code::InvalidArgument),
        (bob.id, message, Op::React("\n"), Code::InvalidArgument),
        (
            bob.id,
            message,
            Op::React(&long_emoji),
            Code::InvalidArgument,
        ),
        (bob.id, 0, Op::Delete, Code::InvalidArgument),
        (0, message, Op::Delete, Code::InvalidArgument),
        (bob.id, i64::MAX, Op::Delete, Code::NotFound),
        (bob.id, i64::MAX, Op::Hide, Code::NotFound),
        // It may be the id of an own message whose sent copy is on its way.
        (bob.id, message + 1, Op::Hide, Code::Unavailable),
    ] {
        assert_eq!(ann.operate(node, conversation, target, op), Err(code));
    }
    assert_eq!(node.events(bob.session).len(), 1);
    let emoji = |number| format!("{number:0EMOJI_BYTES$}");
    for number in 0..REACTIONS {
        ann.operate(node, bob.id, message, Op::React(&emoji(number)))
            .unwrap();
    }
    assert_eq!(
        bob.operate(node, ann.id, message, Op::React("x")),
        Err(Code::LimitExceeded)
    );
    assert_eq!(
        bob.operate(node, ann.id, message, Op::React(&emoji(0))),
        Ok(())
    );
}

#[test]
fn operations_and_blocks_wait_for_finalization() {
    let mut node = Node::with(2, 5, |host, _| host.level = NodeLevel::default());
    let ann = User::attach(&mut node, "ann", 1);
    let offered = node.welcome(ann.session).unwrap().capabilities;
    assert_eq!(offered, ["groups", "marks", "presence", "typing"]);
    let note = ann.say(&mut node, ann.id, "a");
    let frames = [
        Op::Delete.frame(&mut node, ann.id, note),
        Body::Block(frame::Block::default()),
        Body::Blocked(frame::BlockedGet::default()),
    ];
    for frame in frames {
        assert_eq!(ann.ask(&mut node, frame), Err(Code::Unsupported));
    }
    assert!(format!("{:?}", node.frames(ann.session).last()).contains("finalize"));
}
