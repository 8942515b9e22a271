//! Verifies a backup: reads every object that a restore reads, and checks its checksum.

use std::fmt;

use anyhow::{Result, bail};
use chatd_core::base::level::Feature;
use chatd_core::schema::command::backup::{BackupJob, BackupStep, ShardProgress, Verified};
use tokio::time::Instant;

use super::contents::{Kind, List};
use super::upload::{Pace, REPORT_INTERVAL};
use crate::object_storage::backup_format::layout::{self, Piece};
use crate::object_storage::backup_format::manifest::time_of_id;
use crate::object_storage::backup_jobs;
use crate::object_storage::repository::{Repository, Unusable};
use crate::shards::caller::Caller;

/// The media files of each kind that a node's error names.
const NAMED_FILES: usize = 8;
/// The characters of an address that a node's error shows. That is logged, and an address's second half is secret.
const PUBLIC_CHARS: usize = 32;

/// A count of media files, with the addresses of the first ones.
#[derive(Clone, Default)]
struct Files {
    count: u64,
    addresses: Vec<String>,
    max_addresses: usize,
    /// The characters of each address that are shown.
    address_chars: usize,
}

impl Files {
    fn add(&mut self, mut address: String) {
        self.count += 1;
        address.truncate(self.address_chars);
        self.addresses
            .extend((self.addresses.len() < self.max_addresses).then_some(address));
    }
}

impl fmt::Display for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.count;
        let named = self.addresses.len();
        write!(
            f,
            "{count}. The addresses of the first {named} begin with: {}",
            self.addresses.join(" ")
        )
    }
}

/// The verification of a backup. It goes on after a corrupt piece, so that all of them get marked.
#[derive(Clone)]
pub(super) struct Verification<'a> {
    repository: &'a Repository,
    cluster: u64,
    unread_lists: std::vec::IntoIter<List>,
    /// The pieces that are left to read, each with the address of its media file if it belongs to one.
    unread: std::vec::IntoIter<(Piece, Option<String>)>,
    first_fault: Option<String>,
    pub(super) faults: u64,
    /// The media files that the backup lists as missing.
    missing: Files,
    /// The media files that have an unusable piece. `last_damaged` is the last of them.
    damaged: Files,
    last_damaged: Option<String>,
}

impl<'a> Verification<'a> {
    /// Checks the erasures, and the removals since `backup`. Without `whole_addresses`, the error names a few media files, and no secret.
    pub(super) async fn begin(
        repository: &'a Repository,
        cluster: u64,
        backup: Option<&str>,
        whole_addresses: Option<usize>,
    ) -> Result<Self> {
        let files = Files {
            max_addresses: whole_addresses.unwrap_or(NAMED_FILES),
            address_chars: whole_addresses.map_or(PUBLIC_CHARS, |_| usize::MAX),
            ..Files::default()
        };
        let mut verification = Self {
            repository,
            cluster,
            unread_lists: Vec::new().into_iter(),
            unread: Vec::new().into_iter(),
            first_fault: None,
            faults: 0,
            missing: files.clone(),
            damaged: files,
            last_damaged: None,
        };
        verification.count_fault(repository.erasures(cluster).await)?;
        if let Some(backup_ms) = backup.and_then(time_of_id) {
            verification.count_fault(repository.removals(cluster, backup_ms, None).await)?;
        }
        Ok(verification)
    }

    /// Sets the lists that [`Self::next`] goes through.
    pub(super) fn select(&mut self, lists: Vec<List>) {
        self.unread_lists = lists.into_iter();
    }

    /// Records an unusable object, which then reads as `None`. Other errors end the verification.
    fn count_fault<T>(&mut self, read: Result<T>) -> Result<Option<T>> {
        match read {
            Err(error) if error.is::<Unusable>() => {
                self.faults += 1;
                self.first_fault.get_or_insert(format!("{error:#}"));
                Ok(None)
            }
            read => read.map(Some),
        }
    }

    /// Checks the next piece and returns its size, or returns `None` after the last one.
    pub(super) async fn next(&mut self) -> Result<Option<u64>> {
        loop {
            if let Some((piece, file)) = self.unread.next() {
                let content = self.count_fault(self.repository.intact_piece(&piece).await)?;
                if let (None, Some(address)) = (content, file)
                    && self.last_damaged.replace(address.clone()).as_ref() != Some(&address)
                {
                    self.damaged.add(address);
                }
                return Ok(Some(piece.bytes));
            }
            let Some(list) = self.unread_lists.next() else {
                return Ok(None);
            };
            let pieces = self.pieces(&list).await;
            self.unread = self.count_fault(pieces)?.unwrap_or_default().into_iter();
        }
    }

    async fn pieces(&mut self, list: &List) -> Result<Vec<(Piece, Option<String>)>> {
        if list.kind == Kind::Segments {
            return Ok(self
                .repository
                .pieces(list)
                .await?
                .into_iter()
                .map(|it| (it, None))
                .collect());
        }
        let mut pieces = Vec::new();
        for file in self.repository.files(list).await? {
            let of_file = list.layout.file_pieces(list.shard, &file).into_iter();
            pieces.extend(of_file.map(|it| (it, Some(file.address.clone()))));
            if file.is_missing {
                self.missing.add(file.address);
            }
        }
        Ok(pieces)
    }

    /// Describes the unusable objects.
    pub(super) fn damage(&self) -> Option<String> {
        let mut text = self.first_fault.clone()?;
        if self.faults > 1 {
            text = format!("{} objects are unusable: {text}", self.faults);
        }
        if self.damaged.count > 0 {
            text = format!("{text}. Damaged media files: {}", self.damaged);
        }
        Some(text)
    }

    /// Fails unless a restore would get everything.
    pub(super) async fn finish(self) -> Result<()> {
        if let Some(damage) = self.damage() {
            if let Err(error) = self.request_full_check().await {
                tracing::warn!(%error, "the damage cannot be marked for the next backup");
            }
            bail!(damage);
        }
        if self.missing.count > 0 {
            bail!(
                "media files are missing, because the media storage lost them before a backup could \
                 copy them. All else can be restored. Missing files: {}",
                self.missing
            );
        }
        Ok(())
    }

    /// Keeps the next backup from relying on the newest one, which may share the unusable objects.
    async fn request_full_check(&self) -> Result<()> {
        let Some((cluster, id)) = self.repository.ordered_ids(&[self.cluster]).await?.pop() else {
            return Ok(());
        };
        let marker = layout::recheck_marker(cluster, &id);
        self.repository
            .put_or_keep(&marker, Vec::new().into(), |_| true)
            .await
    }
}

/// Runs the job from its start. The whole backup is reported as shard 0.
pub(super) async fn run(
    caller: &Caller,
    repository: &Repository,
    job: &BackupJob,
    mut pace: Pace,
) -> Result<()> {
    let found = repository.find(&job.backup).await?;
    let manifest = found.manifest?;
    let mut verification =
        Verification::begin(repository, found.cluster, Some(&found.id), None).await?;
    verification.select(manifest.all_lists());
    let mut progress = ShardProgress {
        total_bytes: manifest.bytes(),
        ..ShardProgress::default()
    };
    let mut reported = Instant::now();
    while let Some(bytes) = verification.next().await? {
        pace.admit(bytes).await;
        progress.done_bytes += bytes;
        if reported.elapsed() >= REPORT_INTERVAL {
            backup_jobs::report(caller, job.number, vec![progress.clone()]).await?;
            reported = Instant::now();
        }
    }
    backup_jobs::report(caller, job.number, vec![progress]).await?;
    let newest = repository
        .ordered_ids(&[backup_jobs::read(caller).await?.cluster])
        .await?
        .pop();
    if newest.is_some_and(|it| it.1 == found.id) && caller.check_feature(Feature::Ownership).is_ok()
    {
        record(caller, found.id, verification.damage()).await?;
    }
    verification.finish().await
}

/// Stores the result of a verification of the cluster's newest backup.
pub(super) async fn record(caller: &Caller, backup: String, error: Option<String>) -> Result<()> {
    let verified = Verified {
        backup,
        error,
        ..Verified::default()
    };
    Ok(backup_jobs::update(caller, BackupStep::Verified(verified)).await?)
}
