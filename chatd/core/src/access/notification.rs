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

/// Why a device gets no notification of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Silence {
    /// The user does not have the message.
    Missing = 0,
    /// The user has written it.
    Own = 1,
    /// It is in a channel, and does not mention the user.
    Channel = 2,
    /// It was deleted or erased.
    Deleted = 3,
    /// The user has marked it as seen.
    Seen = 4,
    /// The user has blocked its sender.
    Blocked = 5,
    /// The user has muted its conversation.
    Muted = 6,
    /// Its sender has asked for none.
    Silent = 7,
    /// The device has no subscription.
    NotSubscribed = 8,
    /// The device has acknowledged it.
    Acknowledged = 9,
    /// The user is banned.
    Banned = 10,
    /// The user's tokens were revoked after the device had subscribed.
    TokensRevoked = 11,
}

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
        && let Ok(preview) = shown(store, &item.event)?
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
    let inbox = UserId(event.recipient).key();
    let owner: Profile = store.load(&keys::profile(inbox))?.unwrap_or_default();
    let mut targets = Vec::new();
    for (key, row) in store.range(&subscriptions(inbox))? {
        let target: PushTarget = keys::decode(&key, &row)?;
        if check_target(store, &owner, &target, event)?.is_ok() {
            targets.push(target);
        }
    }
    Ok(targets)
}

/// Whether a subscribed device needs a notification.
pub(crate) fn check_target(
    store: &impl ReadRows,
    owner: &Profile,
    target: &PushTarget,
    event: &QueuedEvent,
) -> Result<Result<(), Silence>, Unreadable> {
    let key = keys::device(UserId(event.recipient).key(), DeviceId(target.device));
    Ok(match store.load::<Device>(&key)? {
        None => Err(Silence::NotSubscribed),
        Some(device) if (1..=device.cursor).contains(&event.inbox_seq) => {
            Err(Silence::Acknowledged)
        }
        _ if owner
            .ban
            .as_ref()
            .is_some_and(|it| sanctions::holds(it, event.queued_ms)) =>
        {
            Err(Silence::Banned)
        }
        // Revoking a user's tokens signs all devices out, so they must subscribe again.
        _ if target.since_ms < owner.tokens_not_before_ms => Err(Silence::TokensRevoked),
        _ => Ok(()),
    })
}

/// The preview, or why no device is notified.
pub(crate) fn shown(
    store: &impl ReadRows,
    event: &QueuedEvent,
) -> Result<Result<String, Silence>, Unreadable> {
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
    let has_seen_in = |thread| {
        let root = Target::new(Log::Inbox(user.key()), conversation, MsgId(thread));
        let mark = || store.load::<thread_mark::Mark>(&thread_mark::mark(&root, user));
        Ok::<_, Unreadable>(thread != 0 && mark()?.is_some_and(|it| event.msg_id <= it.seen))
    };
    let is_muted = is_muted(store, user, conversation)?;
    if account.is_closed
        || event.msg_id <= account.inbox_through
        || erased(sender)?.hides(event.msg_id)
    {
        return Ok(Err(Silence::Deleted));
    } else if mark.is_some_and(|mark| event.msg_id <= mark.seen) || has_seen_in(event.thread)? {
        return Ok(Err(Silence::Seen));
    } else if relations::has_blocked(store, user, sender)? {
        return Ok(Err(Silence::Blocked));
    } else if is_muted && !passes_mute(store, user, conversation)? {
        return Ok(Err(Silence::Muted));
    } else if event.inbox_seq == 0 {
        // A mention has no preview, because only the channel's home knows whether the text is current.
        let membership = channel::membership_key(user, GroupId(event.group));
        return Ok(store
            .has(&membership)?
            .then(String::new)
            .ok_or(Silence::Missing));
    }
    let key = keys::event(user.key(), event.inbox_seq);
    let Some(row) = store.get(&key)? else {
        return Ok(Err(Silence::Missing));
    };
    let reader = Reader::owner(store, user, u64::MAX)?;
    let frame = visible(store, &reader, Stored::new(&key, &row)?)?.to_frame()?;
    let Some(frame::event::What::Message(message)) =
        frame.what.filter(|_| !frame.deleted && !frame.hidden)
    else {
        return Ok(Err(Silence::Deleted));
    };
    Ok(if message.silent {
        Err(Silence::Silent)
    } else if has_seen_in(message.thread)? {
        Err(Silence::Seen)
    } else if is_muted && !message.mentions.contains(&user.0) {
        Err(Silence::Muted)
    } else {
        Ok(preview(message.content))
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
