//! Tests the bounds on the work of a step, an entry and an outbox, and whom backpressure holds up.

use chat_proto::{
    error::Code,
    frame::{self, Body, target::To},
    ids::{GroupId, SessionId, ShardId},
};

use crate::replication::store::ShardStore as _;
use crate::runtime::fixtures::simulated::requests::{connect, group_of, say};
use crate::runtime::fixtures::simulated::{Faults, Node};
use crate::runtime::interface::ToHost;
use crate::runtime::multi_raft::memory;

/// A sixteenth of the default, so that a group of 64 stands for one of 1,024.
const STEP_ROWS: usize = 128;
const MEMBERS: usize = 63;
/// The limit that versions up to 0.1.5 had.
const UNBOUNDED: usize = 1 << 24;

/// A large group on two shards, whose owner may send as much as she likes.
struct Crowd {
    node: Node,
    ann: SessionId,
    /// A member.
    reader: SessionId,
    group: u64,
    req: u32,
}

impl Crowd {
    fn new(step_rows: usize) -> Self {
        let mut node = Node::with(2, 1, |host, session| {
            (host.step_rows, host.turn_units, host.pass_units) = (step_rows, u32::MAX, u32::MAX);
            for limits in [&mut host.limits, &mut session.limits] {
                (limits.sends_burst, limits.in_flight, limits.event_credits) =
                    (1_000_000, 4_096, 4_096);
            }
        });
        let (ann, reader) = (node.attach("ann", 1, None), node.attach("m0", 1, None));
        let names = Vec::from_iter((0..MEMBERS).map(|it| format!("m{it}")));
        let names = Vec::from_iter(names.iter().map(String::as_str));
        let group = group_of(&mut node, ann, 1, &names).group;
        node.run(1_000);
        Self {
            node,
            ann,
            reader,
            group,
            req: 1,
        }
    }

    /// Sends a burst of messages, whose texts are the numbers of their requests.
    fn flood(&mut self, count: u32) -> std::ops::RangeInclusive<u32> {
        let reqs = self.req + 1..=self.req + count;
        self.req += count;
        for req in reqs.clone() {
            say(&mut self.node, self.ann, req, self.group, &req.to_string());
        }
        reqs
    }

    fn accepted(&self) -> Vec<String> {
        let sent = self
            .node
            .frames(self.ann)
            .filter(|it| matches!(it.body, Some(Body::Sent(_))));
        sent.map(|it| it.req.to_string()).collect()
    }

    fn undelivered(&self) -> u64 {
        self.node
            .host
            .brief_status()
            .map(|it| it.outbox_entries)
            .max()
            .unwrap()
    }

    fn assert_bounds(&self) {
        let counters = self.node.host.counters();
        assert!(counters.largest_command_rows <= 7 * MEMBERS, "{counters:?}");
        assert!(
            counters.are_within_bounds(&self.node.settings),
            "{counters:?}"
        );
    }
}

/// Two users of an app with a group of their own. It has the same home as the crowd's.
fn small_group(crowd: &mut Crowd, app: &str) -> (SessionId, SessionId, u64) {
    let node = &mut crowd.node;
    let [eve, fay] = ["eve", "fay"].map(|name| connect(node, &format!("{app}/{name}"), 1));
    let home = |node: &Node, group| node.host.map().shard_of(GroupId(group).key());
    let mut req = 0;
    loop {
        req += 1;
        let group = group_of(node, eve, req, &["fay"]).group;
        if home(node, group) == home(node, crowd.group) {
            return (eve, fay, group);
        }
    }
}

#[test]
fn a_flooded_group_keeps_its_outbox_short_and_delays_no_small_group() {
    let mut crowd = Crowd::new(STEP_ROWS);
    let others = ["default", "other"].map(|app| small_group(&mut crowd, app));
    crowd.node.faults.sync_ms = 8;
    let reqs = crowd.flood(400);
    for (req, (eve, fay, group)) in (100..).zip(others) {
        crowd.node.run(300);
        assert!(crowd.undelivered() <= 2, "{}", crowd.undelivered());
        say(&mut crowd.node, eve, req, group, "quiet");
        crowd
            .node
            .run_until(40, |node| node.texts(fay) == ["quiet"]);
    }
    let throttled = crowd.node.settings.throttled.recent(crowd.node.now.mono_ms);
    assert_eq!(
        Vec::from_iter(throttled.iter().map(|it| (&*it.app, it.group))),
        [("default", Some(GroupId(crowd.group)))]
    );

    crowd.node.run(2_000);
    let Some(Body::Error(last)) = crowd.node.answer(crowd.ann, *reqs.end()) else {
        panic!("the last message has waited for too long");
    };
    assert!(
        last.code == Code::Overloaded as u32 && last.retry_after_ms >= 500,
        "{last:?}"
    );
    assert!(crowd.accepted().len() > 100);
    assert_eq!(crowd.node.texts(crowd.reader), crowd.accepted());
    crowd.assert_bounds();
}

#[test]
fn late_deliveries_pause_a_heavy_group() {
    let accepted = |slow_ms| {
        let mut crowd = Crowd::new(STEP_ROWS);
        crowd.flood(100);
        for _ in 0..40 {
            crowd.node.disk_hangs = true;
            crowd.node.run(slow_ms);
            crowd.node.disk_hangs = false;
            crowd.node.run(1);
        }
        crowd.accepted().len()
    };
    // Without pauses, as many commits would deliver as many messages.
    let (late, timely) = (accepted(40), accepted(10));
    assert!(late < timely * 3 / 4, "{late} against {timely}");
}

#[test]
fn busy_groups_and_apps_take_turns() {
    let mut crowd = Crowd::new(STEP_ROWS);
    let others = ["default", "other"].map(|app| small_group(&mut crowd, app));
    crowd.flood(300);
    for (eve, _, group) in others {
        (100..200).for_each(|req| say(&mut crowd.node, eve, req, group, "busy"));
    }
    let are_served = |node: &mut Node| {
        others
            .iter()
            .all(|(_, fay, _)| node.texts(*fay).len() == 100)
    };
    crowd.node.run_until(2_000, are_served);
    assert!(
        (1..200).contains(&crowd.accepted().len()),
        "{}",
        crowd.accepted().len()
    );
}

#[test]
fn a_flooded_group_can_be_moderated_and_a_change_follows_the_messages_of_its_actor() {
    let mut crowd = Crowd::new(STEP_ROWS);
    let leaver = crowd.node.attach("m1", 1, None);
    for req in 1..=100 {
        say(&mut crowd.node, crowd.reader, req, crowd.group, "spam");
    }
    let last = *crowd.flood(1).end();
    let remove = |node: &mut Node, name: &str| {
        Body::GroupRemove(frame::GroupRemove {
            op_id: node.id().0.to_vec().into(),
            group: crowd.group,
            members: vec![chat_proto::ids::UserId::of("default", name).0],
        })
    };
    let body = remove(&mut crowd.node, "m1");
    crowd.node.frame(crowd.ann, last + 1, body);
    let body = remove(&mut crowd.node, "m0");
    crowd.node.act("boss", body).unwrap();
    crowd.node.wait(crowd.ann, last + 1);
    assert_eq!(crowd.accepted(), [last.to_string()]);
    assert!(crowd.node.texts(crowd.reader).len() < 10);
    crowd.node.run(500);
    assert_eq!(crowd.node.texts(leaver).last(), Some(&last.to_string()));
}

#[test]
fn the_refused_writes_of_a_stranger_use_up_no_turns() {
    let mut crowd = Crowd::new(STEP_ROWS);
    let stranger = crowd.node.attach("stranger", 1, None);
    crowd.node.faults.sync_ms = 8;
    for req in 1..=200 {
        say(&mut crowd.node, stranger, req, crowd.group, "refused");
        let leave = frame::GroupLeave {
            op_id: crowd.node.id().0.to_vec().into(),
            group: crowd.group,
        };
        crowd
            .node
            .frame(stranger, 200 + req, Body::GroupLeave(leave));
    }
    crowd.flood(1);
    let reader = crowd.reader;
    crowd.node.run_until(200, |it| it.texts(reader).len() == 1);
    assert_eq!(crowd.node.wait_error(stranger, 400), Code::NotMember);
}

#[test]
fn the_messages_behind_the_addition_of_their_sender_are_charged_in_full() {
    let mut crowd = Crowd::new(4 * STEP_ROWS);
    let newcomer = crowd.node.attach("newcomer", 1, None);
    crowd.node.faults.sync_ms = 8;
    let last = *crowd.flood(8).end();
    let add = frame::GroupAdd {
        op_id: crowd.node.id().0.to_vec().into(),
        group: crowd.group,
        members: vec!["newcomer".into()],
    };
    crowd.node.frame(crowd.ann, last + 1, Body::GroupAdd(add));
    for req in 1..=60 {
        say(&mut crowd.node, newcomer, req, crowd.group, "early");
    }
    for _ in 0..1_500 {
        crowd.node.run(1);
        assert!(crowd.undelivered() <= 12, "{}", crowd.undelivered());
    }
    assert_eq!(crowd.node.texts(crowd.reader).len(), 68);
}

#[test]
fn a_stalled_destination_stops_the_largest_contributor_and_no_light_sender() {
    let mut crowd = Crowd::new(STEP_ROWS);
    let (eve, fay, group) = small_group(&mut crowd, "default");
    crowd.node.run(1_000);
    crowd.node.faults = Faults::ALL_LOST;
    crowd.flood(50);
    for req in 100..130 {
        say(&mut crowd.node, eve, req, group, "light");
        crowd.node.run(150);
        assert!(
            matches!(crowd.node.answer(eve, req), Some(Body::Sent(_))),
            "{req}"
        );
    }
    assert!(
        (1..5).contains(&crowd.accepted().len()),
        "{:?}",
        crowd.accepted()
    );
    crowd.node.faults = Faults::NONE;
    crowd
        .node
        .run_until(5_000, |node| node.texts(fay).len() == 30);
    assert_eq!(crowd.node.texts(crowd.reader), crowd.accepted());
}

#[test]
fn held_writes_are_answered_at_once_when_the_disk_is_full() {
    let mut crowd = Crowd::new(STEP_ROWS);
    let last = *crowd.flood(50).end();
    crowd.node.host.step(crowd.node.now, ToHost::DiskFull(true));
    crowd.node.run(2);
    assert!(crowd.node.answer(crowd.ann, last).is_some());
    assert_eq!(crowd.node.wait_error(crowd.ann, last), Code::DiskFull);
}

/// The outbox of a node that had no backpressure, with messages, operations and changes.
#[test]
fn a_backlog_is_delivered_in_bounded_entries_and_so_are_its_receipts() {
    let mut crowd = Crowd::new(UNBOUNDED);
    crowd.node.faults = Faults::ALL_LOST;
    for req in crowd.flood(10) {
        let (msg_id, group) = (crowd.node.wait_sent(crowd.ann, req).msg_id, crowd.group);
        let react = frame::React {
            op_id: crowd.node.id().0.to_vec().into(),
            conversation: group,
            msg_id,
            emoji: "+1".into(),
            remove: false,
        };
        crowd.node.act("ann", Body::React(react)).unwrap();
        // Its roster does not exist yet when the entry of its messages is built.
        let names = Vec::from_iter((0..MEMBERS).map(|it| format!("m{it}")));
        let new = group_of(
            &mut crowd.node,
            crowd.ann,
            1_000 + req,
            &Vec::from_iter(names.iter().map(String::as_str)),
        );
        for _ in 0..5 {
            let send = Node::send_of(crowd.node.id(), To::Group(new.group), "new");
            crowd.node.act("ann", Body::Send(send)).unwrap();
        }
    }
    (crowd.node.settings.step_rows, crowd.node.faults) = (STEP_ROWS, Faults::NONE);
    crowd.node.crash();
    crowd.node.run(2_000);
    let sessions = Vec::from_iter((0..MEMBERS).map(|it| {
        crowd
            .node
            .attach(&format!("m{it}"), 1, Node::resume_from(0))
    }));
    crowd.node.run(500);
    for session in sessions {
        assert_eq!(crowd.node.texts(session).len(), 60);
        let last = crowd.node.events(session).last().unwrap().inbox_seq;
        crowd.node.ack(session, last);
    }
    crowd.node.run(2_000);
    let counters = crowd.node.host.counters();
    assert!(counters.largest_command_rows <= 256 * 3, "{counters:?}");
    assert!(
        counters.are_within_bounds(&crowd.node.settings),
        "{counters:?}"
    );
}

/// The log of a node that had no bounds, in which each shard has an entry of thousands of rows.
fn oversized() -> Crowd {
    let mut crowd = Crowd::new(UNBOUNDED);
    crowd.flood(100);
    crowd.node.run(1_000);
    assert!(crowd.node.host.counters().largest_entry_rows > 30 * STEP_ROWS);
    crowd.node.settings.step_rows = STEP_ROWS;
    crowd
}

#[test]
fn an_oversized_entry_is_applied_in_steps_to_the_same_rows() {
    let mut crowd = oversized();
    let rows = |node: &Node| {
        [1, 2].map(|it| {
            node.host
                .store(ShardId(it))
                .unwrap()
                .rows()
                .map(|(key, row)| (*key, row.clone()))
                .collect::<Vec<_>>()
        })
    };
    let before = rows(&crowd.node);
    crowd.node.crash();
    crowd.node.run(100);
    assert!(crowd.node.host.counters().largest_step_rows <= STEP_ROWS + 7 * MEMBERS);
    assert!(rows(&crowd.node) == before);
}

#[test]
fn oversized_entries_take_turns_while_memory_is_short_and_say_what_they_need_when_it_is_exhausted()
{
    let mut crowd = oversized();
    let node = &mut crowd.node;
    let serving = |node: &Node| {
        [1, 2]
            .into_iter()
            .filter(|it| node.host.leads(ShardId(*it)))
            .count()
    };
    (
        node.settings.max_memory_bytes,
        node.settings.memory,
        node.flusher_works,
    ) = (3_000, std::sync::Arc::default(), false);
    node.settings.memory.set_exhausted(true);
    node.crash();
    node.run(3_000);
    assert!(serving(node) == 0 && !node.spins());
    let missing = node.settings.memory.missing_bytes().unwrap();
    // A flush of the paused shard would free nothing.
    let shards = &node.host.shards;
    assert_eq!(memory::held(shards).len(), shards.len() - 1);

    node.settings.memory.set_exhausted(false);
    node.run(3_000);
    assert_eq!(
        (serving(node), node.settings.memory.missing_bytes()),
        (1, None)
    );
    node.run(3_000);
    assert_eq!(serving(node), 2);
    let used = node.host.store(ShardId(1)).unwrap().row_bytes().0;
    assert!(missing > used / 4, "{missing} of {used}");
}
