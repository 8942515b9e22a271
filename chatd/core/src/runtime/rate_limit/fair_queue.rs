//! Fair queueing of requests among the users of a shard thread, weighted by [`Description::units`].
//!
//! A request is served at once unless its user has queued requests or has used the quantum `turn_units`
//! since the last poll, or all users together have used `pass_units`. Each poll first serves the queued
//! users round robin, one quantum each, up to half of `pass_units`. The other half is left for new
//! requests. A queued request therefore waits for one quantum of each user ahead of it, and for the
//! other halves of those polls.
//!
//! A user's queued requests keep their order across sessions. ACK, MARK, CREDIT, spending reports and
//! DETACH never wait. DETACH also drops its session's queued requests, except messages and group
//! changes.
//!
//! The fast path is one addition and one comparison. Users share [`COUNTERS`] counters by id, so two
//! users who collide start to queue sooner.
//!
//! Bound: at [`MAX_WAITING_BYTES`], the newest request of the user with the largest backlog is refused
//! as OVERLOADED.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use chat_proto::ids::{NodeId, SessionId, UserId};

use crate::rpc::request::{Class, Description, Request, ToShard};

/// The most bytes that are queued, counting the bodies and [`REQUEST_BYTES`] for each request.
pub(crate) const MAX_WAITING_BYTES: usize = 16 * 1024 * 1024;
/// The bytes that a request counts besides its body.
pub(crate) const REQUEST_BYTES: usize = 2 * 1024;
const COUNTERS: usize = 256;

/// A round-robin queue of requests by user.
#[derive(Debug)]
pub(crate) struct FairQueue {
    turn_units: u32,
    pass_units: u32,
    /// The units used since the last poll, by user.
    spent: [u32; COUNTERS],
    /// The units that all users together have used since the last poll.
    pass: u32,
    waiting: BTreeMap<UserId, Queue>,
    /// The users with queued requests, in round-robin order.
    order: VecDeque<UserId>,
    /// The units that the first user in `order` has used of its quantum.
    turn: u32,
    /// The users with queued requests, ordered by their queued bytes.
    heaviest: BTreeSet<(usize, UserId)>,
    bytes: usize,
    /// The longest wait of a served request since the value was last taken.
    waited_ms: u64,
}

#[derive(Debug, Default)]
struct Queue {
    requests: VecDeque<Waiting>,
    bytes: usize,
}

#[derive(Debug)]
struct Waiting {
    to: ToShard,
    since_ms: u64,
}

impl FairQueue {
    pub(crate) fn new(turn_units: u32, pass_units: u32) -> Self {
        Self {
            turn_units,
            pass_units,
            spent: [0; COUNTERS],
            pass: 0,
            waiting: BTreeMap::new(),
            order: VecDeque::new(),
            turn: 0,
            heaviest: BTreeSet::new(),
            bytes: 0,
            waited_ms: 0,
        }
    }

    /// Whether any request is queued.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.order.is_empty()
    }

    /// The longest wait of a request since the last call.
    pub(crate) fn take_waited_ms(&mut self, now_ms: u64) -> u64 {
        let first = self.order.front().and_then(|user| self.waiting.get(user));
        let first = first.and_then(|queue| queue.requests.front());
        let waits_ms = first.map_or(0, |first| now_ms.saturating_sub(first.since_ms));
        std::mem::take(&mut self.waited_ms).max(waits_ms)
    }

    /// Admits a request at once, or queues it.
    pub(crate) fn admit(&mut self, to: ToShard, now_ms: u64) -> Admitted {
        let Description {
            payer: user,
            class,
            units,
            ..
        } = to.request.describe();
        if let Request::Detach { session, .. } = to.request {
            self.forget(user, |other| other == session);
        }
        if class == Class::Signal {
            return Admitted::Now(to);
        }
        let waits = self.is_waiting() && self.waiting.contains_key(&user);
        let spent = &mut self.spent[counter(user)];
        if !waits && self.pass < self.pass_units && *spent < self.turn_units {
            *spent = spent.saturating_add(units);
            self.pass = self.pass.saturating_add(units);
            return Admitted::Now(to);
        }
        self.keep(
            user,
            Waiting {
                to,
                since_ms: now_ms,
            },
        )
    }

    /// Resets the budgets at the start of a poll.
    pub(crate) fn begin_pass(&mut self) {
        self.spent = [0; COUNTERS];
        self.pass = 0;
    }

    /// Takes the next queued request, or `None` if there is none or this poll's share is used.
    pub(crate) fn next(&mut self, now_ms: u64) -> Option<ToShard> {
        if self.pass >= self.pass_units / 2 {
            return None;
        }
        if self.turn >= self.turn_units {
            self.turn = 0;
            self.order.rotate_left(1);
        }
        let user = *self.order.front()?;
        let Waiting { to, since_ms } = self.take(user, VecDeque::pop_front)?;
        let units = to.request.describe().units;
        self.pass = self.pass.saturating_add(units);
        if self.order.front() == Some(&user) {
            self.turn = self.turn.saturating_add(units);
        }
        self.waited_ms = self.waited_ms.max(now_ms.saturating_sub(since_ms));
        Some(to)
    }

    fn keep(&mut self, user: UserId, waiting: Waiting) -> Admitted {
        let bytes = bytes_of(&waiting.to);
        let mut refused = Vec::new();
        while self.bytes + bytes > MAX_WAITING_BYTES {
            let heaviest = self.heaviest.last().map(|(_, user)| *user);
            let Some(heaviest) = heaviest.filter(|heaviest| *heaviest != user) else {
                refused.push(waiting.to);
                return Admitted::Refused(refused);
            };
            let newest = self.take(heaviest, VecDeque::pop_back);
            refused.extend(newest.map(|newest| newest.to));
        }
        if !self.waiting.contains_key(&user) {
            self.order.push_back(user);
        }
        self.change(user, |queue| {
            queue.bytes += bytes;
            queue.requests.push_back(waiting);
        });
        if refused.is_empty() {
            Admitted::Later
        } else {
            Admitted::Refused(refused)
        }
    }

    fn take(
        &mut self,
        user: UserId,
        end: fn(&mut VecDeque<Waiting>) -> Option<Waiting>,
    ) -> Option<Waiting> {
        self.change(user, |queue| {
            let taken = end(&mut queue.requests)?;
            queue.bytes -= bytes_of(&taken.to);
            Some(taken)
        })
    }

    /// Drops the queued requests that are useless once the sessions of a node have ended.
    pub(crate) fn forget_node(&mut self, node: NodeId) {
        let users: Vec<_> = self.waiting.keys().copied().collect();
        for user in users {
            self.forget(user, |session| session.node == node);
        }
    }

    /// Drops a user's queued requests that are useless because their session has ended. Nobody would
    /// read their answers, and nothing would undo what they start.
    pub(crate) fn forget(&mut self, user: UserId, is_over: impl Fn(SessionId) -> bool) {
        if !self.waiting.contains_key(&user) {
            return;
        }
        self.change(user, |queue| {
            queue.requests.retain(|waiting| {
                let request = waiting.to.request.describe();
                request.class != Class::ForSession || !is_over(request.session)
            });
            queue.bytes = queue.requests.iter().map(|one| bytes_of(&one.to)).sum();
        });
    }

    /// Changes a user's queue and updates the indexes. A user with an empty queue leaves the round
    /// robin.
    fn change<T>(&mut self, user: UserId, change: impl FnOnce(&mut Queue) -> T) -> T {
        let queue = self.waiting.entry(user).or_default();
        let before = queue.bytes;
        let changed = change(queue);
        let after = queue.bytes;
        let is_empty = queue.requests.is_empty();
        self.bytes = self.bytes - before + after;
        self.heaviest.remove(&(before, user));
        if is_empty {
            assert_eq!(
                after, 0,
                "what waits of a user is counted as it comes and goes"
            );
            self.waiting.remove(&user);
            if self.order.front() == Some(&user) {
                self.turn = 0;
                self.order.pop_front();
            } else {
                self.order.retain(|other| *other != user);
            }
        } else {
            self.heaviest.insert((after, user));
        }
        assert_eq!(
            self.order.len(),
            self.waiting.len(),
            "a turn for each who waits"
        );
        changed
    }
}

/// The fair queue's decision about a request.
#[derive(Debug)]
pub(crate) enum Admitted {
    /// The request is served now.
    Now(ToShard),
    /// The request is queued.
    Later,
    /// These requests are refused as OVERLOADED. If the new one is not among them, it is queued.
    Refused(Vec<ToShard>),
}

fn counter(user: UserId) -> usize {
    usize::try_from(user.0 % COUNTERS as u64).expect("below the counters")
}

fn bytes_of(to: &ToShard) -> usize {
    let request = to.request.describe();
    request.content_bytes + request.list_bytes + REQUEST_BYTES
}

#[cfg(test)]
mod tests {
    use chat_proto::ids::ShardId;

    use super::*;
    use crate::runtime::fixtures::simulated::nth;
    use crate::runtime::fixtures::simulated::requests::short_read;

    /// A read request that costs a little over 50 units.
    fn page(user: u64, req: u32) -> ToShard {
        let session = nth(user);
        let request = short_read(session, req, UserId(user));
        ToShard {
            shard: ShardId(1),
            epoch: 1,
            request,
        }
    }

    fn who(to: &ToShard) -> (u64, u32) {
        match &to.request {
            Request::Read { origin, .. } => (u64::from(origin.session.number), origin.req),
            other => panic!("{other:?}"),
        }
    }

    /// A queue whose quantum is `pages` pages, and whose passes have no limit.
    fn fair_queue(pages: u32) -> FairQueue {
        FairQueue::new(pages * page(1, 0).request.describe().units, u32::MAX)
    }

    /// A user's counter is reset at each poll, but a new request must not overtake that user's queued
    /// ones.
    #[test]
    fn what_comes_later_waits_behind_what_waits_of_the_same_user() {
        let mut fair_queue = fair_queue(1);
        assert!(matches!(fair_queue.admit(page(1, 1), 0), Admitted::Now(_)));
        assert!(matches!(fair_queue.admit(page(1, 2), 0), Admitted::Later));
        fair_queue.begin_pass();
        assert!(matches!(fair_queue.admit(page(1, 3), 0), Admitted::Later));
        assert!(matches!(fair_queue.admit(page(2, 1), 0), Admitted::Now(_)));
        let served = std::iter::from_fn(|| fair_queue.next(0));
        let served: Vec<_> = served.map(|to| who(&to)).collect();
        assert_eq!(served, [(1, 2), (1, 3)]);
    }

    /// The next user gets a full quantum.
    #[test]
    fn a_turn_that_ends_early_is_not_taken_from_the_next_user() {
        let mut fair_queue = fair_queue(3);
        for (user, pages) in [(1, 3 + 2), (2, 3 + 4), (3, 3 + 1)] {
            for req in 1..=pages {
                fair_queue.admit(page(user, req), 0);
            }
        }
        fair_queue.begin_pass();
        let served = std::iter::from_fn(|| fair_queue.next(0));
        let served: Vec<_> = served.map(|to| who(&to).0).collect();
        assert_eq!(served, [1, 1, 2, 2, 2, 3, 2]);
    }

    /// Refusing the oldest would drop the first of a client's messages and keep the later ones.
    #[test]
    fn where_too_much_waits_the_newest_of_who_has_most_is_refused() {
        let mut fair_queue = fair_queue(1);
        let fit = u32::try_from(MAX_WAITING_BYTES / REQUEST_BYTES).unwrap();
        for req in 0..=fit {
            assert!(!matches!(
                fair_queue.admit(page(1, req), 0),
                Admitted::Refused(_)
            ));
        }
        fair_queue.admit(page(2, 1), 0);
        let Admitted::Refused(refused) = fair_queue.admit(page(2, 2), 0) else {
            panic!("there was room");
        };
        let refused: Vec<_> = refused.iter().map(who).collect();
        assert_eq!(refused, [(1, fit)]);
    }
}
