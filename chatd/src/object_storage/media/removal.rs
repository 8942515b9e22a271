//! Removes files: one on request, all of a user, and those that are due in the shards that
//! this node leads. It also lists a user's files for an export.

use chat_proto::{
    error::{Code, Refusal},
    frame,
    ids::{ShardId, UserId},
    media::Address,
};
use chatd_core::rpc::service::media::{MediaQuery, PAGE_FILES};
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::backup::Role;
use chatd_core::schema::command::media::{MediaFile, MediaState, MediaStep};
use futures_util::future::try_join_all;

use super::{Media, file_at, not_found};
use crate::shards::caller::unexpected;

/// Who else may need the bytes of this cluster's files.
#[derive(PartialEq)]
enum SharedWith {
    Nobody,
    /// The cluster is a copy, and the bytes are its source's.
    Source,
    /// A related cluster shares the store. The bytes are removed once that cluster is known to be gone.
    Relative,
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
        self.check_location().await?;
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

    /// Removes the withdrawn files of a shard, and its unfinished uploads after their timeout. It also completes interrupted deletions.
    pub(crate) async fn remove_due(&self, shard: ShardId) -> Result<(), Refusal> {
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
    pub(super) async fn rows_after(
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
        let kept = files.iter().filter(|file| !self.is_gone(file));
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
        self.check_location().await?;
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
