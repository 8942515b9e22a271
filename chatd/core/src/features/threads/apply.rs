//! Checks and indexes the replies in threads, and stores read marks.

use chat_proto::{
    error::Code,
    ids::{ConversationId, GroupId, MsgId, UserId},
    limits::ID_AHEAD_MS,
};

use super::rows::{self, Followed, List, Mark, Thread};
use crate::access::{
    Actor, ChangeMessage, GroupAccess, Home, InGroup, UseInbox, authorize, no_such_message,
    relations,
};
use crate::replication::store::Direction;
use crate::schema::command::Command;
use crate::schema::command::outbox::Effect;
use crate::schema::command::threads::ThreadMark;
use crate::schema::rows::action::Verb;
use crate::schema::rows::channel::hiding_key;
use crate::schema::rows::erasure::load_erased;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::overlay::Overlay;
use crate::schema::rows::progress::progress;
use crate::schema::view::{Stepped, View, refuse, user};
use crate::shard::changes::Changes;
use crate::shard::conversation::locate::find_seq;
use crate::shard::conversation::received::{find_in_group, may_have_copy, search_log};
use crate::shard::effects::Answer;
use crate::shard::fact::{Fact, Outcome, References};
use crate::shard::outbox::Outboxes;

/// For this long after its commit, a message may still be on its way to its author's inbox. That includes a failover.
const IN_TRANSIT_MS: u64 = 30_000;
/// The most marks that are read to index a thread from before feature level 5.
const MAX_OLD_MARKS: usize = 4_096;

/// Lists a reply, which has the number `seq` in the fact's log. The shard that commits it also checks its root.
pub(crate) fn index_reply(
    shard: &View<'_>,
    command: &Command,
    reply: &Fact,
    seq: u64,
    references: &References,
    changes: &mut Changes,
) -> Stepped<()> {
    let (root, id) = (
        reply.message.with_id(MsgId(references.thread)),
        reply.message.msg_id,
    );
    match (command, root.log) {
        (Command::Send(send), Log::Group(group)) => {
            let author = check_group_root(
                shard,
                Actor::new(reply.actor, &send.app),
                group,
                root.msg_id,
            )?;
            check_is_no_reply(shard, &root)?;
            let others = references
                .mentions
                .iter()
                .copied()
                .map(UserId)
                .chain(author);
            for other in others {
                if relations::is_member(shard, group, other)? {
                    update_mark(shard, &root, other, changes, |it| {
                        if !it.takes_part {
                            (it.takes_part, it.seen) = (true, it.seen.max(id.0 - 1));
                        }
                    })?;
                }
            }
            update_mark(shard, &root, reply.actor, changes, |it| {
                (it.takes_part, it.seen) = (true, id.0)
            })?;
        }
        (Command::Send(_), Log::Inbox(_)) => {
            check_direct_root(shard, reply.actor, &root, id)?;
            check_is_no_reply(shard, &root)?;
        }
        (Command::ImportMessage(_), Log::Group(_)) => check_is_no_reply(shard, &root)?,
        (Command::ImportMessage(message), Log::Inbox(_)) => {
            check_is_no_reply(shard, &root)?;
            update_mark(shard, &root, UserId(message.to), changes, |it| {
                it.seen = it.seen.max(id.0)
            })?;
        }
        _ => {}
    }

    if reply.outcome == Outcome::Blocked {
        changes.put_number(rows::root_of(&reply.message), 0);
        return Ok(());
    }
    changes.put_number(rows::posting(&root, List::Replies, id.0), seq);
    changes.put_number(rows::root_of(&reply.message), root.msg_id.0.cast_unsigned());
    list_thread(shard, &root, changes)?;
    if root.log == Log::Inbox(reply.actor.key()) {
        update_mark(shard, &root, reply.actor, changes, |it| {
            it.seen = it.seen.max(id.0)
        })?;
    }
    Ok(())
}

/// Lists a thread in its conversation, and for those users whose marks do not list it.
fn list_thread(shard: &View<'_>, root: &Target, changes: &mut Changes) -> Stepped<()> {
    let (key, is_indexed) = (
        rows::thread(root),
        shard.context.rules.indexes_threads_by_user(),
    );
    match root.log {
        _ if !is_indexed => {}
        Log::Inbox(inbox) => changes.put(Followed::Direct(inbox).key_of(root), &()),
        Log::Group(_) if shard.load::<Thread>(&key)?.is_some_and(|it| it.is_indexed) => {}
        Log::Group(_) => {
            let [from, to] = [0, u64::MAX].map(|user| rows::mark(root, UserId(user)));
            for (key, row) in shard.range(&keys::headers(from, to, MAX_OLD_MARKS))? {
                if keys::decode::<Mark>(&key, &row)?.takes_part {
                    changes.put(Followed::InGroups(UserId(key.number(16))).key_of(root), &());
                }
            }
        }
    }
    changes.put(key, &Thread { is_indexed });
    Ok(())
}

/// Checks the root of a reply in a group. Returns its author, unless that account was erased.
fn check_group_root(
    shard: &View<'_>,
    actor: Actor<'_>,
    group: GroupId,
    root: MsgId,
) -> Stepped<Option<UserId>> {
    let (_, access) = authorize(shard, actor, InGroup::Read, Home::load(shard, group)?)?;
    let target = Target::in_group(group, root);
    let is_visible = |&(id, seq): &(MsgId, u64)| {
        id.0 > access.row.deleted_through
            && (seq >= access.member.joined_seq || access.member.sees_earlier)
    };
    let author = if let Some((_, seq)) = find_newest_reply(shard, &target)?.filter(is_visible) {
        search_log(shard, &access.row, 1, seq, root)?.map(|it| it.sender)
    } else if may_have_copy(shard, &access, actor.user, root)? {
        None
    } else {
        Some(check_received(shard, actor, &access, root)?)
    };
    let erased = author.map_or(Ok(None), |it| load_erased(shard, it))?;
    Ok(author.filter(|_| !erased.is_some_and(|it| it.covers(root.0))))
}

/// The id and the number of a thread's newest reply, under the rules that let it stand for the root.
fn find_newest_reply(shard: &View<'_>, root: &Target) -> Stepped<Option<(MsgId, u64)>> {
    if !shard.context.rules.continues_visible_threads() {
        return Ok(None);
    }
    let newest = shard
        .range(&rows::replies(root, 0, i64::MAX, Direction::Falling, 1))?
        .pop();
    newest
        .map(|(key, row)| Ok((rows::id_in(&key), keys::posting_seq(&key, &row)?)))
        .transpose()
}

/// Checks that a member has had a message, and returns its author.
fn check_received(
    shard: &View<'_>,
    actor: Actor<'_>,
    access: &GroupAccess,
    root: MsgId,
) -> Stepped<UserId> {
    let (sender, group) = (actor.user, access.id);
    let message = find_in_group(shard, access, sender, root)?;
    let Some(message) = message.filter(|it| it.group_seq >= access.first_seq()) else {
        return no_such_message();
    };
    if shard.has(&hiding_key(shard, group, sender, root)?)? {
        return no_such_message();
    }
    // A new account has not had the messages of an erased one. A moderator's deletion checks only that.
    let action = ChangeMessage {
        verb: Verb::Delete,
        group: Some(access),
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
    Ok(message.sender)
}

/// Checks the root of a direct reply in the receiver's inbox. The answer must not reveal a block.
fn check_direct_root(shard: &View<'_>, sender: UserId, root: &Target, reply: MsgId) -> Stepped<()> {
    if find_seq(shard, root)?.is_none()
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
        // The sender may have a root that retention or an erasure has taken from the receiver.
        let head: keys::Head = shard.load(&keys::head(root.log.key()))?.unwrap_or_default();
        let may_be_gone =
            progress(shard)?.expired_through > 0 || root.msg_id.unix_ms() <= head.dedup_before_ms;
        let is_future = root.msg_id == reply
            || root.msg_id > reply && root.msg_id.unix_ms() > shard.context.ts_ms + ID_AHEAD_MS;
        if !may_be_gone || is_future || !shard.context.rules.acts_on_expired_messages() {
            return no_such_message();
        }
    }
    if load_erased(shard, sender)?.is_some_and(|it| it.covers(root.msg_id.0)) {
        return no_such_message();
    }
    Ok(())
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

fn update_mark(
    shard: &View<'_>,
    root: &Target,
    user: UserId,
    changes: &mut Changes,
    change: impl FnOnce(&mut Mark),
) -> Stepped<()> {
    let mut mark = super::read::mark(shard, root, user)?;
    change(&mut mark);
    if shard.context.rules.stores_acts_of_new_accounts() {
        let erased = load_erased(shard, user)?.filter(|it| it.covers(mark.seen) && !it.is_closed);
        mark.erasure = erased.map_or(0, |it| it.erasure);
    }
    changes.put(rows::mark(root, user), &mark);
    if mark.takes_part && shard.context.rules.indexes_threads_by_user() {
        changes.put(Followed::InGroups(user).key_of(root), &());
    }
    Ok(())
}

/// Follows the deletion of a message for everyone.
pub(crate) fn index_deletion(
    shard: &View<'_>,
    message: &Target,
    changes: &mut Changes,
) -> Stepped<()> {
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
    let has_risen = seen > super::read::mark(shard, &root, reader)?.seen;
    if has_risen || !shard.context.rules.skips_repeated_thread_marks() {
        update_mark(shard, &root, reader, changes, |it| {
            it.seen = it.seen.max(seen)
        })?;
    }
    if !has_risen || conversation.group().is_none() || !shard.context.rules.copies_thread_marks() {
        return Ok(());
    }
    let copy = Effect::ThreadMark(ThreadMark {
        seen,
        ..mark.clone()
    });
    Outboxes::push_all(shard, vec![(shard.shard_of(reader.key()), copy)], changes)
}

/// Stores the mark of a group's thread in the reader's inbox, where it prevents notifications.
pub(crate) fn copy_mark(shard: &View<'_>, mark: &ThreadMark, changes: &mut Changes) -> Stepped<()> {
    let reader = UserId(mark.user);
    let root = Target::new(
        Log::Inbox(reader.key()),
        ConversationId(mark.conversation),
        MsgId(mark.root),
    );
    if shard
        .load::<keys::Head>(&keys::head(reader.key()))?
        .is_some_and(|it| it.push)
    {
        let seen = mark.seen;
        changes.put(
            rows::mark(&root, reader),
            &Mark {
                seen,
                ..Mark::default()
            },
        );
    }
    Ok(())
}
