//! Counts the references to a file, at the shard of its user. Each has a row, so a repeated removal after a restore cannot
//! take another reference away.

use chat_proto::ids::GroupId;

use super::update;
use crate::features::media::rows::{decode_addresses, file_key, reference_key};
use crate::schema::command::file_references::{FileReferences, ReferenceChange};
use crate::schema::command::media::{ENDED_MS, MediaFile};
use crate::schema::rows::keys::Values as _;
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;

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
        if is_added {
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
                ReferenceChange::AddedByOther if file.used_ms == 0 => file.may_expire = false,
                _ => {}
            }
        });
    }
    Ok(())
}
