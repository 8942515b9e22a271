//! Reads a recipient's app, which selects the credentials, and the badge count.

use chat_proto::{
    frame::push_subscribe::To,
    ids::{ConversationId, MsgId, UserId},
};

use crate::{
    features::{
        accounts::read::is_muted,
        mentions,
        messages::conversations::unread_of,
        operations::rows::{Log, Target},
        queues::rows::PushTarget,
        receipts::rows::{Mark, mark},
    },
    level::Feature,
    rows::family,
    shard::{
        keys::{self, Profile, Values as _},
        settings,
    },
    store::{ReadRows, Unreadable},
};

/// The newest conversations whose unread messages a badge counts.
const BADGE_CONVERSATIONS: usize = 100;

/// The app of a user who is to be notified on these devices, or nothing if none of them has a native token.
pub(crate) fn app_of(
    store: &impl ReadRows,
    user: UserId,
    targets: &[PushTarget],
) -> Result<String, Unreadable> {
    let is_native = targets
        .iter()
        .any(|it| matches!(it.subscription.to, Some(To::Native(_))));
    if !is_native
        || !settings::current(store)?.is_some_and(|it| it.level().has(Feature::NativePush))
    {
        return Ok(String::new());
    }
    let owner: Profile = store.load(&keys::profile(user.key()))?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&owner.app).into_owned())
}

/// The unread messages in a user's newest unmuted conversations, plus the mentions in muted groups. Channels
/// do not count, because their messages are in no inbox and cause no notification.
pub(crate) fn badge(store: &impl ReadRows, user: UserId) -> Result<u64, Unreadable> {
    let newest = store.groups(user.key(), &[family::INCOMING], None, BADGE_CONVERSATIONS)?;
    let ids: Vec<_> = newest.iter().map(|it| ConversationId(it.group)).collect();
    let mut count = 0;
    for (id, unread) in ids.iter().zip(unread_of(store, user, &ids)?) {
        if unread > 0 && !is_muted(store, user, *id)? {
            count += unread;
        } else if unread > 0 && mentions::read::passes_mute(store, user, *id)? {
            let mark: Mark = store
                .load(&mark(user.key(), *id, user))?
                .unwrap_or_default();
            let seen = Target::new(Log::Inbox(user.key()), *id, MsgId(mark.seen));
            count += u64::from(mentions::read::unread(store, &seen, user)?);
        }
    }
    Ok(count)
}
