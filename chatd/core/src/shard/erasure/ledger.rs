//! Shard 0's record of erasures and purge rounds, from which receipts are derived.

use chat_wire::error::Code;
use prost::Message;

use crate::{
    command::{Erasure, RoundReport},
    service::erasure::{Ledger, stored_form},
    shard::{
        changes::Changes,
        keys,
        view::{Stepped, View, refuse, user},
    },
    store::{Key, Range, ReadRows, Unreadable},
};

const FAMILY: u8 = 141;
// The first bytes of sub-keys.
const RECORD: u8 = 0;
const OPEN: u8 = 1;
const ROUND_END: u8 = 2;
const LEDGER: u8 = 3;

/// The most erasures that one read returns.
const PAGE: usize = 200;
#[derive(Clone, Copy, PartialEq, Eq, Message)]
struct RoundEnd {
    #[prost(uint64, tag = "1")]
    unix_ms: u64,
}

fn key(kind: u8, words: &[u64]) -> Key {
    let words = words.iter().flat_map(|word| word.to_be_bytes());
    let sub: Vec<_> = std::iter::once(kind).chain(words).collect();
    Key::new(keys::SHARD.0, FAMILY, &sub)
}

fn from(kind: u8, words: &[u64], limit: usize) -> Range {
    Range {
        from: key(kind, words),
        ..keys::all(keys::SHARD, FAMILY, &[kind], limit)
    }
}

fn ledger_seen_by(shard: &View<'_>) -> Stepped<Ledger> {
    Ok(shard.read(&key(LEDGER, &[]))?.unwrap_or_default())
}

fn record_seen_by(shard: &View<'_>, id: u64) -> Stepped<Erasure> {
    match shard.read(&key(RECORD, &[id]))? {
        Some(erasure) => Ok(erasure),
        None => refuse(Code::NotFound, "no such erasure here"),
    }
}

/// Records an erasure and returns it. A request for a user who is being erased returns that erasure.
pub(super) fn request(shard: &View<'_>, new: &Erasure, changes: &mut Changes) -> Stepped<Erasure> {
    let (user, mut ledger) = (user(new.user)?, ledger_seen_by(shard)?);
    let mut id = new.id;
    if id == 0 {
        let of_user = keys::all(keys::SHARD, FAMILY, key(OPEN, &[user.0]).sub(), PAGE);
        for (key, _) in shard.range(&of_user)? {
            let open = record_seen_by(shard, key.number(9))?;
            if open.messages || !new.messages {
                return Ok(open);
            }
        }
        // An id follows the clock, so that a restored cluster does not give one out again.
        id = (ledger.last_id + 1).max(shard.context.ts_ms << 10);
    } else if let Some(known) = shard.read::<Erasure>(&key(RECORD, &[id]))?
        && (1..=ledger.ended_round).contains(&known.round)
    {
        return Ok(known);
    }
    let erasure = Erasure {
        id,
        hidden_ms: 0,
        removed_ms: 0,
        round: 0,
        ..new.clone()
    };
    ledger.last_id = ledger.last_id.max(id);
    changes.put(key(RECORD, &[id]), &erasure);
    changes.put(key(OPEN, &[user.0, id]), &());
    changes.put(key(LEDGER, &[]), &ledger);
    Ok(erasure)
}

pub(super) fn hidden(shard: &View<'_>, id: u64, changes: &mut Changes) -> Stepped<Erasure> {
    let mut erasure = record_seen_by(shard, id)?;
    if erasure.hidden_ms == 0 {
        erasure.hidden_ms = shard.context.ts_ms;
        changes.put(key(RECORD, &[id]), &erasure);
    }
    Ok(erasure)
}

pub(super) fn removed(shard: &View<'_>, id: u64, changes: &mut Changes) -> Stepped<()> {
    let (mut erasure, mut ledger) = (record_seen_by(shard, id)?, ledger_seen_by(shard)?);
    if erasure.round == 0 {
        (erasure.removed_ms, erasure.round) = (shard.context.ts_ms, ledger.round + 1);
        if ledger.wanted_ms == 0 || erasure.requested_ms < ledger.wanted_ms {
            ledger.wanted_ms = erasure.requested_ms;
        }
        changes.put(key(RECORD, &[id]), &erasure);
        changes.delete(key(OPEN, &[erasure.user, id]));
        changes.put(key(LEDGER, &[]), &ledger);
    }
    Ok(())
}

pub(super) fn begin_round(shard: &View<'_>, round: u64, changes: &mut Changes) -> Stepped<()> {
    let mut ledger = ledger_seen_by(shard)?;
    if round > ledger.round {
        (ledger.round, ledger.round_ms, ledger.wanted_ms) = (round, shard.context.ts_ms, 0);
        changes.put(key(LEDGER, &[]), &ledger);
    }
    Ok(())
}

pub(super) fn report(shard: &View<'_>, report: &RoundReport, changes: &mut Changes) -> Stepped<()> {
    let mut ledger = ledger_seen_by(shard)?;
    if !(ledger.ended_round + 1..=ledger.round).contains(&report.round) {
        return Ok(());
    }
    ledger.waiting = stored_form(&report.waiting);
    if report.waiting.is_empty() {
        ledger.ended_round = report.round;
        let unix_ms = shard.context.ts_ms;
        changes.put(key(ROUND_END, &[report.round]), &RoundEnd { unix_ms });
    }
    changes.put(key(LEDGER, &[]), &ledger);
    Ok(())
}

pub(crate) fn ledger(store: &impl ReadRows) -> Result<Ledger, Unreadable> {
    Ok(keys::load(store, &key(LEDGER, &[]))?.unwrap_or_default())
}

/// The erasures from an id on.
pub(crate) fn page(
    store: &impl ReadRows,
    first: u64,
    limit: usize,
) -> Result<Vec<Erasure>, Unreadable> {
    let rows = store.range(&from(RECORD, &[first], limit.min(PAGE)))?;
    let erasures = rows.iter().map(|(key, row)| keys::decode(key, row));
    erasures.collect()
}

/// Some erasures that are not removed yet. Those of one user are in order.
pub(crate) fn open(store: &impl ReadRows) -> Result<Vec<Erasure>, Unreadable> {
    let mut erasures = Vec::new();
    for (open, _) in store.range(&from(OPEN, &[], PAGE))? {
        erasures.extend(keys::load::<Erasure>(
            store,
            &key(RECORD, &[open.number(9)]),
        )?);
    }
    Ok(erasures)
}

/// When the first round that covers an erasure ended, or 0.
pub(crate) fn purged_ms(store: &impl ReadRows, erasure: &Erasure) -> Result<u64, Unreadable> {
    match store.range(&from(ROUND_END, &[erasure.round], 1))?.first() {
        Some((key, row)) if erasure.round != 0 => Ok(keys::decode::<RoundEnd>(key, row)?.unix_ms),
        _ => Ok(0),
    }
}
