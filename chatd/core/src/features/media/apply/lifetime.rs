//! Ends the life of a file with that of its messages.
//!
//! A file's life is bound once its own user sends it, or declares its conversation in the upload. Nobody else can bind
//! it, because anybody may know the URL of a picture. The daemon's sweep withdraws the files whose last use has expired.

use chat_proto::ids::{ConversationId, MsgId, ShardId, UserId};

use super::update;
use crate::features::media::rows::{Removal, file_key, of_group};
use crate::schema::command::media::{
    ENDED_MS, FileUse, MediaFile, find_address, find_last_address,
};
use crate::schema::command::outbox::Effect;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::log::Log;
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::fact::{Change, Fact, Outcome, References};

/// The files of a deleted group that one command releases. The end of each releases further ones.
const RELEASED_AT_ONCE: usize = 64;

/// Binds the files of a message or an edit that has reached its author's inbox. A channel's messages reach no
/// inbox, so this returns the outbox entry for them.
pub(crate) fn bind_message(
    shard: &View<'_>,
    fact: &Fact,
    references: &References,
    changes: &mut Changes,
) -> Stepped<Option<(ShardId, Effect)>> {
    let id = match fact.change {
        Change::Edited { id } => id,
        _ => fact.message.msg_id,
    };
    let is_own_copy = fact.message.log == Log::Inbox(fact.actor.key());
    if !is_own_copy && fact.outcome != Outcome::Announced
        || !shard.context.rules.binds_files()
        || id.is_imported()
    {
        return Ok(None);
    }
    let addresses = references.file_urls().filter_map(find_last_address);
    let own = addresses.filter(|it| it.user == fact.actor.0);
    let used = FileUse {
        addresses: own.map(|it| it.to_string()).collect(),
        conversation: fact.message.conversation.0,
        used_ms: id.unix_ms(),
    };
    if is_own_copy || used.addresses.is_empty() {
        return bind(shard, &used, changes).map(|()| None);
    }
    Ok(Some((
        shard.shard_of(fact.actor.key()),
        Effect::FileUse(used),
    )))
}

/// Records the use of files of this shard.
pub(crate) fn bind(shard: &View<'_>, used: &FileUse, changes: &mut Changes) -> Stepped<()> {
    let group = group_of(used.conversation);
    for address in used
        .addresses
        .iter()
        .collect::<std::collections::BTreeSet<_>>()
    {
        change_file(shard, address, changes, |file| {
            // A file of several conversations ends with none of them.
            let is_only = file.used_ms == 0 || file.group == group;
            file.group = if is_only { group } else { 0 };
            file.used_ms = file.used_ms.max(used.used_ms);
        })?;
    }
    Ok(())
}

pub(super) fn group_of(conversation: u64) -> u64 {
    ConversationId(conversation).group().map_or(0, |it| it.0)
}

/// Keeps the picture of a user or a group until its user deletes it, if it is a file of this shard.
pub(crate) fn keep(shard: &View<'_>, url: &str, changes: &mut Changes) -> Stepped<()> {
    if !shard.context.rules.binds_files() {
        return Ok(());
    }
    change_file(shard, url, changes, |file| {
        (file.may_expire, file.used_ms, file.group) = (false, 0, 0);
    })
}

fn change_file(
    shard: &View<'_>,
    url: &str,
    changes: &mut Changes,
    change: impl FnOnce(&mut MediaFile),
) -> Stepped<()> {
    let is_here = |it: &chat_proto::media::Address| shard.owns(UserId(it.user).key()).is_ok();
    let Some(address) = find_address(url).filter(is_here) else {
        return Ok(());
    };
    let old = shard.load::<MediaFile>(&file_key(address.user, address.id))?;
    if let Some(old) = old.filter(|it| it.may_expire && it.address() == address) {
        update(&old, changes, change);
    }
    Ok(())
}

/// Ends the life of some files that only a group has used, up to the id at which it was deleted.
pub(crate) fn release(
    shard: &View<'_>,
    group: u64,
    through: i64,
    changes: &mut Changes,
) -> Stepped<()> {
    if !shard.context.rules.binds_files() || through == 0 {
        return Ok(());
    }
    for (key, row) in shard.range(&of_group(group, RELEASED_AT_ONCE))? {
        let removal: Removal = keys::decode(&key, &row)?;
        if let Some(old) = shard.load::<MediaFile>(&removal.file_key())?
            && old.used_ms <= MsgId(through).unix_ms()
        {
            update(&old, changes, |it| it.used_ms = ENDED_MS);
        }
    }
    Ok(())
}
