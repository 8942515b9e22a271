//! The ranges of message ids that a shard has not used.
//!
//! Ids are unique, so a shard can return to the right time after its clock was ahead only if it
//! knows which ids it skipped. A jump ahead looks like an idle period, so both are recorded.
//!
//! Invariants of [`Last`]: the ranges are sorted, disjoint and below `msg_id`, and no id of this
//! shard lies in one. Forgetting a range is always safe.

use chat_proto::{
    error::Code,
    ids::{MsgId, ShardId},
};

use super::{Stamp, above};
use crate::schema::rows::keys::{Last, UnusedIds};
use crate::schema::view::{Stepped, refuse};

/// A shorter range is not recorded, because the clock soon passes its end.
const MIN_RANGE_MS: u64 = 30_000;
/// Each range that is kept is longer than all the time after it, so few are needed.
pub(super) const MAX_RANGES: usize = 8;

/// The lowest unused stamp at or above `wanted`.
pub(super) fn lowest(last: &Last, here: ShardId, wanted: Stamp) -> Stamp {
    let within = |range: &UnusedIds| {
        let place = wanted.max(above(here, MsgId(range.after)));
        (place.0 < range.before_ms).then_some(place)
    };
    let beyond_all = || wanted.max(above(here, MsgId(last.msg_id)));
    last.unused
        .iter()
        .find_map(within)
        .unwrap_or_else(beyond_all)
}

/// Asserts that an id is above all that the shard has used. A release refuses the command, so that no id is used twice.
pub(super) fn check_above(id: MsgId, last: &Last) -> Stepped<()> {
    debug_assert!(id.0 > last.msg_id, "the message id {id} may be in use");
    if id.0 <= last.msg_id {
        return refuse(
            Code::Unavailable,
            "the shard has found no unused message id, which is a bug in chatd",
        );
    }
    Ok(())
}

/// Records that `id`, a result of [`lowest`], is used.
pub(super) fn take(last: &mut Last, id: MsgId, clock_ms: u64) -> Stepped<()> {
    let contains = |range: &UnusedIds| range.after < id.0 && id.ms() < range.before_ms;
    let (at, after) = if let Some(at) = last.unused.iter().position(contains) {
        (at, std::mem::replace(&mut last.unused[at].after, id.0))
    } else {
        check_above(id, last)?;
        (last.unused.len(), std::mem::replace(&mut last.msg_id, id.0))
    };
    let before_ms = id.ms();
    let skipped = UnusedIds { after, before_ms };
    if length_ms(&skipped) >= MIN_RANGE_MS {
        last.unused.insert(at, skipped);
    }
    // If a range was a jump, the right time has passed its end once the clock has run for its length.
    last.unused
        .retain(|range| clock_ms < range.before_ms + length_ms(range));
    if last.unused.len() > MAX_RANGES {
        let current = last.unused.iter().position(|it| clock_ms < it.before_ms);
        let others = (0..last.unused.len()).filter(|at| Some(*at) != current);
        let shortest = others.min_by_key(|at| length_ms(&last.unused[*at]));
        last.unused
            .remove(shortest.expect("there are several ranges"));
    }
    Ok(())
}

const fn length_ms(range: &UnusedIds) -> u64 {
    range.before_ms.saturating_sub(MsgId(range.after).ms())
}
