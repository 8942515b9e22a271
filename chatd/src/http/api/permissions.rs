//! The routes for the permissions of an app and of its groups.

use axum::{Extension, Json, body::Bytes};
use chat_proto::frame::{self, Body};
use chatd_core::base::level::Feature;
use chatd_core::schema::command::permissions::PolicyChange;
use chatd_core::schema::rows::policy::{Policy, Right};
use chatd_core::schema::settings::subscription::Subscription;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::access::{Access, GROUPS_WRITE, USERS_READ, USERS_WRITE};
use super::error::Error;
use super::groups::{self, Group};
use super::input::{self, Context, id_bytes};
use crate::telemetry::logging::audit::Detail;
use crate::workers::app_json::permissions::GroupPermissions;
use crate::workers::apps;
use crate::workers::erasure::SERVER_NAME;

/// What the users of an app may do. Everything is allowed by default, and the backend always may. A
/// request changes the fields that it has.
#[derive(Debug, Default, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AppPermissions {
    /// Write to a user with whom they have no direct conversation yet.
    #[schema(nullable = false)]
    start_direct: Option<bool>,
    /// Create groups, including encrypted conversations. It follows `start_direct` until it is set.
    #[schema(nullable = false)]
    create_groups: Option<bool>,
    /// Create channels. It follows `create_groups` until it is set.
    #[schema(nullable = false)]
    create_channels: Option<bool>,
    /// Upload files.
    #[schema(nullable = false)]
    upload: Option<bool>,
    /// Change this field of their own profile.
    #[schema(nullable = false)]
    set_display_name: Option<bool>,
    #[schema(nullable = false)]
    set_avatar_url: Option<bool>,
    #[schema(nullable = false)]
    set_custom: Option<bool>,
}

impl AppPermissions {
    const fn fields(&mut self) -> [(Right, &mut Option<bool>); 7] {
        [
            (Right::StartDirect, &mut self.start_direct),
            (Right::CreateGroups, &mut self.create_groups),
            (Right::CreateChannels, &mut self.create_channels),
            (Right::Upload, &mut self.upload),
            (Right::SetDisplayName, &mut self.set_display_name),
            (Right::SetAvatarUrl, &mut self.set_avatar_url),
            (Right::SetCustom, &mut self.set_custom),
        ]
    }
}

impl From<Policy> for AppPermissions {
    fn from(policy: Policy) -> Self {
        let mut all = Self::default();
        for (right, field) in all.fields() {
            *field = Some(policy.allows(right));
        }
        all
    }
}

/// Returns what the app's users may do.
#[utoipa::path(get, path = "/permissions", tag = "permissions", security(("key" = ["users:read"])),
    responses((status = OK, description = "The permissions.", body = AppPermissions)))]
pub(super) async fn get_permissions(
    Access(context): Access<USERS_READ>,
) -> Result<Json<AppPermissions>, Error> {
    let policy = apps::policy(&context.api.caller, app_of(&context)?).await?;
    Ok(Json(policy.into()))
}

/// Changes what the app's users may do. The change holds for every request after the response.
#[utoipa::path(patch, path = "/permissions", tag = "permissions", security(("key" = ["users:write"])),
    request_body = Option<AppPermissions>, responses((status = OK, description = "The permissions.", body = AppPermissions)))]
pub(super) async fn set_permissions(
    Access(context): Access<USERS_WRITE>,
    body: Bytes,
) -> Result<(Extension<Detail>, Json<AppPermissions>), Error> {
    let mut update: AppPermissions = input::json(&body)?;
    let detail = Detail::of_set_fields("permissions", &update);
    let app = app_of(&context)?;
    let mut change = PolicyChange {
        app,
        ..PolicyChange::default()
    };
    for (right, field) in update.fields() {
        match field {
            Some(true) => change.allow |= right.bit(),
            Some(false) => change.deny |= right.bit(),
            None => {}
        }
    }
    let policy = apps::change(&context.api.caller, change).await?;
    Ok((Extension(detail), Json(policy.into())))
}

/// Changes who may do what in a group.
#[utoipa::path(patch, path = "/groups/{group}/permissions", tag = "permissions", security(("key" = ["groups:write"])),
    request_body = GroupPermissions, responses((status = OK, description = "The group.", body = Group)))]
pub(super) async fn set_group_permissions(
    Access(context): Access<GROUPS_WRITE>,
    body: Bytes,
) -> Result<(Extension<Detail>, Json<Group>), Error> {
    context.api.caller.check_feature(Feature::Permissions)?;
    let update: GroupPermissions = input::json(&body)?;
    let detail = Detail::of_set_fields("permissions", &update);
    let configure = frame::GroupConfigure {
        permissions: Some(update.into()),
        op_id: id_bytes(context.operation_id()?),
        group: context.id("group")?,
    };
    let group = groups::change(&context, SERVER_NAME, Body::GroupConfigure(configure)).await?;
    Ok((Extension(detail), group))
}

fn app_of(context: &Context) -> Result<u64, Error> {
    context.api.caller.check_feature(Feature::Permissions)?;
    Ok(Subscription::hash_of(&context.app))
}
