//! Holds reads of uncached blocks while a reader thread loads them, so that the shard thread does not
//! block.
//!
//! A host has at most [`MAX_WARMING`] such reads in flight. Beyond that, a client's request is refused
//! as OVERLOADED, while catch-up pages and attaching sessions wait in a FIFO queue. A cancelled read
//! keeps its slot until the reader thread has finished it.

use std::collections::{BTreeMap, VecDeque};

use chat_proto::ids::{GroupId, NodeId, SessionId, ShardId, UserId};

use crate::rpc::session::{Attach, Origin};
use crate::runtime::dispatch::lookup::Lookup;

/// The most sessions that wait for a shard to start serving, or for a read slot. One more is closed as
/// UNAVAILABLE or OVERLOADED.
pub(crate) const MAX_WAITING: usize = 4096;
/// The most cold reads that a host has in flight.
pub const MAX_WARMING: usize = 256;
/// The most scans of a host, and of one user there. They take slots of [`MAX_WARMING`].
const MAX_SCANS: usize = 64;
const MAX_SCANS_OF_USER: usize = 4;

/// What the result of a read is used for.
#[derive(Debug)]
pub(crate) enum Purpose {
    /// The result answers a request.
    Answer(Origin),
    /// The result answers MARKS, which also subscribes to the group or unsubscribes.
    Marks {
        origin: Origin,
        user: UserId,
        group: GroupId,
        follow: bool,
    },
    /// The result decides which users of a presence subscription may be shown.
    Subscribe(Origin),
    /// The result is a page for a session that catches up.
    Page(SessionId),
    /// The result lets the leader propose the session's Attach command.
    Attach(Box<Attach>),
}

impl Purpose {
    pub(crate) fn session(&self) -> SessionId {
        match self {
            Self::Answer(origin) | Self::Subscribe(origin) | Self::Marks { origin, .. } => {
                origin.session
            }
            Self::Page(session) => *session,
            Self::Attach(attach) => attach.session,
        }
    }
}

/// A read that a reader thread is loading.
#[derive(Debug)]
pub(crate) struct Warming {
    shard: ShardId,
    pub(crate) lookup: Lookup,
    pub(crate) purpose: Purpose,
}

/// The cold reads of a host that are in flight or queued.
#[derive(Debug, Default)]
pub(crate) struct ColdReads {
    tickets: u64,
    /// The reads in flight, by ticket. `None` is a read that no session awaits, such as a cancelled one.
    warming: BTreeMap<u64, Option<Warming>>,
    /// The tickets that are scans, with their users.
    scans: BTreeMap<u64, UserId>,
    /// The pages and attachments that wait for a slot. Each attached or attaching session has at most one.
    queue: VecDeque<(ShardId, Purpose)>,
    /// The number of attaching sessions in the queue, at most [`MAX_WAITING`].
    waiting_attaches: usize,
}

impl ColdReads {
    /// The number of further cold reads that may start now.
    pub(crate) fn free_slots(&self) -> usize {
        MAX_WARMING.saturating_sub(self.warming.len())
    }

    /// Registers a read and returns its ticket. The caller must have checked for a free slot.
    pub(crate) fn warm(&mut self, shard: ShardId, lookup: Lookup, purpose: Purpose) -> u64 {
        debug_assert!(self.free_slots() > 0, "nobody looked for room");
        self.tickets += 1;
        let waiting = Warming {
            shard,
            lookup,
            purpose,
        };
        self.warming.insert(self.tickets, Some(waiting));
        self.tickets
    }

    /// Takes a slot for a read that no session awaits, and returns its ticket.
    pub(crate) fn reserve(&mut self) -> u64 {
        self.tickets += 1;
        self.warming.insert(self.tickets, None);
        self.tickets
    }

    /// Frees the slot of a finished read, and returns the read unless it was cancelled.
    pub(crate) fn warmed(&mut self, ticket: u64) -> Option<Warming> {
        self.scans.remove(&ticket);
        self.warming.remove(&ticket)?
    }

    /// Registers a scan and returns its ticket, unless there are too many.
    pub(crate) fn scan(
        &mut self,
        shard: ShardId,
        user: UserId,
        rest: Lookup,
        origin: Origin,
    ) -> Option<u64> {
        let of_user = self.scans.values().filter(|it| **it == user).count();
        if self.free_slots() == 0 || self.scans.len() >= MAX_SCANS || of_user >= MAX_SCANS_OF_USER {
            return None;
        }
        let ticket = self.warm(shard, rest, Purpose::Answer(origin));
        self.scans.insert(ticket, user);
        Some(ticket)
    }

    /// Queues a session's catch-up page until a slot is free.
    pub(crate) fn queue_page(&mut self, shard: ShardId, session: SessionId) {
        self.queue.push_back((shard, Purpose::Page(session)));
    }

    /// Queues an attaching session until a slot is free, or returns it if the queue is full.
    pub(crate) fn queue_attach(
        &mut self,
        shard: ShardId,
        attach: Box<Attach>,
    ) -> Result<(), Box<Attach>> {
        if self.waiting_attaches >= MAX_WAITING {
            return Err(attach);
        }
        self.waiting_attaches += 1;
        self.queue.push_back((shard, Purpose::Attach(attach)));
        Ok(())
    }

    /// Takes the oldest queued read.
    pub(crate) fn next_waiting(&mut self) -> Option<(ShardId, Purpose)> {
        let next = self.queue.pop_front()?;
        self.waiting_attaches -= usize::from(matches!(next.1, Purpose::Attach(_)));
        Some(next)
    }

    /// Whether a read is queued and a slot is free.
    pub(crate) fn has_next(&self) -> bool {
        self.free_slots() > 0 && !self.queue.is_empty()
    }

    /// Cancels the pending reads of a session that has left a shard.
    pub(crate) fn forget(&mut self, shard: ShardId, session: SessionId) {
        self.take(|waiting| waiting.shard == shard && waiting.purpose.session() == session);
        self.take_waiting(|id, waiting| id == shard && waiting.session() == session);
    }

    /// Cancels the pending reads of a node's sessions at a shard.
    pub(crate) fn forget_node(&mut self, shard: ShardId, node: NodeId) {
        self.take(|waiting| waiting.shard == shard && waiting.purpose.session().node == node);
        self.take_waiting(|id, waiting| id == shard && waiting.session().node == node);
    }

    /// Takes a session's pending MARKS reads of a group, so that they cannot complete after a newer
    /// one.
    pub(crate) fn take_marks(
        &mut self,
        shard: ShardId,
        session: SessionId,
        of: GroupId,
    ) -> Vec<Warming> {
        self.take(|waiting| {
            waiting.shard == shard
                && matches!(waiting.purpose, Purpose::Marks { origin, group, .. }
                    if origin.session == session && group == of)
        })
    }

    /// Takes the pending reads of a session's presence subscriptions.
    pub(crate) fn take_subscriptions(
        &mut self,
        shard: ShardId,
        session: SessionId,
    ) -> Vec<Warming> {
        self.take(|waiting| {
            waiting.shard == shard
                && matches!(waiting.purpose, Purpose::Subscribe(origin)
                    if origin.session == session)
        })
    }

    /// Takes the waiting attachments that a newer one replaces: those of its own session, and for a new foreground
    /// session those of its device. A reattaching session may be older than the device's others.
    pub(crate) fn take_attaches(&mut self, shard: ShardId, newer: &Attach) -> Vec<SessionId> {
        let device = |it: &Attach| (it.identity.user, it.device);
        let replaces_others = newer.reattach.is_none() && newer.foreground;
        let same = |it: &Attach| {
            it.session == newer.session
                || replaces_others && it.foreground && device(it) == device(newer)
        };
        let warming = self.take(|waiting| {
            waiting.shard == shard
                && matches!(&waiting.purpose, Purpose::Attach(attach) if same(attach))
        });
        let waiting = self.take_waiting(|id, waiting| {
            id == shard && matches!(waiting, Purpose::Attach(attach) if same(attach))
        });
        let warming = warming.into_iter().map(|waiting| waiting.purpose.session());
        let waiting = waiting.into_iter().map(|waiting| waiting.session());
        warming.chain(waiting).collect()
    }

    /// Takes all pending reads of a shard. The caller must notify their sessions.
    pub(crate) fn take_all(&mut self, shard: ShardId) -> Vec<Purpose> {
        let warming = self.take(|waiting| waiting.shard == shard);
        let waiting = self.take_waiting(|id, _| id == shard);
        let warming = warming.into_iter().map(|waiting| waiting.purpose);
        warming.chain(waiting).collect()
    }

    fn take(&mut self, which: impl Fn(&Warming) -> bool) -> Vec<Warming> {
        let places = self.warming.values_mut();
        places
            .filter_map(|place| place.take_if(|waiting| which(waiting)))
            .collect()
    }

    fn take_waiting(&mut self, which: impl Fn(ShardId, &Purpose) -> bool) -> Vec<Purpose> {
        if !self
            .queue
            .iter()
            .any(|(shard, waiting)| which(*shard, waiting))
        {
            return Vec::new();
        }
        let all = std::mem::take(&mut self.queue);
        let (taken, kept): (Vec<_>, Vec<_>) = all
            .into_iter()
            .partition(|(shard, waiting)| which(*shard, waiting));
        self.queue = kept.into();
        let attaches = taken
            .iter()
            .filter(|(_, waiting)| matches!(waiting, Purpose::Attach(_)));
        self.waiting_attaches -= attaches.count();
        taken.into_iter().map(|(_, waiting)| waiting).collect()
    }
}
