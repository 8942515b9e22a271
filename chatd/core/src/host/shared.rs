//! What the shards of a host have together: settings, the time, room in the log, and where
//! their effects go.

use chat_wire::{
    error::Refusal,
    event::Event,
    ids::{NodeId, SessionId, ShardId},
};
use std::{collections::BTreeMap, sync::Arc};

use super::{
    cold_reads::{ColdReads, Purpose},
    interface::{Counters, Effect, HostSettings},
    queue::Waiter,
    refusals::refused,
    room::{ENTRY_COST, Room},
    trail::Trail,
    turns::Turns,
};
use crate::{
    message::{Now, Origin, Request, Says, ShardMessage, ToSession},
    pace::Pace,
};

/// To those who follow the marks of groups.
const RECEIPTS_A_SECOND: u64 = 50_000;
/// To those who watch people.
const PRESENCE_A_SECOND: u64 = 20_000;
/// TYPING for sessions, and members who are looked at for it.
const TYPING_A_SECOND: u64 = 20_000;
/// Events for another node that jam it before its link has seen any of them.
const BUSY_BYTES: usize = 4 * 1024 * 1024;

/// An event of so many bytes at most goes to a busy node all the same.
const SHORT_BYTES: usize = 2 * 1024;

/// How much waits for another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backlog {
    /// Its sessions get short events as they come, and nothing else: whoever reads much must not stop those who chat.
    Busy,
    /// They get none.
    Jammed,
}

/// See the module.
pub(super) struct Shared {
    /// Nodes for which much is waiting: sessions there get no pages for now.
    pub(super) busy: Vec<NodeId>,
    /// Those of them whose sessions get no events at all.
    jammed: Vec<NodeId>,
    /// Bytes of events for each other node since the links said who is busy. `None` while they never have.
    event_bytes: Option<BTreeMap<NodeId, usize>>,
    pub(super) settings: HostSettings,
    pub(super) now: Now,
    pub(super) disk_full: bool,
    pub(super) better_not_lead: bool,
    /// No new work is begun: the node ends.
    pub(super) finishing: bool,
    pub(super) room: Room,
    /// What may still be applied in this poll.
    pub(super) apply_bytes: usize,
    /// Sessions that were given a group's message in this poll.
    pub(super) fanned_out: usize,
    pub(super) trail: Arc<Trail>,
    pub(super) cold_reads: ColdReads,
    /// Reads that a majority has confirmed. Their first turn only put them into a round: they take another to be done.
    pub(super) confirmed: Turns,
    /// RECEIPTs to those who follow groups.
    pub(super) receipts: Pace,
    /// PRESENCE of those who come and go.
    pub(super) presence: Pace,
    /// TYPING: beyond it that is dropped.
    pub(super) typing: Pace,
    pub(super) counters: Counters,
    pub(super) effects: Vec<Effect>,
}

impl Shared {
    pub(super) fn new(settings: HostSettings) -> Self {
        Self {
            busy: Vec::new(),
            jammed: Vec::new(),
            event_bytes: None,
            room: Room::new(ENTRY_COST),
            confirmed: Turns::new(settings.turn_units, settings.pass_units),
            settings,
            now: Now::default(),
            disk_full: false,
            better_not_lead: false,
            finishing: false,
            fanned_out: 0,
            apply_bytes: 0,
            trail: Arc::default(),
            cold_reads: ColdReads::default(),
            receipts: Pace::a_second(RECEIPTS_A_SECOND),
            presence: Pace::a_second(PRESENCE_A_SECOND),
            typing: Pace::a_second(TYPING_A_SECOND),
            counters: Counters::default(),
            effects: Vec::new(),
        }
    }

    /// What the links say.
    pub(super) fn set_busy(&mut self, nodes: impl Iterator<Item = (NodeId, Backlog)>) {
        self.busy.clear();
        self.jammed.clear();
        for (node, backlog) in nodes {
            self.busy.push(node);
            self.jammed
                .extend((backlog == Backlog::Jammed).then_some(node));
        }
        for bytes in self.event_bytes.get_or_insert_default().values_mut() {
            *bytes = 0;
        }
    }

    /// Nodes whose sessions are not given an event of so many bytes now.
    pub(super) fn too_busy_for(&self, bytes: usize) -> &[NodeId] {
        if bytes <= SHORT_BYTES {
            &self.jammed
        } else {
            &self.busy
        }
    }

    /// A body that is shared here goes over a link once for each session.
    fn count_for_link(&mut self, node: NodeId, events: &[Event]) {
        if node != self.settings.node
            && let Some(event_bytes) = &mut self.event_bytes
        {
            let bytes = event_bytes.entry(node).or_default();
            *bytes += events.iter().map(Event::proto_len).sum::<usize>();
            if *bytes > BUSY_BYTES && !self.jammed.contains(&node) {
                self.busy.push(node);
                self.jammed.push(node);
            }
        }
    }

    pub(super) fn tell(&mut self, session: SessionId, message: ToSession) {
        if let ToSession::Events(events) = &message {
            self.counters.delivered += events.len() as u64;
            self.fanned_out +=
                usize::from(events.first().is_some_and(|it| it.header.group_seq > 0));
            self.count_for_link(session.node, events);
        }
        self.effects.push(Effect::ToSession { session, message });
    }

    /// Tells a session that its request comes to nothing.
    pub(super) fn refuse(&mut self, origin: Origin, refusal: Refusal) {
        let req = origin.req;
        self.tell(origin.session, ToSession::Refused { req, refusal });
    }

    /// Tells whoever waits for a command that it came to nothing.
    pub(super) fn refuse_waiter(&mut self, waiter: Waiter, refusal: Refusal) {
        match waiter {
            Waiter::Attach(waiting) => {
                self.tell(waiting.attach.session, ToSession::Close(refusal));
            }
            Waiter::Request(origin) => self.refuse(origin, refusal),
            Waiter::Nobody => {}
        }
    }

    /// Tells whoever waits for a request that it comes to nothing.
    pub(super) fn refuse_request(&mut self, request: &Request, refusal: Refusal) {
        if let Some((session, message)) = refused(request, refusal) {
            self.tell(session, message);
        }
    }

    /// Tells whoever waits for a request to ask the leader of the shard.
    pub(super) fn not_led(&mut self, shard: ShardId, request: &Request) {
        if request.is_answered() {
            self.tell(request.session(), ToSession::NotLed(shard));
        }
    }

    /// Tells whoever waits for a read that it comes to nothing.
    pub(super) fn refuse_reads(&mut self, reads: Vec<Purpose>, refusal: &Refusal) {
        for purpose in reads {
            match purpose {
                Purpose::Answer(origin)
                | Purpose::Subscribe(origin)
                | Purpose::Marks { origin, .. } => self.refuse(origin, refusal.clone()),
                Purpose::Attach(attach) => {
                    self.tell(attach.session, ToSession::Close(refusal.clone()));
                }
                // It is attached, and told so.
                Purpose::Page(_) => {}
            }
        }
    }

    pub(super) fn say_all(&mut self, from: ShardId, said: Vec<(ShardId, Says)>) {
        for (to, says) in said {
            self.say(from, to, says);
        }
    }

    pub(super) fn say(&mut self, from: ShardId, to: ShardId, says: Says) {
        let message = Box::new(ShardMessage { from, to, says });
        self.effects.push(Effect::ToShard(message));
    }
}
