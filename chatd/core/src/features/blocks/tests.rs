//! Tests blocking through sessions.

use bytes::Bytes;
use chat_proto::{
    error::Code,
    frame::{self, Body, PresenceState, target::To},
};

use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::requests::{
    group_of, marks_get, seen, shown, subscribe, types, typing,
};
use crate::runtime::fixtures::simulated::users::{Op, User};

fn set(node: &mut Node, who: User, to: To, blocked: bool) -> Result<(), Code> {
    let user = Some(frame::Target { to: Some(to) });
    let answer = who.ask(node, Body::Block(frame::Block { user, blocked }));
    node.run(100);
    answer.map(|done| assert_eq!(done, Body::Done(frame::Done {})))
}

/// Ann and Bob have written to each other.
fn two() -> (Node, User, User) {
    let mut node = Node::new(16, 5);
    let [ann, bob] = ["ann", "bob"].map(|name| User::attach(&mut node, name, 1));
    ann.say(&mut node, bob.id, "hello");
    bob.say(&mut node, ann.id, "hi");
    (node, ann, bob)
}

#[test]
fn a_blocked_sender_is_answered_as_usual_and_delivers_nothing() {
    let (mut node, ann, bob) = two();
    let node = &mut node;
    let [hello, hi] = [0, 1].map(|at| node.events(bob.session)[at].msg_id);
    set(node, ann, To::User(bob.id), true).unwrap();
    let before = node.events(ann.session).len();
    let [dropped, gone] = ["dropped", "gone"].map(|text| bob.say(node, ann.id, text));
    for (target, op) in [
        (dropped, Op::Edit("insult")),
        (gone, Op::Delete),
        (hi, Op::Edit("insult")),
        (hello, Op::React("insult")),
    ] {
        assert_eq!(bob.operate(node, ann.id, target, op), Ok(()));
    }
    assert_eq!(
        bob.operate(node, ann.id, gone, Op::Edit("x")),
        Err(Code::MessageDeleted)
    );
    assert_eq!(node.events(ann.session).len(), before);
    assert_eq!(ann.conversations(node)[0].unread, 1);
    let (edited, deleted) = ("insult (edited)", "(no text) (deleted)");
    assert_eq!(
        seen(node, bob, "bob", ann.id),
        ["hello insult×1*", edited, edited, deleted]
    );
    bob.operate(node, ann.id, hi, Op::Delete).unwrap();
    set(node, ann, To::Name("bob".into()), false).unwrap();
    bob.operate(node, ann.id, dropped, Op::Edit("still dropped"))
        .unwrap();
    bob.operate(node, ann.id, hello, Op::Unreact("insult"))
        .unwrap();
    bob.say(node, ann.id, "sorry");
    assert_eq!(seen(node, ann, "ann", bob.id), ["hello", deleted, "sorry"]);
}

#[test]
fn a_block_hides_typing_in_both_directions_and_lets_group_messages_through() {
    let (mut node, ann, bob) = two();
    let node = &mut node;
    let cid = User::attach(node, "cid", 1);
    let group = group_of(node, cid.session, 1, &["ann", "bob"]).group;
    let typed = |node: &mut Node| {
        for (who, to) in [(ann, bob.id), (bob, ann.id), (ann, group), (bob, group)] {
            types(node, who.session, to);
        }
        [ann, bob, cid].map(|who| typing(node, who.session).len())
    };
    set(node, ann, To::User(bob.id), true).unwrap();
    assert_eq!(typed(node), [0, 0, 2]);
    bob.say(node, group, "to all");
    assert_eq!(seen(node, ann, "ann", group), ["to all"]);
    set(node, ann, To::User(bob.id), false).unwrap();
    assert_eq!(typed(node), [2, 2, 4]);
}

#[test]
fn a_block_hides_presence_in_both_directions_until_it_ends() {
    use PresenceState::{Offline, Online};
    let (mut node, ann, bob) = two();
    let node = &mut node;
    subscribe(node, ann.session, 50, &["bob"]);
    subscribe(node, bob.session, 50, &["ann"]);
    set(node, ann, To::User(bob.id), true).unwrap();
    // Neither a new subscription nor a message from the blocker shows her again.
    let later = User::attach(node, "bob", 2);
    subscribe(node, later.session, 50, &["ann"]);
    ann.say(node, bob.id, "I can still write");
    node.run(2_000);
    let states = |node: &Node| {
        [ann, bob, later].map(|who| {
            shown(node, who.session)
                .iter()
                .map(|it| it.1)
                .collect::<Vec<_>>()
        })
    };
    assert_eq!(
        states(node),
        [vec![Online, Offline], vec![Online, Offline], vec![]]
    );
    set(node, ann, To::User(bob.id), false).unwrap();
    let back = vec![Online, Offline, Online];
    assert_eq!(states(node), [back.clone(), back, vec![Online]]);
}

#[test]
fn the_list_of_blocks_is_paged_and_private() {
    let (mut node, ann, bob) = two();
    let node = &mut node;
    let cid = User::attach(node, "cid", 1);
    cid.say(node, ann.id, "spam");
    for to in [
        To::User(bob.id),
        To::User(bob.id),
        To::User(cid.id),
        To::Name("dan".into()),
    ] {
        set(node, ann, to, true).unwrap();
    }
    for to in [
        To::User(ann.id),
        To::Group(1 << 63),
        To::Name(String::new()),
    ] {
        assert_eq!(set(node, ann, to, true), Err(Code::InvalidArgument));
    }
    let mut page = |who: User, cursor| match who
        .ask(node, Body::Blocked(frame::BlockedGet { cursor, limit: 2 }))
    {
        Ok(Body::BlockedPage(page)) => page,
        other => panic!("no page but {other:?}"),
    };
    let first = page(ann, Bytes::new());
    let second = page(ann, first.next.clone());
    assert_eq!((first.more, second.more), (true, false));
    let mut names: Vec<_> = first
        .users
        .iter()
        .chain(&second.users)
        .map(|it| &it.name)
        .collect();
    names.sort();
    assert_eq!(names, ["bob", "cid", "dan"]);
    assert_eq!(page(bob, Bytes::new()).users, []);
}

#[test]
fn ending_one_block_leaves_the_others() {
    let (mut node, ann, bob) = two();
    let node = &mut node;
    let cid = User::attach(node, "cid", 1);
    for (who, blocked) in [(bob, true), (cid, true), (cid, false), (cid, false)] {
        set(node, ann, To::User(who.id), blocked).unwrap();
    }
    bob.say(node, ann.id, "dropped");
    cid.say(node, ann.id, "delivered");
    assert_eq!(ann.history(node, cid.id).len(), 1);
    assert_eq!(seen(node, ann, "ann", bob.id), ["hello", "hi"]);
}

#[test]
fn a_blocked_user_cannot_put_the_blocker_into_a_group_from_any_session() {
    let (mut node, ann, bob) = two();
    let node = &mut node;
    set(node, ann, To::User(bob.id), true).unwrap();
    let later = User::attach(node, "bob", 2);
    for (who, members) in [(bob, 2), (later, 2), (ann, 3)] {
        assert_eq!(
            group_of(node, who.session, 60, &["ann", "bob", "cid"]).members,
            members
        );
    }
    set(node, ann, To::User(bob.id), false).unwrap();
    assert_eq!(group_of(node, bob.session, 61, &["ann"]).members, 2);
}

#[test]
fn a_blocked_user_gets_no_receipts_of_the_blocker() {
    let (mut node, ann, bob) = two();
    let node = &mut node;
    let cid = User::attach(node, "cid", 1);
    let group = group_of(node, cid.session, 1, &["ann", "bob"]).group;
    let read = [
        (bob.id, bob.say(node, ann.id, "x")),
        (group, bob.say(node, group, "x")),
    ];
    set(node, ann, To::User(bob.id), true).unwrap();
    let seen_by_ann = |node: &mut Node, who: User| {
        let Ok(Body::MarksPage(page)) = who.ask(node, Body::Marks(marks_get(group, true))) else {
            panic!("no page");
        };
        page.marks
            .iter()
            .find(|it| it.user == ann.id)
            .unwrap()
            .seen_up_to
    };
    assert_eq!([bob, cid].map(|who| seen_by_ann(node, who)), [0, 0]);
    for (conversation, seen_up_to) in read {
        node.frame(
            ann.session,
            0,
            Body::Mark(frame::Mark {
                conversation,
                seen_up_to,
            }),
        );
    }
    node.run(3_000);
    let receipts = |who: User| {
        node.receipts(who.session)
            .iter()
            .filter(|it| it.user == ann.id)
            .count()
    };
    assert_eq!([bob, cid].map(receipts), [0, 1]);
    assert_eq!([bob, cid].map(|who| seen_by_ann(node, who)), [0, read[1].1]);
}

#[test]
fn a_blocker_cannot_react_to_a_message_that_the_block_has_dropped() {
    let (mut node, ann, bob) = two();
    set(&mut node, ann, To::User(bob.id), true).unwrap();
    let dropped = bob.say(&mut node, ann.id, "dropped");
    assert_eq!(
        ann.operate(&mut node, bob.id, dropped, Op::React("+1")),
        Err(Code::NotFound)
    );
}
