//! Records in shard 0 where the media files are, and which earlier storage and removed disks still hold data.

use chat_proto::error::Code;

use super::changes::Changes;
use crate::replication::store::{Key, ReadRows, Unreadable};
use crate::schema::command::places::{
    MediaFound, MediaPlace, MediaSearched, Places, SameMedia, SeenPlaces,
};
use crate::schema::rows::family;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::view::{Stepped, View, refuse};

const MAX_DISKS: usize = 100;
const MAX_DISK_NAME_BYTES: usize = 253;
/// Older places go unnamed and a longer URL is shortened, so that all fit into one row.
const MAX_EARLIER_PLACES: usize = 5;
const MAX_URL_BYTES: usize = 500;
/// The most further names of one storage. The oldest gives way.
const MAX_OTHER_NAMES: usize = 48;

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
    put_with_disks(places, names, changes);
    Ok(())
}

fn put_with_disks(mut places: Places, names: &[String], changes: &mut Changes) {
    let old_count = std::mem::take(&mut places.disk_count);
    for name in names {
        changes.put(disk_key(places.disk_count), name);
        places.disk_count += 1;
    }
    for index in places.disk_count..old_count {
        changes.delete(disk_key(index));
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
    let old_digest = places.media.as_ref().map_or(0, |it| it.digest);
    if found.replaces.is_some_and(|it| it != old_digest) {
        return Ok(());
    }
    if old_digest != *digest {
        places.previous_names = std::mem::take(&mut places.other_names);
        places.previous_names.push(old_digest);
        places.has_moved |= old_digest != 0;
        places.probe = found.probe;
    }
    places.needs_search = found.needs_search;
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

/// Records that the last move has only changed the name of the storage.
pub(super) fn add_name(shard: &View<'_>, same: SameMedia, changes: &mut Changes) -> Stepped<()> {
    let places: Option<Places> = shard.load(&key())?;
    let Some(mut places) = places.filter(|it| it.probe == same.probe) else {
        return Ok(());
    };
    let mut added = vec![same.digest];
    if places.previous_names.contains(&same.digest) {
        added = std::mem::take(&mut places.previous_names);
    }
    places
        .earlier_media
        .retain(|it| !added.contains(&it.digest));
    if places.earlier_media.is_empty() {
        places.media_left_ms = 0;
    }
    added.retain(|it| !places.is_media(*it));
    let names = &mut places.other_names;
    names.extend(added);
    names.drain(..names.len().saturating_sub(MAX_OTHER_NAMES));
    changes.put(key(), &places);
    Ok(())
}

/// Records the result of the search for every file.
pub(super) fn end_search(
    shard: &View<'_>,
    search: MediaSearched,
    changes: &mut Changes,
) -> Stepped<()> {
    let places: Option<Places> = shard.load(&key())?;
    let Some(mut places) = places.filter(|it| it.needs_search && it.is_media(search.digest)) else {
        return Ok(());
    };
    places.needs_search = false;
    if search.lacks_files && places.earlier_media.is_empty() {
        let url = "a `media.url` from before feature level 7".to_owned();
        places.earlier_media.push(MediaPlace { digest: 0, url });
        // The time of that move is unknown, so every receipt waits.
        places.media_left_ms = 1;
    }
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

/// Whether every earlier storage and removed disk is among these.
pub(super) fn are_seen(shard: &View<'_>, seen: &SeenPlaces) -> Result<bool, Unreadable> {
    let places: Places = shard.load(&key())?.unwrap_or_default();
    for index in 0..places.disk_count {
        if shard
            .load(&disk_key(index))?
            .is_some_and(|it| !seen.disks.contains(&it))
        {
            return Ok(false);
        }
    }
    Ok((places.earlier_media.iter()).all(|it| seen.earlier_media.contains(&it.digest)))
}

/// Forgets the earlier storage and the removed disks. Before feature level 7 there is no row, and it writes nothing.
pub(super) fn forget(shard: &View<'_>, changes: &mut Changes) -> Stepped<()> {
    if let Some(mut places) = shard.load::<Places>(&key())? {
        // Until the search has ended, the earlier storage may have the only copy of a file.
        if !places.needs_search {
            (places.earlier_media, places.media_left_ms) = (Vec::new(), 0);
        }
        put_with_disks(places, &[], changes);
    }
    Ok(())
}
