//! Lists the users and groups that were created before feature level 4.

use chat_proto::ids::InboxKey;

use crate::rpc::service::Reply;
use crate::schema::command::directory::Backfill;
use crate::schema::rows::directory::{self, List, Scan};
use crate::schema::rows::group::{Group, group_key_at};
use crate::schema::rows::keys::{self, Profile, Values as _};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;

/// Applies a Backfill command. Repeating it changes nothing.
pub(crate) fn backfill(shard: &View<'_>, page: &Backfill, changes: &mut Changes) -> Stepped<()> {
    changes.reply(Reply::Done);
    if shard
        .load::<Scan>(&directory::scan_key())?
        .is_none_or(|it| it.through >= page.through)
    {
        return Ok(());
    }
    for inbox in page.inboxes.iter().copied().map(InboxKey) {
        if let Some(owner) = shard.load::<Profile>(&keys::profile(inbox))? {
            changes.put(directory::user_key(&owner, List::Users), &());
        } else if let Some(row) = shard
            .load::<Group>(&group_key_at(inbox))?
            .filter(|it| !it.is_deleted)
        {
            changes.put(directory::group_entry_key(&row), &());
        }
    }
    match page.through {
        u64::MAX => changes.delete(directory::scan_key()),
        through => changes.put(directory::scan_key(), &Scan { through }),
    }
    Ok(())
}
