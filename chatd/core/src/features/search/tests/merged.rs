//! Tests the order and the work of a search that the server merges.

use std::cmp::Reverse;

use chat_proto::{
    ids::{GroupId, mix64},
    limits::Limits,
};

use super::*;
use crate::features::import::tests::import;
use crate::replication::placement::map::ShardMap;
use crate::rpc::search::round::Findings;
use crate::rpc::session::Identity;
use crate::runtime::fixtures::simulated::requests::group_state;
use crate::session::search_pager::Pager;

const IN_2019: u64 = 1_560_000_000_000;

fn unlimited() -> (Node, User, User) {
    let mut node = Node::with(4, 11, |_, it| {
        (it.limits.sends_per_second, it.limits.sends_burst) = (1_000_000, 1_000_000);
    });
    let [ann, bob] = ["ann", "bob"].map(|name| User::attach(&mut node, name, 1));
    (node, ann, bob)
}

/// All pages of a search that has one cursor.
fn pages(node: &mut Node, who: User, mut search: frame::Search) -> Vec<frame::SearchPage> {
    let mut all: Vec<frame::SearchPage> = Vec::new();
    while all.last().is_none_or(|it| it.more) {
        let next = page(node, who, search.clone()).unwrap();
        assert!(next.others.is_empty() && all.len() < 200);
        let reached = all.last().map_or(i64::MAX, |it| it.reached);
        assert!(next.events.iter().all(|it| it.msg_id <= reached));
        search.cursor = next.next.clone();
        all.push(next);
    }
    all
}

fn ids(pages: &[frame::SearchPage]) -> Vec<i64> {
    pages
        .iter()
        .flat_map(|it| &it.events)
        .map(|it| it.msg_id)
        .collect()
}

/// Creates a group with one message and then adds Bob, who may read it. Returns the ids of both.
fn share(node: &mut Node, owner: User, channel: bool, text: &str) -> (u64, i64) {
    let permissions = frame::GroupPermissions {
        earlier_history: Some(true),
        ..Default::default()
    };
    let create = frame::GroupCreate {
        op_id: node.op_id(),
        name: "ticket".into(),
        channel,
        permissions: Some(permissions),
        ..Default::default()
    };
    let group = group_state(owner.ask(node, Body::GroupCreate(create)).unwrap()).group;
    let id = owner.say(node, group, text);
    let add = frame::GroupAdd {
        op_id: node.op_id(),
        group,
        members: vec!["bob".into()],
    };
    owner.ask(node, Body::GroupAdd(add)).unwrap();
    node.run(80);
    (group, id)
}

#[test]
fn the_newest_result_comes_first_after_a_shuffled_import_of_several_pages() {
    let (mut node, ann, bob) = unlimited();
    let node = &mut node;
    let mut sent = vec![(ann.say(node, bob.id, "tea"), "ann")];
    for at in 0..100 {
        // The messages of one time have the same id in at least two conversations.
        for from in ["ann", "cid", "dan"] {
            let time = (IN_2019 + mix64(at + 1) % (1 << 30), 0);
            sent.push((
                import(node, (from, "bob"), time, "tea", 0).unwrap().msg_id,
                from,
            ));
        }
        if at == 60 {
            sent.push((ann.say(node, bob.id, "tea"), "ann"));
        }
    }
    sent.sort_by_key(|it| Reverse(it.0));
    for (conversation, limit) in [(0, 2), (0, 50), (ann.id, 7)] {
        let all = pages(
            node,
            bob,
            frame::Search {
                conversation,
                limit,
                ..of("tea")
            },
        );
        let expected = sent.iter().filter(|it| conversation == 0 || it.1 == "ann");
        assert_eq!(ids(&all), Vec::from_iter(expected.map(|it| it.0)));
        assert!(
            all.len() <= 20 + sent.len() / limit.min(5) as usize,
            "{} pages",
            all.len()
        );
        assert_eq!(
            all[0].events.is_empty(),
            conversation == 0,
            "the import exceeds a page"
        );
    }
}

#[test]
fn one_page_merges_groups_channels_and_edits_by_time() {
    let (mut node, ann, bob) = unlimited();
    let node = &mut node;
    let mut sent = vec![(bob.id, ann.say(node, bob.id, "tea"))];
    sent.extend((0..6).map(|at| share(node, ann, at % 2 == 0, "tea")));
    let later = ann.say(node, bob.id, "tea");
    sent.push((bob.id, later));
    for &(conversation, id) in &sent[..3] {
        ann.operate(node, conversation, id, Op::Edit("teas"))
            .unwrap();
    }
    let direct = pages(
        node,
        bob,
        frame::Search {
            conversation: ann.id,
            limit: 1,
            ..of("tea")
        },
    );
    assert_eq!(ids(&direct), [sent[0].1, later]);
    sent.rotate_left(3);
    for (limit, count) in [(20, 1), (3, 3)] {
        let all = pages(node, bob, frame::Search { limit, ..of("tea") });
        assert_eq!(ids(&all), Vec::from_iter(sent.iter().rev().map(|it| it.1)));
        assert_eq!(all.len(), count);
    }
}

#[test]
fn a_full_cursor_passes_the_remaining_groups_to_another() {
    let (mut node, ann, bob) = unlimited();
    let texts: Vec<_> = (100..260).map(|it| format!("tea {it}")).collect();
    for text in &texts {
        share(&mut node, ann, false, text);
    }
    let mut search = of("tea");
    loop {
        let page = page(&mut node, bob, search.clone()).unwrap();
        assert!(page.more && page.next.len() < 4_000);
        if !page.others.is_empty() {
            break;
        }
        search.cursor = page.next;
    }
    assert_eq!(found(&mut node, bob, &of("tea")), texts);
}

#[test]
fn a_search_ends_although_an_import_fills_its_cursor() {
    let (mut node, _, bob) = unlimited();
    // Two of these fill a page, so each scan leaves a span.
    let text = "tea ".repeat(520);
    for at in 0..200 {
        import(&mut node, ("ann", "bob"), (IN_2019 + at, 0), &text, 0).unwrap();
    }
    assert_eq!(found(&mut node, bob, &of("tea")).len(), 200);
}

#[test]
fn a_search_in_one_conversation_reads_no_event_of_another() {
    let (mut node, ann, bob) = unlimited();
    let id = ann.say(&mut node, bob.id, "tea");
    for _ in 0..100 {
        bob.say(&mut node, bob.id, "tea");
    }
    let all = pages(
        &mut node,
        bob,
        frame::Search {
            conversation: ann.id,
            ..of("tea")
        },
    );
    assert_eq!((ids(&all), all.len(), all[0].scanned), (vec![id], 1, 1));
}

#[test]
fn no_page_reveals_that_deleted_texts_have_matched() {
    let (mut node, ann, bob) = unlimited();
    let node = &mut node;
    for at in 0..60 {
        let id = ann.say(
            node,
            bob.id,
            if at % 9 == 0 {
                "secret public"
            } else {
                "secret"
            },
        );
        if at % 9 != 0 {
            ann.operate(node, bob.id, id, Op::Delete).unwrap();
        }
    }
    for conversation in [0, ann.id] {
        let [secret, public] = ["secret", "public"].map(|it| {
            pages(
                node,
                bob,
                frame::Search {
                    conversation,
                    ..of(it)
                },
            )
        });
        assert_eq!(ids(&secret).len(), 7);
        assert_eq!(secret, public);
    }
}

#[test]
fn a_cursor_with_extreme_numbers_is_served_and_a_malformed_or_long_one_is_refused() {
    let (mut node, ann, bob) = unlimited();
    let (group, _) = share(&mut node, ann, false, "tea");
    let mut ask = |cursor| {
        page(
            &mut node,
            bob,
            frame::Search {
                cursor,
                conversation: group,
                ..of("milk")
            },
        )
        .map(|it| it.events)
    };
    let (log, edits) = (Source::Log(GroupId(group)), Source::Edits(GroupId(group)));
    for source in [
        Source::Inbox,
        Source::Groups,
        Source::Postings,
        Source::Overlays,
        log,
        edits,
    ] {
        for bits in 0..16 {
            let [first, before, next_result, remaining] =
                [1, 2, 4, 8].map(|it| if bits & it == 0 { 0 } else { u64::MAX });
            let span = Span {
                source,
                first,
                before,
                newest: i64::MIN,
                next_result,
                remaining,
            };
            assert_eq!(ask(span::encode(&[span; 2])), Ok(vec![]));
        }
    }
    assert_eq!(ask(span::encode(&[])), Ok(vec![]));
    let inboxes = |count| span::encode(&vec![Span::of(Source::Inbox); count]);
    for (cursor, code) in [
        (inboxes(1).slice(..5), Code::InvalidArgument),
        (
            span::encode(&[Span::of(Source::Log(GroupId(1)))]),
            Code::InvalidArgument,
        ),
        (Cursor::of(Source::Postings).encode(), Code::InvalidArgument),
        (inboxes(span::CURSOR_SPANS + 1), Code::InvalidArgument),
        (inboxes(2 * span::CURSOR_SPANS), Code::LimitExceeded),
    ] {
        assert_eq!(ask(cursor), Err(code));
    }
}

#[test]
fn a_session_holds_eight_searches_at_once() {
    let (mut node, ann, _) = unlimited();
    // These need no scan, so the shard does not limit them.
    for req in 101..=109 {
        let search = frame::Search {
            cursor: span::encode(&[]),
            ..of("tea")
        };
        node.frame(ann.session, req, Body::Search(search));
    }
    let refused = node.wait(ann.session, 109);
    assert!(
        matches!(&refused, Body::Error(it) if it.retryable),
        "{refused:?}"
    );
    let lane = frame::Lane::Bulk.into();
    node.frame(ann.session, 0, Body::Credit(frame::Credit { lane, n: 8 }));
    assert!(matches!(node.wait(ann.session, 108), Body::SearchPage(_)));
}

fn spent(node: &Node, who: User) -> u64 {
    node.clients[&who.session].session.spent()
}

#[test]
fn a_search_pays_for_a_full_page_in_advance() {
    let (mut node, ann, _) = unlimited();
    let before = spent(&node, ann);
    node.frame(ann.session, 101, Body::Search(of("tea")));
    assert!(spent(&node, ann) - before >= crate::rpc::cost::page_asked(2).into());
}

#[test]
fn a_cursor_that_claims_an_earlier_scan_pays_as_much() {
    let (mut node, ann, bob) = unlimited();
    for _ in 0..24 {
        ann.say(&mut node, bob.id, "milk");
    }
    let [short, long] = [2, 25].map(|before| {
        let span = Span {
            before,
            next_result: 1,
            ..Span::of(Source::Inbox)
        };
        let (cursor, earlier) = (span::encode(&[span]), spent(&node, bob));
        let page = page(
            &mut node,
            bob,
            frame::Search {
                cursor,
                ..of("tea")
            },
        );
        assert!(!page.unwrap().more);
        node.run(80);
        spent(&node, bob) - earlier
    });
    assert_eq!(long, short + 3);
}

#[test]
fn a_member_who_leaves_during_a_scan_or_between_pages_gets_no_further_result() {
    for channel in [false, true] {
        let mut team = Team::new(channel);
        let sue = team.sue;
        team.open(true);
        for _ in 0..5 {
            team.say(team.ann, "tea").unwrap();
        }
        team.join(sue).unwrap();
        let search = frame::Search {
            cursor: page(&mut team.node, sue, of("tea")).unwrap().next,
            ..of("tea")
        };
        assert_eq!(ids(&pages(&mut team.node, sue, search.clone())).len(), 3);
        let lane = frame::Lane::Bulk.into();
        let node = &mut team.node;
        node.frame(sue.session, 0, Body::Credit(frame::Credit { lane, n: 1 }));
        node.readers_hang = true;
        node.frame(sue.session, 901, Body::Search(search.clone()));
        node.run(80);
        team.leave(sue);
        team.node.readers_hang = false;
        let late = team.node.wait(sue.session, 901);
        assert!(
            matches!(&late, Body::SearchPage(it) if it.events.is_empty()),
            "{late:?}"
        );
        assert_eq!(ids(&pages(&mut team.node, sue, search)), [0; 0]);
    }
}

#[test]
fn a_page_ends_after_128_rounds() {
    let (mut node, ann, _) = unlimited();
    // A round reads one of these.
    let cursor = span::encode(&[Span::of(Source::Postings); 130]);
    let page = page(
        &mut node,
        ann,
        frame::Search {
            cursor,
            ..of("tea")
        },
    );
    assert_eq!(span::decode(page.unwrap().next).unwrap().len(), 2);
}

#[test]
fn a_page_takes_each_answer_once_and_keeps_postponed_spans_for_the_server_api() {
    let cursor = span::encode(&[Span::of(Source::Inbox); 128]);
    let search = frame::Search {
        cursor: cursor.clone(),
        ..of("tea")
    };
    let mut pager = Pager::new(search, &Limits::default(), Encoding::Proto).unwrap();
    assert!(pager.plan(&ShardMap::even(1), &Identity::of("default", "ann")));
    let taken = [0, 1, 1].map(|number| {
        pager.take(Findings {
            number,
            ..Findings::default()
        })
    });
    assert_eq!(taken, [false, true, false]);
    assert_eq!(pager.finish(false).next, cursor);
}
