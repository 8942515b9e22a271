//! Applies the commands of one or more log entries in order. Each command sees the writes of those before
//! it, and the store receives all writes at once. A [`Cache`] holds the rows that nearly every command
//! reads, and never changes a result.

mod cache;
mod invariants;
mod written;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    mem,
};

use bytes::Bytes;
use chat_proto::ids::{GroupId, InboxKey, ShardId};

use self::written::Written;
use super::dispatch::commands::step;
use crate::replication::store::{
    CachedRead as _, Direction, Key, Range, ReadRows as _, Row, ShardStore, UncachedRead,
    Unreadable, Value, Write,
};
use crate::schema::command::{Batch, Command, Item};
use crate::schema::rows::{family, keys};
use crate::schema::settings::Settings;
use crate::schema::view::{self, Context, Members, Rows, Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::effects::Effects;

pub(crate) use cache::Cache;

/// The number of rows that a SEND writes. Most other commands write fewer.
const COMMAND_ROWS: usize = 7;

/// The application of consecutive log entries. Dropping it without [`Run::finish`] leaves the store
/// unchanged.
#[derive(Debug)]
pub(crate) struct Run<'a, S> {
    over: RefCell<OverlaidStore<'a, S>>,
    /// The cached settings row, which every command reads.
    settings: Option<Settings>,
    /// The writes and effects of the last command.
    changes: Changes,
    /// The members of groups whose rows a rehearsal has looked for.
    rehearsed: BTreeSet<InboxKey>,
    /// The most rows that one command has written.
    pub(crate) largest_command_rows: usize,
}

impl<'a, S: ShardStore> Run<'a, S> {
    pub(crate) fn new(store: &'a S, cache: &'a mut Cache) -> Self {
        Self {
            over: RefCell::new(OverlaidStore {
                store,
                cache,
                payloads: Vec::new(),
                written: Written::default(),
                uncached: None,
                members: None,
            }),
            settings: None,
            changes: Changes::default(),
            rehearsed: BTreeSet::new(),
            largest_command_rows: 0,
        }
    }

    /// Without blocking, a read that needs the disk fails as [`Unreadable`], and is recorded.
    pub(crate) fn blocking(mut self, blocks: bool) -> Self {
        self.over.get_mut().uncached = (!blocks).then(Vec::new);
        self
    }

    /// Whether a read has needed the disk. If so, no result may be used.
    pub(crate) fn missed_cache(&self) -> bool {
        self.over
            .borrow()
            .uncached
            .as_ref()
            .is_some_and(|it| !it.is_empty())
    }

    /// The reads that have needed the disk.
    pub(crate) fn into_uncached(self) -> Vec<UncachedRead> {
        self.over.into_inner().uncached.unwrap_or_default()
    }

    /// Runs an entry, up to `max_rows`, only to find the reads that need the disk. A command that fails is skipped.
    pub(crate) fn rehearse(
        &mut self,
        shard: ShardId,
        position: u64,
        payload: &Bytes,
        batch: &Batch,
        max_rows: usize,
    ) {
        self.over
            .get_mut()
            .payloads
            .push((position, payload.clone()));
        for item in batch.items.iter().flatten() {
            if self.rows() >= max_rows {
                break;
            }
            self.over.get_mut().members = Some(Vec::new());
            let mut command = item.command.clone();
            // A delivery would otherwise stop at the gap that a skipped one has left.
            if let Command::Deliver(deliver) = &mut command {
                deliver.confirmed = deliver.number.saturating_sub(1);
            }
            drop(self.command(&context(shard, position, batch, item), &command));
            // A fan-out reads these rows of each member, and would need a round for each.
            let reads_profiles = self.settings.as_ref().is_some_and(|it| it.known_users_only);
            let over = self.over.get_mut();
            let members = over.members.take().unwrap_or_default();
            for member in members.into_iter().filter(|it| self.rehearsed.insert(*it)) {
                let profile = reads_profiles.then(|| keys::profile(member));
                for key in profile.into_iter().chain([keys::head(member)]) {
                    drop(over.value(&key, &mut |_| {}));
                }
            }
        }
    }

    /// Applies commands of the entry at `position`, which is higher than those before, until the run has `max_rows`.
    /// `each` receives the effects of each command. Returns the number of items that are done.
    ///
    /// # Errors
    /// [`Unreadable`] if a row cannot be read or verified: the whole `Run` must then be dropped.
    pub(crate) fn entry(
        &mut self,
        shard: ShardId,
        position: u64,
        payload: &Bytes,
        batch: &Batch,
        max_rows: usize,
        mut each: impl FnMut(&mut Effects),
    ) -> Result<usize, Unreadable> {
        let over = self.over.get_mut();
        over.payloads.push((position, payload.clone()));
        over.written
            .reserve(max_rows.min(batch.items.len() * COMMAND_ROWS));
        self.changes.writes.reserve(COMMAND_ROWS);
        for (done, item) in (1..).zip(&batch.items) {
            let Some(item) = item else { continue };
            self.command(&context(shard, position, batch, item), &item.command)?;
            each(&mut self.changes.effects);
            if self.rows() >= max_rows {
                return Ok(done);
            }
        }
        Ok(batch.items.len())
    }

    /// The number of rows that are to be written or loaded.
    pub(crate) fn rows(&self) -> usize {
        let over = self.over.borrow();
        over.written.len() + over.uncached.as_ref().map_or(0, Vec::len)
    }

    /// Applies one command. Its writes stay pending in this `Run`.
    ///
    /// # Errors
    /// [`Unreadable`] if a row cannot be read or verified: the whole `Run` must then be dropped.
    pub(crate) fn step(
        &mut self,
        context: &Context<'_>,
        command: &Command,
    ) -> Result<Effects, Unreadable> {
        self.command(context, command)?;
        Ok(mem::take(&mut self.changes.effects))
    }

    fn command(&mut self, context: &Context<'_>, command: &Command) -> Result<(), Unreadable> {
        if self.settings.is_none() {
            self.settings = view::read(&self.over, &keys::settings())?;
        }
        let shard = View::new(context, &self.over, self.settings.as_ref());
        step(&shard, command, &mut self.changes)?;
        if cfg!(debug_assertions) {
            invariants::check(&shard, command, &self.changes);
        }
        self.largest_command_rows = self.largest_command_rows.max(self.changes.writes.len());
        for write in self.changes.writes.drain(..) {
            if write.key.family == family::SETTINGS {
                self.settings = None;
            }
            self.over.get_mut().written.push(write);
        }
        Ok(())
    }

    /// Updates the cache, and returns the writes that the store has to apply, in order.
    #[must_use]
    pub(crate) fn finish(self) -> Vec<Write> {
        let OverlaidStore { cache, written, .. } = self.over.into_inner();
        let writes = written.into_writes();
        for write in &writes {
            cache.put(&write.key, write.value.as_ref().map(|it| &it.header[..]));
        }
        writes
    }
}

fn context<'a>(shard: ShardId, position: u64, batch: &Batch, item: &'a Item) -> Context<'a> {
    Context {
        shard,
        position,
        rules: batch.rules,
        ts_ms: batch.ts_ms,
        epoch: batch.epoch,
        body_offset: item.body_offset,
        body: &item.body,
    }
}

/// A store overlaid with the writes of earlier commands.
#[derive(Debug)]
struct OverlaidStore<'a, S> {
    store: &'a S,
    cache: &'a mut Cache,
    /// The payload of each entry, sorted by log index.
    payloads: Vec<(u64, Bytes)>,
    written: Written,
    /// The reads that have needed the disk, or `None` if reads may block.
    uncached: Option<Vec<UncachedRead>>,
    /// In a rehearsal, the inboxes in the rosters that the command has read.
    members: Option<Vec<InboxKey>>,
}

// Reading fills the cache and the indexes of writes, which no command can observe.
impl<S: ShardStore> Rows for RefCell<OverlaidStore<'_, S>> {
    fn value(&self, key: &Key, look: &mut dyn FnMut(&[u8])) -> Result<(), Unreadable> {
        self.borrow_mut().value(key, look)
    }

    fn range(&self, range: &Range) -> Result<Vec<(Key, Row)>, Unreadable> {
        self.borrow_mut().rows(range)
    }

    fn roster(&self, group: GroupId, read: &dyn Fn() -> Stepped<Members>) -> Stepped<Members> {
        let over = self.borrow();
        // The cache follows only the store, and a rehearsal has to see the rows that it reads.
        let may_cache = !over.written.has_family(family::ROSTER) && over.members.is_none();
        if let Some(members) = over.cache.roster(group).filter(|_| may_cache) {
            return Ok(members);
        }
        drop(over);
        let members = read()?;
        if may_cache {
            self.borrow_mut().cache.put_roster(group, members.clone());
        }
        Ok(members)
    }
}

impl<S: ShardStore> OverlaidStore<'_, S> {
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

    fn stored_row(&mut self, key: &Key) -> Result<Option<Row>, Unreadable> {
        let Some(uncached) = &mut self.uncached else {
            return self.store.get(key);
        };
        let cached = self.store.cached();
        let row = cached.get(key);
        uncached.extend(cached.missed_cache().then_some(UncachedRead::Row(*key)));
        row
    }

    fn stored_rows(&mut self, range: &Range) -> Result<Vec<(Key, Row)>, Unreadable> {
        let Some(uncached) = &mut self.uncached else {
            return self.store.range(range);
        };
        let cached = self.store.cached();
        let rows = cached.range(range);
        uncached.extend(cached.missed_cache().then_some(UncachedRead::Range(*range)));
        if let (Some(members), Ok(rows), family::ROSTER) =
            (&mut self.members, &rows, range.from.family)
        {
            members.extend(rows.iter().map(|(key, _)| InboxKey(key.number(8))));
        }
        rows
    }

    fn value(&mut self, key: &Key, look: &mut dyn FnMut(&[u8])) -> Result<(), Unreadable> {
        let stored;
        let value = if let Some(written) = self.written.get(key) {
            written.as_ref().map(|value| &value.header[..])
        } else if let Some(cached) = self.cache.get(key) {
            cached
        } else {
            stored = self.stored_row(key)?;
            let value = stored.as_ref().map(|row| &row.header[..]);
            self.cache.put(key, value);
            value
        };
        if let Some(value) = value {
            look(value);
        }
        Ok(())
    }

    fn rows(&mut self, range: &Range) -> Result<Vec<(Key, Row)>, Unreadable> {
        if range.from > range.to {
            return Ok(Vec::new());
        }
        self.written.index(&range.from, &range.to);
        let written = || self.written.range(&range.from, &range.to);
        if written().next().is_none() {
            return self.stored_rows(range);
        }
        let deleted = written().filter(|(_, value)| value.is_none()).count();
        let limit = range.limit.saturating_add(deleted);
        let mut merged = BTreeMap::from_iter(self.stored_rows(&Range { limit, ..*range })?);
        for (key, value) in self.written.range(&range.from, &range.to) {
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

/// Applies one command over a store, and returns its effects and writes.
#[cfg(test)]
pub(crate) fn one(
    context: &Context<'_>,
    command: &Command,
    store: &impl ShardStore,
) -> Result<(Effects, Vec<Write>), Unreadable> {
    let mut cache = Cache::new(1);
    let mut run = Run::new(store, &mut cache);
    let effects = run.step(context, command)?;
    Ok((effects, run.finish()))
}

#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod tests;
