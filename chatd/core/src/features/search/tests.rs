//! Tests search through sessions. Pages cover 4 KiB in these tests.

mod merged;

use bytes::Bytes;
use chat_proto::{
    body,
    codec::Encoding,
    error::Code,
    event::{Header, Kind},
    frame::{self, Body},
    ids::{ConversationId, MsgId, ReplicaId, UserId},
};
use prost::Message as _;

use super::scan::{ROWS, Scan, Scans};
use crate::replication::store::memory::MemoryStore;
use crate::replication::store::{Key, Row};
use crate::rpc::search::cursor::{Cursor, Source};
use crate::rpc::search::query::Filter;
use crate::rpc::search::span::{self, Span};
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::requests::create_group;
use crate::runtime::fixtures::simulated::team::Team;
use crate::runtime::fixtures::simulated::users::{Op, User, described, send_to};
use crate::schema::rows::{family, keys};

fn of(query: &str) -> frame::Search {
    frame::Search {
        query: query.into(),
        limit: 2,
        ..Default::default()
    }
}

/// A search that reads one log in each page, as at feature level 4.
fn by_log(query: &str) -> frame::Search {
    frame::Search {
        cursor: Cursor::of(Source::Inbox).encode(),
        ..of(query)
    }
}

fn page(node: &mut Node, who: User, search: frame::Search) -> Result<frame::SearchPage, Code> {
    let Body::SearchPage(page) = who.try_page(node, Body::Search(search))? else {
        panic!("no page");
    };
    Ok(page)
}

/// The sorted results, which must be the same if the server merges the logs, with `others`, and with one log after the other.
fn found(node: &mut Node, who: User, search: &frame::Search) -> Vec<String> {
    let ways = [(of(""), false), (by_log(""), false), (by_log(""), true)];
    let [merged, with_others, in_turn] = ways.map(|(start, is_in_turn)| {
        let (mut cursors, mut texts) = (vec![start.cursor], Vec::new());
        let mut pages = 0;
        while let Some(cursor) = cursors.pop() {
            let position = Cursor::decode(&cursor);
            let page = page(
                node,
                who,
                frame::Search {
                    cursor,
                    ..search.clone()
                },
            )
            .unwrap();
            pages += 1;
            assert!(pages < 1_000, "the search does not end");
            texts.extend(page.events.iter().map(described));
            if is_in_turn {
                cursors.extend(position.unwrap().following(&page));
            } else {
                cursors.extend(
                    page.others
                        .into_iter()
                        .chain(page.more.then_some(page.next)),
                );
            }
        }
        texts.sort();
        texts
    });
    assert_eq!([&with_others, &in_turn], [&merged; 2]);
    merged
}

#[test]
fn a_search_finds_each_current_text_once_and_only_from_the_join_on() {
    for (channel, shares) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut team = Team::new(channel);
        let (group, ann, bob, sue) = (team.group, team.ann, team.bob, team.sue);
        team.open(shares);
        let texts = ["tea 1", "tea 2", "tea 3", "tea 4", "milk 5", "tea 6"];
        let ids = texts.map(|text| team.say(ann, text).unwrap());
        team.join(sue).unwrap();
        let [_, late] = ["tea 7", "milk 8"].map(|text| team.say(bob, text).unwrap());
        let node = &mut team.node;
        bob.operate(node, group, late, Op::Edit("tea 8")).unwrap();
        for (at, op) in [
            (1, Op::Delete),
            (2, Op::Edit("milk 3")),
            (3, Op::Edit("tea 4a")),
            (3, Op::Edit("tea 4b")),
            (4, Op::Edit("tea 5")),
        ] {
            ann.operate(node, group, ids[at], op).unwrap();
        }
        bob.operate(node, group, ids[5], Op::Hide).unwrap();
        let all = [
            "tea 1",
            "tea 4b (edited)",
            "tea 5 (edited)",
            "tea 6",
            "tea 7",
            "tea 8 (edited)",
        ];
        for conversation in [0, group] {
            let search = frame::Search {
                conversation,
                ..of("TEA")
            };
            assert_eq!(found(node, ann, &search), all);
            assert_eq!(found(node, bob, &search), [&all[..3], &all[4..]].concat());
            assert_eq!(found(node, sue, &search), all[if shares { 0 } else { 4 }..]);
        }
        team.leave(sue);
        let kept = if channel { &[][..] } else { &all[4..] };
        assert_eq!(found(&mut team.node, sue, &of("tea")), kept);
    }
}

#[test]
fn a_forged_cursor_finds_nothing_for_a_stranger_another_app_or_a_member_without_earlier_history() {
    for channel in [false, true] {
        let mut team = Team::new(channel);
        let id = team.say(team.ann, "secret").unwrap();
        team.ann
            .operate(&mut team.node, team.group, id, Op::Edit("secret 2"))
            .unwrap();
        team.open(false);
        team.join(team.sue).unwrap();
        let node = &mut team.node;
        let group = chat_proto::ids::GroupId(team.group);
        for who in [
            team.sue,
            User::attach(node, "eve", 1),
            User::attach(node, "other/ann", 1),
        ] {
            let cursors = [Source::Log(group), Source::Edits(group)]
                .map(|it| [Cursor::of(it).encode(), span::encode(&[Span::of(it)])]);
            for cursor in cursors.concat() {
                let page = page(
                    node,
                    who,
                    frame::Search {
                        cursor,
                        ..of("secret")
                    },
                )
                .unwrap();
                assert_eq!((page.events, page.more), (vec![], false));
                assert!(page.scanned <= 1, "at most the join is counted");
            }
        }
    }
}

#[test]
fn filters_select_the_conversation_the_sender_and_files() {
    let Team {
        mut node,
        group,
        ann,
        bob,
        ..
    } = Team::new(false);
    let node = &mut node;
    ann.say(node, bob.id, "plan a");
    bob.say(node, ann.id, "plan b");
    bob.say(node, group, "plan c");
    let file = frame::MediaReference {
        url: "https://a.example/plain".into(),
        name: "q3_plan.pdf".into(),
        caption: "The budget".into(),
        ..Default::default()
    };
    let content = Some(frame::content::Kind::Media(file).into());
    let send = frame::Send {
        content,
        ..send_to(node, group, "")
    };
    ann.write(node, Body::Send(send)).unwrap();
    let mut finds = |query, conversation, sender, attachments| {
        found(
            node,
            ann,
            &frame::Search {
                conversation,
                sender,
                attachments,
                ..of(query)
            },
        )
    };
    assert_eq!(finds("plan", bob.id, 0, false), ["plan a", "plan b"]);
    assert_eq!(finds("plan", 0, bob.id, false), ["plan b", "plan c"]);
    assert_eq!(finds("", group, bob.id, false), ["plan c"]);
    assert_eq!(finds("plan budget", 0, 0, true), ["(no text)"]);
    assert_eq!(finds("plain", 0, 0, true), [""; 0]);
}

#[test]
fn a_search_reaches_the_channel_of_a_user_with_more_groups_than_a_page_lists() {
    let mut team = Team::new(true);
    team.say(team.bob, "needle").unwrap();
    for _ in 0..6 {
        let create = create_group(team.node.id(), &["bob"]);
        team.ann.ask(&mut team.node, create).unwrap();
        assert_eq!(found(&mut team.node, team.ann, &of("needle")), ["needle"]);
    }
}

#[test]
fn a_page_ends_at_its_bytes_and_does_not_reveal_that_deleted_texts_have_matched() {
    let Team {
        mut node, ann, bob, ..
    } = Team::new(false);
    let node = &mut node;
    bob.say(node, ann.id, "the oldest");
    let long = bob.say(node, ann.id, &"long ".repeat(900));
    for _ in 0..20 {
        let id = bob.say(node, ann.id, "secret");
        bob.operate(node, ann.id, id, Op::Delete).unwrap();
    }
    let first = page(node, ann, by_log("secret")).unwrap();
    assert_eq!(first, page(node, ann, by_log("absent")).unwrap());
    assert_eq!(
        (
            first.events.len(),
            first.more,
            first.scanned,
            first.remaining
        ),
        (0, true, 41, 3)
    );
    assert_eq!(found(node, ann, &of("oldest")), ["the oldest"]);
    for search in [of, by_log] {
        let costly = page(node, ann, search(&"a ".repeat(32))).unwrap();
        assert!(costly.more && costly.scanned < 10, "{costly:?}");
    }
    assert_eq!(first.reached, long);
}

#[test]
fn a_result_that_does_not_fit_in_a_page_begins_the_next() {
    let Team {
        mut node, ann, bob, ..
    } = Team::new(false);
    let node = &mut node;
    // JSON takes six bytes for each of these characters.
    bob.say(node, ann.id, &format!("tea{}", "\u{1}".repeat(30_000)));
    bob.say(node, ann.id, "tea");
    let session = node.open(Encoding::Json);
    node.frame(session, 0, Body::Hello(Node::hello("ann", 2, None)));
    node.run(100);
    let ann = User { session, ..ann };
    assert_eq!(page(node, ann, of("tea")).unwrap().events.len(), 1);
    assert_eq!(found(node, ann, &of("tea")).len(), 2);
}

#[test]
fn scans_merge_a_memtable_of_several_batches_over_the_older_rows() {
    let (user, last) = (UserId(1), 3 * ROWS as u64);
    let kind = Some(frame::content::Kind::Text("tea".into()));
    let message = frame::Message {
        content: Some(frame::Content { kind, extras: None }),
        ..Default::default()
    };
    let body = body::seal_short(body::SCHEME_MESSAGE, &message.encode_to_vec());
    // The id of a row tells its layer.
    let layer = |id, has: fn(&u64) -> bool| {
        let header = Header {
            kind: Kind::Message,
            flags: 0,
            msg_id: MsgId(id),
            conversation: ConversationId(2),
            sender: UserId(2),
            group_seq: 0,
            sender_name: "bob".into(),
        };
        let (header, body) = (header.encode(), Some(body.clone()));
        let (row, mut store) = (Row { header, body }, MemoryStore::new(ReplicaId(1)));
        let seqs = (1..=last).filter(has);
        store.overwrite(seqs.map(|seq| (keys::event(user.key(), seq), row.clone())));
        store
    };
    let (older, memtable) = (layer(1, |it| it % 3 != 0), layer(2, |it| it % 2 == 0));
    let mut scan = Scan {
        listed: None,
        prefix: Key::first(user.key().0, family::EVENT),
        first: 1,
        before: last + 1,
        bytes: usize::MAX,
        wanted: usize::MAX,
    };
    let mut found = Vec::new();
    while scan.before > scan.first {
        let scans = Scans {
            filter: Filter::check(&of("tea")).unwrap(),
            scans: vec![scan.clone()],
            bytes: usize::MAX,
        };
        let scanned = scans
            .run(scans.newest(&memtable).unwrap(), &older)
            .unwrap()
            .remove(0);
        found.extend(scanned.candidates.iter().map(|it| (it.position, it.id.0)));
        scan.before = scanned.floor;
    }
    let stored = (1..=last).rev().filter(|it| it % 6 != 3);
    let newest = stored.map(|it| (it, if it % 2 == 0 { 2 } else { 1 }));
    assert!(found.into_iter().eq(newest));
}

#[test]
fn a_bad_query_or_cursor_is_refused_and_a_user_has_four_searches_at_once() {
    let Team {
        mut node, ann, bob, ..
    } = Team::new(false);
    let node = &mut node;
    let cursor = Bytes::from_static(b"nonsense");
    for (search, code) in [
        (of(" ?"), Code::InvalidArgument),
        (of(&"a".repeat(513)), Code::LimitExceeded),
        (frame::Search { cursor, ..of("a") }, Code::InvalidArgument),
    ] {
        assert_eq!(page(node, ann, search), Err(code));
    }
    node.readers_hang = true;
    for req in 101..105 {
        let credit = frame::Credit {
            lane: frame::Lane::Bulk.into(),
            n: 1,
        };
        node.frame(ann.session, 0, Body::Credit(credit));
        node.frame(ann.session, req, Body::Search(of("a")));
    }
    node.frame(bob.session, 101, Body::Search(of("a")));
    node.frame(ann.session, 105, Body::Search(of("a")));
    assert!(matches!(node.wait(ann.session, 105), Body::Error(it) if it.retryable));
    node.readers_hang = false;
    for (who, req) in [(ann, 101), (ann, 104), (bob, 101)] {
        assert!(matches!(node.wait(who.session, req), Body::SearchPage(_)));
    }
    assert!(page(node, ann, of("a")).is_ok());
}
