//! Stores the rows of files and of their referrers that come from another cluster.

use chat_proto::{error::Code, ids::UserId};

use super::{advance, replace};
use crate::features::media::rows::{self, Referred, Removal, listed_referrer, listing_key};
use crate::replication::store::{Key, Row};
use crate::schema::command::file_references::{CopyGone, FOUND, FoundUse, Referrer};
use crate::schema::command::media::{MediaFile, MediaState, MediaStep};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::view::{Stepped, View, refuse};
use crate::shard::changes::Changes;

/// The time within which the other copies of a message are imported. Its files are kept until that time has expired.
const IMPORT_MS: u64 = 24 * 60 * 60_000;

fn change(
    shard: &View<'_>,
    old: Option<&MediaFile>,
    new: &MediaFile,
    changes: &mut Changes,
) -> Stepped<()> {
    let key = rows::usage_key(new.user);
    let usage = match changes.written(&key)? {
        None => shard.load(&key)?,
        written => written,
    };
    replace(
        new.user,
        old,
        Some(new),
        &mut usage.unwrap_or_default(),
        changes,
    );
    Ok(())
}

/// Stores a file's row. Unless the import `has_contents`, an earlier one must have stored them.
pub(crate) fn put_file(
    shard: &View<'_>,
    mut new: MediaFile,
    has_contents: bool,
    changes: &mut Changes,
) -> Stepped<()> {
    shard.owns(UserId(new.user).key())?;
    new.changed_at = shard.context.position;
    let old = shard.load::<MediaFile>(&Removal::of(&new).file_key())?;
    let same = old.as_ref().filter(|it| it.address() == new.address());
    if !has_contents && same.is_none_or(|it| it.state() != MediaState::Stored) {
        let gone = "a file was deleted in this cluster, and only the first export has it: import a whole export with --replace";
        return refuse(Code::Conflict, gone);
    }
    if same.is_some_and(|it| it.state() == MediaState::Deleting) {
        return refuse(
            Code::Unavailable,
            "a file's earlier contents are being removed: try again",
        );
    }
    change(shard, old.as_ref(), &new, changes)?;
    // Another file has taken the id of this one.
    if let Some(old) = old.filter(|it| it.address() != new.address()) {
        let displaced = MediaFile {
            is_displaced: true,
            state: MediaState::Deleting.into(),
            due_ms: shard.context.ts_ms,
            ..old
        };
        change(shard, None, &displaced, changes)?;
    }
    Ok(())
}

/// Begins the removal of a file that its source no longer has.
pub(crate) fn end_file(shard: &View<'_>, old: &MediaFile, changes: &mut Changes) -> Stepped<()> {
    match advance(old.clone(), &MediaStep::Delete(()), shard.context.ts_ms) {
        Some(new) => change(shard, Some(old), &new, changes),
        None => Ok(()),
    }
}

fn expiry_key(referrer: Referrer, row: &Referred) -> Key {
    rows::found_key(&FoundUse {
        referrer,
        version: referrer.id,
        stored_ms: row.imported_ms,
        ..FoundUse::default()
    })
}

/// Stores a referrer as the scan would have found it, because its copies are in other runs than at the source. One
/// with the `position` 0 ends at the first sweep after the import.
pub(crate) fn put_referrer(
    shard: &View<'_>,
    key: &Key,
    mut row: Referred,
    changes: &mut Changes,
) -> Stepped<()> {
    let (referrer, has_ended) = (listed_referrer(key), row.position == 0);
    if row.author != 0 {
        changes.put(listing_key(UserId(row.author).key().0, &referrer), &());
    }
    if let Some(old) = shard.load::<Referred>(key)? {
        changes.delete(expiry_key(referrer, &old));
    }
    row.imported_ms = if has_ended {
        0
    } else {
        shard.context.ts_ms + IMPORT_MS
    };
    if row.author != 0 || has_ended {
        row.version = FOUND;
        let expiry = CopyGone {
            message: referrer,
            version: FOUND,
            reader: 0,
        };
        changes.put(expiry_key(referrer, &row), &expiry);
    }
    row.position = shard.context.position;
    changes.put(*key, &row);
    Ok(())
}

/// Removes a referrer without telling its files, whose counts are imported too. A listing goes with its referrer.
pub(crate) fn remove_referrer(key: &Key, row: &Row, changes: &mut Changes) -> Stepped<()> {
    let referrer = listed_referrer(key);
    if *key == rows::referrer_key(&referrer) {
        changes.delete(*key);
        let row: Referred = keys::decode(key, row)?;
        changes.delete(expiry_key(referrer, &row));
        if row.author != 0 {
            changes.delete(listing_key(UserId(row.author).key().0, &referrer));
        }
    }
    Ok(())
}
