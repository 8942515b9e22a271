//! Counts the references to a file, at the shard of its user. Each has a row, so a repeated removal after a restore cannot
//! take another reference away.

use chat_proto::ids::{GroupId, UserId};

use super::update;
use crate::features::media::rows::{decode_addresses, file_key, reference_key};
use crate::schema::command::file_references::{FileReferences, ReferenceChange};
use crate::schema::command::media::{ENDED_MS, MediaFile};
use crate::schema::rows::keys::{self, Profile, Values as _};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;

/// The most by which the clocks of two leaders are assumed to differ.
const SKEW_MS: u64 = 60_000;

/// Adds or removes the references of one referrer.
pub(crate) fn count(
    shard: &View<'_>,
    entry: &FileReferences,
    changes: &mut Changes,
) -> Stepped<()> {
    let change = entry.change();
    for address in decode_addresses(&entry.addresses) {
        let key = reference_key(address, &entry.referrer);
        let is_added = change != ReferenceChange::Removed;
        if shard.has(&key)? == is_added {
            continue;
        }
        if !is_added {
            changes.delete(key);
        }
        let file = shard.load::<MediaFile>(&file_key(address.user, address.id))?;
        let Some(old) = file.filter(|it| it.may_expire && it.address() == address) else {
            continue;
        };
        if change == ReferenceChange::LostBeforeFound {
            update(shard, &old, changes, end_with_references);
            continue;
        }
        if is_added {
            if !may_keep(shard, entry, &old)? {
                continue;
            }
            changes.put(key, &());
        }
        update(shard, &old, changes, |file| {
            file.references =
                (file.references).saturating_add_signed(if is_added { 1 } else { -1 });
            match change {
                // Only a reference in the declared group replaces a declaration, which may stand for a message without one.
                ReferenceChange::AddedByUploader
                    if file.is_counted
                        && (file.used_ms == 0
                            || GroupId(file.group).key().0 == entry.referrer.home) =>
                {
                    (file.used_ms, file.group) = (ENDED_MS, 0);
                }
                ReferenceChange::FoundFromUploader => end_with_references(file),
                ReferenceChange::AddedByOther if file.used_ms == 0 => file.may_expire = false,
                _ => {}
            }
        });
    }
    Ok(())
}

/// Lets a file that level 6 has bound to the time of its messages end with its references instead.
fn end_with_references(file: &mut MediaFile) {
    if !file.is_counted && file.used_ms != 0 {
        (file.used_ms, file.group) = (ENDED_MS, 0);
    }
}

/// Whether a new reference keeps a file. Anybody may know its URL, so another app cannot keep it, and only its user can
/// bring it back after its end.
fn may_keep(shard: &View<'_>, entry: &FileReferences, file: &MediaFile) -> Stepped<bool> {
    if entry.change() == ReferenceChange::AddedByUploader {
        return Ok(true);
    }
    let is_late = file.is_unused() && entry.since_ms > file.changed_ms + SKEW_MS;
    let owner = shard.load::<Profile>(&keys::profile(UserId(file.user).key()))?;
    let is_foreign = !entry.app.is_empty() && owner.is_some_and(|it| it.app != entry.app);
    Ok(!is_late && !is_foreign)
}
