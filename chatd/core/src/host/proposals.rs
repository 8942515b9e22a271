//! Commands on their way into the log: two bounded queues, one entry a pass, and who
//! waits for which command of which entry.
//!
//! What somebody asks for goes before what comes by itself: copies of messages for other shards'
//! groups, marks, confirmations. A quarter of each entry is for those, so that they never stop; and they
//! leave room in the log for what is asked for next. An entry costs every copy of the shard far more than one more command
//! in it: so marks, cursors and confirmations ride along with the next entry that cannot wait, or leave after
//! [`RIDES_MS`].

use bytes::Bytes;
use std::collections::VecDeque;

use super::{
    copy::ShardCopy,
    queue::{MAX_QUEUED, Queue, Queued, Waiter},
    room::{RETRY_ROOM_MS, Room},
};
use crate::{
    command::{BatchBuilder, Command},
    message::Now,
    plant::is_planted,
    store::ShardStore,
};

/// Of an entry at least so much is for what comes by itself, if there is any.
const OWN_PART: usize = 4;
/// So long marks, cursors and confirmations wait for company.
const RIDES_MS: u64 = 50;
/// Entries proposed and not applied at most. While the disk is slow the next entries
/// grow instead.
pub(super) const MAX_ENTRIES_IN_FLIGHT: usize = 8;

/// An entry in flight.
#[derive(Debug)]
struct Proposed {
    position: u64,
    term: u64,
    waiters: Vec<Waiter>,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    /// By sessions; and what the shard must say before it serves them.
    asked: Queue,
    /// What comes by itself, and again.
    own: Queue,
    /// Until when all that waits may wait for company.
    rides_until_ms: Option<u64>,
    in_flight: VecDeque<Proposed>,
    /// Since when the first command finds no room in the log.
    short_since_ms: Option<u64>,
    /// When it looks again.
    look_again_ms: u64,
}

impl Proposals {
    /// Adds a command.
    ///
    /// # Errors
    /// Gives the waiter back if the queue is full.
    pub(super) fn push(
        &mut self,
        command: impl Into<Command>,
        body: Bytes,
        waiter: Waiter,
    ) -> Result<(), Waiter> {
        let queued = Queued {
            command: command.into(),
            body,
            waiter,
        };
        if queued.waiter.session().is_some() || queued.begins() {
            self.asked.push(queued)
        } else {
            self.own.push(queued)
        }
    }

    /// Adds a command that nobody waits for. False if the queue is full.
    pub(super) fn push_own(&mut self, command: impl Into<Command>, body: Bytes) -> bool {
        self.push(command, body, Waiter::Nobody).is_ok()
    }

    pub(super) fn queued(&self) -> usize {
        self.asked.commands.len() + self.own.commands.len()
    }

    /// How many commands without a body it takes that nobody waits for.
    pub(super) fn places(&self) -> usize {
        MAX_QUEUED - self.own.commands.len()
    }

    /// Whether another entry may be proposed now.
    fn can_propose(&self) -> bool {
        self.in_flight.len() < MAX_ENTRIES_IN_FLIGHT
    }

    /// Whether all that waits may do so for longer.
    fn rides(&self, now_ms: u64) -> bool {
        let may_wait = self.asked.commands.is_empty() && self.own.urgent == 0;
        may_wait && self.rides_until_ms.is_some_and(|until| now_ms < until)
    }

    /// Whether something waits that can be proposed at once.
    pub(super) fn has_more(&self, now_ms: u64) -> bool {
        self.queued() > 0 && self.can_propose() && !self.is_short() && !self.rides(now_ms)
    }

    /// Whether the first command finds no room in the log.
    pub(super) const fn is_short(&self) -> bool {
        self.short_since_ms.is_some()
    }

    /// Since when the first command finds no room in the log.
    pub(super) const fn short_since_ms(&self) -> Option<u64> {
        self.short_since_ms
    }

    /// When it looks again.
    pub(super) fn due_ms(&self) -> Option<u64> {
        let rides_until = self.rides_until_ms.filter(|_| self.can_propose());
        self.short_since_ms
            .map_or(rides_until, |_| Some(self.look_again_ms))
    }

    /// Proposes one entry of what waits, as far as there is room for it in the log. Its
    /// number of commands; 0 if nothing was proposed.
    pub(super) fn propose<S: ShardStore>(
        &mut self,
        copy: &mut ShardCopy<S>,
        (now, epoch): (Now, u32),
        entry_bytes: usize,
        room: &mut Room,
    ) -> u32 {
        let is_empty = self.queued() == 0;
        if is_empty {
            self.short_since_ms = None;
            self.rides_until_ms = None;
        } else {
            self.rides_until_ms.get_or_insert(now.mono_ms + RIDES_MS);
        }
        // Also while nothing can be proposed: who is short must not look again at once, for ever.
        self.look_again_ms = now.mono_ms + RETRY_ROOM_MS;
        let can_propose = self.can_propose() && copy.replica.is_leader();
        if is_empty || !can_propose || self.rides(now.mono_ms) {
            return 0;
        }
        let mut batch = BatchBuilder::new(now.unix_ms, epoch);
        let mut taken = Vec::new();
        let own_bytes = if self.own.commands.is_empty() {
            0
        } else {
            entry_bytes / OWN_PART
        };
        let reserve = self.take_asked(&mut batch, &mut taken, entry_bytes - own_bytes, room);
        let asked = taken.len();
        if !reserve {
            self.take_own(&mut batch, &mut taken, entry_bytes, room);
        }
        let count = batch.count();
        let take = |bytes| {
            if reserve {
                room.take_reserve(bytes)
            } else {
                room.take(bytes)
            }
        };
        let place = (!batch.is_empty())
            .then(|| propose_entry(copy, batch, take))
            .flatten();
        let Some((position, term)) = place else {
            if is_planted!(ForgetsRefused) {
                return 0;
            }
            for queued in taken.drain(asked..).rev() {
                self.own.put_back(queued);
            }
            for queued in taken.into_iter().rev() {
                self.asked.put_back(queued);
            }
            self.short_since_ms.get_or_insert(now.mono_ms);
            return 0;
        };
        // What is asked for goes first: if none of it went, it is what finds no room.
        let is_short = asked == 0 && !self.asked.commands.is_empty();
        self.short_since_ms = is_short.then(|| self.short_since_ms.unwrap_or(now.mono_ms));
        // What did not fit has waited.
        self.rides_until_ms = (self.queued() > 0).then_some(now.mono_ms);
        self.in_flight.push_back(Proposed {
            position,
            term,
            waiters: taken.into_iter().map(|queued| queued.waiter).collect(),
        });
        count
    }

    /// As much of what was asked for as fits into an entry of so many bytes, or one command. True if
    /// it takes the reserve.
    fn take_asked(
        &mut self,
        batch: &mut BatchBuilder,
        taken: &mut Vec<Queued>,
        entry_bytes: usize,
        room: &Room,
    ) -> bool {
        let mut reserve = false;
        while !batch.is_full()
            && let Some(next) = self.asked.commands.front()
        {
            let bytes = batch.bytes_with(&next.command, &next.body);
            let first = batch.is_empty();
            if !first && bytes > entry_bytes {
                break;
            }
            if reserve || !room.fits(bytes) {
                if !(first || reserve) || !next.begins() {
                    break;
                }
                reserve = true;
            }
            let queued = self.asked.pop().expect("it was looked at");
            batch.push(&queued.command, &queued.body);
            taken.push(queued);
        }
        reserve
    }

    /// As much of the rest as fits behind it, and leaves room for what is asked for next.
    fn take_own(
        &mut self,
        batch: &mut BatchBuilder,
        taken: &mut Vec<Queued>,
        entry_bytes: usize,
        room: &Room,
    ) {
        while !batch.is_full()
            && let Some(next) = self.own.commands.front()
        {
            let bytes = batch.bytes_with(&next.command, &next.body);
            let is_long = !batch.is_empty() && bytes > entry_bytes;
            if is_long || !room.fits_beside_requests(bytes) {
                break;
            }
            let queued = self.own.pop().expect("it was looked at");
            batch.push(&queued.command, &queued.body);
            taken.push(queued);
        }
    }

    /// Proposes a command in an entry of its own, before all that waits. It frees room, and
    /// so may take the reserve. False if Raft refuses it.
    pub(super) fn propose_alone<S: ShardStore>(
        &mut self,
        copy: &mut ShardCopy<S>,
        command: &Command,
        (now, epoch): (Now, u32),
        room: &mut Room,
    ) -> bool {
        let mut batch = BatchBuilder::new(now.unix_ms, epoch);
        batch.push(command, &[]);
        let place = propose_entry(copy, batch, |bytes| room.take_reserve(bytes));
        let Some((position, term)) = place else {
            return false;
        };
        self.in_flight.push_back(Proposed {
            position,
            term,
            waiters: Vec::new(),
        });
        true
    }

    /// The node ends: what comes again from other shards is not begun.
    pub(super) fn drop_own(&mut self) {
        self.own = Queue::default();
        self.rides_until_ms = None;
    }

    /// Who waits for a command that was not proposed; the command is dropped.
    pub(super) fn take_queued_waiters(&mut self) -> Vec<Waiter> {
        let mut waiters = Vec::new();
        for _ in 0..self.asked.commands.len() {
            let queued = self.asked.pop().expect("it was counted");
            if queued.waiter.session().is_some() {
                waiters.push(queued.waiter);
            } else {
                drop(self.asked.push(queued));
            }
        }
        waiters
    }

    /// The waiters of the entry that is applied now, one a command. Those of entries
    /// that will never be applied are put into `lost`.
    pub(super) fn take(&mut self, position: u64, term: u64, lost: &mut Vec<Waiter>) -> Vec<Waiter> {
        while let Some(first) = self.in_flight.front()
            && first.position <= position
        {
            let Some(first) = self.in_flight.pop_front() else {
                break;
            };
            if (first.position, first.term) == (position, term) {
                return first.waiters;
            }
            lost.extend(first.waiters);
        }
        Vec::new()
    }

    /// Everybody who waits, each once. What was asked for and not proposed is dropped, what
    /// is in flight takes effect with nobody waiting for it.
    pub(super) fn take_waiters(&mut self) -> Vec<Waiter> {
        let mut waiters = Vec::new();
        for proposed in &mut self.in_flight {
            for waiter in &mut proposed.waiters {
                waiters.push(std::mem::replace(waiter, Waiter::Nobody));
            }
        }
        waiters.extend(self.take_queued_waiters());
        waiters.retain(|waiter| waiter.session().is_some());
        waiters
    }

    /// Leadership is gone, or the shard has stopped: nobody gets an answer any more.
    pub(super) fn take_all(&mut self) -> Vec<Waiter> {
        self.drop_own();
        let proposed = std::mem::take(&mut self.in_flight).into_iter();
        let proposed = proposed.flat_map(|proposed| proposed.waiters);
        let asked = std::mem::take(&mut self.asked).commands;
        let queued = asked.into_iter().map(|queued| queued.waiter);
        proposed
            .chain(queued)
            .filter(|waiter| waiter.session().is_some())
            .collect()
    }
}

/// Where the entry stands, and its term. `None` if Raft refuses it: too much is uncommitted,
/// or the replica leads no more.
fn propose_entry<S: ShardStore>(
    copy: &mut ShardCopy<S>,
    batch: BatchBuilder,
    take: impl FnOnce(usize) -> u64,
) -> Option<(u64, u64)> {
    let payload = batch.finish();
    let bytes = payload.len();
    let (position, term) = copy.replica.propose(payload)?;
    copy.unsent.proposed(position, term, take(bytes));
    Some((position, term))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Origin;
    use crate::simulated::nth;
    use crate::{
        host::room::{EntryCost, LogRoom},
        replica::Replica,
        store::memory::MemoryStore,
    };
    use chat_wire::ids::{ReplicaId, ShardId};

    fn waiter(req: u32) -> Waiter {
        let session = nth(1);
        Waiter::Request(Origin { session, req })
    }

    fn reqs(waiters: &[Waiter]) -> Vec<u32> {
        let req = |waiter: &Waiter| match waiter {
            Waiter::Request(origin) => Some(origin.req),
            _ => None,
        };
        waiters.iter().filter_map(req).collect()
    }

    fn proposed(position: u64, term: u64, req: u32) -> Proposed {
        Proposed {
            position,
            term,
            waiters: vec![waiter(req)],
        }
    }

    /// The only copy of a shard.
    fn leads() -> ShardCopy<MemoryStore> {
        let (shard, id) = (ShardId(1), ReplicaId(1));
        let mut replica = Replica::new(shard, id, MemoryStore::new(id), 0).unwrap();
        replica.campaign().unwrap();
        ShardCopy::new(shard, replica)
    }

    #[test]
    fn an_entry_answers_its_own_waiters_and_those_of_cut_entries_are_lost() {
        let mut proposals = Proposals::default();
        // The second was cut by another term's entry.
        let in_flight = [proposed(5, 2, 1), proposed(6, 2, 2)];
        proposals.in_flight = in_flight.into();
        let mut lost = Vec::new();
        assert!(reqs(&proposals.take(4, 2, &mut lost)).is_empty());
        assert_eq!(reqs(&proposals.take(5, 2, &mut lost)), [1]);
        assert!(lost.is_empty());
        assert!(reqs(&proposals.take(6, 3, &mut lost)).is_empty());
        assert_eq!(reqs(&lost), [2]);
        assert!(proposals.in_flight.is_empty());
    }

    /// Raft takes no more than so much that is uncommitted. What it refused was dropped, and who
    /// waited for it was told that the shard has another leader.
    #[test]
    fn what_raft_refuses_stays_queued_in_its_order() {
        let (shard, id) = (ShardId(1), ReplicaId(1));
        let mut replica = Replica::new(shard, id, MemoryStore::new(id), 0).unwrap();
        replica.campaign().unwrap();
        assert!(replica.is_leader());
        let piece = Bytes::from(vec![7; 8 << 20]);
        while replica.propose(piece.clone()).is_some() {}
        let mut copy = ShardCopy::new(shard, replica);
        let mut proposals = Proposals::default();
        let cost = EntryCost {
            overhead: 0,
            block: 1,
        };
        let mut room = Room::new(cost);
        for req in 1..=3 {
            // Small enough to be in one entry together.
            let body = Bytes::from(vec![7; 100]);
            let flush = crate::command::Flush {};
            assert!(proposals.push(flush, body, waiter(req)).is_ok());
        }
        let now = Now::default();
        let count = proposals.propose(&mut copy, (now, 0), 8 << 20, &mut room);
        assert_eq!((count, proposals.queued(), copy.unsent.bytes()), (0, 3, 0));
        assert!(proposals.is_short() && proposals.in_flight.is_empty());
        assert_eq!(reqs(&proposals.take_waiters()), [1, 2, 3]);
        assert_eq!(proposals.asked.bytes, 0);
    }

    /// Sixty members of a large group wrote, and whoever wrote to anybody waited behind 16 MB of
    /// copies for their group, in each shard, and was then told that the disk is too slow.
    #[test]
    fn what_was_asked_for_waited_behind_copies_for_a_group() {
        let mut copy = leads();
        let mut proposals = Proposals::default();
        let flush = || crate::command::Flush {};
        let body = Bytes::from(vec![7; 64 << 10]);
        while proposals.push_own(flush(), body.clone()) {}
        assert!(proposals.push(flush(), body, waiter(1)).is_ok());
        let cost = EntryCost {
            overhead: 0,
            block: 1,
        };
        let mut room = Room::new(cost);
        let now = (Now::default(), 0);
        let count = proposals.propose(&mut copy, now, 512 << 10, &mut room);
        // It goes first, and the rest of the entry is for what waited longer.
        assert!(count > 5, "{count}");
        assert_eq!(reqs(&proposals.take_waiters()), [1]);
        assert_eq!(proposals.asked.commands.len(), 0);
        // What is left of the room is for who asks next.
        room.lend(LogRoom {
            lent: 100 << 10,
            free: u64::MAX,
            capacity: 100 << 20,
        });
        assert_eq!(proposals.propose(&mut copy, now, 512 << 10, &mut room), 0);
        let asked = proposals.push(flush(), Bytes::from(vec![7; 64 << 10]), waiter(2));
        assert!(asked.is_ok());
        assert_eq!(proposals.propose(&mut copy, now, 512 << 10, &mut room), 1);
    }

    /// Each mark and each confirmation was an entry, which every copy of the shard writes, syncs and applies.
    #[test]
    fn what_nobody_waits_for_took_entries_of_its_own() {
        let mut copy = leads();
        let mut room = Room::new(EntryCost {
            overhead: 0,
            block: 1,
        });
        let mut proposals = Proposals::default();
        let mut propose = |proposals: &mut Proposals, mono_ms| {
            let now = Now {
                mono_ms,
                ..Now::default()
            };
            proposals.propose(&mut copy, (now, 0), 512 << 10, &mut room)
        };
        let marks = crate::command::Marks::default;
        assert!(proposals.push_own(marks(), Bytes::new()));
        assert_eq!(propose(&mut proposals, 1_000), 0);
        assert!(!proposals.has_more(1_000) && proposals.due_ms() == Some(1_000 + RIDES_MS));
        // With what somebody asks for,
        let flush = || crate::command::Flush {};
        assert!(proposals.push(flush(), Bytes::new(), waiter(1)).is_ok());
        assert!(proposals.has_more(1_010));
        assert_eq!(propose(&mut proposals, 1_010), 2);
        assert_eq!(proposals.due_ms(), None);
        // alone when it has waited,
        assert!(proposals.push_own(marks(), Bytes::new()));
        assert_eq!(propose(&mut proposals, 2_000), 0);
        assert!(proposals.push_own(marks(), Bytes::new()));
        assert_eq!(propose(&mut proposals, 2_000 + RIDES_MS), 2);
        // and with what cannot wait.
        assert!(proposals.push_own(marks(), Bytes::new()));
        assert!(proposals.push_own(flush(), Bytes::new()));
        assert_eq!(propose(&mut proposals, 3_000), 2);
    }

    /// Small things of the shard's own went by, and the time for which the request had waited began anew each time.
    #[test]
    fn a_request_without_room_waited_for_as_long_as_anything_else_found_some() {
        let mut copy = leads();
        let mut room = Room::new(EntryCost {
            overhead: 0,
            block: 1,
        });
        let mut proposals = Proposals::default();
        let flush = || crate::command::Flush {};
        let body = Bytes::from(vec![7; 64 << 10]);
        assert!(proposals.push(flush(), body, waiter(1)).is_ok());
        for mono_ms in [1_000, 1_500, 2_000] {
            room.lend(LogRoom {
                lent: 32 << 10,
                free: u64::MAX,
                capacity: 1 << 20,
            });
            assert!(proposals.push_own(flush(), Bytes::new()));
            let now = Now {
                mono_ms,
                ..Now::default()
            };
            let count = proposals.propose(&mut copy, (now, 0), 512 << 10, &mut room);
            assert_eq!((count, proposals.short_since_ms()), (1, Some(1_000)));
        }
    }

    #[test]
    fn waiters_are_taken_once_and_what_is_in_flight_stays_there() {
        let mut proposals = Proposals::default();
        proposals.in_flight.push_back(proposed(5, 2, 1));
        let flush = || crate::command::Flush {};
        assert!(proposals.push_own(flush(), Bytes::from_static(b"own")));
        let body = Bytes::from_static(b"asked for");
        assert!(proposals.push(flush(), body, waiter(2)).is_ok());
        assert_eq!(reqs(&proposals.take_waiters()), [1, 2]);
        assert!(proposals.take_waiters().is_empty());
        assert_eq!((proposals.queued(), proposals.own.bytes), (1, 3));
        let mut lost = Vec::new();
        let waiters = proposals.take(5, 2, &mut lost);
        assert_eq!((waiters.len(), reqs(&waiters).len(), lost.len()), (1, 0, 0));
    }

    #[test]
    fn when_leadership_is_gone_everybody_who_waits_is_told() {
        let mut proposals = Proposals::default();
        proposals.in_flight.push_back(proposed(5, 2, 1));
        assert!(proposals.push_own(crate::command::Flush {}, Bytes::new()));
        assert!(
            proposals
                .push(crate::command::Flush {}, Bytes::new(), waiter(2))
                .is_ok()
        );
        assert_eq!(reqs(&proposals.take_all()), [1, 2]);
        assert_eq!(proposals.queued(), 0);
    }

    /// Entries of an outbox are applied in their order only.
    #[test]
    fn what_raft_refuses_and_nobody_waits_for_keeps_its_order_too() {
        let mut copy = leads();
        let piece = Bytes::from(vec![7; 8 << 20]);
        while copy.replica.propose(piece.clone()).is_some() {}
        let mut proposals = Proposals::default();
        for number in 1..=3 {
            assert!(proposals.push_own(crate::command::Flush {}, Bytes::from(vec![number; 100])));
        }
        let mut room = Room::new(crate::host::ENTRY_COST);
        let now = (Now::default(), 0);
        assert_eq!(proposals.propose(&mut copy, now, 8 << 20, &mut room), 0);
        let queued = proposals.own.commands.iter();
        assert!(queued.map(|queued| queued.body[0]).eq(1..=3));
    }
}
