//! Removes erased users, and texts that were deleted, replaced or have expired, from queued events. Reads
//! and rewrites share it.

use bytes::Bytes;
use chat_proto::frame;
use chat_proto::{
    body::{self, Body},
    event::Header,
    frame::push_subscribe::To,
    ids::{ConversationId, GroupId, MsgId, UserId},
};
use prost::Message as _;

use super::masks::{Masks, redacted, without_edit, without_reaction};
use super::reactions::are_deleted;
use super::reactions::without_withdrawn;
use super::visible::{Reader, Stored, visible};
use crate::base::plant::is_planted;
use crate::replication::store::{Key, ReadRows, Row, Unreadable};
use crate::schema::command::queues::Outcome;
use crate::schema::command::queues::{DEFERRAL_MS, LEASE_MS};
use crate::schema::rows::erasure;
use crate::schema::rows::family;
use crate::schema::rows::group::{self, Group};
use crate::schema::rows::keys::{self, Values};
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::overlay::Overlay;
use crate::schema::rows::progress::progress;
use crate::schema::rows::queue::{Failure, PushTarget, QueuedEvent};
use crate::schema::settings::subscription::EventKind;

/// A queued event as a webhook, a notification or a list may show it. Only `Item::new` creates one
/// with content.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Item {
    /// The event's number in the queue.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The event.
    #[prost(message, required, tag = "2")]
    pub event: QueuedEvent,
    /// The event's sealed body, or empty.
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) body: Bytes,
    /// The failed attempts, or `None` before the first attempt.
    #[prost(message, optional, tag = "4")]
    pub failure: Option<Failure>,
    /// In the push queue, the devices that still need a notification.
    #[prost(message, repeated, tag = "5")]
    pub targets: Vec<PushTarget>,
    /// The recipient's app. It is empty before feature level 4, and at level 4 without an APNs or FCM token.
    #[prost(string, tag = "70")]
    pub app: String,
    /// The shard that queued the event and that its id names. It is 0 if the shards have never doubled.
    #[prost(uint32, tag = "80")]
    pub origin: u32,
}

impl Item {
    /// Opens and masks a row of a queue.
    pub(crate) fn new(
        rows: &impl ReadRows,
        key: &Key,
        row: Row,
        failure: Option<Failure>,
    ) -> Result<Self, Unreadable> {
        let (mut event, mut body) = (keys::decode(key, &row)?, row.body.unwrap_or_default());
        mask(&super::masks::of(rows), &mut event, &mut body)?;
        if body.is_empty() && event.kind() == EventKind::MessageCreated {
            body = read_edited(rows, &event)?.unwrap_or_default();
        }
        let (number, targets) = (key.number(8), Vec::new());
        Ok(Self {
            number,
            event,
            body,
            failure,
            targets,
            app: String::new(),
            origin: 0,
        })
    }

    /// The event's sealed body, or nothing.
    #[must_use]
    pub const fn body(&self) -> &Bytes {
        &self.body
    }
}

/// Masks a queued webhook or notification, whose `sealed` body may be empty.
pub(crate) fn mask(
    masks: &Masks<'_, impl Values>,
    event: &mut QueuedEvent,
    sealed: &mut Bytes,
) -> Result<(), Unreadable> {
    let (state, has_privacy) = (erasure::load_state(masks.rows)?, masks.has_privacy()?);
    let opened = body::open(sealed).ok();
    let mut loses_text = false;
    if let Some(target) = target_of(event, opened.as_ref()) {
        let overlay = masks.rows.load::<Overlay>(&target.key())?;
        loses_text = if has_privacy {
            is_outdated(masks, event, &target, overlay)?
        } else {
            event.queued_ms < state.queued_before_ms && overlay.is_some_and(|it| it.deleted)
        };
    }
    if event.kind() == EventKind::MessageReacted
        && let Some(reaction) = opened.as_ref().and_then(without_reaction)
    {
        let target = locate(event, reaction.target);
        // The receiver's shard queues the reactions of both users of a direct conversation.
        let of_reactor = Target::new(
            Log::Inbox(UserId(event.sender).key()),
            ConversationId(event.recipient),
            target.msg_id,
        );
        loses_text =
            are_deleted(masks, &target)? || event.group == 0 && are_deleted(masks, &of_reactor)?;
        let whole = opened
            .as_ref()
            .and_then(|it| frame::Operation::decode(it.content.clone()).ok());
        let whole = whole.unwrap_or_default();
        for target in [&target]
            .into_iter()
            .chain((event.group == 0).then_some(&of_reactor))
        {
            loses_text |=
                without_withdrawn(masks.rows, target, UserId(event.sender), &whole)?.is_some();
        }
    }
    if state.has_erasures {
        let sender = masks.erased(UserId(event.sender))?;
        let is_reaction = has_privacy && event.kind() == EventKind::MessageReacted;
        if sender.hides(event.msg_id) || is_reaction && sender.covers(event.msg_id) {
            event.sender_name.clear();
            loses_text = true;
        }
        loses_text |= masks.is_deleted(ConversationId(event.group), event.msg_id)?;
        let recipient = masks.erased(UserId(event.recipient))?;
        if recipient.is_closed || event.msg_id <= recipient.inbox_through {
            (event.recipient_name, event.target) = (String::new(), None);
            loses_text = true;
        }
        if let Some(old) = opened.filter(|it| it.scheme == body::SCHEME_GROUP_CHANGE)
            && let Some(content) = masks.without_names(
                &old,
                ConversationId(event.group),
                UserId(event.sender),
                MsgId(event.msg_id),
            )?
        {
            *sealed = redacted(&old, content).stored();
        }
    }
    if loses_text {
        event.preview.clear();
        sealed.clear();
    }
    Ok(())
}

/// The body of a new message as it is now, if an edit has replaced the queued one.
fn read_edited(rows: &impl ReadRows, event: &QueuedEvent) -> Result<Option<Bytes>, Unreadable> {
    let target = locate(event, event.msg_id);
    let overlay: Overlay = rows.load(&target.key())?.unwrap_or_default();
    // The inbox lacks the text of an edit that a block has dropped.
    if overlay.edit_id == 0 || overlay.dropped_edit_id != 0 || event.sender_name.is_empty() {
        return Ok(None);
    }
    let (reader, key) = match target.log {
        Log::Group(group) => (
            Reader::Log {
                group,
                user: UserId(0),
            },
            group::log_key(group, event.group_seq),
        ),
        Log::Inbox(inbox) => {
            let mut seq = None;
            for family in [family::INCOMING, family::OWN] {
                seq = seq.or(rows
                    .header(&target.key_in(family))?
                    .map(|it| keys::word(&it, 0)));
            }
            let Some(seq) = seq.filter(|_| !event.recipient_name.is_empty()) else {
                return Ok(None);
            };
            (
                Reader::owner(rows, UserId(event.recipient), u64::MAX)?,
                keys::event(inbox, seq),
            )
        }
    };
    let Some(row) = rows.get(&key)? else {
        return Ok(None);
    };
    let shown = visible(rows, &reader, Stored::new(&key, &row)?)?;
    let is_edited = shown.to_frame()?.edited_ms != 0;
    Ok(is_edited.then(|| shown.body.stored()))
}

/// The message of which a queued event has a text.
fn target_of(event: &QueuedEvent, body: Option<&Body>) -> Option<Target> {
    let msg_id = match event.kind() {
        EventKind::MessageCreated | EventKind::PushNeeded => event.msg_id,
        EventKind::MessageEdited => without_edit(body?)?.target,
        _ => return None,
    };
    Some(locate(event, msg_id))
}

/// A message of a queued event's conversation, in the log of the queue's shard.
fn locate(event: &QueuedEvent, msg_id: i64) -> Target {
    let inbox = Log::Inbox(UserId(event.recipient).key());
    let (log, conversation) = match (event.recipient, event.group) {
        (0, group) => (Log::Group(GroupId(group)), group),
        (_, 0) => (inbox, event.sender),
        (_, group) => (inbox, group),
    };
    Target::new(log, ConversationId(conversation), MsgId(msg_id))
}

/// Whether the text of a queued event was deleted for everyone, was replaced, or has expired.
fn is_outdated(
    masks: &Masks<'_, impl Values>,
    event: &QueuedEvent,
    target: &Target,
    overlay: Option<Overlay>,
) -> Result<bool, Unreadable> {
    let is_edit = event.kind() == EventKind::MessageEdited;
    let is_removed = match &overlay {
        None => is_edit,
        Some(it) if is_edit => it.deleted || newest_edit(masks, target, it)? != Some(event.msg_id),
        Some(it) => it.is_superseded(),
    };
    // Each read makes the preview of a notification anew.
    if is_removed || event.kind() == EventKind::PushNeeded {
        return Ok(true);
    }
    let group = GroupId(event.group);
    match target.log {
        _ if is_planted!(QueuesOutliveRetention) => Ok(false),
        Log::Inbox(_) => Ok(!overlay.is_some_and(|it| it.blocked) && masks.has_expired(target)?),
        // An edit does not name the place of its message in the log, and only a channel has an index.
        Log::Group(_) if is_edit => {
            let is_channel = masks
                .rows
                .load::<Group>(&group::group_key(group))?
                .is_some_and(|it| it.channel);
            Ok(is_channel && masks.has_expired(target)?)
        }
        Log::Group(_) => Ok(progress(masks.rows)?.expired_through > 0
            && !masks.rows.has(&group::log_key(group, event.group_seq))?),
    }
}

/// The id of a message's newest edit. Before feature level 4 an overlay named only that edit's event, and
/// the overlay of a group that is not a channel named nothing.
fn newest_edit(
    masks: &Masks<'_, impl Values>,
    target: &Target,
    overlay: &Overlay,
) -> Result<Option<i64>, Unreadable> {
    let recorded = [overlay.dropped_edit_id, overlay.edit_id];
    if let Some(id) = recorded.into_iter().find(|id| *id != 0) {
        return Ok(Some(id));
    }
    let header = masks.rows.header(&target.log.event(overlay.edit_seq))?;
    Ok(header.and_then(|it| Some(Header::decode(&it).ok()?.msg_id.0)))
}

impl Item {
    /// A key that the events of one conversation share. Notifications have one for each recipient.
    #[must_use]
    pub const fn conversation(&self) -> u64 {
        let event = &self.event;
        let other = if event.group == 0 {
            event.sender
        } else {
            event.group
        };
        other.wrapping_add(event.recipient)
    }

    /// The outcome that lets later events pass this one without an attempt. It needs `Batch::accepts_leases`.
    #[must_use]
    pub fn deferral(&self) -> Outcome {
        Outcome {
            wait_ms: DEFERRAL_MS,
            ..self.lease()
        }
    }

    /// The outcome of an attempt that failed with `error`, or succeeded without one.
    #[must_use]
    pub fn outcome(&self, error: Option<String>) -> Outcome {
        const MAX_ERROR_CHARS: usize = 200;
        // The first outcome hands these over, and their webhook has retries of its own.
        let native = self.targets.iter().filter(|target| {
            self.failure.is_none() && matches!(target.subscription.to, Some(To::Native(_)))
        });
        Outcome {
            native: native.map(|target| target.device).collect(),
            number: self.number,
            attempts: self.failure.as_ref().map_or(0, |failure| failure.attempts),
            error: error.map(|error| error.chars().take(MAX_ERROR_CHARS).collect()),
            ..Outcome::default()
        }
    }

    /// The outcome of an attempt that is still in flight. It needs `Batch::accepts_leases`.
    #[must_use]
    pub fn lease(&self) -> Outcome {
        Outcome {
            is_lease: true,
            wait_ms: LEASE_MS,
            ..self.outcome(Some("the attempt is in flight".into()))
        }
    }
}
