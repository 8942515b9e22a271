//! Changes a conversation's list of pins.

use std::cmp::Reverse;

use chat_wire::latest::{
    error::Code,
    ids::{MsgId, UserId},
    limits::PINS,
};

use super::rows::{self, Pin, Pins};
use crate::{
    access::masks,
    features::{
        messages::transcript::{header_at, seq_of},
        operations::{
            command::{Action, Verb},
            rows::{Overlay, Target},
        },
    },
    shard::{
        changes::Changes,
        keys::Values as _,
        view::{Stepped, View, refuse},
    },
};

/// Follows a pin or its removal. Only the committing shard may refuse. Two shards commit the pins of a direct
/// conversation, so a list there can pass the limit, up to twice its size.
pub(crate) fn change(
    shard: &View<'_>,
    (target, action): (&Target, &Action),
    may_refuse: bool,
    changes: &mut Changes,
) -> Stepped<()> {
    let key = rows::key(target);
    let mut row: Pins = shard.load(&key)?.unwrap_or_default();
    let seq = seq_of(shard, target)?;
    let update = |pins: &mut Vec<Pin>, seq: Option<u64>, is_actors_list: bool| {
        let is_target = |pin: &Pin| pin.msg_id == action.target;
        if action.verb() == Verb::Unpin {
            pins.retain(|pin| !is_target(pin));
        } else if let Some(seq) = seq.filter(|_| !pins.iter().any(is_target)) {
            if pins.len() >= PINS {
                *pins = remaining(shard, target, pins)?;
            }
            if pins.len() >= PINS && may_refuse && is_actors_list {
                let many =
                    format!("a conversation has at most {PINS} pinned messages: unpin one first");
                return refuse(Code::LimitExceeded, many);
            }
            pins.push(Pin {
                msg_id: action.target,
                seq,
                pinned_by: action.actor,
                pinned_ms: shard.context.ts_ms,
            });
            pins.sort_unstable_by_key(|pin| Reverse(pin.msg_id));
            pins.truncate(2 * PINS);
        }
        Ok(())
    };
    if target.conversation.group().is_some() {
        update(&mut row.pins, seq, true)?;
    } else {
        let is_by_peer = action.actor == target.conversation.0;
        update(&mut row.of_peer, seq.or(Some(0)), is_by_peer)?;
        // Only a block or a deletion for oneself keeps the event from the owner.
        if !changes.effects.events.is_empty() || overlay(shard, target)?.is_some_and(|it| it.hidden)
        {
            update(&mut row.pins, seq, !is_by_peer)?;
        }
    }
    changes.put(key, &row);
    Ok(())
}

fn overlay(shard: &View<'_>, target: &Target) -> Stepped<Option<Overlay>> {
    Ok(shard.load(&target.key())?)
}

/// The pins whose messages are not deleted, erased or expired.
fn remaining(shard: &View<'_>, of: &Target, pins: &[Pin]) -> Stepped<Vec<Pin>> {
    let (masks, mut remaining) = (masks::of(shard), Vec::new());
    for pin in pins {
        let msg_id = MsgId(pin.msg_id);
        let overlay = overlay(shard, &Target { msg_id, ..*of })?;
        let sender = match pin.seq {
            0 => overlay.is_some().then_some(UserId(of.conversation.0)),
            seq => header_at(shard, of.log, seq)?.map(|it| it.sender),
        };
        if let Some(sender) = sender
            && !masks.hides(sender, pin.msg_id)?
            && !masks.is_deleted(of.conversation, pin.msg_id)?
            && !overlay.is_some_and(|it| it.deleted)
        {
            remaining.push(*pin);
        }
    }
    Ok(remaining)
}
