//! Decides what a rewrite removes from each row: what erasures cover, and the texts that were deleted or
//! replaced. Reads hide the same or more, so no read can tell whether the rewrite has run.

mod leftovers;

use bytes::Bytes;
use chat_proto::{
    body::{self, Body},
    event::{Header, Kind},
    frame,
    ids::{ConversationId, InboxKey, MsgId, UserId},
    overlay::placeholder,
};
use logstore_types::erase::RowSource;
use prost::Message;

use crate::access::digests::{self, Subject};
use crate::access::masks::{self, Masks, redacted, without_edit, without_reaction};
use crate::access::reactions::{are_deleted, are_erased, recount};
use crate::access::{queued, sanctions};
use crate::base::plant::is_planted;
use crate::base::rules::Rules;
use crate::replication::store::{Key, Row, Unreadable};
use crate::schema::command::media::MediaFile;
use crate::schema::command::outbox::OutboxRow;
use crate::schema::rows::group::{Group, group_key_at, log_key};
use crate::schema::rows::keys::values::Named;
use crate::schema::rows::keys::{self, Answered, Conversation, Values};
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::moderation::Reported;
use crate::schema::rows::overlay::{Overlay, Reactions};
use crate::schema::rows::queue::{QueuedEvent, Share};
use crate::schema::rows::{Mask, family};
use crate::schema::settings::Settings;

pub use leftovers::may_stay;

/// The rows of the shard as a rewrite sees them.
struct Source<'a>(&'a dyn RowSource);

impl Values for Source<'_> {
    fn load<M: Message + Default>(&self, key: &Key) -> Result<Option<M>, Unreadable> {
        self.0
            .get(key)
            .map(|row| keys::decode(key, &row))
            .transpose()
    }

    fn has(&self, key: &Key) -> Result<bool, Unreadable> {
        Ok(self.0.get(key).is_some())
    }

    fn header(&self, key: &Key) -> Result<Option<Bytes>, Unreadable> {
        Ok(self.0.get(key).map(|row| row.header))
    }
}

/// The [`logstore_types::erase::Redact`] function of a shard. A row that cannot be decoded is kept.
#[must_use]
pub fn redact(key: &Key, header: &[u8], rows: &dyn RowSource) -> Option<Row> {
    let source = Source(rows);
    let masks = masks::of_rewrite(&source);
    let body = || body::open(&rows.body()?).ok();
    match family::of(key.family)?.mask()? {
        mask @ (Mask::InboxEvent | Mask::GroupEvent) => {
            let mut header = Header::decode(&Bytes::copy_from_slice(header)).ok()?;
            let log = match mask {
                Mask::InboxEvent => Log::Inbox(InboxKey(key.inbox)),
                _ => Log::Group(header.group()?),
            };
            let new = match masks.erase(&mut header, &body).ok()? {
                Some(erased) => erased,
                None => deleted(&masks, log, key.number(0), &header, &body).ok()??,
            };
            Some(Row {
                header: header.encode(),
                body: Some(new.stored()),
            })
        }
        Mask::GroupEdit => {
            let mut header = Header::decode(&Bytes::copy_from_slice(header)).ok()?;
            let new = match masks.erase(&mut header, &body).ok()? {
                Some(erased) => erased,
                // The header has the place of the message, with which its edit expires.
                None if source
                    .has(&log_key(header.group()?, header.group_seq))
                    .ok()? =>
                {
                    return None;
                }
                None => body()
                    .and_then(|old| Some(redacted(&old, without_edit(&old)?.encode_to_vec())))?,
            };
            Some(Row {
                header: header.encode(),
                body: Some(new.stored()),
            })
        }
        Mask::Name(offset) => match ConversationId(key.number(offset)).user() {
            Some(user) => changed(header, |row: &mut Named| {
                if masks.hides(user, row.since_id)? {
                    row.name.clear();
                }
                Ok(())
            }),
            None => changed(header, |row: &mut Conversation| {
                let group = ConversationId(key.number(offset));
                masks.conversation(InboxKey(key.inbox), group, row)
            }),
        },
        Mask::GroupName => changed(header, |row| masks.group(row)),
        Mask::Counts => changed(header, |row| {
            recount(&masks, &target_of(key), row, |range| {
                let found = rows.range(&range.from, &range.to, range.limit);
                found.ok_or_else(|| Unreadable("the reactions cannot be read".into()))
            })
        }),
        Mask::Reactions => changed(header, |row: &mut Reactions| {
            let (target, user) = (target_of(key), UserId(key.number(16)));
            if are_erased(&source, user, target.msg_id, row)? && masks.has_privacy()?
                || are_deleted(&masks, &target)?
            {
                row.emoji.clear();
            }
            Ok(())
        }),
        Mask::Sanction => changed(header, |row| sanctions::mask(&masks, row).map(drop)),
        Mask::Report => {
            let (mut report, mut body) = (
                Reported::decode(header).ok()?,
                rows.body().unwrap_or_default(),
            );
            sanctions::mask_report(&masks, &mut report, &mut body).ok()?;
            Some(Row {
                header: report.encode_to_vec().into(),
                body: (!body.is_empty()).then_some(body),
            })
        }
        Mask::Digest => changed(header, |row| answer(&masks, key, row)),
        Mask::QueuedEvent => {
            let mut event = QueuedEvent::decode(header).ok()?;
            let mut body = rows.body().unwrap_or_default();
            queued::mask(&masks, &mut event, &mut body).ok()?;
            if Share::load(&source).ok()?.is_some_and(|it| !it.has(&event)) {
                // Only the event's own shard learns what is deleted.
                (
                    event.sender_name,
                    event.recipient_name,
                    event.preview,
                    event.target,
                ) = Default::default();
                body.clear();
            }
            Some(Row {
                header: event.encode_to_vec().into(),
                body: (!body.is_empty()).then_some(body),
            })
        }
    }
}

/// The id of the message or operation of which a row may hold a text or a digest. A purge round rewrites only
/// the runs that have a subject in its ranges. An erasure makes it
/// check all runs, so rows that hold only names have no subject. A file has one for the time of its upload.
#[must_use]
pub fn subject(key: &Key, header: &[u8]) -> Option<u64> {
    let msg_id = match family::of(key.family)?.mask() {
        Some(Mask::InboxEvent | Mask::GroupEvent | Mask::GroupEdit) => {
            Header::stored_msg_id(header)?.0
        }
        Some(Mask::Digest) => Answered::decode(header).ok()?.msg_id,
        Some(Mask::QueuedEvent) => QueuedEvent::decode(header).ok()?.msg_id,
        Some(Mask::Report) => key.number(8).cast_signed(),
        Some(Mask::Name(_) | Mask::Sanction | Mask::GroupName | Mask::Counts | Mask::Reactions) => {
            return None;
        }
        None if key.family == family::OUTBOX => {
            OutboxRow::decode(header).ok()?.effect?.effect?.subject()?
        }
        None if key.family == family::FILE => MediaFile::decode(header).ok()?.subject()?,
        None => return None,
    };
    (msg_id > 0).then_some(msg_id.cast_unsigned())
}

/// The message of an overlay or of a user's reactions. Only the inbox key of the log matters for its keys.
fn target_of(key: &Key) -> Target {
    let (log, msg_id) = (Log::Inbox(InboxKey(key.inbox)), key.number(8).cast_signed());
    Target::new(log, ConversationId(key.number(0)), MsgId(msg_id))
}

/// The row with the value that `mask` makes of it, if that differs.
fn changed<M: Message + Default + Clone + PartialEq>(
    header: &[u8],
    mask: impl FnOnce(&mut M) -> Result<(), Unreadable>,
) -> Option<Row> {
    let old = M::decode(header).ok()?;
    let mut new = old.clone();
    mask(&mut new).ok()?;
    (new != old).then(|| Row {
        header: new.encode_to_vec().into(),
        body: None,
    })
}

/// Masks a row of deduplication. A repeated request writes nothing, so replicas may differ in this row.
fn answer(masks: &Masks<'_, Source<'_>>, key: &Key, row: &mut Answered) -> Result<(), Unreadable> {
    if !masks.has_privacy()? {
        return Ok(());
    }
    let (home, sender) = (InboxKey(key.inbox), UserId(key.number(0)));
    let group = masks.rows.load::<Group>(&group_key_at(home))?;
    if digests::subject(masks, home, group.as_ref(), sender, row)? != Subject::Current {
        row.digest = digests::FORGOTTEN;
    }
    if group
        .as_ref()
        .is_some_and(|it| digests::may_name_deleted_group(it, row))
        && let Some(op) = &mut row.op
        && let Some(settings) = masks.rows.load::<Settings>(&keys::settings())?
        && Rules::written_at(settings.level()).purges_group_names()
    {
        op.name.clear();
        row.digest = digests::FORGOTTEN;
    }
    if let Some(op) = &mut row.op {
        masks.group_name(&mut op.name, &mut op.name_origin)?;
    }
    if let (Some(op), Some(group)) = (&mut row.op, group.filter(Group::is_encrypted)) {
        masks.encrypted_name(&group.app, UserId(group.creator), &mut op.name, row.msg_id)?;
    }
    Ok(())
}

/// The new body of a deleted or edited message, or of an edit or a reaction that no longer counts. Reads show the
/// same by applying the overlay.
fn deleted(
    masks: &Masks<'_, Source<'_>>,
    log: Log,
    seq: u64,
    header: &Header,
    body: &dyn Fn() -> Option<Body>,
) -> Result<Option<Body>, Unreadable> {
    let target = |msg_id| Target::new(log, header.conversation, msg_id);
    let overlay = |msg_id| masks.rows.load::<Overlay>(&target(msg_id).key());
    if header.is_operation() {
        let Some(old) = body() else {
            return Ok(None);
        };
        if let Some(new) = without_reaction(&old) {
            let target = target(MsgId(new.target));
            let new = if are_deleted(masks, &target)? {
                Some(new)
            } else {
                let whole = frame::Operation::decode(old.content.clone()).unwrap_or_default();
                crate::access::reactions::without_withdrawn(
                    masks.rows,
                    &target,
                    header.sender,
                    &whole,
                )?
            };
            return Ok(new.map(|it| redacted(&old, it.encode_to_vec())));
        }
        let Some(new) = without_edit(&old) else {
            return Ok(None);
        };
        let counts = overlay(MsgId(new.target))?.is_some_and(|it| it.shows_edit(seq))
            && !masks.has_expired(&target(MsgId(new.target)))?;
        return Ok((!counts).then(|| redacted(&old, new.encode_to_vec())));
    }
    if header.kind == Kind::GroupChange {
        return Ok(None);
    }
    let Some(overlay) = overlay(header.msg_id)? else {
        return Ok(None);
    };
    let is_edited = overlay.is_edited() && !is_planted!(KeepsReplacedText);
    let is_removed = overlay.is_withdrawn() || is_edited && masks.has_privacy()?;
    if !is_removed {
        return Ok(None);
    }
    Ok(body().and_then(|old| {
        let message = frame::Message::decode(old.content.clone()).ok()?;
        let mut new = placeholder(&message);
        if !overlay.is_withdrawn() {
            // An edit replaces only these two fields.
            new = frame::Message {
                content: new.content,
                mentions: Vec::new(),
                ..message
            };
        }
        Some(redacted(&old, new.encode_to_vec()))
    }))
}
