//! Decides when the archive is brought up to date: regularly, and before the app stops.

use std::{convert::Infallible, sync::atomic::Ordering, time::Duration};

use tokio::time::sleep;

use super::{Archive, KEY, Key};
use crate::{
    error::{ChatError, Result},
    shared::{Retries, Shared},
    store::Db,
};

/// A session first serves the screen.
const FIRST_BACKUP_AFTER: Duration = Duration::from_secs(5);
const BACKUP_INTERVAL: Duration = Duration::from_mins(5);

/// Whether the archive lacks a change that it can take.
pub(crate) fn is_outdated(db: &Db<'_>, shared: &Shared) -> Result<bool> {
    Ok(!shared.is_archive_refused.load(Ordering::Relaxed)
        && db.setting::<Key>(KEY)?.is_some()
        && db.has_changed_chunks()?)
}

/// Whether the device has a recovery key, and a change or a message that the archive lacks.
pub(crate) fn is_incomplete(db: &Db<'_>) -> Result<bool> {
    Ok(has_key(db)? && (db.has_changed_chunks()? || awaits_own_messages(db)?))
}

/// Whether the archive is incomplete, or the device has a recovery key and something left to send.
pub(crate) fn may_become_incomplete(db: &Db<'_>) -> Result<bool> {
    Ok(is_incomplete(db)? || has_key(db)? && db.queued_count()? > 0)
}

pub(crate) fn has_key(db: &Db<'_>) -> Result<bool> {
    Ok(db.setting::<Key>(KEY)?.is_some())
}

/// Whether the archive will need an encrypted message that the server has accepted, and whose event has not arrived.
pub(crate) fn awaits_own_messages(db: &Db<'_>) -> Result<bool> {
    if !has_key(db)? {
        return Ok(false);
    }
    let mut accepted = db.accepted_items()?.into_iter();
    accepted.try_fold(false, |awaits, it| {
        Ok(awaits || db.row(it.conversation())?.is_encrypted)
    })
}

/// Resolves when the app is about to stop, and the archive is outdated.
async fn urgent(shared: &Shared) -> Result<()> {
    let is_urgent = |db: &Db<'_>| {
        Ok(
            (shared.is_finishing() && is_outdated(db, shared)? && !awaits_own_messages(db)?)
                .then_some(()),
        )
    };
    shared.store.wait(is_urgent).await
}

pub(crate) async fn back_up_regularly(shared: &Shared) -> Result<Infallible> {
    let mut retries = Retries::default();
    loop {
        let key = shared.store.wait(|db| db.setting::<Key>(KEY)).await?;
        tokio::select! {
            () = sleep(FIRST_BACKUP_AFTER) => {}
            urgent = urgent(shared) => urgent?,
        }
        let mut connection = 0;
        let link = shared.connected_after(&mut connection).await;
        let result = async { Archive::read(shared, &link).await?.back_up().await }.await;
        shared.is_archive_refused.store(
            result.as_ref().is_err_and(ChatError::is_final),
            Ordering::Relaxed,
        );
        shared.store.notify();
        let result = result
            .inspect_err(|error| tracing::warn!(%error, "the recovery archive is not up to date"));
        let has_failed = retries.check(result).await?.is_none();
        let due = async {
            sleep(BACKUP_INTERVAL - FIRST_BACKUP_AFTER).await;
            shared
                .store
                .wait(|db| {
                    // Another connection may lead to a cluster that was restored.
                    let is_doubtful = has_failed || shared.connection.borrow().number != connection;
                    Ok((is_doubtful || db.has_changed_chunks()?).then_some(()))
                })
                .await
        };
        let replaced = shared
            .store
            .wait(|db| Ok((db.setting(KEY)? != Some(key)).then_some(())));
        tokio::select! {
            due = due => due?,
            replaced = replaced => replaced?,
            urgent = urgent(shared) => urgent?,
        }
    }
}
