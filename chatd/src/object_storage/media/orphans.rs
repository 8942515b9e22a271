//! Removes erased users' files that no row names. A restore leaves such files: those that were uploaded after
//! the backup, those of a lost shard, and those that a copy had to leave to its source. So does a move to a storage
//! that was filled before a deletion. It also counts the files that a copy has left, before its promotion removes them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
    time::{Duration, UNIX_EPOCH},
};

use chat_proto::{error::Refusal, media::Address};
use chatd_core::base::level::Feature;
use chatd_core::rpc::service::media::{MediaQuery, PAGE_FILES};
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::backup::{BackupStep, Provenance};
use chatd_core::schema::command::media::{ENDED_MS, MediaFile};

use super::Media;
use crate::object_storage::backup_jobs;
use crate::shards::caller::unexpected;
use crate::shards::erasures;

impl Media {
    /// Removes the files that predate their user's erasure, whose time is in `erased_ms`. A later file belongs to a new
    /// user of the same name, whom a newer backup may have.
    pub(crate) async fn remove_orphans(
        &self,
        provenance: &Provenance,
        erased_ms: &BTreeMap<u64, u64>,
    ) -> Result<(), Refusal> {
        // A copy searches for the files of all its erasures when it becomes the owner.
        if !self.is_on() || provenance.role().acts_as_copy() {
            return Ok(());
        }
        self.check_location().await?;
        if *provenance == Provenance::default() && !self.location.has_moved.load(Ordering::Relaxed)
        {
            return Ok(());
        }
        let ownership = &self.ownership;
        let caller = &self.caller;
        let users = erased_ms.keys().copied().collect();
        let found = self.store()?.files_of(users).await;
        let mut has_kept = false;
        for (address, written) in found.map_err(|error| self.failed(error))? {
            let access = ownership.access(ownership.media.as_ref(), caller).await;
            let access = access.map_err(|it| self.owner_unknown(it))?;
            let is_newer = written > UNIX_EPOCH + Duration::from_millis(erased_ms[&address.user]);
            if !(is_newer || access.may_have_unrelated || provenance.source_may_run) {
                self.erase_unless_listed(address).await?;
            } else if !self.is_listed(address).await? {
                tracing::warn!(
                    prefix = format!("files/{:016x}{:016x}", address.user, address.id),
                    is_newer,
                    "an erasure keeps an unknown file, which may belong to a later user of that name or to another cluster"
                );
                has_kept = true;
            }
        }
        if has_kept && caller.check_feature(Feature::Ownership).is_ok() {
            backup_jobs::update(caller, BackupStep::FilesKept(())).await?;
        }
        Ok(())
    }

    /// Removes the erased users' files that a copy from another storage has brought along, unless the storage is shared.
    pub(crate) async fn remove_erased_copies(&self) -> Result<(), Refusal> {
        let (ownership, store) = (&self.ownership, self.store()?);
        let access = ownership
            .access(ownership.media.as_ref(), &self.caller)
            .await;
        let access = access.map_err(|it| self.owner_unknown(it))?;
        if access.may_have_unrelated || !access.shared_with.is_empty() {
            return Ok(());
        }
        let erased = erasures::list(&self.caller, 0).await?;
        let found = store
            .files_of(erased.iter().map(|it| it.user).collect())
            .await;
        for (address, _) in found.map_err(|error| self.failed(error))? {
            if !self.is_listed(address).await? {
                let removed = store.remove(&without_row(address)).await;
                removed.map_err(|error| self.failed(error))?;
            }
        }
        Ok(())
    }

    /// Those of these users who have a file in the storage that no row names.
    pub(crate) async fn with_orphans(
        &self,
        users: BTreeSet<u64>,
    ) -> Result<BTreeSet<u64>, Refusal> {
        let mut owners = BTreeSet::new();
        if self.is_on() {
            let found = self.store()?.files_of(users).await;
            for (address, _) in found.map_err(|error| self.failed(error))? {
                if !owners.contains(&address.user) && !self.is_listed(address).await? {
                    owners.insert(address.user);
                }
            }
        }
        Ok(owners)
    }

    /// A lower bound on the deleted files and those of `erased` users that the storage still has. A shard shows only its
    /// first page of deleted files, so a full page counts as at least one file.
    pub(crate) async fn count_deleted(&self, erased: BTreeSet<u64>) -> Result<usize, Refusal> {
        let Some(store) = &self.store else {
            return Ok(0);
        };
        let (mut deleted, mut counted, mut has_more) = (BTreeSet::new(), BTreeSet::new(), false);
        for shard in Vec::from_iter(self.caller.shards.walk_order()) {
            for query in [MediaQuery::Due, MediaQuery::UsedUntil(ENDED_MS)] {
                let read = self.caller.call(shard, Call::Read(Query::Media(query)));
                let Reply::Media(rows) = read.await? else {
                    return Err(unexpected());
                };
                let gone = rows.files.iter().filter(|it| self.is_gone(it));
                deleted.extend(gone.map(MediaFile::address));
                has_more |= rows.files.len() == PAGE_FILES;
            }
        }
        let users = deleted.iter().map(|it| it.user).chain(erased.clone());
        let stored = store.files_of(users.collect()).await;
        for (address, _) in stored.map_err(|error| self.failed(error))? {
            if deleted.contains(&address)
                || erased.contains(&address.user) && !self.is_kept(address).await?
            {
                counted.insert(address);
            }
        }
        Ok(counted.len().max(has_more.into()))
    }

    async fn is_kept(&self, address: Address) -> Result<bool, Refusal> {
        let file = super::file_at(&self.caller, address).await?;
        Ok(file.is_some_and(|it| !self.is_gone(&it)))
    }

    async fn is_listed(&self, address: Address) -> Result<bool, Refusal> {
        Ok(super::file_at(&self.caller, address).await?.is_some())
    }

    /// Removes a file of an erased user. The erasure itself removes one that has a row.
    pub(crate) async fn erase_unless_listed(&self, address: Address) -> Result<(), Refusal> {
        if self.is_listed(address).await? {
            return Ok(());
        }
        self.erase_bytes(&without_row(address)).await
    }
}

fn without_row(address: Address) -> MediaFile {
    MediaFile {
        user: address.user,
        id: address.id,
        secret: address.secret.to_be_bytes().to_vec().into(),
        ..MediaFile::default()
    }
}
