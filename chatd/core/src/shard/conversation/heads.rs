//! Finds the conversations of an inbox in the order of their newest events.

use std::cmp::Reverse;

use chat_proto::ids::{ConversationId, InboxKey, MsgId};

use crate::replication::store::{Direction, GroupHead, Range, ReadRows, Unreadable};
use crate::schema::rows::family;
use crate::schema::rows::group::roster_key;
use crate::schema::rows::keys::{self, Values as _};

const FAMILIES: [u8; 2] = [family::INCOMING, family::OWN];

/// The first `limit` conversations below `before`. Unless `only` is empty, it reads no others than those, and a
/// group whose events have all expired has the order 0.
pub(crate) fn read_heads(
    rows: &impl ReadRows,
    inbox: InboxKey,
    only: &[ConversationId],
    before: Option<(u64, u64)>,
    limit: usize,
) -> Result<Vec<GroupHead>, Unreadable> {
    if only.is_empty() {
        return rows.groups(inbox, &FAMILIES, before, limit);
    }
    let mut heads = Vec::new();
    for id in only {
        let mut order = None;
        for family in FAMILIES {
            let [from, to] = [0, i64::MAX].map(|it| keys::posting(inbox, family, *id, MsgId(it)));
            let newest = rows.range(&Range {
                direction: Direction::Falling,
                ..keys::headers(from, to, 1)
            })?;
            order = order.max(newest.first().map(|(key, _)| key.number(8)));
        }
        if let (None, Some(group)) = (order, id.group()) {
            order = rows.has(&roster_key(group, inbox))?.then_some(0);
        }
        heads.extend(order.map(|order| GroupHead { group: id.0, order }));
    }
    heads.retain(|it| before.is_none_or(|before| (it.order, it.group) < before));
    heads.sort_unstable_by_key(|it| Reverse((it.order, it.group)));
    heads.truncate(limit);
    Ok(heads)
}
