//! Applies a committed operation to the inboxes that hold its target. An inbox gets an event only if
//! the operation changes what its owner sees and may learn. The event has no posting, so it does not appear in
//! history, reorder conversations or count as unread.

use bytes::Bytes;
use chat_proto::{
    event::{FLAG_OPERATION, Header, Kind},
    ids::{ConversationId, MsgId, UserId},
};

use super::overlay::{fold_action, load_overlay, record_edit};
use crate::access::relations;
use crate::schema::command::operations::OperationCopy;
use crate::schema::rows::action::Verb;
use crate::schema::rows::family;
use crate::schema::rows::group::load_join_id;
use crate::schema::rows::keys::{self, Head, Values as _};
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::overlay::Overlay;
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::conversation::{inbox, received};
use crate::shard::effects::{NewEvent, Notice};
use crate::shard::fact::{Fact, Outcome};
use crate::shard::purge;

/// Applies the copy of an operation on a direct message to the author's inbox.
pub(crate) fn to_author(
    shard: &View<'_>,
    copy: &OperationCopy,
    changes: &mut Changes,
) -> Stepped<()> {
    let conversation = ConversationId(copy.conversation);
    to_inbox(shard, UserId(copy.author), conversation, copy, changes)
}

/// Applies the copy of a group's operation to its members in this shard.
pub(crate) fn to_members(
    shard: &View<'_>,
    copy: &OperationCopy,
    members: &[UserId],
    changes: &mut Changes,
) -> Stepped<()> {
    let group = ConversationId(copy.conversation);
    members.iter().try_for_each(|member| match copy.drops_text {
        true => drop_replaced_text(shard, *member, copy, changes),
        false => to_inbox(shard, *member, group, copy, changes),
    })
}

/// Applies an operation to one inbox, whose owner knows the conversation as `conversation`.
pub(crate) fn to_inbox(
    shard: &View<'_>,
    owner: UserId,
    conversation: ConversationId,
    copy: &OperationCopy,
    changes: &mut Changes,
) -> Stepped<()> {
    let (inbox, action) = (owner.key(), &copy.action);
    let id = MsgId(copy.msg_id);
    let (log, msg_id) = (Log::Inbox(inbox), MsgId(action.target));
    let target = Target::new(log, conversation, msg_id);
    let mut author = UserId(copy.author);
    if copy.is_unchecked {
        let is_target = |it: &Header| {
            it.kind != Kind::GroupChange
                && (copy.is_of_either_user || [0, it.sender.0].contains(&copy.author))
        };
        let mut message = received::find_in_inbox(shard, owner, conversation, msg_id)?;
        // Of the earlier history an inbox has only the edits, which name the author too.
        if message.is_none()
            && action.verb() == Verb::Delete
            && shard.context.rules.acts_on_expired_messages()
            && let Some(overlay) = shard.load::<Overlay>(&target.key())?
            && !overlay.hidden
        {
            message = received::read_header(shard, log.event(overlay.edit_seq))?;
        }
        match message.filter(is_target) {
            Some(message) => author = message.sender,
            None => return Ok(()),
        }
    }
    let is_incoming = author != owner;
    let posting = |family| keys::posting(inbox, family, conversation, msg_id);
    let family = if is_incoming {
        family::INCOMING
    } else {
        family::OWN
    };
    let has_message = || -> Stepped<bool> {
        Ok(shard.has(&posting(family))?
            || msg_id.0 < load_join_id(shard, owner.key(), conversation)?)
    };
    // An overlay can be left from a membership that included the earlier history.
    let trusts_overlay = conversation.group().is_none()
        || !action.verb().adds_content()
        || !shard.context.rules.has_permissions();
    let mut overlay = match load_overlay(shard, &target)? {
        Some(overlay) if trusts_overlay => overlay,
        stored if has_message()? => stored.unwrap_or_default(),
        // Any other member who joined after the message must not read its edits.
        _ => return Ok(()),
    };
    overlay.hidden |= copy.hidden_by.contains(&owner.0);
    let mut head: Head = shard.load(&keys::head(inbox))?.unwrap_or_default();
    let fact = |outcome| Fact::of_operation(action, MsgId(copy.msg_id), target, outcome);
    // A blocked user can still take something back. A hidden message shows no edit, but must record it.
    let is_recorded =
        overlay.hidden && action.verb() == Verb::Edit && shard.context.rules.has_privacy();
    let adds = action.verb().adds_content() && !is_recorded;
    if adds
        && conversation.group().is_none()
        && relations::blocks(shard, owner, &head, UserId(action.actor))?
    {
        if action.verb() == Verb::Edit && shard.context.rules.has_privacy() {
            record_blocked_edit(shard, &target, overlay, id, changes)?;
            changes.record(fact(Outcome::Blocked));
        } else if action.verb().is_about_pins() {
            // The peer's limit still counts it.
            changes.record(fact(Outcome::Blocked));
        }
        return Ok(());
    }
    if overlay.hidden {
        // The owner gets no event, but this overlay may decide which operations the message takes.
        if fold_action(&mut overlay, shard, &target, action, head.seq, changes)? {
            record_edit(&mut overlay, shard, &target, action, id, changes);
            changes.record(fact(Outcome::Withheld));
        }
        return Ok(());
    }
    let Some(seq) = inbox::take_seq(&mut head) else {
        changes.notice(Notice::Undeliverable { user: owner });
        return Ok(());
    };
    let was_withdrawn = overlay.is_withdrawn();
    if !fold_action(&mut overlay, shard, &target, action, seq, changes)? {
        return Ok(());
    }
    record_edit(&mut overlay, shard, &target, action, id, changes);
    if is_incoming
        && overlay.is_withdrawn()
        && !was_withdrawn
        && (!shard.context.rules.withdraws_earlier_copies() || shard.has(&posting(family))?)
    {
        changes.put_number(posting(family::WITHDRAWN), seq);
    }
    changes.record(fact(Outcome::Delivered));
    head.operation_seq = seq;
    append(
        shard,
        owner,
        &head,
        header(copy, conversation, Some(owner)),
        changes,
    );
    Ok(())
}

/// Records an edit that a block keeps out of an inbox.
fn record_blocked_edit(
    shard: &View<'_>,
    target: &Target,
    mut overlay: Overlay,
    edit: MsgId,
    changes: &mut Changes,
) -> Stepped<()> {
    purge::schedule_texts(shard, overlay.texts(target), changes)?;
    overlay.dropped_edit_id = edit.0;
    if shard.context.rules.drops_replaced_texts() {
        return store_without_text(shard, target, overlay, edit, changes);
    }
    changes.put(target.key(), &overlay);
    Ok(())
}

/// Takes the text that an edit has replaced from the inbox of a former member. The owner gets no event.
fn drop_replaced_text(
    shard: &View<'_>,
    owner: UserId,
    copy: &OperationCopy,
    changes: &mut Changes,
) -> Stepped<()> {
    let (group, msg_id) = (ConversationId(copy.conversation), MsgId(copy.action.target));
    let target = Target::new(Log::Inbox(owner.key()), group, msg_id);
    let overlay = load_overlay(shard, &target)?.unwrap_or_default();
    // Of the earlier history an inbox has only the edits.
    let has_text = overlay.edit_seq != 0
        || shard.has(&target.key_in(family::INCOMING))?
        || shard.has(&target.key_in(family::OWN))?;
    // A member who has returned has got the edit.
    if !has_text || overlay.is_withdrawn() || overlay.lacks_text || overlay.edit_id == copy.msg_id {
        return Ok(());
    }
    purge::schedule_texts(shard, overlay.texts(&target), changes)?;
    store_without_text(shard, &target, overlay, MsgId(copy.msg_id), changes)
}

fn store_without_text(
    shard: &View<'_>,
    target: &Target,
    mut overlay: Overlay,
    edit: MsgId,
    changes: &mut Changes,
) -> Stepped<()> {
    (overlay.edit_id, overlay.lacks_text) = (edit.0, true);
    changes.put(target.key(), &overlay);
    // Reads must look up the overlay, although no event follows the message.
    let key = keys::head(target.log.key());
    let mut head: Head = shard.load(&key)?.unwrap_or_default();
    head.operation_seq = head.seq.saturating_add(1);
    changes.put(key, &head);
    Ok(())
}

/// Gives the actor's inbox the event of a deletion for oneself whose target is in a channel's log.
/// Returns false if the message was hidden already.
pub(crate) fn hide_unstored(
    shard: &View<'_>,
    copy: &OperationCopy,
    changes: &mut Changes,
) -> Stepped<bool> {
    let (owner, conversation) = (UserId(copy.action.actor), ConversationId(copy.conversation));
    let target = Target::new(
        Log::Inbox(owner.key()),
        conversation,
        MsgId(copy.action.target),
    );
    let overlay = match shard.context.rules.removes_reactions() {
        true => load_overlay(shard, &target)?,
        false => shard.load(&target.key())?,
    };
    let mut overlay = overlay.unwrap_or_default();
    let mut head: Head = shard.load(&keys::head(owner.key()))?.unwrap_or_default();
    let Some(seq) = inbox::take_seq(&mut head) else {
        changes.notice(Notice::Undeliverable { user: owner });
        return Ok(false);
    };
    let is_new = fold_action(&mut overlay, shard, &target, &copy.action, seq, changes)?;
    if is_new {
        changes.record(Fact::of_operation(
            &copy.action,
            MsgId(copy.msg_id),
            target,
            Outcome::Delivered,
        ));
        append(
            shard,
            owner,
            &head,
            header(copy, conversation, Some(owner)),
            changes,
        );
    }
    Ok(is_new)
}

/// The header of an operation's event, in the inbox of `owner` or in a group's log.
pub(crate) fn header(
    copy: &OperationCopy,
    conversation: ConversationId,
    owner: Option<UserId>,
) -> Header {
    let sender = UserId(copy.action.actor);
    Header {
        kind: if owner == Some(sender) {
            Kind::Own
        } else {
            Kind::Message
        },
        flags: FLAG_OPERATION,
        msg_id: MsgId(copy.msg_id),
        conversation,
        sender,
        group_seq: 0,
        sender_name: Bytes::copy_from_slice(copy.action.actor_name.as_bytes()),
    }
}

fn append(shard: &View<'_>, user: UserId, head: &Head, header: Header, changes: &mut Changes) {
    let bodies = match header.conversation.user() {
        Some(peer) => inbox::pair_key(user, peer),
        None => header.conversation.0,
    };
    let (stored, inbox_seq) = (changes.encode_header(&header), head.seq);
    let body = shard.body(bodies, header.msg_id);
    changes.put_bytes(keys::event(user.key(), inbox_seq), stored, Some(body));
    changes.put(keys::head(user.key()), head);
    changes.effects.events.push(NewEvent {
        user,
        inbox_seq,
        header,
    });
}
