//! Verifies a backup: reads every object that a restore reads, and checks its checksum.

use anyhow::{Result, bail};
use chatd_core::command::backup::{BackupJob, ShardProgress};
use tokio::time::Instant;

use super::{
    contents::{Kind, List},
    jobs,
    layout::{self, Piece},
    manifest::Manifest,
    repository::{Repository, Unusable},
    upload::{Pace, REPORT_INTERVAL},
};
use crate::caller::Caller;

/// The missing media files that a job's error names.
const NAMED_FILES: usize = 8;

/// The verification of one backup. It goes on after a corrupt piece, so that all of them get marked.
pub(super) struct Verification<'a> {
    repository: &'a Repository,
    cluster: u64,
    unread_lists: std::vec::IntoIter<List>,
    unread: std::vec::IntoIter<Piece>,
    first_fault: Option<anyhow::Error>,
    faults: u64,
    /// The number of media files that the backup lists as missing, and the first addresses.
    missing_files: u64,
    addresses: Vec<String>,
    max_addresses: usize,
    /// The characters of each address that are shown.
    address_chars: usize,
}

impl<'a> Verification<'a> {
    pub(super) async fn begin(
        repository: &'a Repository,
        manifest: &Manifest,
        max_addresses: usize,
    ) -> Result<Self> {
        let cluster = manifest.layout.cluster;
        let mut verification = Self {
            repository,
            cluster,
            unread_lists: manifest.all_lists().into_iter(),
            unread: Vec::new().into_iter(),
            first_fault: None,
            faults: 0,
            missing_files: 0,
            addresses: Vec::new(),
            max_addresses,
            address_chars: usize::MAX,
        };
        verification.count_fault(repository.erasures(cluster).await)?;
        Ok(verification)
    }

    /// Records an unusable object, which then reads as empty. Other errors end the verification.
    fn count_fault<T: Default>(&mut self, read: Result<T>) -> Result<T> {
        match read {
            Err(error) if error.is::<Unusable>() => {
                self.faults += 1;
                self.first_fault.get_or_insert(error);
                Ok(T::default())
            }
            read => read,
        }
    }

    /// Checks the next piece and returns its size, or returns `None` if the backup is intact.
    pub(super) async fn next(&mut self) -> Result<Option<u64>> {
        loop {
            if let Some(piece) = self.unread.next() {
                self.count_fault(self.repository.intact_piece(&piece).await)?;
                return Ok(Some(piece.bytes));
            }
            let Some(list) = self.unread_lists.next() else {
                return self.finish().await.map(|()| None);
            };
            let pieces = self.pieces(&list).await;
            self.unread = self.count_fault(pieces)?.into_iter();
        }
    }

    async fn pieces(&mut self, list: &List) -> Result<Vec<Piece>> {
        if list.kind == Kind::Segments {
            return self.repository.pieces(list).await;
        }
        let mut pieces = Vec::new();
        for mut file in self.repository.files(list).await? {
            pieces.extend(list.layout.file_pieces(list.shard, &file));
            self.missing_files += u64::from(file.is_missing);
            if file.is_missing && self.addresses.len() < self.max_addresses {
                file.address.truncate(self.address_chars);
                self.addresses.push(file.address);
            }
        }
        Ok(pieces)
    }

    async fn finish(&mut self) -> Result<()> {
        if let Some(first) = self.first_fault.take() {
            if let Err(error) = self.request_full_check().await {
                tracing::warn!(%error, "the damage cannot be marked for the next backup");
            }
            return Err(match self.faults {
                1 => first,
                count => first.context(format!("{count} objects are unusable")),
            });
        }
        if self.missing_files > 0 {
            bail!(
                "media files are missing, because the media storage lost them before a backup could \
                 copy them. All else can be restored. Missing files: {}. The addresses of the first {} begin with: {}",
                self.missing_files,
                self.addresses.len(),
                self.addresses.join(" ")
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
    let mut verification = Verification::begin(repository, &manifest, NAMED_FILES).await?;
    // The error is logged, and the second half of an address is its secret.
    verification.address_chars = 32;
    let mut progress = ShardProgress {
        total_bytes: manifest.bytes(),
        ..ShardProgress::default()
    };
    let mut reported = Instant::now();
    while let Some(bytes) = verification.next().await? {
        pace.admit(bytes).await;
        progress.done_bytes += bytes;
        if reported.elapsed() >= REPORT_INTERVAL {
            jobs::report(caller, job.number, vec![progress.clone()]).await?;
            reported = Instant::now();
        }
    }
    Ok(jobs::report(caller, job.number, vec![progress]).await?)
}
