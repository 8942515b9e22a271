//! Removes files: one on request, all of a user, and those that are due in the shards that
//! this node leads. It also lists a user's files for an export.

use std::{sync::Arc, time::Duration};

use chat_proto::{
    error::{Code, Refusal},
    frame,
    ids::{ShardId, UserId},
    media::Address,
};
use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::media::{MediaQuery, PAGE_FILES};
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::backup::Role;
use chatd_core::schema::command::media::{MediaFile, MediaState, MediaStep};
use chatd_core::schema::{command::media::ENDED_MS, settings::RETENTION_PAUSED};
use futures_util::future::try_join_all;

use super::{Media, file_at, not_found};
use crate::base::clock;
use crate::shards::caller::unexpected;

/// The longest pause between two searches for files that are due.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// How far a shard's retention floor can be behind its newest expired message.
const FLOOR_LAG_MS: u64 = 3_600_000;

/// Who else may need the bytes of this cluster's files.
#[derive(PartialEq)]
enum SharedWith {
    Nobody,
    /// The cluster is a copy, and the bytes are its source's.
    Source,
    /// A related cluster shares the store. The bytes are removed once that cluster is known to be gone.
    Relative,
}

/// The time up to which messages have expired, from the retention floor of each shard. A message's copies are in several.
fn cutoff_ms(floors: &[u64], age_ms: u64, now_ms: u64) -> u64 {
    // A quiet shard has nothing to expire. The age counts only as far as some shard has followed it, so that a
    // wrong clock on this node does not delete every file.
    let followed = floors.iter().max().filter(|it| age_ms != 0 && **it != 0);
    let followed_ms = followed.map_or(0, |it| it + FLOOR_LAG_MS);
    let by_age = now_ms.saturating_sub(age_ms).min(followed_ms);
    let everywhere = floors.iter().copied().min().unwrap_or(0);
    by_age.max(everywhere).max(ENDED_MS)
}

impl Media {
    async fn shared_with(&self) -> Result<SharedWith, Refusal> {
        let Some(location) = &self.ownership.media else {
            return Ok(SharedWith::Nobody);
        };
        let standing = self.ownership.standing(&self.caller).await?;
        let access = location
            .access(&standing)
            .await
            .map_err(|error| self.owner_unknown(error))?;
        Ok(match (standing.provenance.role(), access.is_read_only) {
            (Role::Copy, true) => SharedWith::Source,
            (role, false) if role != Role::Unconfirmed && access.shared_with.is_empty() => {
                SharedWith::Nobody
            }
            _ => SharedWith::Relative,
        })
    }

    /// Commits `Delete` or `Expire`, and then removes the bytes and the row. The file is unreachable from
    /// the commit on, and the sweep repeats the rest if it fails, or if another cluster may need the bytes.
    pub(super) async fn remove(&self, file: &MediaFile, step: MediaStep) -> Result<bool, Refusal> {
        let row = self.commit(file, step).await?;
        let Some(file) = row.filter(|row| row.state() == MediaState::Deleting) else {
            return Ok(false);
        };
        if self.shared_with().await? != SharedWith::Nobody {
            return Ok(false);
        }
        self.store()?
            .remove(&file)
            .await
            .map_err(|error| self.failed(error))?;
        self.commit(&file, MediaStep::Forget(())).await?;
        Ok(true)
    }

    /// Deletes the file with this address, and not a later one that has the same id.
    pub(crate) async fn remove_by_address(&self, address: Address) -> Result<(), Refusal> {
        let file = file_at(&self.caller, address)
            .await?
            .ok_or_else(not_found)?;
        self.remove(&file, MediaStep::Delete(())).await.map(drop)
    }

    /// The time up to which the files of messages are no longer needed. While retention is paused, all are needed.
    async fn expired_until_ms(&self) -> Result<Option<u64>, Refusal> {
        let (caller, mut floors) = (self.caller.pinned(), Vec::new());
        let Reply::Settings(settings) = caller.call(SYSTEM, Call::Read(Query::Settings)).await?
        else {
            return Err(unexpected());
        };
        let (age_ms, bytes) = (settings.retention_age_ms, settings.retention_bytes);
        match age_ms | bytes {
            0 => return Ok(Some(ENDED_MS)),
            limits if limits & RETENTION_PAUSED != 0 => return Ok(None),
            _ => {}
        }
        for shard in caller.map().shards() {
            let Reply::Count(ms) = caller.call(shard, Call::Peek(Query::ExpiredBefore)).await?
            else {
                return Err(unexpected());
            };
            floors.push(ms.saturating_sub(1));
        }
        Ok(Some(cutoff_ms(&floors, age_ms, clock::now().unix_ms)))
    }

    /// Withdraws the files of a shard whose last use is not after this time.
    async fn withdraw_unused(&self, shard: ShardId, until_ms: u64) -> Result<(), Refusal> {
        loop {
            let peek = Call::Peek(Query::Media(MediaQuery::UsedUntil(until_ms)));
            let Reply::Media(rows) = self.caller.call(shard, peek).await? else {
                return Err(unexpected());
            };
            if rows.files.is_empty() {
                return Ok(());
            }
            let withdraw = |it| self.commit(it, MediaStep::WithdrawUnused(it.used_ms));
            try_join_all(rows.files.iter().map(withdraw)).await?;
        }
    }

    /// Removes the files of expired messages and deleted groups, and unfinished uploads after their timeout. It also completes interrupted deletions.
    pub(crate) async fn sweep(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL.min(Duration::from_millis(self.upload_timeout_ms)))
                .await;
            if !self.is_on() || self.caller.check_feature(Feature::Media).is_err() {
                continue;
            }
            let shards = &self.caller.shards;
            let led = |shard: &ShardId| shards.peers().leader_elsewhere(*shard).is_none();
            let mut until_ms = None;
            if self.expires_with_messages && self.caller.check_feature(Feature::Backend).is_ok() {
                until_ms = self.expired_until_ms().await.unwrap_or_default();
            }
            for shard in shards.walk_order().filter(led).collect::<Vec<_>>() {
                if let Some(until_ms) = until_ms
                    && let Err(refusal) = self.withdraw_unused(shard, until_ms).await
                {
                    tracing::debug!(%shard, %refusal, "the files of expired messages cannot be withdrawn now");
                }
                if let Err(refusal) = self.sweep_shard(shard).await {
                    tracing::debug!(%shard, %refusal, "unfinished uploads cannot be removed now");
                }
            }
        }
    }

    async fn sweep_shard(&self, shard: ShardId) -> Result<(), Refusal> {
        loop {
            let peek = Call::Peek(Query::Media(MediaQuery::Due));
            let Reply::Media(rows) = self.caller.call(shard, peek).await? else {
                return Err(unexpected());
            };
            let due = rows.files;
            if due.is_empty() || self.shared_with().await? != SharedWith::Nobody {
                return Ok(());
            }
            // One file that cannot be removed must not hold back the rest of its page.
            let mut failure = Ok(());
            let removals = due.iter().map(|it| self.remove(it, MediaStep::Expire(())));
            for (file, removed) in due
                .iter()
                .zip(futures_util::future::join_all(removals).await)
            {
                match removed {
                    Ok(true) if file.state() == MediaState::Uploading => {
                        self.metrics.media.count_upload("expired")
                    }
                    Ok(_) => {}
                    Err(refusal) => failure = Err(refusal),
                }
            }
            if failure.is_err() || due.len() < PAGE_FILES {
                return failure;
            }
        }
    }

    /// A page of a user's rows, and the id after which the next one begins.
    async fn rows_after(
        &self,
        user: UserId,
        after: u64,
    ) -> Result<(Vec<MediaFile>, Option<u64>), Refusal> {
        let files = self.page(user.0, after).await?.files;
        let next = files.get(PAGE_FILES - 1).map(|last| last.id);
        Ok((files, next))
    }

    /// A page of the files and unfinished uploads of a user, and the id after which the next one begins.
    pub(crate) async fn list(
        &self,
        user: UserId,
        after: u64,
    ) -> Result<(Vec<frame::MediaFile>, Option<u64>), Refusal> {
        let (files, next) = self.rows_after(user, after).await?;
        let kept = files.iter().filter(|file| !file.is_deleted());
        Ok((kept.map(|file| self.shown(file)).collect(), next))
    }

    /// Deletes all files of a user. All become unreachable before the store is asked, so the sweep completes
    /// the work if the store is down.
    pub(crate) async fn delete_all(&self, user: UserId) -> Result<(), Refusal> {
        let hide = |file| async move { self.commit(&file, MediaStep::Delete(())).await };
        self.for_each_row(user, hide).await?;
        let remove = |file| async move {
            let Some(file) = hide(file)
                .await?
                .filter(|it| it.state() == MediaState::Deleting)
            else {
                return Ok(None);
            };
            self.erase_bytes(&file).await?;
            self.commit(&file, MediaStep::Forget(())).await
        };
        self.for_each_row(user, remove).await
    }

    /// Removes the bytes of an erased user's file. A copy leaves its source's until it is promoted.
    pub(super) async fn erase_bytes(&self, file: &MediaFile) -> Result<(), Refusal> {
        match self.shared_with().await? {
            SharedWith::Nobody => self
                .store()?
                .remove(file)
                .await
                .map_err(|error| self.failed(error)),
            SharedWith::Source => Ok(()),
            SharedWith::Relative => {
                let kept = "the user's files stay, because another cluster may use them: see `chatctl doctor`";
                Err(Refusal::new(Code::StorageUnavailable, kept))
            }
        }
    }

    /// Runs a step for all rows of a user, one page at a time.
    async fn for_each_row<T, F: Future<Output = Result<T, Refusal>>>(
        &self,
        user: UserId,
        step: impl Fn(MediaFile) -> F,
    ) -> Result<(), Refusal> {
        let mut next = Some(0);
        while let Some(after) = next {
            let files;
            (files, next) = self.rows_after(user, after).await?;
            try_join_all(files.into_iter().map(&step)).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_expire_behind_the_slowest_shard_or_by_an_age_that_a_shard_has_followed() {
        assert_eq!(cutoff_ms(&[100, 900], 0, 10_000), 100);
        assert_eq!(cutoff_ms(&[0, 900], 1_000, 10_000), 9_000);
        assert_eq!(cutoff_ms(&[0, 0], 1_000, 10_000), ENDED_MS);
        assert_eq!(cutoff_ms(&[0, 900], 1_000, u64::MAX), 900 + FLOOR_LAG_MS);
    }
}
