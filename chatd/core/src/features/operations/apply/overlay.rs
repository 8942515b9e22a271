//! Writes the effect of an operation into the overlay of its message.

use std::ops::RangeInclusive;

use chat_proto::{limits::OWN_REACTIONS, overlay::reaction_digest};

use chat_proto::{
    error::Code,
    ids::{MSG_ID_EPOCH_MS, MSG_ID_MAX_MS, MsgId, ShardId, UserId},
    limits::{ID_AHEAD_MS, REACTIONS},
};

use crate::access::masks;
use crate::access::reactions::{are_deleted, are_erased, recount};
use crate::schema::rows::action::{Action, Verb};
use crate::schema::rows::erasure::load_erased;
use crate::schema::rows::keys::Values as _;
use crate::schema::rows::log::Target;
use crate::schema::rows::overlay::{Count, Overlay, Reactions};
use crate::schema::view::{Stepped, View, refuse};
use crate::shard::changes::Changes;
use crate::shard::purge;

/// The most removed texts that one user's row remembers.
const MAX_WITHDRAWN: usize = 128;

/// Refuses a further reaction of a user who has the most that one user may have.
pub(super) fn check_own_reactions(
    shard: &View<'_>,
    target: &Target,
    action: &Action,
) -> Stepped<()> {
    let actor = UserId(action.actor);
    let own: Reactions = shard
        .load(&target.reactions_key(actor))?
        .unwrap_or_default();
    if own.emoji.len() >= OWN_REACTIONS
        && !own.emoji.contains(&action.emoji)
        && !are_erased(shard, actor, target.msg_id, &own)?
    {
        let full =
            format!("a user has at most {OWN_REACTIONS} reactions to a message: remove one first");
        return refuse(Code::LimitExceeded, full);
    }
    Ok(())
}

/// Reads a message's overlay without the reactions of erased users, which a rewrite may have removed.
pub(super) fn load_overlay(shard: &View<'_>, target: &Target) -> Stepped<Option<Overlay>> {
    let mut overlay = shard.load(&target.key())?;
    if let Some(overlay) = overlay
        .as_mut()
        .filter(|_| shard.context.rules.has_privacy())
    {
        recount(&masks::of(shard), target, overlay, |range| {
            shard.range(range)
        })?;
    }
    Ok(overlay)
}

/// Refuses an action that the message cannot take. Only the committing shard asks.
pub(super) fn check_action(overlay: &Overlay, action: &Action) -> Stepped<()> {
    match action.verb() {
        Verb::Edit | Verb::React | Verb::Unreact | Verb::Pin if overlay.deleted => refuse(
            Code::MessageDeleted,
            "the message was deleted, and a deletion is final: send a new message",
        ),
        Verb::React if !has_room_for(overlay, &action.emoji) => refuse(
            Code::LimitExceeded,
            format!(
                "a message takes {REACTIONS} different emoji: react with one that it already has"
            ),
        ),
        _ => Ok(()),
    }
}

fn has_room_for(overlay: &Overlay, emoji: &str) -> bool {
    overlay.reactions.len() < REACTIONS || overlay.reactions.iter().any(|it| it.emoji == emoji)
}

/// Applies an action whose event has the number `seq`, and writes the rows. Returns false, and
/// writes nothing, if the action changes nothing. It never refuses, so it also applies copies.
pub(super) fn fold_action(
    overlay: &mut Overlay,
    shard: &View<'_>,
    target: &Target,
    action: &Action,
    seq: u64,
    changes: &mut Changes,
) -> Stepped<bool> {
    let mut texts: Vec<_> = overlay.texts(target).collect();
    if action.verb() == Verb::Delete && *overlay != Overlay::default() {
        texts.extend(find_reaction_ids(shard, target)?);
    }
    match action.verb() {
        Verb::Hide if overlay.hidden => return Ok(false),
        Verb::Hide => overlay.hidden = true,
        _ if overlay.deleted => return Ok(false),
        Verb::Edit => overlay.edit_seq = seq,
        Verb::Delete => {
            (overlay.deleted, overlay.edit_seq, overlay.reactions) = (true, 0, Vec::new())
        }
        Verb::Pin | Verb::Unpin => {}
        Verb::React | Verb::Unreact => {
            if !react(overlay, shard, target, action, changes)? {
                return Ok(false);
            }
            if action.withdraws {
                purge::schedule_texts(shard, find_reaction_ids(shard, target)?, changes)?;
            }
        }
    }
    let is_replaced = action.verb() == Verb::Edit && shard.context.rules.has_privacy();
    if is_replaced || matches!(action.verb(), Verb::Delete | Verb::Hide) {
        purge::schedule_texts(shard, texts, changes)?;
    }
    overlay.as_of_seq = seq;
    changes.put(target.key(), overlay);
    Ok(true)
}

/// Records the id of an action that was folded in, if it is an edit.
pub(super) fn record_edit(
    overlay: &mut Overlay,
    shard: &View<'_>,
    target: &Target,
    action: &Action,
    id: MsgId,
    changes: &mut Changes,
) {
    if action.verb() == Verb::Edit && shard.context.rules.has_privacy() {
        (overlay.edit_id, overlay.dropped_edit_id, overlay.lacks_text) = (id.0, 0, false);
        changes.put(target.key(), overlay);
    }
}

fn react(
    overlay: &mut Overlay,
    shard: &View<'_>,
    target: &Target,
    action: &Action,
    changes: &mut Changes,
) -> Stepped<bool> {
    // A rewrite may have emptied the rows of a deleted group on some replicas.
    if are_deleted(&masks::of(shard), target)? {
        return Ok(false);
    }
    let (key, emoji) = (target.reactions_key(UserId(action.actor)), &action.emoji);
    let mut own: Reactions = shard.load(&key)?.unwrap_or_default();
    let (actor, rules) = (UserId(action.actor), shard.context.rules);
    if rules.has_privacy() && are_erased(shard, actor, target.msg_id, &own)? {
        let account = load_erased(shard, actor)?.unwrap_or_default();
        // An erasure keeps its user closed until the reactions in flight have arrived.
        if account.is_closed || !rules.stores_acts_of_new_accounts() {
            return Ok(false);
        }
        own = Reactions {
            erasure: account.erasure,
            ..Reactions::default()
        };
    }
    let adds = action.verb() == Verb::React;
    if adds == own.emoji.contains(emoji) || adds && !has_room_for(overlay, emoji) {
        return Ok(false);
    }
    match overlay.reactions.iter_mut().find(|it| it.emoji == *emoji) {
        Some(count) if adds => count.users += 1,
        Some(count) => count.users -= 1,
        None if adds => overlay.reactions.push(Count {
            emoji: emoji.clone(),
            users: 1,
        }),
        None => {}
    }
    overlay.reactions.retain(|count| count.users > 0);
    if adds {
        own.emoji.push(emoji.clone());
    } else {
        own.emoji.retain(|other| other != emoji);
    }
    let digest = reaction_digest(emoji);
    own.withdrawn.retain(|it| *it != digest);
    if action.withdraws {
        own.withdrawn.insert(0, digest);
        own.withdrawn.truncate(MAX_WITHDRAWN);
    }
    changes.put(key, &own);
    Ok(true)
}

/// The ids that the reactions to a message can have, if there have been any.
fn find_reaction_ids(shard: &View<'_>, target: &Target) -> Stepped<Option<RangeInclusive<i64>>> {
    if !shard.context.rules.removes_reactions() || shard.range(&target.all_reactions(1))?.is_empty()
    {
        return Ok(None);
    }
    // The clock of the shard that numbered them may be ahead of this one.
    let newest_ms = shard.context.ts_ms.max(target.msg_id.unix_ms()) + ID_AHEAD_MS;
    let newest_ms = newest_ms.saturating_sub(MSG_ID_EPOCH_MS).min(MSG_ID_MAX_MS);
    let newest = MsgId::new(newest_ms, ShardId(0), 0);
    Ok(Some(target.msg_id.0..=newest.0.max(target.msg_id.0)))
}
