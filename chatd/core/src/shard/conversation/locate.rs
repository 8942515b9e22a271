//! Finds a message in a log by its id, for any reader.

use chat_proto::{
    event::{Header, Kind},
    ids::{GroupId, MsgId},
};

use crate::replication::store::{ReadRows, Unreadable};
use crate::schema::rows::channel::{Index, index_key};
use crate::schema::rows::family;
use crate::schema::rows::group::{GroupHead, head_key, log_key};
use crate::schema::rows::keys::{self, Values};
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::overlay::Overlay;

pub(crate) const fn is_message(header: &Header) -> bool {
    !matches!(header.kind, Kind::GroupChange) && !header.is_operation()
}

/// The number of the event with the target's id, if its log still has it.
pub(crate) fn find_seq(rows: &impl Values, target: &Target) -> Result<Option<u64>, Unreadable> {
    let posting = |key| Ok(rows.header(&key)?.map(|it| keys::word(&it, 0)));
    let conversation = target.conversation;
    let msg_id = target.msg_id;
    match target.log {
        Log::Inbox(inbox) => {
            match posting(keys::posting(inbox, family::INCOMING, conversation, msg_id))? {
                None => posting(keys::posting(inbox, family::OWN, conversation, msg_id)),
                found => Ok(found),
            }
        }
        Log::Group(group) => {
            if let Some(seq) = posting(index_key(group, Index::Messages, msg_id))? {
                return Ok(Some(seq));
            }
            let head: GroupHead = rows.load(&head_key(group))?.unwrap_or_default();
            let seq = first_seq_from(rows, group, head.seq, msg_id)?;
            let header = rows.header(&log_key(group, seq))?;
            Ok((header.and_then(|it| Header::stored_msg_id(&it)) == Some(msg_id)).then_some(seq))
        }
    }
}

/// The header of the message with this number in a log.
pub(crate) fn load_header(
    rows: &impl Values,
    log: Log,
    seq: u64,
) -> Result<Option<Header>, Unreadable> {
    let header = rows.header(&log.event(seq))?.map(|it| Header::decode(&it));
    let damaged = |error| Unreadable(format!("event {:?}: {error}", log.event(seq)));
    Ok(header.transpose().map_err(damaged)?.filter(is_message))
}

/// The number of the first entry whose id is at least `id`, or `end` if none before that number is.
pub(crate) fn first_seq_from(
    store: &impl Values,
    group: GroupId,
    end: u64,
    id: MsgId,
) -> Result<u64, Unreadable> {
    let mut low = 1;
    let mut high = end;
    while low < high {
        let middle = low + (high - low) / 2;
        // Retention removes the oldest rows, so a missing row is older than any that remains.
        let header = store.header(&log_key(group, middle))?;
        if header
            .and_then(|it| Header::stored_msg_id(&it))
            .is_some_and(|it| it >= id)
        {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    Ok(low)
}

/// Whether the home can show an event. It lacks the text of a message that had any operation before feature level 4,
/// because it did not record whether that was an edit.
pub(crate) fn has_text(
    store: &impl ReadRows,
    group: GroupId,
    header: &Header,
) -> Result<bool, Unreadable> {
    let target = Target::new(Log::Group(group), group.into(), header.msg_id);
    let is_edited = header.kind == Kind::Message
        && store
            .load::<Overlay>(&target.key())?
            .is_some_and(|it| it.is_edited() && !it.deleted);
    Ok(!is_edited || store.has(&target.edit_key())?)
}
