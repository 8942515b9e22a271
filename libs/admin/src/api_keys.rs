//! `/v1/api-keys`: the keys of the server API.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The scopes that a key can have. None implies another.
pub const API_SCOPES: [&str; 11] = [
    "users:read",
    "users:write",
    "tokens:write",
    "groups:read",
    "groups:write",
    "messages:read",
    "messages:write",
    "webhooks:read",
    "webhooks:write",
    "users:export",
    "users:erase",
];

/// The scope for reports, their context, deletions and sanctions. It opens some routes of several [`API_SCOPES`], and
/// none that sends as a user.
pub const MODERATION_SCOPE: &str = "moderation";

/// The scopes of `chatctl export`, and of `chatctl import` of its file. The first reads all data of an app and makes every
/// shard flush. The second writes rows that no shard can check completely, so it reaches every app, like a restore. A key has them only by name.
pub const MOVE_SCOPES: [&str; 2] = ["app:export", "cluster:import"];

/// The request to create a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ApiKeyRequest {
    /// The only app in which the key is valid.
    pub app: String,
    /// A label for people.
    pub name: String,
    /// Scopes such as `messages:write`. The word `all` stands for every scope that exists now, apart from those that move an app.
    pub scopes: Vec<String>,
}

/// A key of the server API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
pub struct ApiKey {
    /// 16 hexadecimal digits, which also follow `chatd_` in the key.
    pub id: String,
    /// The only app in which the key is valid.
    pub app: String,
    /// A label for people.
    pub name: String,
    /// What the key may do.
    pub scopes: Vec<String>,
    /// When it was created, in ms since 1970.
    pub created_ms: u64,
    /// The key itself. Only the response to its creation has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

/// All keys of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
pub struct ApiKeys {
    /// The keys, oldest first.
    pub keys: Vec<ApiKey>,
}
