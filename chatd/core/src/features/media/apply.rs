//! Records the steps in the life of a file.
//!
//! A file has a removal row unless it is stored for good. Its own row is deleted only after its bytes, so the store
//! never holds a file that no row names.

use chat_proto::{
    error::Code,
    ids::{ConversationId, UserId},
};
use prost::Message;

use super::rows::{Removal, displaced_key, file_key, removal_keys, usage_key};
use crate::access::{Actor, UseInbox, UseRight, authorize, masks};
use crate::rpc::service::Reply;
use crate::rpc::service::media::{MediaRows, MediaUsage};
use crate::schema::command::media::{
    ENDED_MS, FileReport, MediaChange, MediaFile, MediaReservation, MediaState, MediaStep,
    find_address,
};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::policy::Right;
use crate::schema::rows::removed::ALL_IDS;
use crate::schema::view::{Stepped, View, refuse, user};
use crate::shard::changes::Changes;
use crate::shard::purge;

pub(crate) mod found;
pub(crate) mod lifetime;
pub(crate) mod moved;
pub(crate) mod references;
pub(crate) mod referrers;
pub(crate) mod sweep;
pub(crate) mod uses;

/// Applies a change, and answers with the file as it is afterwards.
pub(crate) fn change(shard: &View<'_>, change: &MediaChange, changes: &mut Changes) -> Stepped<()> {
    shard.owns(user(change.user)?.key())?;
    let mut old = load(shard, change.user, change.id, &change.secret)?;
    let mut usage: MediaUsage = shard.load(&usage_key(change.user))?.unwrap_or_default();
    if let Some(MediaStep::Create(_)) = change.step
        && shard.context.rules.binds_files()
        && let Some(reported) = old.take_if(|it| it.is_withdrawn && it.secret != change.secret)
    {
        // The uploader must not learn of the report, so the id is free as after any deletion.
        let displaced = MediaFile {
            is_displaced: true,
            ..reported.clone()
        };
        subtract(&reported, &mut usage, changes);
        add(&displaced, &mut usage, changes);
    }
    if let Some(file) = old.as_ref().filter(|it| it.used_ms == ENDED_MS) {
        let through = masks::of(shard).deleted_through(ConversationId(file.group))?;
        lifetime::release(shard, file.group, through, 0, changes)?;
    }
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
    if let (Some(file), None) = (&old, &new)
        && shard.context.rules.counts_file_references()
        && !file.name.is_empty()
    {
        purge::schedule_texts(
            shard,
            [file.subject().map_or(ALL_IDS, |id| id..=id)],
            changes,
        )?;
    }
    if new != old {
        replace(change.user, old.as_ref(), new.as_ref(), &mut usage, changes);
    }
    let files = new.into_iter().collect();
    changes.reply(Reply::Media(MediaRows {
        files,
        usage,
        last_inbox: None,
    }));
    Ok(())
}

/// The file with this id and secret, or else the one that has the id.
fn load(shard: &View<'_>, user: u64, id: u64, secret: &[u8]) -> Stepped<Option<MediaFile>> {
    let file: Option<MediaFile> = shard.load(&file_key(user, id))?;
    if secret.len() != 16 || file.as_ref().is_some_and(|it| it.secret == secret) {
        return Ok(file);
    }
    Ok(shard.load(&displaced_key(user, id, secret))?.or(file))
}

/// Changes the lifetime of a file, which leaves its user's usage as it is.
fn update(
    shard: &View<'_>,
    old: &MediaFile,
    changes: &mut Changes,
    change: impl FnOnce(&mut MediaFile),
) {
    let (mut new, mut unused) = (old.clone(), MediaUsage::default());
    change(&mut new);
    if shard.context.rules.counts_file_references() {
        (new.changed_at, new.changed_ms) = (shard.context.position, shard.context.ts_ms);
    }
    subtract(old, &mut unused, changes);
    add(&new, &mut unused, changes);
}

/// Counts a report that names a file, or its resolution.
pub(crate) fn count_report(
    shard: &View<'_>,
    report: &FileReport,
    changes: &mut Changes,
) -> Stepped<()> {
    let Some(address) = find_address(&report.address) else {
        return Ok(());
    };
    let old = load(
        shard,
        address.user,
        address.id,
        &address.secret.to_be_bytes(),
    )?;
    let Some(old) = old.filter(|it| it.address() == address) else {
        return Ok(());
    };
    let reports = old
        .reports
        .saturating_add_signed(if report.is_resolved { -1 } else { 1 });
    let new = MediaFile {
        reports,
        ..old.clone()
    };
    let new = if new.is_withdrawn {
        advance(new, &MediaStep::Withdraw(()), shard.context.ts_ms)
    } else {
        Some(new)
    };
    let mut usage = shard.load(&usage_key(old.user))?.unwrap_or_default();
    replace(old.user, Some(&old), new.as_ref(), &mut usage, changes);
    Ok(())
}

/// Writes the change of a file's row, with its removal row and its user's usage.
fn replace(
    user: u64,
    old: Option<&MediaFile>,
    new: Option<&MediaFile>,
    usage: &mut MediaUsage,
    changes: &mut Changes,
) {
    if let Some(old) = old {
        subtract(old, usage, changes);
        if new.is_none() {
            changes.delete(Removal::of(old).file_key());
        }
    }
    if let Some(new) = new {
        add(new, usage, changes);
    }
    match usage.files {
        0 => changes.delete(usage_key(user)),
        _ => changes.put(usage_key(user), usage),
    }
}

fn create(
    shard: &View<'_>,
    change: &MediaChange,
    reservation: &MediaReservation,
    usage: MediaUsage,
) -> Stepped<MediaFile> {
    let owner = UserId(change.user);
    authorize(shard, Actor::owner(owner), UseInbox, owner)?;
    if let Some(profile) = shard.load::<keys::Profile>(&keys::profile(owner.key()))? {
        let app = String::from_utf8_lossy(&profile.app);
        authorize(
            shard,
            Actor::new(UserId(profile.user), &app),
            UseRight(shard.context.rules),
            Right::Upload,
        )?;
    }
    let may_expire = shard.context.rules.binds_files();
    let usage = if may_expire {
        usage.as_shown(reservation.quota_bytes)
    } else {
        usage
    };
    usage.admits(reservation.size_bytes, reservation.quota_bytes)?;
    let mut file = MediaFile {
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
        may_expire,
        is_counted: shard.context.rules.counts_file_references(),
        ..MediaFile::default()
    };
    if may_expire && reservation.conversation != 0 {
        file.used_ms = shard.context.ts_ms;
        file.group = lifetime::group_of(reservation.conversation);
    }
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
            if file.used_ms > ENDED_MS {
                file.used_ms = now_ms;
            }
        }
        (MediaStep::WithdrawUnused(ms), MediaState::Stored)
            if *ms == file.used_ms && file.references == 0 =>
        {
            return advance(file, &MediaStep::Withdraw(()), now_ms);
        }
        (MediaStep::Withdraw(()), MediaState::Stored) if file.reports > 0 => {
            file.is_withdrawn = true
        }
        (
            MediaStep::Delete(()) | MediaStep::Withdraw(()),
            MediaState::Uploading | MediaState::Stored,
        )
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
    usage.withdrawn_bytes += file.size_bytes * u64::from(file.is_withdrawn);
    usage.files += 1;
    usage.uploads += u32::from(file.state() == MediaState::Uploading);
    let removal = Removal::of(file);
    changes.put(removal.file_key(), file);
    removal_keys(file).for_each(|key| changes.put(key, &removal));
}

fn subtract(file: &MediaFile, usage: &mut MediaUsage, changes: &mut Changes) {
    usage.bytes = usage.bytes.saturating_sub(file.size_bytes);
    usage.withdrawn_bytes = usage
        .withdrawn_bytes
        .saturating_sub(file.size_bytes * u64::from(file.is_withdrawn));
    usage.files = usage.files.saturating_sub(1);
    let uploads = u32::from(file.state() == MediaState::Uploading);
    usage.uploads = usage.uploads.saturating_sub(uploads);
    removal_keys(file).for_each(|key| changes.delete(key));
}
