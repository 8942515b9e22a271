//! Notes the changes of imported inboxes that their newest events do not show. A further import only adds to a history,
//! so it has to discard those inboxes first.

use std::collections::BTreeSet;

use chat_proto::ids::{GroupId, InboxKey};

use crate::schema::command::Command;
use crate::schema::rows::app_move::{AppImport, Origin};
use crate::schema::rows::family;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::settings::subscription::Subscription;
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;

/// Whether an import only adds the rows of a family, and removes none.
const fn is_history(family: u8) -> bool {
    matches!(family, 32..=95 | 112..=119)
}

fn has_imports(shard: &View<'_>) -> bool {
    shard.settings().is_some_and(|it| it.has_imports)
}

/// Marks each imported inbox to whose history an applied command has written without adding an event.
pub(crate) fn note(shard: &View<'_>, command: &Command, changes: &mut Changes) -> Stepped<()> {
    // An import finds erasures by their masks.
    if !has_imports(shard) || matches!(command, Command::AppMove(_) | Command::Erase(_)) {
        return Ok(());
    }
    let written = |is_wanted: fn(u8) -> bool| {
        let keys = changes.writes.iter().map(|it| it.key);
        BTreeSet::from_iter(keys.filter(|it| is_wanted(it.family)).map(|it| it.inbox))
    };
    let with_event = written(|it| matches!(it, family::EVENT | family::GROUP_LOG));
    for inbox in written(is_history).difference(&with_event) {
        let key = Origin::key(InboxKey(*inbox));
        if *inbox != keys::SHARD.0
            && let Some(mut origin) = shard.load::<Origin>(&key)?.filter(|it| !it.has_changed)
        {
            origin.has_changed = true;
            changes.put(key, &origin);
        }
    }
    Ok(())
}

/// The hash of the app of a group that was imported, or 0.
pub(crate) fn imported_app(shard: &View<'_>, group: GroupId) -> Stepped<u64> {
    if !has_imports(shard) {
        return Ok(0);
    }
    let origin = shard.load::<Origin>(&Origin::key(group.key()))?;
    Ok(origin.map_or(0, |it| Subscription::hash_of(&it.app)))
}

/// Marks all inboxes that the shard has imported for an app. It cannot tell which have copies of a deleted group's messages.
pub(crate) fn note_deleted_group(shard: &View<'_>, app: u64, changes: &mut Changes) -> Stepped<()> {
    if app != 0 {
        let mut import: AppImport = shard.load(&AppImport::key(app))?.unwrap_or_default();
        import.group_deleted_at = shard.context.position;
        changes.put(AppImport::key(app), &import);
    }
    Ok(())
}
