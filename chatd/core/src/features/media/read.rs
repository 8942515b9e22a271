//! Reads a user's files, a shard's files, and the files whose removal is due.

use chat_proto::{ids::UserId, media::Address};
use prost::Message;

use crate::schema::rows::queue::decode_rows;

use super::rows::{
    Removal, USED, copies_through, displaced_key, file_key, first_release, found_until,
    unused_until, usage_key,
};
use crate::access::relations;
use crate::base::plant::is_planted;
use crate::replication::store::{Key, ReadRows, Unreadable};
use crate::rpc::service::media::{MediaQuery, MediaRows, PAGE_FILES};
use crate::schema::command::media::{ENDED_MS, MediaFile, MediaState};
use crate::schema::rows::family::{FILE, MEDIA_REMOVAL};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::progress::progress;

/// The most inboxes that one query searches for files. Each takes two seeks.
const PAGE_INBOXES: usize = 128;

fn page<M: Message + Default>(
    store: &impl ReadRows,
    from: Key,
    to: Key,
) -> Result<Vec<M>, Unreadable> {
    let rows = store.range(&keys::headers(from, to, PAGE_FILES))?;
    rows.iter()
        .map(|(key, row)| keys::decode(key, row))
        .collect()
}

/// A page of the files whose removal rows begin with a number in this range.
fn listed(store: &impl ReadRows, first: u64, last: u64) -> Result<Vec<MediaFile>, Unreadable> {
    let [from, to] =
        [[first, 0, 0], [last, u64::MAX, u64::MAX]].map(|it| keys::of_shard(MEDIA_REMOVAL, &it));
    let mut files = Vec::new();
    for removal in page::<Removal>(store, from, to)? {
        files.extend(store.load(&removal.file_key())?);
    }
    Ok(files)
}

fn owners(store: &impl ReadRows, mut after: u64) -> Result<MediaRows, Unreadable> {
    let mut found = MediaRows::default();
    for _ in 0..PAGE_INBOXES {
        let Some(inbox) = keys::next_inbox(store, after)? else {
            return Ok(found);
        };
        let first = keys::headers(Key::first(inbox, FILE), Key::last(inbox, FILE), 1);
        found
            .files
            .extend(decode_rows::<MediaFile>(&store.range(&first)?)?);
        after = inbox;
        if found.files.len() == PAGE_FILES {
            break;
        }
    }
    found.last_inbox = Some(after);
    Ok(found)
}

/// Answers a query at the time `now_ms`.
pub(crate) fn query(
    store: &impl ReadRows,
    query: MediaQuery,
    now_ms: u64,
) -> Result<MediaRows, Unreadable> {
    let mut found = MediaRows::default();
    match query {
        // An erasure lists the files in order to delete them, so only this read hides them.
        MediaQuery::File { user, .. } | MediaQuery::Displaced { user, .. }
            if relations::is_closed(store, UserId(user).key())?
                && !is_planted!(ServesHiddenFiles) => {}
        MediaQuery::File { user, id } => found.files.extend(store.load(&file_key(user, id))?),
        MediaQuery::Displaced {
            user,
            id,
            high,
            low,
        } => {
            let secret = [high, low].map(u64::to_be_bytes);
            found
                .files
                .extend(store.load(&displaced_key(user, id, secret.as_flattened()))?);
        }
        MediaQuery::List {
            after: u64::MAX, ..
        } => {}
        MediaQuery::List { user, after } => {
            let end = |id| displaced_key(user, id, &[u8::MAX; 16]);
            found.files = page(store, file_key(user, after + 1), end(u64::MAX))?;
            // The next page begins with the next id.
            if let Some(last) = found.files.get(PAGE_FILES - 1) {
                let rest = keys::behind(&Removal::of(last).file_key());
                let rest = store.range(&keys::headers(rest, end(last.id), usize::MAX))?;
                found.files.extend(decode_rows::<MediaFile>(&rest)?);
            }
        }
        MediaQuery::Owners { after } => found = owners(store, after)?,
        MediaQuery::Due => found.files = listed(store, 0, now_ms)?,
        MediaQuery::UsedUntil(ms) => found.files = listed(store, USED, USED + ms.min(now_ms))?,
    }
    if let MediaQuery::File { user, .. } | MediaQuery::List { user, .. } = query {
        found.usage = store.load(&usage_key(user))?.unwrap_or_default();
    }
    Ok(found)
}

/// Whether the sweep has references to remove or files to withdraw.
pub(crate) fn needs_sweep(store: &impl ReadRows, expired_ms: u64) -> Result<bool, Unreadable> {
    for range in [
        copies_through(progress(store)?.expired_through, 1),
        found_until(store, expired_ms, 1)?,
        first_release(),
        unused_until(expired_ms.max(ENDED_MS), 1),
    ] {
        if !store.range(&range)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The address and the size of every stored file of a shard. It seeks twice for each inbox.
pub fn stored_files(store: &impl ReadRows) -> Result<Vec<(Address, u64)>, Unreadable> {
    let (mut files, mut after) = (Vec::new(), keys::SHARD.0);
    while let Some(inbox) = keys::next_inbox(store, after)? {
        let mut from = Some(Key::first(inbox, FILE));
        while let Some(first) = from {
            let rows: Vec<MediaFile> = page(store, first, Key::last(inbox, FILE))?;
            let last = rows.get(PAGE_FILES - 1);
            from = last.map(|it| keys::behind(&Removal::of(it).file_key()));
            let stored = rows.iter().filter(|it| it.state() == MediaState::Stored);
            files.extend(stored.map(|it| (it.address(), it.size_bytes)));
        }
        after = inbox;
    }
    Ok(files)
}
