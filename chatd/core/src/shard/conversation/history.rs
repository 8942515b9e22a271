//! Reads of an inbox: events by sequence number, a conversation's history by message id, and the lookups
//! that the host needs for cursors, marks and presence.

use chat_proto::{
    codec::{self, Encoding},
    event::Event,
    frame,
    ids::{ConversationId, DeviceId, InboxKey, MsgId, UserId},
    limits::EVENT_BATCH_BYTES,
};

use crate::access::{Reader, Stored, Visible, masks, visible};
use crate::replication::store::{Direction, Key, Range, ReadRows, Row, Unreadable};
use crate::rpc::page::HistoryFrom;
use crate::schema::rows::keys::{self, Device, Head, Values as _};
use crate::schema::rows::{erasure, family};
use crate::shard::compaction;

/// The most rows that are read from the store at once.
const READ_ROWS: usize = 32;
/// The most pages of postings that one read of history scans while it skips expired or hidden events.
const MAX_MASKED_PAGES: usize = 16;

/// The head of an inbox; none if there is no such inbox.
pub(crate) fn find_head(store: &impl ReadRows, user: UserId) -> Result<Option<Head>, Unreadable> {
    if store.get(&keys::profile(user.key()))?.is_none() {
        return Ok(None);
    }
    read_head(store, user.key()).map(Some)
}

pub(crate) fn read_head(store: &impl ReadRows, inbox: InboxKey) -> Result<Head, Unreadable> {
    Ok(store.load(&keys::head(inbox))?.unwrap_or_default())
}

/// The number of the oldest event that an inbox still has, or of its next event if it has none.
pub(crate) fn find_oldest_seq(store: &impl ReadRows, user: UserId) -> Result<u64, Unreadable> {
    compaction::oldest_event(store, user.key(), &read_head(store, user.key())?)
}

/// A device's cursor, if the device is known.
pub(crate) fn load_cursor(
    store: &impl ReadRows,
    user: UserId,
    device: DeviceId,
) -> Result<Option<u64>, Unreadable> {
    let device = store.load::<Device>(&keys::device(user.key(), device))?;
    Ok(device.map(|it| it.cursor))
}

/// Reads the events after `after_seq` and above the retention low-water mark, in ascending order. It returns at most
/// `limit` events and `byte_budget` stored bytes, unless the first event alone is longer.
///
/// # Errors
/// [`Unreadable`] if a row cannot be read or verified, or one is missing in between.
pub(crate) fn read_events(
    store: &impl ReadRows,
    user: UserId,
    after_seq: u64,
    limit: usize,
    byte_budget: usize,
) -> Result<Vec<Visible>, Unreadable> {
    let inbox = user.key();
    let head = read_head(store, inbox)?;
    let reader = Reader::owner(store, user, head.operation_seq)?;
    let mut next = match after_seq.checked_add(1) {
        Some(next) => next.max(head.oldest()),
        None => return Ok(Vec::new()),
    };
    let mut events = Vec::new();
    let mut bytes = 0;
    while events.len() < limit {
        let page = READ_ROWS.min(limit - events.len());
        let rows = store.range(&Range {
            from: keys::event(inbox, next),
            to: keys::event(inbox, u64::MAX),
            direction: Direction::Rising,
            limit: page,
            body_bytes: byte_budget.saturating_sub(bytes).max(1),
        })?;
        let read = rows.len();
        for (key, row) in rows {
            let seq = key.number(0);
            if seq != next && events.is_empty() && seq == find_oldest_seq(store, user)? {
                next = seq;
            }
            if seq != next {
                return Err(Unreadable(format!(
                    "event {next} of inbox {:016x} is missing: {seq} follows",
                    inbox.0
                )));
            }
            let event = visible(store, &reader, Stored::new(&key, &row)?)?;
            // An edit can be longer or shorter than its message. The row's size also counts, because
            // it has limited the range.
            let stored = row.body.as_ref().map_or(0, bytes::Bytes::len);
            bytes += row.header.len() + stored.max(event.body.content.len());
            if bytes > byte_budget && !events.is_empty() {
                return Ok(events);
            }
            events.push(event);
            let Some(following) = next.checked_add(1) else {
                return Ok(events);
            };
            next = following;
        }
        if read < page || bytes >= byte_budget {
            break;
        }
    }
    Ok(events)
}

/// A page of history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct History {
    /// The events, in the requested order.
    pub events: Vec<Visible>,
    /// Whether more events follow in this direction.
    pub more: bool,
    /// The `from` of the next request, or 0 if nothing was found.
    pub next: MsgId,
}

/// Reads a conversation's incoming and own events above the retention low-water mark, in the order of their message
/// ids. It returns at most `limit` events and `byte_budget` bytes as `measure` counts them, unless the first event
/// alone is longer.
pub(crate) fn read_history(
    store: &impl ReadRows,
    user: UserId,
    conversation: ConversationId,
    from: HistoryFrom,
    limit: usize,
    byte_budget: usize,
    measure: impl Fn(&Event) -> usize,
) -> Result<History, Unreadable> {
    let inbox = user.key();
    let head = read_head(store, inbox)?;
    let reader = Reader::owner(store, user, head.operation_seq)?;
    let oldest = head.oldest();
    let mut page = History {
        events: Vec::new(),
        more: false,
        next: MsgId(0),
    };
    let mut bytes = 0;
    let mut from = from;
    for _ in 0..MAX_MASKED_PAGES {
        let found = read_postings(store, inbox, conversation, from, limit + 1)?;
        page.more = found.len() > limit;
        let kept = found.iter().take(limit).filter(|(_, seq)| *seq >= oldest);
        let wanted: Vec<_> = kept.map(|(_, seq)| keys::event(inbox, *seq)).collect();
        let mut rows = read_in_batches(store, &wanted, byte_budget);
        for (msg_id, seq) in found.into_iter().take(limit) {
            if seq >= oldest {
                if page.events.len() == limit {
                    page.more = true;
                    return Ok(page);
                }
                let key = keys::event(inbox, seq);
                let row = rows()?.ok_or_else(|| Unreadable(format!("event {key:?} is missing")))?;
                let event = visible(store, &reader, Stored::new(&key, &row)?)?;
                if event.is_hidden() {
                    page.next = msg_id;
                    continue;
                }
                bytes += measure(&event);
                if bytes > byte_budget && !page.events.is_empty() {
                    page.more = true;
                    return Ok(page);
                }
                page.events.push(event);
            }
            page.next = msg_id;
        }
        if !page.more || page.events.len() == limit {
            return Ok(page);
        }
        from = match from {
            HistoryFrom::Before(_) => HistoryFrom::Before(page.next),
            HistoryFrom::After(_) => HistoryFrom::After(page.next),
        };
    }
    Ok(page)
}

/// Returns the rows of `keys` one per call, and reads them in batches of about `body_bytes`.
fn read_in_batches(
    store: &impl ReadRows,
    mut keys: &[Key],
    body_bytes: usize,
) -> impl FnMut() -> Result<Option<Row>, Unreadable> {
    let mut batch = Vec::new().into_iter();
    move || {
        if batch.len() == 0 {
            batch = store.get_many(keys, body_bytes)?.into_iter();
            keys = &keys[batch.len()..];
        }
        Ok(batch.next().flatten())
    }
}

/// Reads the postings of incoming and own messages, merged in the order of their ids.
pub(crate) fn read_postings(
    store: &impl ReadRows,
    inbox: InboxKey,
    conversation: ConversationId,
    from: HistoryFrom,
    limit: usize,
) -> Result<Vec<(MsgId, u64)>, Unreadable> {
    let (low, high, direction) = match from {
        HistoryFrom::Before(MsgId(0)) => (MsgId(0), MsgId(i64::MAX), Direction::Falling),
        HistoryFrom::Before(below) => (MsgId(0), MsgId(below.0 - 1), Direction::Falling),
        HistoryFrom::After(above) if above.0 == i64::MAX => return Ok(Vec::new()),
        HistoryFrom::After(above) => (
            MsgId(above.0.max(0) + 1),
            MsgId(i64::MAX),
            Direction::Rising,
        ),
    };
    let mut merged = Vec::new();
    if high.0 < low.0 {
        return Ok(merged);
    }
    for family in [family::INCOMING, family::OWN] {
        let rows = store.range(&Range {
            from: keys::posting(inbox, family, conversation, low),
            to: keys::posting(inbox, family, conversation, high),
            direction,
            limit,
            body_bytes: usize::MAX,
        })?;
        for (key, row) in &rows {
            let msg_id = MsgId(key.number(8).cast_signed());
            merged.push((msg_id, keys::posting_seq(key, row)?));
        }
    }
    match direction {
        Direction::Rising => merged.sort_unstable(),
        Direction::Falling => merged.sort_unstable_by(|a, b| b.cmp(a)),
    }
    merged.truncate(limit);
    Ok(merged)
}

/// The last incoming message of a conversation; 0 if there is none.
pub(crate) fn last_incoming(
    store: &impl ReadRows,
    user: UserId,
    conversation: ConversationId,
) -> Result<MsgId, Unreadable> {
    let newest = keys::newest_posting(user.key(), family::INCOMING, conversation);
    Ok(store
        .range(&newest)?
        .first()
        .map_or(MsgId(0), |(key, _)| MsgId(key.number(8).cast_signed())))
}

/// Whether `writer` has written to `owner`, whose inbox is in this shard. This decides whether presence is shown.
pub(crate) fn has_written(
    store: &impl ReadRows,
    owner: UserId,
    writer: UserId,
) -> Result<bool, Unreadable> {
    let last = last_incoming(store, owner, writer.into())?.0;
    Ok(last != 0 && !is_from_erased(store, writer, last)?)
}

/// Whether a message from or to `user` is from the time of an account that was erased.
pub(crate) fn is_from_erased(
    store: &impl ReadRows,
    user: UserId,
    msg_id: i64,
) -> Result<bool, Unreadable> {
    Ok(erasure::load_state(store)?.has_erasures && masks::of(store).erased(user)?.covers(msg_id))
}

/// The bytes that an event takes in a page of this encoding.
pub(crate) fn encoded_len(encoding: Encoding, event: &Event) -> usize {
    match encoding {
        Encoding::Proto => event.proto_len() + 4,
        Encoding::Json => codec::encode_events(encoding, std::slice::from_ref(event))
            .map_or(0, |bytes| bytes.len()),
    }
}

/// Answers HISTORY from the inbox.
pub(crate) fn read_page(
    store: &impl ReadRows,
    user: UserId,
    conversation: ConversationId,
    from: HistoryFrom,
    limit: usize,
    encoding: Encoding,
) -> Result<frame::HistoryPage, Unreadable> {
    let measure = |event: &Event| encoded_len(encoding, event);
    let history = read_history(
        store,
        user,
        conversation,
        from,
        limit,
        EVENT_BATCH_BYTES,
        measure,
    )?;
    let events = history.events.iter().map(Visible::to_frame);
    Ok(frame::HistoryPage {
        conversation: conversation.0,
        events: events.collect::<Result<_, _>>()?,
        more: history.more,
        next: history.next.0,
    })
}
