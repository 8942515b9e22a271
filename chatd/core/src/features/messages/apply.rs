//! A user's inbox: a numbered log of events, with postings that index each conversation's messages. A
//! direct SEND is decided at the receiver's inbox. The sender's history gets a sent copy through the
//! outbox.

use bytes::Bytes;
use chat_proto::{
    error::Code,
    event::{Header, Kind},
    frame,
    ids::{ClientId, ConversationId, InboxKey, MsgId, UserId},
};

use super::command::{Send, SentCopy};
use crate::{
    access::{Actor, SendTo, authorize, no_such_user, permissions, relations},
    command::{outbox::Effect, rules::Rules},
    features::{
        erasure, moderation,
        operations::rows::{Log, Overlay, Target},
    },
    rows::family,
    shard::{
        changes::Changes,
        dedup::{self, Attempt},
        effects::{Answer, NewEvent, Notice},
        keys::{self, Answered, Head, Values as _, values::Named},
        number,
        outbox::Outboxes,
        profile::{create_inbox, open_inbox},
        view::{Stepped, View, client_id, refuse, user},
    },
    store::BodyRef,
};

/// Who sends, under which id; to a person or to a group.
pub(crate) fn asked(shard: &View<'_>, send: &Send) -> Stepped<(UserId, ClientId)> {
    if shard.context.rules.size_before_dedup() {
        fits(shard)?;
    }
    let id = client_id(&send.client_id)?;
    Ok((user(send.sender)?, id))
}

/// SEND to a person or to oneself.
pub(crate) fn send(shard: &View<'_>, send: &Send, changes: &mut Changes) -> Stepped<()> {
    let (sender, id) = asked(shard, send)?;
    let receiver = user(send.to)?;
    let home = receiver.key();
    shard.owns(home)?;
    let mut head: Head = shard.load(&keys::head(home))?.unwrap_or_default();
    let attempt = Attempt {
        home,
        sender,
        id,
        digest: send.digest,
        previous: dedup::previous(&send.previous)?,
        dedup_before_ms: head.dedup_before_ms,
    };
    let first = match attempt.first_answer(shard) {
        Err(stop)
            if send.to_name.is_none()
                && relations::reveals_erasure(shard, &stop, &send.app, receiver)? =>
        {
            return no_such_user();
        }
        first => first?,
    };
    if let Some(first) = first {
        changes.repeat_answer(id, Answer::Sent(sent(send, &first, 0, true)));
        return Ok(());
    }
    new_fits(shard, send)?;
    let opens = permissions::check_direct(shard, send)?;
    let action = SendTo {
        name: send.to_name.as_deref(),
        known_users_only: shard.known_users_only(),
        head: &head,
        has_privacy: shard.context.rules.has_privacy(),
    };
    let (permit, found) = authorize(shard, Actor::new(sender, &send.app), action, receiver)?;
    if found.is_new {
        create_inbox(shard, receiver, &send.app, &found.name, changes);
    }
    let Some(seq) = next(&mut head) else {
        return refuse(
            Code::OutOfRange,
            "the receiver's inbox has run out of sequence numbers",
        );
    };
    attempt.in_turn(shard)?;
    let conversation = number::Conversation::Direct {
        receiver,
        sender,
        head,
        after_is_vouched: send.after_is_vouched,
    };
    let msg_id = number::next(shard, conversation, MsgId(send.after), changes)?;
    let notes = sender == receiver;
    if opens {
        keep_open(send, msg_id, changes);
    }
    let header = Header {
        kind: if notes { Kind::Own } else { Kind::Message },
        flags: 0,
        msg_id,
        conversation: sender.into(),
        sender,
        group_seq: 0,
        sender_name: Bytes::copy_from_slice(send.sender_name.as_bytes()),
    };
    let body = shard.body(pair(sender, receiver), msg_id);
    if found.has_blocked {
        let (log, conversation) = (Log::Inbox(home), header.conversation);
        changes.put(
            Target::new(log, conversation, msg_id).key(),
            &Overlay::of_blocked(),
        );
    } else {
        let stored = changes.encode_header(&header);
        post(shard, changes, receiver, head, header, stored, body);
    }
    let answered = Answered {
        seq,
        msg_id: msg_id.0,
        digest: send.digest,
        op: None,
        position: attempt.position(shard)?,
    };
    changes.put(attempt.key(), &answered);
    if !notes {
        let copy = SentCopy {
            sender: sender.0,
            app: send.app.clone(),
            sender_name: send.sender_name.clone(),
            conversation: receiver.0,
            conversation_name: found.name,
            msg_id: msg_id.0,
            renews_name: head.dedup_before_ms != 0 && shard.context.rules >= Rules::Three,
        };
        copy_to_sender(shard, copy, body, changes)?;
    }
    changes.answer(permit, Answer::Sent(sent(send, &answered, 0, false)));
    Ok(())
}

/// Keeps a conversation that the backend has started open after its messages have expired.
fn keep_open(send: &Send, MsgId(since_id): MsgId, changes: &mut Changes) {
    let key = keys::conversation(UserId(send.to).key(), ConversationId(send.sender));
    let name = send.sender_name.clone().into();
    changes.put(key, &Named { name, since_id });
}

pub(crate) fn copy_to_sender(
    shard: &View<'_>,
    copy: SentCopy,
    body: BodyRef,
    changes: &mut Changes,
) -> Stepped<()> {
    let to = shard.shard_of(UserId(copy.sender).key());
    let mut outboxes = Outboxes::read(shard, [to])?;
    changes.effects.outbox.reserve_exact(1);
    outboxes.push(
        shard.context.shard,
        to,
        Effect::SentCopy(copy),
        Some(body),
        changes,
    )?;
    outboxes.finish(changes);
    Ok(())
}

/// Whether a message that did not come before is within the limits, and not vetoed. `exceeded_limit` is what its
/// session found: such a SEND carries no body.
pub(crate) fn new_fits(shard: &View<'_>, send: &Send) -> Stepped<()> {
    match Code::from_number(send.exceeded_limit) {
        None => {
            let needs_hook = !send.is_checked && !send.by_server;
            moderation::apply::admit(shard, &send.app, send.veto.as_deref(), needs_hook)?;
            fits(shard)
        }
        Some(Code::ContentTooLarge) => too_large(),
        Some(code) => refuse(
            code,
            "the message is beyond a limit of this server: see `limits` of WELCOME",
        ),
    }
}

pub(crate) fn fits(shard: &View<'_>) -> Stepped<()> {
    if shard.context.body.len() > shard.body_bytes() {
        return too_large();
    }
    Ok(())
}

fn too_large<T>() -> Stepped<T> {
    refuse(
        Code::ContentTooLarge,
        "the content is longer than limits.content_bytes: send a media reference",
    )
}

/// The answer to a SEND, first or repeated. `seq` is shown in groups only.
pub(crate) fn sent(send: &Send, answered: &Answered, seq: u64, duplicate: bool) -> frame::Sent {
    frame::Sent {
        client_msg_id: send.client_id.clone(),
        msg_id: answered.msg_id,
        ts_ms: MsgId(answered.msg_id).unix_ms(),
        seq,
        duplicate,
        conversation: send.to,
    }
}

/// The sender's own history of a message. False if the inbox belongs to another name.
pub(crate) fn sent_copy(shard: &View<'_>, copy: &SentCopy, changes: &mut Changes) -> Stepped<()> {
    let sender = UserId(copy.sender);
    let inbox = sender.key();
    let conversation = ConversationId(copy.conversation);
    // A repeated import stores a message again once the receiver's copy has expired.
    let msg_id = MsgId(copy.msg_id);
    if msg_id.is_imported()
        && shard.has(&keys::posting(inbox, family::OWN, conversation, msg_id))?
    {
        return Ok(());
    }
    let name_key = keys::conversation(inbox, conversation);
    if !open_inbox(shard, sender, &copy.app, &copy.sender_name, changes)? {
        changes.notice(Notice::NameCollision { user: sender });
        return Ok(());
    }
    let mut head: Head = shard.load(&keys::head(inbox))?.unwrap_or_default();
    if next(&mut head).is_none() {
        changes.notice(Notice::Undeliverable { user: sender });
        return Ok(());
    }
    if head.dedup_before_ms != 0 {
        erasure::apply::names::take(shard, sender, changes)?;
    }
    // A user's name never changes: the id follows from it.
    if copy.renews_name || !shard.has(&name_key)? {
        let name = Bytes::copy_from_slice(copy.conversation_name.as_bytes());
        let since_id = if copy.renews_name { copy.msg_id } else { 0 };
        changes.put(name_key, &Named { name, since_id });
    }
    let header = Header {
        kind: Kind::Own,
        flags: 0,
        msg_id,
        conversation,
        sender,
        group_seq: 0,
        sender_name: Bytes::copy_from_slice(copy.sender_name.as_bytes()),
    };
    let body = shard.body(pair(sender, UserId(copy.conversation)), msg_id);
    let stored = changes.encode_header(&header);
    post(shard, changes, sender, head, header, stored, body);
    Ok(())
}

/// Takes the next number of an inbox; none if there is none left.
pub(crate) fn next(head: &mut Head) -> Option<u64> {
    head.seq = head.seq.checked_add(1)?;
    Some(head.seq)
}

/// Writes an event at `head.seq`, its posting and the head. Messages from others are incoming: they count
/// as unread, and marks refer to them. Own messages and group changes have separate postings.
pub(crate) fn post(
    shard: &View<'_>,
    changes: &mut Changes,
    owner: UserId,
    mut head: Head,
    header: Header,
    stored: Bytes,
    body: BodyRef,
) {
    assert!(head.seq >= head.oldest(), "a new event is above the floor");
    let inbox: InboxKey = owner.key();
    let counted = header.kind != Kind::GroupChange || shard.context.rules.changes_are_incoming();
    let family = if counted && header.sender != owner {
        family::INCOMING
    } else {
        family::OWN
    };
    changes.put_bytes(keys::event(inbox, head.seq), stored, Some(body));
    changes.put_number(
        keys::posting(inbox, family, header.conversation, header.msg_id),
        head.seq,
    );
    if !shard.context.rules.ids_rise_per_shard() {
        head.newest_ms = head.newest_ms.max(header.msg_id.ms());
    }
    changes.put(keys::head(inbox), &head);
    if head.push && !header.msg_id.is_imported() {
        changes.pushed.push(changes.effects.events.len());
    }
    changes.effects.events.push(NewEvent {
        user: owner,
        inbox_seq: head.seq,
        header,
    });
}

/// The key under which the bodies of a direct conversation are stored together. It is the same for both
/// users.
pub(crate) fn pair(a: UserId, b: UserId) -> u64 {
    a.key().0.wrapping_add(b.key().0)
}
