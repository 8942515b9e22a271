//! Tests fair queueing: a user's request waits behind a bounded amount of work, whatever others
//! request.

use bytes::Bytes;
use chat_proto::ids::{ShardId, UserId};

use crate::rpc::request::{Read, Request, ToShard};
use crate::rpc::session::{Origin, ToSession};
use crate::runtime::fixtures::simulated::{Node, nth};
use crate::runtime::interface::{Effect, ShardStatus};
use crate::runtime::rate_limit::fair_queue::{
    Admitted, FairQueue, MAX_WAITING_BYTES, REQUEST_BYTES,
};
use crate::schema::command::groups::GroupOp;

fn origin(session: u64, req: u32) -> Origin {
    Origin {
        session: nth(session),
        req,
    }
}

/// A page of conversations, as large as they are.
fn page(node: &Node, session: u64, user: u64, req: u32) -> ToShard {
    let user = UserId(user);
    let read = Read::Conversations {
        cursor: Bytes::new(),
        limit: 200,
    };
    let origin = origin(session, req);
    ToShard {
        shard: crate::replication::router::of_user(&node.settings.map, user),
        epoch: 1,
        request: Request::Read { origin, user, read },
    }
}

/// Who has an answer after this poll, in order: sessions and requests.
fn answers(node: &mut Node) -> Vec<(u64, u32, bool)> {
    let mut effects = Vec::new();
    node.host.poll(node.now, &mut effects);
    let answered = effects.into_iter().filter_map(|effect| match effect {
        Effect::ToSession {
            session,
            message: ToSession::Answer { req, .. },
        } => Some((u64::from(session.number), req, true)),
        Effect::ToSession {
            session,
            message: ToSession::Refused { req, .. },
        } => Some((u64::from(session.number), req, false)),
        _ => None,
    });
    answered.collect()
}

/// A few sessions that request many pages must not raise the latency of all others.
#[test]
fn a_bystander_waits_behind_one_turn_of_each_user_and_not_behind_all_they_asked_for() {
    let mut node = Node::new(1, 1);
    for req in 0..250 {
        for session in 1..=4 {
            let asked = page(&node, session, 100, req);
            node.submit(asked);
        }
    }
    let bystander = page(&node, 9, 200, 7);
    let units = bystander.request.describe().units;
    node.submit(bystander);
    let first = answers(&mut node);
    let before = first.iter().position(|(session, ..)| *session == 9);
    let before = u32::try_from(before.expect("the bystander is answered in the first pass"));
    // All four sessions are one user's: they share a turn, and the request that ends it.
    assert!(before.unwrap() * units < node.settings.turn_units + units);
}

#[test]
fn what_is_done_before_a_bystander_is_bounded_however_many_users_ask() {
    let mut node = Node::new(1, 1);
    for req in 0..10 {
        for user in 1..=100 {
            let asked = page(&node, user, user, req);
            node.submit(asked);
        }
    }
    let bystander = page(&node, 9_999, 200, 7);
    let units = bystander.request.describe().units;
    node.submit(bystander);
    let (mut done, mut passes) = (0, 0);
    let waited = loop {
        let answered = answers(&mut node);
        passes += 1;
        assert!(!answered.is_empty(), "a pass in which nobody is served");
        let (pass, last_begun) = (node.settings.pass_units, 2 * units);
        assert!(u32::try_from(answered.len()).unwrap() * units < pass / 2 * 3 + last_begun);
        if let Some(at) = answered.iter().position(|(session, ..)| *session == 9_999) {
            break done + at;
        }
        done += answered.len();
    };
    // A turn of each that was there before, two requests, and what a pass or two began with.
    let begun = 2 * usize::try_from(node.settings.pass_units / units).unwrap();
    assert!(
        waited <= 2 * 100 + begun && passes < 20,
        "{waited} requests, {passes} passes"
    );
}

#[test]
fn requests_of_a_user_keep_their_order_and_all_have_their_turn() {
    let mut node = Node::new(1, 1);
    for req in 0..50 {
        let asked = page(&node, 1, 100, req);
        node.submit(asked);
    }
    let mut answered = Vec::new();
    // The thread had no time for them: that is how long one waits.
    node.now.mono_ms += 700;
    assert_eq!(node.host.take_waited_ms(node.now), 700);
    answered.extend(answers(&mut node));
    while node.host.deadline_ms() == Some(node.now.mono_ms) {
        answered.extend(answers(&mut node));
    }
    assert_eq!(node.host.take_waited_ms(node.now), 700);
    assert_eq!(node.host.take_waited_ms(node.now), 0);
    let reqs: Vec<_> = answered.iter().map(|(_, req, _)| *req).collect();
    assert_eq!(reqs, (0..50).collect::<Vec<_>>());
}

#[test]
fn where_too_much_waits_the_user_with_most_is_refused_and_not_who_comes_last() {
    let mut node = Node::new(1, 1);
    let many = u32::try_from(MAX_WAITING_BYTES / REQUEST_BYTES).unwrap() + 10;
    for req in 0..many {
        let asked = page(&node, 1, 100, req);
        node.submit(asked);
    }
    let heavy = answers(&mut node);
    let refused = heavy.iter().filter(|(.., done)| !done).count();
    assert!((5..10).contains(&refused), "{refused}");
    // There is no room: the heavy one makes some.
    for req in 0..4 {
        let asked = page(&node, 1, 100, many + req);
        node.submit(asked);
    }
    for session in 2..=3 {
        for req in 0..3 {
            let asked = page(&node, session, session * 7, req);
            node.submit(asked);
        }
    }
    let mut seen = Vec::new();
    for _ in 0..4 {
        seen.extend(answers(&mut node));
    }
    let others = seen.iter().filter(|(session, ..)| *session != 1);
    let others: Vec<_> = others.collect();
    assert_eq!(others.len(), 6);
    assert!(others.iter().all(|(.., done)| *done), "{others:?}");
}

/// Two users share a counter, and the busy one must not starve the other.
#[test]
fn who_always_has_something_waiting_keeps_nobody_else_from_a_turn() {
    let mut node = Node::new(1, 1);
    let (greedy, other) = (100, 100 + 256);
    let mut req = 0;
    let mut ask = |node: &mut Node, many| {
        for _ in 0..many {
            req += 1;
            let asked = page(node, 1, greedy, req);
            node.submit(asked);
        }
    };
    ask(&mut node, 100);
    for number in 0..20 {
        let asked = page(&node, 2, other, number);
        node.submit(asked);
    }
    let mut served = 0;
    for _ in 0..20 {
        ask(&mut node, 20);
        let answered = answers(&mut node);
        served += answered
            .iter()
            .filter(|(session, ..)| *session == 2)
            .count();
    }
    assert_eq!(served, 20);
}

/// A DETACH that is delayed or dropped would leave its user shown as online.
#[test]
fn the_end_of_a_session_waits_for_nothing_and_takes_along_what_nobody_reads() {
    let mut node = Node::new(1, 1);
    let ann = UserId::of("default", "ann");
    for req in 0..200 {
        let asked = page(&node, 77, ann.0, req);
        node.submit(asked);
    }
    let session = node.attach("ann", 1, None);
    assert_eq!(
        node.host
            .status()
            .iter()
            .map(|of| of.sessions)
            .sum::<usize>(),
        1
    );
    for req in 1..=200 {
        let asked = page(&node, u64::from(session.number), ann.0, req);
        node.submit(asked);
    }
    let shard = node.shard_of("ann");
    let request = Request::Detach { session, user: ann };
    node.submit(ToShard {
        shard,
        epoch: 1,
        request,
    });
    assert_eq!(
        node.host
            .status()
            .iter()
            .map(|of| of.sessions)
            .sum::<usize>(),
        0
    );
    let mut answered = Vec::new();
    while node.host.deadline_ms() == Some(node.now.mono_ms) {
        answered.extend(answers(&mut node));
    }
    let own = answered
        .iter()
        .filter(|(of, ..)| *of == u64::from(session.number))
        .count();
    assert!(own < 5, "{own} pages were read for nobody");
}

/// Creating a group in 64 shards must not block all other requests until it is done.
#[test]
fn a_large_change_in_many_shards_is_applied_over_many_polls() {
    let mut node = Node::with(64, 1, |host, _| host.short_cut = true);
    let ann = node.attach("ann", 1, None);
    let members = (0..1_023).map(|n| format!("member-{n}")).collect();
    let create = chat_proto::frame::GroupCreate {
        op_id: Bytes::copy_from_slice(&node.id().0),
        name: "all".into(),
        members,
        channel: false,
        ..Default::default()
    };
    node.frame(ann, 1, chat_proto::frame::Body::GroupCreate(create));
    let applied = |node: &Node| -> Vec<(ShardId, u64)> {
        let status = node.host.status();
        status
            .iter()
            .map(|shard| (shard.shard, shard.applied))
            .collect()
    };
    node.wait(ann, 1);
    let mut most = 0;
    for _ in 0..200 {
        let before = applied(&node);
        node.run(1);
        let after = applied(&node);
        let moved = before
            .iter()
            .zip(&after)
            .filter(|(before, after)| before != after);
        most = most.max(moved.count());
    }
    // Each shard has sixteen new inboxes of this group: about eighty kilobytes of rows.
    assert!(most > 1 && most < 64, "{most} shards in one poll");
}

/// A poll's apply budget is limited, so polls that always started at the same shard would starve the
/// later ones.
#[test]
fn shards_with_a_long_log_apply_it_in_turns_and_nobody_waits_for_them() {
    let mut node = Node::with(8, 1, |host, session| {
        host.turn_units = u32::MAX;
        host.flush_bytes = 1 << 40;
        host.memory_bytes = 1 << 40;
        session.limits.sends_burst = 100_000;
    });
    let ann = node.attach("ann", 1, None);
    let mut users = std::collections::BTreeMap::new();
    for number in 0..100 {
        let name = format!("user{number}");
        users.entry(node.shard_of(&name)).or_insert(name);
    }
    let anns = node.shard_of("ann");
    users.remove(&anns);
    let long: Vec<_> = users.into_iter().take(2).collect();
    let mut req = 0;
    for _ in 0..12 {
        for (_, name) in &long {
            for _ in 0..20 {
                req += 1;
                node.text(ann, req, name, &"x".repeat(60_000));
            }
            node.wait_sent(ann, req);
        }
    }
    node.crash();
    let [first, second] = [0, 1].map(|at: usize| long[at].0);
    let find = |all: &[ShardStatus], shard| all.iter().position(|of| of.shard == shard).unwrap();
    for _ in 0..2_000 {
        let status = node.host.status();
        if status[find(&status, first)].serves {
            break;
        }
        // One poll a millisecond.
        node.spins();
        node.now.mono_ms += 1;
        node.now.unix_ms += 1;
    }
    let status = node.host.status();
    let applied = [first, second].map(|shard| status[find(&status, shard)].applied);
    assert!(applied[1] * 4 > applied[0] * 3, "{applied:?}");
    let others = status.iter();
    let mut others = others.filter(|of| ![anns, first, second].contains(&of.shard));
    assert!(others.all(|of| of.serves), "{status:?}");
}

/// A queued group change must outlive the session that requested it.
#[test]
fn a_change_that_was_asked_for_is_made_although_its_session_has_ended() {
    let mut fair_queue = FairQueue::new(0, u32::MAX);
    let op = GroupOp {
        actor: 100,
        ..Default::default()
    };
    let change = Request::GroupOp {
        origin: origin(1, 7),
        op: Box::new(op),
        body: Bytes::new(),
    };
    let end = Request::Detach {
        session: nth(1),
        user: UserId(100),
    };
    let mut admit = |request| {
        let shard = ShardId(1);
        fair_queue.admit(
            ToShard {
                shard,
                epoch: 1,
                request,
            },
            0,
        )
    };
    assert!(matches!(admit(change), Admitted::Later));
    assert!(matches!(admit(end), Admitted::Now(_)));
    assert!(fair_queue.is_waiting());
}

/// If each interrupted poll granted new quanta, a writer to a later shard would wait for all of them.
#[test]
fn each_piece_of_a_fan_out_gave_those_who_read_another_pass() {
    use super::groups::hundred_online;
    use crate::runtime::fixtures::simulated::requests::say;
    let (mut node, sessions, group) = hundred_online();
    node.host.next_shard = ShardId(0);
    say(&mut node, sessions[1], 1, group, "hello");
    node.run_until(100, |node| node.host.interrupted);
    for req in 0..200 {
        let asked = page(&node, 9_999, 100, req);
        node.submit(asked);
    }
    assert!(!answers(&mut node).is_empty());
    assert!(node.host.interrupted);
    assert!(answers(&mut node).is_empty(), "the pass is spent");
    assert!((0..16).any(|_| !answers(&mut node).is_empty()));
}
