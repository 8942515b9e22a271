//! `/v1/apps`: the apps of a cluster, and their limits.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct App {
    /// Its name.
    pub name: String,
    /// Whether its users cannot connect, and its backend can only read and remove.
    pub suspended: bool,
    /// Its rate limit in the whole cluster. It is 0 if `limits.app_sends_per_second` applies.
    pub sends_per_second: u32,
    /// Whether it has a user or a group.
    pub has_data: bool,
    /// The number of its API keys.
    pub api_keys: u32,
    /// The number of its webhooks.
    pub webhooks: u32,
}

/// The apps that have data, a key, a webhook or a limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Apps {
    /// The apps, by name.
    pub apps: Vec<App>,
}

/// The limits of an app. In a request, a missing field keeps its value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AppLimits {
    /// The app. It need not exist yet.
    pub app: String,
    /// Whether its users cannot connect, and its backend can only read and remove.
    pub suspended: Option<bool>,
    /// Its rate limit in the whole cluster, or 0 for `limits.app_sends_per_second`.
    pub sends_per_second: Option<u32>,
}
