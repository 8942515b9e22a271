//! Serves the frames that change and read a group in a session.

use bytes::Bytes;
use chat_proto::{
    body,
    error::{Code, Refusal},
    frame::{self, Body, group_change::Kind as Change},
    ids::{ConversationId, GroupId, UserId},
    limits::{AVATAR_URL_BYTES, Limits},
};
use prost::Message as _;

use crate::features::messages::request::{first_u64, len32, number};
use crate::replication::router;
use crate::rpc::cost;
use crate::rpc::request::{GroupRead, Request, ToShard};
use crate::rpc::session::Identity;
use crate::schema::command::groups::{GroupData, GroupOp};
use crate::schema::command::sanction::{SanctionChange, check_reason};
use crate::schema::rows::permissions;
use crate::session::exchange::{Exchange, Served};
use crate::session::work::{Pending, Waiting};
use crate::session::{check, hook};

/// The digest of an operation on a group: change (i32) · group (u64) · length (u32)
/// and name · number of members (u32) and of each its id (u64) and role (i32) · for a new channel
/// the byte 1 · with permissions the byte 2 and their protobuf · for a join the byte 3 · with a sanction the byte 4
/// and its protobuf · for a deletion, whose members are left out, the byte 5 · with data the byte 6 and its protobuf.
#[must_use]
pub fn group_digest(op: &GroupOp) -> u64 {
    let mut hash = blake3::Hasher::new();
    hash.update(&op.change.to_be_bytes());
    hash.update(&op.group.to_be_bytes());
    hash.update(&len32(op.name.len()));
    hash.update(op.name.as_bytes());
    // A repeated deletion names the members who are left.
    let members = if op.deletes { &[] } else { &op.members[..] };
    hash.update(&len32(members.len()));
    for member in members {
        hash.update(&member.user.to_be_bytes());
        hash.update(&member.role.to_be_bytes());
    }
    if op.channel {
        hash.update(&[1]);
    }
    if let Some(permissions) = &op.permissions {
        hash.update(&[2]).update(&permissions.encode_to_vec());
    }
    if op.is_join {
        hash.update(&[3]);
    }
    if let Some(sanction) = &op.sanction {
        hash.update(&[4]).update(&sanction.encode_to_vec());
    }
    if op.deletes {
        hash.update(&[5]);
    }
    if let Some(data) = &op.data {
        hash.update(&[6]).update(&data.encode_to_vec());
    }
    first_u64(&hash.finalize())
}

/// The validated command for a frame that changes a group.
pub(crate) fn group_op(
    frame: Body,
    identity: &Identity,
    limits: &Limits,
) -> Result<GroupOp, Refusal> {
    let unnamed = |change, members| (change, String::new(), members);
    let mut details = GroupOp::default();
    let (op_id, group, (change, name, members)) = match frame {
        Body::GroupCreate(create) => return group_create(create, identity, limits),
        Body::GroupUpdate(it) => {
            let change;
            (change, details.data) = check_update(&it)?;
            (it.op_id, it.group, (change, it.name, Vec::new()))
        }
        Body::GroupAdd(it) => (
            it.op_id,
            it.group,
            unnamed(Change::Added, named_members(&it.members, identity)?),
        ),
        Body::GroupRemove(it) => (
            it.op_id,
            it.group,
            unnamed(Change::Removed, removed_members(&it.members)?),
        ),
        Body::GroupLeave(it) => {
            let oneself = member(identity.user, &identity.name, frame::Role::Unspecified);
            (it.op_id, it.group, unnamed(Change::Left, vec![oneself]))
        }
        Body::GroupRole(it) => {
            let member = with_role(&it)?;
            (it.op_id, it.group, unnamed(Change::Role, vec![member]))
        }
        Body::GroupConfigure(it) => {
            details.permissions = Some(it.permissions.unwrap_or_default());
            (it.op_id, it.group, unnamed(Change::Unspecified, Vec::new()))
        }
        Body::GroupSanction(it) => {
            check_reason(&it.reason)?;
            let (user, name) = check::target(it.user, &identity.app)?;
            let change = if it.ban && !it.lift {
                Change::Removed
            } else {
                Change::Unspecified
            };
            details.sanction = Some(SanctionChange {
                ban: it.ban,
                lift: it.lift,
                duration_seconds: it.duration_seconds,
                reason: it.reason,
            });
            (
                it.op_id,
                it.group,
                unnamed(change, vec![member(user, &name, frame::Role::Unspecified)]),
            )
        }
        Body::GroupJoin(it) => {
            details.is_join = true;
            let group = match (it.group, &*it.external_id) {
                (group, "") => group,
                (0, id) => GroupId::of_external(&identity.app, id).0,
                _ => {
                    return Err(Refusal::new(
                        Code::InvalidArgument,
                        "set either `group` or `externalId`",
                    ));
                }
            };
            let oneself = member(identity.user, &identity.name, frame::Role::Member);
            (it.op_id, group, unnamed(Change::Added, vec![oneself]))
        }
        _ => {
            return Err(Refusal::new(
                Code::Internal,
                "the frame is not a group operation",
            ));
        }
    };
    details.group = check::group("group", group)?.0;
    op(&op_id, details, change, name, members, identity, limits)
}

/// The kind of a GROUP_UPDATE, and its picture.
fn check_update(update: &frame::GroupUpdate) -> Result<(Change, Option<GroupData>), Refusal> {
    check::plain_text("avatarUrl", update.avatar_url(), AVATAR_URL_BYTES)?;
    let data = update.avatar_url.clone().map(|url| GroupData {
        avatar_url: Some(url),
        ..GroupData::default()
    });
    if data.is_some() && update.name.is_empty() {
        return Ok((Change::Unspecified, data));
    }
    check::name("name", &update.name).map(|()| (Change::Renamed, data))
}

/// The command that deletes a group and removes these members, of whom there may be none.
pub(crate) fn deletion(
    remove: &frame::GroupRemove,
    identity: &Identity,
) -> Result<GroupOp, Refusal> {
    let details = GroupOp {
        group: check::group("group", remove.group)?.0,
        deletes: true,
        ..GroupOp::default()
    };
    let members = remove
        .members
        .iter()
        .map(|id| member(UserId(*id), "", frame::Role::Unspecified));
    let limits = Limits {
        group_members: u32::MAX,
        ..Limits::default()
    };
    op(
        &remove.op_id,
        details,
        Change::Removed,
        String::new(),
        members.collect(),
        identity,
        &limits,
    )
}

/// How many of the users that a change names may be new. Their inboxes are created at their own shards,
/// which do not report back.
pub(crate) fn names_of(op: &GroupOp) -> u32 {
    let adds = [Change::Created, Change::Added].map(i32::from);
    if adds.contains(&op.change) && !op.is_join {
        u32::try_from(op.members.len()).unwrap_or(u32::MAX)
    } else {
        0
    }
}

fn group_create(
    create: frame::GroupCreate,
    identity: &Identity,
    limits: &Limits,
) -> Result<GroupOp, Refusal> {
    check::name("name", &create.name)?;
    let mut members = if create.members.is_empty() {
        Vec::new()
    } else {
        named_members(&create.members, identity)?
    };
    members.retain(|member| member.user != identity.user.0);
    let details = GroupOp {
        group: GroupId::of(identity.user, check::client_id("opId", &create.op_id)?).0,
        channel: create.channel,
        permissions: create.permissions,
        ..GroupOp::default()
    };
    op(
        &create.op_id,
        details,
        Change::Created,
        create.name,
        members,
        identity,
        limits,
    )
}

fn with_role(frame: &frame::GroupRole) -> Result<frame::Member, Refusal> {
    let user = check::user("member", frame.member)?;
    match frame.role() {
        frame::Role::Unspecified => Err(Refusal::new(
            Code::InvalidArgument,
            "`role` must be member, admin or owner",
        )),
        role => Ok(member(user, "", role)),
    }
}

/// Completes a command whose `details` have the group, and the fields that only some frames set.
fn op(
    op_id: &Bytes,
    details: GroupOp,
    change: Change,
    name: String,
    members: Vec<frame::Member>,
    identity: &Identity,
    limits: &Limits,
) -> Result<GroupOp, Refusal> {
    let id = check::client_id("opId", op_id)?;
    details
        .permissions
        .iter()
        .try_for_each(permissions::check_change)?;
    let mut op = GroupOp {
        app: identity.app.clone(),
        actor: identity.user.0,
        actor_name: identity.name.clone(),
        op_id: Bytes::copy_from_slice(&id.0),
        change: change.into(),
        name,
        members,
        ..details
    };
    op.digest = group_digest(&op);
    // The creator is a member too. Limits that may have been lowered are applied after deduplication, as
    // for a SEND.
    let members = op.members.len() + usize::from(change == Change::Created);
    if members > limits.group_members as usize {
        op.exceeded_limit = number(Some(Code::LimitExceeded));
        op.members = Vec::new();
    }
    Ok(op)
}

/// The stored body of an operation.
pub(crate) fn group_body(op: &GroupOp, salt: [u8; 16]) -> Bytes {
    if op.exceeded_limit != 0 {
        return Bytes::new();
    }
    body::seal(
        body::SCHEME_GROUP_CHANGE,
        salt,
        &group_change(op).encode_to_vec(),
    )
}

/// The change as members will see it. A creation shows its creator, as the owner, before those named.
pub(crate) fn group_change(op: &GroupOp) -> frame::GroupChange {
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
        permissions: op.permissions,
        deleted: op.deletes,
        avatar_url: op.avatar_url().map(str::to_owned),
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

/// Serves GROUP_CREATE, GROUP_UPDATE, GROUP_ADD, GROUP_REMOVE, GROUP_LEAVE, GROUP_ROLE, GROUP_CONFIGURE,
/// GROUP_JOIN or GROUP_SANCTION.
pub(crate) fn change(ex: &mut Exchange<'_>, frame: Body) -> Served {
    ex.begin(None)?;
    let mut op = group_op(frame, ex.identity(), ex.limits())?;
    if let Some(feature) = op.feature() {
        ex.session.check_feature(feature)?;
    }
    admit(ex, &op)?;
    if let Some(restrictions) = ex.session.progress.restrictions() {
        restrictions.omit_blockers(op.change, op.actor, &mut op.members);
    }
    let body = group_body(&op, ex.session.salts.draw());
    let members = known_members(ex, &op).unwrap_or(ex.limits().group_members);
    submit(ex, op, body, members, 0);
    Ok(())
}

/// Checks the session's limits, including the one on the inboxes that the operation may create.
pub(crate) fn admit(ex: &mut Exchange<'_>, op: &GroupOp) -> Served {
    ex.admit()?;
    ex.session.check_new_inbox_limit(ex.now, names_of(op) > 0)
}

/// The size of the operation's group, if the session remembers it.
pub(crate) fn known_members(ex: &Exchange<'_>, op: &GroupOp) -> Option<u32> {
    ex.session.sizes.of(ConversationId(op.group).group()?)
}

/// Charges an admitted operation on a group of this size, and submits it.
pub(crate) fn submit(
    ex: &mut Exchange<'_>,
    mut op: GroupOp,
    body: Bytes,
    members: u32,
    surcharge: u32,
) {
    let restrictions = ex.session.progress.restrictions();
    op.is_over_group_limit = op.change == i32::from(Change::Created)
        && restrictions.is_some_and(|it| it.is_at_group_limit);
    let charged = cost::group_op(&op.members).saturating_add(surcharge);
    let pending = Pending {
        charged,
        least: cost::nothing_done(body.len()),
        most: charged.saturating_add(cost::deliveries(members)),
        inboxes: names_of(&op),
        waiting: Waiting::Change,
    };
    let shard = router::of_conversation(&ex.session.map, ConversationId(op.group));
    let (origin, op) = (ex.origin(), Box::new(op));
    let request = Request::GroupOp { origin, op, body };
    hook::submit_request(ex, pending, ToShard::new(&ex.session.map, shard, request));
}

/// Serves GROUP_GET.
pub(crate) fn state(ex: &mut Exchange<'_>, get: frame::GroupGet) -> Served {
    ex.begin(None)?;
    let to = ex.to_home(check::group("group", get.group)?, GroupRead::State);
    ex.ask_for(to.request.describe().units, to)
}

/// Serves MEMBERS.
pub(crate) fn members(ex: &mut Exchange<'_>, get: &frame::MembersGet) -> Served {
    ex.begin(None)?;
    let group = check::group("group", get.group)?;
    let (cursor, limit) = (check::cursor(&get.cursor)?, ex.page_limit(get.limit));
    ex.ask_page(ex.to_home(group, GroupRead::Members { cursor, limit }))
}
