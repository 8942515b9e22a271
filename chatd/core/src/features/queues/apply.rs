//! The durable queues of a shard: one for each webhook endpoint, and one for push notifications.
//!
//! The command that commits a message also appends its event, so no acknowledged message lacks one. An
//! event's row stays until it is delivered. A failed attempt adds a retry row, and the last one replaces
//! that with a dead letter. A full queue drops its oldest events, so it never refuses a message.

pub(crate) mod credentials;
pub(crate) mod divide;
pub(crate) mod mention;
pub(crate) mod notify;
pub(crate) mod push;
pub(crate) mod settle;
pub(crate) mod tokens;
pub(crate) mod webhooks;

use prost::Message as _;

use crate::replication::store::BodyRef;
use crate::schema::rows::family;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::queue::{self, Failure, QueueState, QueuedEvent, Share};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::effects::Notice;

/// The size limit of one queue in one shard.
pub(crate) const MAX_QUEUE_BYTES: u64 = 64 << 20;
/// What an event counts beyond its value and body.
const ROW_BYTES: usize = 64;

/// A queue that one command changes. A command does not see its own writes, so it opens a queue once.
pub(crate) struct Queue<'a> {
    shard: &'a View<'a>,
    id: u64,
    state: QueueState,
    /// The newest event before this command.
    stored_last: u64,
    /// Whether the queue had nothing due before this command.
    was_idle: bool,
}

impl<'a> Queue<'a> {
    pub(crate) fn open(shard: &'a View<'a>, id: u64) -> Stepped<Self> {
        let state: QueueState = shard
            .load(&keys::of_shard(family::QUEUE, &[id]))?
            .unwrap_or_default();
        Ok(Self {
            shard,
            id,
            state,
            stored_last: state.last,
            was_idle: state.pending() == 0 || state.undivided_from > 0,
        })
    }

    /// Opens a queue to which the settings or a policy subscribe.
    pub(crate) fn of_subscriber(shard: &'a View<'a>, id: u64) -> Stepped<Self> {
        let mut queue = Self::open(shard, id)?;
        if super::read::is_orphaned(shard.settings(), id, &queue.state) {
            (queue.state.is_in_policy, queue.was_idle) = (true, true);
        }
        Ok(queue)
    }

    /// Appends an event, after making room for it.
    pub(crate) fn push(
        &mut self,
        mut event: QueuedEvent,
        body: Option<BodyRef>,
        changes: &mut Changes,
    ) -> Stepped<()> {
        event.generation = self.shard.settings().map_or(0, |it| it.generation);
        event.queued_ms = self.shard.context.ts_ms;
        event.doublings = self.shard.map().doublings();
        let own = u32::try_from(event.encoded_len() + ROW_BYTES).expect("a value is below 4 KiB");
        event.bytes = own + body.map_or(0, |body| body.len);
        while self.state.bytes + u64::from(event.bytes) > MAX_QUEUE_BYTES
            && self.drop_oldest(changes)?
        {
            self.state.dropped += 1;
        }
        self.state.last += 1;
        self.state.version += 1;
        self.state.bytes += u64::from(event.bytes);
        let value = changes.encode(&event);
        changes.put_bytes(self.key(family::QUEUED_EVENT, self.state.last), value, body);
        Ok(())
    }

    /// Writes the queue's state, and wakes its dispatcher.
    pub(crate) fn close(self, changes: &mut Changes) {
        debug_assert!(
            self.state.cursor <= self.state.last,
            "the cursor is at an event"
        );
        changes.put(keys::of_shard(family::QUEUE, &[self.id]), &self.state);
        changes.notice(Notice::Queued {
            queue: self.id,
            version: self.state.version,
            starts: self.state.is_in_policy && self.was_idle && self.state.pending() > 0,
        });
    }

    fn key(&self, family: u8, number: u64) -> crate::replication::store::Key {
        keys::of_shard(family, &[self.id, number])
    }

    /// A stored event, unless it belongs to another shard.
    fn load_event(&self, number: u64) -> Stepped<Option<QueuedEvent>> {
        let event = self.shard.load(&self.key(family::QUEUED_EVENT, number))?;
        let own = Share {
            map: self.shard.map(),
            shard: self.shard.context.shard,
        };
        Ok(event.filter(|it| self.state.undivided_from == 0 || own.has(it)))
    }

    /// Whether an event before this one still waits for its first attempt.
    fn is_out_of_turn(&self, number: u64) -> Stepped<bool> {
        let next = self.state.cursor + 1;
        if number <= next || self.state.gaps == 0 {
            return Ok(number > next);
        }
        let [from, to] = [next, number - 1].map(|it| self.key(family::QUEUED_EVENT, it));
        Ok(!self.shard.range(&keys::headers(from, to, 1))?.is_empty())
    }

    /// Deletes the oldest event, whatever its state. Returns false if there is none.
    fn drop_oldest(&mut self, changes: &mut Changes) -> Stepped<bool> {
        let oldest = queue::range_from(family::QUEUED_EVENT, self.id, self.state.oldest, 1);
        let Some((key, row)) = self.shard.range(&oldest)?.pop() else {
            return Ok(false);
        };
        let number = key.number(8);
        debug_assert!(
            number <= self.stored_last,
            "a queue has no event beyond its last"
        );
        self.remove(number, &keys::decode(&key, &row)?, changes)?;
        self.state.oldest = number + 1;
        self.state.advance_to(number);
        Ok(true)
    }

    /// Deletes a stored event with its retry or dead letter.
    fn remove(&mut self, number: u64, event: &QueuedEvent, changes: &mut Changes) -> Stepped<()> {
        changes.delete(self.key(family::QUEUED_EVENT, number));
        self.state.bytes -= u64::from(event.bytes);
        if number > self.state.cursor {
            return Ok(());
        }
        if let Some(retry) = self.shard.load(&self.key(family::RETRY, number))? {
            self.unschedule(number, &retry, changes);
        } else if self.shard.has(&self.key(family::DEAD_LETTER, number))? {
            changes.delete(self.key(family::DEAD_LETTER, number));
            self.state.dead -= 1;
        }
        Ok(())
    }

    fn schedule(&mut self, number: u64, retry: &Failure, changes: &mut Changes) {
        changes.put(self.key(family::RETRY, number), retry);
        let by_time = keys::of_shard(family::RETRY_BY_TIME, &[self.id, retry.due_ms, number]);
        changes.put(by_time, &());
        if self.state.retrying == 0 || retry.due_ms < self.state.earliest_ms {
            self.state.earliest_ms = retry.due_ms;
        }
        self.state.retrying += 1;
    }

    fn unschedule(&mut self, number: u64, retry: &Failure, changes: &mut Changes) {
        changes.delete(self.key(family::RETRY, number));
        changes.delete(keys::of_shard(
            family::RETRY_BY_TIME,
            &[self.id, retry.due_ms, number],
        ));
        self.state.retrying -= 1;
    }
}
