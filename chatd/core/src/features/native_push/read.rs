//! Reads the badge count of a notification.

use chat_proto::ids::{ConversationId, MsgId, UserId};

use crate::access::notification;
use crate::features::mentions;
use crate::features::messages::conversations::unread_of;
use crate::replication::store::{ReadRows, Unreadable};
use crate::schema::rows::account::is_muted;
use crate::schema::rows::family;
use crate::schema::rows::keys::Values as _;
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::marks::{Mark, mark_key};

/// The newest conversations whose unread messages a badge counts.
const BADGE_CONVERSATIONS: usize = 100;

/// The unread messages in a user's newest unmuted conversations, plus the mentions in muted groups. Channels
/// do not count, because their messages are in no inbox and cause no notification.
pub(crate) fn badge(store: &impl ReadRows, user: UserId) -> Result<u64, Unreadable> {
    let newest = store.groups(user.key(), &[family::INCOMING], None, BADGE_CONVERSATIONS)?;
    let ids: Vec<_> = newest.iter().map(|it| ConversationId(it.group)).collect();
    let mut count = 0;
    for (id, unread) in ids.iter().zip(unread_of(store, user, &ids)?) {
        if unread > 0 && !is_muted(store, user, *id)? {
            count += unread;
        } else if unread > 0 && notification::passes_mute(store, user, *id)? {
            let mark: Mark = store
                .load(&mark_key(user.key(), *id, user))?
                .unwrap_or_default();
            let seen = Target::new(Log::Inbox(user.key()), *id, MsgId(mark.seen));
            count += u64::from(mentions::read::unread(store, &seen, user)?);
        }
    }
    Ok(count)
}
