//! Commits edits, deletions and reactions, which the protocol calls operations.
//!
//! An operation is committed by the shard that committed its target: the receiver's shard of a direct
//! message, or a group's home. That shard orders all operations on the message, and its outbox carries
//! them behind the message itself. No copy of an operation can therefore overtake its target. Only a
//! deletion for oneself, and the pin of a direct message that the peer has lost, are committed in the actor's inbox.

mod copies;
mod direct;
mod former;
mod home;
mod overlay;
mod own;

use chat_proto::{
    error::Code,
    frame,
    ids::{ConversationId, InboxKey, MsgId, UserId},
};

use crate::access::{Actor, Home, UseInbox, authorize, hook, masks, no_such_message, relations};
use crate::schema::command::operations::Operation;
use crate::schema::rows::action::Verb;
use crate::schema::rows::channel::{Membership, membership_key};
use crate::schema::rows::group::{GroupHead, head_key};
use crate::schema::rows::keys::{self, Answered, Head, Values as _};
use crate::schema::rows::{family, progress};
use crate::schema::view::{Stepped, View, client_id, refuse, user};
use crate::shard::changes::Changes;
use crate::shard::dedup::Attempt;
use crate::shard::effects::Answer;
use crate::shard::{message_id, purge};

pub(crate) use copies::{to_author, to_members};
pub(crate) use former::send_rest;

/// The numbers that a committed operation was given.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Committed {
    msg_id: MsgId,
    /// Its place in a channel's log, or 0.
    group_seq: u64,
}

/// Applies an Operation command.
pub(crate) fn commit(shard: &View<'_>, op: &Operation, changes: &mut Changes) -> Stepped<()> {
    let actor = user(op.action.actor)?;
    let conversation = ConversationId(op.conversation);
    let is_own = op.is_own();
    let (home, dedup_before_ms) = match conversation.group().filter(|_| !is_own) {
        Some(group) => (group.key(), Home::load(shard, group)?.dedup_before_ms()),
        None => {
            let inbox = inbox_here(shard, actor, conversation.user().filter(|_| !is_own));
            let head: Option<Head> = shard.load(&keys::head(inbox))?;
            (inbox, head.map_or(0, |head| head.dedup_before_ms))
        }
    };
    shard.owns(home)?;
    if op.may_have_moved && !direct::has_moved(shard, op)? {
        return no_such_message();
    }
    let attempt = Attempt {
        home,
        sender: actor,
        id: client_id(&op.op_id)?,
        digest: op.digest,
        previous: None,
        dedup_before_ms,
    };
    let first = match (attempt.first_answer(shard), conversation.user()) {
        (Err(stop), Some(peer))
            if !is_own && relations::reveals_erasure(shard, &stop, &op.app, peer)? =>
        {
            return no_such_message();
        }
        (first, _) => first?,
    };
    if let Some(first) = first {
        changes.repeat_answer(attempt.id, Answer::Sent(build_answer(op, &first, true)));
        return Ok(());
    }

    // After a doubling, the actor's shard may have the first answer, which a veto must not replace.
    if op.veto.is_some()
        && shard.map().doublings() > 0
        && shard.owns(actor.key()).is_err()
        && shard.has(&keys::posting(
            home,
            family::OWN,
            actor.into(),
            MsgId(op.action.target),
        ))?
    {
        return no_such_message();
    }
    if op.veto.is_some() && direct::has_moved_to_other_shard(shard, op, home)? {
        return no_such_message();
    }
    hook::check_verdict(shard, &op.app, op.veto.as_deref(), op.missed_hook())?;
    if shard.context.body.len() > shard.body_bytes() {
        return refuse(
            Code::ContentTooLarge,
            "the content is longer than limits.content_bytes: send a media reference",
        );
    }
    let (permit, committed) = match conversation.group() {
        _ if is_own => {
            let (permit, ()) = authorize(shard, Actor::new(actor, &op.app), UseInbox, actor)?;
            let commit = if op.is_local { own::pin } else { own::hide };
            (permit, commit(shard, op, changes)?)
        }
        Some(group) => home::commit(shard, op, group, changes)?,
        None => direct::commit(shard, op, changes)?,
    };
    // The outbox holds the text of an edit even if no inbox of this shard takes it.
    if shard.context.rules.has_privacy() && op.action.verb() == Verb::Edit {
        let ids = [op.action.target, committed.msg_id.0].map(|id| id..=id);
        purge::schedule_texts(shard, ids, changes)?;
    }
    let answered = attempt.record(shard, committed.group_seq, committed.msg_id, None, changes)?;
    changes.answer(permit, Answer::Sent(build_answer(op, &answered, false)));
    Ok(())
}

fn actor_of(op: &Operation) -> Actor<'_> {
    Actor {
        is_server: op.by_server,
        ..Actor::new(UserId(op.action.actor), &op.app)
    }
}

/// The inbox that deduplicates an operation. The choice depends on no row, so a retry finds its answer.
fn inbox_here(shard: &View<'_>, actor: UserId, peer: Option<UserId>) -> InboxKey {
    let peer = peer.filter(|peer| shard.owns(peer.key()).is_ok());
    peer.unwrap_or(actor).key()
}

/// Assigns the id of an operation outside a group's log. Such an id orders nothing, but after a step of the clock it
/// must not fall among the ids of a deleted group that had the same id.
fn assign_id(shard: &View<'_>, op: &Operation, changes: &mut Changes) -> Stepped<Committed> {
    let mut newest = MsgId(0);
    if let Some(group) = ConversationId(op.conversation).group()
        && shard.context.rules.numbers_operations_in_their_group()
    {
        let head: GroupHead = shard.load(&head_key(group))?.unwrap_or_default();
        // An inbox's shard may lack both rows. It knows the user's join of a channel, and has checked any other target.
        let mut known = 0;
        if op.is_own() {
            let joined =
                shard.load::<Membership>(&membership_key(UserId(op.action.actor), group))?;
            known = joined.map_or(op.action.target, |it| it.joined_id);
        }
        newest = MsgId(
            head.msg_id
                .max(known)
                .max(masks::of(shard).deleted_through(group.into())?),
        );
    }
    let msg_id = message_id::next(
        shard,
        message_id::Conversation::Group {
            newest,
            author: Some(UserId(op.action.actor)),
        },
        MsgId(0),
        changes,
    )?;
    Ok(Committed {
        msg_id,
        group_seq: 0,
    })
}

fn build_answer(op: &Operation, answered: &Answered, duplicate: bool) -> frame::Sent {
    frame::Sent {
        client_msg_id: op.op_id.clone(),
        msg_id: answered.msg_id,
        ts_ms: MsgId(answered.msg_id).unix_ms(),
        seq: answered.seq,
        duplicate,
        conversation: op.conversation,
    }
}

/// Whether a deletion whose target is missing may concern a message that has expired in this shard. Other
/// shards expire at other times, and may still have copies. `older` finds a message before the target.
fn may_have_expired(
    shard: &View<'_>,
    op: &Operation,
    older: impl FnOnce() -> Stepped<bool>,
) -> Stepped<bool> {
    Ok(op.action.verb() == Verb::Delete
        && shard.context.rules.has_privacy()
        && progress::progress(shard)?.expired_through > 0
        && !older()?)
}
