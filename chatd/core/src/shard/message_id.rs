//! Assigns message ids. An id is unique, follows the proposer's clock where it can, and is above
//! the earlier ids of its conversation whatever the clock did.
//!
//! Two shards number the two directions of a direct conversation, so the sender's `after` tells
//! one of them what the other has assigned. A client must not move ids ahead at will, so `after`
//! counts only if it is at most [`AFTER_AHEAD_MS`] ahead of the clock, or if the server can tell
//! that it has assigned such an id.
//!
//! An answer can be 1 ms above its question, so clients that answer each other fast could outrun
//! the clock. They cannot cross the [`WAIT_BAND_MS`] above [`AFTER_KNOWN_AHEAD_MS`], where an
//! answer waits for the clock. Only a wrong clock puts an id beyond that band. Its conversation
//! then stays ahead until the clock arrives, and other conversations use the ids that were skipped.

mod unused;

use chat_proto::{
    error::{Code, Refusal},
    ids::{
        ConversationId, MAX_SHARD, MSG_ID_EPOCH_MS, MSG_ID_MAX_COUNTER, MSG_ID_MAX_MS, MsgId,
        ShardId, UserId,
    },
    limits::{AFTER_AHEAD_MS, AFTER_KNOWN_AHEAD_MS},
};

use super::changes::Changes;
use crate::replication::store::Unreadable;
use crate::schema::rows::erasure::load_erased;
use crate::schema::rows::family;
use crate::schema::rows::keys::{self, Head, Last, Values};
use crate::schema::rows::marks::{self, Mark};
use crate::schema::view::{Stepped, Stop, View, refuse};

/// How far ahead of the clock `after` counted in format 1.
const FORMAT_1_AHEAD_MS: u64 = 24 * 60 * 60 * 1000;
/// The width of the band in which an answer waits. It exceeds the clock skew that protocol rule R38 allows.
const WAIT_BAND_MS: u64 = 5_000;

/// A message id without its shard: the milliseconds and the counter. It sorts like the id.
type Stamp = (u64, u16);

/// The conversation that needs an id.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Conversation {
    /// The messages of `sender` in the inbox of `receiver`, whose head row is `head`.
    Direct {
        receiver: UserId,
        sender: UserId,
        head: Head,
        /// See `Send::after_is_vouched`.
        after_is_vouched: bool,
    },
    /// A group, all of whose events this shard numbers. `author` is that of a message or an operation.
    Group {
        newest: MsgId,
        author: Option<UserId>,
    },
}

/// Assigns the next id. `after` is the highest id that the sender had seen, or 0.
pub(crate) fn next(
    shard: &View<'_>,
    conversation: Conversation,
    after: MsgId,
    changes: &mut Changes,
) -> Stepped<MsgId> {
    let here = shard.context.shard;
    let rules = shard.context.rules;
    let mut last: Last = shard.load(&keys::last())?.unwrap_or_default();
    let clock_ms = shard.context.ts_ms.saturating_sub(MSG_ID_EPOCH_MS);
    let (ms, counter) = if rules.after_is_capped_at_one_day() {
        format_1(clock_ms, MsgId(last.msg_id), after)
    } else if rules.ids_rise_per_shard() {
        format_2(shard, clock_ms, MsgId(last.msg_id), conversation, after)?
    } else {
        place(shard, clock_ms, &last, conversation, after)?
    };
    if ms > MSG_ID_MAX_MS {
        return refuse(
            Code::Unavailable,
            "the server's clock is outside 2025 to 2094: its operators must set it",
        );
    }
    let next = MsgId::new(ms, here, counter);
    if rules.ids_rise_per_shard() {
        unused::check_above(next, &last)?;
        changes.put_last(next);
    } else {
        unused::take(&mut last, next, clock_ms)?;
        changes.put(keys::last(), &last);
    }
    Ok(next)
}

/// Counts an id from another cluster as used, so that the cutoff of an erasure covers its message.
pub(crate) fn adopt(shard: &View<'_>, id: MsgId, changes: &mut Changes) -> Stepped<()> {
    let mut last: Last = shard.load(&keys::last())?.unwrap_or_default();
    if id.0 > last.msg_id {
        unused::take(
            &mut last,
            id,
            shard.context.ts_ms.saturating_sub(MSG_ID_EPOCH_MS),
        )?;
        changes.put(keys::last(), &last);
    }
    Ok(())
}

/// The highest id that the shard has assigned, or 0.
pub(crate) fn highest(store: &impl Values) -> Result<MsgId, Unreadable> {
    let last: Option<Last> = store.load(&keys::last())?;
    Ok(MsgId(last.map_or(0, |last| last.msg_id)))
}

/// An upper bound on an inbox's ids if some are ahead of the clock, and otherwise 0. Another shard may have
/// assigned them, and may no longer have their messages.
pub(crate) fn highest_ahead(shard: &View<'_>, head: &Head) -> MsgId {
    let is_ahead = head.newest_ms + MSG_ID_EPOCH_MS > shard.context.ts_ms + AFTER_AHEAD_MS;
    if is_ahead && shard.context.rules.vouches_for_inbox() {
        MsgId::new(head.newest_ms, ShardId(MAX_SHARD), MSG_ID_MAX_COUNTER)
    } else {
        MsgId(0)
    }
}

/// An upper bound on an inbox's ids. The clock covers the events from before format 3, which the head does not count.
pub(crate) fn inbox_bound(shard: &View<'_>, head: &Head) -> MsgId {
    let clock_ms = shard.context.ts_ms.saturating_sub(MSG_ID_EPOCH_MS);
    let ms = head.newest_ms.max(clock_ms).min(MSG_ID_MAX_MS);
    MsgId::new(ms, ShardId(MAX_SHARD), MSG_ID_MAX_COUNTER)
}

/// The cutoff of the erasures of a conversation's users, which would cover a new account's message with a lower id.
fn erased_through(shard: &View<'_>, conversation: Conversation) -> Stepped<MsgId> {
    let users = match conversation {
        _ if !shard.context.rules.stores_acts_of_new_accounts() => [None; 2],
        Conversation::Direct {
            receiver, sender, ..
        } => [Some(receiver), Some(sender)],
        Conversation::Group { author, .. } => [author, None],
    };
    let mut cutoff = 0;
    for user in users.into_iter().flatten() {
        cutoff = load_erased(shard, user)?.map_or(cutoff, |it| it.inbox_through.max(cutoff));
    }
    Ok(MsgId(cutoff))
}

fn place(
    shard: &View<'_>,
    clock_ms: u64,
    last: &Last,
    conversation: Conversation,
    after: MsgId,
) -> Stepped<Stamp> {
    let here = shard.context.shard;
    let highest = MsgId(last.msg_id);
    let lowest = |wanted| unused::lowest(last, here, wanted);
    let mut place = (clock_ms, 0).max(above(here, highest));
    let steps_back = highest.ms() > clock_ms + AFTER_AHEAD_MS;
    if steps_back {
        place = lowest((clock_ms, 0).max(above(here, erased_through(shard, conversation)?)));
    }
    let (newest_here, mut seen) = match conversation {
        Conversation::Group { newest, .. } => (newest, MsgId(0)),
        Conversation::Direct {
            receiver,
            sender,
            head,
            ..
        } => {
            // Ordinary skew between shards is left to `after`, which saves these reads.
            let skew_ms = if steps_back { 0 } else { AFTER_AHEAD_MS };
            if head.newest_ms > place.0 + skew_ms {
                newest_of(shard, receiver, sender.into())?
            } else {
                (MsgId(0), MsgId(0))
            }
        }
    };
    place = lowest(place.max(above(here, newest_here)));
    if after > seen && above(here, after) > place {
        let is_near = after.ms() <= clock_ms + AFTER_AHEAD_MS;
        if is_near || is_vouched(conversation) || is_stored(shard, conversation, after)? {
            seen = after;
        }
    }
    if above(here, seen) <= place {
        return Ok(place);
    }
    match seen.ms().saturating_sub(clock_ms + AFTER_KNOWN_AHEAD_MS) {
        wait_ms @ 1..=WAIT_BAND_MS => Err(Stop::Refused(Refusal {
            retry_after_ms: u32::try_from(wait_ms).ok(),
            ..Refusal::new(
                Code::Overloaded,
                "the conversation is ahead of the server's clock: try again in a few seconds",
            )
        })),
        _ => Ok(lowest(above(here, seen))),
    }
}

/// The newest incoming id and the newest own id of a conversation in an inbox.
fn newest_of(
    shard: &View<'_>,
    owner: UserId,
    conversation: ConversationId,
) -> Stepped<(MsgId, MsgId)> {
    let newest = |family| -> Stepped<MsgId> {
        let rows = shard.range(&keys::newest_posting(owner.key(), family, conversation))?;
        let id = rows.first().map_or(0, |(key, _)| key.number(8));
        Ok(MsgId(id.cast_signed()))
    };
    // A mark outlives the postings that retention deletes, and an id below it would count as read.
    let mark: Option<Mark> = shard.load(&marks::mark_key(owner.key(), conversation, owner))?;
    let marked = MsgId(mark.map_or(0, |mark| mark.delivered));
    Ok((newest(family::INCOMING)?.max(marked), newest(family::OWN)?))
}

const fn is_vouched(conversation: Conversation) -> bool {
    match conversation {
        Conversation::Direct {
            after_is_vouched, ..
        } => after_is_vouched,
        Conversation::Group { .. } => false,
    }
}

/// Whether the receiver's inbox has this message in the conversation.
fn is_stored(shard: &View<'_>, conversation: Conversation, id: MsgId) -> Stepped<bool> {
    let Conversation::Direct {
        receiver, sender, ..
    } = conversation
    else {
        return Ok(false);
    };
    let has = |family| shard.has(&keys::posting(receiver.key(), family, sender.into(), id));
    Ok(has(family::INCOMING)? || has(family::OWN)?)
}

/// Format 2: ids rise in each shard, and `after` never counts beyond [`AFTER_KNOWN_AHEAD_MS`].
fn format_2(
    shard: &View<'_>,
    clock_ms: u64,
    last: MsgId,
    conversation: Conversation,
    after: MsgId,
) -> Stepped<Stamp> {
    let here = shard.context.shard;
    let place = (clock_ms, 0).max(above(here, last));
    let ahead_ms = after.ms().saturating_sub(clock_ms);
    let counts = above(here, after) > place
        && (ahead_ms <= AFTER_AHEAD_MS
            || ahead_ms <= AFTER_KNOWN_AHEAD_MS && is_stored(shard, conversation, after)?);
    Ok(if counts { above(here, after) } else { place })
}

/// The lowest stamp that gives the shard `here` an id above `id`. In an id, the shard's number lies between the
/// milliseconds and the counter.
fn above(here: ShardId, id: MsgId) -> Stamp {
    if id.0 <= 0 {
        return (0, 0);
    }
    match here.cmp(&id.shard()) {
        std::cmp::Ordering::Greater => (id.ms(), 0),
        std::cmp::Ordering::Equal if id.counter() < MSG_ID_MAX_COUNTER => {
            (id.ms(), id.counter() + 1)
        }
        _ => (id.ms() + 1, 0),
    }
}

/// Format 1: `after` advances an id by at most a day.
fn format_1(clock_ms: u64, last: MsgId, after: MsgId) -> Stamp {
    let mut ms = clock_ms.max(last.ms());
    if after.0 > 0 {
        ms = ms.max(
            after
                .ms()
                .min(clock_ms.saturating_add(FORMAT_1_AHEAD_MS))
                .saturating_add(1),
        );
    }
    let mut counter = 0;
    if last.0 != 0 && ms == last.ms() {
        if last.counter() == MSG_ID_MAX_COUNTER {
            ms += 1;
        } else {
            counter = last.counter() + 1;
        }
    }
    (ms, counter)
}

#[cfg(test)]
mod clock_tests;

#[cfg(test)]
mod tests;
