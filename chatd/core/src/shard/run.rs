//! Applies the commands of one log entry, or of several, one after the other: each sees what
//! those before it wrote, and the store gets all writes at once. Beside the store
//! stands a [`Cache`] of the rows that nearly every command reads; it changes nothing of what is
//! found, only where.

use bytes::Bytes;
use chat_wire::ids::ShardId;
use std::collections::BTreeMap;

use crate::{
    command::{Batch, Command},
    shard::{
        effects::{Context, Effects},
        found::{Found, Rows},
        keys,
        step::drive,
    },
    store::{Direction, Key, Range, Row, ShardStore, Unreadable, Value, Write},
};

mod written;

use written::Written;

/// The entries that are being applied. Drop it without [`Run::finish`] and nothing happened.
#[derive(Debug)]
pub(crate) struct Run<'a, S> {
    over: Over<'a, S>,
    found: Found,
}

impl<'a, S: ShardStore> Run<'a, S> {
    /// Nothing is applied yet.
    pub(crate) fn new(store: &'a S, cache: &'a mut Cache) -> Self {
        Self {
            over: Over {
                store,
                cache,
                payloads: Vec::new(),
                written: Written::default(),
            },
            found: Found::default(),
        }
    }

    /// Applies the entry at `position`, which is higher than those before.
    ///
    /// # Errors
    /// [`Unreadable`] if a row cannot be read or verified: all of it must be dropped.
    pub(crate) fn entry(
        &mut self,
        shard: ShardId,
        position: u64,
        payload: &Bytes,
        batch: &Batch,
    ) -> Result<Vec<Effects>, Unreadable> {
        self.over.payloads.push((position, payload.clone()));
        let mut all = Vec::with_capacity(batch.items.len());
        for item in batch.items.iter().flatten() {
            let context = Context {
                shard,
                position,
                rules: batch.rules,
                ts_ms: batch.ts_ms,
                epoch: batch.epoch,
                body_offset: item.body_offset,
                body: &item.body,
            };
            all.push(self.step(&context, &item.command)?);
        }
        Ok(all)
    }

    /// Rows that are to be written.
    pub(crate) fn rows(&self) -> usize {
        self.over.written.len()
    }

    /// Applies one command. Its writes are kept here: those of the effects are empty.
    ///
    /// # Errors
    /// [`Unreadable`] if a row cannot be read or verified: all of it must be dropped.
    pub(crate) fn step(
        &mut self,
        context: &Context<'_>,
        command: &Command,
    ) -> Result<Effects, Unreadable> {
        let mut effects = drive(context, command, &mut self.found, &mut self.over)?;
        for write in effects.writes.drain(..) {
            self.over.written.push(write);
        }
        Ok(effects)
    }

    /// What the store has to apply, in this order.
    #[must_use]
    pub(crate) fn finish(self) -> Vec<Write> {
        let Over { cache, written, .. } = self.over;
        let writes = written.into_writes();
        for write in &writes {
            cache.written(&write.key, write.value.as_ref());
        }
        writes
    }
}

/// A store under the writes of the commands before.
#[derive(Debug)]
struct Over<'a, S> {
    store: &'a S,
    cache: &'a mut Cache,
    /// By position.
    payloads: Vec<(u64, Bytes)>,
    written: Written,
}

impl<S> Over<'_, S> {
    fn as_row(&self, value: &Value) -> Row {
        let body = value.body.map(|place| {
            let entered = |(position, _): &(u64, Bytes)| *position;
            let at = self.payloads.binary_search_by_key(&place.position, entered);
            let payload = &self.payloads[at.expect("the row was written here")].1;
            let from = place.offset as usize;
            payload.slice(from..from + place.len as usize)
        });
        Row {
            header: value.header.clone(),
            body,
        }
    }
}

impl<S: ShardStore> Rows for Over<'_, S> {
    fn row(&mut self, key: &Key) -> Result<Option<Row>, Unreadable> {
        self.written.index(key, key);
        if let Some(written) = self.written.get(key) {
            return Ok(written.as_ref().map(|value| self.as_row(value)));
        }
        if let Some(row) = self.cache.row(key) {
            return Ok(row);
        }
        let row = self.store.get(key)?;
        self.cache.read(key, row.as_ref());
        Ok(row)
    }

    fn rows(&mut self, range: &Range) -> Result<Vec<(Key, Row)>, Unreadable> {
        if range.from > range.to {
            return Ok(Vec::new());
        }
        self.written.index(&range.from, &range.to);
        let written = || self.written.range(&range.from, &range.to);
        if written().next().is_none() {
            return self.store.range(range);
        }
        let deleted = written().filter(|(_, value)| value.is_none()).count();
        let limit = range.limit.saturating_add(deleted);
        let mut merged: BTreeMap<_, _> = self
            .store
            .range(&Range { limit, ..*range })?
            .into_iter()
            .collect();
        for (key, value) in written() {
            match value {
                Some(value) => merged.insert(*key, self.as_row(value)),
                None => merged.remove(key),
            };
        }
        Ok(match range.direction {
            Direction::Rising => merged.into_iter().take(range.limit).collect(),
            Direction::Falling => merged.into_iter().rev().take(range.limit).collect(),
        })
    }
}

/// Small rows of one shard that were read or written lately: heads, profiles,
/// settings, groups. A fixed number of slots; a row that needs a taken slot takes it.
/// It must be made anew whenever the store changes by anything but applying
/// [`Run::finish`]'s writes.
#[derive(Clone, Debug)]
pub(crate) struct Cache {
    slots: Vec<Option<(Key, Option<Bytes>)>>,
}

impl Cache {
    /// A cache of at least this many slots, 1 at least.
    #[must_use]
    pub(crate) fn new(slots: usize) -> Self {
        Self {
            slots: vec![None; slots.next_power_of_two()],
        }
    }

    fn row(&self, key: &Key) -> Option<Option<Row>> {
        if !is_cached(key.family) {
            return None;
        }
        match &self.slots[self.slot(key)] {
            Some((cached, header)) if cached == key => {
                Some(header.clone().map(|header| Row { header, body: None }))
            }
            _ => None,
        }
    }

    fn read(&mut self, key: &Key, row: Option<&Row>) {
        if row.is_none_or(|row| row.body.is_none()) {
            self.put(key, row.map(|row| &row.header));
        }
    }

    fn written(&mut self, key: &Key, value: Option<&Value>) {
        self.put(key, value.map(|value| &value.header));
    }

    // Copies: a slice would keep a whole block or entry in memory.
    fn put(&mut self, key: &Key, header: Option<&Bytes>) {
        if is_cached(key.family) {
            let slot = self.slot(key);
            self.slots[slot] = Some((*key, header.map(|bytes| Bytes::copy_from_slice(bytes))));
        }
    }

    fn slot(&self, key: &Key) -> usize {
        let sub = key.sub();
        let mut hash = key.inbox ^ u64::from(key.family).rotate_left(32);
        for at in (0..sub.len()).step_by(8) {
            hash = chat_wire::ids::mix64(hash ^ keys::word(sub, at));
        }
        // Inbox keys are mixed, and the shard's own rows are few.
        let hash = hash ^ hash >> 32;
        usize::try_from(hash & 0xffff_ffff).expect("32 bits") & (self.slots.len() - 1)
    }
}

/// Rows without bodies that are read again and again; not those that are new with
/// every message.
const fn is_cached(family: u8) -> bool {
    matches!(
        family,
        keys::PROFILE
            | keys::DEVICE
            | keys::HEAD
            | keys::MARK
            | keys::CONVERSATION
            | keys::GROUP
            | keys::MEMBER
            | keys::MEMBER_MARK
            | keys::GROUP_HEAD
            | keys::OUTBOX_STATE
            | keys::SOURCE
            | keys::SETTINGS
            | keys::LAST
            | keys::INCARNATION
    )
}

#[cfg(test)]
mod tests;
