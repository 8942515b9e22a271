//! The routes for groups and channels. The server needs no membership and has the rights of an owner.

use axum::{Json, body::Bytes, http::StatusCode};
use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body},
    ids::{ConversationId, UserId},
};
use chatd_core::base::level::Feature;
use chatd_core::replication::router;
use chatd_core::rpc::request::{GroupRead, Request, ToShard};
use chatd_core::schema::command::groups::GroupData;
use chatd_core::schema::rows::permissions::DEFAULTS;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::access::{Access, GROUPS_READ, GROUPS_WRITE};
use super::error::Error;
use super::input::{self, Context, Page, PageQuery, id_bytes};
use crate::shards::caller::unexpected;
use crate::workers::app_json::permissions::GroupPermissions;
use crate::workers::app_json::{Id, Member, Role};
use crate::workers::erasure::SERVER_NAME;

/// A group or a channel.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Group {
    id: Id,
    name: String,
    /// The number of members.
    members: u32,
    channel: bool,
    /// It is end-to-end encrypted.
    #[serde(skip_serializing_if = "Option::is_none")]
    encrypted: Option<bool>,
    permissions: GroupPermissions,
    /// The app's own id, if the group has one.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schema(required = false)]
    external_id: String,
    /// A text that the app defines, if the group has one.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schema(required = false)]
    custom: String,
    /// The group's picture, if it has one.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schema(required = false)]
    avatar_url: String,
    /// When the group was created, in ms since 1970. Only a list has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_ms: Option<u64>,
}

/// A new group.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct GroupRequest {
    name: String,
    /// The name of the user who creates and owns the group.
    owner: String,
    /// The names of the other members.
    #[serde(default)]
    #[schema(max_items = 1000)]
    members: Vec<String>,
    /// A channel holds up to 100,000 members. The type cannot be changed later.
    #[serde(default)]
    channel: bool,
    /// The permissions that differ from the defaults.
    #[schema(nullable = false)]
    permissions: Option<GroupPermissions>,
    /// The app's own id, such as `order-1042`. If a group with the same members has it, that group is returned.
    #[schema(min_length = 1, max_length = 128)]
    external_id: Option<String>,
    /// A text that the app defines, such as JSON, of at most 3,072 bytes. Members can read it.
    custom: Option<String>,
    /// The URL of the group's picture, of at most 1,536 bytes.
    avatar_url: Option<String>,
}

/// A group's new name, picture or custom data. A missing field keeps its value.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct GroupUpdate {
    #[schema(nullable = false)]
    name: Option<String>,
    custom: Option<String>,
    /// The URL of the group's picture, of at most 1,536 bytes. An empty one removes the picture.
    avatar_url: Option<String>,
    /// With `name`, removes the group's earlier names and pictures from its history.
    #[serde(default)]
    delete_earlier_names: bool,
}

/// The users to add.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewMembers {
    /// Their names. Those who are members already are skipped.
    #[schema(min_items = 1, max_items = 1000)]
    members: Vec<String>,
}

/// A member's new role.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MemberUpdate {
    role: Role,
}

/// Creates a group or a channel.
#[utoipa::path(post, path = "/groups", tag = "groups", security(("key" = ["groups:write"])),
    request_body = GroupRequest, responses((status = OK, description = "The group.", body = Group)))]
pub(super) async fn create_group(
    Access(context): Access<GROUPS_WRITE>,
    body: Bytes,
) -> Result<Json<Group>, Error> {
    let GroupRequest {
        name,
        owner,
        members,
        channel,
        permissions,
        external_id,
        custom,
        avatar_url,
    } = input::json(&body)?;
    if permissions.is_some() {
        context.api.caller.check_feature(Feature::Permissions)?;
    }
    input::check_batch("members", members.len().max(1))?;
    context.user("owner", &owner)?;
    context.audit_users("owners", [&owner]);
    context.audit_users("members", &members);
    let op_id = id_bytes(context.operation_id()?);
    let create = frame::GroupCreate {
        op_id,
        name,
        members,
        channel,
        permissions: permissions.map(Into::into),
    };
    let data = GroupData {
        external_id,
        custom,
        deletes_earlier_names: false,
        avatar_url,
    };
    let group = change_with(&context, &owner, Body::GroupCreate(create), data).await?;
    context.audit.add("group", group.id);
    Ok(group)
}

/// Returns a group.
#[utoipa::path(get, path = "/groups/{group}", tag = "groups", security(("key" = ["groups:read"])),
    responses((status = OK, description = "The group.", body = Group)))]
pub(super) async fn get_group(Access(context): Access<GROUPS_READ>) -> Result<Json<Group>, Error> {
    group_of(read(&context, GroupRead::State).await?)
}

/// Renames a group, or sets its picture or its custom data.
#[utoipa::path(patch, path = "/groups/{group}", tag = "groups", security(("key" = ["groups:write"])),
    request_body = GroupUpdate, responses((status = OK, description = "The group.", body = Group)))]
pub(super) async fn rename_group(
    Access(context): Access<GROUPS_WRITE>,
    body: Bytes,
) -> Result<Json<Group>, Error> {
    let GroupUpdate {
        name,
        custom,
        avatar_url,
        delete_earlier_names,
    } = input::json(&body)?;
    let op_id = id_bytes(context.operation_id()?);
    let group = context.id("group")?;
    let frame = match (name, &custom) {
        (Some(name), _) => Body::GroupUpdate(frame::GroupUpdate {
            op_id,
            group,
            name,
            avatar_url: None,
        }),
        _ if delete_earlier_names => {
            return Err(Error::invalid("`delete_earlier_names` needs a new `name`"));
        }
        _ if avatar_url.is_some() => Body::GroupUpdate(frame::GroupUpdate {
            op_id,
            group,
            name: String::new(),
            avatar_url: avatar_url.clone(),
        }),
        // A change of no permission makes no event.
        (None, Some(_)) => Body::GroupConfigure(frame::GroupConfigure {
            op_id,
            group,
            permissions: None,
        }),
        (None, None) => {
            return Err(Error::invalid(
                "the body changes nothing: set `name`, `avatar_url` or `custom`",
            ));
        }
    };
    let data = GroupData {
        external_id: None,
        custom,
        deletes_earlier_names: delete_earlier_names,
        avatar_url,
    };
    change_with(&context, SERVER_NAME, frame, data).await
}

/// Deletes a group with its messages, for all members and former members.
#[utoipa::path(delete, path = "/groups/{group}", tag = "moderation", security(("key" = ["groups:write"])),
    responses((status = NO_CONTENT, description = "The group no longer exists.")))]
pub(super) async fn delete_group(
    Access(context): Access<GROUPS_WRITE>,
) -> Result<StatusCode, Error> {
    /// The members that one step removes.
    const STEP: u32 = 1_000;
    let caller = &context.api.caller;
    let group = context.id("group")?;
    caller.check_feature(Feature::Moderation)?;
    let map = caller.shards.map();
    let actor = context.actor(SERVER_NAME, &map);
    let is_keyed = caller.check_feature(Feature::KeyedDeletion).is_ok();
    let mut key = is_keyed.then_some(context.operation_id()?);
    let mut is_first = true;
    loop {
        let next = GroupRead::Members {
            cursor: Bytes::new(),
            limit: STEP,
        };
        let members = match read_of(&context, group, next).await {
            Ok(Body::MembersPage(page)) => page.members,
            Ok(_) => return Err(unexpected().into()),
            // The step finds out whether this request has deleted the group.
            Err(refusal)
                if refusal.code == Code::NotFound && ConversationId(group).group().is_some() =>
            {
                Vec::new()
            }
            Err(refusal) => return Err(refusal.into()),
        };
        let remove = frame::GroupRemove {
            op_id: key.take().map_or_else(input::new_op_id, id_bytes),
            group,
            members: members.iter().map(|it| it.user).collect(),
        };
        let salt = rand::random();
        let step = caller.frame(|origin| {
            if is_keyed && !is_first {
                actor.continue_deletion(&remove, origin, salt)
            } else {
                actor.delete_group(&remove, origin, salt)
            }
        });
        let left = match step.await {
            Err(refusal) if refusal.code == Code::NotFound && !is_first => 0,
            answer => group_of(answer?)?.members,
        };
        // The first read can precede the group's creation. A later empty page leaves only members whom their
        // erasure is about to remove.
        if left == 0 || members.is_empty() && !is_first {
            return Ok(StatusCode::NO_CONTENT);
        }
        is_first = false;
    }
}

/// Lists the members of a group.
#[utoipa::path(get, path = "/groups/{group}/members", tag = "groups", security(("key" = ["groups:read"])),
    params(PageQuery), responses((status = OK, description = "The members.", body = Page<Member>)))]
pub(super) async fn list_members(
    Access(context): Access<GROUPS_READ>,
) -> Result<Json<Page<Member>>, Error> {
    let (limit, cursor) = context.shard_page()?;
    let Body::MembersPage(page) = read(&context, GroupRead::Members { cursor, limit }).await?
    else {
        return Err(unexpected().into());
    };
    Ok(Json(Page::of_shard(page.members, page.more, &page.next)))
}

/// Adds up to 1,000 members, all or none.
#[utoipa::path(post, path = "/groups/{group}/members", tag = "groups", security(("key" = ["groups:write"])),
    request_body = NewMembers, responses((status = OK, description = "The group.", body = Group)))]
pub(super) async fn add_members(
    Access(context): Access<GROUPS_WRITE>,
    body: Bytes,
) -> Result<Json<Group>, Error> {
    let NewMembers { members } = input::json(&body)?;
    input::check_batch("members", members.len())?;
    context.audit_users("members", &members);
    let op_id = id_bytes(context.operation_id()?);
    let group = context.id("group")?;
    change(
        &context,
        SERVER_NAME,
        Body::GroupAdd(frame::GroupAdd {
            op_id,
            group,
            members,
        }),
    )
    .await
}

/// Sets a member's role.
#[utoipa::path(put, path = "/groups/{group}/members/{user}", tag = "groups", security(("key" = ["groups:write"])),
    request_body = MemberUpdate, responses((status = OK, description = "The group.", body = Group)))]
pub(super) async fn set_role(
    Access(context): Access<GROUPS_WRITE>,
    body: Bytes,
) -> Result<Json<Group>, Error> {
    let MemberUpdate { role } = input::json(&body)?;
    context.audit.add("role", role);
    let role = match role {
        Role::Member => frame::Role::Member,
        Role::Admin => frame::Role::Admin,
        Role::Owner => frame::Role::Owner,
    };
    let role = frame::GroupRole {
        op_id: id_bytes(context.operation_id()?),
        group: context.id("group")?,
        member: context.user("user", context.name("user")?)?.0,
        role: role.into(),
    };
    change(&context, SERVER_NAME, Body::GroupRole(role)).await
}

/// Removes a member.
#[utoipa::path(delete, path = "/groups/{group}/members/{user}", tag = "groups", security(("key" = ["groups:write"])),
    responses((status = OK, description = "The group.", body = Group)))]
pub(super) async fn remove_member(
    Access(context): Access<GROUPS_WRITE>,
) -> Result<Json<Group>, Error> {
    let remove = frame::GroupRemove {
        op_id: id_bytes(context.operation_id()?),
        group: context.id("group")?,
        members: vec![context.user("user", context.name("user")?)?.0],
    };
    change(&context, SERVER_NAME, Body::GroupRemove(remove)).await
}

pub(super) async fn change(
    context: &Context,
    actor: &str,
    frame: Body,
) -> Result<Json<Group>, Error> {
    change_with(context, actor, frame, GroupData::default()).await
}

async fn change_with(
    context: &Context,
    actor: &str,
    frame: Body,
    data: GroupData,
) -> Result<Json<Group>, Error> {
    let api = &context.api;
    let salt = rand::random();
    if data != GroupData::default() {
        api.caller.check_feature(Feature::Directory)?;
    }
    let map = api.caller.shards.map();
    let actor = context.actor(actor, &map);
    let answer = api
        .caller
        .frame(|origin| actor.group_op_with(frame.clone(), data.clone(), origin, salt));
    group_of(answer.await?)
}

pub(super) async fn read(context: &Context, read: GroupRead) -> Result<Body, Error> {
    Ok(read_of(context, context.id("group")?, read).await?)
}

pub(super) async fn read_of(
    context: &Context,
    group: u64,
    read: GroupRead,
) -> Result<Body, Refusal> {
    let group = ConversationId(group).group();
    let group = group.ok_or_else(|| Refusal::new(Code::NotFound, "no such group here"))?;
    let caller = &context.api.caller;
    let map = caller.map();
    let answer = caller.frame(|origin| {
        let request = Request::ReadGroup {
            origin,
            user: UserId(0),
            app: context.app.clone(),
            group,
            read: read.clone(),
        };
        Ok(ToShard::new(&map, router::of_group(&map, group), request))
    });
    answer.await
}

pub(super) fn group_of(answer: Body) -> Result<Json<Group>, Error> {
    let Body::GroupState(state) = answer else {
        return Err(unexpected().into());
    };
    Ok(Json(Group {
        id: Id(state.group),
        name: state.name,
        members: state.members,
        channel: state.channel,
        encrypted: (state.epoch > 0).then_some(true),
        external_id: state.external_id,
        custom: state.custom,
        avatar_url: state.avatar_url,
        created_ms: None,
        permissions: state.permissions.unwrap_or(DEFAULTS).into(),
    }))
}
