//! Turns a client's requests into commands and reads for shards. It validates fields, resolves names,
//! computes digests and seals bodies.

use bytes::Bytes;
use chat_wire::{
    body,
    error::{Code, Refusal},
    frame::{self, Body, group_change::Kind as Change, target::To},
    ids::{ClientId, ConversationId, GroupId, UserId},
    limits::Limits,
};
use prost::Message as _;

use super::{check, vouching::Vouching};
use crate::{
    command,
    message::{GroupRead, HistoryFrom, Identity, Origin, Read, Request},
    placement::map::ShardMap,
    router,
};

/// A SEND whose fields are valid. Its digest has not been computed yet.
pub(super) struct CheckedSend {
    pub(super) id: ClientId,
    pub(super) abandons: Option<ClientId>,
    pub(super) to: ConversationId,
    to_name: Option<String>,
    /// The limit that it exceeds, if any. Such a SEND is submitted only to learn whether it is a retry.
    pub(super) beyond: Option<Code>,
    after_is_vouched: bool,
    send: frame::Send,
}

pub(super) fn check_send(
    send: frame::Send,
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
    check::mentions(&send.mentions)?;
    check::msg_id("after", send.after)?;
    check::msg_id("replyTo", send.reply_to)?;
    Ok(CheckedSend {
        id,
        abandons,
        to,
        to_name,
        beyond: check::beyond(&send, limits),
        after_is_vouched: vouching.covers(send.after),
        send,
    })
}

impl CheckedSend {
    /// Whether it names somebody whose inbox it would make.
    pub(super) const fn may_make_inbox(&self) -> bool {
        self.to_name.is_some()
    }

    /// Prevents the SEND from creating an inbox. A receiver without one is NOT_FOUND.
    pub(super) fn reach_only_known(&mut self) {
        self.to_name = None;
    }

    /// Bytes of its content.
    pub(super) fn content_bytes(&self) -> usize {
        let content = self.send.content.as_ref();
        content.map_or(0, prost::Message::encoded_len)
    }
}

/// The digest that tells a retry from another message under the same id: the first 8
/// bytes, big-endian, of BLAKE3 over, in this order and big-endian: length (u32) and
/// protobuf of the content · conversation (u64) · reply_to (i64) · number of mentions
/// (u32) and each (u64) · silent (u8).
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
    first_u64(&hash.finalize())
}

/// The digest of an operation on a group: change (i32) · group (u64) · length (u32)
/// and name · number of members (u32) and of each its id (u64) and role (i32) · for a new channel
/// the byte 1.
#[must_use]
pub fn group_digest(op: &command::GroupOp) -> u64 {
    let mut hash = blake3::Hasher::new();
    hash.update(&op.change.to_be_bytes());
    hash.update(&op.group.to_be_bytes());
    hash.update(&len32(op.name.len()));
    hash.update(op.name.as_bytes());
    hash.update(&len32(op.members.len()));
    for member in &op.members {
        hash.update(&member.user.to_be_bytes());
        hash.update(&member.role.to_be_bytes());
    }
    if op.channel {
        hash.update(&[1]);
    }
    first_u64(&hash.finalize())
}

fn number(code: Option<Code>) -> u32 {
    code.map_or(0, |code| code.number().into())
}

fn len32(len: usize) -> [u8; 4] {
    u32::try_from(len)
        .expect("frames are far below 4 GiB")
        .to_be_bytes()
}

fn first_u64(hash: &blake3::Hash) -> u64 {
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&hash.as_bytes()[..8]);
    u64::from_be_bytes(bytes)
}

pub(super) fn build_send(
    checked: CheckedSend,
    identity: &Identity,
    previous: Option<ClientId>,
    origin: Origin,
    salt: [u8; 16],
) -> Request {
    let CheckedSend {
        id,
        to,
        to_name,
        beyond,
        after_is_vouched,
        mut send,
        ..
    } = checked;
    let epoch = check::encrypted(&send).map(|encrypted| encrypted.epoch);
    let message = frame::Message {
        content: send.content.take(),
        reply_to: send.reply_to,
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
    let command = command::Send {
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
        beyond: number(beyond),
        after_is_vouched,
        epoch,
    };
    let body = match beyond {
        None => body::seal(body::SCHEME_MESSAGE, salt, &encoded),
        Some(_) => Bytes::new(),
    };
    Request::Send {
        origin,
        send: Box::new(command),
        body,
    }
}

/// A group operation of a client, checked. `None` if the frame is none.
pub(super) fn group_op(
    frame: Body,
    identity: &Identity,
    limits: &Limits,
) -> Option<Result<command::GroupOp, Refusal>> {
    Some(match frame {
        Body::GroupCreate(create) => group_create(create, identity, limits),
        Body::GroupUpdate(update) => check::name("name", &update.name).and_then(|()| {
            let change = (Change::Renamed, update.name, Vec::new());
            op(
                &update.op_id,
                Subject::Group(update.group),
                change,
                identity,
                limits,
            )
        }),
        Body::GroupAdd(add) => named_members(&add.members, identity).and_then(|members| {
            op(
                &add.op_id,
                Subject::Group(add.group),
                (Change::Added, String::new(), members),
                identity,
                limits,
            )
        }),
        Body::GroupRemove(remove) => removed_members(&remove.members).and_then(|members| {
            let change = (Change::Removed, String::new(), members);
            op(
                &remove.op_id,
                Subject::Group(remove.group),
                change,
                identity,
                limits,
            )
        }),
        Body::GroupLeave(leave) => {
            let oneself = member(identity.user, &identity.name, frame::Role::Unspecified);
            let change = (Change::Left, String::new(), vec![oneself]);
            op(
                &leave.op_id,
                Subject::Group(leave.group),
                change,
                identity,
                limits,
            )
        }
        Body::GroupRole(role) => group_role(&role, identity, limits),
        _ => return None,
    })
}

/// How many of the users that a change names may be new. Their inboxes are created at their own shards,
/// which do not report back.
pub(super) fn names_of(op: &command::GroupOp) -> u32 {
    let adds = [Change::Created, Change::Added].map(i32::from);
    if adds.contains(&op.change) {
        u32::try_from(op.members.len()).unwrap_or(u32::MAX)
    } else {
        0
    }
}

fn group_create(
    create: frame::GroupCreate,
    identity: &Identity,
    limits: &Limits,
) -> Result<command::GroupOp, Refusal> {
    check::name("name", &create.name)?;
    let mut members = if create.members.is_empty() {
        Vec::new()
    } else {
        named_members(&create.members, identity)?
    };
    members.retain(|member| member.user != identity.user.0);
    let change = (Change::Created, create.name, members);
    op(
        &create.op_id,
        Subject::New {
            channel: create.channel,
        },
        change,
        identity,
        limits,
    )
}

fn group_role(
    role: &frame::GroupRole,
    identity: &Identity,
    limits: &Limits,
) -> Result<command::GroupOp, Refusal> {
    let user = check::user("member", role.member)?;
    let wanted = match frame::Role::try_from(role.role) {
        Ok(frame::Role::Unspecified) | Err(_) => {
            return Err(Refusal::new(
                Code::InvalidArgument,
                "`role` must be member, admin or owner",
            ));
        }
        Ok(role) => role,
    };
    let members = vec![member(user, "", wanted)];
    op(
        &role.op_id,
        Subject::Group(role.group),
        (Change::Role, String::new(), members),
        identity,
        limits,
    )
}

/// The group that an operation creates or changes.
#[derive(Clone, Copy)]
enum Subject {
    New { channel: bool },
    Group(u64),
}

fn op(
    op_id: &Bytes,
    subject: Subject,
    (change, name, members): (Change, String, Vec<frame::Member>),
    identity: &Identity,
    limits: &Limits,
) -> Result<command::GroupOp, Refusal> {
    let id = check::client_id("opId", op_id)?;
    let group = match subject {
        Subject::Group(group) => check::group("group", group)?,
        Subject::New { .. } => GroupId::of(identity.user, id),
    };
    let mut op = command::GroupOp {
        app: identity.app.clone(),
        actor: identity.user.0,
        actor_name: identity.name.clone(),
        op_id: Bytes::copy_from_slice(&id.0),
        group: group.0,
        change: change.into(),
        name,
        members,
        digest: 0,
        beyond: 0,
        left_out: Vec::new(),
        by_server: false,
        mls: None,
        channel: matches!(subject, Subject::New { channel: true }),
    };
    op.digest = group_digest(&op);
    // The creator is a member too. Limits that may have been lowered are applied after deduplication, as
    // for a SEND.
    let members = op.members.len() + usize::from(change == Change::Created);
    if members > limits.group_members as usize {
        op.beyond = number(Some(Code::LimitExceeded));
        op.members = Vec::new();
    }
    Ok(op)
}

/// The stored body of an operation.
pub(super) fn group_body(op: &command::GroupOp, salt: [u8; 16]) -> Bytes {
    if op.beyond != 0 {
        return Bytes::new();
    }
    body::seal(
        body::SCHEME_GROUP_CHANGE,
        salt,
        &group_change(op).encode_to_vec(),
    )
}

/// The change as members will see it. A creation shows its creator, as the owner, before those named.
pub(super) fn group_change(op: &command::GroupOp) -> frame::GroupChange {
    let mut members = op.members.clone();
    if op.change == i32::from(Change::Created) {
        let owner = member(UserId(op.actor), &op.actor_name, frame::Role::Owner);
        members.insert(0, owner);
    }
    frame::GroupChange {
        kind: op.change,
        members,
        name: op.name.clone(),
        channel: op.channel,
        mls: None,
    }
}

fn member(user: UserId, name: &str, role: frame::Role) -> frame::Member {
    frame::Member {
        user: user.0,
        name: name.to_owned(),
        role: role.into(),
    }
}

fn named_members(names: &[String], identity: &Identity) -> Result<Vec<frame::Member>, Refusal> {
    each_once(names.iter().map(|name| {
        check::name("members", name)?;
        let user = UserId::of(&identity.app, name);
        Ok(member(user, name, frame::Role::Member))
    }))
}

fn removed_members(ids: &[u64]) -> Result<Vec<frame::Member>, Refusal> {
    each_once(ids.iter().map(|id| {
        let user = check::user("members", *id)?;
        Ok(member(user, "", frame::Role::Unspecified))
    }))
}

/// In the order of their ids; there must be some.
fn each_once(
    members: impl Iterator<Item = Result<frame::Member, Refusal>>,
) -> Result<Vec<frame::Member>, Refusal> {
    let mut members = members.collect::<Result<Vec<_>, _>>()?;
    if members.is_empty() {
        return Err(Refusal::new(
            Code::InvalidArgument,
            "`members` is empty: name at least one user",
        ));
    }
    members.sort_unstable_by_key(|member| member.user);
    members.dedup_by_key(|member| member.user);
    Ok(members)
}

/// A read of a client, checked, and where it goes. `None` if the frame is none.
pub(super) fn read(
    frame: &Body,
    identity: &Identity,
    origin: Origin,
    limits: &Limits,
    map: &ShardMap,
) -> Option<Result<crate::message::ToShard, Refusal>> {
    let user = identity.user;
    let own = |read: Result<Read, Refusal>| {
        read.map(|read| crate::message::ToShard {
            shard: router::of_user(map, user),
            request: Request::Read { origin, user, read },
        })
    };
    let home = |group: u64, read: Result<GroupRead, Refusal>| {
        let group = check::group("group", group)?;
        read.map(|read| crate::message::ToShard {
            shard: router::of_group(map, group),
            request: Request::ReadGroup {
                origin,
                user,
                app: identity.app.clone(),
                group,
                read,
            },
        })
    };
    let paged = |cursor: &Bytes| check::cursor(cursor);
    Some(match frame {
        Body::History(frame::HistoryGet {
            conversation,
            limit,
            from: Some(frame::history_get::From::AfterSeq(after_seq)),
        }) if ConversationId(*conversation).group().is_some() => {
            check::group("conversation", *conversation).map(|group| crate::message::ToShard {
                shard: router::of_user(map, user),
                request: Request::ReadTail {
                    origin,
                    user,
                    group,
                    after_seq: *after_seq,
                    limit: check::page(*limit, limits),
                },
            })
        }
        Body::History(get) => own(history(get, limits)),
        Body::Conversations(get) if get.ranked && get.cursor.is_empty() => own(Ok(Read::Ranked {
            limit: check::page(get.limit, limits),
        })),
        Body::Conversations(get) => own(paged(&get.cursor).map(|cursor| Read::Conversations {
            cursor,
            limit: check::page(get.limit, limits),
        })),
        Body::Blocked(get) => own(paged(&get.cursor).map(|cursor| Read::Blocked {
            cursor,
            limit: check::page(get.limit, limits),
        })),
        Body::GroupGet(get) => home(get.group, Ok(GroupRead::State)),
        Body::Members(get) => home(
            get.group,
            paged(&get.cursor).map(|cursor| GroupRead::Members {
                cursor,
                limit: check::page(get.limit, limits),
            }),
        ),
        Body::Marks(get) => home(
            get.group,
            paged(&get.cursor).map(|cursor| GroupRead::Marks {
                follow: get.follow,
                cursor,
                limit: check::page(get.limit, limits),
            }),
        ),
        _ => return None,
    })
}

fn history(get: &frame::HistoryGet, limits: &Limits) -> Result<Read, Refusal> {
    use chat_wire::ids::MsgId;
    let conversation = check::conversation(get.conversation)?;
    let from = match get.from {
        None => HistoryFrom::Before(MsgId(0)),
        Some(frame::history_get::From::Before(id)) => {
            HistoryFrom::Before(MsgId(check::msg_id("before", id)?))
        }
        Some(frame::history_get::From::After(id)) => {
            HistoryFrom::After(MsgId(check::msg_id("after", id)?))
        }
        Some(frame::history_get::From::AfterSeq(_)) => {
            let only = "`afterSeq` applies only to channels: use `after` with a msg_id";
            return Err(Refusal::new(Code::InvalidArgument, only));
        }
    };
    Ok(Read::History {
        conversation,
        from,
        limit: check::page(get.limit, limits),
    })
}
