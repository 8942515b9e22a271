//! The state that all shards of a host share.

use std::{collections::BTreeMap, sync::Arc};

use chat_proto::{
    error::Refusal,
    event::Event,
    frame::{Body, Done},
    ids::{NodeId, SessionId, ShardId},
};

use super::{
    interface::{Counters, Effect, HostSettings},
    panic_context::PanicContext,
    proposals::queue::Waiter,
    rate_limit::fair_queue::FairQueue,
    reads::cold_reads::{ColdReads, Purpose},
    refusals::refused,
    storage::wal_space::{ENTRY_COST, WalSpace},
    work::ROW_BYTES,
};
use crate::{
    features::caches::Caches,
    message::{Now, Origin, ShardMessage, ShardPayload, ToSession},
    pace::Pace,
    request::{Description, Request},
    service::Reply,
    topology::{Topology, split::Stage},
};

/// The most RECEIPTs per second for the subscribers of groups.
const RECEIPTS_PER_SECOND: u64 = 50_000;
/// The most presence updates per second.
const PRESENCE_PER_SECOND: u64 = 20_000;
/// The most TYPING signals per second. A member without a session counts as one.
const TYPING_PER_SECOND: u64 = 20_000;
/// The most further events per second that signals of channels carry after their first one, counted for each session.
const CHANNEL_EVENTS_PER_SECOND: u64 = 20_000;
/// The most packets of audio per second, counted for each listener.
const AUDIO_PER_SECOND: u64 = 250_000;
/// The bytes of new events after which a node counts as jammed, before its link has reported a backlog.
const BUSY_BYTES: usize = 4 * 1024 * 1024;

/// The largest event that is still sent to a busy node.
const SHORT_BYTES: usize = 2 * 1024;

/// The size of the backlog on the link to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backlog {
    /// The node's sessions get only short live events, so that bulk readers do not block live chat.
    Busy,
    /// The node's sessions get no events.
    Jammed,
}

/// The settings, time, budgets and effect queue that a host passes to each of its shards.
pub(crate) struct Shared {
    /// The nodes whose links have a backlog. Their sessions get no pages for now.
    pub(super) busy: Vec<NodeId>,
    /// The busy nodes whose sessions get no events at all.
    jammed: Vec<NodeId>,
    /// The bytes of events for each other node since the last backlog report, or `None` if there never
    /// was one.
    event_bytes: Option<BTreeMap<NodeId, usize>>,
    pub(crate) settings: HostSettings,
    /// The node's cached topology, which is durable here.
    pub(super) topology: Option<Arc<Topology>>,
    pub(crate) now: Now,
    pub(super) disk_full: bool,
    /// Writes are refused until flushes have freed memory.
    pub(super) is_memory_full: bool,
    pub(super) better_not_lead: bool,
    /// The node is shutting down, so no new work starts.
    pub(super) finishing: bool,
    pub(super) wal_space: WalSpace,
    /// The remaining apply budget of this poll.
    pub(super) apply_bytes: usize,
    /// The leaders that have read their shard's layout in this poll.
    pub(super) layouts_read: usize,
    /// Sessions that were given a group's message in this poll.
    pub(crate) fanned_out: usize,
    pub(super) panic_context: Arc<PanicContext>,
    pub(super) cold_reads: ColdReads,
    pub(crate) caches: Caches,
    /// The fair queue for reads that ReadIndex has confirmed. Their pass through the host's queue only
    /// added them to a round, so they queue again for the read itself.
    pub(super) confirmed_reads: FairQueue,
    /// The pace of RECEIPTs to the subscribers of groups.
    pub(super) receipts: Pace,
    /// The pace of presence updates.
    pub(crate) presence: Pace,
    /// The pace at which presence watches are resent. It is separate, so updates cannot delay them until they expire.
    pub(crate) watches: Pace,
    /// The pace of TYPING. The excess is dropped.
    pub(crate) typing: Pace,
    /// The pace of the events in the signals of channels. Clients read the excess.
    pub(crate) channel_events: Pace,
    /// The pace of audio. The excess is dropped.
    pub(crate) audio: Pace,
    pub(crate) counters: Counters,
    pub(super) effects: Vec<Effect>,
}

impl Shared {
    pub(super) fn new(settings: HostSettings) -> Self {
        Self {
            busy: Vec::new(),
            jammed: Vec::new(),
            event_bytes: None,
            wal_space: WalSpace::new(ENTRY_COST),
            confirmed_reads: FairQueue::new(settings.turn_units, settings.pass_units),
            settings,
            topology: None,
            now: Now::default(),
            disk_full: false,
            is_memory_full: false,
            better_not_lead: false,
            finishing: false,
            layouts_read: 0,
            fanned_out: 0,
            apply_bytes: 0,
            panic_context: Arc::default(),
            cold_reads: ColdReads::default(),
            caches: Caches::default(),
            receipts: Pace::per_second(RECEIPTS_PER_SECOND),
            presence: Pace::per_second(PRESENCE_PER_SECOND),
            watches: Pace::per_second(PRESENCE_PER_SECOND),
            typing: Pace::per_second(TYPING_PER_SECOND),
            channel_events: Pace::per_second(CHANNEL_EVENTS_PER_SECOND),
            audio: Pace::per_second(AUDIO_PER_SECOND),
            counters: Counters::default(),
            effects: Vec::new(),
        }
    }

    /// The bytes of payloads and rows after which a follower adds no entry to a batch. Its rows are in memory twice.
    pub(super) const fn run_bytes(&self) -> usize {
        self.settings.step_rows * ROW_BYTES / 2
    }

    /// The stage of the split in the node's cached topology.
    pub(super) fn split_stage(&self) -> Stage {
        self.topology
            .as_ref()
            .map_or(Stage::Ended, |it| it.split_stage())
    }

    /// Takes the backlog report of the links.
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

    /// The nodes whose sessions cannot be given an event of this size now.
    pub(crate) fn too_busy_for(&self, bytes: usize) -> &[NodeId] {
        if bytes <= SHORT_BYTES {
            &self.jammed
        } else {
            &self.busy
        }
    }

    /// Counts events against a node's link, which carries a shared body once for each session.
    fn count_for_link(&mut self, node: NodeId, events: &[Event]) {
        if node != self.settings.node {
            self.count_bytes(node, events.iter().map(Event::proto_len).sum());
        }
    }

    /// Counts bytes for a node's sessions against its link.
    pub(crate) fn count_bytes(&mut self, node: NodeId, more: usize) {
        if node != self.settings.node
            && let Some(event_bytes) = &mut self.event_bytes
        {
            let bytes = event_bytes.entry(node).or_default();
            *bytes += more;
            if *bytes > BUSY_BYTES && !self.jammed.contains(&node) {
                self.busy.push(node);
                self.jammed.push(node);
            }
        }
    }

    pub(crate) fn tell(&mut self, session: SessionId, message: ToSession) {
        if let ToSession::Events(events) = &message {
            self.counters.delivered += events.len() as u64;
            self.fanned_out +=
                usize::from(events.first().is_some_and(|it| it.header.group_seq > 0));
            self.count_for_link(session.node, events);
        }
        self.effects.push(Effect::ToSession { session, message });
    }

    /// Refuses a request.
    pub(crate) fn refuse(&mut self, origin: Origin, refusal: Refusal) {
        let req = origin.req;
        self.tell(origin.session, ToSession::Refused { req, refusal });
    }

    /// Refuses the waiter of a command.
    pub(super) fn refuse_waiter(&mut self, waiter: Waiter, refusal: Refusal) {
        match waiter {
            Waiter::Attach(waiting) => {
                self.tell(waiting.attach.session, ToSession::Close(refusal));
            }
            Waiter::Request(origin) | Waiter::Charged(origin, _) => self.refuse(origin, refusal),
            Waiter::Nobody => {}
        }
    }

    /// Refuses a request, if it has an answer.
    pub(super) fn refuse_request(&mut self, request: &Request, refusal: Refusal) {
        if let Some((session, message)) = refused(request, refusal) {
            self.tell(session, message);
        }
    }

    /// Redirects a request to the shard's leader, if it has an answer.
    pub(super) fn not_led(&mut self, shard: ShardId, request: &Request) {
        let Description { session, req, .. } = request.describe();
        if req.is_some() || matches!(request, Request::Attach(_)) {
            self.tell(session, ToSession::NotLed(shard));
        }
    }

    /// Refuses pending cold reads.
    pub(super) fn refuse_reads(&mut self, reads: Vec<Purpose>, refusal: &Refusal) {
        for purpose in reads {
            match purpose {
                Purpose::Answer(origin)
                | Purpose::Subscribe(origin)
                | Purpose::Marks { origin, .. } => self.refuse(origin, refusal.clone()),
                Purpose::Attach(attach) => {
                    self.tell(attach.session, ToSession::Close(refusal.clone()));
                }
                // The session is attached, so it is closed with the other attached sessions.
                Purpose::Page(_) => {}
            }
        }
    }

    pub(crate) fn send_all_to_shards(&mut self, from: ShardId, sent: Vec<(ShardId, ShardPayload)>) {
        for (to, payload) in sent {
            self.send_to_shard(from, to, payload);
        }
    }

    pub(crate) fn send_to_shard(&mut self, from: ShardId, to: ShardId, payload: ShardPayload) {
        let epoch = self.settings.map.epoch;
        let message = Box::new(ShardMessage {
            from,
            to,
            epoch,
            payload,
        });
        self.effects.push(Effect::ToShard(message));
    }

    /// Answers a call. [`Reply::Done`] is the DONE of the client protocol, so a session can pass it on.
    pub(crate) fn reply(&mut self, Origin { session, req }: Origin, reply: Reply) {
        let body = Body::Done(Done {});
        let message = match reply {
            Reply::Done => ToSession::Answer { req, body },
            reply => ToSession::Service(Box::new(reply)),
        };
        self.tell(session, message);
    }
}
