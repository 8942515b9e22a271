use chat_proto::frame::group_change;

use super::*;
use crate::base::rules::Rules;
use crate::runtime::fixtures::world::{World, conversation as conversation_of, person};
use crate::schema::command::compaction::{Expire, LowWaterMark};
use crate::schema::command::groups::GroupOp;

fn list(world: &World, who: &str, cursor: &Bytes, limit: usize) -> frame::ConversationsPage {
    let user = person(who).user();
    conversations(
        world.store_of(user),
        user,
        &[],
        cursor,
        limit,
        1 << 20,
        frame::Conversation::encoded_len,
    )
    .unwrap()
}

fn names(page: &frame::ConversationsPage) -> Vec<(&str, u64)> {
    page.conversations
        .iter()
        .map(|entry| (&entry.name[..], entry.unread))
        .collect()
}

#[test]
fn conversations_come_newest_first_with_names_and_unread_counts() {
    let mut world = World::new(4);
    let (alice, bob, carol) = (person("alice"), person("bob"), person("carol"));
    let group = world.create(&alice, &[&bob]);
    world.settle();
    world.ts_ms += 10;
    let first = world.send(&carol, &bob, "1").msg_id;
    world.ts_ms += 10;
    world.send(&carol, &bob, "2");
    world.ts_ms += 10;
    world.send(&bob, &alice, "only sent");
    world.ts_ms += 10;
    world.send(&bob, &bob, "notes");
    world.settle();
    let page = list(&world, "bob", &Bytes::new(), 10);
    assert_eq!(
        names(&page),
        [("bob", 0), ("alice", 0), ("carol", 2), ("the group", 0)]
    );
    assert_eq!((page.inbox_head, page.more), (5, false));
    world.attach(&bob, 1, None);
    world.ack(&bob, 1, 5, &[(conversation_of(&carol), 0, first)]);
    world.settle();
    let page = list(&world, "bob", &Bytes::new(), 10);
    let with_carol = &page.conversations[2];
    assert_eq!(
        (
            with_carol.unread,
            with_carol.delivered_up_to,
            with_carol.seen_up_to
        ),
        (1, first, first)
    );
    assert!(matches!(
        with_carol.last_event.as_ref().unwrap().what,
        Some(frame::event::What::Message(_))
    ));
    let carols = list(&world, "carol", &Bytes::new(), 10);
    assert_eq!(
        (
            carols.conversations[0].peer_seen_up_to,
            carols.marks_version
        ),
        (first, 1)
    );
    assert_eq!(carols.conversations[0].name, "bob");
    // A renamed group is shown so.
    let id = world.id();
    let rename = GroupOp {
        name: "renamed".into(),
        ..world.op_command(&alice, group, id, group_change::Kind::Renamed)
    };
    world.ts_ms += 10;
    world.commit_op(&rename);
    world.settle();
    assert_eq!(
        names(&list(&world, "bob", &Bytes::new(), 1)),
        [("renamed", 0)]
    );
}

/// One message, a creation and a renaming were three unread ones, and a DELIVERED mark
/// could stand on a change.
#[test]
fn changes_of_a_group_do_not_count_as_unread_messages() {
    for (rules, unread) in [(Rules::NEWEST, 1), (Rules::One, 3)] {
        let mut world = World::new(2);
        world.rules = rules;
        let (alice, bob) = (person("alice"), person("bob"));
        let group = world.create(&alice, &[&bob]);
        world.ts_ms += 10;
        let message =
            crate::runtime::fixtures::world::sent(world.send_group(&alice, group, "hi")).msg_id;
        world.ts_ms += 10;
        let id = world.id();
        let rename = GroupOp {
            name: "renamed".into(),
            ..world.op_command(&alice, group, id, group_change::Kind::Renamed)
        };
        let renamed = crate::runtime::fixtures::world::group_state(world.commit_op(&rename)).msg_id;
        world.settle();
        let page = list(&world, "bob", &Bytes::new(), 10);
        assert_eq!(names(&page), [("renamed", unread)]);
        world.attach(&bob, 1, None);
        world.ack(&bob, 1, 3, &[(group.into(), renamed, renamed)]);
        let page = list(&world, "bob", &Bytes::new(), 10);
        let last = if rules == Rules::One {
            renamed
        } else {
            message
        };
        let entry = &page.conversations[0];
        assert_eq!((entry.unread, entry.delivered_up_to), (0, last));
        assert_eq!(entry.seen_up_to, last);
    }
}

#[test]
fn pages_follow_each_other_without_a_gap() {
    let mut world = World::new(2);
    let bob = person("bob");
    for n in 0..11 {
        world.ts_ms += 1;
        world.send(&person(&format!("peer {n:02}")), &bob, "x");
    }
    let mut cursor = Bytes::new();
    let mut all = Vec::new();
    loop {
        let page = list(&world, "bob", &cursor, 4);
        all.extend(page.conversations.iter().map(|entry| entry.name.clone()));
        cursor = page.next.clone();
        if !page.more {
            break;
        }
    }
    let expected: Vec<_> = (0..11).rev().map(|n| format!("peer {n:02}")).collect();
    assert_eq!(all, expected);
}

#[test]
fn a_page_ends_at_its_budget_but_has_one_entry_at_least() {
    let mut world = World::new(1);
    let bob = person("bob");
    for n in 0..3 {
        world.send(&person(&format!("peer {n}")), &bob, "x");
    }
    let user = bob.user();
    let store = world.store_of(user);
    let page = conversations(store, user, &[], &Bytes::new(), 10, 1, |_| 2).unwrap();
    assert_eq!((page.conversations.len(), page.more), (1, true));
}

#[test]
fn a_cursor_of_something_else_is_refused() {
    let world = World::new(1);
    let user = person("bob").user();
    let answer = conversations(
        world.store_of(user),
        user,
        &[],
        &Bytes::from_static(b"x"),
        1,
        1,
        |_| 2,
    );
    assert_eq!(
        crate::schema::view::answer_of(answer)
            .unwrap()
            .unwrap_err()
            .code,
        Code::InvalidArgument
    );
}

#[test]
fn an_event_below_the_low_water_mark_is_not_shown() {
    let mut world = World::new(1);
    let bob = person("bob");
    world.send(&person("alice"), &bob, "x");
    let low_water_mark = LowWaterMark {
        inbox: bob.user().key().0,
        oldest_seq: 2,
        dedup_before_ms: 0,
    };
    world.apply(world.home(bob.user().key()), low_water_mark, &Bytes::new());
    let page = list(&world, "bob", &Bytes::new(), 10);
    assert_eq!(page.conversations[0].last_event, None);
    assert_eq!(page.conversations[0].name, "alice");
}

#[test]
fn a_group_whose_events_have_expired_stays_listed_for_its_members() {
    let mut world = World::new(1);
    let (alice, bob) = (person("alice"), person("bob"));
    let expired = [0; 2].map(|_| world.create(&alice, &[&bob]));
    let left = world.create(&alice, &[&bob]);
    let id = world.id();
    let leave = world.op_command(&bob, left, id, group_change::Kind::Left);
    world.commit_op(&leave);
    world.settle();
    let shard = world.home(bob.user().key());
    let expire = Expire {
        number: 1,
        through: 1,
        ids_before_ms: 0,
    };
    world.apply(shard, expire, &Bytes::new());
    let store = world.stores.get_mut(&shard).unwrap();
    store.drop_postings();
    let active = world.create(&alice, &[&bob]);
    world.settle();

    let (mut listed, mut cursor) = (Vec::new(), Bytes::new());
    loop {
        let page = list(&world, "bob", &cursor, 1);
        listed.extend(page.conversations);
        cursor = page.next;
        if !page.more {
            break;
        }
    }
    let ids: Vec<_> = listed.iter().map(|it| it.conversation).collect();
    let [first, second] = expired.map(|group| group.0);
    assert_eq!(ids, [active.0, first.max(second), first.min(second)]);
    assert!(listed[1].last_event.is_none() && !listed[1].name.is_empty());
}

/// The posting of a deletion is newer than that of its message, so retention removes it later.
#[test]
fn the_deletion_of_an_expired_message_is_not_subtracted_from_the_unread_count() {
    use crate::schema::command::operations::Operation;
    use crate::schema::rows::action::{Action, Verb};
    let mut world = World::new(1);
    let (ann, bob) = (person("ann"), person("bob"));
    let ids = [(); 3].map(|()| world.send(&ann, &bob, "x").msg_id);
    let (inbox, shard) = (bob.user().key(), world.home(bob.user().key()));
    for target in [ids[0], ids[1]] {
        let (verb, actor) = (Verb::Delete.into(), ann.user().0);
        let deletion = Operation {
            op_id: world.id().0.to_vec().into(),
            conversation: bob.user().0,
            action: Action {
                verb,
                target,
                actor,
                ..Action::default()
            },
            ..Operation::default()
        };
        let body = chat_proto::body::seal(chat_proto::body::SCHEME_OPERATION, [0; 16], &[]);
        world.apply(shard, deletion, &body);
    }
    assert_eq!(names(&list(&world, "bob", &Bytes::new(), 5)), [("ann", 1)]);
    let key = keys::posting(inbox, family::INCOMING, ann.user().into(), MsgId(ids[0]));
    world.write(
        shard,
        vec![crate::replication::store::Write { key, value: None }],
    );
    assert_eq!(names(&list(&world, "bob", &Bytes::new(), 5)), [("ann", 1)]);
}
