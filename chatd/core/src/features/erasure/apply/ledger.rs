//! Shard 0's record of erasures and purge rounds, from which receipts are derived.

use chat_proto::error::Code;

use crate::schema::command::erasure::{Erasure, RoundReport};
use crate::schema::rows::erasure::{
    self, ANSWERED_KEY, LEDGER, OPEN, PAGE, RECORD, ROUND_END, RoundEnd, ledger_key,
};
use crate::schema::rows::family::ERASURE;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::view::{Stepped, View, refuse, user};
use crate::shard::changes::Changes;

/// The most sentences of a report that are stored, and the bytes of each.
const WAITING: usize = 10;
const WAITING_BYTES: usize = 300;

/// The part of a report that fits into the ledger's row.
pub(crate) fn stored_form(waiting: &[String]) -> Vec<String> {
    let cut = |text: &String| text[..text.floor_char_boundary(WAITING_BYTES)].to_owned();
    waiting.iter().take(WAITING).map(cut).collect()
}

fn record_seen_by(shard: &View<'_>, id: u64) -> Stepped<Erasure> {
    match shard.load(&ledger_key(RECORD, &[id]))? {
        Some(erasure) => Ok(erasure),
        None => refuse(Code::NotFound, "no such erasure here"),
    }
}

/// The erasure that has answered an idempotency key.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
struct AnsweredKey {
    #[prost(uint64, tag = "1")]
    id: u64,
}

/// Returns the erasure for a request. A repeated key gets its first one, and so spares a new account of that name.
pub(crate) fn request(shard: &View<'_>, new: &Erasure, changes: &mut Changes) -> Stepped<Erasure> {
    if new.key == 0 || !shard.context.rules.records_erasure_requests() {
        return record(shard, new, changes);
    }
    let key = ledger_key(ANSWERED_KEY, &[new.user, new.key]);
    let Some(AnsweredKey { id }) = shard.load(&key)? else {
        let erasure = record(shard, new, changes)?;
        changes.put(key, &AnsweredKey { id: erasure.id });
        return Ok(erasure);
    };
    let first = record_seen_by(shard, id)?;
    if new.messages && !first.messages {
        let reused = "this key was already used without `messages`: use a new key";
        return refuse(Code::Conflict, reused);
    }
    Ok(first)
}

/// Records an erasure and returns it. A request for a user who is being erased returns that erasure.
fn record(shard: &View<'_>, new: &Erasure, changes: &mut Changes) -> Stepped<Erasure> {
    let (user, mut ledger) = (user(new.user)?, erasure::load_ledger(shard)?);
    let mut id = new.id;
    if id == 0 {
        let of_user = keys::all(
            keys::SHARD,
            ERASURE,
            ledger_key(OPEN, &[user.0]).sub(),
            PAGE,
        );
        for (key, _) in shard.range(&of_user)? {
            let open = record_seen_by(shard, key.number(9))?;
            if open.messages || !new.messages {
                return Ok(open);
            }
        }
        // An id follows the clock, so that a restored cluster does not give one out again.
        id = (ledger.last_id + 1).max(shard.context.ts_ms << 10);
    } else if let Some(known) = shard.load::<Erasure>(&ledger_key(RECORD, &[id]))?
        && (1..=ledger.ended_round).contains(&known.round)
    {
        return Ok(known);
    }
    let erasure = Erasure {
        id,
        hidden_ms: 0,
        removed_ms: 0,
        round: 0,
        is_unknown: new.is_unknown && shard.context.rules.records_erasure_requests(),
        key: 0,
        ..new.clone()
    };
    ledger.last_id = ledger.last_id.max(id);
    changes.put(ledger_key(RECORD, &[id]), &erasure);
    changes.put(ledger_key(OPEN, &[user.0, id]), &());
    changes.put(ledger_key(LEDGER, &[]), &ledger);
    Ok(erasure)
}

pub(crate) fn hidden(shard: &View<'_>, id: u64, changes: &mut Changes) -> Stepped<Erasure> {
    let mut erasure = record_seen_by(shard, id)?;
    if erasure.hidden_ms == 0 {
        erasure.hidden_ms = shard.context.ts_ms;
        changes.put(ledger_key(RECORD, &[id]), &erasure);
    }
    Ok(erasure)
}

pub(crate) fn removed(shard: &View<'_>, id: u64, changes: &mut Changes) -> Stepped<()> {
    let (mut erasure, mut ledger) = (record_seen_by(shard, id)?, erasure::load_ledger(shard)?);
    if erasure.round == 0 {
        (erasure.removed_ms, erasure.round) = (shard.context.ts_ms, ledger.round + 1);
        if ledger.wanted_ms == 0 || erasure.requested_ms < ledger.wanted_ms {
            ledger.wanted_ms = erasure.requested_ms;
        }
        changes.put(ledger_key(RECORD, &[id]), &erasure);
        changes.delete(ledger_key(OPEN, &[erasure.user, id]));
        changes.put(ledger_key(LEDGER, &[]), &ledger);
    }
    Ok(())
}

pub(crate) fn begin_round(shard: &View<'_>, round: u64, changes: &mut Changes) -> Stepped<()> {
    let mut ledger = erasure::load_ledger(shard)?;
    if round > ledger.round {
        (ledger.round, ledger.round_ms, ledger.wanted_ms) = (round, shard.context.ts_ms, 0);
        changes.put(ledger_key(LEDGER, &[]), &ledger);
    }
    Ok(())
}

pub(crate) fn report(shard: &View<'_>, report: &RoundReport, changes: &mut Changes) -> Stepped<()> {
    let mut ledger = erasure::load_ledger(shard)?;
    if !(ledger.ended_round + 1..=ledger.round).contains(&report.round) {
        return Ok(());
    }
    if report.round <= ledger.abandoned_round {
        return refuse(
            Code::Conflict,
            "the shards have doubled during this round: continue with the next one",
        );
    }
    ledger.waiting = stored_form(&report.waiting);
    if report.waiting.is_empty() {
        ledger.ended_round = report.round;
        let unix_ms = shard.context.ts_ms;
        changes.put(
            ledger_key(ROUND_END, &[report.round]),
            &RoundEnd { unix_ms },
        );
    }
    changes.put(ledger_key(LEDGER, &[]), &ledger);
    Ok(())
}
