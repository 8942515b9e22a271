//! Checks and indexes the replies in threads, and stores read marks.

use chat_proto::{
    error::Code,
    event::Kind,
    ids::{ConversationId, GroupId, MsgId, UserId},
};

use super::{
    command::ThreadMark,
    rows::{self, List, Mark},
};
use crate::{
    access::{
        Actor, ChangeMessage, Home, InGroup, UseInbox, authorize, no_such_message, relations,
    },
    command::Command,
    features::{
        channels::rows::{Index, index},
        erasure::rows::erased,
        groups::rows::{GroupHead, group_head},
        messages::{
            command::{Posted, Send},
            transcript::seq_of,
        },
        operations::{
            apply::home::received,
            command::Verb,
            rows::{Log, Overlay, Target},
        },
    },
    shard::{
        changes::Changes,
        effects::Answer,
        keys::{self, Values as _},
        view::{Stepped, View, refuse, user},
    },
    store::Direction,
};

/// For this long after its commit, a message may still be on its way to its author's inbox. That includes a failover.
const IN_TRANSIT_MS: u64 = 30_000;

/// Follows a command that has stored a reply, or copies of it.
pub(crate) fn replied(
    shard: &View<'_>,
    command: &Command,
    reply: &Posted,
    changes: &mut Changes,
) -> Stepped<()> {
    let root = MsgId(reply.thread);
    match command {
        Command::Send(send) => match ConversationId(send.to).group() {
            Some(group) => in_group(shard, send, group, reply, changes)?,
            None => check_direct(shard, send, root, changes)?,
        },
        Command::ImportMessage(message) => {
            let root = match ConversationId(message.to).group() {
                Some(group) => list_in_group(group, root, changes)?.0,
                None => {
                    let sender = UserId::of(&message.app, &message.sender_name);
                    Target::new(Log::Inbox(UserId(message.to).key()), sender.into(), root)
                }
            };
            check_is_no_reply(shard, &root)?;
        }
        _ => {}
    }
    for at in 0..changes.effects.events.len() {
        let new = &changes.effects.events[at];
        let (owner, seq, header) = (new.user, new.inbox_seq, &new.header);
        if header.group().is_none() {
            let root = Target::new(Log::Inbox(owner.key()), header.conversation, root);
            let (id, is_read) = (
                header.msg_id,
                header.kind == Kind::Own || header.msg_id.is_imported(),
            );
            list(&root, id, seq, changes);
            if is_read {
                update(shard, &root, owner, changes, |it| {
                    it.seen = it.seen.max(id.0)
                })?;
            }
        }
    }
    Ok(())
}

fn list(root: &Target, reply: MsgId, seq: u64, changes: &mut Changes) {
    let reply_target = Target {
        msg_id: reply,
        ..*root
    };
    changes.put_number(rows::posting(root, List::Replies, reply.0), seq);
    changes.put_number(rows::root_of(&reply_target), root.msg_id.0.cast_unsigned());
    changes.put(rows::thread(root), &());
}

/// Lists the message that the command has appended to a group's log. Returns its root and its id.
fn list_in_group(group: GroupId, root: MsgId, changes: &mut Changes) -> Stepped<(Target, i64)> {
    let root = Target::new(Log::Group(group), group.into(), root);
    let head: GroupHead = changes.written(&group_head(group))?.unwrap_or_default();
    list(&root, MsgId(head.msg_id), head.seq, changes);
    Ok((root, head.msg_id))
}

fn in_group(
    shard: &View<'_>,
    send: &Send,
    group: GroupId,
    reply: &Posted,
    changes: &mut Changes,
) -> Stepped<()> {
    let (sender, root) = (UserId(send.sender), MsgId(reply.thread));
    let actor = Actor::new(sender, &send.app);
    let (_, access) = authorize(shard, actor, InGroup::Read, Home::load(shard, group)?)?;
    let message = received(shard, &access, sender, root)?;
    let Some(message) = message.filter(|it| it.group_seq >= access.first_seq()) else {
        return no_such_message();
    };
    if shard.has(&index(group, Index::HiddenBy(sender), root))? {
        return no_such_message();
    }
    // A new account has not had the messages of an erased one. A moderator's deletion checks only that.
    let action = ChangeMessage {
        verb: Verb::Delete,
        group: Some(&access),
        msg_id: root,
        was_received: true,
        has_privacy: true,
    };
    authorize(
        shard,
        Actor {
            is_server: true,
            ..actor
        },
        action,
        message.sender,
    )?;
    let (root, id) = list_in_group(group, root, changes)?;
    check_is_no_reply(shard, &root)?;
    let has_new_account = erased(shard, message.sender)?.is_some_and(|it| it.covers(root.msg_id.0));
    let author = (!has_new_account).then_some(message.sender);
    for other in reply.mentions.iter().copied().map(UserId).chain(author) {
        if relations::is_member(shard, group, other)? {
            update(shard, &root, other, changes, |it| {
                if !it.takes_part {
                    (it.takes_part, it.seen) = (true, it.seen.max(id - 1));
                }
            })?;
        }
    }
    update(shard, &root, sender, changes, |it| {
        (it.takes_part, it.seen) = (true, id)
    })
}

/// Checks the root of a direct reply in the receiver's inbox. The answer must not reveal a block.
fn check_direct(shard: &View<'_>, send: &Send, root: MsgId, changes: &mut Changes) -> Stepped<()> {
    let sender = UserId(send.sender);
    let root = Target::new(Log::Inbox(UserId(send.to).key()), sender.into(), root);
    if seq_of(shard, &root)?.is_none()
        && !shard
            .load::<Overlay>(&root.key())?
            .is_some_and(|it| it.blocked)
    {
        // The receiver's own messages are committed by the sender's shard, and arrive here later.
        let is_recent = root.msg_id.unix_ms().abs_diff(shard.context.ts_ms) < IN_TRANSIT_MS;
        if is_recent && root.msg_id.shard() == shard.shard_of(sender.key()) {
            let early = "the thread's root has not reached the receiver's inbox yet: try again";
            return refuse(Code::Unavailable, early);
        }
        return no_such_message();
    }
    if erased(shard, sender)?.is_some_and(|it| it.covers(root.msg_id.0)) {
        return no_such_message();
    }
    if let (true, Some(Answer::Sent(sent))) =
        (changes.effects.events.is_empty(), &changes.effects.answer)
    {
        let dropped = Target {
            msg_id: MsgId(sent.msg_id),
            ..root
        };
        changes.put_number(rows::root_of(&dropped), 0);
    }
    check_is_no_reply(shard, &root)
}

fn check_is_no_reply(shard: &View<'_>, root: &Target) -> Stepped<()> {
    if shard.has(&rows::root_of(root))? {
        return refuse(
            Code::InvalidArgument,
            "that message is a reply in a thread: name the root of its thread",
        );
    }
    Ok(())
}

fn update(
    shard: &View<'_>,
    root: &Target,
    user: UserId,
    changes: &mut Changes,
    change: impl FnOnce(&mut Mark),
) -> Stepped<()> {
    let mut mark = super::read::mark(shard, root, user)?;
    change(&mut mark);
    changes.put(rows::mark(root, user), &mark);
    Ok(())
}

/// Follows the deletion of a message for everyone.
pub(crate) fn deleted(shard: &View<'_>, message: &Target, changes: &mut Changes) -> Stepped<()> {
    let root = shard.header(&rows::root_of(message))?;
    if let Some(root @ 1..) = root.map(|it| keys::word(&it, 0).cast_signed()) {
        let root = Target {
            msg_id: MsgId(root),
            ..*message
        };
        changes.put_number(rows::posting(&root, List::Deleted, message.msg_id.0), 0);
    }
    Ok(())
}

/// Applies a ThreadMark command. The mark is rounded down to a reply.
pub(crate) fn mark(shard: &View<'_>, mark: &ThreadMark, changes: &mut Changes) -> Stepped<()> {
    let (reader, conversation) = (user(mark.user)?, ConversationId(mark.conversation));
    let log = conversation
        .group()
        .map_or(Log::Inbox(reader.key()), Log::Group);
    shard.owns(log.key())?;
    let actor = Actor::new(reader, &mark.app);
    let permit = match log {
        Log::Group(group) => authorize(shard, actor, InGroup::Read, Home::load(shard, group)?)?.0,
        Log::Inbox(_) => authorize(shard, actor, UseInbox, reader)?.0,
    };
    changes.answer(permit, Answer::Done);
    let root = Target::new(log, conversation, MsgId(mark.root));
    let newest = shard.range(&rows::replies(&root, 0, mark.seen, Direction::Falling, 1))?;
    let Some(MsgId(seen)) = newest.first().map(|(key, _)| rows::id_in(key)) else {
        return Ok(());
    };
    update(shard, &root, reader, changes, |it| {
        it.seen = it.seen.max(seen)
    })
}
