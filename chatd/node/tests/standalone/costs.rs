//! Counts the row reads, block decodes and allocations of the common requests, and compares them with a snapshot.
//!
//! The node has far more users than its caches hold, and has just restarted. Reads and decodes are the same
//! in every run. The seeds of hash tables move the allocations of a request by a few hundredths.
//! `--nocapture` prints the counts, with the reads of each family.

use std::{collections::BTreeMap, env, fs};

use chat_proto::{
    frame::{self, Body, push_subscribe, target::To},
    ids::SessionId,
};
use chatd_core::base::level::Level;
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::rows::family;

use crate::{
    clients::{block, user},
    node::{Node, data_shards},
};

/// Each shard has three times as many users as its cache has rows.
const USERS: usize = 6_000;
/// So many users make each measured request at the same time.
const ACTIVE: usize = 100;
const RUNS: usize = 6;
const GROUP_MEMBERS: usize = 10;
const PAGE: usize = 50;

/// The row reads, block decodes and allocations of one request, with the work that follows it.
/// `cargo xtask generate` writes the file.
const SNAPSHOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/standalone/costs.txt");
/// What is counted, and how far a count may be from the snapshot. One more in each request exceeds that.
const MARGINS: [(&str, f64); 3] = [
    ("row reads", 0.05),
    ("block decodes", 0.05),
    ("allocations", 0.5),
];

/// The names of one user in each neighbourhood. The user at offset 0 is the active one.
fn names(offset: usize) -> Vec<String> {
    (0..ACTIVE)
        .map(|at| name(at * (USERS / ACTIVE) + offset))
        .collect()
}

fn name(number: usize) -> String {
    format!("user{}", number % USERS)
}

fn text() -> String {
    "Shall we meet at the station? ".repeat(3)
}

/// Writes one run. Every user writes to the next one, and each active user has a long conversation with
/// that neighbour, in which messages are edited, deleted and reacted to.
fn write_run(node: &mut Node, sessions: &[SessionId]) {
    let mut ring = Vec::new();
    for number in 0..USERS {
        ring.push((
            name(number),
            node.message(To::Name(name(number + 1)), &text()),
        ));
    }
    node.act_all(ring);
    for turn in 0..10 {
        let mut sends = Vec::new();
        for (from, to) in names(0).into_iter().zip(names(1)) {
            sends.push((from, node.message(To::Name(to), &text())));
        }
        let mut operations = Vec::new();
        for (answer, session) in node.act_all(sends).into_iter().zip(sessions) {
            let Body::Sent(sent) = answer else {
                panic!("{answer:?}");
            };
            let target = (sent.conversation, sent.msg_id);
            match turn {
                0 => operations.push((*session, node.reaction(target))),
                1 => operations.push((*session, node.edit(target, "At noon."))),
                2 => operations.push((*session, node.deletion(target))),
                _ => {}
            }
        }
        node.run(20);
        node.ask_all(operations);
    }
    node.flush();
}

/// A node with every feature in use and all data in segments. Each active user owns one of the groups.
fn populated() -> (Node, Vec<u64>) {
    let mut node = Node::new(Level::SUPPORTED);
    node.register_webhook();
    for offset in [1, 2, USERS - 1] {
        for (session, token) in node
            .connect_all(&names(offset))
            .into_iter()
            .zip(names(offset))
        {
            let provider = "fcm".into();
            let to = Some(push_subscribe::To::Native(frame::NativePush {
                provider,
                token,
            }));
            node.ask(session, Body::PushSubscribe(frame::PushSubscribe { to }));
            node.ask(session, block(&name(30)));
            node.disconnect(session);
        }
    }
    let (sessions, mut groups) = (node.connect_all(&names(0)), Vec::new());
    for (at, owner) in names(0).iter().enumerate() {
        let members = (2..=GROUP_MEMBERS).map(|it| name(at * (USERS / ACTIVE) + it));
        groups.push(node.create_group(owner, members.collect()));
    }
    for run in 0..RUNS {
        write_run(&mut node, &sessions);
        if run == 0 {
            node.send("leaver", To::Name(name(40)), &text());
            node.erase("leaver");
        }
    }
    for shard in data_shards() {
        assert!(node.store(shard).shard().runs().len() >= RUNS);
        let Reply::Queues { queues, .. } = node.call(shard, Call::Read(Query::Queues)) else {
            panic!("the reply has no queues");
        };
        assert_eq!(queues.len(), 2, "webhooks and pushes are both queued");
    }
    (node.restart(), groups)
}

fn recorded(name: &str) -> Option<f64> {
    let text = fs::read_to_string(SNAPSHOT).unwrap();
    let mut lines = text.lines().filter_map(|line| line.split_once(": "));
    lines.find(|it| it.0 == name)?.1.parse().ok()
}

/// Measures requests, and collects the lines that the snapshot should have.
struct Meter {
    node: Node,
    snapshot: String,
}

impl Meter {
    fn row_reads(&self) -> BTreeMap<&'static str, u64> {
        let of = |number| {
            data_shards()
                .map(|it| self.node.store(it).row_reads(number))
                .sum()
        };
        family::ALL
            .iter()
            .map(|it| (it.name, of(it.number)))
            .collect()
    }

    fn totals(&self) -> [u64; 3] {
        let decodes = self.node.worker().segment_files().decoded_blocks();
        [
            self.row_reads().values().sum(),
            decodes,
            self.node.allocations,
        ]
    }

    fn measure<T>(&mut self, request: &str, work: impl FnOnce(&mut Node) -> T) -> T {
        let (before, reads_before) = (self.totals(), self.row_reads());
        let result = work(&mut self.node);
        // Copies, confirmations, acknowledgements and receipts follow within this time.
        self.node.run(1_500);
        let float = |count: u64| f64::from(u32::try_from(count).unwrap());
        let each = |count| float(count) / float(ACTIVE as u64);
        let after = self.totals();
        for (at, (unit, margin)) in MARGINS.into_iter().enumerate() {
            let name = format!("{request}, {unit}");
            let count = each(after[at] - before[at]);
            let recorded = recorded(&name);
            println!("{name}: {count}");
            // A count within its margin keeps the recorded value, so that the file is reproducible.
            let count = recorded
                .filter(|it| (count - it).abs() <= margin)
                .unwrap_or(count);
            self.snapshot += &format!("{name}: {count}\n");
        }
        let mut reads = self.row_reads();
        reads.retain(|name, count| *count > reads_before[name]);
        let reads = reads
            .iter()
            .map(|(name, count)| (name, each(count - reads_before[name])));
        println!("    {:?}", reads.collect::<BTreeMap<_, _>>());
        result
    }

    /// Has each session send one message to its target.
    fn measure_sends(
        &mut self,
        request: &str,
        sessions: &[SessionId],
        to: impl Iterator<Item = To>,
    ) {
        let sends = sessions.iter().zip(to);
        let sends = sends.map(|(session, to)| (*session, self.node.message(to, &text())));
        let sends = sends.collect();
        for answer in self.measure(request, |node| node.ask_all(sends)) {
            assert!(matches!(answer, Body::Sent(sent) if !sent.duplicate));
        }
    }
}

#[test]
fn reads_decodes_and_allocations_of_a_request_match_the_snapshot() {
    let (node, groups) = populated();
    let snapshot = String::new();
    let mut meter = Meter { node, snapshot };
    // Every scrape of the metrics asks for this, on the shard thread.
    let before = meter.totals();
    let stored = meter.node.worker().storage_use();
    assert_eq!(meter.totals()[..2], before[..2]);
    let bytes = |shard| meter.node.worker().layout(shard).unwrap().stored_bytes();
    let has_bytes = |shard| {
        stored
            .iter()
            .any(|it| it.bytes == bytes(shard) && it.segments > 0)
    };
    assert!(data_shards().all(has_bytes));

    let sessions = meter.measure("connect", |node| node.connect_all(&names(0)));

    let list = Body::Conversations(frame::ConversationsGet::default());
    let lists = sessions.iter().map(|it| (*it, list.clone())).collect();
    for answer in meter.measure("conversation list", |node| node.ask_all(lists)) {
        assert!(matches!(answer, Body::ConversationsPage(it) if it.conversations.len() == 3));
    }

    let page = |peer: &String| {
        Body::History(frame::HistoryGet {
            conversation: user(peer),
            from: None,
            limit: PAGE.try_into().unwrap(),
        })
    };
    let pages = sessions
        .iter()
        .copied()
        .zip(names(1).iter().map(page))
        .collect();
    for answer in meter.measure("history page", |node| node.ask_all(pages)) {
        let Body::HistoryPage(frame::HistoryPage { events, .. }) = answer else {
            panic!("{answer:?}");
        };
        assert_eq!(events.len(), PAGE);
        assert!(events.iter().any(|it| it.deleted));
        assert!(events.iter().any(|it| it.edited_ms != 0));
        assert!(events.iter().any(|it| !it.reactions.is_empty()));
    }

    let to = |offset| names(offset).into_iter().map(To::Name);
    meter.measure_sends("send to an offline user", &sessions, to(USERS - 1));
    meter.measure_sends(
        "send to a group",
        &sessions,
        groups.into_iter().map(To::Group),
    );

    let peers = meter.node.connect_all(&names(1));
    // The pushes of the earlier sends become due before the next measurement.
    meter.node.run(10_000);
    for peer in &peers {
        meter.node.take_received(*peer);
    }
    meter.measure_sends("send to an online user", &sessions, to(1));
    for peer in peers {
        let received = meter.node.take_received(peer);
        assert!(received.iter().any(|it| matches!(it, Body::Event(_))));
    }
    if env::var_os("CHAT_TESTS_WRITE_DOCS").is_some() {
        fs::write(SNAPSHOT, &meter.snapshot).unwrap();
    }
    let recorded = fs::read_to_string(SNAPSHOT).unwrap();
    let changed = meter
        .snapshot
        .lines()
        .filter(|line| recorded.lines().all(|it| it != *line));
    let changed = Vec::from_iter(changed);
    assert!(
        changed.is_empty(),
        "these costs have changed: {changed:#?}. If that is intended, run `cargo xtask generate`."
    );
}
