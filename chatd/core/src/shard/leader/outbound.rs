//! Queues the messages that a thread's leaders send, and paces those that can wait.

use std::collections::BTreeMap;

use chat_proto::{
    error::Refusal,
    event::Event,
    frame::{Body, Done},
    ids::{NodeId, SessionId, ShardId},
};

use crate::base::pace::Pace;
use crate::rpc::between_shards::{ShardMessage, ShardPayload};
use crate::rpc::service::Reply;
use crate::rpc::session::{Origin, ToSession};

/// The most presence updates per second.
const PRESENCE_PER_SECOND: u64 = 20_000;

/// The most TYPING signals per second. A member without a session counts as one.
const TYPING_PER_SECOND: u64 = 20_000;

/// The most signals of backends per second, counted for each session and each 512 bytes.
const SIGNALS_PER_SECOND: u64 = 40_000;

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

/// A message that waits to become an effect of the host.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most messages are for sessions")]
pub(crate) enum Queued {
    ToSession(SessionId, ToSession),
    ToShard(Box<ShardMessage>),
}

/// The sending side of one thread.
#[derive(Debug)]
pub(crate) struct Outbound {
    node: NodeId,
    pub(crate) queue: Vec<Queued>,
    /// The events in the queue.
    pub(crate) delivered: u64,
    /// The nodes whose links have a backlog. Their sessions get no pages for now.
    pub(crate) busy: Vec<NodeId>,
    /// The busy nodes whose sessions get no events at all.
    jammed: Vec<NodeId>,
    /// The bytes of events for each other node since the last backlog report, or `None` if there never
    /// was one.
    event_bytes: Option<BTreeMap<NodeId, usize>>,
    /// Sessions that were given a group's message in this poll.
    pub(crate) fanned_out: usize,
    /// The pace of presence updates.
    pub(crate) presence: Pace,
    /// The pace at which presence watches are resent. It is separate, so updates cannot delay them until they expire.
    pub(crate) watches: Pace,
    /// The pace of TYPING. The excess is dropped.
    pub(crate) typing: Pace,
    /// The pace of the signals of backends. The excess is dropped.
    pub(crate) signals: Pace,
    /// The pace of the events in the signals of channels. Clients read the excess.
    pub(crate) channel_events: Pace,
    /// The pace of audio. The excess is dropped.
    pub(crate) audio: Pace,
}

impl Outbound {
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            node,
            queue: Vec::new(),
            delivered: 0,
            busy: Vec::new(),
            jammed: Vec::new(),
            event_bytes: None,
            fanned_out: 0,
            presence: Pace::per_second(PRESENCE_PER_SECOND),
            watches: Pace::per_second(PRESENCE_PER_SECOND),
            typing: Pace::per_second(TYPING_PER_SECOND),
            signals: Pace::per_second(SIGNALS_PER_SECOND),
            channel_events: Pace::per_second(CHANNEL_EVENTS_PER_SECOND),
            audio: Pace::per_second(AUDIO_PER_SECOND),
        }
    }

    /// Takes the backlog report of the links.
    pub(crate) fn set_busy(&mut self, nodes: impl Iterator<Item = (NodeId, Backlog)>) {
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
        if node != self.node {
            self.count_bytes(node, events.iter().map(Event::proto_len).sum());
        }
    }

    /// Counts bytes for a node's sessions against its link.
    pub(crate) fn count_bytes(&mut self, node: NodeId, more: usize) {
        if node != self.node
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
            self.delivered += events.len() as u64;
            self.fanned_out +=
                usize::from(events.first().is_some_and(|it| it.header.group_seq > 0));
            self.count_for_link(session.node, events);
        }
        self.queue.push(Queued::ToSession(session, message));
    }

    /// Refuses a request.
    pub(crate) fn refuse(&mut self, origin: Origin, refusal: Refusal) {
        let req = origin.req;
        self.tell(origin.session, ToSession::Refused { req, refusal });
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

    pub(crate) fn send_to_shard(
        &mut self,
        from: ShardId,
        to: ShardId,
        epoch: u32,
        payload: ShardPayload,
    ) {
        let message = ShardMessage {
            from,
            to,
            epoch,
            payload,
        };
        self.queue.push(Queued::ToShard(Box::new(message)));
    }
}
