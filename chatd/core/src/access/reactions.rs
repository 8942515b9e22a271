//! Takes the reactions of erased users and of deleted messages out of an overlay's counts. Reads, commands and
//! rewrites all do so from the same rows, so they agree whichever comes first.

use chat_proto::frame::{self, operation::Kind};
use chat_proto::ids::{MsgId, UserId};
use chat_proto::overlay::{reaction_digest, withdrawn_reaction};

use super::masks::Masks;
use crate::base::level::Feature;
use crate::replication::store::{Key, Range, Row, Unreadable};
use crate::schema::rows::erasure;
use crate::schema::rows::keys::{self, Values};
use crate::schema::rows::log::Target;
use crate::schema::rows::overlay::{Overlay, Reactions};
use crate::schema::rows::settings::has_feature;

/// A message with more reactions keeps its counts, which name nobody, so that a page of popular messages
/// stays cheap to read.
const MAX_REACTIONS: usize = 1_000;
/// The most rows of users. It exceeds `MAX_REACTIONS` because a user who has removed a reaction keeps an empty row.
const MAX_USERS: usize = 4 * MAX_REACTIONS;

/// Whether a user's reactions to a message are those of an erased account. Unlike other masks, this
/// one also covers an open erasure in a rewrite.
pub(crate) fn are_erased(
    rows: &impl Values,
    user: UserId,
    msg_id: MsgId,
    row: &Reactions,
) -> Result<bool, Unreadable> {
    Ok(erasure::load_erased(rows, user)?.is_some_and(|it| {
        it.is_closed || it.precedes_account(msg_id.0) && it.erasure != row.erasure
    }))
}

/// Whether a message was deleted for everyone or with its group, and its reactions with it. Before feature level 5,
/// commands, rewrites and queued webhooks keep them.
pub(crate) fn are_deleted(
    masks: &Masks<'_, impl Values>,
    target: &Target,
) -> Result<bool, Unreadable> {
    let overlay = masks.rows.load::<Overlay>(&target.key())?;
    let is_deleted = overlay.is_some_and(|it| it.deleted)
        || masks.is_deleted(target.conversation, target.msg_id.0)?;
    Ok(is_deleted && has_feature(masks.rows, Feature::OwnCopies)?)
}

/// The operation without its text, if it adds or removes a reaction that the backend has removed. The removal keeps a
/// digest, by which a client finds the reaction in its copy.
pub(crate) fn without_withdrawn(
    rows: &impl Values,
    target: &Target,
    actor: UserId,
    operation: &frame::Operation,
) -> Result<Option<frame::Operation>, Unreadable> {
    let Some(Kind::Reacted(reacted)) = &operation.kind else {
        return Ok(None);
    };
    // Each removal counts as a deletion.
    if erasure::load_state(rows)?.deletions == 0 {
        return Ok(None);
    }
    let own: Reactions = rows.load(&target.reactions_key(actor))?.unwrap_or_default();
    let is_withdrawn = own.withdrawn.contains(&reaction_digest(&reacted.emoji));
    Ok(is_withdrawn.then(|| frame::Operation {
        kind: reacted.removed.then(|| {
            Kind::Reacted(frame::Reacted {
                emoji: withdrawn_reaction(&reacted.emoji),
                removed: true,
            })
        }),
        ..operation.clone()
    }))
}

/// Corrects the counts, unless that was done since the last erasure. `range` reads rows of the shard.
pub(crate) fn recount<E: From<Unreadable>>(
    masks: &Masks<'_, impl Values>,
    target: &Target,
    overlay: &mut Overlay,
    range: impl FnOnce(&Range) -> Result<Vec<(Key, Row)>, E>,
) -> Result<(), E> {
    let counts = &mut overlay.reactions;
    // A deletion clears the counts, so the lookup is needed only in a rewrite or for a message that is known as deleted.
    if !counts.is_empty()
        && (masks.is_rewrite || masks.is_deleted(target.conversation, target.msg_id.0)?)
        && are_deleted(masks, target)?
    {
        counts.clear();
    }
    if counts.is_empty() && !masks.is_rewrite {
        overlay.counted_at = 0;
    }
    if !(1..=MAX_REACTIONS).contains(&counts.iter().map(|it| it.users as usize).sum()) {
        return Ok(());
    }
    let state = erasure::load_state(masks.rows)?;
    if !state.has_erasures || overlay.counted_at == state.closings + 1 || !masks.has_privacy()? {
        return Ok(());
    }
    let users = range(&target.all_reactions(MAX_USERS))?;
    if users.len() == MAX_USERS {
        return Ok(());
    }
    counts.iter_mut().for_each(|count| count.users = 0);
    for (key, row) in &users {
        let (user, of_user) = (UserId(key.number(16)), keys::decode::<Reactions>(key, row)?);
        if !of_user.emoji.is_empty() && !are_erased(masks.rows, user, target.msg_id, &of_user)? {
            for count in &mut *counts {
                count.users += u32::from(of_user.emoji.contains(&count.emoji));
            }
        }
    }
    counts.retain(|count| count.users > 0);
    // A rewrite does not set `counted_at`, so that the next command recounts on every replica.
    if !masks.is_rewrite {
        overlay.counted_at = if counts.is_empty() {
            0
        } else {
            state.closings + 1
        };
    }
    Ok(())
}
