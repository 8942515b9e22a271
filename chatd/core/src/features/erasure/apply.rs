//! A data shard's part of an erasure: it closes the user, deletes the inbox at a flush, and has its runs
//! rewritten.
//!
//! While a user is closed, no command adds anything by or for that user. Every message of the old account
//! therefore has an id up to the cutoff that reopening stores, wherever it is still in flight.

pub(super) mod ledger;

use chat_proto::{
    error::Code,
    ids::{MsgId, UserId},
    limits::AFTER_AHEAD_MS,
};

use crate::features::{blocks, moderation};
use crate::replication::store::Key;
use crate::rpc::service::Reply;
use crate::rpc::service::erasure::Found;
use crate::schema::command::compaction::Merge;
use crate::schema::command::erasure::{Erase, EraseStep, Erasure, Rewrite};
use crate::schema::rows::account::{DataHead, data_head_key};
use crate::schema::rows::erasure::{self, Erased, Reopen, erased_key, state_key};
use crate::schema::rows::family::INBOX_FLOOR;
use crate::schema::rows::keys::{self, Head, Last, Values as _};
use crate::schema::rows::progress;
use crate::schema::rows::removed::ALL_IDS;
use crate::schema::settings::Settings;
use crate::schema::view::{Stepped, View, refuse, user};
use crate::shard::changes::Changes;
use crate::shard::effects::{AccountNotice, Notice};
use crate::shard::purge::{self, schedule_texts};
use crate::shard::{compaction, listing};

/// Records how far the rewrites are planned, if this accepted merge is one. A merge that drops expired
/// messages needs a purge round, because queues and the WAL may still have their texts.
pub(crate) fn planned(shard: &View<'_>, merge: &Merge, changes: &mut Changes) -> Stepped<()> {
    let Some(newest) = merge.inputs.last() else {
        return Ok(());
    };
    if merge.rewrite_through > 0 {
        let mut state = erasure::load_state(shard)?;
        // The plan may have been proposed before a flush began the next round.
        if merge.rewrite_through >= state.rewrite_through {
            state.planned_through = newest.position;
            changes.put(state_key(), &state);
        }
    } else if shard.context.rules.has_privacy() {
        let progress = progress::progress(shard)?;
        if (progress.purged_through + 1..=progress.expired_through).contains(&newest.position) {
            schedule_texts(shard, [ALL_IDS], changes)?;
        }
    }
    Ok(())
}

/// Applies an Erase command.
pub(crate) fn apply(shard: &View<'_>, erase: &Erase, changes: &mut Changes) -> Stepped<()> {
    let shards = shard.settings().map_or(0, Settings::doubled_shards);
    let mut found = Found {
        shards,
        ..Found::default()
    };
    match &erase.step {
        Some(EraseStep::Close(erasure)) => close(shard, erasure, changes)?,
        Some(EraseStep::Empty(step)) => empty(shard, *step, changes)?,
        // The user's home must not reopen before a new shard that the caller has missed.
        Some(EraseStep::Reopen(step)) if step.shards != shards => {}
        Some(EraseStep::Reopen(step)) => reopen(shard, *step, changes)?,
        Some(EraseStep::Rewrite(step)) => rewrite(shard, *step, changes)?,
        Some(EraseStep::Request(new)) => found.erasures.push(ledger::request(shard, new, changes)?),
        Some(EraseStep::Hidden(id)) => found.erasures.push(ledger::hidden(shard, *id, changes)?),
        Some(EraseStep::Removed(id)) => ledger::removed(shard, *id, changes)?,
        Some(EraseStep::BeginRound(round)) => ledger::begin_round(shard, *round, changes)?,
        Some(EraseStep::Report(report)) => ledger::report(shard, report, changes)?,
        None => return refuse(Code::InvalidArgument, "the request names no step"),
    }
    changes.reply(Reply::Erasure(Box::new(found)));
    Ok(())
}

fn close(shard: &View<'_>, erasure: &Erasure, changes: &mut Changes) -> Stepped<()> {
    let user = user(erasure.user)?;
    let old = erasure::load_erased(shard, user)?.unwrap_or_default();
    if old.erasure >= erasure.id {
        return Ok(());
    }
    if !old.is_closed {
        compaction::count_closed_users(shard, 1, changes)?;
    }
    let mut new = Erased {
        erasure: erasure.id,
        is_closed: true,
        is_vacant: false,
        closes_messages: old.closes_messages || erasure.messages,
        tokens_not_before_ms: old.tokens_not_before_ms.max(erasure.requested_ms + 1),
        erasures: old.erasures + u32::from(shard.context.rules.has_self_join_and_direct_groups()),
        ..old
    };
    if erasure.messages && shard.context.rules.erases_group_texts() {
        new.texts_erasure = erasure.id;
    }
    if shard.context.rules.keeps_sanctions_of_erased_users() {
        new.keeps_sanctions_from.get_or_insert(old.erasure);
        moderation::apply::sanctions::keep(shard, user, &mut new, changes)?;
    }
    changes.put(erased_key(user.key()), &new);
    let mut state = erasure::load_state(shard)?;
    state.has_erasures = true;
    state.closings += u64::from(shard.context.rules.has_privacy());
    changes.put(state_key(), &state);
    changes.notice(Notice::Account(user, AccountNotice::Erased));
    Ok(())
}

/// Has the next flush delete the inbox, unless that is done or a later erasure has taken over.
fn empty(shard: &View<'_>, step: Reopen, changes: &mut Changes) -> Stepped<()> {
    let (user, mut state) = (user(step.user)?, erasure::load_state(shard)?);
    shard.owns(user.key())?;
    let erased = erasure::load_erased(shard, user)?.unwrap_or_default();
    if erased.erasure != step.erasure || !erased.is_closed || erased.emptied == step.erasure {
        return Ok(());
    }
    match state.emptying {
        None => {
            state.emptying = Some(step);
            changes.put(state_key(), &state);
            blocks::apply::mirrors::withdraw(shard, user, changes)
        }
        Some(waiting) if waiting.erasure == step.erasure => Ok(()),
        Some(_) => {
            let busy = "the shard is deleting another inbox: try again";
            refuse(Code::Unavailable, busy)
        }
    }
}

/// Stores the cutoffs and admits the user again, unless a later erasure has closed the user meanwhile.
fn reopen(shard: &View<'_>, step: Reopen, changes: &mut Changes) -> Stepped<()> {
    let user = user(step.user)?;
    let mut erased = erasure::load_erased(shard, user)?.unwrap_or_default();
    if erased.erasure != step.erasure || !erased.is_closed {
        return Ok(());
    }
    if shard.owns(user.key()).is_ok() && erased.emptied != step.erasure {
        return refuse(Code::Unavailable, "the inbox is not deleted yet: try again");
    }
    // The ids of a new account must be above the cutoff, even if this shard's clock is a little slow.
    let mut last: Last = shard.load(&keys::last())?.unwrap_or_default();
    let is_credible = MsgId(step.through_id).unix_ms() <= shard.context.ts_ms + AFTER_AHEAD_MS;
    if last.msg_id < step.through_id && is_credible {
        last.msg_id = step.through_id;
        changes.put(keys::last(), &last);
    }
    // A cutoff of 0 would stand for none.
    erased.inbox_through = erased.inbox_through.max(step.through_id).max(1);
    if erased.closes_messages {
        erased.messages_through = erased.inbox_through;
    }
    (erased.is_closed, erased.closes_messages) = (false, false);
    erased.is_vacant = shard.context.rules.has_privacy();
    if erased.is_vacant && !is_credible {
        let free_ms = MsgId(step.through_id).unix_ms() + AFTER_AHEAD_MS;
        erased.free_ms = erased.free_ms.max(free_ms);
    }
    changes.put(erased_key(user.key()), &erased);
    schedule_texts(shard, [ALL_IDS], changes)?;
    compaction::count_closed_users(shard, -1, changes)
}

fn rewrite(shard: &View<'_>, step: Rewrite, changes: &mut Changes) -> Stepped<()> {
    let (mut state, now_ms) = (erasure::load_state(shard)?, shard.context.ts_ms);
    if step.round <= state.round {
        return Ok(());
    }
    state.round = step.round;
    if state.deleted_ms != 0 {
        purge::begin_round(shard, &state, step.deletions, changes)?;
        state.rewrites_next_flush = true;
        state.rewrites_with_privacy = shard.context.rules.has_privacy();
        state.queued_before_ms = state.queued_before_ms.max(now_ms + 1);
        let is_covered = state.deletions == step.deletions;
        state.deleted_ms = if is_covered { 0 } else { now_ms };
    }
    changes.put(state_key(), &state);
    Ok(())
}

/// Does what waits for a flush. The caller hides the deleted inbox before it applies the next entry.
pub(crate) fn flush(shard: &View<'_>, changes: &mut Changes) -> Stepped<()> {
    let (mut state, position) = (erasure::load_state(shard)?, shard.context.position);
    if !state.wants_flush() {
        return Ok(());
    }
    if std::mem::take(&mut state.rewrites_next_flush) {
        (state.rewrite_through, state.planned_through) = (position - 1, 0);
    }
    // After a split, both halves have the step.
    if let Some(step) = state.emptying.take()
        && shard.owns(UserId(step.user).key()).is_ok()
    {
        let user = UserId(step.user);
        delete_inbox(shard, user, changes)?;
        let mut erased = erasure::load_erased(shard, user)?.unwrap_or_default();
        erased.emptied = step.erasure;
        changes.put(erased_key(user.key()), &erased);
        state.emptied_at = position;
    }
    changes.put(state_key(), &state);
    Ok(())
}

/// Deletes all rows of an inbox. Its counters are written again, so that they never restart, and so
/// are the mirror rows of other users' blocks.
fn delete_inbox(shard: &View<'_>, user: UserId, changes: &mut Changes) -> Stepped<()> {
    let inbox = user.key();
    let tombstone = Key::posting(
        keys::SHARD.0,
        INBOX_FLOOR,
        inbox.0,
        shard.context.position - 1,
    );
    changes.put(tombstone, &());
    listing::unlist_user(shard, user, changes)?;
    let old: Head = shard.load(&keys::head(inbox))?.unwrap_or_default();
    let head = Head {
        seq: old.seq,
        marks_version: old.marks_version,
        oldest_seq: old.seq.saturating_add(1),
        dedup_before_ms: shard.context.ts_ms,
        ..Head::default()
    };
    changes.put(keys::head(inbox), &head);
    if let Some(old) = shard.load::<DataHead>(&data_head_key(user))? {
        changes.put(data_head_key(user), &DataHead { keys: 0, ..old });
    }
    blocks::apply::mirrors::keep_mirrors(shard, user, changes)
}
