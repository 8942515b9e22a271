//! Reads the settings and the feature level that a shard has applied.

use super::keys::{self, Values};
use crate::base::level::Feature;
use crate::replication::store::{ReadRows, Unreadable};
use crate::schema::settings::Settings;

/// Whether the shard has applied the level of a feature.
pub(crate) fn has_feature(rows: &impl Values, feature: Feature) -> Result<bool, Unreadable> {
    let settings = rows.load::<Settings>(&keys::settings())?;
    Ok(settings.is_some_and(|it| it.level().has(feature)))
}

/// The settings that a shard has applied.
pub fn current(store: &impl ReadRows) -> Result<Option<Settings>, Unreadable> {
    store.load(&keys::settings())
}
