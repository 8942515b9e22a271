//! Finds the messages and values from before feature level 7 that name files. Each shard reads its rows once, a page at
//! a time. The leader reads the page and the command carries the result, because replicas purge bodies at different times.

use std::collections::BTreeSet;

use chat_proto::{
    body,
    event::Header,
    frame::{self, operation},
    ids::{InboxKey, MsgId},
    media::Address,
};
use prost::Message as _;

use super::rows::{CUSTOM, PICTURE, datum_referrer, encode_addresses, found_key, value_referrer};
use crate::replication::store::{Key, Range, ReadRows, Row, Unreadable};
use crate::schema::command::file_references::{FileScan, FoundUse, Referrer, ScannedPage};
use crate::schema::rows::account::ProfileFields;
use crate::schema::rows::family;
use crate::schema::rows::group::Group;
use crate::schema::rows::keys::{self, Avatar, Values as _};
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::overlay::Overlay;

/// A page ends at this many bytes of bodies, or with this many uses.
const BODY_BYTES: usize = 256 << 10;
const USES: usize = 64;

/// Reads up to `rows` further rows, or returns `None` if the shard has none left.
pub(crate) fn page(store: &impl ReadRows, rows: usize) -> Result<Option<ScannedPage>, Unreadable> {
    let Some(scan) = store.load::<FileScan>(&FileScan::key())? else {
        return Ok(None);
    };
    let mut page = ScannedPage {
        from: scan.next,
        ..ScannedPage::default()
    };
    // The first page is empty. Once it is committed, no entry of the older format can follow.
    let Some(from) = Key::read(&page.from) else {
        Key::first(keys::SHARD.0 + 1, 0).write(&mut page.next);
        return Ok(Some(page));
    };
    let range = Range {
        body_bytes: BODY_BYTES,
        ..keys::headers(from, Key::last(u64::MAX, u8::MAX), rows)
    };
    let mut next = from;
    for (key, row) in store.range(&range)? {
        match key.family {
            family::EVENT | family::GROUP_LOG | family::GROUP_EDIT => {
                page.uses
                    .extend(in_event(store, scan.since_ms, &key, &row)?);
            }
            _ => page.uses.extend(in_value(&key, &row)?),
        }
        // A row with a body can fill a page, so it is not read again.
        next = row.body.map_or(key, |_| keys::behind(&key));
        if page.uses.len() >= USES {
            break;
        }
    }
    if next != from {
        next.write(&mut page.next);
    }
    Ok(Some(page))
}

/// The use of the files that `content` names, if there are any.
fn found_in(referrer: Referrer, content: &[u8]) -> Option<FoundUse> {
    let named: BTreeSet<_> = Address::all_in(content).collect();
    (!named.is_empty()).then(|| FoundUse {
        referrer,
        addresses: encode_addresses(&named),
        ..FoundUse::default()
    })
}

fn in_value(key: &Key, row: &Row) -> Result<Vec<FoundUse>, Unreadable> {
    let field = |id, text: &[u8]| found_in(value_referrer(InboxKey(key.inbox), id), text);
    let found = match key.family {
        family::PROFILE_FIELDS => {
            let ProfileFields {
                avatar_url, custom, ..
            } = keys::decode(key, row)?;
            [
                field(PICTURE, avatar_url.as_bytes()),
                field(CUSTOM, custom.as_bytes()),
            ]
        }
        family::GROUP => {
            let group: Group = keys::decode(key, row)?;
            let url = Avatar::url_of(group.avatar.as_ref().filter(|_| !group.is_deleted));
            [field(PICTURE, url.as_bytes()), None]
        }
        family::GROUP_DATA => [field(CUSTOM, &row.header), None],
        family::DATUM => [found_in(datum_referrer(key), &row.header), None],
        _ => [None, None],
    };
    Ok(found.into_iter().flatten().collect())
}

/// The use of files by a message or an edit that is current or has changed since `since_ms`, unless the shard has reported another copy of it.
fn in_event(
    store: &impl ReadRows,
    since_ms: u64,
    key: &Key,
    row: &Row,
) -> Result<Option<FoundUse>, Unreadable> {
    let body = row.body.as_ref().and_then(|it| body::open(it).ok());
    let Some(body) = body.filter(|it| Address::all_in(&it.content).next().is_some()) else {
        return Ok(None);
    };
    let header = Header::decode(&row.header).map_err(|it| Unreadable(it.to_string()))?;
    let Some(id) = message_of(&header, &body) else {
        return Ok(None);
    };
    let sender = header.sender.key().0;
    let (home, sender, conversation) =
        match (header.conversation.group(), header.conversation.user()) {
            (Some(group), _) => (group.key().0, 0, group.0),
            (None, Some(peer)) if sender == key.inbox => (peer.key().0, sender, header.sender.0),
            (None, _) => (key.inbox, sender, header.sender.0),
        };
    let referrer = Referrer {
        home,
        id: id.0,
        sender,
    };
    let found = found_in(referrer, &body.content).map(|it| FoundUse {
        conversation,
        author: header.sender.0,
        version: header.msg_id.0,
        stored_ms: if header.msg_id.is_imported() {
            since_ms
        } else {
            header.msg_id.unix_ms()
        },
        ..it
    });
    let copy = Target::new(Log::Inbox(InboxKey(key.inbox)), header.conversation, id);
    let overlay: Overlay = store.load(&copy.key())?.unwrap_or_default();
    let Some(mut found) = found.filter(|_| !overlay.hidden) else {
        return Ok(None);
    };
    found.is_lost = !overlay.shows_version(found.version);
    let must_report = if found.is_lost {
        // The upgrade deletes no file that an earlier change has left.
        let changed = last_change(store, key, &overlay)?;
        changed.is_some_and(|it| !it.is_imported() && it.unix_ms() >= since_ms)
    } else {
        !store.has(&found_key(&found))?
    };
    Ok(must_report.then_some(found))
}

/// The id of a message's deletion or newest edit. Nothing follows a deletion, so it is the newest operation.
fn last_change(
    store: &impl ReadRows,
    key: &Key,
    overlay: &Overlay,
) -> Result<Option<MsgId>, Unreadable> {
    if !overlay.deleted {
        return Ok(Some(MsgId(overlay.edit_id)));
    }
    let stored = store.header(&Key::append(key.inbox, key.family, overlay.as_of_seq))?;
    let header = stored.and_then(|it| Header::decode(&it).ok());
    Ok(header.filter(Header::is_operation).map(|it| it.msg_id))
}

/// The message whose content an event has. One that declares its files is from level 7, and was counted when it was sent.
fn message_of(header: &Header, body: &body::Body) -> Option<MsgId> {
    match body.scheme {
        body::SCHEME_MESSAGE => {
            let message = frame::Message::decode(body.content.clone()).ok()?;
            message.declaration.is_none().then_some(header.msg_id)
        }
        body::SCHEME_OPERATION => {
            let operation = frame::Operation::decode(body.content.clone()).ok()?;
            let is_edit = matches!(operation.kind, Some(operation::Kind::Edited(_)));
            is_edit.then_some(MsgId(operation.target))
        }
        _ => None,
    }
}
