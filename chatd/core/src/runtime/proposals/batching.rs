//! Batches a leader's commands into one log entry for each pass, and tracks who waits for each command.
//!
//! There are two bounded queues. Requests of sessions go before background commands, which are
//! deliveries from other shards, marks and confirmations. A part of each entry is kept for
//! background commands so that they never starve, and they leave WAL space for the next requests.
//! A request waits for all entries before its own, so an entry and the background commands in flight are limited by
//! their estimated rows.
//!
//! An entry costs every replica far more than one more command in it. Sent copies, marks, cursors and
//! confirmations are therefore piggybacked on the next urgent entry, or leave after [`MAX_LINGER_MS`]. They
//! come first in that entry, because otherwise a reply could precede its question in an inbox.

use std::collections::VecDeque;

use bytes::Bytes;

use super::draft::Draft;
use super::queue::{MAX_PIGGYBACKED, MAX_QUEUED, Queue, Queued, Waiter};
use crate::base::plant::is_planted;
use crate::base::time::Now;
use crate::replication::store::ShardStore;
use crate::runtime::interface::HostSettings;
use crate::runtime::replica_state::ReplicaState;
use crate::runtime::storage::wal_space::{WAL_SPACE_RETRY_MS, WalSpace};
use crate::runtime::timers::align;
use crate::runtime::work::Joins;
use crate::schema::command::{BatchBuilder, Command};

/// The longest time that a command lingers to be piggybacked. A receipt lingers in two shards after its batch of
/// ACKs, and must arrive within half a second. A graceful shutdown waits 200 ms for the last such batch.
pub(super) const MAX_LINGER_MS: u64 = 120;
/// Lingering also ends when the bodies reach this size.
const MAX_PIGGYBACKED_BYTES: usize = 32 * 1024;
/// The most entries that are proposed and not applied. While the disk is slow, the next entries grow instead.
const MAX_ENTRIES_IN_FLIGHT: usize = 8;
/// A shard whose oldest entry in flight is this old refuses requests, which would only wait and hold
/// memory.
pub(crate) const MAX_AGE_MS: u64 = 3_000;

/// The window grows by one entry for each multiple of this time that a commit takes. Otherwise slow disks and links
/// would limit the throughput.
const COMMIT_MS_PER_ENTRY: usize = 16;
/// After this time without an entry, a slow commit is not the result of the shard's own load.
const IDLE_MS: u64 = 250;
/// A shard that is never idle for `IDLE_MS` samples its commit time this often, or it would not notice a slower disk.
const SAMPLE_MS: u64 = 1_000;

/// An entry in flight.
#[derive(Debug, Default)]
struct Proposed {
    position: u64,
    term: u64,
    since_ms: u64,
    /// No other entry was in flight, so this one measures a commit without a queue.
    is_sample: bool,
    /// The estimated rows of its background commands.
    own_rows: usize,
    joins: Vec<Joins>,
    waiters: Vec<Waiter>,
}

/// A leader's queued commands and its entries in flight.
#[derive(Debug, Default)]
pub(crate) struct Proposals {
    /// Requests of sessions, and the commands that a shard needs before it serves.
    asked: Queue,
    /// Background commands, which are retried if they are dropped.
    own: Queue,
    /// Until when the queued commands may linger.
    lingers_until_ms: Option<u64>,
    in_flight: VecDeque<Proposed>,
    /// Since when the first command has found no WAL space.
    short_since_ms: Option<u64>,
    /// When to check for WAL space again.
    recheck_ms: u64,
    /// The time of a commit without a queue. It falls at once and rises slowly.
    commit_ms: Option<usize>,
    /// When an entry was last applied.
    applied_ms: u64,
    /// When the last sample of a commit was proposed.
    sampled_ms: u64,
    /// The background commands in flight fill the window.
    is_window_full: bool,
}

impl Proposals {
    /// Adds a command.
    ///
    /// # Errors
    /// Gives the waiter back if the queue is full.
    pub(crate) fn push(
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
        self.queue_of(&queued).push(queued)
    }

    fn queue_of(&mut self, queued: &Queued) -> &mut Queue {
        if queued.is_asked() {
            &mut self.asked
        } else {
            &mut self.own
        }
    }

    /// Ends the lingering by `by_ms` at the latest.
    pub(crate) fn hurry(&mut self, by_ms: u64) {
        self.lingers_until_ms = Some(
            self.lingers_until_ms
                .map_or(by_ms, |until| until.min(by_ms)),
        );
    }

    /// Adds a command that nobody waits for. Returns false if the queue is full.
    pub(crate) fn push_own(&mut self, command: impl Into<Command>, body: Bytes) -> bool {
        self.push(command, body, Waiter::Nobody).is_ok()
    }

    pub(crate) fn queued(&self) -> usize {
        self.asked.commands.len() + self.own.commands.len()
    }

    /// Whether no command is queued or in flight.
    pub(crate) fn is_idle(&self) -> bool {
        self.queued() == 0 && self.in_flight.is_empty()
    }

    /// The memory of the queued commands.
    pub(crate) fn bytes(&self) -> usize {
        self.asked.bytes + self.own.bytes + self.queued() * size_of::<Queued>()
    }

    /// The number of free slots in the background queue.
    pub(crate) fn places(&self) -> usize {
        MAX_QUEUED - self.own.commands.len()
    }

    /// Whether acknowledgements of devices wait in the background queue.
    pub(crate) fn has_acks(&self) -> bool {
        let mut commands = self.own.commands.iter();
        commands.any(|it| matches!(it.command, Command::Acks(_)))
    }

    /// Whether another entry may be proposed now.
    fn can_propose(&self) -> bool {
        self.in_flight.len() < MAX_ENTRIES_IN_FLIGHT
            && !(self.is_window_full && self.asked.commands.is_empty())
    }

    /// The time of a commit without a queue.
    pub(crate) fn commit_ms(&self) -> u64 {
        self.commit_ms.unwrap_or(0) as u64
    }

    /// The rows in flight that keep the shards busy during a commit.
    pub(crate) fn window_rows(&self, settings: &HostSettings) -> usize {
        let entries_ms = self.commit_ms.unwrap_or(0).clamp(
            COMMIT_MS_PER_ENTRY,
            MAX_ENTRIES_IN_FLIGHT * COMMIT_MS_PER_ENTRY,
        );
        settings.entry_rows() * entries_ms / COMMIT_MS_PER_ENTRY
    }

    /// Whether an entry has been in flight for too long, because a disk hangs, the quorum is slow or
    /// flushes are behind.
    pub(crate) fn is_stalled(&self, now_ms: u64) -> bool {
        let oldest = self.in_flight.front();
        oldest.is_some_and(|oldest| now_ms >= oldest.since_ms + MAX_AGE_MS)
    }

    /// Whether all queued commands may keep lingering.
    fn lingers(&self, now_ms: u64) -> bool {
        let may_wait = self.asked.commands.is_empty()
            && self.own.urgent == 0
            && self.own.commands.len() < MAX_PIGGYBACKED
            && self.own.bytes < MAX_PIGGYBACKED_BYTES;
        may_wait && self.lingers_until_ms.is_some_and(|until| now_ms < until)
    }

    /// Whether a queued command can be proposed at once.
    pub(crate) fn has_more(&self, now_ms: u64) -> bool {
        self.queued() > 0 && self.can_propose() && !self.is_short() && !self.lingers(now_ms)
    }

    /// Whether the first command finds no WAL space.
    pub(crate) const fn is_short(&self) -> bool {
        self.short_since_ms.is_some()
    }

    /// Since when the first command has found no WAL space.
    pub(crate) const fn short_since_ms(&self) -> Option<u64> {
        self.short_since_ms
    }

    /// When lingering ends, or when to check for WAL space again.
    pub(crate) fn due_ms(&self) -> Option<u64> {
        let lingers_until = self.lingers_until_ms.filter(|_| self.can_propose());
        self.short_since_ms
            .map_or(lingers_until, |_| Some(self.recheck_ms))
    }

    /// Proposes one entry of queued commands, as far as WAL space allows. Returns the number of
    /// commands, or 0 if nothing was proposed.
    pub(crate) fn propose<S: ShardStore>(
        &mut self,
        state: &mut ReplicaState<S>,
        now: Now,
        epoch: u32,
        settings: &HostSettings,
        wal_space: &mut WalSpace,
    ) -> u32 {
        let in_flight = self.in_flight.iter().map(|it| it.own_rows).sum();
        let free_rows = self.window_rows(settings).saturating_sub(in_flight);
        self.is_window_full = free_rows == 0;
        let is_empty = self.queued() == 0;
        if is_empty {
            self.short_since_ms = None;
            self.lingers_until_ms = None;
        } else {
            self.hurry(align(now.mono_ms + MAX_LINGER_MS));
        }
        // This is set even if nothing can be proposed, or a shard without WAL space would spin.
        self.recheck_ms = now.mono_ms + WAL_SPACE_RETRY_MS;
        let can_propose = self.can_propose() && state.replica.is_leader();
        if is_empty || !can_propose || self.lingers(now.mono_ms) {
            return 0;
        }
        let batch = BatchBuilder::with_rules(state.rules(), now.unix_ms, epoch);
        let joins = self
            .in_flight
            .iter()
            .flat_map(|it| &it.joins)
            .copied()
            .collect();
        let mut draft = Draft::new(batch, state.replica.store(), settings, joins);
        draft.fill(&mut self.asked, &mut self.own, free_rows, wal_space);
        let Draft {
            batch,
            taken,
            own_rows,
            joins,
            uses_reserve,
            ..
        } = draft;
        let count = batch.count();
        let take = |bytes| {
            if uses_reserve {
                wal_space.take_reserve(bytes)
            } else {
                wal_space.take(bytes)
            }
        };
        let place = (!batch.is_empty())
            .then(|| propose_entry(state, batch, take))
            .flatten();
        let Some((position, term)) = place else {
            if is_planted!(ForgetsRefused) {
                return 0;
            }
            for queued in taken.into_iter().rev() {
                self.queue_of(&queued).put_back(queued);
            }
            self.short_since_ms.get_or_insert(now.mono_ms);
            return 0;
        };
        // Requests go first, so if none of them fit, they are what lacks space.
        let is_short = !taken.iter().any(Queued::is_asked) && !self.asked.commands.is_empty();
        self.short_since_ms = is_short.then(|| self.short_since_ms.unwrap_or(now.mono_ms));
        // Commands that did not fit linger no longer.
        self.lingers_until_ms = (self.queued() > 0).then_some(now.mono_ms);
        let is_sample = self.in_flight.is_empty()
            && now.mono_ms >= (self.applied_ms + IDLE_MS).min(self.sampled_ms + SAMPLE_MS);
        if is_sample {
            self.sampled_ms = now.mono_ms;
        }
        self.in_flight.push_back(Proposed {
            position,
            term,
            since_ms: now.mono_ms,
            is_sample,
            own_rows,
            joins,
            waiters: taken.into_iter().map(|queued| queued.waiter).collect(),
        });
        self.is_window_full = own_rows >= free_rows;
        count
    }

    /// Proposes a command in its own entry, ahead of the queues. It uses the WAL reserve. Returns false
    /// if Raft refuses it.
    pub(crate) fn propose_alone<S: ShardStore>(
        &mut self,
        state: &mut ReplicaState<S>,
        command: &Command,
        now: Now,
        epoch: u32,
        wal_space: &mut WalSpace,
    ) -> bool {
        let mut batch = BatchBuilder::with_rules(state.rules(), now.unix_ms, epoch);
        batch.push(command, &[]);
        let place = propose_entry(state, batch, |bytes| wal_space.take_reserve(bytes));
        let Some((position, term)) = place else {
            return false;
        };
        self.in_flight.push_back(Proposed {
            position,
            term,
            since_ms: now.mono_ms,
            ..Proposed::default()
        });
        true
    }

    /// Drops the background commands, for a shutdown or the end of leadership. Their sources resend
    /// them.
    pub(crate) fn drop_own(&mut self) {
        self.own = Queue::default();
        self.lingers_until_ms = None;
    }

    /// Drops the queued requests of sessions, and returns their waiters.
    pub(crate) fn take_queued_waiters(&mut self) -> Vec<Waiter> {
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

    /// Takes the waiters of the commands that are applied now, which are all but those `left` of the entry with this
    /// log index and term. The waiters of entries that will never be applied are put into `lost`.
    pub(crate) fn take(
        &mut self,
        now_ms: u64,
        position: u64,
        term: u64,
        left: usize,
        lost: &mut Vec<Waiter>,
    ) -> Vec<Waiter> {
        while let Some(mut first) = self.in_flight.pop_front_if(|it| it.position <= position) {
            (self.is_window_full, self.applied_ms) = (false, now_ms);
            if (first.position, first.term) != (position, term) {
                lost.extend(first.waiters);
                continue;
            }
            let took_ms =
                usize::try_from(now_ms.saturating_sub(first.since_ms)).unwrap_or(usize::MAX);
            let may_rise = std::mem::take(&mut first.is_sample);
            let most_ms = self
                .commit_ms
                .map(|ms| if may_rise { ms + ms / 4 + 1 } else { ms });
            self.commit_ms = Some(most_ms.map_or(took_ms, |ms| ms.min(took_ms)));
            if left == 0 {
                return first.waiters;
            }
            let rest = first
                .waiters
                .split_off(first.waiters.len().saturating_sub(left));
            let waiters = std::mem::replace(&mut first.waiters, rest);
            self.in_flight.push_front(first);
            return waiters;
        }
        Vec::new()
    }

    /// Returns every waiter once. Queued requests are dropped, and entries in flight still take effect.
    pub(crate) fn take_waiters(&mut self) -> Vec<Waiter> {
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

    /// Drops all commands and returns their waiters, when leadership ends or the shard stops.
    pub(crate) fn take_all(&mut self) -> Vec<Waiter> {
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

/// Returns the log index and term of the entry, or `None` if Raft refuses it.
fn propose_entry<S: ShardStore>(
    state: &mut ReplicaState<S>,
    batch: BatchBuilder,
    take: impl FnOnce(usize) -> u64,
) -> Option<(u64, u64)> {
    let payload = batch.finish();
    let bytes = payload.len();
    let (position, term) = state.replica.propose(payload)?;
    state.unsent.proposed(position, term, take(bytes));
    Some((position, term))
}

#[cfg(test)]
mod tests;
