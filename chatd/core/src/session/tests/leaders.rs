//! Tests that a session keeps its position across leader changes.

use chat_proto::{
    error::Code,
    frame::{self, Body},
    ids::{MsgId, SessionId, ShardId},
};

use super::*;
use crate::base::time::Now;
use crate::rpc::session::ToSession;
use crate::runtime::fixtures::monotonic;
use crate::runtime::fixtures::simulated::requests::{create_group, marks_get};
use crate::session::progress::Progress;

/// What a session asks is led elsewhere now.
pub(super) fn not_led(node: &mut Node, session: SessionId) {
    for shard in node.settings.map.shards().collect::<Vec<_>>() {
        node.input(session, Input::Host(ToSession::NotLed(shard)));
    }
}

/// The process that led all shards ends, and another one leads them. The sessions are of a third.
fn leaders_die(node: &mut Node) {
    let clients = std::mem::take(&mut node.clients);
    node.crash();
    node.clients = clients;
    node.run(50);
}

fn others_lead(node: &mut Node) {
    leaders_die(node);
    for session in node.clients.keys().copied().collect::<Vec<_>>() {
        not_led(node, session);
    }
}

/// With bob and carl in it, whose marks she follows.
fn follows_a_group(node: &mut Node, ann: SessionId) -> u64 {
    let create = create_group(node.id(), &["bob", "carl"]);
    node.frame(ann, 1, create);
    let Body::GroupState(state) = node.wait(ann, 1) else {
        panic!("no group")
    };
    let get = marks_get(state.group, true);
    node.frame(ann, 2, Body::Marks(get));
    node.wait(ann, 2);
    state.group
}

#[test]
fn a_mark_from_just_before_a_leader_died_is_sent_to_the_next() {
    let mut node = Node::new(4, 1);
    let [ann, bob] = ["ann", "bob"].map(|name| node.attach(name, 1, None));
    node.text(ann, 1, "bob", "hello");
    let sent = node.wait_sent(ann, 1);
    node.run_until(1000, |node| !node.events(bob).is_empty());
    let mark = frame::Mark {
        conversation: node.events(bob)[0].conversation,
        seen_up_to: sent.msg_id,
    };
    node.frame(bob, 0, Body::Mark(mark));
    others_lead(&mut node);
    node.run(3000);
    let seen = node.receipts(ann).iter().map(|it| it.seen_up_to).max();
    assert_eq!(seen, Some(sent.msg_id));
}

#[test]
fn who_follows_the_marks_of_a_group_follows_them_at_the_next_leader_too() {
    let mut node = Node::new(4, 1);
    let [ann, bob] = ["ann", "bob"].map(|name| node.attach(name, 1, None));
    let group = follows_a_group(&mut node, ann);
    others_lead(&mut node);
    node.run(1000);
    let send = Node::send_of(node.id(), To::Group(group), "x");
    node.frame(ann, 3, Body::Send(send));
    let sent = node.wait_sent(ann, 3);
    let last = |node: &Node| node.events(bob).last().cloned();
    node.run_until(1000, |node| {
        last(node).is_some_and(|event| event.msg_id == sent.msg_id)
    });
    let seq = last(&node).unwrap().inbox_seq;
    node.ack(bob, seq);
    node.run(2000);
    let receipts = node.receipts(ann);
    let of_bob = receipts.iter().filter(|it| it.conversation == group);
    assert_eq!(of_bob.map(|it| it.delivered_up_to).max(), Some(sent.msg_id));
}

#[test]
fn what_was_too_long_to_be_kept_is_refused_when_its_leader_dies() {
    let mut node = Node::with(1, 1, |_, session| session.limits.sends_burst = 100_000);
    let ann = node.attach("ann", 1, None);
    node.disk_hangs = true;
    for req in 1..=6 {
        node.text(ann, req, "bob", &"x".repeat(60_000));
    }
    node.run(100);
    node.disk_hangs = false;
    others_lead(&mut node);
    node.run(5000);
    for req in 1..=4 {
        node.wait_sent(ann, req);
    }
    for req in 5..=6 {
        assert_eq!(node.wait_error(ann, req), Code::Unavailable);
    }
}

/// The session had submitted it twice, and its sender became a member between the two.
#[test]
fn a_message_with_a_final_refusal_is_never_committed() {
    let mut node = Node::new(1, 1);
    let [ann, dora] = ["ann", "dora"].map(|name| node.attach(name, 1, None));
    let group = follows_a_group(&mut node, ann);
    let send = Node::send_of(node.id(), To::Group(group), "x");
    node.disk_hangs = true;
    node.frame(dora, 1, Body::Send(send.clone()));
    node.run(10);
    node.disk_hangs = false;
    others_lead(&mut node);
    node.run(1000);
    assert_eq!(node.wait_error(dora, 1), Code::Unavailable);
    node.frame(dora, 2, Body::Send(send));
    assert!(!node.wait_error(dora, 2).retryable());
}

/// Its device has a newer one, which that leader had let in.
#[test]
fn an_older_session_of_a_device_does_not_take_over_at_the_next_leader() {
    let mut node = Node::new(1, 1);
    let older = node.attach("ann", 1, None);
    // What it is told is on its way.
    let waits = node.clients.remove(&older).unwrap();
    let newer = node.attach("ann", 1, None);
    node.clients.insert(older, waits);
    leaders_die(&mut node);
    not_led(&mut node, newer);
    node.run(200);
    not_led(&mut node, older);
    node.run(1000);
    assert_eq!(node.closed(older), Some(Code::Replaced));
    assert_eq!(node.closed(newer), None);
}

/// Its client had given up waiting for WELCOME and was served elsewhere; when the first question had its turn, that client
/// was told that another one had taken its place, and ended for good.
#[test]
fn an_abandoned_session_does_not_replace_its_clients_next_one() {
    let mut node = Node::new(1, 1);
    let given_up = node.open(Encoding::Proto);
    node.queues_full = true;
    node.frame(given_up, 0, Body::Hello(Node::hello("ann", 1, None)));
    let waits = node.clients.remove(&given_up).unwrap();
    node.queues_full = false;
    node.run(5_000);
    let next = node.attach("ann", 1, None);
    node.clients.insert(given_up, waits);
    node.run(1_000);
    assert_eq!(node.closed(given_up), Some(Code::Replaced));
    assert_eq!(node.closed(next), None);
    // Nor when another one leads, whoever asks it first.
    for session in [given_up, next] {
        not_led(&mut node, session);
    }
    node.run(2_000);
    assert_eq!(node.closed(next), None);
}

/// Its node was cut off from the others, who served everybody: its client heard nothing and could say nothing for
/// as long as that lasted.
#[test]
fn a_session_whose_shard_has_no_leader_releases_its_client() {
    let mut node = Node::new(1, 1);
    let [ann, bob] = ["ann", "bob"].map(|name| node.attach(name, 1, None));
    // Nobody is let in by a leader who cannot write.
    (node.disk_hangs, node.cut_off) = (true, true);
    not_led(&mut node, ann);
    node.run(9_000);
    assert_eq!(node.closed(ann), None);
    let mut told = node.frames(ann).filter_map(|frame| match &frame.body {
        Some(Body::Goaway(goaway)) => Some(goaway.endpoint.as_str()),
        _ => None,
    });
    assert_eq!((told.next(), told.next()), (Some("elsewhere:7443"), None));
    drop(told);
    node.run(6_000);
    assert_eq!(node.closed(ann), Some(Code::Unavailable));
    assert_eq!(node.closed(bob), None);
}

/// All clients of a cluster that had lost its majority connected again every ten seconds, and nobody could serve them.
#[test]
fn sessions_stay_when_no_other_node_could_serve_their_clients() {
    let mut node = Node::new(1, 1);
    let ann = node.attach("ann", 1, None);
    node.disk_hangs = true;
    not_led(&mut node, ann);
    node.run(1_000);
    let question = node.text(ann, 1, "bob", "is anybody there?");
    node.run(60_000);
    assert_eq!(node.wait_error(ann, 1), Code::Unavailable);
    assert_eq!(node.closed(ann), None);
    node.disk_hangs = false;
    node.run(6_000);
    let again = Node::send_of(question, bob(), "is anybody there?");
    node.frame(ann, 2, Body::Send(again));
    node.wait_sent(ann, 2);
}

/// A user's sessions may begin ten times a second; those that go on do not begin.
#[test]
fn sessions_that_lose_their_leaders_again_and_again_are_not_told_to_wait() {
    let mut node = Node::new(1, 1);
    let all: Vec<_> = (1..=15).map(|it| node.attach("ann", it, None)).collect();
    for _ in 0..20 {
        for session in &all {
            not_led(&mut node, *session);
        }
        node.run(70);
    }
    node.run(1000);
    for session in all {
        assert_eq!(node.closed(session), None);
        assert!(node.clients[&session].session.is_live());
    }
}

/// The next leader believed an ACK that no leader had looked at: a sum overflowed, and the node ended.
#[test]
fn an_ack_of_unsent_events_does_not_crash_the_next_leader() {
    let mut node = Node::new(1, 1);
    let [one, two, liar] = [1, 2, 3].map(|device| node.attach("ann", device, None));
    for req in 1..=3 {
        node.text(one, req, "ann", "a note");
        node.wait_sent(one, req);
    }
    node.run(1000);
    node.ack(one, 1);
    node.run(10);
    not_led(&mut node, liar);
    node.ack(liar, u64::MAX);
    node.ack(two, 3);
    node.run(1000);
    node.text(one, 4, "ann", "all is well");
    node.wait_sent(one, 4);
}

/// They were not kept, for their length, and nobody was told.
#[test]
fn long_messages_sent_during_a_reattach_are_answered() {
    let mut node = Node::with(1, 1, |_, session| session.limits.sends_burst = 100_000);
    let ann = node.attach("ann", 1, None);
    not_led(&mut node, ann);
    node.disk_hangs = true;
    node.run(100);
    for req in 1..=6 {
        node.text(ann, req, "bob", &"x".repeat(60_000));
    }
    node.disk_hangs = false;
    node.run(10_000);
    let answered = (1..=6).filter(|req| node.answer(ann, *req).is_some());
    assert_eq!(answered.collect::<Vec<_>>(), [1, 2, 3, 4, 5, 6]);
}

/// The next leader was told the lower one, and the other had written neither.
#[test]
fn a_lower_mark_does_not_replace_a_higher_one() {
    let (mut place, now) = (Progress::default(), Now::default());
    let conversation = ConversationId(5);
    place.marked(now, 0, conversation, MsgId(10));
    place.marked(now, 0, conversation, MsgId(7));
    assert_eq!(
        place.marks_to_resend(now, 0),
        Some(vec![(conversation, MsgId(10))])
    );
}

/// What had been said more than five seconds before there was a leader again, or before 32 others, was unread for
/// ever: the client knew of no reason to repeat it.
#[test]
fn marks_that_wait_long_for_a_leader_are_kept() {
    let at = |mono_ms| monotonic(mono_ms);
    let mut place = Progress::default();
    let marks = |numbers: std::ops::Range<u64>| numbers.map(|it| (ConversationId(it), MsgId(1)));
    for (conversation, seen) in marks(0..100) {
        place.marked(at(50_000), 50_000, conversation, seen);
    }
    let led_ms = 51_000;
    place.marked(at(90_000), led_ms, ConversationId(100), MsgId(1));
    let again = place.marks_to_resend(at(120_000), led_ms);
    assert_eq!(again, Some(marks(0..101).collect()));
    // The next leader may be gone as well. Then all is in a log.
    assert_eq!(place.marks_to_resend(at(121_000), 121_000), again);
    assert_eq!(
        place.marks_to_resend(at(200_000), 200_000),
        Some(Vec::new())
    );
    for (conversation, seen) in marks(0..1_000) {
        place.marked(at(201_000), 201_000, conversation, seen);
    }
    let again = place.marks_to_resend(at(202_000), 202_000);
    assert_eq!(again, None, "the client repeats them");
}

/// A group whose marks it followed could not be read for so many others: the session was attached
/// anew for that, again and again, each time by an entry of the log.
#[test]
fn a_refused_receipt_subscription_causes_no_reattach_loop() {
    use crate::rpc::page::HistoryFrom;
    use crate::rpc::request::{Read, Request, ToShard};
    use crate::rpc::session::Origin;
    use crate::runtime::reads::cold_reads::MAX_WARMING;
    let mut node = Node::with(1, 1, |host, _| {
        (host.turn_units, host.pass_units) = (u32::MAX, u32::MAX);
    });
    let [ann, bob] = ["ann", "bob"].map(|name| node.attach(name, 1, None));
    let group = follows_a_group(&mut node, ann);
    node.text(ann, 3, "bob", "hello");
    node.wait_sent(ann, 3);
    node.run(1000);
    // The disk is slow, and many wait for it.
    node.readers_hang = true;
    node.cool("bob");
    for req in 1..=u32::try_from(MAX_WARMING).unwrap() {
        let origin = Origin {
            session: nth(1000),
            req,
        };
        let read = Read::History {
            conversation: UserId::of("default", "ann").into(),
            from: HistoryFrom::Before(MsgId(0)),
            limit: 10,
        };
        let user = UserId::of("default", "bob");
        let request = Request::Read { origin, user, read };
        let shard = node.shard_of("bob");
        node.submit(ToShard {
            shard,
            epoch: 1,
            request,
        });
    }
    node.run(10);
    assert_eq!(node.warming(), MAX_WARMING);
    let group = GroupId(group);
    let shard = crate::replication::router::of_group(&node.settings.map, group);
    node.host.store(shard).unwrap().cool(group.key());
    let before = node.host.counters().attached;
    not_led(&mut node, ann);
    node.run(10_000);
    let attached = node.host.counters().attached - before;
    assert!(attached <= 30, "{attached} times in ten seconds");
    assert_eq!(node.closed(bob), None);
}

/// It was said to a leader that was gone: the next one knew nothing of it.
#[test]
fn spending_without_a_leader_is_charged_by_the_next() {
    let mut node = Node::with(1, 1, |_, session| {
        (session.limits.sends_per_second, session.limits.sends_burst) = (1, 40);
    });
    let ann = node.attach("ann", 1, None);
    not_led(&mut node, ann);
    for req in 1..=30 {
        node.text(ann, req, "bob", "hello");
    }
    leaders_die(&mut node);
    node.wait_sent(ann, 30);
    node.lose(ann);
    let ann = node.attach("ann", 1, None);
    let sent = (1..=20).take_while(|req| {
        node.text(ann, *req, "bob", "hello");
        matches!(node.wait(ann, *req), Body::Sent(_))
    });
    assert!(sent.count() < 15);
}

/// The first page of its marks was said again, and no other.
#[test]
fn who_follows_a_group_hears_the_marks_of_all_its_members_from_the_next_leader() {
    let mut node = Node::with(4, 1, |_, session| session.limits.history_page = 1);
    let [ann, bob, carl] = ["ann", "bob", "carl"].map(|name| node.attach(name, 1, None));
    let group = follows_a_group(&mut node, ann);
    let send = Node::send_of(node.id(), To::Group(group), "x");
    node.frame(ann, 3, Body::Send(send));
    let sent = node.wait_sent(ann, 3);
    node.run(500);
    for member in [bob, carl] {
        let seq = node.events(member).last().unwrap().inbox_seq;
        node.ack(member, seq);
    }
    node.run(2000);
    let before = node.receipts(ann).len();
    others_lead(&mut node);
    node.run(3000);
    let receipts = node.receipts(ann).split_off(before);
    let of_all = receipts
        .iter()
        .filter(|it| it.delivered_up_to == sent.msg_id);
    let mut of_all: Vec<_> = of_all.map(|it| it.user).collect();
    of_all.sort_unstable();
    of_all.dedup();
    assert_eq!(of_all.len(), 2, "{receipts:?}");
}

/// What the older leader had said meanwhile, the next one said again.
#[test]
fn no_event_comes_twice_while_a_session_goes_on_at_another_leader() {
    let mut node = Node::new(1, 1);
    let [ann, bob] = ["ann", "bob"].map(|name| node.attach(name, 1, None));
    node.faults.sync_ms = 20;
    for req in 1..=150 {
        if req % 10 == 0 {
            node.input(ann, Input::Host(ToSession::Led(ShardId(1))));
        }
        node.text(bob, req, "ann", "hello");
        node.run(5);
    }
    node.run(1000);
    let came = node.events(ann).into_iter().map(|event| event.inbox_seq);
    assert_eq!(came.collect::<Vec<_>>(), (1..=150).collect::<Vec<_>>());
}

/// It heard twice where its shard is led. The first answer was not the one it waited for, and there was no
/// second.
#[test]
fn a_session_that_reattaches_twice_does_not_wait_for_a_timeout() {
    let mut node = Node::new(1, 1);
    let ann = node.attach("ann", 1, None);
    node.disk_hangs = true;
    for _ in 0..2 {
        node.input(ann, Input::Host(ToSession::Led(ShardId(1))));
        node.run(10);
    }
    node.disk_hangs = false;
    node.text(ann, 1, "ann", "a note");
    node.run(500);
    assert!(matches!(node.answer(ann, 1), Some(Body::Sent(_))));
}

/// It waited for its turn at the disk, and the older one came behind it.
#[test]
fn an_older_session_of_a_device_does_not_end_the_newer_one_that_waits() {
    let mut node = Node::new(1, 1);
    let older = node.attach("ann", 1, None);
    let waits = node.clients.remove(&older).unwrap();
    let newer = node.attach("ann", 1, None);
    node.clients.insert(older, waits);
    leaders_die(&mut node);
    node.cool("ann");
    node.readers_hang = true;
    for session in [newer, older] {
        node.input(session, Input::Host(ToSession::Led(ShardId(1))));
        node.run(10);
    }
    node.readers_hang = false;
    node.run(1000);
    assert_eq!(node.closed(older), Some(Code::Replaced));
    assert_eq!(node.closed(newer), None);
}

/// Each time it put its question off.
#[test]
fn a_session_that_hears_without_end_that_nobody_leads_asks_all_the_same() {
    let mut node = Node::new(1, 1);
    let ann = node.attach("ann", 1, None);
    let before = node.host.counters().attached;
    for _ in 0..20 {
        not_led(&mut node, ann);
        node.run(100);
    }
    assert!(node.host.counters().attached > before);
}

/// Its leader was gone, and the next one was not there yet.
#[test]
fn an_ack_during_a_reattach_is_sent_to_the_next_leader() {
    let mut node = Node::new(1, 1);
    let [ann, bob] = ["ann", "bob"].map(|name| node.attach(name, 1, None));
    node.text(bob, 1, "ann", "hello");
    let sent = node.wait_sent(bob, 1);
    node.run(100);
    leaders_die(&mut node);
    not_led(&mut node, bob);
    node.run(1000);
    node.disk_hangs = true;
    node.input(ann, Input::Host(ToSession::Led(ShardId(1))));
    node.run(10);
    let seq = node.events(ann).last().unwrap().inbox_seq;
    node.ack(ann, seq);
    node.disk_hangs = false;
    node.run(1000);
    let receipts = node.receipts(bob);
    let delivered = receipts.iter().map(|it| it.delivered_up_to).max();
    assert_eq!(delivered, Some(sent.msg_id));
}

#[test]
fn who_watches_somebody_watches_on_at_the_next_leader() {
    let mut node = Node::new(1, 1);
    let [ann, bob] = ["ann", "bob"].map(|name| node.attach(name, 1, None));
    node.text(bob, 1, "ann", "hello");
    node.wait_sent(bob, 1);
    let users = vec![UserId::of("default", "bob").0];
    let subscribe = frame::PresenceSubscribe { users };
    node.frame(ann, 1, Body::PresenceSubscribe(subscribe));
    node.wait(ann, 1);
    others_lead(&mut node);
    node.run(5000);
    let shown = |node: &Node| {
        let frames = node.frames(ann);
        let shown = frames.filter(|frame| matches!(frame.body, Some(Body::Presence(_))));
        shown.count()
    };
    let before = shown(&node);
    node.lose(bob);
    node.run(20_000);
    assert!(shown(&node) > before, "bob has gone");
}

/// A session has what its device may spend wherever it is, and the user's shard hears of it in slices. Together
/// they passed 1.23 times the limit.
#[test]
fn a_new_leader_does_not_refill_the_bucket_of_a_user_with_three_devices() {
    const SECONDS: u32 = 12;
    let mut node = Node::new(2, 1);
    let limits = node.settings.limits;
    // Each has one message on its way, and says it again until it is taken.
    let mut devices = [1, 2, 3].map(|device| (node.attach("ann", device, None), node.id(), 0));
    let mut passed = 0;
    for ms in 1..=1_000 * SECONDS {
        for (session, id, req) in &mut devices {
            let answer = node.answer(*session, *req).filter(|_| *req > 0);
            node.clients.get_mut(session).unwrap().frames.clear();
            if let Some(Body::Sent(_)) = answer {
                (*id, passed) = (node.id(), passed + 1);
            }
            if answer.is_some() || *req == 0 {
                *req += 1;
                let send = Node::send_of(*id, To::Name("bob".into()), "x");
                node.frame(*session, *req, Body::Send(send));
            }
        }
        node.run(1);
        if ms % 5_000 == 0 {
            others_lead(&mut node);
        }
    }
    let a_device = limits.sends_burst + SECONDS * limits.sends_per_second;
    let limit = node.settings.user_devices * a_device;
    assert!(
        (limit * 3 / 4..=limit * 11 / 10).contains(&passed),
        "{passed} of {limit}"
    );
}

#[test]
fn a_hole_in_its_events_makes_a_session_attach_again() {
    let mut node = Node::new(1, 1);
    let [ann, bob] = ["ann", "bob"].map(|name| node.attach(name, 1, None));
    for req in 1..=3 {
        // What is said to her meanwhile is lost, and nobody knows.
        let deaf = (req == 2).then(|| node.clients.remove_entry(&ann).unwrap());
        node.text(bob, req, "ann", "hello");
        node.wait_sent(bob, req);
        node.run(100);
        node.clients.extend(deaf);
    }
    assert_eq!(node.events(ann).len(), 1);
    node.run(2000);
    let came = node.events(ann).into_iter().map(|event| event.inbox_seq);
    assert_eq!(came.collect::<Vec<_>>(), [1, 2, 3]);
    assert_eq!(node.closed(ann), None);
}

#[test]
fn receipts_that_came_while_a_session_had_no_leader_are_told_by_the_next() {
    let mut node = Node::new(1, 1);
    let [ann, bob] = ["ann", "bob"].map(|name| node.attach(name, 1, None));
    node.text(ann, 1, "bob", "hello");
    let sent = node.wait_sent(ann, 1);
    node.run(100);
    leaders_die(&mut node);
    not_led(&mut node, bob);
    node.run(1000);
    node.ack(bob, 1);
    node.run(1000);
    assert!(node.receipts(ann).is_empty());
    not_led(&mut node, ann);
    node.run(1000);
    let delivered = node.receipts(ann).iter().map(|it| it.delivered_up_to).max();
    assert_eq!(delivered, Some(sent.msg_id));
}

/// Whether the client is told of a gap that the next leader reports.
fn is_gap_told(oldest: u64, head: u64) -> bool {
    use crate::rpc::session::{Allowance, Attached, Resumed};
    let mut node = Node::new(1, 1);
    let ann = node.attach("ann", 1, None);
    node.disk_hangs = true;
    node.input(ann, Input::Host(ToSession::Led(ShardId(1))));
    let attached = Attached {
        shard: crate::rpc::session::ShardState::default(),
        attachment: 2,
        first: 1,
        inbox_head: head,
        marks_version: 0,
        generation: node.welcome(ann).unwrap().generation,
        resumed: Resumed::Gap { oldest, head },
        limits: node.settings.limits,
        allowance: Allowance {
            device_units: 0,
            wait_ms: 0,
            new_inbox_wait_ms: 0,
        },
    };
    node.input(ann, Input::Host(ToSession::Attached(attached)));
    let gap = Some(Body::Gap(frame::Gap { oldest, head }));
    node.frames(ann).any(|frame| frame.body == gap)
}

/// Else its client would miss events, and not know.
#[test]
fn a_gap_that_the_next_leader_finds_is_told() {
    assert!(is_gap_told(5, 9));
}

#[test]
fn a_gap_that_ends_before_the_next_event_of_the_client_is_not_told() {
    assert!(!is_gap_told(1, 9));
}
