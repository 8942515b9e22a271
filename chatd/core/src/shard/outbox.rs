//! A shard's outboxes, one per destination shard, including itself. An entry is a row keyed by
//! (destination, number), and is deleted when the destination confirms that it has applied it.
//!
//! Rows are numbered from 1, and numbers are never reused. A destination sees the row number plus `shift`.
//! `shift` is 0 until a new incarnation finds that the destination has applied entries which this shard has
//! lost. Numbers therefore rise even across incarnations, and one integer per pair of shards suffices for
//! deduplication.
//!
//! Each destination may have `outbox_bytes` of unconfirmed entries, each counted with its body and
//! [`ROW_BYTES`]. A command that would exceed this gets OVERLOADED and writes nothing. Lists of devices
//! and of members, and removed references to files, are exempt.
//!
//! Invariants:
//! - The rows of an outbox are exactly those after `confirmed`, up to `last`. Their bytes are `bytes()`.
//! - A confirmation deletes only rows that exist, and no entry leaves before its handshake has ended.
//! - The entries that leave are consecutive, and begin after the last confirmed one.

use bytes::Bytes;
use chat_proto::{error::Code, ids::ShardId, media::Address};
use logstore_types::key::Key;
use prost::Message as _;
use smallvec::SmallVec;

use super::changes::Changes;
use super::effects::{NewOutboxEntry, Notice};
use crate::replication::store::{BodyRef, Direction, Range, ReadRows, ShardStore, Unreadable};
use crate::rpc::between_shards::OutboxItem;
use crate::schema::command::outbox::OutboxRow;
use crate::schema::command::outbox::{
    self, Deliver, Effect, Handshake, OutboxConfirm, OutboxEffect,
};
use crate::schema::rows::keys::{self, Incarnation, MAX_VALUE_BYTES, OutboxState, Values as _};
use crate::schema::view::{Stepped, View, refuse};

/// The bytes that an entry is charged beside its value and body.
pub(crate) const ROW_BYTES: u64 = 64;
/// The most rows that one command deletes. The next command deletes the rest.
pub(crate) const MAX_CONFIRMED_ROWS: u64 = 8192;

/// The outboxes that one command adds to.
#[derive(Debug)]
pub(crate) struct Outboxes {
    incarnation: Incarnation,
    /// The state of each outbox, sorted by destination.
    states: SmallVec<(ShardId, OutboxState), 1>,
    limit_bytes: u64,
    /// The value of [`OutboxEffect::has_counted_files`] for the entries with the command's body.
    has_counted_files: bool,
}

impl Outboxes {
    /// Reads the states of these destinations.
    pub(crate) fn read(
        shard: &View<'_>,
        destinations: impl IntoIterator<Item = ShardId>,
    ) -> Stepped<Self> {
        let incarnation: Incarnation = shard.load(&keys::incarnation())?.unwrap_or_default();
        let mut states = SmallVec::new();
        for destination in destinations {
            let state = shard
                .load(&keys::outbox_state(destination))?
                .unwrap_or(OutboxState {
                    handshake: incarnation.earlier > 0,
                    ..OutboxState::default()
                });
            check_state(&state);
            states.push((destination, state));
        }
        states.sort_unstable_by_key(|(destination, _)| *destination);
        states.dedup();
        Ok(Self {
            incarnation,
            states,
            limit_bytes: shard.outbox_bytes(),
            has_counted_files: shard.context.rules.counts_file_references()
                && Address::all_in(shard.context.body).next().is_some(),
        })
    }

    /// Continues after the entries that the command has already added, which its view does not show.
    pub(crate) fn after(mut self, changes: &Changes) -> Stepped<Self> {
        for (destination, state) in &mut self.states {
            let written = changes.written(&keys::outbox_state(*destination))?;
            *state = written.unwrap_or(*state);
        }
        Ok(self)
    }

    /// Lifts the byte limit, for small entries that must not be refused.
    pub(crate) const fn without_limit(mut self) -> Self {
        self.lift_limit();
        self
    }

    /// Adds entries after those that the command has added already.
    pub(crate) fn push_all(
        shard: &View<'_>,
        entries: Vec<(ShardId, Effect)>,
        changes: &mut Changes,
    ) -> Stepped<()> {
        let outboxes = Self::read(shard, entries.iter().map(|it| it.0))?;
        outboxes.push_each(shard, entries, changes)
    }

    /// Like [`Self::push_all`], for small entries that must not be refused.
    pub(crate) fn push_all_without_limit(
        shard: &View<'_>,
        entries: Vec<(ShardId, Effect)>,
        changes: &mut Changes,
    ) -> Stepped<()> {
        let outboxes = Self::read(shard, entries.iter().map(|it| it.0))?;
        outboxes.without_limit().push_each(shard, entries, changes)
    }

    fn push_each(
        self,
        shard: &View<'_>,
        entries: Vec<(ShardId, Effect)>,
        changes: &mut Changes,
    ) -> Stepped<()> {
        let mut outboxes = self.after(changes)?;
        for (to, effect) in entries {
            outboxes.push(shard.context.shard, to, effect, None, changes)?;
        }
        outboxes.finish(changes);
        Ok(())
    }

    /// Lifts the byte limit for the remaining entries of the command.
    pub(crate) const fn lift_limit(&mut self) {
        self.limit_bytes = u64::MAX;
    }

    /// Adds an entry.
    pub(crate) fn push(
        &mut self,
        source: ShardId,
        destination: ShardId,
        effect: Effect,
        body: Option<BodyRef>,
        changes: &mut Changes,
    ) -> Stepped<()> {
        let at = self
            .states
            .binary_search_by_key(&destination, |(to, _)| *to);
        let (_, state) = &mut self.states[at.expect("the states of all destinations were read")];
        let mut row = OutboxRow {
            // The sum includes the row's own length, so the row is measured with the longest possible sum.
            sum_bytes: u64::MAX,
            effect: Some(OutboxEffect {
                effect: Some(effect),
                has_counted_files: self.has_counted_files && body.is_some(),
            }),
        };
        let bytes =
            row.encoded_len() as u64 + body.map_or(0, |body| u64::from(body.len)) + ROW_BYTES;
        if state.bytes() + bytes > self.limit_bytes {
            return refuse(
                Code::Overloaded,
                "another shard is behind and its outbox is full: try again later",
            );
        }
        if state.last == u64::MAX {
            return refuse(
                Code::OutOfRange,
                "an outbox has run out of sequence numbers",
            );
        }
        state.last += 1;
        state.sum_bytes += bytes;
        row.sum_bytes = state.sum_bytes;
        let header = changes.encode(&row);
        debug_assert!(
            header.len() <= MAX_VALUE_BYTES,
            "an outbox entry of {} bytes",
            header.len()
        );
        changes.put_bytes(keys::outbox(destination, state.last), header, body);
        // The host sends the handshake to a destination that needs one, and learns of a new outbox here.
        let (number, effect, confirmed) = if state.handshake {
            (0, None, 0)
        } else {
            let confirmed = state.wire(state.confirmed);
            (state.wire(state.last), row.effect, confirmed)
        };
        if !state.handshake || state.last == 1 {
            changes.effects.outbox.push(NewOutboxEntry {
                destination,
                deliver: Deliver {
                    source: u32::from(source.0),
                    incarnation: self.incarnation.incarnation,
                    number,
                    effect,
                    confirmed,
                    since_ms: if number == 0 {
                        self.incarnation.since_ms
                    } else {
                        0
                    },
                },
            });
        }
        Ok(())
    }

    /// Writes the states.
    pub(crate) fn finish(&self, changes: &mut Changes) {
        for (destination, state) in &self.states {
            put_state(keys::outbox_state(*destination), state, changes);
        }
    }
}

/// Deletes the entries that a destination has confirmed.
pub(crate) fn confirm(
    shard: &View<'_>,
    confirm: &OutboxConfirm,
    changes: &mut Changes,
) -> Stepped<()> {
    let destination = shard_id(confirm.destination)?;
    let key = keys::outbox_state(destination);
    let Some(mut state) = shard.load::<OutboxState>(&key)? else {
        changes.notice(Notice::Duplicate { id: None });
        return Ok(());
    };
    let incarnation: Incarnation = shard.load(&keys::incarnation())?.unwrap_or_default();
    // A number beyond the newest row refers to an outbox that was lost.
    let row = confirm
        .number
        .saturating_sub(state.shift)
        .min(state.last)
        .min(state.confirmed.saturating_add(MAX_CONFIRMED_ROWS));
    if incarnation.incarnation != confirm.incarnation || state.handshake || row <= state.confirmed {
        changes.notice(Notice::Duplicate { id: None });
        return Ok(());
    }
    drop_rows(shard, destination, &mut state, row, changes)?;
    put_state(key, &state, changes);
    Ok(())
}

/// Starts a new incarnation. No entry is sent until its destination has reported what it had applied.
pub(crate) fn incarnation(
    shard: &View<'_>,
    command: &outbox::Incarnation,
    changes: &mut Changes,
) -> Stepped<()> {
    let old: Incarnation = shard.load(&keys::incarnation())?.unwrap_or_default();
    if command.incarnation == old.incarnation || command.incarnation == 0 {
        changes.notice(Notice::Duplicate { id: None });
        return Ok(());
    }
    // The range is bounded, because it has one row for each of at most 4,096 shards.
    let all = keys::outbox_states();
    for (key, row) in &shard.range(&all)? {
        let mut state: OutboxState = keys::decode(key, row)?;
        state.cut = if state.handshake {
            state.cut.min(state.last)
        } else {
            state.last
        };
        state.handshake = true;
        put_state(*key, &state, changes);
    }
    changes.put(
        keys::incarnation(),
        &Incarnation {
            incarnation: command.incarnation,
            earlier: old.earlier.saturating_add(1),
            since_ms: shard.context.ts_ms.max(old.since_ms.saturating_add(1)),
        },
    );
    Ok(())
}

/// Records a destination's answer to the handshake: what it had applied from earlier incarnations.
pub(crate) fn handshake(
    shard: &View<'_>,
    command: &Handshake,
    changes: &mut Changes,
) -> Stepped<()> {
    let destination = shard_id(command.destination)?;
    let key = keys::outbox_state(destination);
    let incarnation: Incarnation = shard.load(&keys::incarnation())?.unwrap_or_default();
    let Some(mut state) = shard.load::<OutboxState>(&key)? else {
        changes.notice(Notice::Duplicate { id: None });
        return Ok(());
    };
    if !state.handshake || incarnation.incarnation != command.incarnation {
        changes.notice(Notice::Duplicate { id: None });
        return Ok(());
    }
    let applied = command.applied.saturating_sub(state.shift);
    let row = applied.min(state.cut);
    if row > state.confirmed {
        if row - state.confirmed > MAX_CONFIRMED_ROWS {
            // The rest follows when the destination is asked again.
            let part = state.confirmed + MAX_CONFIRMED_ROWS;
            drop_rows(shard, destination, &mut state, part, changes)?;
            put_state(key, &state, changes);
            return Ok(());
        }
        drop_rows(shard, destination, &mut state, row, changes)?;
    }
    // The destination has applied entries that this shard has lost, so new entries must be numbered after
    // them.
    state.shift += applied.saturating_sub(state.cut);
    state.handshake = false;
    put_state(key, &state, changes);
    Ok(())
}

fn put_state(key: Key, state: &OutboxState, changes: &mut Changes) {
    check_state(state);
    changes.put(key, state);
}

/// Asserts the invariants of a state that is read or written.
fn check_state(state: &OutboxState) {
    debug_assert!(
        state.confirmed <= state.last && state.cut <= state.last,
        "{state:?} is beyond its last row"
    );
    debug_assert_eq!(
        state.confirmed == state.last,
        state.bytes() == 0,
        "only an empty outbox has no bytes: {state:?}"
    );
}

fn drop_rows(
    shard: &View<'_>,
    destination: ShardId,
    state: &mut OutboxState,
    upto: u64,
    changes: &mut Changes,
) -> Stepped<()> {
    // Each row has the running sum of bytes, so only the newest confirmed one is read.
    let newest = keys::outbox(destination, upto);
    let sum = shard.load::<OutboxRow>(&newest)?.map(|row| row.sum_bytes);
    debug_assert!(
        state.confirmed < upto && upto <= state.last && sum.is_some(),
        "row {upto} is not in {state:?}"
    );
    for row in state.confirmed + 1..=upto {
        changes.delete(keys::outbox(destination, row));
    }
    state.confirmed = upto;
    state.confirmed_bytes = sum.unwrap_or(state.confirmed_bytes);
    Ok(())
}

/// Validates a shard's number from a command.
pub(crate) fn shard_id(number: u32) -> Stepped<ShardId> {
    match u16::try_from(number) {
        Ok(number) => Ok(ShardId(number)),
        Err(_) => refuse(Code::InvalidArgument, "that is not the number of a shard"),
    }
}

/// An outbox as the host sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Outbox {
    /// The shard that the entries go to.
    pub destination: ShardId,
    /// The number of its newest entry.
    pub last: u64,
    /// The number of the last entry that the destination has confirmed.
    pub confirmed: u64,
    /// The bytes of the unconfirmed entries.
    pub bytes: u64,
    /// Whether the outbox waits for a handshake. [`entries`] then returns only that handshake.
    pub handshake: bool,
}

/// All outboxes, by destination.
pub(crate) fn outboxes(store: &impl ShardStore) -> Result<Vec<Outbox>, Unreadable> {
    let all = keys::outbox_states();
    store
        .range(&all)?
        .iter()
        .map(|(key, row)| {
            let state: OutboxState = keys::decode(key, row)?;
            let number = key.number(0) >> 48;
            Ok(Outbox {
                destination: ShardId(u16::try_from(number).expect("16 bits")),
                last: state.wire(state.last),
                confirmed: state.wire(state.confirmed),
                bytes: state.bytes(),
                handshake: state.handshake,
            })
        })
        .collect()
}

/// Reads the unconfirmed entries of an outbox after the number `after`, in order, as the destination gets them. It
/// returns at most `limit` entries and `byte_budget` bytes of bodies, unless the first alone is longer. `shard` is the
/// shard that owns the outbox.
pub(crate) fn entries(
    store: &impl ReadRows,
    shard: ShardId,
    destination: ShardId,
    after: u64,
    limit: usize,
    byte_budget: usize,
) -> Result<Vec<OutboxItem>, Unreadable> {
    let Some(state) = store.load::<OutboxState>(&keys::outbox_state(destination))? else {
        return Ok(Vec::new());
    };
    let incarnation: Incarnation = store.load(&keys::incarnation())?.unwrap_or_default();
    let deliver = |number, effect| Deliver {
        source: u32::from(shard.0),
        incarnation: incarnation.incarnation,
        number,
        effect,
        confirmed: state.wire(state.confirmed),
        since_ms: 0,
    };
    if state.handshake {
        // The handshake confirms nothing, so that the destination does not skip entries.
        return Ok(vec![OutboxItem {
            deliver: Deliver {
                confirmed: 0,
                since_ms: incarnation.since_ms,
                ..deliver(0, None)
            },
            body: Bytes::new(),
        }]);
    }
    let from = after.saturating_sub(state.shift).max(state.confirmed) + 1;
    let rows = store.range(&Range {
        from: keys::outbox(destination, from),
        to: keys::outbox(destination, u64::MAX),
        direction: Direction::Rising,
        limit,
        body_bytes: byte_budget.max(1),
    })?;
    let mut items = Vec::with_capacity(rows.len());
    let mut bytes = 0;
    for (key, row) in rows {
        let entry: OutboxRow = keys::decode(&key, &row)?;
        let body = row.body.unwrap_or_default();
        bytes += body.len();
        if !items.is_empty() && bytes > byte_budget {
            break;
        }
        debug_assert_eq!(
            key.number(2),
            from + items.len() as u64,
            "a row of {state:?} is missing"
        );
        debug_assert!(key.number(2) <= state.last, "a row is beyond {state:?}");
        let number = state.wire(key.number(2));
        items.push(OutboxItem {
            deliver: deliver(number, entry.effect),
            body,
        });
    }
    Ok(items)
}

#[cfg(test)]
mod tests;
