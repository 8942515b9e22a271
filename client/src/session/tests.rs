//! The session against a model of the server, with lost connections, refusals and
//! repeated answers in between.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use chat_wire::error::Code;
use proptest::prelude::*;

use super::*;

mod connections;
mod server;

use server::{Server, receipt};

const ME: u64 = 7;

fn settings() -> Settings {
    Settings {
        device: 1,
        event_buffer: 8,
        backoff: Backoff {
            first_ms: 10,
            longest_ms: 80,
        },
        kept: 100,
    }
}

fn id(number: u64) -> ClientId {
    let mut bytes = [0; 16];
    bytes[6] = 0x70;
    bytes[8] = 0x80;
    bytes[9..].copy_from_slice(&number.to_be_bytes()[1..]);
    // A recent time: kept messages are forgotten after a day.
    bytes[..6].copy_from_slice(&1_800_000_000_000_u64.to_be_bytes()[2..]);
    ClientId::from_slice(&bytes).unwrap()
}

fn text(conversation: u64, number: u64) -> (ClientId, frame::Send) {
    let id = id(number);
    let send = frame::Send {
        client_msg_id: Bytes::copy_from_slice(&id.0),
        to: Some(frame::Target {
            to: Some(frame::target::To::User(conversation)),
        }),
        content: Some(frame::content::Kind::Text(number.to_string()).into()),
        ..frame::Send::default()
    };
    (id, send)
}

/// Client, network and server, with what the application has got so far.
struct World {
    session: Session,
    server: Server,
    to_server: VecDeque<Frame>,
    now_ms: u64,
    connected: bool,
    numbers: u64,
    sent: Vec<(u64, ClientId)>,
    answered: HashMap<ClientId, i64>,
    events: Vec<u64>,
    taken: usize,
    gaps: Vec<(u64, u64)>,
    confirmed: BTreeMap<u64, i64>,
    marks: BTreeMap<u64, i64>,
}

impl World {
    fn new(resume: Option<State>) -> Self {
        Self {
            session: Session::new(settings(), resume, 5),
            server: Server::new(),
            to_server: VecDeque::new(),
            now_ms: 0,
            connected: false,
            numbers: 0,
            sent: Vec::new(),
            answered: HashMap::new(),
            events: Vec::new(),
            taken: 0,
            gaps: Vec::new(),
            confirmed: BTreeMap::new(),
            marks: BTreeMap::new(),
        }
    }

    fn connect(&mut self) {
        if !self.connected {
            self.connected = true;
            let unread = u32::try_from(self.events.len() - self.taken).unwrap();
            self.session.hello(self.now_ms, "t".into(), unread);
        }
    }

    fn disconnect(&mut self) {
        self.connected = false;
        self.to_server.clear();
        self.server.disconnect();
        self.session.disconnected();
    }

    fn send(&mut self, conversation: u64) {
        self.numbers += 1;
        let (id, send) = text(conversation, self.numbers);
        self.sent.push((conversation, id));
        self.session.send(id, send);
    }

    fn mark(&mut self, conversation: u64) {
        let mark = self.marks.entry(conversation).or_default();
        *mark += 1;
        let mut out = Vec::new();
        self.session.mark(conversation, *mark, &mut out);
        self.apply(out);
    }

    fn take(&mut self, count: usize) {
        let count = count.min(self.events.len() - self.taken);
        self.taken += count;
        let acked = self
            .taken
            .checked_sub(1)
            .map_or(0, |last| self.events[last]);
        let generation = self.session.generation;
        self.session
            .taken(u32::try_from(count).unwrap(), acked, generation);
    }

    fn transmit(&mut self) -> bool {
        let to_server = &mut self.to_server;
        self.session
            .transmit(self.now_ms, &mut |frame| to_server.push_back(frame.clone()))
    }

    fn serve(&mut self, fail: bool) -> bool {
        let Some(frame) = self.to_server.pop_front() else {
            return false;
        };
        self.server.receive_frame(&frame, fail);
        true
    }

    fn receive(&mut self) -> bool {
        let Some(frame) = self.server.to_client.pop_front() else {
            return false;
        };
        let mut out = Vec::new();
        self.session.receive(self.now_ms, frame, &mut out);
        self.apply(out);
        true
    }

    fn pass_time(&mut self, ms: u64) {
        self.now_ms += ms;
        let mut out = Vec::new();
        self.session.tick(self.now_ms, &mut out);
        self.apply(out);
    }

    fn apply(&mut self, out: Vec<Output>) {
        for output in out {
            match output {
                Output::Events(events) => self
                    .events
                    .extend(events.iter().map(|it| it.event.inbox_seq)),
                Output::Sent { id, sent, .. } => {
                    assert_eq!(
                        self.answered.insert(id, sent.msg_id),
                        None,
                        "answered twice"
                    );
                }
                Output::Gap(oldest, head) => self.gaps.push((oldest, head)),
                Output::MarkConfirmed {
                    conversation,
                    seen_up_to,
                } => {
                    let confirmed = self.confirmed.entry(conversation).or_default();
                    *confirmed = (*confirmed).max(seen_up_to);
                }
                Output::Lost { reason, .. } => {
                    assert!(!reason.contains("came after"), "{reason}");
                    self.disconnect();
                }
                Output::Attached(_) | Output::Receipt { .. } => {}
                other => panic!("not expected here: {other:?}"),
            }
        }
    }

    /// No more faults: everything that can be done is done.
    fn settle(&mut self) {
        for _ in 0..2_000 {
            self.connect();
            let mut progress = self.transmit();
            progress |= self.serve(false);
            progress |= self.receive();
            if self.taken < self.events.len() {
                self.take(1);
                progress = true;
            }
            if !progress {
                if self.answered.len() == self.sent.len() {
                    return;
                }
                self.pass_time(20);
            }
        }
        panic!("the session does not come to rest");
    }

    fn committed(&self, conversation: u64) -> Vec<ClientId> {
        self.server
            .committed
            .iter()
            .filter(|(other, _)| *other == conversation)
            .map(|(_, id)| *id)
            .collect()
    }

    fn check(&self) {
        for conversation in 0..4 {
            let sent: Vec<_> = self
                .sent
                .iter()
                .filter(|(other, _)| *other == conversation)
                .map(|(_, id)| *id)
                .collect();
            assert_eq!(
                self.committed(conversation),
                sent,
                "conversation {conversation}"
            );
        }
        let unique: HashSet<_> = self.server.committed.iter().collect();
        assert_eq!(unique.len(), self.server.committed.len());
        let all: Vec<u64> = (1..=self.server.inbox.len() as u64).collect();
        assert_eq!(self.events, all);
        assert_eq!(self.server.acked, all.len() as u64);
        assert_eq!(self.server.seen, self.marks);
        assert_eq!(self.confirmed, self.marks);
    }
}

#[derive(Clone, Copy, Debug)]
enum Op {
    Send(u64),
    Transmit,
    Serve,
    Fail,
    Receive,
    Disconnect,
    Connect,
    Event,
    Take(usize),
    Mark(u64),
    Time(u64),
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        4 => (1..4_u64).prop_map(Op::Send),
        6 => Just(Op::Transmit),
        6 => Just(Op::Serve),
        2 => Just(Op::Fail),
        6 => Just(Op::Receive),
        1 => Just(Op::Disconnect),
        2 => Just(Op::Connect),
        3 => Just(Op::Event),
        2 => (1..5_usize).prop_map(Op::Take),
        1 => (1..3_u64).prop_map(Op::Mark),
        2 => (1..60_u64).prop_map(Op::Time),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn whatever_fails_in_between_every_message_is_committed_once_and_in_order(
        ops in prop::collection::vec(op(), 0..200)
    ) {
        let mut world = World::new(Some(State::default()));
        for op in ops {
            match op {
                Op::Send(conversation) => world.send(conversation),
                Op::Transmit => drop(world.transmit()),
                Op::Serve => drop(world.serve(false)),
                Op::Fail => drop(world.serve(true)),
                Op::Receive => drop(world.receive()),
                Op::Disconnect => world.disconnect(),
                Op::Connect => world.connect(),
                Op::Event => world.server.event(),
                Op::Take(count) => world.take(count),
                Op::Mark(conversation) => world.mark(conversation),
                Op::Time(ms) => world.pass_time(ms),
            }
        }
        world.settle();
        world.check();
    }
}

#[test]
fn a_fresh_device_gets_only_what_comes_after_it_attached() {
    let mut world = World::new(None);
    world.server.event();
    world.settle();
    assert!(world.events.is_empty());
    world.server.event();
    world.settle();
    assert_eq!(world.events, [2]);
    world.disconnect();
    world.server.event();
    world.settle();
    assert_eq!(world.events, [2, 3], "the second connection resumes");
}

#[test]
fn a_message_that_failed_goes_again_before_those_behind_it() {
    let mut world = World::new(None);
    world.settle();
    for _ in 0..3 {
        world.send(2);
    }
    while world.transmit() {}
    world.serve(true);
    while world.serve(false) {}
    assert!(
        world.server.committed.is_empty(),
        "the others are OUT_OF_ORDER"
    );
    while world.receive() {}
    assert!(!world.transmit(), "nothing goes before the pause is over");
    world.settle();
    assert_eq!(world.committed(2), [id(1), id(2), id(3)]);
}

#[test]
fn a_message_given_up_does_not_hold_the_later_ones_back() {
    let mut world = World::new(None);
    world.settle();
    world.send(2);
    world.send(2);
    while world.transmit() {}
    world.serve(true);
    while world.serve(false) {}
    while world.receive() {}
    let mut out = Vec::new();
    world.session.abandon(id(1), &mut out);
    assert!(matches!(out[..], [Output::Abandoned { .. }]));
    world.sent.remove(0);
    world.settle();
    assert_eq!(world.committed(2), [id(2)]);
}

#[test]
fn a_final_refusal_ends_one_message_and_the_later_ones_go_on() {
    let mut world = World::new(None);
    world.settle();
    world.send(2);
    world.send(2);
    while world.transmit() {}
    let frame = world.to_server.pop_front().unwrap();
    world.server.refuse(frame.req, Code::Conflict);
    let refusal = world.server.to_client.pop_front().unwrap();
    let mut out = Vec::new();
    world.session.receive(0, refusal, &mut out);
    let [Output::SendRefused { id: refused, .. }] = &out[..] else {
        panic!("{out:?}");
    };
    assert_eq!(*refused, id(1));
    world.sent.remove(0);
    world.settle();
    assert_eq!(world.committed(2), [id(2)]);
}

#[test]
fn after_is_the_highest_message_seen_in_the_conversation() {
    let mut world = World::new(Some(State::default()));
    world.settle();
    world.server.event();
    world.server.event();
    world.settle();
    world.send(3);
    world.send(2);
    while world.transmit() {}
    let after: Vec<i64> = world
        .to_server
        .iter()
        .filter_map(|frame| match &frame.body {
            Some(Body::Send(send)) => Some(send.after),
            _ => None,
        })
        .collect();
    assert_eq!(after, [2_000, 0]);
}

#[test]
fn another_generation_is_a_gap_and_gets_what_was_acknowledged_again_first() {
    let mut world = World::new(Some(State::default()));
    world.server.event();
    world.send(2);
    world.settle();
    assert_eq!(world.server.acked, 1);
    world.disconnect();
    world.send(2);
    // Restored from a backup of before all this.
    world.server = Server {
        generation: 2,
        ..Server::new()
    };
    world.server.event();
    world.events.clear();
    world.taken = 0;
    world.settle();
    assert_eq!(world.gaps, [(1, 1)]);
    assert_eq!(world.committed(2), [id(1), id(2)]);
    assert_eq!(world.session.tally().resubmitted, 1);
    world.server.event();
    world.settle();
    assert_eq!(world.events, [2], "numbers of the new generation count");
}

#[test]
fn events_that_come_twice_are_dropped_and_a_hole_ends_the_connection() {
    let mut world = World::new(Some(State::default()));
    world.server.event();
    world.settle();
    let event = |inbox_seq| frame::Event {
        inbox_seq,
        ..frame::Event::default()
    };
    let mut out = Vec::new();
    let batch = frame::EventBatch {
        events: vec![event(1), event(2), event(4)],
    };
    world
        .session
        .receive(0, Body::Event(batch).into(), &mut out);
    let [Output::Events(events), Output::Lost { .. }] = &out[..] else {
        panic!("{out:?}");
    };
    assert_eq!(events.len(), 1);
    assert_eq!(events[0].event.inbox_seq, 2);
    world.session.disconnected();
    world.session.hello(0, String::new(), 0);
    let mut resume = None;
    world.session.transmit(0, &mut |frame| {
        if let Some(Body::Hello(hello)) = &frame.body {
            resume = hello.resume.clone();
        }
    });
    assert_eq!(resume.unwrap().inbox_seq, 2);
}

/// Events that had come before used up credits that nobody gave back: with each of them the server
/// could send one less, until it could send none.
#[test]
fn events_that_come_twice_give_back_their_credits() {
    let mut world = World::new(Some(State::default()));
    world.server.event();
    world.settle();
    let before = world.session.credits.free;
    let again = frame::Event {
        inbox_seq: 1,
        ..frame::Event::default()
    };
    let events = vec![again];
    let mut out = Vec::new();
    let batch = Body::Event(frame::EventBatch { events });
    world.session.receive(0, batch.into(), &mut out);
    assert!(out.is_empty(), "{out:?}");
    assert_eq!(world.session.credits.free, before + 1);
}

#[test]
fn the_version_of_marks_does_not_move_over_a_hole() {
    let mut world = World::new(None);
    world.settle();
    let mut versions = Vec::new();
    for (from, to) in [(0, 1), (1, 3), (4, 5), (5, 6), (2, 4), (1, 2)] {
        let mut out = Vec::new();
        world
            .session
            .receive(0, receipt(from, to, 3, 9, 1).into(), &mut out);
        versions.push((out.len(), world.session.marks.version()));
    }
    assert_eq!(
        versions,
        [(1, 1), (1, 3), (1, 3), (1, 3), (1, 4), (0, 4)],
        "a receipt behind a hole is told, but not counted"
    );
}

/// A server that has too much to do says when to ask again, and was asked at once.
#[test]
fn a_request_is_not_repeated_before_the_server_wants_it() {
    let mut world = World::new(None);
    world.settle();
    world
        .session
        .request(Body::Marks(frame::MarksGet::default()));
    let mut req = 0;
    let now_ms = world.now_ms;
    world.session.transmit(now_ms, &mut |frame| req = frame.req);
    let error = frame::Error {
        code: u32::from(Code::Overloaded.number()),
        retryable: true,
        retry_after_ms: 5_000,
        ..frame::Error::default()
    };
    let refused = Frame::new(req, Body::Error(error));
    world.session.receive(now_ms, refused, &mut Vec::new());
    let mut repeats = |after_ms: u64| {
        world.session.tick(now_ms + after_ms, &mut Vec::new());
        let mut is_marks = false;
        let mut write = |frame: &Frame| is_marks |= matches!(frame.body, Some(Body::Marks(_)));
        while world.session.transmit(now_ms + after_ms, &mut write) {}
        is_marks
    };
    assert!(!repeats(4_999));
    // The pause of the client comes on top.
    assert!(repeats(5_080));
}

/// Otherwise each conversation would collect a refusal of its own.
#[test]
fn a_rate_limit_slows_all_conversations() {
    let mut session = Session::new(settings(), None, 5);
    session.hello(0, "t".into(), 0);
    let welcome = frame::Welcome {
        limits: Some(frame::Limits {
            in_flight: 10,
            sends_per_second: 10,
            sends_burst: 100,
            ..frame::Limits::default()
        }),
        ..frame::Welcome::default()
    };
    session.receive(0, Body::Welcome(welcome).into(), &mut Vec::new());
    let mut req = 0;
    while session.transmit(0, &mut |frame| req = frame.req) {}
    for conversation in 1..=2 {
        let (id, send) = text(conversation, conversation);
        session.send(id, send);
    }
    assert!(session.transmit(0, &mut |frame| req = frame.req));
    let error = frame::Error {
        code: u32::from(Code::RateLimited.number()),
        retryable: true,
        ..frame::Error::default()
    };
    session.receive(0, Frame::new(req, Body::Error(error)), &mut Vec::new());
    assert!(!session.transmit(0, &mut |_| {}));
    session.tick(100, &mut Vec::new());
    assert!(session.transmit(100, &mut |_| {}));
}

/// The server knows more of the device than the device itself: what lies between was skipped.
#[test]
fn events_that_only_the_server_says_one_had_are_a_gap() {
    let state = State {
        inbox_seq: 3,
        ..State::default()
    };
    let mut session = Session::new(settings(), Some(state), 5);
    session.hello(0, "t".into(), 0);
    let welcome = Body::Welcome(frame::Welcome::default());
    session.receive(0, welcome.into(), &mut Vec::new());
    let mut out = Vec::new();
    let resumed = Body::Resumed(frame::Resumed { from: 9 });
    session.receive(0, resumed.into(), &mut out);
    assert!(
        matches!(out[..], [Output::Attached(_), Output::Gap(10, 9)]),
        "{out:?}"
    );
}

#[test]
fn a_gap_below_the_cursor_drops_the_last_acknowledgement() {
    let state = State {
        inbox_seq: 9,
        acked: 9,
        ..State::default()
    };
    let mut session = Session::new(settings(), Some(state), 5);
    session.hello(0, "t".into(), 0);
    let gap = Body::Gap(frame::Gap { oldest: 1, head: 3 });
    for body in [Body::Welcome(frame::Welcome::default()), gap] {
        session.receive(0, body.into(), &mut Vec::new());
    }
    assert_eq!((session.cursor, session.acked), (Some(3), 0));
}

/// One's own receipt moved the version over those of others that had not come: they never came.
#[test]
fn a_receipt_for_oneself_does_not_close_a_hole_either() {
    let mut world = World::new(None);
    world.settle();
    let own = receipt(4, 5, 3, ME, 1);
    world.session.receive(0, own.into(), &mut Vec::new());
    assert_eq!(world.session.marks.version(), 0);
}

#[test]
fn requests_that_a_lost_connection_left_go_again_in_their_order() {
    let mut world = World::new(None);
    world.settle();
    let subscribe = |user| Body::PresenceSubscribe(frame::PresenceSubscribe { users: vec![user] });
    for user in 1..=3 {
        world.session.request(subscribe(user));
        assert!(world.transmit());
    }
    world.disconnect();
    world.connect();
    while world.transmit() {}
    world.serve(false);
    while world.receive() {}
    while world.transmit() {}
    let outgoing = world
        .to_server
        .iter()
        .filter_map(|frame| frame.body.clone());
    let outgoing = outgoing.filter(|body| matches!(body, Body::PresenceSubscribe(_)));
    assert_eq!(outgoing.collect::<Vec<_>>(), [1, 2, 3].map(subscribe));
}

/// The application had said that it looks at the group no longer, and its marks came all the same.
#[test]
fn a_group_that_is_not_followed_any_more_is_not_followed_after_a_reconnect() {
    let mut world = World::new(None);
    world.settle();
    for follow in [true, false] {
        world.session.request(Body::Marks(frame::MarksGet {
            group: 9,
            follow,
            ..frame::MarksGet::default()
        }));
        let mut req = 0;
        // A CREDIT may go first.
        while world
            .session
            .transmit(0, &mut |frame| req = req.max(frame.req))
        {}
        let page = Frame::new(req, Body::MarksPage(frame::MarksPage::default()));
        world.session.receive(0, page, &mut Vec::new());
    }
    world.disconnect();
    world.connect();
    while world.transmit() {}
    world.serve(false);
    while world.receive() {}
    while world.transmit() {}
    let mut printed = world.to_server.iter();
    assert!(!printed.any(|frame| matches!(frame.body, Some(Body::Marks(_)))));
}

#[test]
fn a_reply_in_a_thread_never_reaches_a_server_without_threads() {
    let mut session = Session::new(settings(), None, 1);
    let in_thread = |number| frame::Send {
        thread: 9,
        ..text(3, number).1
    };
    session.send(id(1), in_thread(1));
    session.send(id(2), text(3, 2).1);
    session.hello(0, String::new(), 0);
    let (mut out, welcome) = (Vec::new(), Body::Welcome(frame::Welcome::default()));
    session.receive(0, welcome.into(), &mut out);
    session.send(id(3), in_thread(3));
    session.refuse_unsupported(&mut out);
    let refused = out.iter().filter_map(|it| match it {
        Output::SendRefused { id, refused, .. } => Some((*id, refused.code?)),
        _ => None,
    });
    assert!(
        refused.eq([1, 3].map(|it| (id(it), Code::Unsupported))),
        "{out:?}"
    );
    let mut sent = Vec::new();
    while session.transmit(0, &mut |frame| {
        if let Some(Body::Send(send)) = &frame.body {
            sent.push(send.clone());
        }
    }) {}
    assert_eq!(sent, [text(3, 2).1]);
}
