//! Carries an administrator's change of the cluster's settings from any node to the leader of
//! shard 0, and waits until it is committed.

use std::time::Duration;

use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::runtime::ChangeOutcome;
use chatd_core::schema::settings::SettingsChange;
use hyper::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::membership::{Membership, Refused, refused};
use super::status::fan_out;
use crate::shards::Shards;

/// The timeout of a change. It stays below the admin port's request timeout.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(8);
const RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// The committed values of the settings that an administrator can change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct ClusterSettings {
    pub retention_age_ms: u64,
    pub retention_bytes: u64,
    /// The limits on moves are not set here, because they belong to the topology.
    pub limits: chat_admin::ClusterSettings,
}

/// The body of `POST /settings` between nodes.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Request {
    retention_age_ms: Option<u64>,
    retention_bytes: Option<u64>,
    /// A leader of an older version refuses a request that has this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    retention_paused: Option<bool>,
    group_members: Option<u32>,
    devices: Option<u32>,
    content_bytes: Option<u32>,
    mentions: Option<u32>,
    known_users_only: Option<bool>,
    outbox_bytes: Option<u64>,
}

/// The answer to a [`Request`].
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reply {
    Committed(ClusterSettings),
    /// The change is not committed yet, or the node does not lead shard 0.
    Retry,
}

/// Commits a change and returns the resulting settings. An empty change only reads them.
///
/// # Errors
/// 409 before finalization, and 503 if shard 0 commits nothing in time.
pub(crate) async fn change_settings(
    membership: Option<&Membership>,
    shards: &Shards,
    change: SettingsChange,
) -> Result<ClusterSettings, Refused> {
    if !shards.peers().level().has(Feature::ClusterSettings) {
        let values = [change.retention_age_ms, change.retention_bytes];
        if values.iter().flatten().all(|value| *value == 0) {
            return Ok(ClusterSettings::default());
        }
        let text = "this setting needs a finalized cluster: upgrade all nodes, then run `chatctl \
                    cluster finalize`";
        return Err(refused(StatusCode::CONFLICT, text.into()));
    }
    let request = Request {
        retention_age_ms: change.retention_age_ms,
        retention_bytes: change.retention_bytes,
        retention_paused: change.retention_paused,
        group_members: change.group_members,
        devices: change.devices,
        content_bytes: change.content_bytes,
        mentions: change.mentions,
        known_users_only: change.known_users_only,
        outbox_bytes: change.outbox_bytes,
    };
    let committed = async {
        loop {
            if let Reply::Committed(settings) = at_leader(membership, shards, request).await {
                return settings;
            }
            sleep(RETRY_INTERVAL).await;
        }
    };
    timeout(COMMIT_TIMEOUT, committed).await.map_err(|_| {
        let text = format!(
            "shard 0 did not answer within {COMMIT_TIMEOUT:?}, and a change may still take \
             effect: check `chatctl cluster status`, then repeat the request"
        );
        refused(StatusCode::SERVICE_UNAVAILABLE, text)
    })
}

async fn at_leader(membership: Option<&Membership>, shards: &Shards, request: Request) -> Reply {
    let leader = shards.peers().leader_elsewhere(SYSTEM);
    let Some((membership, leader)) = membership.zip(leader) else {
        return here(shards, request).await;
    };
    let Some(member) = membership.member(leader) else {
        return Reply::Retry;
    };
    let body = serde_json::to_vec(&request).expect("numbers are valid JSON");
    let reply = fan_out::request(membership, &member, Method::POST, "/settings", &body).await;
    reply.unwrap_or(Reply::Retry)
}

/// Hands a request to this node's replica of shard 0.
pub(super) async fn here(shards: &Shards, request: Request) -> Reply {
    let change = SettingsChange {
        retention_age_ms: request.retention_age_ms,
        retention_bytes: request.retention_bytes,
        retention_paused: request.retention_paused,
        group_members: request.group_members,
        devices: request.devices,
        content_bytes: request.content_bytes,
        mentions: request.mentions,
        known_users_only: request.known_users_only,
        outbox_bytes: request.outbox_bytes,
    };
    let shards = shards.clone();
    match tokio::task::spawn_blocking(move || shards.change_settings(change)).await {
        Ok(Some(ChangeOutcome::Committed(settings))) => Reply::Committed(ClusterSettings {
            retention_age_ms: settings.retention_age_ms,
            retention_bytes: settings.retention_bytes,
            limits: chat_admin::ClusterSettings {
                group_members: Some(settings.group_members),
                devices: Some(settings.devices),
                content_bytes: Some(settings.content_bytes),
                mentions: Some(settings.mentions),
                known_users_only: Some(settings.known_users_only),
                outbox_bytes: Some(settings.outbox_bytes),
                ..chat_admin::ClusterSettings::default()
            },
        }),
        _ => Reply::Retry,
    }
}
