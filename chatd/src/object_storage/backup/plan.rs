//! Decides how a backup is written, and which pieces it need not upload.
//!
//! A backup either does a *full check*, for which it lists the destination, or takes the previous backup
//! as its *base* and assumes that the objects of that one exist. Every node derives this by itself.

use anyhow::{Context as _, Result, ensure};
use chatd_core::base::level::Feature;
use chatd_core::schema::command::backup::{BackupJob, BackupOptions, Backups};

use super::contents::{Kind, List};
use crate::object_storage::backup_format::encryption::{BackupKeyError, Keys};
use crate::object_storage::backup_format::layout::{self, Layout, PIECE_BYTES, Piece};
use crate::object_storage::backup_format::manifest::Manifest;
use crate::object_storage::destination::Destination;
use crate::object_storage::repository::{Found, Repository, Sizes, Unusable};
use crate::shards::caller::Caller;

/// The time between full checks. It is below an hour, so that every hourly backup does one.
const MIN_CHECK_INTERVAL_MINUTES: u64 = 55;
/// A full check reads the lists of all backups, so the time grows to a minute for each, up to this.
const MAX_CHECK_INTERVAL_MINUTES: u64 = 23 * 60;
/// In a folder, a full check of a smaller backup costs so little that every backup does one.
const SMALL_BACKUP_BYTES: u64 = 1 << 30;

/// How one backup is written.
pub(super) struct Plan {
    pub(super) layout: Layout,
    /// The backup whose objects are assumed to exist, or `None` for a full check.
    pub(super) base: Option<Manifest>,
    /// The layout and the number of shards of the previous backup.
    pub(super) earlier: Option<(Layout, u16)>,
    /// The layouts in which this cluster or an ancestor may have a copy of a lost media file.
    pub(super) copies: Vec<Layout>,
    /// Set if this node cannot read the previous backup, which may have the last copy of a lost media file.
    pub(super) missing_key: Option<BackupKeyError>,
}

/// The pieces that the destination is known to have, for the segments or the files of one shard.
pub(super) struct Present {
    pub(super) sizes: Sizes,
    /// The base's list of the pieces. Without one they come from a listing, and no others exist.
    base: Option<List>,
}

/// The options of a new backup, from this node's settings.
pub(crate) fn options(destination: &Destination, caller: &Caller) -> Result<Option<BackupOptions>> {
    let key = Keys::read(destination.keys_file.as_deref())?
        .0
        .first()
        .map(|it| it.id);
    let has_format_2 = caller.check_feature(Feature::BackupFormat2).is_ok();
    ensure!(
        has_format_2 || key.is_none(),
        "`backup.encryption_keys_file` needs feature level 5: upgrade all nodes, then run `chatctl \
         cluster finalize`"
    );
    let has_media = destination.included_media(caller).is_some();
    Ok(has_format_2.then_some(BackupOptions { key, has_media }))
}

fn is_check_due(checked_ms: u64, now_ms: u64, backups: u64) -> bool {
    let minutes = backups.clamp(MIN_CHECK_INTERVAL_MINUTES, MAX_CHECK_INTERVAL_MINUTES);
    now_ms.abs_diff(checked_ms) >= minutes * 60_000
}

/// Fails if the newest backup is encrypted, for a node without keys. Its setting was probably lost by mistake.
async fn check_not_encrypted(repository: &Repository, jobs: &Backups) -> Result<()> {
    let lineage = [&jobs.ancestors[..], &[jobs.cluster]].concat();
    let newest = repository.newest(&lineage).await?;
    newest.map(Found::check_key).transpose().context(
        "a backup in clear text must not follow encrypted ones: put `backup.encryption_keys_file` back on every \
         node, or use a new `backup.url`",
    )?;
    Ok(())
}

impl Plan {
    pub(super) async fn of(
        repository: &Repository,
        jobs: &Backups,
        job: &BackupJob,
    ) -> Result<Self> {
        let cluster = jobs.cluster;
        let keys = &repository.keys;
        let key = job.options.and_then(|it| it.key).map(|id| keys.find(id));
        let key = key.transpose().context("a node cannot write the backup")?;
        ensure!(
            key.is_some() || keys.0.is_empty(),
            "the backup would not be encrypted, although a node has `backup.encryption_keys_file`: \
             set it on every node, and finalize feature level 5"
        );
        let layout = match job.options {
            Some(_) => Layout::format_2(cluster, key),
            None => Layout::format_1(cluster),
        };
        let found = match &jobs.last_success {
            Some(last) => repository.read(cluster, last.backup.clone()).await?,
            None => None,
        };
        if layout.key.is_none() && found.as_ref().is_none_or(|it| it.manifest.is_err()) {
            check_not_encrypted(repository, jobs).await?;
        }
        let (previous, missing_key) = match found.map(|it| it.manifest).transpose() {
            Ok(previous) => (previous, None),
            Err(error) => (None, error.downcast().ok()),
        };
        let mut base = None;
        let mut earlier = None;
        if let Some((last, previous)) = jobs.last_success.as_ref().zip(previous) {
            let is_cheap = repository.objects.is_folder() && last.total_bytes < SMALL_BACKUP_BYTES;
            let marker = layout::recheck_marker(cluster, &last.backup);
            earlier = Some((previous.layout.clone(), previous.shard_count()));
            if previous.layout == layout && !is_cheap && repository.size(&marker).await?.is_none() {
                let backups = repository.ids(&[cluster]).await?.len() as u64;
                let damaged_ms = jobs.verified.as_ref().map_or(0, |it| it.damaged_ms);
                base = Some(previous)
                    .filter(|it| it.checked_ms >= damaged_ms)
                    .filter(|it| !is_check_due(it.checked_ms, job.started_ms, backups));
            }
        }
        let mut copies = repository.layouts(&layout);
        for ancestor in jobs.ancestors.iter().rev() {
            copies.extend(repository.layouts(&Layout::format_1(*ancestor)));
        }
        Ok(Self {
            layout,
            base,
            earlier,
            copies,
            missing_key,
        })
    }

    pub(super) async fn present(
        &self,
        repository: &Repository,
        kind: Kind,
        shard: u16,
    ) -> Result<Present> {
        let base = self.base.as_ref().and_then(|it| it.list(kind, shard));
        if let Some(list) = &base {
            match repository.pieces(list).await {
                Err(error) if error.is::<Unusable>() => {}
                pieces => {
                    let sizes = pieces?
                        .into_iter()
                        .map(|it| (it.path.clone(), it.object_bytes()));
                    return Ok(Present {
                        sizes: sizes.collect(),
                        base,
                    });
                }
            }
        }
        let folder = match kind {
            Kind::Segments => self.layout.segment_folder(shard),
            Kind::Media => self.layout.media_folder(shard),
        };
        let sizes = repository.piece_sizes(&folder).await?;
        Ok(Present { sizes, base: None })
    }
}

impl Present {
    /// Whether the new backup may rely on the stored object.
    pub(super) async fn has(&self, repository: &Repository, piece: &Piece) -> Result<bool> {
        let size = Some(piece.object_bytes());
        let marker = layout::corruption_marker(&piece.path);
        if self.sizes.get(&piece.path).copied() == size {
            return Ok(!self.sizes.contains_key(&marker));
        }
        // An interrupted attempt may have stored it. A small piece is cheaper to send again.
        Ok(self.base.is_some()
            && piece.bytes >= PIECE_BYTES / 4
            && repository.size(&piece.path).await? == size
            && repository.size(&marker).await?.is_none())
    }

    pub(super) fn has_list(&self, list: &List) -> bool {
        self.base.as_ref().is_some_and(|it| it.name == list.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_check_is_due_after_an_hour_and_with_many_backups_after_a_day() {
        let is_due = |minutes: u64, backups| is_check_due(7, 7 + minutes * 60_000, backups);
        assert!(!is_due(50, 1) && is_due(59, 50));
        assert!(!is_due(600, 9_000) && is_due(24 * 60 - 1, 9_000));
    }
}
