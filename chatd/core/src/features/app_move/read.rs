//! Answers the short reads of an export or an import, and prepares the scan of a page.

use chat_proto::{
    error::{Code, Refusal},
    ids::{ConversationId, GroupId, InboxKey, ShardId, UserId},
};

use super::page::PageScan;
use super::page::records::record_id;
use crate::replication::store::{ReadRows, Unreadable};
use crate::rpc::service::app_move::{MoveReply, PageRead};
use crate::schema::rows::app_move::{AppImport, Moves, OpenExport};
use crate::schema::rows::group::{Group, group_key};
use crate::schema::rows::keys::{self, Profile, Values as _};
use crate::schema::rows::settings::current;
use crate::schema::settings::subscription::Subscription;
use crate::schema::view::{Stepped, refuse};
use crate::shard::message_id;

/// The most inboxes that one flush deletes.
pub(crate) const MAX_DISCARDED: usize = 192;

/// The refusal of a step or a read whose cut is gone.
pub(crate) fn no_such_export() -> Refusal {
    let ended = "the cut of this export is gone, after an hour without use, a day in all, two further exports of the app, a full disk or a loss of data";
    Refusal::new(Code::NotFound, ended)
}

/// The refusal of a step whose import is not under way.
pub(crate) fn no_such_import() -> Refusal {
    Refusal::new(
        Code::Conflict,
        "another command has ended this import, or begun a later one",
    )
}

/// The shard's part of an export, and of the imports of the app with this hash.
pub(crate) fn state(store: &impl ReadRows, app: u64, export: u64) -> Result<MoveReply, Unreadable> {
    let (moves, settings) = (Moves::load(store)?, current(store)?.unwrap_or_default());
    Ok(MoveReply {
        export: moves
            .exports
            .iter()
            .find(|it| (it.app, it.id) == (app, export))
            .copied(),
        import: store.load(&AppImport::key(app))?.unwrap_or_default(),
        doublings: settings.map().doublings(),
        generation: settings.generation,
        highest_id: message_id::highest(store)?.0,
        is_busy: !moves.discarding.is_empty(),
        locked: moves.locked,
        ..MoveReply::default()
    })
}

/// Names those of some users and groups that belong to an app.
pub(crate) fn names(
    store: &impl ReadRows,
    app: &str,
    ids: &[u64],
) -> Result<MoveReply, Unreadable> {
    let mut reply = MoveReply::default();
    for &id in ids {
        let name = if ConversationId(id).group().is_some() {
            match store
                .load::<Group>(&group_key(GroupId(id)))?
                .filter(|it| it.app == app)
            {
                Some(row) => Some(record_id(store, &row)?.unwrap_or_default()),
                None => None,
            }
        } else {
            let profile = store.load::<Profile>(&keys::profile(UserId(id).key()))?;
            let own = profile.filter(|it| it.app == app);
            own.map(|it| String::from_utf8_lossy(&it.name).into_owned())
        };
        reply.names.extend(name.map(|it| (id, it)));
    }
    Ok(reply)
}

/// The scan of a page, if this shard still has its cut.
pub(crate) fn plan(store: &impl ReadRows, shard: ShardId, read: &PageRead) -> Stepped<PageScan> {
    let (app, settings) = (
        Subscription::hash_of(&read.app),
        current(store)?.unwrap_or_default(),
    );
    let is_asked = |it: &OpenExport| {
        (it.app, it.id, it.generation) == (app, read.export, settings.generation) && !it.is_paused
    };
    let export = Moves::load(store)?.exports.into_iter().find(is_asked);
    let map = settings.map();
    if map.shard_of(InboxKey(read.cursor.inbox)) != shard {
        return refuse(Code::WrongShard, "the shards have doubled: try again");
    }
    Ok(PageScan {
        read: read.clone(),
        export: export.ok_or_else(no_such_export)?,
        last: read.cursor.last.min(*map.keys_of(shard).end()),
    })
}
