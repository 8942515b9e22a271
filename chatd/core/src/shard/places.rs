//! Records in shard 0 where the media files are, and which earlier storage and removed disks still hold data.

use chat_proto::error::Code;

use super::changes::Changes;
use crate::replication::store::{Key, ReadRows, Unreadable};
use crate::schema::command::places::{MediaFound, MediaPlace, Places};
use crate::schema::rows::family;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::view::{Stepped, View, refuse};

const MAX_DISKS: usize = 100;
const MAX_DISK_NAME_BYTES: usize = 253;
/// Older places go unnamed and a longer URL is shortened, so that all fit into one row.
const MAX_EARLIER_PLACES: usize = 5;
const MAX_URL_BYTES: usize = 500;

// The first bytes of sub-keys in the settings family.
const PLACES: u8 = 0x25;
const DISK: u8 = 0x26;

fn key() -> Key {
    Key::new(keys::SHARD.0, family::SETTINGS, &[PLACES])
}

fn disk_key(index: u32) -> Key {
    let sub = [&[DISK][..], &index.to_be_bytes()].concat();
    Key::new(keys::SHARD.0, family::SETTINGS, &sub)
}

/// The row, and the names of the removed disks.
pub(super) fn state(store: &impl ReadRows) -> Result<(Option<Places>, Vec<String>), Unreadable> {
    let places: Option<Places> = store.load(&key())?;
    let mut disks = Vec::new();
    for index in 0..places.as_ref().map_or(0, |it| it.disk_count) {
        disks.extend(store.load::<String>(&disk_key(index))?);
    }
    Ok((places, disks))
}

/// Replaces the list of removed disks.
pub(super) fn set_disks(shard: &View<'_>, names: &[String], changes: &mut Changes) -> Stepped<()> {
    let is_valid = |name: &String| {
        (1..=MAX_DISK_NAME_BYTES).contains(&name.len()) && !name.contains(char::is_control)
    };
    if names.len() > MAX_DISKS || !names.iter().all(is_valid) {
        let limits = format!(
            "name at most {MAX_DISKS} disks, each with 1 to {MAX_DISK_NAME_BYTES} bytes and no control characters"
        );
        return refuse(Code::InvalidArgument, limits);
    }
    let places = shard.load(&key())?.unwrap_or_default();
    put_with_disks(places, names, shard.context.ts_ms, changes);
    Ok(())
}

fn put_with_disks(mut places: Places, names: &[String], now_ms: u64, changes: &mut Changes) {
    let old_count = std::mem::take(&mut places.disk_count);
    for name in names {
        changes.put(disk_key(places.disk_count), name);
        places.disk_count += 1;
    }
    for index in places.disk_count..old_count {
        changes.delete(disk_key(index));
    }
    if names.is_empty() {
        places.disks_left_ms = 0;
    } else if old_count == 0 {
        places.disks_left_ms = now_ms;
    }
    changes.put(key(), &places);
}

/// Records the storage of the media files, and the previous one if files stay there.
pub(super) fn set_media(
    shard: &View<'_>,
    found: &MediaFound,
    changes: &mut Changes,
) -> Stepped<()> {
    let mut places: Places = shard.load(&key())?.unwrap_or_default();
    let MediaPlace { digest, url } = &found.place;
    // A node without a storage may not have seen the record of one that has a storage.
    if *digest == 0 && places.media.is_some() {
        return Ok(());
    }
    let old = places.media.replace(MediaPlace {
        digest: *digest,
        url: url[..url.floor_char_boundary(MAX_URL_BYTES)].to_owned(),
    });
    let earlier = &mut places.earlier_media;
    earlier.extend(old.filter(|_| found.leaves_files));
    earlier.retain(|it| it.digest != *digest);
    earlier.drain(..earlier.len().saturating_sub(MAX_EARLIER_PLACES));
    if earlier.is_empty() {
        places.media_left_ms = 0;
    } else if places.media_left_ms == 0 {
        places.media_left_ms = shard.context.ts_ms;
    }
    places.generation = found.generation;
    places.has_files |= found.has_files;
    changes.put(key(), &places);
    Ok(())
}

/// Records that an upload is about to begin.
pub(super) fn note_upload(shard: &View<'_>, changes: &mut Changes) -> Stepped<()> {
    let mut places: Places = shard.load(&key())?.unwrap_or_default();
    places.has_files = true;
    changes.put(key(), &places);
    Ok(())
}

/// Forgets the earlier storage and the removed disks. Before feature level 7 there is no row, and it writes nothing.
pub(super) fn forget(shard: &View<'_>, changes: &mut Changes) -> Stepped<()> {
    if let Some(mut places) = shard.load::<Places>(&key())? {
        (places.earlier_media, places.media_left_ms) = (Vec::new(), 0);
        put_with_disks(places, &[], shard.context.ts_ms, changes);
    }
    Ok(())
}
