//! The limits and the requests that the validation and the upload of an import share.

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};

use super::record::{Group, Message};
use crate::{failure::Failure, output, server_api::Api};

/// The most items in a request, and about the most bytes.
pub(super) const BATCH: usize = 1_000;
pub(super) const BATCH_BYTES: usize = 1 << 20;
/// How often a request that makes no progress is repeated, once a second. Waiting for a rate limit does not count.
pub(super) const RETRIES: usize = 30;
/// The messages of one conversation that fit into a millisecond.
pub(super) const ORDINALS: u16 = 512;

/// The cluster's answer to `GET /import`.
#[derive(Clone, Copy, Deserialize)]
pub(super) struct Terms {
    pub(super) retention_age_seconds: u64,
    pub(super) retention_bytes: u64,
    pub(super) content_bytes: usize,
    pub(super) mentions: usize,
    pub(super) group_members: usize,
    pub(super) channel_members: usize,
    pub(super) now_ms: Option<u64>,
    #[serde(default)]
    revision: u32,
}

impl Terms {
    /// Whether the server validates an input, replaces a group's members, and takes roles and pins.
    pub(super) const fn is_complete(&self) -> bool {
        self.revision > 0
    }

    /// What retention does with the import.
    pub(super) fn retention(&self) -> String {
        let age = match self.retention_age_seconds {
            0 => "does not delete messages by age".to_owned(),
            seconds => format!(
                "deletes these messages {} after their import, whatever their own time",
                output::duration(seconds * 1000)
            ),
        };
        match self.retention_bytes {
            0 => format!("retention {age}"),
            bytes => format!(
                "retention {age}, and deletes those that were stored first once the data exceeds {}",
                output::bytes(bytes)
            ),
        }
    }
}

/// Makes a request, and repeats it while the server is away or unavailable.
pub(super) async fn post(api: &Api, path: &str, body: Value) -> Result<Value, Failure> {
    call(api, "POST", path, Some(body)).await
}

/// Makes a request, and repeats it while it fails for a passing reason.
pub(super) async fn call(
    api: &Api,
    method: &str,
    path: &str,
    body: Option<Value>,
) -> Result<Value, Failure> {
    let mut retries = 0;
    loop {
        match api.call(method, path, body.clone()).await {
            Err(failure) if failure.is_transient && retries < RETRIES => {
                retries += usize::from(!failure.is_limited);
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            answer => return answer,
        }
    }
}

/// A group as the server API takes it, without its members.
pub(super) fn group_request(group: &Group, created_ms: u64, terms: Terms) -> Value {
    let mut body = json!({
        "external_id": group.id, "name": group.name, "owner": group.owner,
        "channel": group.channel, "created_ms": created_ms, "custom": group.custom,
    });
    if let Some(url) = &group.avatar_url {
        body["avatar_url"] = json!(url);
    }
    if let Some(permissions) = &group.permissions {
        body["permissions"] = permissions.clone();
    }
    if terms.is_complete() {
        body["former_owners"] = json!(group.former_owners);
        body["match_created_ms"] = (group.match_time && group.time.is_some()).into();
    }
    body
}

/// The time and the ordinal of a message at the server, given those of the one before it.
pub(super) fn next_stamp(previous: Option<(u64, u16)>, ms: u64) -> (u64, u16) {
    match previous.filter(|it| it.0 >= ms) {
        None => (ms, 0),
        Some((ms, ordinal)) if ordinal + 1 < ORDINALS => (ms, ordinal + 1),
        Some((ms, _)) => (ms + 1, 0),
    }
}

/// The key by which the server tells a repetition from another message with the same stamp.
pub(super) fn key_of_message(message: &Message, ordinal: u16) -> String {
    let identity = match &message.id {
        Some(id) => json!([message.conversation(), id]),
        None => json!([message.conversation(), ordinal, message.content]),
    };
    blake3::hash(identity.to_string().as_bytes()).to_hex()[..24].into()
}
