//! Tests the capability `lookups` through sessions, at the sizes at which its pages end.

use bytes::Bytes;
use chat_proto::{
    error::Code,
    frame::{self, Body},
    ids::UserId,
};

use crate::base::level::{Level, NodeLevel};
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::requests::group_state;
use crate::runtime::fixtures::simulated::team::Team;
use crate::runtime::fixtures::simulated::users::{Op, User};

/// Creates a group that `ann` owns.
fn create(node: &mut Node, members: Vec<String>, channel: bool) -> u64 {
    let create = frame::GroupCreate {
        op_id: node.op_id(),
        name: "group".into(),
        members,
        channel,
        ..Default::default()
    };
    let state = node.act("ann", Body::GroupCreate(create));
    node.run(80);
    group_state(state.unwrap()).group
}

/// Follows the cursors of a list, and returns its pages.
fn read_pages<T>(
    node: &mut Node,
    who: User,
    request: impl Fn(Bytes) -> Body,
    open: impl Fn(Body) -> (Vec<T>, bool, Bytes),
) -> Vec<Vec<T>> {
    let (mut pages, mut cursor) = (Vec::new(), Some(Bytes::new()));
    while let Some(from) = cursor {
        let (items, more, next) = open(who.page(node, request(from)));
        pages.push(items);
        cursor = more.then_some(next);
        node.run(200);
    }
    pages
}

/// The conversation and the root of each unread thread, read in pages of two.
fn unread_threads(node: &mut Node, who: User) -> Vec<(u64, i64)> {
    let request = |cursor| Body::UnreadThreads(frame::UnreadThreadsGet { cursor, limit: 2 });
    let pages = read_pages(node, who, request, |body| match body {
        Body::UnreadThreadsPage(it) if it.threads.len() <= 2 => (it.threads, it.more, it.next),
        other => panic!("{other:?}"),
    });
    let threads = pages.into_iter().flatten();
    threads
        .map(|it| (it.conversation, it.thread.unwrap().root))
        .collect()
}

#[test]
fn selected_conversations_continue_when_their_bytes_exceed_a_page() {
    let Team {
        mut node,
        group,
        ann,
        adm,
        bob,
        cid,
        sue,
    } = Team::new(true);
    let (node, long) = (&mut node, "x".repeat(60_000));
    for (from, to) in [
        (adm, ann.id),
        (bob, group),
        (ann, bob.id),
        (sue, ann.id),
        (cid, ann.id),
    ] {
        from.say(node, to, &long);
    }
    let request = |cursor| {
        Body::Conversations(frame::ConversationsGet {
            only: vec![bob.id, group, 7, cid.id, adm.id, bob.id, group + 1, 0],
            cursor,
            ..Default::default()
        })
    };
    let pages = read_pages(node, ann, request, |body| match body {
        Body::ConversationsPage(it) => (it.conversations, it.more, it.next),
        other => panic!("{other:?}"),
    });
    assert!(pages.len() > 1);
    let listed = pages
        .iter()
        .flatten()
        .map(|it| (it.conversation, it.unread));
    assert_eq!(
        Vec::from_iter(listed),
        [(cid.id, 1), (bob.id, 0), (group, 1), (adm.id, 1)]
    );
}

#[test]
fn the_total_includes_channels_and_omits_muted_and_archived_conversations() {
    let Team {
        mut node,
        group,
        ann,
        bob,
        ..
    } = Team::new(false);
    let node = &mut node;
    let channel = create(node, vec!["bob".into()], true);
    for to in [bob.id, group, group, channel, channel, channel, channel] {
        ann.say(node, to, "hello");
    }
    for (conversation, key, value, messages, conversations) in [
        (group, "pinned", "1", 7, 3),
        (channel, "muted", "1", 3, 2),
        (ann.id, "archived", "1", 2, 1),
        (channel, "muted", "", 6, 2),
        (group, "muted", "1", 4, 1),
    ] {
        let set = frame::AccountDataSet {
            conversation,
            key: key.into(),
            value: value.into(),
        };
        bob.ask(node, Body::AccountDataSet(set)).unwrap();
        let total = frame::UnreadTotal {
            messages,
            conversations,
        };
        assert_eq!(
            bob.ask(node, Body::Unread(frame::UnreadGet {})),
            Ok(Body::UnreadTotal(total))
        );
    }
}

#[test]
fn unread_threads_are_found_behind_many_read_ones_and_in_many_groups() {
    let node = &mut Node::new(3, 5);
    let [ann, bob] = ["ann", "bob"].map(|name| User::attach(node, name, 1));
    let mut owed = Vec::new();
    for at in 0..260 {
        let group = create(node, vec!["bob".into()], at % 80 == 0);
        if at % 40 == 0 {
            for (to_bob, to_ann) in [(group, group), (bob.id, ann.id)] {
                let root = ann.say(node, to_bob, "root");
                bob.reply(node, (to_ann, root), "reply", &[]).unwrap();
                owed.insert(0, (to_bob, root));
            }
        }
    }
    let busy = owed[1].0;
    for _ in 0..515 {
        let root = ann.say(node, busy, "root");
        ann.reply(node, (busy, root), "read", &[]).unwrap();
    }
    assert_eq!(unread_threads(node, ann), owed);
    assert_eq!(unread_threads(node, bob), []);
}

#[test]
fn a_thread_that_the_user_cannot_read_is_not_unread() {
    for channel in [false, true] {
        let mut team = Team::new(channel);
        let Team {
            group,
            ann,
            bob,
            cid,
            ..
        } = team;
        let node = &mut team.node;
        let thread = (group, bob.say(node, group, "root"));
        let reply = ann.reply(node, thread, "kind", &[]).unwrap();
        cid.reply(node, thread, "rude", &[]).unwrap();
        let user = Some(frame::Target {
            to: Some(frame::target::To::User(cid.id)),
        });
        bob.ask(
            node,
            Body::Block(frame::Block {
                user,
                blocked: true,
            }),
        )
        .unwrap();
        assert_eq!(unread_threads(node, bob), [thread]);
        ann.operate(node, group, reply, Op::Delete).unwrap();
        assert_eq!(unread_threads(node, bob), []);
        ann.reply(node, thread, "again", &[]).unwrap();
        assert_eq!(unread_threads(node, cid), [thread]);
        team.leave(cid);
        assert_eq!(unread_threads(&mut team.node, cid), []);
    }
}

#[test]
fn a_thread_from_before_the_finalization_is_listed_with_its_next_reply() {
    let level = NodeLevel::new(Level(4));
    let node = &mut Node::with(2, 5, |host, _| host.level = level.clone());
    let [ann, bob] = ["ann", "bob"].map(|name| User::attach(node, name, 1));
    let group = create(node, vec!["bob".into()], false);
    let thread = (group, ann.say(node, group, "root"));
    bob.reply(node, thread, "old", &[]).unwrap();
    let get = Body::UnreadThreads(frame::UnreadThreadsGet::default());
    assert_eq!(bob.try_page(node, get), Err(Code::Unsupported));
    level.raise(Level(5));
    node.run(3_000);
    ann.reply(node, thread, "new", &[]).unwrap();
    assert_eq!(unread_threads(node, bob), [thread]);
}

#[test]
fn the_reactors_of_a_large_channel_are_listed_once_each() {
    let node = &mut Node::new(2, 5);
    let ann = User::attach(node, "ann", 1);
    let mut names = Vec::from_iter((0..520).map(|it| format!("user{it}")));
    names.sort_by_key(|it| UserId::of("default", it));
    let conversation = create(node, names.clone(), true);
    let (msg_id, mut all) = (ann.say(node, conversation, "news"), Vec::new());
    for (at, name) in names.iter().enumerate() {
        // Pages end within the emoji of user 199, and with a filter between the users 511 and 512.
        let rare = [199, 511, 512].contains(&at).then_some("rare");
        for emoji in ["+1"].into_iter().chain(rare) {
            let react = Op::React(emoji).frame(node, conversation, msg_id);
            node.act(name, react).unwrap();
            all.push(frame::Reactor {
                user: UserId::of("default", name).0,
                emoji: emoji.into(),
            });
        }
    }
    for (emoji, sizes) in [("", &[200, 200, 123][..]), ("rare", &[2, 1])] {
        let request = |cursor| {
            Body::Reactions(frame::ReactionsGet {
                conversation,
                msg_id,
                emoji: emoji.into(),
                cursor,
                limit: 200,
            })
        };
        let pages = read_pages(node, ann, request, |body| match body {
            Body::ReactionsPage(it) => (it.reactors, it.more, it.next),
            other => panic!("{other:?}"),
        });
        all.retain(|it| it.emoji.starts_with(emoji));
        assert_eq!(pages.concat(), all);
        assert_eq!(Vec::from_iter(pages.iter().map(Vec::len)), sizes);
    }
}
