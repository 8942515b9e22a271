//! Finds a user's imported messages, and reactions to such messages, for an export. The user needs neither an account
//! nor a membership, and no row lists them, so the logs that begin with an imported event are searched. No row lists
//! a user's reactions in a channel either.

use chat_proto::ids::MsgId;
use chat_proto::{
    event::Header,
    frame,
    ids::{GroupId, UserId},
    limits::{EVENT_BATCH, EVENT_BATCH_BYTES},
};

use crate::access::reactions::{are_deleted, are_erased};
use crate::access::{Reader, Stored, masks, visible};
use crate::replication::store::{ReadRows, Unreadable};
use crate::rpc::service::erasure::LogPlace;
use crate::schema::rows::directory::{self, Entry, List};
use crate::schema::rows::erasure::load_erased;
use crate::schema::rows::group::{Member, is_channel, log_key, member_key};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::log::Target;
use crate::schema::rows::overlay::Reactions;
use crate::shard::conversation::locate::{has_text, is_message};

/// The most groups and log entries that one query looks at.
const GROUPS: usize = 256;
const ENTRIES: usize = 4_096;

/// Adds the messages and reactions from a place on to `events`. Returns where to continue if it reaches a bound.
pub(super) fn search(
    store: &impl ReadRows,
    app: u64,
    user: UserId,
    from: LogPlace,
    events: &mut Vec<frame::Event>,
) -> Result<Option<LogPlace>, Unreadable> {
    let listed = |created_ms, id| directory::key(app, List::Groups, Entry { created_ms, id });
    let (first, last) = (
        listed(from.created_ms, from.group),
        listed(u64::MAX, u64::MAX),
    );
    let groups = store.range(&keys::headers(first, last, GROUPS + 1))?;
    let (mut entries, mut bytes) = (0, 0);
    for (at, (key, _)) in groups.iter().enumerate() {
        let (created_ms, group) = (key.number(16), GroupId(key.number(24)));
        let place = |seq| LogPlace {
            created_ms,
            group: group.0,
            seq,
        };
        if at == GROUPS {
            return Ok(Some(place(0)));
        }
        let seq = if *key == first { from.seq } else { 0 };
        let oldest = read_headers(store, group, 0, 1)?.pop();
        if !oldest.is_some_and(|it| it.msg_id.is_imported()) {
            continue;
        }
        for header in read_headers(store, group, seq, ENTRIES + 1 - entries)? {
            if entries == ENTRIES || events.len() >= EVENT_BATCH || bytes >= EVENT_BATCH_BYTES {
                return Ok(Some(place(header.group_seq)));
            }
            entries += 1;
            events.extend(read_reactions(store, group, user, &header)?);
            if header.sender == user && is_exported(store, group, &header)? {
                let stored = Stored::read(store, &log_key(group, header.group_seq))?;
                let shown = visible(store, &Reader::Log { group, user }, stored)?;
                bytes += shown.body.content.len();
                events.push(shown.to_frame()?);
            }
        }
    }
    Ok(None)
}

/// Adds a user's reactions to those messages of a channel that were not imported. Returns where to continue.
pub(super) fn search_channel(
    store: &impl ReadRows,
    group: GroupId,
    user: UserId,
    mut after: u64,
    events: &mut Vec<frame::Event>,
) -> Result<Option<LogPlace>, Unreadable> {
    if !is_channel(store, group)? {
        return Ok(None);
    }
    let target = |id: u64| Target::in_group(group, MsgId(id.cast_signed()));
    for _ in 0..GROUPS {
        let from = target(after.saturating_add(1)).reactions_key(UserId(0));
        let to = target(u64::MAX).reactions_key(UserId(u64::MAX));
        let Some((key, _)) = store.range(&keys::headers(from, to, 1))?.pop() else {
            return Ok(None);
        };
        after = key.number(8);
        if !target(after).msg_id.is_imported() {
            events.extend(as_operations(store, &target(after), user)?);
        }
        if events.len() >= EVENT_BATCH {
            break;
        }
    }
    Ok(Some(LogPlace {
        seq: after,
        ..LogPlace::default()
    }))
}

fn read_headers(
    store: &impl ReadRows,
    group: GroupId,
    seq: u64,
    limit: usize,
) -> Result<Vec<Header>, Unreadable> {
    let range = keys::headers(log_key(group, seq), log_key(group, u64::MAX), limit);
    let headers = store.range(&range)?.into_iter().map(|(key, row)| {
        Header::decode(&row.header).map_err(|error| Unreadable(format!("event {key:?}: {error}")))
    });
    headers.collect()
}

/// Whether an entry is an imported message that its author does not export as a member, and that no erasure covers.
fn is_exported(store: &impl ReadRows, group: GroupId, header: &Header) -> Result<bool, Unreadable> {
    if !header.msg_id.is_imported()
        || !is_message(header)
        || load_erased(store, header.sender)?.is_some_and(|it| it.covers(header.msg_id.0))
    {
        return Ok(false);
    }
    let member = store.load::<Member>(&member_key(group, header.sender.key()))?;
    if is_channel(store, group)? {
        return Ok(member.is_none());
    }
    Ok(member.is_none_or(|it| header.group_seq < it.joined_seq) && has_text(store, group, header)?)
}

/// A user's reactions to an imported message as operations, unless the user's inbox has those.
fn read_reactions(
    store: &impl ReadRows,
    group: GroupId,
    user: UserId,
    header: &Header,
) -> Result<Vec<frame::Event>, Unreadable> {
    if !header.msg_id.is_imported() {
        return Ok(Vec::new());
    }
    let events = as_operations(store, &Target::in_group(group, header.msg_id), user)?;
    let is_in_inbox =
        || {
            let member = store.load::<Member>(&member_key(group, user.key()))?;
            Ok(member.is_some_and(|it| it.joined_seq <= header.group_seq)
                && !is_channel(store, group)?)
        };
    Ok(if events.is_empty() || is_in_inbox()? {
        Vec::new()
    } else {
        events
    })
}

fn as_operations(
    store: &impl ReadRows,
    target: &Target,
    user: UserId,
) -> Result<Vec<frame::Event>, Unreadable> {
    let Some(row) = store.load::<Reactions>(&target.reactions_key(user))? else {
        return Ok(Vec::new());
    };
    if are_erased(store, user, target.msg_id, &row)? || are_deleted(&masks::of(store), target)? {
        return Ok(Vec::new());
    }
    let event = |emoji| frame::Event {
        conversation: target.conversation.0,
        sender: user.0,
        what: Some(frame::event::What::Operation(frame::Operation {
            target: target.msg_id.0,
            kind: Some(frame::operation::Kind::Reacted(frame::Reacted {
                emoji,
                removed: false,
            })),
            ..frame::Operation::default()
        })),
        ..frame::Event::default()
    };
    Ok(row.emoji.into_iter().map(event).collect())
}
