//! Decides which devices are notified of a message, and what they are shown.
//!
//! A message for a user with a subscription enters the push queue. Five seconds later, the devices that
//! have not acknowledged it are its targets. Presence is not used, because a suspended phone still looks
//! connected.
//!
//! Every read of a queue decides anew. A retry, a `push.needed` webhook and its dead letter therefore never
//! show a subscription or a text that has ended since they were queued.

use chat_proto::{
    frame::{self, content, push_subscribe::To},
    ids::{ConversationId, DeviceId, GroupId, MsgId, UserId},
};

use super::queued::Item;
use super::{Reader, Stored, masks, relations, sanctions, visible};
use crate::base::level::Feature;
use crate::replication::store::{ReadRows, Unreadable};
use crate::schema::rows::account::{is_muted, is_set};
use crate::schema::rows::keys::{self, Device, Profile, Values as _};
use crate::schema::rows::marks::{self, Mark};
use crate::schema::rows::queue::{PUSH_QUEUE, PushTarget, QueuedEvent, subscriptions};
use crate::schema::rows::settings::current;
use crate::schema::rows::{
    channel, erasure,
    log::{Log, Target},
    thread_mark,
};
use crate::schema::settings::subscription::EventKind;

/// The most bytes of a text that a notification carries.
const PREVIEW_BYTES: usize = 256;

impl Item {
    /// Whether this event of an endpoint's queue is a `push.needed` that must no longer be delivered.
    #[must_use]
    pub fn is_obsolete(&self) -> bool {
        self.event.kind() == EventKind::PushNeeded && self.event.target.is_none()
    }
}

/// Gives a notification its current preview and targets. Other events stay as they are.
pub(crate) fn resolve(
    store: &impl ReadRows,
    queue: u64,
    item: &mut Item,
) -> Result<(), Unreadable> {
    if item.event.kind() != EventKind::PushNeeded {
        return Ok(());
    }
    let (queued, mut targets) = (
        item.event.target.take(),
        find_unacknowledged_targets(store, &item.event)?,
    );
    if queue != PUSH_QUEUE {
        let queued = queued.map(|it| (it.device, it.subscription));
        targets.retain(|it| {
            let is_same = |(device, to): &(u64, _)| *device == it.device && *to == it.subscription;
            queued.as_ref().is_some_and(is_same)
        });
    } else if let Some(failure) = &item.failure {
        targets.retain(|it| !failure.finished.contains(&it.device));
    }
    item.event.preview.clear();
    if !targets.is_empty()
        && let Some(preview) = shown(store, &item.event)?
    {
        item.event.preview = preview;
        match queue {
            PUSH_QUEUE => {
                item.app = find_app(store, UserId(item.event.recipient), &targets)?;
                item.targets = targets;
            }
            _ => item.event.target = targets.pop(),
        }
    }
    Ok(())
}

/// The recipient's subscribed devices that have not acknowledged the message.
fn find_unacknowledged_targets(
    store: &impl ReadRows,
    event: &QueuedEvent,
) -> Result<Vec<PushTarget>, Unreadable> {
    let (inbox, seq) = (UserId(event.recipient).key(), event.inbox_seq);
    let owner: Profile = store.load(&keys::profile(inbox))?.unwrap_or_default();
    let is_banned = owner
        .ban
        .is_some_and(|it| sanctions::holds(&it, event.queued_ms));
    let mut targets = Vec::new();
    for (key, row) in store.range(&subscriptions(inbox))? {
        let target: PushTarget = keys::decode(&key, &row)?;
        let device = store.load::<Device>(&keys::device(inbox, DeviceId(target.device)))?;
        let is_behind = device.is_some_and(|device| seq == 0 || device.cursor < seq);
        // Revoking a user's tokens signs all devices out, so they must subscribe again.
        if is_behind && !is_banned && target.since_ms >= owner.tokens_not_before_ms {
            targets.push(target);
        }
    }
    Ok(targets)
}

/// The preview, or `None` if the message is read, silent, muted, deleted, erased or from a blocked user.
fn shown(store: &impl ReadRows, event: &QueuedEvent) -> Result<Option<String>, Unreadable> {
    let (user, sender) = (UserId(event.recipient), UserId(event.sender));
    let conversation = ConversationId(if event.group == 0 {
        event.sender
    } else {
        event.group
    });
    let erased = |user| erasure::load_erased(store, user).map(Option::unwrap_or_default);
    let (account, mark) = (
        erased(user)?,
        store.load::<Mark>(&marks::mark_key(user.key(), conversation, user))?,
    );
    let is_muted = is_muted(store, user, conversation)?;
    if account.is_closed
        || event.msg_id <= account.inbox_through
        || mark.is_some_and(|mark| event.msg_id <= mark.seen)
        || erased(sender)?.hides(event.msg_id)
        || is_muted && !passes_mute(store, user, conversation)?
        || relations::has_blocked(store, user, sender)?
    {
        return Ok(None);
    }
    let has_seen_in = |thread| {
        let root = Target::new(Log::Inbox(user.key()), conversation, MsgId(thread));
        let mark = || store.load::<thread_mark::Mark>(&thread_mark::mark(&root, user));
        Ok::<_, Unreadable>(thread != 0 && mark()?.is_some_and(|it| event.msg_id <= it.seen))
    };
    if has_seen_in(event.thread)? {
        return Ok(None);
    }
    if event.inbox_seq == 0 {
        // A mention has no preview, because only the channel's home knows whether the text is current.
        let membership = channel::membership_key(user, GroupId(event.group));
        return Ok(store.has(&membership)?.then(String::new));
    }
    let key = keys::event(user.key(), event.inbox_seq);
    let Some(row) = store.get(&key)? else {
        return Ok(None);
    };
    let reader = Reader::owner(store, user, u64::MAX)?;
    let frame = visible(store, &reader, Stored::new(&key, &row)?)?.to_frame()?;
    Ok(match frame.what {
        Some(frame::event::What::Message(message))
            if !(message.silent
                || frame.deleted
                || frame.hidden
                || has_seen_in(message.thread)?)
                && (!is_muted || message.mentions.contains(&user.0)) =>
        {
            Some(preview(message.content))
        }
        _ => None,
    })
}

/// The start of a text, or nothing for other content.
fn preview(content: Option<frame::Content>) -> String {
    match content.and_then(|content| content.kind) {
        Some(content::Kind::Text(text)) => {
            text[..text.floor_char_boundary(PREVIEW_BYTES)].to_owned()
        }
        _ => String::new(),
    }
}

/// Whether a user is notified of a mention in a conversation that the user has muted.
pub(crate) fn passes_mute(
    store: &impl ReadRows,
    user: UserId,
    conversation: ConversationId,
) -> Result<bool, Unreadable> {
    let is_off = |of| is_set(store, user, of, "mute_mentions");
    // The rule has the same feature level as these masks.
    Ok(conversation.group().is_some()
        && masks::of(store).has_privacy()?
        && !is_off(conversation)?
        && !is_off(ConversationId(0))?)
}

/// The app of a user who is to be notified on these devices, if peers of this feature level carry it.
pub(crate) fn find_app(
    store: &impl ReadRows,
    user: UserId,
    targets: &[PushTarget],
) -> Result<String, Unreadable> {
    let is_native = targets
        .iter()
        .any(|it| matches!(it.subscription.to, Some(To::Native(_))));
    let feature = if is_native {
        Feature::NativePush
    } else {
        Feature::Extras
    };
    if !current(store)?.is_some_and(|it| it.level().has(feature)) {
        return Ok(String::new());
    }
    let owner: Profile = store.load(&keys::profile(user.key()))?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&owner.app).into_owned())
}
