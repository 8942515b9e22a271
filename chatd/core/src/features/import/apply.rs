//! Stores imported messages and read marks.

use bytes::Bytes;
use chat_proto::{
    body,
    error::Code,
    event::{Header, Kind},
    frame,
    ids::{ConversationId, GroupId, MsgId, UserId},
};
use prost::Message as _;

use crate::access::{Actor, Home, InGroup, Permit, SendTo, UseInbox, authorize, relations};
use crate::features::{groups, messages, receipts};
use crate::replication::store::{Key, Range};
use crate::rpc::service::Reply;
use crate::schema::command::groups::GroupMessage;
use crate::schema::command::import::{ImportMark, ImportMessage};
use crate::schema::command::messages::SentCopy;
use crate::schema::rows::erasure::load_erased;
use crate::schema::rows::family;
use crate::schema::rows::group::{self, GroupHead};
use crate::schema::rows::keys::{self, Head, Values as _};
use crate::schema::view::{Stepped, View, refuse, user};
use crate::shard::changes::Changes;
use crate::shard::conversation::{inbox, received};
use crate::shard::effects::Answer;
use crate::shard::profile::create_inbox;

/// Applies an ImportMessage command. The answer is a duplicate if nothing was stored.
pub(crate) fn message(
    shard: &View<'_>,
    message: &ImportMessage,
    changes: &mut Changes,
) -> Stepped<()> {
    let (to, msg_id) = (ConversationId(message.to), MsgId(message.msg_id));
    let sender = UserId::of(&message.app, &message.sender_name);
    shard.owns(crate::replication::router::home_of(to))?;
    if !msg_id.is_imported() {
        return refuse(
            Code::InvalidArgument,
            "that is not the id of an imported message",
        );
    }
    messages::apply::check_size(shard)?;
    let (permit, is_new) = match to.group() {
        Some(group) => to_group(shard, message, sender, group, changes)?,
        None => to_user(shard, message, sender, user(to.0)?, changes)?,
    };
    let sent = frame::Sent {
        msg_id: msg_id.0,
        ts_ms: msg_id.unix_ms(),
        duplicate: !is_new,
        conversation: to.0,
        ..frame::Sent::default()
    };
    changes.answer(permit, Answer::Sent(sent));
    Ok(())
}

/// Whether an erasure covers a message. Importing it again must not bring it back.
fn is_erased(shard: &View<'_>, user: UserId, message: &ImportMessage) -> Stepped<bool> {
    let is_omitted = message.sender_name.is_empty() && shard.context.rules.omits_erased_names();
    Ok(is_omitted || load_erased(shard, user)?.is_some_and(|it| it.covers(message.msg_id)))
}

fn to_group(
    shard: &View<'_>,
    message: &ImportMessage,
    sender: UserId,
    group: GroupId,
    changes: &mut Changes,
) -> Stepped<(Permit, bool)> {
    let server = Actor {
        is_server: true,
        ..Actor::new(sender, &message.app)
    };
    let (permit, mut access) =
        authorize(shard, server, InGroup::Import, Home::load(shard, group)?)?;

    let mut head: GroupHead = shard.load(&group::head_key(group))?.unwrap_or_default();
    if is_erased(shard, sender, message)? {
        return Ok((permit, false));
    }
    if message.msg_id <= head.msg_id {
        let Some(stored) = received::find_in_group(shard, &access, sender, MsgId(message.msg_id))?
        else {
            let late = "the group has newer events, and takes imported messages only at its end: import into a new group, in the order of time";
            return refuse(Code::Conflict, late);
        };
        check_same(
            shard,
            sender,
            stored.sender,
            group::log_key(group, stored.group_seq),
        )?;
        return Ok((permit, false));
    }
    if message.previous_id > head.msg_id {
        return refuse(
            Code::OutOfOrder,
            "the message before this one is not stored yet: send that one again first",
        );
    }
    let mut outboxes = groups::apply::message::open(shard, &mut access.row, &mut head, changes)?;
    (head.seq, head.msg_id) = (head.seq + 1, message.msg_id);
    let event = GroupMessage {
        group: group.0,
        group_seq: head.seq,
        msg_id: head.msg_id,
        sender: sender.0,
        sender_name: message.sender_name.clone(),
    };
    groups::apply::message::append(shard, &access.row, &head, &event, &mut outboxes, changes)?;
    outboxes.finish(changes);
    Ok((permit, true))
}

fn to_user(
    shard: &View<'_>,
    message: &ImportMessage,
    sender: UserId,
    receiver: UserId,
    changes: &mut Changes,
) -> Stepped<(Permit, bool)> {
    let (inbox, msg_id, actor) = (
        receiver.key(),
        MsgId(message.msg_id),
        Actor::new(sender, &message.app),
    );
    if is_erased(shard, sender, message)? || is_erased(shard, receiver, message)? {
        return Ok((authorize(shard, actor, UseInbox, receiver)?.0, false));
    }
    if relations::is_vacant(shard, sender)? {
        return relations::refuse_vacant_name(&message.sender_name);
    }
    let mut head: Head = shard.load(&keys::head(inbox))?.unwrap_or_default();
    let action = SendTo {
        send: None,
        name: Some(&message.to_name),
        known_users_only: false,
        head: &head,
        has_privacy: true,
    };
    let (permit, found) = authorize(shard, actor, action, receiver)?;
    let family = if sender == receiver {
        family::OWN
    } else {
        family::INCOMING
    };
    let posting = keys::posting(inbox, family, sender.into(), msg_id);
    if let Some((key, row)) = shard.range(&keys::headers(posting, posting, 1))?.pop() {
        check_same(
            shard,
            sender,
            sender,
            keys::event(inbox, keys::posting_seq(&key, &row)?),
        )?;
        return Ok((permit, false));
    }
    if found.is_new {
        create_inbox(shard, receiver, &message.app, &found.name, changes);
    }
    if inbox::take_seq(&mut head).is_none() {
        return refuse(
            Code::OutOfRange,
            "the receiver's inbox has run out of sequence numbers",
        );
    }
    let header = Header {
        kind: if sender == receiver {
            Kind::Own
        } else {
            Kind::Message
        },
        flags: 0,
        msg_id,
        conversation: sender.into(),
        sender,
        group_seq: 0,
        sender_name: Bytes::copy_from_slice(message.sender_name.as_bytes()),
    };
    let (stored, body) = (
        changes.encode_header(&header),
        shard.body(inbox::pair_key(sender, receiver), msg_id),
    );
    inbox::append_event(shard, changes, receiver, head, header, stored, body);
    if sender != receiver {
        let copy = SentCopy {
            sender: sender.0,
            app: message.app.clone(),
            sender_name: message.sender_name.clone(),
            conversation: receiver.0,
            conversation_name: found.name,
            msg_id: msg_id.0,
            renews_name: head.dedup_before_ms != 0,
        };
        messages::apply::copy_to_sender(shard, copy, body, changes)?;
    }
    Ok((permit, true))
}

/// Refuses a message whose id belongs to another one. Only an erasure removes the client id from a stored
/// message, and the caller has excluded that for this sender, so all replicas read the same.
fn check_same(shard: &View<'_>, sender: UserId, stored_sender: UserId, key: Key) -> Stepped<()> {
    let client_id = |sealed: &Bytes| {
        Some(
            frame::Message::decode(body::open(sealed).ok()?.content)
                .ok()?
                .client_msg_id,
        )
    };
    let row = shard
        .range(&Range {
            body_bytes: usize::MAX,
            ..keys::headers(key, key, 1)
        })?
        .pop();
    let stored = row.and_then(|(_, row)| client_id(&row.body?));
    if sender != stored_sender || stored != client_id(shard.context.body) {
        return refuse(
            Code::Conflict,
            "the conversation has another message with this time and ordinal: import all messages of one time together",
        );
    }
    Ok(())
}

/// Applies an ImportMark command.
pub(crate) fn mark(shard: &View<'_>, mark: &ImportMark, changes: &mut Changes) -> Stepped<()> {
    let reader = user(mark.user)?;
    shard.owns(reader.key())?;
    if !load_erased(shard, reader)?.is_some_and(|it| it.covers(mark.seen)) {
        receipts::apply::read_up_to(
            shard,
            reader,
            ConversationId(mark.conversation),
            mark.seen,
            changes,
        )?;
    }
    changes.reply(Reply::Done);
    Ok(())
}
