//! Changes a conversation's list of pins.

use std::cmp::Reverse;

use chat_proto::{error::Code, ids::MsgId, limits::PINS};

use super::rows::{self, MOST_STORED, Pin, Pins};
use crate::access::masks;
use crate::schema::rows::keys::Values as _;
use crate::schema::rows::log::Target;
use crate::schema::rows::overlay::Overlay;
use crate::schema::view::{Stepped, View, refuse};
use crate::shard::changes::Changes;
use crate::shard::conversation::locate::{find_seq, load_header};
use crate::shard::fact::{Change, Fact, Outcome};

/// Follows a pin or its removal. Only the committing shard may refuse. Two shards commit the pins of a direct
/// conversation, so a user can pass the limit there, until the row is full.
pub(crate) fn update_lists(
    shard: &View<'_>,
    fact: &Fact,
    may_refuse: bool,
    changes: &mut Changes,
) -> Stepped<()> {
    let (target, actor) = (&fact.message, fact.actor.0);
    let (seq, is_removal) = (find_seq(shard, target)?, fact.change == Change::Unpinned);
    let has_event = fact.outcome == Outcome::Delivered;
    let is_group = target.conversation.group().is_some();
    // The pins of a blocked user, which the blocker never sees, must not use up the blocker's limit.
    let is_full = |pins: &[Pin]| {
        let counted = pins.iter().filter(|it| is_group || it.pinned_by == actor);
        counted.count() >= PINS
    };
    let mut update = |key, seq: Option<u64>, is_actors_list: bool| {
        let Pins { mut pins } = if is_group {
            rows::load_pins(shard, target)?
        } else {
            shard.load(&key)?.unwrap_or_default()
        };
        let is_target = |pin: &Pin| pin.msg_id == target.msg_id.0;
        if is_removal {
            pins.retain(|pin| !is_target(pin));
        } else if let Some(seq) = seq.filter(|_| !pins.iter().any(is_target)) {
            if is_full(&pins) {
                pins = remaining(shard, target, &pins)?;
            }
            if is_full(&pins) && may_refuse && is_actors_list {
                let many = format!(
                    "a group, or one user of a direct conversation, has at most {PINS} pins: unpin a message first"
                );
                return refuse(Code::LimitExceeded, many);
            }
            pins.push(Pin {
                msg_id: target.msg_id.0,
                seq,
                pinned_by: actor,
                pinned_ms: shard.context.ts_ms,
            });
            pins.sort_unstable_by_key(|pin| Reverse(pin.msg_id));
            pins.truncate(MOST_STORED);
        }
        changes.put(key, &Pins { pins });
        Ok(())
    };
    if is_group && shard.context.rules.acts_on_expired_messages() {
        return update(rows::group_key(target), seq.or(Some(0)), true);
    }
    if is_group {
        return update(rows::key(target), seq, true);
    }
    let is_by_peer = actor == target.conversation.0;
    update(rows::peer_key(target), seq.or(Some(0)), is_by_peer)?;
    // The owner gets no event during a block, nor for a message that they have deleted for themselves.
    // The peer's pin of such a message is left out, because it may come from a blocked user.
    let counts_if_hidden = is_removal || !is_by_peer;
    if has_event || counts_if_hidden && overlay(shard, target)?.is_some_and(|it| it.hidden) {
        update(rows::key(target), seq, !is_by_peer)?;
    }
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
            0 => of.conversation.user().filter(|_| overlay.is_some()),
            seq => load_header(shard, of.log, seq)?.map(|it| it.sender),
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
