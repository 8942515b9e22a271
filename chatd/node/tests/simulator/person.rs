//! A simulated user with one device. The user retries each message until it is acknowledged, and records
//! what arrives. Answers and events are checked at once. The `group` module compares what all users have
//! seen of their group.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    sync::LazyLock,
};

use chat_node::peers::InFlightRequests;
use chat_proto::{
    codec::{self, Encoding},
    error::Code,
    frame::{self, Body, Frame},
    ids::{NodeId, SessionId, UserId},
};
use chatd_core::base::time::Now;
use chatd_core::rpc::request::{Request, ToShard};
use chatd_core::rpc::session::Identity;
use chatd_core::runtime::step_session;
use chatd_core::session::{Input, Output, Session};

use crate::{
    chance::Chance,
    changes,
    group::{Change, Member, What},
    history::History,
    scenario::{Fault, Scenario},
    sending::{Asked, Message, Sending, uuid},
    sight::Sight,
    trace,
    world::index,
};

mod blocking;
mod hearing;
mod operating;

/// People who write to each other.
pub(crate) const PEOPLE: u64 = 5;
/// In place of a person: their group.
const GROUP: u64 = PEOPLE;

/// A client would have given up on a SENT that takes longer.
const TIMEOUT_MS: u64 = 5_000;

pub(crate) fn name(person: u64) -> String {
    format!("p{person}")
}

pub(crate) fn user(person: u64) -> UserId {
    static USERS: LazyLock<Vec<UserId>> = LazyLock::new(|| {
        (0..PEOPLE)
            .map(|it| UserId::of("default", &name(it)))
            .collect()
    });
    USERS[person as usize]
}

/// Of a message. Some are long: the log is small.
fn text_of(from: u64, to: u64, number: u64) -> String {
    let padding = if number.is_multiple_of(5) {
        number % 7 * 1_000
    } else {
        200
    };
    format!("{from} {to} {number} {}", "x".repeat(padding as usize))
}

/// What a session that is over says.
fn submitted(out: Vec<Output>) -> Vec<ToShard> {
    let to_shard = |output| match output {
        Output::Submit(to) => to,
        output => panic!("it is over, and says {output:?}"),
    };
    out.into_iter().map(to_shard).collect()
}

/// A session, and its node's state for it.
pub(crate) struct Connected {
    pub(crate) id: SessionId,
    session: Session,
    pub(crate) asked: InFlightRequests,
    /// What was written, and the person has not looked at.
    written: VecDeque<Frame>,
}

/// A simulated user, with its session and everything that it has sent and received.
#[derive(Default)]
pub(crate) struct Person {
    number: u64,
    device: u64,
    pub(crate) connected: Option<Connected>,
    /// Those that are over, and of whose end not every shard has heard.
    leaving: Vec<Connected>,
    attached: bool,
    /// It writes nothing but notes to itself, which need no shard but its own.
    pub(crate) keeps_to_itself: bool,
    /// Until then it looks away: what comes waits.
    back_ms: u64,
    generation: u32,
    req: u32,
    sending: Sending,
    /// Those that were acknowledged.
    pub(crate) acknowledged: u64,
    /// Of those: too late, and by the answer to a retry.
    pub(crate) late: u64,
    pub(crate) repeated: u64,
    /// The longest wait for a SENT.
    pub(crate) longest_wait_ms: u64,
    /// The most refusals before a message was acknowledged.
    pub(crate) most_refusals: u32,
    /// The reasons for which it was told to try again.
    pub(crate) retryable_errors: BTreeSet<String>,
    /// A leader may find that a block which it is to read is damaged.
    disks_rot: bool,
    /// How often it was told GAP.
    pub(crate) gaps: u64,
    /// msgIds by (from, to, number), as they were delivered.
    pub(crate) heard: BTreeMap<(u64, u64, u64), i64>,
    /// The last event that it keeps.
    pub(crate) inbox_seq: u64,
    /// What its next HELLO states, so that a wrong GAP fails rule 3.
    highest_id: i64,
    /// (from, to) → the number of the last message, in the order of the inbox.
    pub(crate) last: BTreeMap<(u64, u64), u64>,
    /// msgIds by (to, number), as they were acknowledged.
    pub(crate) sent: BTreeMap<(u64, u64), i64>,
    /// The last message seen in each conversation.
    seen: BTreeMap<u64, i64>,
    /// By peer: the last message from there that it has acknowledged.
    got: BTreeMap<u64, i64>,
    /// (conversation, user) → delivered and seen up to there.
    marks: BTreeMap<(u64, u64), (i64, i64)>,
    /// Peers whose marks have changed.
    marked: BTreeSet<u64>,
    pub(crate) history: History,
    pub(crate) sight: Sight,
    pub(crate) member: Member,
    pub(crate) operating: operating::Operating,
    blocking: blocking::Blocking,
}

impl Person {
    pub(crate) fn new(number: u64, scenario: &Scenario) -> Self {
        Self {
            number,
            device: 1,
            disks_rot: scenario.has(Fault::FlippedBit) || scenario.has(Fault::CorruptSegment),
            member: Member::new(number),
            operating: operating::Operating::new(scenario),
            blocking: blocking::Blocking::new(number, scenario),
            ..Self::default()
        }
    }

    /// The same person with a new device, which has nothing. What the first one has acknowledged still counts.
    pub(crate) fn with_another_device(&self, scenario: &Scenario) -> Self {
        Self {
            device: self.device + 1,
            got: self.got.clone(),
            ..Self::new(self.number, scenario)
        }
    }

    /// Retention is on, so old events may be gone.
    pub(crate) const fn expects_gaps(&mut self) {
        self.history.may_expire = true;
    }

    pub(crate) const fn is_attached(&self) -> bool {
        self.attached
    }

    pub(crate) const fn looks_away(&mut self, until_ms: u64) {
        self.back_ms = until_ms;
    }

    /// Where it is connected.
    pub(crate) fn node(&self) -> Option<usize> {
        self.connected.as_ref().map(|it| index(it.id.node))
    }

    /// Whether its session wants a tick.
    pub(crate) fn is_due(&self, now: Now) -> bool {
        let due_ms = self
            .connected
            .as_ref()
            .and_then(|it| it.session.deadline_ms());
        due_ms.is_some_and(|due_ms| due_ms <= now.mono_ms)
    }

    pub(crate) const fn is_away(&self, now: Now) -> bool {
        now.mono_ms < self.back_ms
    }

    /// Takes in what has come while it looked away.
    pub(crate) fn looks(&mut self, now: Now) -> Vec<ToShard> {
        let mut submitted = Vec::new();
        let next = |it: &mut Connected| it.written.pop_front();
        while let Some(frame) = self.connected.as_mut().and_then(next) {
            for answer in self.hears(now, frame) {
                submitted.extend(self.input(now, Input::Frame(answer)));
            }
        }
        submitted
    }

    /// Up to where this person has what somebody has written to it.
    pub(crate) fn has_of(&self, peer: u64) -> i64 {
        self.got.get(&peer).copied().unwrap_or(0)
    }

    /// Up to where a peer has what this person has written, as it was told.
    pub(crate) fn delivered_to(&self, peer: u64) -> i64 {
        self.marks.get(&(peer, peer)).map_or(0, |marks| marks.0)
    }

    /// Peers whose marks have changed since this was asked.
    pub(crate) fn take_marked(&mut self) -> BTreeSet<u64> {
        mem::take(&mut self.marked)
    }

    /// How many messages to somebody were acknowledged.
    pub(crate) fn sent_to(&self, to: u64) -> u64 {
        self.sending.ended(to)
    }

    /// The last message to somebody that was acknowledged.
    pub(crate) fn last_id_sent_to(&self, to: u64) -> Option<i64> {
        let mut sent = self.sent.range((to, 0)..=(to, u64::MAX));
        let delivered =
            sent.rfind(|((_, number), _)| !changes::may_drop((self.number, to, *number)));
        delivered.map(|(_, msg_id)| *msg_id)
    }

    pub(crate) fn is_quiet(&self) -> bool {
        self.operating.is_quiet()
            && self.blocking.is_quiet()
            && self.sending.is_quiet()
            && self.member.is_quiet()
    }

    /// Connects with what it has.
    pub(crate) fn hello(&mut self, id: SessionId, session: Session) -> Body {
        self.connected = Some(Connected {
            id,
            session,
            asked: InFlightRequests::default(),
            written: VecDeque::new(),
        });
        self.attached = false;
        let resume = frame::Resume {
            inbox_seq: self.inbox_seq,
            generation: self.generation,
            highest_id: self.highest_id,
            ..frame::Resume::default()
        };
        Body::Hello(frame::Hello {
            min_version: 1,
            max_version: 1,
            token: name(self.number),
            device: self.device,
            resume: Some(resume),
            capabilities: self
                .knows_operations()
                .then(|| "edits".to_owned())
                .into_iter()
                .collect(),
            ..frame::Hello::default()
        })
    }

    /// The connection is lost: what is under way is sent again by the next one.
    pub(crate) fn disconnected(&mut self) {
        self.leaving.extend(self.connected.take());
        self.attached = false;
        self.sending.disconnected();
        self.sight.disconnected();
        self.history.forget();
        self.member.disconnected();
        for asked in self
            .operating
            .asked()
            .into_iter()
            .chain(self.blocking.asked())
        {
            *asked = Asked::default();
        }
    }

    /// A node has ended, and with it its sessions.
    pub(crate) fn forgotten(&mut self, node: NodeId) {
        if self.is_at(node) {
            self.disconnected();
        }
        self.leaving.retain(|it| it.id.node != node);
    }

    /// Whether it is connected to a node.
    pub(crate) fn is_at(&self, node: NodeId) -> bool {
        let connected = self.connected.as_ref();
        connected.is_some_and(|it| it.id.node == node)
    }

    /// What the node of one of its sessions knows.
    pub(crate) fn asked(&self, session: SessionId) -> Option<&InFlightRequests> {
        let mut all = self.connected.iter().chain(&self.leaving);
        all.find(|it| it.id == session).map(|it| &it.asked)
    }

    /// Sessions that are over say so until all shards have heard it.
    pub(crate) fn leaves(&mut self, now: Now) -> Vec<ToShard> {
        // Of what was said last a full queue may have given something back.
        self.leaving.retain(|it| !it.session.is_over());
        let mut out = Vec::new();
        for Connected { session, .. } in &mut self.leaving {
            step_session(session, now, Input::Tick, &mut out);
        }
        submitted(out)
    }

    /// A queue was full.
    pub(crate) fn came_back(&mut self, now: Now, to: ToShard) -> Vec<ToShard> {
        let (Request::Detach { session: id, .. } | Request::Spent { session: id, .. }) = to.request
        else {
            return self.input(now, Input::Overloaded(to));
        };
        let Some(leaving) = self.leaving.iter_mut().find(|it| it.id == id) else {
            return self.input(now, Input::Overloaded(to));
        };
        let mut out = Vec::new();
        step_session(&mut leaving.session, now, Input::Overloaded(to), &mut out);
        submitted(out)
    }

    /// The next thing it says, if any. `begins`: it may begin a new message.
    pub(crate) fn produce(&mut self, now: Now, chance: &mut Chance, begins: bool) -> Option<Frame> {
        if !self.attached {
            return None;
        }
        if begins && chance.permille(50) {
            return self.sees(chance);
        }
        if begins && chance.permille(20) {
            return self.reads(chance);
        }
        if let Some(frame) = self.member.changes(now, chance, begins, &mut self.req) {
            return Some(frame);
        }
        if let Some(frame) = self.sight.asks(&mut self.req) {
            return Some(frame);
        }
        if self.operating.is_offered {
            let begins = begins && !self.keeps_to_itself;
            let frame = self.operates(now, chance, begins);
            if let Some(frame) = frame.or_else(|| self.blocks(now, chance, begins)) {
                return Some(frame);
            }
        }
        if begins && self.sending.has_room() {
            // To the group from when it is known.
            let to = chance.below(PEOPLE + u64::from(self.member.group.is_some()));
            let to = if self.keeps_to_itself {
                self.number
            } else {
                to
            };
            let conversation = self.conversation(to);
            let after = self.seen.get(&conversation).copied().unwrap_or(0);
            self.sending.begin(now, to, uuid(now, chance), after);
        }
        let sending = self.sending.next(now)?;
        self.req += 1;
        sending.asked.ask(self.req);
        sending.tries += 1;
        let text = text_of(self.number, sending.to, sending.number);
        let message = (self.number, sending.to, sending.number);
        changes::with(|record| record.sends(&sending.id, message, &text));
        let send = frame::Send {
            client_msg_id: sending.id.clone(),
            to: Some(frame::Target {
                to: Some(match self.member.group.filter(|_| sending.to == GROUP) {
                    Some(group) => frame::target::To::Group(group),
                    None => frame::target::To::Name(name(sending.to)),
                }),
            }),
            after: sending.after,
            content: Some(frame::content::Kind::Text(text).into()),
            ..frame::Send::default()
        };
        Some(Frame::new(self.req, Body::Send(send)))
    }

    /// Reads a conversation, if it can.
    pub(crate) fn reads(&mut self, chance: &mut Chance) -> Option<Frame> {
        let history = self.attached.then_some(&mut self.history)?;
        history.asks(chance, &mut self.req)
    }

    /// The conversation as it sees it.
    fn conversation(&self, with: u64) -> u64 {
        let group = self.member.group.filter(|_| with == GROUP);
        group.unwrap_or_else(|| user(with).0)
    }

    /// Says that it has seen a conversation.
    fn sees(&self, chance: &mut Chance) -> Option<Frame> {
        let (conversation, last) = self.seen.iter().nth(chance.index(self.seen.len()))?;
        // Not up to a message of its own: the peer's shard has numbered that, maybe above some that are yet to come.
        let is_group = self.member.group == Some(*conversation);
        let seen_up_to = if is_group {
            last
        } else {
            self.got.get(conversation)?
        };
        let mark = frame::Mark {
            conversation: *conversation,
            seen_up_to: *seen_up_to,
        };
        Some(Body::Mark(mark).into())
    }

    /// Gives its session something, and hears what that says. Returns what goes to shards.
    pub(crate) fn input(&mut self, now: Now, input: Input) -> Vec<ToShard> {
        let mut inputs = vec![input];
        let mut submitted = Vec::new();
        while let Some(input) = inputs.pop() {
            let mut out = Vec::new();
            let Some(Connected { session, id, .. }) = &mut self.connected else {
                return submitted;
            };
            let (node, number) = (index(id.node), self.number);
            if let Input::Frame(frame) = &input {
                trace::bytes(number, &codec::encode(Encoding::Proto, frame));
                trace::note(node, || format!("p{number} says {}", trace::frame(frame)));
            }
            step_session(session, now, input, &mut out);
            for output in out {
                match output {
                    Output::Write { bytes, .. } => {
                        let frame = codec::decode(Encoding::Proto, &bytes, usize::MAX).unwrap();
                        trace::bytes(number, &bytes);
                        trace::note(node, || format!("p{number} hears {}", trace::frame(&frame)));
                        let is_away = now.mono_ms < self.back_ms;
                        if let Some(Connected { written, .. }) = &mut self.connected
                            && (is_away || !written.is_empty())
                        {
                            written.push_back(frame);
                            continue;
                        }
                        let answers = self.hears(now, frame);
                        inputs.extend(answers.into_iter().rev().map(Input::Frame));
                    }
                    Output::Voice(_) => {}
                    Output::Authenticate(token) => {
                        inputs.push(Input::Authenticated(Ok(Identity::of("default", &token))));
                    }
                    Output::Media { .. } | Output::Hook(_) => {
                        unreachable!("the capability is not offered")
                    }
                    Output::Submit(to) => submitted.push(to),
                    // It stays as long as it may, and is served elsewhere then.
                    Output::Unserved => inputs.push(Input::Drain {
                        reconnect_within_ms: 0,
                        endpoint: String::new(),
                    }),
                    Output::Close(_) => {
                        self.disconnected();
                        return submitted;
                    }
                }
            }
        }
        submitted
    }
}
