//! Keeps a file for the messages that have no references: those of feature level 6, and an encrypted one whose client has
//! declared only its conversation, in the upload. The file's row has the time of the last such message, and its group,
//! until the scan finds a message of the file's user that names it.
//!
//! A file's life is bound once its own user sends or declares it. Nobody else can bind it, because anybody may know its URL.

use std::collections::BTreeMap;

use chat_proto::ids::{ConversationId, MsgId, ShardId, UserId};
use chat_proto::{limits::AFTER_AHEAD_MS, media::Address};

use super::update;
use crate::features::media::rows::{Removal, file_key, of_group};
use crate::schema::command::media::{
    ENDED_MS, FileUse, MediaFile, find_address, find_last_address,
};
use crate::schema::command::outbox::Effect;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::log::Log;
use crate::schema::rows::moderation::DeletedGroup;
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::fact::{Change, Fact, Outcome, References};

/// The files without references that one command releases of a deleted group, and the most that it reads. The end of each releases further ones.
const RELEASED_AT_ONCE: usize = 64;
const READ_AT_ONCE: usize = 4 * RELEASED_AT_ONCE;

/// Records the files of a message or an edit. The author's own are bound when it reaches the author's inbox, which needs
/// no outbox entry. Returns the entries for the others, and for those in a channel.
pub(crate) fn bind_message(
    shard: &View<'_>,
    fact: &Fact,
    is_origin: bool,
    references: &References,
    changes: &mut Changes,
) -> Stepped<Vec<(ShardId, Effect)>> {
    let id = match fact.change {
        Change::Edited { id } => id,
        _ => fact.message.msg_id,
    };
    let mut entries = Vec::new();
    if !shard.context.rules.binds_files() || id.is_imported() {
        return Ok(entries);
    }
    let is_own_copy = fact.message.log == Log::Inbox(fact.actor.key());
    let addresses = references.file_urls().filter_map(find_last_address);
    for (address, user) in BTreeMap::from_iter(addresses.map(|it| (it.to_string(), it.user))) {
        let used = FileUse {
            address,
            conversation: fact.message.conversation.0,
            used_ms: id.unix_ms(),
            is_by_other: user != fact.actor.0,
        };
        if !used.is_by_other && is_own_copy {
            bind(shard, &used, changes)?;
        } else if is_origin && (used.is_by_other || fact.outcome == Outcome::Announced) {
            entries.push((shard.shard_of(UserId(user).key()), Effect::FileUse(used)));
        }
    }
    Ok(entries)
}

/// The outbox entry that keeps a picture until its user deletes it. `setter` must be that user, or `None` for the backend.
pub(crate) fn keep(shard: &View<'_>, url: &str, setter: Option<u64>) -> Option<(ShardId, Effect)> {
    let address = find_address(url).filter(|it| setter.is_none_or(|user| user == it.user))?;
    let used = FileUse {
        address: address.to_string(),
        ..FileUse::default()
    };
    let to = shard.shard_of(UserId(address.user).key());
    (shard.context.rules.binds_files()).then_some((to, Effect::FileUse(used)))
}

/// Records the use of a file, if this shard has it.
pub(crate) fn bind(shard: &View<'_>, used: &FileUse, changes: &mut Changes) -> Stepped<()> {
    let is_here = |it: &Address| shard.owns(UserId(it.user).key()).is_ok();
    let Some(address) = find_address(&used.address).filter(is_here) else {
        return Ok(());
    };
    let old = shard.load::<MediaFile>(&file_key(address.user, address.id))?;
    let Some(old) = old.filter(|it| it.may_expire && it.address() == address) else {
        return Ok(());
    };
    let group = group_of(used.conversation);
    update(shard, &old, changes, |file| {
        file.is_counted = false;
        // Another user's message can only lengthen the life of a file.
        if used.used_ms == 0 || used.is_by_other && file.used_ms == 0 {
            (file.may_expire, file.used_ms, file.group) = (false, 0, 0);
            return;
        }
        // A file of several conversations ends with none of them.
        let is_only = file.used_ms == 0 || file.group == group;
        file.group = if is_only { group } else { 0 };
        file.used_ms = file.used_ms.max(used.used_ms);
    });
    Ok(())
}

pub(super) fn group_of(conversation: u64) -> u64 {
    ConversationId(conversation).group().map_or(0, |it| it.0)
}

/// Ends the life of the first files of a group whose deletion has just arrived. This shard's clock has dated its uploads,
/// and may be ahead of the one that has dated the deletion.
pub(crate) fn release_first(
    shard: &View<'_>,
    deleted: &DeletedGroup,
    changes: &mut Changes,
) -> Stepped<()> {
    let allows_skew = shard.context.rules.counts_file_references();
    let skew_ms = if allows_skew { AFTER_AHEAD_MS } else { 0 };
    release(shard, deleted.group, deleted.through, skew_ms, changes)
}

/// Ends the life of some files that only a group has used, until `skew_ms` after the id at which it was deleted.
pub(super) fn release(
    shard: &View<'_>,
    group: u64,
    through: i64,
    skew_ms: u64,
    changes: &mut Changes,
) -> Stepped<()> {
    if !shard.context.rules.binds_files() || through == 0 {
        return Ok(());
    }
    let mut left = RELEASED_AT_ONCE;
    for (key, row) in shard.range(&of_group(group, READ_AT_ONCE))? {
        let removal: Removal = keys::decode(&key, &row)?;
        if let Some(old) = shard.load::<MediaFile>(&removal.file_key())?
            && old.used_ms <= MsgId(through).unix_ms() + skew_ms
        {
            update(shard, &old, changes, |it| it.used_ms = ENDED_MS);
            left -= usize::from(old.references == 0);
        }
        if left == 0 {
            break;
        }
    }
    Ok(())
}
