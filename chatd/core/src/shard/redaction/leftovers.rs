//! Decides which replaced rows are no reason to rewrite a run. Nearly every run has some, such as the heads
//! of inboxes and the outbox entries that were in flight at its flush. Any row that is not listed here is a reason.

use chat_proto::ids::{GroupId, MsgId, UserId};
use logstore_types::erase::RowSource;
use prost::Message as _;

use super::Source;
use crate::access::masks;
use crate::replication::store::{Key, Unreadable};
use crate::schema::command::outbox::Effect;
use crate::schema::command::outbox::OutboxRow;
use crate::schema::rows::group::log_key;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::queue::QueuedEvent;
use crate::schema::rows::{family, trimming};
use crate::schema::settings::subscription::EventKind;

/// Whether a replaced row or a tombstone holds nothing that a purge round has to remove. The caller also
/// applies [`redact`](super::redact) to the row.
#[must_use]
pub fn may_stay(key: &Key, header: Option<&[u8]>, rows: &dyn RowSource) -> bool {
    match key.family {
        family::OUTBOX => header.is_none_or(|header| {
            let effect = OutboxRow::decode(header)
                .ok()
                .and_then(|row| row.effect?.effect);
            effect.is_some_and(|it| is_current_message(&Source(rows), &it) == Ok(true))
        }),
        // The masks cover a queued event, but cannot tell that a reaction is deleted once its overlay has expired.
        family::QUEUED_EVENT => header.is_none_or(|header| {
            QueuedEvent::decode(header).is_ok_and(|it| it.kind() != EventKind::MessageReacted)
        }),
        // These hold only ids, counters and the errors of endpoints.
        family::DEVICE
        | family::HEAD
        | family::MARK
        | family::MARK_VERSION
        | family::FILE_REFERENCE
        | family::FILE_REFERRER
        | family::FILE_COPY
        | family::FILE_RELEASE
        | family::FILE_SCAN
        | family::LAST_SEEN
        | family::MEMBER_MARK
        | family::GROUP_HEAD
        | family::OUTBOX_STATE
        | family::PENDING_MARK
        | family::SOURCE
        | family::SETTINGS
        | family::LAST
        | family::QUEUE
        | family::RETRY
        | family::RETRY_BY_TIME => true,
        _ => false,
    }
}

/// Whether an outbox entry carries a message that this shard still has as it was sent, with its names.
fn is_current_message(rows: &Source<'_>, effect: &Effect) -> Result<bool, Unreadable> {
    let (sender, target, stored) = match effect {
        Effect::SentCopy(copy) => {
            let (sender, id) = (UserId(copy.sender), MsgId(copy.msg_id));
            let inbox = UserId(copy.conversation).key();
            let posting = keys::posting(inbox, family::INCOMING, sender.into(), id);
            (
                sender,
                Target::new(Log::Inbox(inbox), sender.into(), id),
                posting,
            )
        }
        Effect::GroupMessage(message) => {
            let group = GroupId(message.group);
            let target = Target::new(Log::Group(group), group.into(), MsgId(message.msg_id));
            (
                UserId(message.sender),
                target,
                log_key(group, message.group_seq),
            )
        }
        _ => return Ok(false),
    };
    let (masks, id) = (masks::of_rewrite(rows), target.msg_id.0);
    let own = trimming::load(rows)?.keys;
    Ok(
        own.is_none_or(|it| (it.first..=it.last).contains(&stored.inbox))
            && rows.has(&stored)?
            && !rows.has(&target.key())?
            && !masks.erased(sender)?.covers(id)
            && !masks.is_deleted(target.conversation, id)?,
    )
}
