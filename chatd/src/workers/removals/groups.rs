//! Repeats the removals within groups: members, bans, mutes and whole groups.

use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body, target::To},
    ids::{ConversationId, GroupId},
};
use chatd_core::base::level::Feature;
use chatd_core::rpc::request::{GroupRead, Request};
use chatd_core::rpc::session::ToSession;
use chatd_core::schema::command::groups::GroupOp;

use super::newer::{self, read_group};
use super::server::{as_server, new_op_id};
use crate::shards::caller::{Caller, unexpected};
use crate::shards::removals::Removal;

/// The members that one step of a group's deletion removes.
const STEP_MEMBERS: u32 = 1_000;

fn group_sanction(group: u64, user: u64) -> frame::GroupSanction {
    frame::GroupSanction {
        op_id: new_op_id(),
        group,
        user: Some(frame::Target {
            to: Some(To::User(user)),
        }),
        ban: true,
        ..frame::GroupSanction::default()
    }
}

fn group_id(id: u64) -> Result<GroupId, Refusal> {
    ConversationId(id).group().ok_or_else(unexpected)
}

async fn is_member(caller: &Caller, app: &str, group: GroupId, user: u64) -> Result<bool, Refusal> {
    match read_group(caller, app, group, user, GroupRead::State).await {
        Err(refusal) if matches!(refusal.code, Code::NotMember | Code::NotFound) => Ok(false),
        read => read.map(|_| true),
    }
}

/// Repeats a ban or a mute. `owners` are the members who have become owners since the backup.
pub(super) async fn sanction(
    caller: &Caller,
    removal: &Removal,
    owners: &[u64],
    (group, user): (u64, u64),
    ban: bool,
    duration_seconds: u32,
) -> Result<(), Refusal> {
    let id = group_id(group)?;
    let removes = ban && is_member(caller, &removal.app, id, user).await?;
    if newer::has_group(caller, removal, id).await?
        || removes && newer::has_member(caller, removal, id, user).await?
    {
        return Ok(());
    }
    let sanction = Body::GroupSanction(frame::GroupSanction {
        ban,
        duration_seconds,
        reason: removal.reason.clone(),
        ..group_sanction(group, user)
    });
    with_successor(caller, removal, owners, group, sanction).await
}

pub(super) async fn remove_member(
    caller: &Caller,
    removal: &Removal,
    owners: &[u64],
    (group, user): (u64, u64),
) -> Result<(), Refusal> {
    let (app, id) = (&removal.app, group_id(group)?);
    let is_member = is_member(caller, app, id, user).await?;
    // Before feature level 7, no removal keeps a user out.
    let bars_join = !removal.by_ban && caller.check_feature(Feature::Removals).is_ok();
    if !is_member && !bars_join
        || newer::has_group(caller, removal, id).await?
        || is_member && newer::has_member(caller, removal, id, user).await?
    {
        return Ok(());
    }
    if !removal.by_ban {
        let remove = Body::GroupRemove(frame::GroupRemove {
            op_id: new_op_id(),
            group,
            members: vec![user],
        });
        if is_member {
            return with_successor(caller, removal, owners, group, remove).await;
        }
        // The user has joined after the backup.
        return change_group(caller, app, remove, |op| op.bars_join = true).await;
    }
    // Unlike a removal, a short ban lets the user join again. A ban that still holds has a record of its own.
    let ban = frame::GroupSanction {
        duration_seconds: 1,
        ..group_sanction(group, user)
    };
    with_successor(caller, removal, owners, group, Body::GroupSanction(ban)).await?;
    let lift = frame::GroupSanction {
        lift: true,
        ..group_sanction(group, user)
    };
    change_group(caller, app, Body::GroupSanction(lift), |_| ()).await
}

/// Makes a change that may remove the last owner. The later `owners` then get their role first, and nobody else does.
async fn with_successor(
    caller: &Caller,
    removal: &Removal,
    owners: &[u64],
    group: u64,
    change: Body,
) -> Result<(), Refusal> {
    let app = &removal.app;
    let submit = |may_orphan| {
        change_group(caller, app, change.clone(), move |op| {
            (op.author, op.may_orphan) = (removal.author, may_orphan);
        })
    };
    match submit(false).await {
        Err(refusal) if refusal.code == Code::LastOwner => {}
        changed => return changed,
    }
    for &member in owners {
        let role = frame::GroupRole {
            op_id: new_op_id(),
            group,
            member,
            role: frame::Role::Owner.into(),
        };
        match change_group(caller, app, Body::GroupRole(role), |_| ()).await {
            // The backup lacks that member.
            Err(refusal) if refusal.code == Code::NotFound => {}
            changed => changed?,
        }
    }
    submit(true).await
}

/// Changes a group in the server's name. `extend` sets the fields that need feature level 7.
async fn change_group(
    caller: &Caller,
    app: &str,
    frame: Body,
    extend: impl Fn(&mut GroupOp),
) -> Result<(), Refusal> {
    let (salt, is_extended) = (
        rand::random(),
        caller.check_feature(Feature::Removals).is_ok(),
    );
    let changed = as_server(caller, app, |actor, origin| {
        let mut to = actor.group_op(frame.clone(), origin, salt)?;
        if is_extended && let Request::GroupOp { op, .. } = &mut to.request {
            extend(op);
        }
        Ok(to)
    });
    changed.await.map(drop)
}

pub(super) async fn delete_group(
    caller: &Caller,
    removal: &Removal,
    id: u64,
) -> Result<(), Refusal> {
    let (app, group) = (&removal.app, group_id(id)?);
    loop {
        let read = GroupRead::Members {
            cursor: Bytes::new(),
            limit: STEP_MEMBERS,
        };
        let Body::MembersPage(page) = read_group(caller, app, group, 0, read).await? else {
            return Err(unexpected());
        };
        if newer::has_group(caller, removal, group).await? {
            return Ok(());
        }
        let members = page.members.iter().map(|it| it.user).collect();
        let remove = frame::GroupRemove {
            op_id: new_op_id(),
            group: id,
            members,
        };
        let salt = rand::random();
        let deleted = as_server(caller, app, |it, origin| {
            it.delete_group(&remove, origin, salt)
        });
        let is_empty = matches!(deleted.await?, ToSession::Answer { body: Body::GroupState(it), .. } if it.members == 0);
        if is_empty || page.members.is_empty() {
            return Ok(());
        }
    }
}
