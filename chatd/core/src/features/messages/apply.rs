//! Applies a direct SEND, which is decided at the receiver's inbox. The sender's history gets a sent copy
//! through the outbox.

use bytes::Bytes;
use chat_proto::{
    error::Code,
    event::{Header, Kind},
    frame,
    ids::{ClientId, ConversationId, MsgId, UserId},
};

use crate::access::{Actor, DirectSend, SendTo, authorize, hook, no_such_user, relations};
use crate::base::rules::Rules;
use crate::replication::store::BodyRef;
use crate::schema::command::messages::{Send, SentCopy};
use crate::schema::command::outbox::Effect;
use crate::schema::rows::family;
use crate::schema::rows::keys::values::Named;
use crate::schema::rows::keys::{self, Answered, Head, Values as _};
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::overlay::Overlay;
use crate::schema::settings::subscription::EventKind;
use crate::schema::view::{Stepped, View, client_id, refuse, user};
use crate::shard::changes::Changes;
use crate::shard::conversation::inbox::{append_event, pair_key, take_seq};
use crate::shard::dedup::{self, Attempt};
use crate::shard::effects::{Answer, Notice};
use crate::shard::fact::{Change, Fact, Outcome};
use crate::shard::outbox::Outboxes;
use crate::shard::profile::{create_inbox, open_inbox};
use crate::shard::{erased_names, message_id};

/// Who sends, under which id; to a person or to a group.
pub(crate) fn parse_sender(shard: &View<'_>, send: &Send) -> Stepped<(UserId, ClientId)> {
    if shard.context.rules.size_before_dedup() {
        check_size(shard)?;
    }
    let id = client_id(&send.client_id)?;
    Ok((user(send.sender)?, id))
}

/// SEND to a person or to oneself.
pub(crate) fn send(shard: &View<'_>, send: &Send, changes: &mut Changes) -> Stepped<()> {
    let (sender, id) = parse_sender(shard, send)?;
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
        changes.repeat_answer(id, Answer::Sent(build_answer(send, &first, 0, true)));
        return Ok(());
    }
    check_new_message(shard, send)?;

    let action = SendTo {
        send: Some(DirectSend {
            shard,
            by_server: send.by_server,
            after: send.after_is_vouched.then_some(MsgId(send.after)),
        }),
        name: send.to_name.as_deref(),
        known_users_only: shard.known_users_only(),
        head: &head,
        has_privacy: shard.context.rules.has_privacy(),
    };
    let (permit, found) = authorize(shard, Actor::new(sender, &send.app), action, receiver)?;
    if found.is_new {
        create_inbox(shard, receiver, &send.app, &found.name, changes);
    }
    let Some(seq) = take_seq(&mut head) else {
        let full = "the receiver's inbox has run out of sequence numbers";
        return refuse(Code::OutOfRange, full);
    };
    attempt.check_predecessor(shard)?;
    let conversation = message_id::Conversation::Direct {
        receiver,
        sender,
        head,
        after_is_vouched: send.after_is_vouched,
    };
    let msg_id = message_id::next(shard, conversation, MsgId(send.after), changes)?;
    let notes = sender == receiver;
    if found.is_opened {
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
    let body = shard.body(pair_key(sender, receiver), msg_id);
    if found.has_blocked {
        drop_blocked(receiver, &header, seq, changes);
    } else {
        let stored = changes.encode_header(&header);
        append_event(shard, changes, receiver, head, header, stored, body);
    }
    let answered = attempt.record(shard, seq, msg_id, None, changes)?;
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
    changes.answer(
        permit,
        Answer::Sent(build_answer(send, &answered, 0, false)),
    );
    Ok(())
}

/// Stores an overlay in place of a message whose receiver has blocked the sender.
fn drop_blocked(receiver: UserId, header: &Header, seq: u64, changes: &mut Changes) {
    let message = Target::new(
        Log::Inbox(receiver.key()),
        header.conversation,
        header.msg_id,
    );
    changes.put(message.key(), &Overlay::of_blocked());
    changes.record(Fact {
        change: Change::Posted { seq },
        message,
        actor: header.sender,
        outcome: Outcome::Blocked,
    });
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

/// Refuses a new message that is beyond a limit or vetoed. `exceeded_limit` is what its
/// session found: such a SEND carries no body.
pub(crate) fn check_new_message(shard: &View<'_>, send: &Send) -> Stepped<()> {
    match Code::from_number(send.exceeded_limit) {
        None => {
            let missed_hook =
                (!send.is_checked && !send.by_server).then_some(EventKind::BeforeSend);
            hook::check_verdict(shard, &send.app, send.veto.as_deref(), missed_hook)?;
            check_size(shard)
        }
        Some(Code::ContentTooLarge) => refuse_size(),
        Some(code) => refuse(
            code,
            "the message is beyond a limit of this server: see `limits` of WELCOME",
        ),
    }
}

pub(crate) fn check_size(shard: &View<'_>) -> Stepped<()> {
    if shard.context.body.len() > shard.body_bytes() {
        return refuse_size();
    }
    Ok(())
}

fn refuse_size<T>() -> Stepped<T> {
    refuse(
        Code::ContentTooLarge,
        "the content is longer than limits.content_bytes: send a media reference",
    )
}

/// The answer to a SEND, first or repeated. `seq` is shown in groups only.
pub(crate) fn build_answer(
    send: &Send,
    answered: &Answered,
    seq: u64,
    duplicate: bool,
) -> frame::Sent {
    frame::Sent {
        client_msg_id: send.client_id.clone(),
        msg_id: answered.msg_id,
        ts_ms: MsgId(answered.msg_id).unix_ms(),
        seq,
        duplicate,
        conversation: send.to,
    }
}

/// Adds a message to its sender's own history, unless the inbox belongs to another name.
pub(crate) fn store_sent_copy(
    shard: &View<'_>,
    copy: &SentCopy,
    changes: &mut Changes,
) -> Stepped<()> {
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
    if take_seq(&mut head).is_none() {
        changes.notice(Notice::Undeliverable { user: sender });
        return Ok(());
    }
    if head.dedup_before_ms != 0 {
        erased_names::announce_account(shard, sender, changes)?;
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
    let body = shard.body(pair_key(sender, UserId(copy.conversation)), msg_id);
    let stored = changes.encode_header(&header);
    append_event(shard, changes, sender, head, header, stored, body);
    Ok(())
}
