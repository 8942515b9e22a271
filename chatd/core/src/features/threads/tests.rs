//! Tests threads through sessions.

use chat_proto::{
    error::Code,
    frame::{self, Body, event::What, thread_get::From},
};

use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::team::Team;
use crate::runtime::fixtures::simulated::users::{Op, User, described, send_to};

/// Each thread as its replies, its last reply and, for a user who takes part, its unread replies.
fn listed(node: &mut Node, who: User, conversation: u64) -> Vec<(u64, String, Option<u64>)> {
    let (mut threads, mut before) = (Vec::new(), Some(0));
    while let Some(id) = before {
        let get = frame::ThreadsGet {
            conversation,
            before: id,
            after: 0,
            limit: 1,
        };
        let Body::ThreadsPage(page) = who.page(node, Body::Threads(get)) else {
            panic!("no page");
        };
        before = page.more.then_some(page.next);
        threads.extend(page.threads.into_iter().map(|it| {
            let last = it.last_reply.as_ref().map(described).unwrap_or_default();
            (it.replies, last, it.takes_part.then_some(it.unread))
        }));
    }
    threads
}

/// The root and the replies, which must be the same in both directions.
fn read(node: &mut Node, who: User, (conversation, root): (u64, i64)) -> Result<Vec<String>, Code> {
    let [rising, falling] = [From::After, From::Before].map(|from| {
        let (mut events, mut next) = (Vec::new(), Some(0));
        while let Some(id) = next {
            let get = frame::ThreadGet {
                conversation,
                root,
                from: Some(from(id)),
                limit: 2,
            };
            let Body::ThreadPage(page) = who.try_page(node, Body::Thread(get))? else {
                panic!("no page");
            };
            next = page.more.then_some(page.next);
            events.extend(page.root.filter(|_| id == 0).into_iter().chain(page.events));
        }
        events.sort_by_key(|it| it.msg_id);
        Ok(events.iter().map(described).collect())
    });
    assert_eq!(rising, falling);
    rising
}

fn mark(
    node: &mut Node,
    who: User,
    (conversation, root): (u64, i64),
    seen_up_to: i64,
) -> Result<Body, Code> {
    who.ask(
        node,
        Body::ThreadMark(frame::ThreadMark {
            conversation,
            root,
            seen_up_to,
        }),
    )
}

fn set_block(node: &mut Node, who: User, other: User, blocked: bool) {
    let user = Some(frame::Target {
        to: Some(frame::target::To::User(other.id)),
    });
    who.ask(node, Body::Block(frame::Block { user, blocked }))
        .unwrap();
}

#[test]
fn a_thread_counts_its_replies_and_is_unread_only_for_those_who_take_part() {
    for channel in [false, true] {
        let Team {
            mut node,
            group,
            ann,
            adm,
            bob,
            cid,
            ..
        } = Team::new(channel);
        let node = &mut node;
        let thread = (group, ann.say(node, group, "root"));
        let first = bob.reply(node, thread, "one", &[]).unwrap();
        ann.say(node, group, "elsewhere");
        bob.reply(node, thread, "two", &[cid]).unwrap();
        let last = bob.reply(node, thread, "three", &[]).unwrap();
        for (who, unread) in [(ann, Some(3)), (bob, Some(0)), (cid, Some(2)), (adm, None)] {
            assert_eq!(listed(node, who, group), [(3, "three".into(), unread)]);
        }
        for (who, seen) in [
            (ann, first + 1),
            (ann, first - 1),
            (adm, first),
            (cid, i64::MAX),
        ] {
            mark(node, who, thread, seen).unwrap();
        }
        bob.operate(node, group, last, Op::Delete).unwrap();
        bob.operate(node, group, first, Op::Edit("1")).unwrap();
        for (who, unread) in [(ann, Some(1)), (cid, Some(0)), (adm, None)] {
            assert_eq!(listed(node, who, group), [(2, "two".into(), unread)]);
        }
        let all = ["root", "1 (edited)", "two", "(no text) (deleted)"];
        assert_eq!(read(node, adm, thread).unwrap(), all);
        let four = bob.reply(node, thread, "four", &[]).unwrap();
        assert_eq!(listed(node, cid, group), [(3, "four".into(), Some(1))]);
        cid.operate(node, group, four, Op::Hide).unwrap();
        assert_eq!(listed(node, cid, group), [(3, "two".into(), Some(0))]);
        let history = adm.history(node, group);
        let fields = |at: usize| match &history[at].what {
            Some(What::Message(it)) => (it.thread, it.reply_to),
            other => panic!("{other:?}"),
        };
        assert_eq!(
            [1, 2, 4].map(fields),
            [(thread.1, thread.1), (0, 0), (thread.1, 0)]
        );
    }
}

#[test]
fn both_users_of_a_direct_conversation_have_its_threads() {
    let Team {
        mut node, ann, bob, ..
    } = Team::new(false);
    let node = &mut node;
    let roots = [ann.say(node, bob.id, "a"), bob.say(node, ann.id, "b")];
    ann.reply(node, (bob.id, roots[0]), "a1", &[]).unwrap();
    bob.reply(node, (ann.id, roots[0]), "a2", &[]).unwrap();
    ann.reply(node, (bob.id, roots[1]), "b1", &[]).unwrap();
    let deleted = ann.reply(node, (bob.id, roots[1]), "b2", &[]).unwrap();
    bob.operate(node, ann.id, deleted, Op::Hide).unwrap();
    ann.operate(node, bob.id, deleted, Op::Delete).unwrap();
    let threads = |b, a| [(1, "b1".into(), Some(b)), (2, "a2".into(), Some(a))];
    assert_eq!(listed(node, ann, bob.id), threads(0, 1));
    assert_eq!(listed(node, bob, ann.id), threads(1, 0));
    mark(node, bob, (ann.id, roots[1]), i64::MAX).unwrap();
    assert_eq!(listed(node, bob, ann.id), threads(0, 0));
    assert_eq!(
        read(node, bob, (ann.id, roots[0])).unwrap(),
        ["a", "a1", "a2"]
    );
    let get = frame::ThreadsGet {
        conversation: bob.id,
        after: roots[0],
        ..Default::default()
    };
    let Body::ThreadsPage(page) = ann.page(node, Body::Threads(get)) else {
        panic!("no page");
    };
    assert!(page.threads.iter().map(|it| it.root).eq([roots[1]]));
    // Two of these replies do not fit in one page.
    let thread = (bob.id, ann.say(node, bob.id, "c"));
    for _ in 0..2 {
        ann.reply(node, thread, &"c".repeat(65_500), &[]).unwrap();
    }
    assert_eq!(read(node, ann, thread).unwrap().len(), 3);
}

#[test]
fn a_root_must_be_a_message_that_the_user_can_see_and_no_reply() {
    for channel in [false, true] {
        let mut team = Team::new(channel);
        let (group, ann, bob, sue) = (team.group, team.ann, team.bob, team.sue);
        let [root, lone] = ["root", "lone"].map(|it| (group, team.say(ann, it).unwrap()));
        let reply = ann.reply(&mut team.node, root, "before", &[]).unwrap();
        assert_eq!(read(&mut team.node, sue, root), Err(Code::NotMember));
        assert_eq!(mark(&mut team.node, sue, root, reply), Err(Code::NotMember));
        team.open(false);
        let join = team.join(sue).unwrap().msg_id;
        let node = &mut team.node;
        bob.operate(node, group, lone.1, Op::Hide).unwrap();
        // To bob's shard, this could be a message of his whose copy is still on its way.
        let recent = sue.say(node, ann.id, "recent");
        for (who, thread, code) in [
            (sue, root, Code::NotFound),
            (bob, lone, Code::NotFound),
            (ann, (group, join), Code::NotFound),
            (ann, (bob.id, root.1 - (1 << 40)), Code::NotFound),
            (ann, (bob.id, recent), Code::Unavailable),
            (ann, (group, reply), Code::InvalidArgument),
        ] {
            assert_eq!(who.reply(node, thread, "refused", &[]), Err(code));
        }
        assert_eq!(read(node, sue, root), Err(Code::NotFound));
        assert_eq!(listed(node, sue, group), []);
        ann.reply(node, root, "after", &[]).unwrap();
        assert_eq!(read(node, sue, root).unwrap(), ["after"]);
        assert_eq!(listed(node, sue, group), [(1, "after".into(), None)]);
        sue.reply(node, root, "answer", &[]).unwrap();
        assert_eq!(read(node, sue, root).unwrap(), ["after", "answer"]);
        assert_eq!(
            team.history(ann),
            ["root", "lone", "before", "after", "answer"]
        );
    }
}

#[test]
fn a_blocked_user_gets_the_same_answers_and_reaches_no_thread() {
    let Team {
        mut node, ann, bob, ..
    } = Team::new(false);
    let node = &mut node;
    set_block(node, ann, bob, true);
    let root = bob.say(node, ann.id, "root");
    let reply = bob.reply(node, (ann.id, root), "reply", &[]).unwrap();
    assert_eq!(
        bob.reply(node, (ann.id, reply), "nested", &[]),
        Err(Code::InvalidArgument)
    );
    assert_eq!(listed(node, bob, ann.id), [(1, "reply".into(), Some(0))]);
    assert_eq!(listed(node, ann, bob.id), []);
}

#[test]
fn a_deleted_flood_hides_neither_an_unread_reply_nor_its_mention() {
    for channel in [false, true] {
        let Team {
            mut node,
            group,
            ann,
            bob,
            cid,
            ..
        } = Team::new(channel);
        let node = &mut node;
        let thread = (group, ann.say(node, group, "root"));
        for text in ["first", "answer"] {
            bob.reply(node, thread, text, &[ann]).unwrap();
        }
        let flood = [(); 270].map(|()| cid.reply(node, thread, "spam", &[ann]).unwrap());
        assert_eq!(ann.conversations(node)[0].mentions, 100);
        for id in flood {
            cid.operate(node, group, id, Op::Delete).unwrap();
        }
        assert_eq!(listed(node, ann, group), [(2, "answer".into(), Some(2))]);
        assert_eq!(ann.conversations(node)[0].mentions, 2);
    }
}

/// Creates an encrypted group of Bob, its owner, and Ann.
fn create_encrypted(node: &mut Node, bob: User, ann: User) -> u64 {
    for (who, key) in [(ann, 1), (bob, 2)] {
        let put = frame::KeyPackagesPut {
            signature_key: vec![key; 32].into(),
            last_resort: "package".into(),
            ..Default::default()
        };
        who.ask(node, Body::KeyPackagesPut(put)).unwrap();
    }
    let create = frame::MlsCommit {
        op_id: node.op_id(),
        name: "secret".into(),
        add_members: vec!["ann".into()],
        added: vec![frame::MlsDevice {
            user: ann.id,
            device: 1,
        }],
        commit: "commit".into(),
        welcome: "welcome".into(),
        ..Default::default()
    };
    let Body::GroupState(state) = bob.ask(node, Body::MlsCommit(create)).unwrap() else {
        panic!("no group");
    };
    node.run(200);
    state.group
}

#[test]
fn encrypted_threads_and_pins_agree_with_history_during_and_after_a_block() {
    let Team {
        mut node, ann, bob, ..
    } = Team::new(false);
    let node = &mut node;
    let conversation = create_encrypted(node, bob, ann);
    let send_pinned = |node: &mut Node, who: User, thread| {
        let kind = Some(frame::content::Kind::Encrypted(frame::Encrypted {
            scheme: 1,
            data: "data".into(),
            epoch: 1,
        }));
        let send = frame::Send {
            thread,
            content: Some(frame::Content { kind, extras: None }),
            ..send_to(node, conversation, "")
        };
        let msg_id = who.write(node, Body::Send(send)).unwrap().msg_id;
        let pin = frame::Pin {
            op_id: node.op_id(),
            conversation,
            msg_id,
            remove: false,
        };
        bob.write(node, Body::Pin(pin)).unwrap();
        msg_id
    };
    let root = send_pinned(node, ann, 0);
    let before = send_pinned(node, bob, root);
    set_block(node, ann, bob, true);
    let dropped_root = send_pinned(node, bob, 0);
    for thread in [root, root, dropped_root] {
        send_pinned(node, bob, thread);
    }
    for blocked in [true, false] {
        set_block(node, ann, bob, blocked);
        assert_eq!(
            listed(node, ann, conversation),
            [(1, "(no text)".into(), Some(1))]
        );
        assert_eq!(read(node, ann, (conversation, root)).unwrap().len(), 2);
        assert_eq!(
            read(node, ann, (conversation, dropped_root)),
            Err(Code::NotFound)
        );
        let get = frame::PinsGet {
            conversation,
            before: 0,
        };
        let Body::PinsPage(page) = ann.page(node, Body::Pins(get)) else {
            panic!("no page");
        };
        let pinned = page.pins.into_iter().map(|it| it.event.unwrap().msg_id);
        assert!(pinned.eq([before, root]));
    }
    mark(node, ann, (conversation, root), before).unwrap();
    assert_eq!(listed(node, ann, conversation)[0].2, Some(0));
    assert_eq!(read(node, bob, (conversation, root)).unwrap().len(), 4);
}
