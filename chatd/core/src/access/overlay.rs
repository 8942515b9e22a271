//! Applies edits, deletions and reactions to a stored event, so that no read returns content that was
//! deleted or replaced.

use chat_proto::{
    event::{Event, Kind},
    frame::{self, event::What, operation},
    ids::{MsgId, UserId},
    overlay::{placeholder, replaced_content},
};
use prost::Message;

use super::masks;
use super::reactions::{are_erased, recount};
use crate::base::plant::is_planted;
use crate::replication::store::{Key, ReadRows, Unreadable};
use crate::schema::rows::keys::Values as _;
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::overlay::{Overlay, Reactions};

/// The parts of an event of `log` that operations have changed for this reader, or `None` if they have
/// changed nothing. An erased message is shown as a deleted one.
pub(super) fn apply(
    rows: &impl ReadRows,
    log: Log,
    reader: UserId,
    event: &Event,
    is_erased: bool,
) -> Result<Option<frame::Event>, Unreadable> {
    if event.header.is_operation() {
        outdated_operation(rows, log, event)
    } else if event.header.kind == Kind::GroupChange {
        Ok(None)
    } else {
        message(rows, log, reader, event, is_erased)
    }
}

/// The event without its content, if it is an edit that no longer counts or a reaction that is gone.
fn outdated_operation(
    rows: &impl ReadRows,
    log: Log,
    event: &Event,
) -> Result<Option<frame::Event>, Unreadable> {
    let mut operation: frame::Operation = content(event)?;
    let (conversation, msg_id) = (event.header.conversation, MsgId(operation.target));
    let (target, masks) = (Target::new(log, conversation, msg_id), masks::of(rows));
    let overlay = || rows.load::<Overlay>(&target.key());
    let seq = match log {
        Log::Inbox(_) => event.inbox_seq,
        Log::Group(_) => event.header.group_seq,
    };
    match &mut operation.kind {
        Some(operation::Kind::Edited(edited)) => {
            if overlay()?.unwrap_or_default().shows_edit(seq) && !masks.has_expired(&target)?
                || is_planted!(ServesDeletedEdits)
            {
                return Ok(None);
            }
            *edited = frame::Edited::default();
        }
        Some(operation::Kind::Reacted(_))
            if overlay()?.is_some_and(|it| it.deleted) && masks.has_privacy()? =>
        {
            operation.kind = None;
        }
        _ => match super::reactions::without_withdrawn(
            rows,
            &target,
            event.header.sender,
            &operation,
        )? {
            Some(masked) => operation = masked,
            None => return Ok(None),
        },
    }
    Ok(Some(frame::Event {
        what: Some(What::Operation(operation)),
        ..frame::Event::default()
    }))
}

/// The message as it is now, if an operation has changed it.
fn message(
    rows: &impl ReadRows,
    log: Log,
    reader: UserId,
    event: &Event,
    is_erased: bool,
) -> Result<Option<frame::Event>, Unreadable> {
    let (conversation, msg_id) = (event.header.conversation, event.header.msg_id);
    let target = Target::new(log, conversation, msg_id);
    let overlay = rows.load::<Overlay>(&target.key())?;
    let Some(mut overlay) = overlay.or_else(|| is_erased.then(Overlay::default)) else {
        return Ok(None);
    };
    overlay.deleted |= is_erased;
    let mut message: frame::Message = content(event)?;
    let mut shown = frame::Event {
        as_of_seq: overlay.as_of_seq,
        deleted: overlay.deleted,
        hidden: overlay.hidden,
        ..frame::Event::default()
    };
    if overlay.is_withdrawn() {
        message = placeholder(&message);
    } else {
        if overlay.lacks_text {
            (message.content, message.mentions) = (Some(replaced_content()), Vec::new());
            shown.edited_ms = MsgId(overlay.edit_id).unix_ms();
        } else if overlay.edit_seq != 0 {
            let is_beside_log = matches!(log, Log::Group(_)) && rows.has(&target.edit_key())?;
            let key = if is_beside_log {
                target.edit_key()
            } else {
                log.event(overlay.edit_seq)
            };
            let (edited, edited_ms) = edit(rows, &key)?;
            (message.content, message.mentions) = (edited.content, edited.mentions);
            shown.edited_ms = edited_ms;
        }
        shown.reactions = reactions(rows, &target, reader, overlay)?;
    }
    shown.what = Some(What::Message(message));
    Ok(Some(shown))
}

/// The edit in an event's row, and its time.
#[expect(
    clippy::disallowed_methods,
    reason = "the edit becomes part of a visible event"
)]
fn edit(rows: &impl ReadRows, key: &Key) -> Result<(frame::Edited, u64), Unreadable> {
    let missing = || Unreadable(format!("the edit in event {key:?} is missing"));
    let row = rows.get(key)?.ok_or_else(missing)?;
    let event = Event::from_row(0, &row.header, &row.body.ok_or_else(missing)?)
        .map_err(|error| Unreadable(format!("event {key:?}: {error}")))?;
    match content::<frame::Operation>(&event)?.kind {
        Some(operation::Kind::Edited(edited)) => Ok((edited, event.header.msg_id.unix_ms())),
        _ => Err(missing()),
    }
}

fn reactions(
    rows: &impl ReadRows,
    target: &Target,
    reader: UserId,
    mut overlay: Overlay,
) -> Result<Vec<frame::Reaction>, Unreadable> {
    let masks = masks::of(rows);
    recount(&masks, target, &mut overlay, |range| rows.range(range))?;
    if overlay.reactions.is_empty() {
        return Ok(Vec::new());
    }
    let own = rows.load::<Reactions>(&target.reactions_key(reader))?;
    let mut own = own.unwrap_or_default();
    if !own.emoji.is_empty()
        && are_erased(rows, reader, target.msg_id, &own)?
        && masks.has_privacy()?
    {
        own.emoji.clear();
    }
    let reactions = overlay.reactions.into_iter().map(|count| frame::Reaction {
        mine: own.emoji.contains(&count.emoji),
        emoji: count.emoji,
        count: count.users,
    });
    Ok(reactions.collect())
}

fn content<M: Message + Default>(event: &Event) -> Result<M, Unreadable> {
    M::decode(event.body.content.clone())
        .map_err(|error| Unreadable(format!("the content of {}: {error}", event.header.msg_id)))
}
