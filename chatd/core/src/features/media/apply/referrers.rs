//! Keeps the list of files that a message or a stored value names, at the shard that commits it. Each change of a list
//! goes to the shards of those files.
//!
//! Invariants:
//! - A list ends when its message is deleted for everyone, or when its last copy is gone.
//! - The readers of a direct message are its two users, even if one has blocked the other. The end of a file must not
//!   reveal a block.
//! - The shards with copies of a group's message are counted by weight. A doubling halves the weight of each shard, so
//!   a parent and its child together report the weight that the home has recorded for the parent.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::{
    error::Code,
    ids::{ShardId, UserId},
    limits::NAMED_FILES,
    media::Address,
};

use crate::features::media::rows::{
    Referred, decode_addresses, encode_addresses, listing_key, referrer_key,
};
use crate::replication::store::Key;
use crate::schema::command::file_references::{
    CopyGone, FOUND, FileReferences, FoundUse, ReferenceChange, Referrer,
};
use crate::schema::command::outbox::Effect;
use crate::schema::rows::family;
use crate::schema::rows::group::Group;
use crate::schema::rows::keys::{Profile, Values as _};
use crate::schema::view::{Stepped, View, refuse};
use crate::shard::changes::Changes;
use crate::shard::outbox::Outboxes;

/// The weight of a shard that has never doubled. A cluster doubles at most 10 times.
const FULL_WEIGHT: u64 = 1 << 16;

fn weight_of_one_shard(shard: &View<'_>) -> u64 {
    FULL_WEIGHT >> shard.map().doublings()
}

/// What a command has written.
#[derive(Clone, Copy)]
pub(super) enum Written {
    /// A message or an edit with this id.
    Message { author: UserId, version: i64 },
    /// A picture, which the backend has chosen if the user is 0.
    Picture(UserId),
    /// Account data or a `custom` field.
    Data,
}

/// Replaces the files of a referrer with those that `content` names.
pub(super) fn set(
    shard: &View<'_>,
    referrer: Referrer,
    written: Written,
    content: &[u8],
    changes: &mut Changes,
) -> Stepped<()> {
    let named: BTreeSet<_> = Address::all_in(content).collect();
    if named.len() > NAMED_FILES {
        let many = format!("a message names at most {NAMED_FILES} uploaded files: send several");
        return refuse(Code::LimitExceeded, many);
    }
    let old: Option<Referred> = shard.load(&referrer_key(&referrer))?;
    if named.is_empty() {
        return old.map_or(Ok(()), |old| end(shard, referrer, &old, changes));
    }
    let mut row = old.unwrap_or_else(|| first_row(shard, referrer, written, changes));
    // A repeated import stores a direct message again once the receiver's copy has expired.
    let is_stored = matches!(written, Written::Message { version, .. } if version == referrer.id);
    if is_stored && referrer.sender != 0 && !row.readers.contains(&referrer.home) {
        row.readers.push(referrer.home);
    }
    let before: BTreeSet<_> = decode_addresses(&row.addresses).collect();
    (row.addresses, row.position) = (encode_addresses(&named), shard.context.position);
    changes.put(referrer_key(&referrer), &row);
    let template = added_by(shard, referrer, shard.context.ts_ms, changes)?;
    let added = entries(
        shard,
        &template,
        named.difference(&before),
        |user| match written {
            Written::Message { author, .. } | Written::Picture(author) if author == user => {
                ReferenceChange::AddedByUploader
            }
            Written::Message { .. } | Written::Picture(_) => ReferenceChange::AddedByOther,
            Written::Data => ReferenceChange::AddedInData,
        },
    );
    if !added.is_empty() {
        Outboxes::push_all(shard, added, changes)?;
    }
    remove(shard, referrer, before.difference(&named), changes)
}

/// Creates the row of a referrer that the scan has found. This is part of a delivery, which a full outbox cannot refuse.
pub(super) fn add_found(shard: &View<'_>, found: &FoundUse, changes: &mut Changes) -> Stepped<()> {
    let (author, version) = (UserId(found.author), FOUND);
    let written = match found.author {
        0 => Written::Data,
        _ => Written::Message { author, version },
    };
    let mut row = first_row(shard, found.referrer, written, changes);
    (row.addresses, row.position) = (found.addresses.clone(), shard.context.position);
    changes.put(referrer_key(&found.referrer), &row);
    let addresses: Vec<_> = decode_addresses(&found.addresses).collect();
    let template = added_by(shard, found.referrer, 0, changes)?;
    let added = entries(shard, &template, &addresses, |user| {
        if user == author {
            ReferenceChange::FoundFromUploader
        } else {
            ReferenceChange::AddedInData
        }
    });
    Outboxes::push_all_without_limit(shard, added, changes)
}

/// The row of a referrer that has named no file so far. A message is also listed under its author, for an erasure.
fn first_row(
    shard: &View<'_>,
    referrer: Referrer,
    written: Written,
    changes: &mut Changes,
) -> Referred {
    let mut row = Referred::default();
    let Written::Message { author, version } = written else {
        return row;
    };
    (row.author, row.version) = (author.0, version);
    // For a note to oneself this is the key of the row, which the caller writes afterwards.
    changes.put(listing_key(author.key().0, &referrer), &());
    if referrer.sender == 0 {
        let copies = changes.writes.iter().filter(|it| {
            it.key.family == family::OUTBOX && it.value.as_ref().is_some_and(|it| it.body.is_some())
        });
        row.weight = (1 + copies.count() as u64) * weight_of_one_shard(shard);
    } else {
        row.readers = vec![referrer.home, referrer.sender];
    }
    row
}

/// Deletes the row of a referrer, and removes its references.
pub(super) fn end(
    shard: &View<'_>,
    referrer: Referrer,
    row: &Referred,
    changes: &mut Changes,
) -> Stepped<()> {
    changes.delete(referrer_key(&referrer));
    if row.author != 0 {
        changes.delete(listing_key(UserId(row.author).key().0, &referrer));
    }
    let addresses: Vec<_> = decode_addresses(&row.addresses).collect();
    remove(shard, referrer, &addresses, changes)
}

/// Records that copies of a message are gone, and ends its references with the last one.
pub(crate) fn lose_copy(shard: &View<'_>, gone: &CopyGone, changes: &mut Changes) -> Stepped<()> {
    let key = referrer_key(&gone.message);
    let row = shard.load::<Referred>(&key)?;
    let Some(mut row) = row.filter(|it| [0, it.version].contains(&gone.version)) else {
        return Ok(());
    };
    row.readers.retain(|it| *it != gone.reader);
    row.weight = row.weight.saturating_sub(weight_of_one_shard(shard));
    if gone.version == FOUND || row.readers.is_empty() && row.weight == 0 {
        return end(shard, gone.message, &row, changes);
    }
    changes.put(key, &row);
    Ok(())
}

/// A full outbox refuses no removal, because a deletion or a delivery may depend on it.
fn remove<'a>(
    shard: &View<'_>,
    referrer: Referrer,
    addresses: impl IntoIterator<Item = &'a Address>,
    changes: &mut Changes,
) -> Stepped<()> {
    let template = FileReferences {
        referrer,
        ..FileReferences::default()
    };
    let removed = entries(shard, &template, addresses, |_| ReferenceChange::Removed);
    Outboxes::push_all_without_limit(shard, removed, changes)
}

/// The fields that all new references of a referrer share. The command may have created the home's inbox or group.
fn added_by(
    shard: &View<'_>,
    referrer: Referrer,
    since_ms: u64,
    changes: &Changes,
) -> Stepped<FileReferences> {
    let [user, group] = [family::PROFILE, family::GROUP].map(|it| Key::first(referrer.home, it));
    let user = changes.written::<Profile>(&user)?.or(shard.load(&user)?);
    let group = changes.written::<Group>(&group)?.or(shard.load(&group)?);
    let app = user.map(|it| it.app).or(group.map(|it| it.app));
    Ok(FileReferences {
        referrer,
        app: app.unwrap_or_default(),
        since_ms,
        ..FileReferences::default()
    })
}

/// One outbox entry for each user who has some of these files.
fn entries<'a>(
    shard: &View<'_>,
    template: &FileReferences,
    addresses: impl IntoIterator<Item = &'a Address>,
    change: impl Fn(UserId) -> ReferenceChange,
) -> Vec<(ShardId, Effect)> {
    let mut by_user = BTreeMap::<_, Vec<_>>::new();
    for address in addresses {
        by_user
            .entry(UserId(address.user))
            .or_default()
            .push(address);
    }
    let entry = |(user, addresses): (UserId, _)| {
        let references = FileReferences {
            addresses: encode_addresses(addresses),
            change: change(user).into(),
            ..template.clone()
        };
        (
            shard.shard_of(user.key()),
            Effect::FileReferences(references),
        )
    };
    by_user.into_iter().map(entry).collect()
}
