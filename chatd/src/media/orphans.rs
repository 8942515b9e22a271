//! Removes erased users' files that no row names. Only a restore leaves such files: those that were uploaded after
//! the backup, those of a lost shard, and those that a copy had to leave to its source.

use std::{
    collections::BTreeMap,
    time::{Duration, UNIX_EPOCH},
};

use chat_proto::error::Refusal;
use chatd_core::{
    command::backup::{Provenance, Role},
    features::media::command::MediaFile,
};

use super::Media;

impl Media {
    /// `erased_ms` has the time of each user's erasure. A later file belongs to a new user of the same name, whom a
    /// newer backup may have.
    pub(crate) async fn remove_orphans(
        &self,
        erased_ms: &BTreeMap<u64, u64>,
    ) -> Result<(), Refusal> {
        let (ownership, caller) = (&self.ownership, &self.caller);
        let provenance = &ownership.standing(caller).await?.provenance;
        // A cluster searches for the files of all its erasures when it becomes the owner.
        if !self.is_on() || *provenance == Provenance::default() || provenance.role() != Role::Owner
        {
            return Ok(());
        }
        let users = erased_ms.keys().copied().collect();
        let found = self.store()?.files_of(users).await;
        for (address, written) in found.map_err(|error| self.failed(error))? {
            let rows = self.rows(address.user, address.id).await?.files;
            if rows.iter().any(|it| it.address() == address) {
                continue;
            }
            let access = ownership.access(ownership.media.as_ref(), caller).await;
            let is_newer = written > UNIX_EPOCH + Duration::from_millis(erased_ms[&address.user]);
            if is_newer
                || access
                    .map_err(|it| self.owner_unknown(it))?
                    .may_have_unrelated
            {
                let prefix = format!("files/{:016x}{:016x}", address.user, address.id);
                tracing::warn!(
                    prefix,
                    is_newer,
                    "an erasure keeps an unknown file, which may belong to a later user of that name or to another cluster"
                );
                continue;
            }
            let file = MediaFile {
                user: address.user,
                id: address.id,
                secret: address.secret.to_be_bytes().to_vec().into(),
                ..MediaFile::default()
            };
            self.erase_bytes(&file).await?;
        }
        Ok(())
    }
}
