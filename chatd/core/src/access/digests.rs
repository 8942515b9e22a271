//! Decides when deduplication forgets what a request contained. A short text can be guessed from its
//! digest, so the digest must not outlive the text.

use chat_proto::ids::{GroupId, InboxKey, MsgId, UserId};

use super::masks::Masks;
use crate::replication::store::Unreadable;
use crate::schema::rows::channel::{Index, index_key};
use crate::schema::rows::group::Group;
use crate::schema::rows::keys::{Answered, Values};
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::overlay::Overlay;

/// The digest of a row whose content is forgotten. It matches every request.
pub(crate) const FORGOTTEN: u64 = 0;

/// The kind of request that a deduplication row answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    /// A message that was deleted, edited or erased.
    RemovedMessage,
    /// An edit, a deletion or a reaction. The row does not name the message, which may have been removed since.
    Operation,
    /// A current message, or a change of a group.
    Current,
}

/// Classifies the row of `sender` at `home`. `group` is the row of that home, if it is a group.
pub(crate) fn subject(
    masks: &Masks<'_, impl Values>,
    home: InboxKey,
    group: Option<&Group>,
    sender: UserId,
    row: &Answered,
) -> Result<Subject, Unreadable> {
    let msg_id = MsgId(row.msg_id);
    let is_deleted = row.op.is_none() && group.is_some_and(|it| row.msg_id <= it.deleted_through);
    if is_deleted || masks.erased(sender)?.covers(row.msg_id) {
        return Ok(Subject::RemovedMessage);
    }
    if row.op.is_some() {
        return Ok(Subject::Current);
    }
    let (target, is_message) = match group {
        None => (
            Target::new(Log::Inbox(home), sender.into(), msg_id),
            row.seq != 0,
        ),
        Some(Group { group, channel, .. }) => {
            let (group, mut is_message) = (GroupId(*group), row.seq != 0);
            if *channel {
                is_message = masks.rows.has(&index_key(group, Index::Messages, msg_id))?;
            }
            (
                Target::new(Log::Group(group), group.into(), msg_id),
                is_message,
            )
        }
    };
    if !is_message {
        return Ok(Subject::Operation);
    }
    Ok(match masks.rows.load::<Overlay>(&target.key())? {
        Some(overlay) if overlay.is_superseded() => Subject::RemovedMessage,
        _ => Subject::Current,
    })
}

/// Whether the answer to a change may have a name from before the deletion of its group or its names. A change without an
/// effect has no id, so it also counts if the group was created again before it.
pub(crate) fn may_name_deleted_group(group: &Group, row: &Answered) -> bool {
    row.msg_id.max(1) <= group.deleted_through.max(group.names_through)
}
