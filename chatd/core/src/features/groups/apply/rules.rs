//! Plans the changes of a group, once `access` has authorized them.
//!
//! | operation | refusals |
//! | --- | --- |
//! | create | LIMIT_EXCEEDED, and OUT_OF_RANGE for a one-to-one conversation |
//! | add | BANNED, NOT_ALLOWED for the join of a removed member, LIMIT_EXCEEDED, and UNAVAILABLE (see `naming`); existing members are skipped |
//! | remove | NOT_FOUND, and INVALID_ARGUMENT for oneself |
//! | leave | LAST_OWNER, while others remain |
//! | configure | NOT_ALLOWED, and UNSUPPORTED in an encrypted group |
//! | ban, mute | INVALID_ARGUMENT for oneself, NOT_ALLOWED for one of the backend, and for a ban LAST_OWNER |
//! | role | NOT_FOUND, LAST_OWNER |

use std::collections::BTreeMap;

use bytes::Bytes;
use chat_proto::{
    error::Code,
    event::MAX_NAME_BYTES,
    frame::{self, Role, group_change},
    ids::{ClientId, GroupId, MsgId, UserId},
    limits::CHANNEL_MEMBERS,
};

use crate::access::{
    Actor, Admit, ChangeGroup, GroupAccess, Home, InGroup, Permit, UseRight, authorize, relations,
    sanctions,
};
use crate::features::permissions;
use crate::schema::command::groups::{GroupOp, imported_id_of};
use crate::schema::rows::erasure::load_erased;
use crate::schema::rows::group::{self, Group, Member};
use crate::schema::rows::keys::{Avatar, Values as _};
use crate::schema::rows::policy::Right;
use crate::schema::view::{Stepped, View, refuse, user};
use crate::shard::profile::names;

/// A requested group operation with its context.
#[derive(Debug)]
pub(crate) struct GroupRequest<'a> {
    pub(crate) shard: &'a View<'a>,
    pub(crate) op: &'a GroupOp,
    pub(crate) actor: UserId,
    pub(crate) group: GroupId,
}

/// The changes that a group operation will make.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The group afterwards; counts are kept by [`apply`].
    pub(crate) row: Group,
    pub(crate) joined: Vec<frame::Member>,
    pub(crate) left: Vec<UserId>,
    /// Those who join may read the earlier messages.
    pub(crate) shares_earlier: bool,
    /// A member whose role changes.
    pub(crate) changed: Option<Member>,
    /// The actor's role afterwards.
    pub(crate) role: i32,
    /// The operation changes nothing, so no event is written.
    pub(crate) idle: bool,
}

/// Authorizes the operation, and returns what it does.
pub(crate) fn plan(found: &GroupRequest<'_>, home: Home) -> Stepped<(Permit, Plan)> {
    use group_change::Kind;
    let op = found.op;
    if op.members.len() > found.shard.group_members() as usize && !op.deletes {
        return refuse(Code::LimitExceeded, "more members than a group can have");
    }
    check_direct_number(found)?;
    let kind = Kind::try_from(op.change);
    let action = match kind {
        Ok(Kind::Created) => InGroup::Create,
        Ok(Kind::Renamed) => InGroup::Rename,
        Ok(Kind::Added) if op.is_join => InGroup::Join,
        Ok(Kind::Added) => InGroup::Add,
        Ok(Kind::Removed) if op.deletes => InGroup::DeleteGroup,
        _ if op.sanction.as_ref().is_some_and(|it| it.ban) => InGroup::Ban,
        Ok(Kind::Unspecified) if op.sanction.is_some() => InGroup::Sanction,
        Ok(Kind::Removed) => InGroup::Remove,
        Ok(Kind::Left) => InGroup::Leave,
        Ok(Kind::Role) => InGroup::SetRole,
        // With the newer rules, the devices of the group decide whether a member may reset it.
        Ok(Kind::Unspecified)
            if op.mls.as_ref().is_some_and(|mls| mls.is_reset)
                && !found.shard.context.rules.has_self_join_and_direct_groups() =>
        {
            InGroup::ResetEncryption
        }
        Ok(Kind::Unspecified) if op.permissions.is_some() => InGroup::Configure,
        Ok(Kind::Unspecified) if op.avatar_url().is_some() => InGroup::Rename,
        _ => InGroup::Commit,
    };
    let actor = Actor {
        user: found.actor,
        app: &op.app,
        is_server: op.by_server,
    };
    let change = ChangeGroup {
        action,
        has_text: found.shard.context.rules.moderates_group_changes()
            && op.public_texts().next().is_some(),
        now_ms: found.shard.context.ts_ms,
    };
    let (permit, access) = authorize(found.shard, actor, change, home)?;
    let same = Plan {
        row: access.row.clone(),
        joined: Vec::new(),
        left: Vec::new(),
        shares_earlier: false,
        changed: None,
        role: access.member.role,
        idle: false,
    };
    let plan = match kind {
        _ if action == InGroup::DeleteGroup => empty(found, same),
        _ if matches!(action, InGroup::Ban | InGroup::Sanction) => sanction(found, &access, same),
        Ok(Kind::Created) => create(found, same),
        Ok(Kind::Renamed) => rename(found, same),
        Ok(Kind::Added) => add(found, same),
        Ok(Kind::Removed) if op.bars_join => Ok(Plan { idle: true, ..same }),
        Ok(Kind::Removed) => remove(found, &access, same),
        Ok(Kind::Left) => leave(found, same),
        Ok(Kind::Role) => role(found, same),
        Ok(Kind::Unspecified) if op.permissions.is_some() => {
            configure(found, same).map(|plan| Plan {
                idle: plan.row == access.row,
                ..plan
            })
        }
        Ok(Kind::Unspecified) if action == InGroup::Rename => Ok(Plan {
            idle: op.avatar_url() == Some(&Avatar::url_of(same.row.avatar.as_ref())),
            ..same
        }),
        Ok(Kind::Unspecified) if op.mls.is_some() => Ok(Plan { idle: true, ..same }),
        _ => refuse(
            Code::Unsupported,
            "this server does not know this change of a group",
        ),
    };
    Ok((permit, plan?))
}

/// Refuses the numbers that an erased account may have used. Whether it has used one must not change the answer, so
/// this comes before the authorization.
fn check_direct_number(found: &GroupRequest<'_>) -> Stepped<()> {
    let Some((users, number)) = found.op.direct() else {
        return Ok(());
    };
    let mut erasures = 0;
    for user in users {
        erasures += load_erased(found.shard, user)?.map_or(0, |it| it.erasures);
    }
    if (number - 1) / GroupId::DIRECT_NUMBERS < erasures {
        let used = "this number belongs to an erased account: go on with the next hundred";
        return refuse(Code::OutOfRange, used);
    }
    Ok(())
}

fn create(found: &GroupRequest<'_>, plan: Plan) -> Stepped<Plan> {
    let op = found.op;
    check_not_omitted(found, found.actor, &op.actor_name)?;
    let by_op = ClientId::from_slice(&op.op_id).map(|id| GroupId::of(found.actor, id));
    let by_app = op.external_id().map(|id| GroupId::of_external(&op.app, id));
    let by_users = op.direct_id();
    if by_users.is_some() && !found.shard.context.rules.has_self_join_and_direct_groups() {
        return refuse(
            Code::Unavailable,
            "the cluster is being finalized: try again",
        );
    }
    if by_app.or(by_users).or(by_op) != Some(found.group)
        || !names(&op.app, &op.actor_name, found.actor)
    {
        return refuse(
            Code::InvalidArgument,
            "a new group's id must be derived from its creator and the operation id",
        );
    }
    check_name(&op.name)?;
    if relations::is_vacant(found.shard, found.actor)? {
        return relations::refuse_vacant_name(&op.actor_name);
    }
    // A new account of that name must not get the group's history.
    if op.imported_id != 0
        && load_erased(found.shard, found.actor)?.is_some_and(|it| it.covers(op.imported_id))
    {
        return refuse(
            Code::NotFound,
            "the group's owner was erased: name another owner",
        );
    }
    let owner = frame::Member {
        user: found.actor.0,
        name: op.actor_name.clone(),
        role: Role::Owner.into(),
    };
    let mut joined = BTreeMap::from([(found.actor, owner)]);
    for member in named(found)? {
        joined
            .entry(UserId(member.user))
            .or_insert_with(|| as_member(member));
    }
    let channel = op.channel && found.shard.context.rules.has_accounts_and_channels();
    check_limit(found, channel, joined.len())?;
    if !op.by_server {
        let right = if channel {
            Right::CreateChannels
        } else {
            Right::CreateGroups
        };
        authorize(
            found.shard,
            Actor::new(found.actor, &op.app),
            UseRight(found.shard.context.rules),
            right,
        )?;
    }
    let plan = Plan {
        row: Group {
            group: found.group.0,
            app: Bytes::copy_from_slice(op.app.as_bytes()),
            name: Bytes::copy_from_slice(op.name.as_bytes()),
            creator: found.actor.0,
            created_ms: match op.imported_id {
                0 => found.shard.context.ts_ms,
                id => MsgId(id).unix_ms(),
            },
            owners: 1,
            knows_former_members: !channel
                && plan.row.deleted_through == 0
                && found.shard.context.rules.has_privacy(),
            channel,
            is_direct: by_users.is_some(),
            ..plan.row
        },
        joined: joined.into_values().collect(),
        ..plan
    };
    configure(found, plan)
}

fn configure(found: &GroupRequest<'_>, mut plan: Plan) -> Stepped<Plan> {
    if let Some(change) = found.op.permissions {
        permissions::apply::configure(
            found.shard.context.rules,
            &mut plan.row,
            change,
            found.op.by_server,
        )?;
    }
    Ok(plan)
}

fn rename(found: &GroupRequest<'_>, mut plan: Plan) -> Stepped<Plan> {
    check_name(&found.op.name)?;
    plan.row.name = Bytes::copy_from_slice(found.op.name.as_bytes());
    Ok(plan)
}

fn add(found: &GroupRequest<'_>, mut plan: Plan) -> Stepped<Plan> {
    // A repeated import must not undo what has happened in the group since.
    if found.op.imported_id != 0 {
        let head = found
            .shard
            .load(&group::head_key(found.group))?
            .unwrap_or_default();
        if imported_id_of(found.op, &head).is_none() {
            return Ok(Plan { idle: true, ..plan });
        }
    }
    let mut joined = BTreeMap::new();
    let mut already = Vec::new();
    for member in named(found)? {
        if !relations::is_member(found.shard, found.group, UserId(member.user))? {
            let action = Admit {
                group: &plan.row,
                name: &member.name,
                is_join: found.op.is_join,
                now_ms: found.shard.context.ts_ms,
            };
            authorize(
                found.shard,
                Actor::new(found.actor, &found.op.app),
                action,
                UserId(member.user),
            )?;
            joined.insert(member.user, as_member(member));
        } else {
            already.push(member.user);
        }
    }
    let exact = already == found.op.left_out || found.shard.context.rules.additions_name_members();
    if !exact && !joined.is_empty() {
        return refuse(
            Code::Unavailable,
            "the group's members changed while the request was in flight: try again",
        );
    }
    check_limit(
        found,
        plan.row.channel,
        plan.row.members as usize + joined.len(),
    )?;
    plan.idle = joined.is_empty();
    plan.shares_earlier = plan.row.permissions().earlier_history();
    if found.op.is_join {
        plan.role = plan.role.max(Role::Member.into());
    }
    plan.joined = joined.into_values().collect();
    Ok(plan)
}

fn remove(found: &GroupRequest<'_>, access: &GroupAccess, mut plan: Plan) -> Stepped<Plan> {
    let mut left = BTreeMap::new();
    for member in &found.op.members {
        let target = find(found, member.user)?;
        if target.user == found.actor.0 && !found.op.by_server {
            return refuse(
                Code::InvalidArgument,
                "you cannot remove yourself: leave the group instead",
            );
        }
        access.may_remove(&target)?;
        left.insert(target.user, target.role);
    }
    if left.is_empty() {
        return refuse(Code::InvalidArgument, "the operation names no member");
    }
    let owners = left.values().filter(|role| is_owner(**role)).count();
    plan.row.owners -= u32::try_from(owners).expect("members are fewer");
    // Only the server can get here, because any other actor who removes an owner is an owner too.
    if owners > 0
        && plan.row.owners == 0
        && plan.row.members as usize > left.len()
        && !found.op.may_orphan
        && !may_lose_owner(found, &plan.row)?
    {
        return last_owner();
    }
    plan.left = left.into_keys().map(UserId).collect();
    Ok(plan)
}

/// Whether the removal is that of an erased user from a group whose next owner only the backend may choose.
fn may_lose_owner(found: &GroupRequest<'_>, row: &Group) -> Stepped<bool> {
    let [target] = &found.op.members[..] else {
        return Ok(false);
    };
    Ok(found.shard.context.rules.leaves_succession_to_backend()
        && row.permissions().manage() == frame::Allowed::Backend
        && relations::is_closed(found.shard, UserId(target.user).key())?)
}

/// A step of a deletion removes those of the named users who are still members.
fn empty(found: &GroupRequest<'_>, mut plan: Plan) -> Stepped<Plan> {
    if found.op.continues_deletion && !plan.row.is_deleted {
        return refuse(
            Code::NotFound,
            "the group is deleted, and a new one has its id",
        );
    }
    for named in &found.op.members {
        if let Some(member) = found
            .shard
            .load::<Member>(&group::member_key(found.group, UserId(named.user).key()))?
        {
            plan.row.owners -= u32::from(is_owner(member.role));
            plan.left.push(UserId(member.user));
        }
    }
    plan.idle = plan.left.is_empty() && plan.row.is_deleted;
    Ok(plan)
}

/// Only the ban of a member is an event of the group.
fn sanction(found: &GroupRequest<'_>, access: &GroupAccess, plan: Plan) -> Stepped<Plan> {
    let [target] = &found.op.members[..] else {
        return refuse(
            Code::InvalidArgument,
            "a ban or a mute must name exactly one user",
        );
    };
    if target.user == found.actor.0 && !found.op.by_server {
        return refuse(
            Code::InvalidArgument,
            "you cannot ban or mute yourself, or lift that",
        );
    }
    if !found.op.by_server {
        let (ban, now_ms) = (
            found.op.sanction.as_ref().is_some_and(|it| it.ban),
            found.shard.context.ts_ms,
        );
        sanctions::check_not_of_backend(found.shard, &plan.row, user(target.user)?, ban, now_ms)?;
    }
    match found
        .shard
        .load::<Member>(&group::member_key(found.group, user(target.user)?.key()))?
    {
        Some(_) if found.op.change == i32::from(group_change::Kind::Removed) => {
            remove(found, access, plan)
        }
        member => {
            member.iter().try_for_each(|it| access.may_remove(it))?;
            Ok(Plan { idle: true, ..plan })
        }
    }
}

fn leave(found: &GroupRequest<'_>, mut plan: Plan) -> Stepped<Plan> {
    if is_owner(plan.role) {
        if plan.row.owners == 1 && plan.row.members > 1 {
            return last_owner();
        }
        plan.row.owners -= 1;
    }
    plan.left = vec![found.actor];
    plan.role = Role::Unspecified.into();
    Ok(plan)
}

fn role(found: &GroupRequest<'_>, mut plan: Plan) -> Stepped<Plan> {
    let [member] = &found.op.members[..] else {
        return refuse(
            Code::InvalidArgument,
            "a role change must name exactly one member",
        );
    };
    let role = match Role::try_from(member.role) {
        Ok(role) if role != Role::Unspecified => i32::from(role),
        _ => return refuse(Code::InvalidArgument, "that is not a role"),
    };
    let target = find(found, member.user)?;
    match (is_owner(target.role), is_owner(role)) {
        (true, false) if plan.row.owners == 1 => return last_owner(),
        (true, false) => plan.row.owners -= 1,
        (false, true) => plan.row.owners += 1,
        _ => {}
    }
    if target.user == found.actor.0 {
        plan.role = role;
    }
    plan.idle = target.role == role;
    plan.changed = Some(Member { role, ..target });
    Ok(plan)
}

fn last_owner<T>() -> Stepped<T> {
    refuse(
        Code::LastOwner,
        "a group needs an owner: make another member one first",
    )
}

fn find(found: &GroupRequest<'_>, id: u64) -> Stepped<Member> {
    let target = user(id)?;
    match found
        .shard
        .load(&group::member_key(found.group, target.key()))?
    {
        Some(member) => Ok(member),
        None => refuse(Code::NotFound, "no such member in this group"),
    }
}

/// The people whom an operation names, who belong to the group's app by their names.
fn named<'a>(found: &GroupRequest<'a>) -> Stepped<Vec<&'a frame::Member>> {
    let mut named = Vec::with_capacity(found.op.members.len());
    for member in &found.op.members {
        let (id, imported_id) = (user(member.user)?, found.op.imported_id);
        // An import neither brings an erased user back, nor adds a new account of that name.
        if imported_id != 0
            && load_erased(found.shard, id)?.is_some_and(|it| it.covers(imported_id))
        {
            continue;
        }
        named.push(member);
        check_not_omitted(found, id, &member.name)?;
        check_name(&member.name)?;
        relations::check_open(found.shard, UserId(member.user).key())?;
        if relations::is_vacant(found.shard, UserId(member.user))? {
            return relations::refuse_vacant_name(&member.name);
        }
        if !names(&found.op.app, &member.name, UserId(member.user)) {
            return refuse(
                Code::InvalidArgument,
                "a member's id does not match the member's name",
            );
        }
    }
    Ok(named)
}

/// Refuses a user whose erased name the leader has taken out of the operation.
fn check_not_omitted(found: &GroupRequest<'_>, user: UserId, name: &str) -> Stepped<()> {
    if name.is_empty()
        && found.shard.context.rules.omits_erased_names()
        && load_erased(found.shard, user)?.is_some()
    {
        return relations::refuse_vacant_name(&format!("id {}", user.0));
    }
    Ok(())
}

fn as_member(member: &frame::Member) -> frame::Member {
    frame::Member {
        role: Role::Member.into(),
        ..member.clone()
    }
}

fn check_name(name: &str) -> Stepped<()> {
    if name.is_empty() || name.len() > MAX_NAME_BYTES {
        return refuse(Code::InvalidArgument, "a name has 1 to 128 bytes");
    }
    Ok(())
}

fn check_limit(found: &GroupRequest<'_>, is_channel: bool, members: usize) -> Stepped<()> {
    let (kind, limit) = if is_channel {
        ("channel", CHANNEL_MEMBERS)
    } else {
        ("group", found.shard.group_members())
    };
    if members > limit as usize {
        return refuse(
            Code::LimitExceeded,
            format!("a {kind} has at most {limit} members"),
        );
    }
    Ok(())
}

fn is_owner(role: i32) -> bool {
    role == i32::from(Role::Owner)
}
