//! Decides which writes of one app a shard admits, and holds the others. Its conversations take turns.

use std::collections::{BTreeMap, VecDeque};

use chat_proto::ids::UserId;

use super::charge::{Balance, Charge, Pool};
use crate::rpc::request::Request;
use crate::runtime::work::MEMBER_ROWS;

/// A write is refused after it has waited for this long.
const MAX_WAIT_MS: u64 = 2_000;
/// A late heavy write pauses the heavy pool for this multiple of its delay, up to the time below. Otherwise the pool
/// would keep a node that is short of CPU saturated, and every other request would wait at each of its threads.
const PAUSE_FACTOR: u64 = 3;
const MAX_PAUSE_MS: u64 = 500;
/// The most memory of the held writes of an app. One conversation may use a quarter of it.
const MAX_HELD_BYTES: usize = 32 << 20;
/// An app may hold this much even while others have used up the node's memory for held writes.
const SURE_HELD_BYTES: usize = 256 << 10;
/// The bytes that a held write counts besides its content.
const HELD_BYTES: usize = 1024;

/// The limits of one app at one shard, in rows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The most rows of a light conversation. It is also the round-robin quantum of conversations with held writes.
    pub(crate) light: usize,
    /// The light and the heavy pool each admit a write while they are below their limit.
    pub(crate) light_pool: usize,
    pub(crate) heavy_pool: usize,
    /// A conversation with this many overdue rows waits.
    pub(crate) overdue: usize,
    /// A delivery that takes longer is late.
    pub(crate) lag_ms: u64,
    /// The time that a test node adds to the longest wait.
    pub(crate) grace_ms: u64,
}

/// A request that causes work at other shards.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) request: Request,
    /// The user whose writes stay in order, if any.
    pub(crate) actor: Option<UserId>,
    /// Whether the write overtakes the messages of other users, so that a flooded group can still be moderated.
    pub(crate) is_urgent: bool,
    pub(crate) changes_group: bool,
    pub(crate) rows: usize,
    pub(crate) content_bytes: usize,
    pub(crate) since_ms: u64,
}

impl Write {
    const fn bytes(&self) -> usize {
        self.content_bytes + HELD_BYTES
    }
}

/// The decision about a new write.
pub(crate) enum Decision {
    Admitted(Request, Charge),
    Held,
    Refused(Request),
}

#[derive(Debug, Default)]
struct Conversation {
    balance: Balance,
    held: VecDeque<Write>,
    held_bytes: usize,
}

impl Conversation {
    fn charge(&self, app: &Balance, write: &Write, pool: Pool) -> Charge {
        let mut charge = Charge::new(write.rows, pool, [app, &self.balance]);
        if write.changes_group {
            charge.mark_as_change();
        }
        charge
    }

    fn is_blocked(&self, write: &Write, limits: &Limits) -> bool {
        !write.is_urgent && self.balance.of(Pool::Overdue) >= limits.overdue
    }

    /// Whether no held write is blocked, and the held rows fit into the light limit together with those in flight.
    fn is_light(&self, limits: &Limits) -> bool {
        let mut rows = self.balance.of(Pool::Light) + self.balance.of(Pool::Heavy);
        self.held.iter().all(|write| {
            rows += write.rows;
            rows <= limits.light && !self.is_blocked(write, limits)
        })
    }

    /// For how long the oldest held write has waited. Only urgent ones can be ahead of it.
    fn waited_ms(&self, now_ms: u64) -> u64 {
        let ends = [self.held.front(), self.held.iter().find(|it| !it.is_urgent)];
        let since_ms = ends.into_iter().flatten().map(|it| it.since_ms).min();
        now_ms.saturating_sub(since_ms.unwrap_or(now_ms))
    }
}

/// The undelivered rows and the held writes of one app at one shard.
#[derive(Debug, Default)]
pub(crate) struct App {
    balance: Balance,
    conversations: BTreeMap<u64, Conversation>,
    /// The conversations with held writes, in the order of their turns.
    turns: VecDeque<u64>,
    /// The rows that the first conversation in `turns` has used of its quantum.
    turn_rows: usize,
    pub(crate) paused_until_ms: u64,
    pub(super) held_bytes: usize,
}

impl App {
    pub(crate) fn admit(
        &mut self,
        id: u64,
        write: Write,
        limits: &Limits,
        may_hold: bool,
    ) -> Decision {
        let has_room = self.has_room(write.since_ms, limits);
        let conversation = self.conversations.entry(id).or_default();
        let balance = &conversation.balance;
        if conversation.held.is_empty() && !conversation.is_blocked(&write, limits) {
            let rows = balance.of(Pool::Light) + balance.of(Pool::Heavy) + write.rows;
            let pool = if rows <= limits.light && self.balance.of(Pool::Light) < limits.light_pool {
                Some(Pool::Light)
            } else {
                (has_room && self.turns.is_empty()).then_some(Pool::Heavy)
            };
            if let Some(pool) = pool {
                let charge = conversation.charge(&self.balance, &write, pool);
                return Decision::Admitted(write.request, charge);
            }
        }
        // Behind a long queue the write would only be refused later.
        let is_long = conversation.held_bytes + write.bytes() > MAX_HELD_BYTES / 4
            || conversation.waited_ms(write.since_ms) >= MAX_WAIT_MS / 2 + limits.grace_ms;
        // A conversation's first write may use the half of the app's memory that later writes must leave free.
        let is_first = conversation.held.is_empty();
        let app_bytes = if may_hold {
            MAX_HELD_BYTES
        } else {
            SURE_HELD_BYTES
        };
        let most_bytes = app_bytes / if is_first || write.is_urgent { 1 } else { 2 };
        if self.held_bytes >= most_bytes || is_long && !is_first && !write.is_urgent {
            return Decision::Refused(write.request);
        }
        self.turns.extend(is_first.then_some(id));
        self.held_bytes += write.bytes();
        conversation.held_bytes += write.bytes();
        let mut place = conversation.held.len();
        if write.is_urgent {
            let own = conversation
                .held
                .iter()
                .rposition(|it| it.actor.is_some() && it.actor == write.actor);
            let urgent = conversation.held.iter().take_while(|it| it.is_urgent);
            place = urgent.count().max(own.map_or(0, |at| at + 1));
        }
        conversation.held.insert(place, write);
        Decision::Held
    }

    /// Whether the heavy pool admits a write.
    fn has_room(&mut self, now_ms: u64, limits: &Limits) -> bool {
        let late_ms = self.balance.take_lag_ms().saturating_sub(limits.lag_ms);
        if late_ms > 0 {
            let until_ms = now_ms + (PAUSE_FACTOR * late_ms).min(MAX_PAUSE_MS);
            self.paused_until_ms = self.paused_until_ms.max(until_ms);
        }
        now_ms >= self.paused_until_ms && self.balance.of(Pool::Heavy) < limits.heavy_pool
    }

    /// Takes the next held write for which a pool has room. `rows` estimates it anew, because its group may have
    /// been cold or smaller when it arrived. It is told whether a change of the group is not yet applied, and returns
    /// `None` for a write without effect.
    pub(crate) fn release(
        &mut self,
        now_ms: u64,
        limits: &Limits,
        rows: impl FnOnce(&Request, bool) -> Option<usize>,
    ) -> Option<(Request, Charge)> {
        let (place, pool) = if self.has_room(now_ms, limits) {
            self.advance_turn(limits).then_some((0, Pool::Heavy))?
        } else if self.balance.of(Pool::Light) < limits.light_pool {
            let is_light = |id| self.conversations[id].is_light(limits);
            (self.turns.iter().position(is_light)?, Pool::Light)
        } else {
            return None;
        };
        let conversation = self.conversations.get_mut(&self.turns[place])?;
        let mut write = conversation.held.pop_front()?;
        let rows = rows(&write.request, conversation.balance.is_changing());
        write.changes_group &= rows.is_some();
        write.rows = rows.unwrap_or(MEMBER_ROWS);
        self.held_bytes -= write.bytes();
        conversation.held_bytes -= write.bytes();
        let is_last = conversation.held.is_empty();
        if is_last {
            self.turns.remove(place);
        }
        if place == 0 {
            self.turn_rows = if is_last {
                0
            } else {
                self.turn_rows + write.rows
            };
        }
        let charge = conversation.charge(&self.balance, &write, pool);
        Some((write.request, charge))
    }

    /// Moves the conversation whose turn it is to the front. Returns false if every conversation is blocked.
    fn advance_turn(&mut self, limits: &Limits) -> bool {
        for _ in 0..=self.turns.len() {
            let Some(conversation) = self.turns.front().map(|id| &self.conversations[id]) else {
                break;
            };
            if self.turn_rows < limits.light
                && !conversation.is_blocked(&conversation.held[0], limits)
            {
                return true;
            }
            self.turn_rows = 0;
            self.turns.rotate_left(1);
        }
        false
    }

    /// Takes the writes that have waited for too long at `now_ms`, and forgets the idle conversations.
    pub(crate) fn expire(&mut self, now_ms: u64, grace_ms: u64, expired: &mut Vec<Request>) {
        self.conversations.retain(|_, conversation| {
            if conversation.waited_ms(now_ms) >= MAX_WAIT_MS + grace_ms {
                for write in std::mem::take(&mut conversation.held) {
                    if now_ms >= write.since_ms + MAX_WAIT_MS + grace_ms {
                        self.held_bytes -= write.bytes();
                        conversation.held_bytes -= write.bytes();
                        expired.push(write.request);
                    } else {
                        conversation.held.push_back(write);
                    }
                }
            }
            conversation.balance.has_charges() || !conversation.held.is_empty()
        });
        let holds = |id: &u64| {
            self.conversations
                .get(id)
                .is_some_and(|it| !it.held.is_empty())
        };
        self.turns.retain(holds);
    }

    pub(crate) fn is_holding(&self) -> bool {
        !self.turns.is_empty()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.conversations.is_empty()
    }

    /// Returns the held rows and the id of the conversation with the most held rows, and whether it is an import. Only
    /// conversations that have waited for `least_ms` count.
    pub(crate) fn heaviest(&self, now_ms: u64, least_ms: u64) -> Option<(usize, u64, bool)> {
        let waiting = self.turns.iter().map(|id| (&self.conversations[id], *id));
        let waiting = waiting.filter(|(it, _)| it.waited_ms(now_ms) >= least_ms);
        waiting
            .map(|(it, id)| {
                let is_import = matches!(it.held[0].request, Request::Import { .. });
                (it.held.iter().map(|it| it.rows).sum(), id, is_import)
            })
            .max()
    }

    pub(super) fn into_held(self) -> impl Iterator<Item = Request> {
        let held = self.conversations.into_values().flat_map(|it| it.held);
        held.map(|it| it.request)
    }
}

#[cfg(test)]
mod tests {
    use chat_proto::ids::SessionId;

    use super::*;

    const LIMITS: Limits = Limits {
        light: 8,
        light_pool: 4,
        heavy_pool: 100,
        overdue: 200,
        lag_ms: 20,
        grace_ms: 0,
    };

    /// Offers a user's write at time 0, and returns its charge if it is admitted.
    fn offer(app: &mut App, id: u64, rows: usize) -> Option<Charge> {
        let (session, user) = (SessionId::default(), UserId(id));
        let write = Write {
            request: Request::Detach { session, user },
            actor: Some(user),
            is_urgent: false,
            changes_group: false,
            rows,
            content_bytes: 0,
            since_ms: 0,
        };
        match app.admit(id, write, &LIMITS, true) {
            Decision::Admitted(_, charge) => Some(charge),
            Decision::Held | Decision::Refused(_) => None,
        }
    }

    #[test]
    fn a_held_light_write_passes_a_heavy_one_which_keeps_its_turn() {
        let mut app = App::default();
        let [heavy, _, light, _] =
            [(1, 100), (2, 100), (3, 4), (4, 4)].map(|(id, rows)| offer(&mut app, id, rows));
        assert!(app.release(0, &LIMITS, |_, _| Some(4)).is_none());
        drop(light);
        assert!(app.release(0, &LIMITS, |_, _| Some(4)).is_some());
        assert!(app.release(0, &LIMITS, |_, _| Some(4)).is_none());
        drop(heavy);
        let (request, _) = app.release(0, &LIMITS, |_, _| Some(100)).unwrap();
        assert!(matches!(request, Request::Detach { user, .. } if user == UserId(2)));
        assert!(!app.is_holding());
    }

    #[test]
    fn a_light_write_waits_for_the_overdue_rows_of_its_conversation() {
        let mut app = App::default();
        let mut overdue = offer(&mut app, 1, LIMITS.overdue).unwrap();
        overdue.set_overdue();
        let _heavy = offer(&mut app, 2, LIMITS.heavy_pool).unwrap();
        assert!(offer(&mut app, 1, 4).is_none());
        assert!(app.release(0, &LIMITS, |_, _| Some(4)).is_none());
        drop(overdue);
        assert!(app.release(0, &LIMITS, |_, _| Some(4)).is_some());
    }

    #[test]
    fn an_expired_write_frees_its_memory() {
        let (mut app, mut expired) = (App::default(), Vec::new());
        let _charges = [1, 2].map(|id| offer(&mut app, id, 100));
        app.expire(MAX_WAIT_MS - 1, 0, &mut expired);
        assert_eq!((expired.len(), app.held_bytes), (0, HELD_BYTES));
        app.expire(MAX_WAIT_MS, 0, &mut expired);
        assert_eq!((expired.len(), app.held_bytes), (1, 0));
    }
}
