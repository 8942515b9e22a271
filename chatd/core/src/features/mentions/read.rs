//! Counts a user's unread mentions.

use chat_proto::{
    ids::{MsgId, UserId},
    limits::MENTIONS_COUNTED,
};

use super::rows::{self, Mention};
use crate::access::masks;
use crate::replication::store::{Direction, Range, ReadRows, Unreadable};
use crate::schema::rows::channel::{Index, index_key};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::overlay::Overlay;
use crate::schema::rows::{erasure, family};

/// The most rows that one count reads, including those of deleted and edited messages.
const MAX_ROWS: usize = 20 * MENTIONS_COUNTED;

/// The messages above `seen` whose current version mentions the user.
pub(crate) fn unread(
    store: &impl ReadRows,
    seen: &Target,
    user: UserId,
) -> Result<u32, Unreadable> {
    let message = |id| Target {
        msg_id: MsgId(id),
        ..*seen
    };
    let (masks, has_erasures) = (masks::of(store), erasure::load_state(store)?.has_erasures);
    let read = seen.msg_id.0.max(masks.deleted_through(seen.conversation)?);
    let newest = Range {
        from: rows::key(&message(read.saturating_add(1)), user),
        to: rows::key(&message(i64::MAX), user),
        direction: Direction::Falling,
        limit: MENTIONS_COUNTED,
        body_bytes: 0,
    };
    let mut found = store.range(&newest)?;
    if found.len() == MENTIONS_COUNTED {
        found = store.range(&Range {
            limit: MAX_ROWS,
            ..newest
        })?;
    }
    let mut count = 0;
    for (key, row) in found {
        let (mention, id): (Mention, _) = (keys::decode(&key, &row)?, key.number(8).cast_signed());
        let overlay: Overlay = store.load(&message(id).key())?.unwrap_or_default();
        // The row of an edit can outlive its message, or be about one that is not in this inbox.
        let has_message = || match seen.log {
            Log::Inbox(_) => Ok::<_, Unreadable>(
                mention.edit_id == 0 || store.has(&message(id).key_in(family::INCOMING))?,
            ),
            Log::Group(group) => {
                let lists = |list| store.has(&index_key(group, list, MsgId(id)));
                Ok(!lists(Index::HiddenBy(user))?
                    && (mention.edit_id == 0 || lists(Index::Messages)?))
            }
        };
        // A channel's home knows no blocks, and has no row for the mention of a blocker.
        let is_from_blocked = matches!(seen.log, Log::Inbox(_))
            && crate::access::relations::has_blocked(store, user, UserId(mention.sender))?;
        if is_from_blocked {
            continue;
        }
        count += u32::from(
            !overlay.is_withdrawn()
                && overlay.edit_id == mention.edit_id
                && !(has_erasures && masks.hides(UserId(mention.sender), id)?)
                && has_message()?,
        );
        if count as usize == MENTIONS_COUNTED {
            break;
        }
    }
    Ok(count)
}
