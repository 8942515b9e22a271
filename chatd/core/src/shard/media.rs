//! Keeps the rows of uploaded files and their users' quotas.
//!
//! | family | inbox | sub | value |
//! | --- | --- | --- | --- |
//! | 15 file | user | id u64 | `MediaFile` |
//! | 16 usage | user | – | `MediaUsage`; absent if the user has no file |
//! | 135 removal | 0 | due_ms u64 · user u64 · id u64 | `Removal` |
//!
//! A file has a removal row unless it is stored. Its own row is deleted only after its bytes, so the
//! store never holds a file that no row names.

use chat_wire::{error::Code, ids::UserId};
use prost::Message;

use super::{
    changes::Changes,
    effects::Answer,
    keys,
    queue::rows,
    view::{Stepped, Stop, View, refuse, user},
};
use crate::{
    command::{MediaChange, MediaFile, MediaReservation, MediaState, MediaStep},
    service::{
        Reply,
        media::{MediaQuery, MediaRows, MediaUsage, PAGE_FILES},
    },
    store::{Direction, Key, Range, ReadRows, Unreadable},
};

const FILE: u8 = 15;
const USAGE: u8 = 16;
const REMOVAL: u8 = 135;

/// The value of a removal row, which names its file.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
struct Removal {
    #[prost(fixed64, tag = "1")]
    user: u64,
    #[prost(fixed64, tag = "2")]
    id: u64,
}

fn file_key(user: u64, id: u64) -> Key {
    Key::new(UserId(user).key().0, FILE, &id.to_be_bytes())
}

fn usage_key(user: u64) -> Key {
    Key::new(UserId(user).key().0, USAGE, &[])
}

fn removal_key(file: &MediaFile) -> Key {
    rows::key(REMOVAL, &[file.due_ms, file.user, file.id])
}

/// Applies a change, and answers with the file as it is afterwards.
pub(super) fn change(shard: &View<'_>, change: &MediaChange, changes: &mut Changes) -> Stepped<()> {
    shard.ready()?;
    shard.owns(user(change.user)?.key())?;
    let old: Option<MediaFile> = shard.read(&file_key(change.user, change.id))?;
    let mut usage: MediaUsage = shard.read(&usage_key(change.user))?.unwrap_or_default();
    let new = match (&change.step, old.clone()) {
        (None, _) => return refuse(Code::InvalidArgument, "the request changes nothing"),
        (Some(MediaStep::Create(reservation)), None) => {
            Some(create(shard, change, reservation, usage)?)
        }
        (Some(step), Some(file)) if file.secret == change.secret => {
            advance(file, step, shard.context.ts_ms)
        }
        (Some(_), other) => other,
    };
    if new != old {
        if let Some(old) = &old {
            subtract(old, &mut usage, changes);
        }
        match &new {
            Some(new) => add(new, &mut usage, changes),
            None => changes.delete(file_key(change.user, change.id)),
        }
        match usage.files {
            0 => changes.delete(usage_key(change.user)),
            _ => changes.put(usage_key(change.user), &usage),
        }
    }
    let files = new.into_iter().collect();
    changes.answer(Answer::Service(Reply::Media(MediaRows { files, usage })));
    Ok(())
}

fn create(
    shard: &View<'_>,
    change: &MediaChange,
    reservation: &MediaReservation,
    usage: MediaUsage,
) -> Stepped<MediaFile> {
    super::erasure::check_open(shard, UserId(change.user).key())?;
    let admitted = usage.admits(reservation.size_bytes, reservation.quota_bytes);
    admitted.map_err(Stop::Refused)?;
    let file = MediaFile {
        user: change.user,
        id: change.id,
        secret: change.secret.clone(),
        size_bytes: reservation.size_bytes,
        mime_type: reservation.mime_type.clone(),
        name: reservation.name.clone(),
        multipart_id: reservation.multipart_id.clone(),
        created_ms: shard.context.ts_ms,
        state: MediaState::Uploading.into(),
        due_ms: shard.context.ts_ms.saturating_add(reservation.timeout_ms),
    };
    // Later states add a few bytes to the row.
    if file.id == 0 || file.secret.len() != 16 || file.encoded_len() > keys::MAX_VALUE_BYTES / 2 {
        return refuse(
            Code::InvalidArgument,
            "the file's id or secret is missing, or its fields are too long",
        );
    }
    Ok(file)
}

/// The file after a step, or `None` if its row is deleted.
fn advance(mut file: MediaFile, step: &MediaStep, now_ms: u64) -> Option<MediaFile> {
    match (step, file.state()) {
        (MediaStep::Finish(()), MediaState::Uploading) => {
            file.set_state(MediaState::Stored);
            file.multipart_id.clear();
            file.due_ms = 0;
        }
        (MediaStep::Delete(()), MediaState::Uploading | MediaState::Stored)
        | (MediaStep::Expire(()), MediaState::Uploading) => {
            file.set_state(MediaState::Deleting);
            file.due_ms = now_ms;
        }
        (MediaStep::Forget(()), MediaState::Deleting) => return None,
        _ => {}
    }
    Some(file)
}

fn add(file: &MediaFile, usage: &mut MediaUsage, changes: &mut Changes) {
    usage.bytes += file.size_bytes;
    usage.files += 1;
    usage.uploads += u32::from(file.state() == MediaState::Uploading);
    changes.put(file_key(file.user, file.id), file);
    if file.state() != MediaState::Stored {
        let (user, id) = (file.user, file.id);
        changes.put(removal_key(file), &Removal { user, id });
    }
}

fn subtract(file: &MediaFile, usage: &mut MediaUsage, changes: &mut Changes) {
    usage.bytes = usage.bytes.saturating_sub(file.size_bytes);
    usage.files = usage.files.saturating_sub(1);
    let uploads = u32::from(file.state() == MediaState::Uploading);
    usage.uploads = usage.uploads.saturating_sub(uploads);
    if file.state() != MediaState::Stored {
        changes.delete(removal_key(file));
    }
}

fn page<M: Message + Default>(
    store: &impl ReadRows,
    from: Key,
    to: Key,
) -> Result<Vec<M>, Unreadable> {
    let rows = store.range(&Range {
        from,
        to,
        direction: Direction::Rising,
        limit: PAGE_FILES,
        body_bytes: 0,
    })?;
    rows.iter()
        .map(|(key, row)| keys::decode(key, row))
        .collect()
}

/// Answers a query at the time `now_ms`.
pub(super) fn query(
    store: &impl ReadRows,
    query: MediaQuery,
    now_ms: u64,
) -> Result<MediaRows, Unreadable> {
    let mut found = MediaRows::default();
    match query {
        MediaQuery::File { user, id } => {
            found.files.extend(keys::load(store, &file_key(user, id))?)
        }
        MediaQuery::List {
            after: u64::MAX, ..
        } => {}
        MediaQuery::List { user, after } => {
            found.files = page(store, file_key(user, after + 1), file_key(user, u64::MAX))?;
        }
        MediaQuery::Due => {
            let until = rows::key(REMOVAL, &[now_ms, u64::MAX, u64::MAX]);
            for Removal { user, id } in page(store, rows::key(REMOVAL, &[]), until)? {
                found.files.extend(keys::load(store, &file_key(user, id))?);
            }
        }
    }
    if let MediaQuery::File { user, .. } | MediaQuery::List { user, .. } = query {
        found.usage = keys::load(store, &usage_key(user))?.unwrap_or_default();
    }
    Ok(found)
}

#[cfg(test)]
mod tests;
