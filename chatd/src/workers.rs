//! The background tasks that follow the leaders of shards: webhooks and push notifications, erasures, the sweep of
//! files, the training of the ranking, and the listing of old users and groups.

pub(crate) mod app_json;
pub(crate) mod apps;
pub(crate) mod directory;
pub(crate) mod erasure;
pub(crate) mod files;
pub(crate) mod ranking;
pub(crate) mod removals;
pub(crate) mod webhooks;
