//! Commits an operation on a direct message in the inbox that received the message, and copies it to
//! the author's inbox.

use chat_proto::ids::{InboxKey, MsgId, UserId};

use super::overlay::{check_action, load_overlay};
use super::{Committed, assign_id, copies, may_have_expired};
use crate::access::{ChangeMessage, Permit, authorize, no_such_message, relations};
use crate::rpc::request::operation::is_undecided;
use crate::schema::command::operations::{Operation, OperationCopy};
use crate::schema::command::outbox::Effect;
use crate::schema::rows::app_move::AppImport;
use crate::schema::rows::family;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::overlay::Overlay;
use crate::schema::settings::subscription::Subscription;
use crate::schema::view::{Stepped, View, user};
use crate::shard::changes::Changes;
use crate::shard::conversation::inbox;
use crate::shard::outbox::Outboxes;

pub(crate) fn commit(
    shard: &View<'_>,
    op: &Operation,
    changes: &mut Changes,
) -> Stepped<(Permit, Committed)> {
    let (actor, peer, msg_id) = (
        UserId(op.action.actor),
        user(op.conversation)?,
        MsgId(op.action.target),
    );
    let mut is_unchecked = false;
    let (author, receiver, overlay) = match received(shard, actor, peer, msg_id)? {
        Some(overlay) => (actor, peer, overlay),
        None => match received(shard, peer, actor, msg_id)? {
            Some(overlay) => (peer, actor, overlay),
            // The actor's shard may have the message, and a deletion from here could overtake its copy.
            None if is_undecided(&shard.map(), op) => return no_such_message(),
            // Only the author's copy can be left, and that inbox knows whether the author wrote it.
            None => {
                is_unchecked = true;
                let has_expired = |author, receiver| {
                    Stepped::Ok(
                        may_have_expired(shard, op, || has_older(shard, author, receiver, msg_id))?
                            && relations::profile_in_app(shard, &op.app, receiver)?.is_some(),
                    )
                };
                if has_expired(actor, peer)? {
                    (actor, peer, Overlay::default())
                } else if op.by_server && has_expired(peer, actor)? {
                    (peer, actor, Overlay::default())
                } else {
                    return no_such_message();
                }
            }
        },
    };
    let action = ChangeMessage {
        verb: op.action.verb(),
        group: None,
        msg_id,
        was_received: actor == author || !overlay.blocked,
        has_privacy: shard.context.rules.has_privacy(),
    };
    let (permit, ()) = authorize(shard, super::actor_of(op), action, author)?;
    check_action(&overlay, &op.action)?;
    let committed = assign_id(shard, op, changes)?;
    let copy = OperationCopy {
        is_unchecked,
        // After a doubling or a move, the direction of a message that has expired here is only a guess.
        is_of_either_user: is_unchecked
            && op.by_server
            && (shard.map().doublings() > 0 || has_moved(shard, op)?),
        ..OperationCopy::new(op, receiver.0, author, committed.msg_id)
    };
    copies::to_inbox(shard, receiver, author.into(), &copy, changes)?;
    // A block can make the two inboxes differ, so the author's decides for itself what changes.
    if author != receiver {
        let destination = shard.shard_of(author.key());
        let body = shard.body(inbox::pair_key(author, receiver), committed.msg_id);
        let mut outboxes = Outboxes::read(shard, [destination])?;
        outboxes.push(
            shard.context.shard,
            destination,
            Effect::Operation(copy),
            Some(body),
            changes,
        )?;
        outboxes.finish(changes);
    }
    Ok((permit, committed))
}

/// Whether the app has come from another cluster, so that the id of a message may name the wrong shard.
pub(super) fn has_moved(shard: &View<'_>, op: &Operation) -> Stepped<bool> {
    let key = AppImport::key(Subscription::hash_of(&op.app));
    Ok(shard
        .load::<AppImport>(&key)?
        .is_some_and(|it| it.begun != 0))
}

/// Whether the owner of `inbox` has sent the target before a move, to a user in another shard. That one has the first answer of
/// a repeated operation, which a veto must not replace.
pub(super) fn has_moved_to_other_shard(
    shard: &View<'_>,
    op: &Operation,
    inbox: InboxKey,
) -> Stepped<bool> {
    let [actor, peer] = [op.action.actor, op.conversation].map(UserId);
    let other = if inbox == actor.key() { peer } else { actor };
    let sent = keys::posting(inbox, family::OWN, other.into(), MsgId(op.action.target));
    Ok(!op.is_own()
        && shard.owns(other.key()).is_err()
        && has_moved(shard, op)?
        && shard.has(&sent)?)
}

/// Whether the receiver's inbox shows that `author` has not sent it an expired message with this id.
fn has_older(shard: &View<'_>, author: UserId, receiver: UserId, msg_id: MsgId) -> Stepped<bool> {
    let (inbox, conversation) = (receiver.key(), author.into());
    let older = keys::newest_posting_up_to(inbox, family::INCOMING, conversation, msg_id);
    Ok(author == receiver
        || shard.owns(inbox).is_err()
        || shard.has(&keys::posting(inbox, family::OWN, conversation, msg_id))?
        // Imported messages do not expire in the order of their ids.
        || !msg_id.is_imported() && shard.range(&older)?.iter().any(|(key, _)| !MsgId(key.number(8).cast_signed()).is_imported()))
}

/// The overlay of a message from `author` to `receiver`, if this shard has committed that message.
fn received(
    shard: &View<'_>,
    author: UserId,
    receiver: UserId,
    msg_id: MsgId,
) -> Stepped<Option<Overlay>> {
    let (inbox, conversation) = (receiver.key(), author.into());
    if shard.owns(inbox).is_err() {
        return Ok(None);
    }
    let target = Target::new(Log::Inbox(inbox), conversation, msg_id);
    let overlay = load_overlay(shard, &target)?;
    let has = |family| shard.has(&keys::posting(inbox, family, conversation, msg_id));
    if has(if author == receiver {
        family::OWN
    } else {
        family::INCOMING
    })? {
        return Ok(Some(overlay.unwrap_or_default()));
    }
    Ok(overlay.filter(|overlay| overlay.blocked))
}
