//! The routes that show a user's devices, and why a message or its notification has or has not arrived.

use axum::Json;
use chat_proto::{
    frame::{self, Body, event::What},
    ids::{ConversationId, DeviceId, MsgId, UserId},
};
use chatd_core::access::notification::Silence;
use chatd_core::base::level::Feature;
use chatd_core::rpc::page::HistoryFrom;
use chatd_core::rpc::request::{Read, account::AccountRead};
use chatd_core::rpc::service::support::{DeviceState, Stage, Support, SupportQuery};
use chatd_core::rpc::service::{Call, Query, Reply};
use serde::Serialize;
use utoipa::ToSchema;

use super::{
    access::{Access, MESSAGES_READ, USERS_READ},
    directory,
    error::Error,
    input::{self, Context, Page},
    moderation::read_log,
    users,
};
use crate::shards::caller::unexpected;
use crate::workers::app_json::Id;

/// A device of a user. The fields from `online` on need feature level 6.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Device {
    id: Id,
    name: String,
    last_seen_ms: u64,
    /// It is connected.
    #[serde(skip_serializing_if = "Option::is_none")]
    online: Option<bool>,
    /// The events of the user's inbox that it has not acknowledged.
    #[serde(skip_serializing_if = "Option::is_none")]
    unacknowledged: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    push: Option<Subscription>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    push_failure: Option<PushFailure>,
}

/// A device's push subscription, without its token.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Subscription {
    /// `web`, or the provider of the token.
    provider: String,
    since_ms: u64,
}

/// The last notification of a device that has failed.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct PushFailure {
    /// The push service's answer, or why there was none.
    reason: String,
    /// When notifications began to fail for this reason, in ms since 1970.
    since_ms: u64,
    /// When a later notification was accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    recovered_ms: Option<u64>,
}

/// What has become of a message for one user.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Delivery {
    /// One of `missing`, `blocked`, `deleted`, `hidden`, `stored`, `delivered` and `seen`.
    #[schema(value_type = String)]
    state: &'static str,
    devices: Vec<DeviceDelivery>,
}

/// What has become of a message on one device.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct DeviceDelivery {
    device: Device,
    /// The device has acknowledged the message. In a channel it is always false.
    acknowledged: bool,
    /// `due`, or why no notification is due now: `missing`, `own`, `channel`, `deleted`, `seen`, `blocked`, `muted`,
    /// `silent`, `not_subscribed`, `acknowledged`, `banned` or `tokens_revoked`.
    #[schema(value_type = String)]
    notification: &'static str,
}

impl From<frame::Device> for Device {
    fn from(it: frame::Device) -> Self {
        Self {
            id: Id(it.device),
            name: it.name,
            last_seen_ms: it.last_seen_ms,
            online: None,
            unacknowledged: None,
            push: None,
            push_failure: None,
        }
    }
}

impl From<DeviceState> for Device {
    fn from(it: DeviceState) -> Self {
        let (provider, since_ms) = (it.provider, it.subscribed_ms);
        Self {
            online: Some(it.is_online),
            unacknowledged: Some(it.unacknowledged),
            push: (!provider.is_empty()).then_some(Subscription { provider, since_ms }),
            push_failure: it.failure.map(|it| PushFailure {
                reason: it.reason,
                since_ms: it.since_ms,
                recovered_ms: Some(it.recovered_ms).filter(|it| *it != 0),
            }),
            ..it.device.into()
        }
    }
}

/// Lists a user's devices. They always fit one page.
#[utoipa::path(get, path = "/users/{user}/devices", tag = "users", security(("key" = ["users:read"])),
    responses((status = OK, description = "The devices.", body = Page<Device>)))]
pub(super) async fn list_devices(
    Access(context): Access<USERS_READ>,
) -> Result<Json<Page<Device>>, Error> {
    let items = if context.api.caller.check_feature(Feature::Backend).is_ok() {
        let found = ask(&context, query_of(&context).await?).await?;
        found.devices.into_iter().map(Device::from).collect()
    } else {
        let (app, current) = (context.app.clone(), DeviceId(0));
        let read = Read::Account(AccountRead::Devices { app, current });
        let Body::DevicesPage(page) = users::read_inbox(&context, read).await? else {
            return Err(unexpected().into());
        };
        page.devices.into_iter().map(Device::from).collect()
    };
    Ok(Json(Page {
        items,
        next_cursor: None,
    }))
}

/// Explains why a message and its notification have or have not reached a user.
#[utoipa::path(get, path = "/users/{user}/conversations/{conversation}/messages/{message}/delivery", tag = "messages",
    security(("key" = ["messages:read"])), responses((status = OK, description = "The delivery.", body = Delivery)))]
pub(super) async fn explain_delivery(
    Access(context): Access<MESSAGES_READ>,
) -> Result<Json<Delivery>, Error> {
    context.api.caller.check_feature(Feature::Backend)?;
    let mut query = SupportQuery {
        conversation: ConversationId(context.id("conversation")?),
        msg_id: input::message_id("message", Some(Id(context.id("message")?)))?,
        ..query_of(&context).await?
    };
    let (mut found, mut is_deleted) = (ask(&context, query).await?, false);
    if found.is_channel {
        let from = HistoryFrom::After(MsgId(query.msg_id.0 - 1));
        let event = read_log(&context, query.conversation.0, from, 1)
            .await?
            .events
            .pop();
        if let Some(event) = event.filter(|it| it.msg_id == query.msg_id.0)
            && let Some(What::Message(message)) = event.what
        {
            (query.sender, query.thread) = (UserId(event.sender), MsgId(message.thread));
            query.is_mention = !message.silent && message.mentions.contains(&query.user.0);
            (found, is_deleted) = (ask(&context, query).await?, event.deleted);
        }
    }
    let state = match found.stage() {
        _ if is_deleted => "deleted",
        Stage::Missing => "missing",
        Stage::Blocked => "blocked",
        Stage::Deleted => "deleted",
        Stage::Hidden => "hidden",
        Stage::Stored => "stored",
        Stage::Delivered => "delivered",
        Stage::Seen => "seen",
    };
    let devices = found.devices.into_iter().map(|it| DeviceDelivery {
        acknowledged: it.has_message,
        notification: it.silence.map_or("due", |_| name_of(it.silence())),
        device: it.into(),
    });
    Ok(Json(Delivery {
        state,
        devices: devices.collect(),
    }))
}

const fn name_of(silence: Silence) -> &'static str {
    match silence {
        Silence::Missing => "missing",
        Silence::Own => "own",
        Silence::Channel => "channel",
        Silence::Deleted => "deleted",
        Silence::Seen => "seen",
        Silence::Blocked => "blocked",
        Silence::Muted => "muted",
        Silence::Silent => "silent",
        Silence::NotSubscribed => "not_subscribed",
        Silence::Acknowledged => "acknowledged",
        Silence::Banned => "banned",
        Silence::TokensRevoked => "tokens_revoked",
    }
}

/// The query for the devices of the user in the path, who must exist in this app.
async fn query_of(context: &Context) -> Result<SupportQuery, Error> {
    let user = context.user("user", context.name("user")?)?;
    directory::profile(context, user).await?;
    Ok(SupportQuery {
        user,
        conversation: ConversationId(0),
        msg_id: MsgId(0),
        sender: UserId(0),
        thread: MsgId(0),
        is_mention: false,
    })
}

async fn ask(context: &Context, query: SupportQuery) -> Result<Support, Error> {
    match context
        .api
        .caller
        .call_home(query.user.key(), Call::Read(Query::Support(query)))
        .await?
    {
        Reply::Support(found) => Ok(found),
        _ => Err(unexpected().into()),
    }
}
