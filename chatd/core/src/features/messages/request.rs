//! Serves SEND, HISTORY and CONVERSATIONS in a session: it validates fields, resolves names, computes
//! digests and seals bodies.

use bytes::Bytes;
use chat_proto::{
    body,
    error::{Code, Refusal},
    frame::{self, target::To},
    ids::{ClientId, ConversationId, GroupId, MsgId, UserId},
    limits::{CONVERSATIONS_A_REQUEST, Limits},
    media::{Address, PATH},
};
use prost::Message as _;

use crate::base::level::Feature;
use crate::replication::router;
use crate::rpc::cost;
use crate::rpc::page::HistoryFrom;
use crate::rpc::request::{Read, Request, ToShard};
use crate::rpc::session::{Identity, Origin};
use crate::schema::command::messages::Send;
use crate::session::exchange::{Exchange, Served};
use crate::session::order::Lanes;
use crate::session::vouching::Vouching;
use crate::session::work::{Pending, Waiting};
use crate::session::{check, hook};

/// A SEND whose fields are valid. Its digest has not been computed yet.
pub(crate) struct CheckedSend {
    pub(crate) id: ClientId,
    pub(crate) abandons: Option<ClientId>,
    pub(crate) to: ConversationId,
    to_name: Option<String>,
    /// The limit that it exceeds, if any. Such a SEND is submitted only to learn whether it is a retry.
    pub(crate) exceeded_limit: Option<Code>,
    after_is_vouched: bool,
    send: frame::Send,
}

pub(crate) fn check_send(
    mut send: frame::Send,
    identity: &Identity,
    limits: &Limits,
    vouching: &Vouching,
) -> Result<CheckedSend, Refusal> {
    let id = check::client_id("clientMsgId", &send.client_msg_id)?;
    let abandons = if send.abandons.is_empty() {
        None
    } else {
        Some(check::client_id("abandons", &send.abandons)?)
    };
    let (to, to_name) = match send.to.as_ref().and_then(|target| target.to.as_ref()) {
        Some(To::User(id)) => (check::user("to.user", *id)?.into(), None),
        Some(To::Name(name)) => {
            check::name("to.name", name)?;
            (UserId::of(&identity.app, name).into(), Some(name.clone()))
        }
        Some(To::Group(id)) => (check::group("to.group", *id)?.into(), None),
        None => {
            return Err(Refusal::new(
                Code::InvalidArgument,
                "`to` is missing: name a user, a name or a group",
            ));
        }
    };
    check::sent_content(&send)?;
    // Receivers get the declaration, and no hook reads it, so only the addresses stay.
    for url in send.declaration.iter_mut().flat_map(|it| &mut it.files) {
        let address = Address::of_url(url).ok_or_else(|| {
            let other = "`declaration.files` has the URLs of uploaded files, without their keys";
            Refusal::new(Code::InvalidArgument, other)
        })?;
        *url = format!("{PATH}{address}");
    }
    check::mentions(&send.mentions)?;
    check::msg_id("after", send.after)?;
    check::msg_id("replyTo", send.reply_to)?;
    check::msg_id("thread", send.thread)?;
    Ok(CheckedSend {
        id,
        abandons,
        to,
        to_name,
        exceeded_limit: check::exceeded_limit(&send, limits),
        after_is_vouched: vouching.covers(send.after),
        send,
    })
}

impl CheckedSend {
    /// Bytes of its content.
    pub(crate) fn content_bytes(&self) -> usize {
        let content = self.send.content.as_ref();
        content.map_or(0, prost::Message::encoded_len)
    }
}

/// The digest that tells a retry from another message under the same id: the first 8
/// bytes, big-endian, of BLAKE3 over, in this order and big-endian: length (u32) and
/// protobuf of the content · conversation (u64) · reply_to (i64) · number of mentions
/// (u32) and each (u64) · silent (u8) · thread (i64), unless it is 0.
#[must_use]
pub fn send_digest(send: &frame::Send, to: ConversationId) -> u64 {
    let content = send
        .content
        .as_ref()
        .map(prost::Message::encode_to_vec)
        .unwrap_or_default();
    digest_of(&content, send, to)
}

/// `content` is that of `send`, encoded.
fn digest_of(content: &[u8], send: &frame::Send, to: ConversationId) -> u64 {
    let mut hash = blake3::Hasher::new();
    hash.update(&len32(content.len()));
    hash.update(content);
    hash.update(&to.0.to_be_bytes());
    hash.update(&send.reply_to.to_be_bytes());
    hash.update(&len32(send.mentions.len()));
    for user in &send.mentions {
        hash.update(&user.to_be_bytes());
    }
    hash.update(&[u8::from(send.silent)]);
    if send.thread != 0 {
        hash.update(&send.thread.to_be_bytes());
    }
    first_u64(&hash.finalize())
}

pub(crate) fn number(code: Option<Code>) -> u32 {
    code.map_or(0, |code| code.number().into())
}

pub(crate) fn len32(len: usize) -> [u8; 4] {
    u32::try_from(len)
        .expect("frames are far below 4 GiB")
        .to_be_bytes()
}

pub(crate) fn first_u64(hash: &blake3::Hash) -> u64 {
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&hash.as_bytes()[..8]);
    u64::from_be_bytes(bytes)
}

pub(crate) fn build_send(
    checked: CheckedSend,
    identity: &Identity,
    previous: Option<ClientId>,
    origin: Origin,
    salt: Option<[u8; 16]>,
) -> Request {
    let CheckedSend {
        id,
        to,
        to_name,
        exceeded_limit,
        after_is_vouched,
        mut send,
        ..
    } = checked;
    let epoch = check::encrypted(&send).map(|encrypted| encrypted.epoch);
    let message = frame::Message {
        content: send.content.take(),
        // A client that does not know threads shows an ordinary reply.
        reply_to: match (send.reply_to, epoch) {
            (0, None) => send.thread,
            (other, _) => other,
        },
        thread: send.thread,
        declaration: epoch.and(send.declaration.take()),
        mentions: send.mentions.clone(),
        silent: send.silent,
        client_msg_id: Bytes::copy_from_slice(&id.0),
    };
    let encoded = message.encode_to_vec();
    // The content is the first field: behind a byte for its number, and its length.
    let content_bytes = message
        .content
        .as_ref()
        .map_or(0, prost::Message::encoded_len);
    let content = &encoded[1 + prost::length_delimiter_len(content_bytes)..][..content_bytes];
    let digest = digest_of(content, &send, to);
    let command = Send {
        app: identity.app.clone(),
        sender: identity.user.0,
        sender_name: identity.name.clone(),
        client_id: message.client_msg_id,
        to: to.0,
        to_name,
        after: send.after,
        previous: previous
            .map(|id| Bytes::copy_from_slice(&id.0))
            .unwrap_or_default(),
        digest,
        exceeded_limit: number(exceeded_limit),
        after_is_vouched,
        epoch,
        is_in_thread: send.thread != 0,
        ..Send::default()
    };
    let body = match exceeded_limit {
        None => seal(body::SCHEME_MESSAGE, salt, &encoded),
        Some(_) => Bytes::new(),
    };
    Request::Send {
        origin,
        send: Box::new(command),
        body,
    }
}

/// The stored form of a content, which is the short one without a salt.
pub(crate) fn seal(scheme: u16, salt: Option<[u8; 16]>, content: &[u8]) -> Bytes {
    match salt {
        Some(salt) => body::seal(scheme, salt, content),
        None => body::seal_short(scheme, content),
    }
}

/// Serves SEND. Its refusal names the message, so this function writes it.
pub(crate) fn send(ex: &mut Exchange<'_>, send: frame::Send) {
    let id = ClientId::from_slice(&send.client_msg_id);
    if let Err(refusal) = submit(ex, id, send) {
        ex.session.refuse_send(ex.req, id, &refusal, ex.out);
    }
}

fn submit(ex: &mut Exchange<'_>, claimed: Option<ClientId>, send: frame::Send) -> Served {
    ex.begin(None)?;
    let has_feature = match check::encrypted(&send) {
        _ if check::has_extras(send.content.as_ref()) => ex.session.check_feature(Feature::Extras),
        _ if send.thread != 0 => ex.session.check_feature(Feature::Threads),
        Some(_) => ex.session.check_feature(Feature::Encryption),
        None => Ok(()),
    };
    let vouching = &ex.session.progress.vouching;
    let checked = has_feature.and_then(|()| check_send(send, ex.identity(), ex.limits(), vouching));
    let mut checked = checked.inspect_err(|_| {
        if let (Some(id), Some(work)) = (claimed, &mut ex.session.work) {
            work.lanes.record_refusal(id);
        }
    })?;
    let (now, id, to, bytes) = (ex.now, checked.id, checked.to, checked.content_bytes());
    // A SEND over a limit can succeed only as a retry, so no message waits behind it.
    let is_ordered = checked.exceeded_limit.is_none();
    let mut previous = None;
    if is_ordered {
        previous = lanes(ex).admit(now, to, id, checked.abandons)?;
    }
    ex.admit().inspect_err(|_| {
        if is_ordered {
            lanes(ex).hold_send(now, to, id);
        }
    })?;
    // Existing inboxes can still be reached, and a retry still gets its answer.
    let known_only =
        checked.to_name.is_some() && ex.session.check_new_inbox_limit(now, true).is_err();
    if known_only {
        checked.to_name = None;
    }
    let waiting = if is_ordered {
        lanes(ex).record_submission(to, id);
        Waiting::Send {
            id,
            conversation: to,
            bytes,
            known_only,
        }
    } else {
        Waiting::Asked { id }
    };
    let mut pending = pending(ex, to.group(), bytes, waiting);
    pending.inboxes = checked.to_name.is_some().into();
    pending.most += if to.group().is_none() { cost::INBOX } else { 0 };
    let salt = ex.session.salt();
    let blockers = ex.blockers_among(&checked.send.mentions);
    let mut request = build_send(checked, ex.identity(), previous, ex.origin(), salt);
    if let Request::Send { send, .. } = &mut request
        && to.group().is_some()
    {
        send.blockers = blockers;
    }
    let shard = router::of_conversation(&ex.session.map, to);
    hook::submit_request(ex, pending, ToShard::new(&ex.session.map, shard, request));
    Ok(())
}

fn lanes<'a>(ex: &'a mut Exchange<'_>) -> &'a mut Lanes {
    &mut ex.session.work.get_or_insert_default().lanes
}

/// The charge for a body of this size to one user or to a group.
pub(crate) fn pending(
    ex: &Exchange<'_>,
    group: Option<GroupId>,
    bytes: usize,
    waiting: Waiting,
) -> Pending {
    let cost = |unknown| match group {
        Some(group) => cost::group_send(bytes, ex.session.sizes.of(group).unwrap_or(unknown)),
        None => cost::send(bytes),
    };
    Pending {
        charged: cost(cost::UNKNOWN_MEMBERS),
        least: cost::nothing_done(bytes),
        most: cost(ex.limits().group_members),
        inboxes: 0,
        waiting,
    }
}

/// Serves HISTORY.
pub(crate) fn history(ex: &mut Exchange<'_>, get: frame::HistoryGet) -> Served {
    use frame::history_get::From;
    ex.begin(None)?;
    let conversation = check::conversation(get.conversation)?;
    let limit = ex.page_limit(get.limit);
    let from = match (get.from, conversation.group()) {
        (None, _) => HistoryFrom::Before(MsgId(0)),
        (Some(From::Before(id)), _) => HistoryFrom::Before(MsgId(check::msg_id("before", id)?)),
        (Some(From::After(id)), _) => HistoryFrom::After(MsgId(check::msg_id("after", id)?)),
        (Some(From::AfterSeq(after_seq)), Some(group)) => {
            ex.session.check_feature(Feature::Channels)?;
            let (origin, user) = (ex.origin(), ex.user());
            let request = Request::ReadTail {
                origin,
                user,
                group,
                after_seq,
                limit,
            };
            return ex.ask_page(ex.to_own_shard(request));
        }
        (Some(From::AfterSeq(_)), None) => {
            let only = "`afterSeq` applies only to channels: use `after` with a msg_id";
            return Err(Refusal::new(Code::InvalidArgument, only));
        }
    };
    ex.ask_page(ex.to_inbox(Read::History {
        conversation,
        from,
        limit,
    }))
}

/// Serves CONVERSATIONS.
pub(crate) fn conversations(ex: &mut Exchange<'_>, get: &frame::ConversationsGet) -> Served {
    if !get.only.is_empty() {
        return select_conversations(ex, get);
    }
    ex.begin(None)?;
    let (cursor, limit) = (check::cursor(&get.cursor)?, ex.page_limit(get.limit));
    // No app has a model before ranking exists, and an older leader could not read the request.
    let read = if get.channels_only && ex.session.has(Feature::ChannelLists) {
        check::position(&cursor)?;
        Read::Channels { cursor, limit }
    } else if get.ranked && cursor.is_empty() && ex.session.has(Feature::Ranking) {
        Read::Ranked { limit }
    } else {
        Read::Conversations { cursor, limit }
    };
    ex.ask_page(ex.to_inbox(read))
}

/// Serves CONVERSATIONS with `only`.
fn select_conversations(ex: &mut Exchange<'_>, get: &frame::ConversationsGet) -> Served {
    ex.begin(Feature::Lookups)?;
    if get.only.len() > CONVERSATIONS_A_REQUEST as usize {
        let many = format!(
            "`only` takes at most {CONVERSATIONS_A_REQUEST} conversations: send several requests"
        );
        return Err(Refusal::new(Code::LimitExceeded, many));
    }
    let mut only: Vec<_> = get.only.iter().copied().map(ConversationId).collect();
    only.sort_unstable();
    only.dedup();
    let cursor = check::cursor(&get.cursor)?;
    let limit = ex.page_limit(match get.limit {
        0 => CONVERSATIONS_A_REQUEST,
        limit => limit,
    });
    ex.ask_page(ex.to_inbox(Read::Selected {
        only,
        cursor,
        limit,
    }))
}
