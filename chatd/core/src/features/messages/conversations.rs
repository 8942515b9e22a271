//! Answers CONVERSATIONS, which lists an inbox's conversations, newest first. The list is merged at read
//! time from the lists in segments, so a message writes nothing for it. Each kind of row is read for the
//! whole page in one batch, so the cost does not multiply conversations by runs.

use bytes::Bytes;
use chat_proto::{
    codec::{self, Encoding},
    error::Code,
    frame::{self, Body},
    ids::{ConversationId, InboxKey, MsgId, UserId},
};
use prost::Message as _;

use crate::access::{Reader, Stored, Visible, masks, visible};
use crate::features::mentions;
use crate::replication::store::{Direction, GroupHead, Key, Range, ReadRows, Row, Unreadable};
use crate::rpc::page::{HistoryFrom, cursor_at};
use crate::schema::rows::keys::values::Named;
use crate::schema::rows::keys::{self, Conversation, Head, Values as _};
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::marks::{self, Mark};
use crate::schema::rows::{family, group, progress};
use crate::schema::view::{Stepped, refuse};
use crate::shard::conversation::heads::read_heads;
use crate::shard::conversation::history::{read_head, read_history};

/// The most groups that one page checks for expired events.
const GROUPS_PER_PAGE: usize = 1_024;
/// The postings read at once in search of a message that the user has not hidden.
const HIDDEN_PER_READ: usize = 16;

/// A page of an inbox's conversations: at most `limit`, and `byte_budget` bytes as
/// `measure` counts them unless one alone is longer. An empty `only` selects all conversations.
pub(crate) fn conversations(
    store: &impl ReadRows,
    user: UserId,
    only: &[ConversationId],
    cursor: &Bytes,
    limit: usize,
    byte_budget: usize,
    measure: impl Fn(&frame::Conversation) -> usize,
) -> Stepped<frame::ConversationsPage> {
    let before = match cursor.len() {
        0 => None,
        16 => Some((keys::word(cursor, 0), keys::word(cursor, 8))),
        _ => {
            return refuse(
                Code::InvalidArgument,
                "that is not a cursor of this list: begin without one",
            );
        }
    };
    let inbox = user.key();
    let head = read_head(store, inbox)?;
    let mut heads = read_heads(store, inbox, only, before, limit + 1)?;
    let mut unscanned_below = None;
    if only.is_empty() && heads.len() <= limit && progress::progress(store)?.expired_through > 0 {
        let below = before.and_then(|(order, group)| (order == 0).then_some(group));
        unscanned_below = add_expired_groups(store, inbox, below, &mut heads)?;
    }
    let mut page = frame::ConversationsPage {
        more: heads.len() > limit,
        inbox_head: head.seq,
        marks_version: head.marks_version,
        ..Default::default()
    };
    let mut bytes = 0;
    let mut unlisted = &heads[..heads.len().min(limit)];
    while !unlisted.is_empty() {
        let entries = entries(
            store,
            user,
            &head,
            unlisted,
            byte_budget - bytes.min(byte_budget),
        )?;
        let listed;
        (listed, unlisted) = unlisted.split_at(entries.len());
        for (group, entry) in listed.iter().zip(entries) {
            if is_deleted(store, inbox, &entry)? {
                page.next = cursor_at(group.order, group.group);
                continue;
            }
            bytes += measure(&entry);
            if bytes > byte_budget && !page.conversations.is_empty() {
                page.more = true;
                return Ok(page);
            }
            page.conversations.push(entry);
            page.next = cursor_at(group.order, group.group);
        }
    }
    if let Some(group) = unscanned_below.filter(|_| !page.more) {
        (page.more, page.next) = (true, cursor_at(0, group));
    }
    Ok(page)
}

/// Whether an entry shows nothing but what is left of a deleted group.
fn is_deleted(
    store: &impl ReadRows,
    inbox: InboxKey,
    entry: &frame::Conversation,
) -> Result<bool, Unreadable> {
    match entry.last_event.as_ref().map(|it| &it.what) {
        Some(Some(frame::event::What::GroupChange(change))) => Ok(change.deleted),
        Some(_) => Ok(false),
        None => {
            let id = ConversationId(entry.conversation);
            let row: Option<Conversation> = store.load(&keys::conversation(inbox, id))?;
            masks::of(store).is_deleted(id, row.map_or(0, |it| it.since_id).max(1))
        }
    }
}

/// Adds the user's groups whose events have all expired, by falling id and with the order 0.
/// Nothing else would tell a new device of them. If further groups may follow, it returns the
/// last id that it has looked at.
fn add_expired_groups(
    store: &impl ReadRows,
    inbox: InboxKey,
    below: Option<u64>,
    heads: &mut Vec<GroupHead>,
) -> Result<Option<u64>, Unreadable> {
    let highest = below.map_or(u64::MAX, |group| group.saturating_sub(1));
    let named = store.range(&Range {
        from: keys::conversation(inbox, ConversationId(0)),
        to: keys::conversation(inbox, ConversationId(highest)),
        direction: Direction::Falling,
        limit: GROUPS_PER_PAGE,
        body_bytes: 0,
    })?;
    // Group ids sort above user ids.
    let ids = named.iter().map(|(key, _)| key.number(0));
    let groups: Vec<_> = ids.map_while(|id| ConversationId(id).group()).collect();
    let rosters: Vec<_> = groups
        .iter()
        .map(|it| group::roster_key(*it, inbox))
        .collect();
    let rosters = store.get_many(&rosters, usize::MAX)?;
    let postings = groups.iter().flat_map(|group| {
        let posting = |family, id| keys::posting(inbox, family, (*group).into(), MsgId(id));
        [family::INCOMING, family::OWN]
            .map(|family| (posting(family, 0), posting(family, i64::MAX)))
    });
    let counts = store.count_many(&postings.collect::<Vec<_>>())?;
    for ((group, roster), counts) in groups.iter().zip(rosters).zip(counts.as_chunks().0) {
        if roster.is_some() && *counts == [0, 0] {
            let group = group.0;
            heads.push(GroupHead { group, order: 0 });
        }
    }
    Ok(groups.get(GROUPS_PER_PAGE - 1).map(|group| group.0))
}

/// The entries of the leading `groups`: of all of them, unless their last events exceed
/// `body_bytes`, and of at least one.
fn entries(
    store: &impl ReadRows,
    user: UserId,
    head: &Head,
    groups: &[GroupHead],
    body_bytes: usize,
) -> Result<Vec<frame::Conversation>, Unreadable> {
    let inbox = user.key();
    let events = last_events(store, inbox, groups, body_bytes)?;
    let ids = groups[..events.len()].iter();
    let ids: Vec<_> = ids.map(|group| ConversationId(group.group)).collect();
    let marks = marks(store, user, &ids)?;
    let reader = Reader::owner(store, user, head.operation_seq)?;
    let has_erasures = reader.has_erasures(store)?;
    let unread = unread(store, user, head, &reader, &ids, &marks)?;
    let names = names(store, user, &reader, has_erasures, &ids, &events)?;
    let mut entries = Vec::with_capacity(ids.len());
    for (
        at,
        (
            last,
            Conversation {
                name,
                encrypted,
                avatar,
                ..
            },
        ),
    ) in events.into_iter().zip(names).enumerate()
    {
        let last = last.filter(|event| event.inbox_seq() >= head.oldest());
        let last = last.map(|last| newest_shown(store, user, &reader, last));
        let shown = last
            .transpose()?
            .flatten()
            .map(|event| event.to_frame())
            .transpose()?;
        let (own, peer) = marks[at];
        let mut mentions = 0;
        if unread[at] > 0 {
            mentions = count_mentions(store, user, head, ids[at], own)?;
        }
        entries.push(frame::Conversation {
            mentions,
            conversation: ids[at].0,
            name: String::from_utf8_lossy(&name).into_owned(),
            last_event: shown.map(Box::new),
            unread: unread[at],
            delivered_up_to: own.delivered,
            seen_up_to: own.seen,
            peer_delivered_up_to: peer.delivered,
            peer_seen_up_to: peer.seen,
            channel: false,
            group_seq: 0,
            encrypted,
            avatar_url: keys::Avatar::url_of(avatar.as_ref()),
        });
    }
    Ok(entries)
}

/// The unread messages of each of these conversations in a user's inbox.
pub(crate) fn unread_of(
    store: &impl ReadRows,
    user: UserId,
    ids: &[ConversationId],
) -> Result<Vec<u64>, Unreadable> {
    let head = read_head(store, user.key())?;
    let reader = Reader::owner(store, user, head.operation_seq)?;
    unread(store, user, &head, &reader, ids, &marks(store, user, ids)?)
}

/// The entries of those conversations that have unread messages. They have only the id and the counts.
pub(crate) fn counts_of(
    store: &impl ReadRows,
    user: UserId,
    ids: &[ConversationId],
) -> Result<Vec<frame::Conversation>, Unreadable> {
    let head = read_head(store, user.key())?;
    let reader = Reader::owner(store, user, head.operation_seq)?;
    let marks = marks(store, user, ids)?;
    let unread = unread(store, user, &head, &reader, ids, &marks)?;
    let mut entries = Vec::new();
    for ((id, (own, _)), unread) in ids.iter().zip(marks).zip(unread) {
        if unread > 0 {
            entries.push(frame::Conversation {
                conversation: id.0,
                unread,
                mentions: count_mentions(store, user, &head, *id, own)?,
                ..frame::Conversation::default()
            });
        }
    }
    Ok(entries)
}

/// The messages after the user's own mark that mention the user.
fn count_mentions(
    store: &impl ReadRows,
    user: UserId,
    head: &Head,
    id: ConversationId,
    own: Mark,
) -> Result<u32, Unreadable> {
    if head.mention_id <= own.seen {
        return Ok(0);
    }
    let seen = Target::new(Log::Inbox(user.key()), id, MsgId(own.seen));
    mentions::read::unread(store, &seen, user)
}

/// The unread messages of each conversation, whose marks are given.
fn unread(
    store: &impl ReadRows,
    user: UserId,
    head: &Head,
    reader: &Reader,
    ids: &[ConversationId],
    marks: &[(Mark, Mark)],
) -> Result<Vec<u64>, Unreadable> {
    let mut ranges = Vec::with_capacity(ids.len());
    for (id, (own, _)) in ids.iter().zip(marks) {
        let deleted = reader.masks(store).deleted_through(*id)?;
        let posting = |msg_id| keys::posting(user.key(), family::INCOMING, *id, MsgId(msg_id));
        ranges.push((
            posting(own.seen.max(deleted).saturating_add(1)),
            posting(i64::MAX),
        ));
    }
    if head.operation_seq == 0 {
        store.count_many(&ranges)
    } else {
        count_remaining(store, &ranges)
    }
}

/// Counts the incoming messages in each range of postings that have not been deleted.
fn count_remaining(store: &impl ReadRows, ranges: &[(Key, Key)]) -> Result<Vec<u64>, Unreadable> {
    let withdrawn = |key: &Key| Key::new(key.inbox, family::WITHDRAWN, key.sub());
    let deletions: Vec<_> = ranges
        .iter()
        .map(|(from, to)| (withdrawn(from), withdrawn(to)))
        .collect();
    let (mut counts, deletions) = (store.count_many(ranges)?, store.count_many(&deletions)?);
    for ((count, deletions), &(from, to)) in counts.iter_mut().zip(deletions).zip(ranges) {
        if deletions == 0 {
            continue;
        }
        // A deletion expires later than its message, so only those from the oldest message on count.
        let oldest = keys::headers(from, to, 1);
        if let Some((oldest, _)) = store.range(&oldest)?.first() {
            *count = count.saturating_sub(store.count(&withdrawn(oldest), &withdrawn(&to))?);
        }
    }
    Ok(counts)
}

/// A conversation's last event with its overlay, or the newest before it that the user has not hidden.
fn newest_shown(
    store: &impl ReadRows,
    user: UserId,
    reader: &Reader,
    last: Stored,
) -> Result<Option<Visible>, Unreadable> {
    let (conversation, before) = (
        last.header().conversation,
        HistoryFrom::Before(last.header().msg_id),
    );
    let last = visible(store, reader, last)?;
    if !last.is_hidden() {
        return Ok(Some(last));
    }
    // A budget of one byte ends the page after its first event.
    let page = read_history(store, user, conversation, before, HIDDEN_PER_READ, 1, |_| 1)?;
    Ok(page.events.into_iter().next())
}

/// A row that was found, with its key.
type Found = Option<(Key, Row)>;

/// Reads the keys that are given, in one batch. The result has an element for each element of
/// `keys`, unless bodies exceed `body_bytes`.
fn read_each(
    store: &impl ReadRows,
    keys: impl Iterator<Item = Option<Key>> + Clone,
    body_bytes: usize,
) -> Result<Vec<Found>, Unreadable> {
    let given: Vec<_> = keys.clone().flatten().collect();
    let mut rows = store.get_many(&given, body_bytes)?.into_iter();
    let found = keys.map_while(|key| match key {
        Some(key) => rows.next().map(|row| row.map(|row| (key, row))),
        None => Some(None),
    });
    Ok(found.collect())
}

/// The user's own mark and the peer's mark in each conversation.
fn marks(
    store: &impl ReadRows,
    user: UserId,
    ids: &[ConversationId],
) -> Result<Vec<(Mark, Mark)>, Unreadable> {
    let keys = ids.iter().flat_map(|id| {
        let readers = [Some(user), id.user().filter(|peer| *peer != user)];
        readers.map(|reader| Some(marks::mark_key(user.key(), *id, reader?)))
    });
    let decode = |found: &Found| match found {
        Some((key, row)) => keys::decode(key, row),
        None => Ok(Mark::default()),
    };
    let rows = read_each(store, keys, usize::MAX)?;
    let pairs = rows.as_chunks::<2>().0.iter();
    pairs
        .map(|pair| Ok((decode(&pair[0])?, decode(&pair[1])?)))
        .collect()
}

/// The newest event of each of the leading `groups`.
fn last_events(
    store: &impl ReadRows,
    inbox: InboxKey,
    groups: &[GroupHead],
    body_bytes: usize,
) -> Result<Vec<Option<Stored>>, Unreadable> {
    let mut event_keys = vec![None; groups.len()];
    for family in [family::INCOMING, family::OWN] {
        let postings = groups.iter().zip(&event_keys).map(|(group, known)| {
            let (id, msg_id) = (
                ConversationId(group.group),
                MsgId(group.order.cast_signed()),
            );
            Option::is_none(known).then(|| keys::posting(inbox, family, id, msg_id))
        });
        let postings = read_each(store, postings, usize::MAX)?;
        for (event_key, posting) in event_keys.iter_mut().zip(postings) {
            if let Some((key, row)) = posting {
                *event_key = Some(keys::event(inbox, keys::posting_seq(&key, &row)?));
            }
        }
    }
    let rows = read_each(store, event_keys.iter().copied(), body_bytes)?;
    let events = event_keys.iter().zip(rows).map(|pair| match pair {
        (_, Some((key, row))) => Stored::new(&key, &row).map(Some),
        (Some(key), None) => Err(Unreadable(format!("event {key:?} is missing"))),
        (None, None) => Ok(None),
    });
    events.collect()
}

/// The name of each conversation. A peer's name is in the peer's last message, or in the row that
/// the first own message wrote. A group's name is in the row that every join and rename writes.
fn names(
    store: &impl ReadRows,
    user: UserId,
    reader: &Reader,
    has_erasures: bool,
    ids: &[ConversationId],
    last_events: &[Option<Stored>],
) -> Result<Vec<Conversation>, Unreadable> {
    let in_events = ids.iter().zip(last_events).map(|(id, last)| {
        let (header, peer) = (last.as_ref()?.header(), conversation_user(*id));
        let is_named = id.group().is_none() && (header.sender == peer || peer == user);
        is_named.then(|| Named {
            name: header.sender_name.clone(),
            since_id: header.msg_id.0,
        })
    });
    let in_events: Vec<_> = in_events.collect();
    let keys = ids.iter().zip(&in_events);
    let keys = keys.map(|(id, name)| name.is_none().then(|| keys::conversation(user.key(), *id)));
    let rows = read_each(store, keys, usize::MAX)?;
    let names = in_events.into_iter().zip(rows).zip(ids).map(|(pair, id)| {
        let named: Named = match (pair, id.group()) {
            ((_, Some((key, row))), Some(_)) => {
                let mut row = keys::decode(&key, &row)?;
                if has_erasures {
                    reader
                        .masks(store)
                        .conversation(user.key(), *id, &mut row)?;
                }
                return Ok(row);
            }
            ((_, Some((key, row))), None) => keys::decode(&key, &row)?,
            ((named, None), _) => named.unwrap_or_default(),
        };
        let name = match id.user().filter(|_| has_erasures) {
            Some(peer) if masks::of(store).hides(peer, named.since_id)? => Bytes::new(),
            _ => named.name,
        };
        Ok(Conversation {
            name,
            ..Conversation::default()
        })
    });
    names.collect()
}

const fn conversation_user(conversation: ConversationId) -> UserId {
    UserId(conversation.0)
}

/// What a conversation costs in a page of this encoding.
pub(crate) fn conversation_len(encoding: Encoding, conversation: &frame::Conversation) -> usize {
    match encoding {
        Encoding::Proto => conversation.encoded_len() + 4,
        Encoding::Json => {
            let page = frame::ConversationsPage {
                conversations: vec![conversation.clone()],
                ..Default::default()
            };
            codec::encode(encoding, &Body::ConversationsPage(page).into()).len()
        }
    }
}

#[cfg(test)]
mod tests;
