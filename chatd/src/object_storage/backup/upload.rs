//! Uploads the cuts of the shards that this node leads, at the configured pace.
//!
//! A segment is verified before its first piece leaves, so corruption on this disk never reaches a
//! backup. A piece that the destination has already is skipped, which makes a backup incremental and
//! lets a new leader resume it. One that is marked as corrupt is uploaded again.

pub(super) mod media;

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use chat_node::worker::OpenCut;
use chat_objects::Objects;
use chat_proto::ids::ShardId;
use chatd_core::schema::command::backup::ShardProgress;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use logstore::{reads::ReadError, snapshot::Snapshot};
use prometheus_client::metrics::counter::Counter;
use tokio::{
    sync::Mutex,
    task::spawn_blocking,
    time::{Instant, sleep_until},
};

use self::media::MediaUpload;
use super::contents::{Kind, List};
use super::plan::{Plan, Present};
use crate::object_storage::backup_format::layout::{File, Piece};
use crate::object_storage::backup_jobs;
use crate::object_storage::repository::Repository;
use crate::shards::caller::Caller;

/// How often the progress of a shard is reported.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Each shard waits for its thread and for shard 0. On a busy node that takes longer than a small upload.
const SHARDS_AT_ONCE: usize = 8;
/// A shard that has waited this long for its turn may have another leader, which uploads it too.
const STALE_LEADER: Duration = Duration::from_secs(10);

/// Spreads transfers over time.
pub(super) struct Pace {
    bytes_per_second: u64,
    next: Instant,
}

impl Pace {
    /// A rate of 0 is no limit.
    pub(super) fn new(bytes_per_second: u64) -> Self {
        Self {
            bytes_per_second,
            next: Instant::now(),
        }
    }

    /// Waits until the earlier bytes have had their time.
    pub(super) async fn admit(&mut self, bytes: u64) {
        if let Some(micros) = (bytes * 1_000_000).checked_div(self.bytes_per_second) {
            let start = self.next.max(Instant::now());
            sleep_until(self.next).await;
            self.next = start + Duration::from_micros(micros);
        }
    }
}

/// This node's share of one job.
pub(super) struct Upload<'a> {
    pub(super) caller: &'a Caller,
    pub(super) repository: &'a Repository,
    pub(super) number: u64,
    pub(super) plan: Plan,
    /// The media storage, if each shard's files are uploaded with it.
    pub(super) media: Option<Objects>,
    pub(super) pace: Mutex<Pace>,
    pub(super) uploaded: &'a Counter,
}

impl Upload<'_> {
    /// Uploads the shards that are led here, flushed and not complete.
    pub(super) async fn led_shards(&self) -> Result<()> {
        let mut cuts = self.caller.shards.open_cuts().await;
        cuts.retain(|cut| cut.number == self.number);
        if cuts.is_empty() {
            return Ok(());
        }
        let jobs = backup_jobs::read(self.caller).await?;
        let mut open = Vec::new();
        let mut reported = Instant::now();
        for cut in cuts {
            let shard = u32::from(cut.shard.0);
            let known = jobs.shards.binary_search_by_key(&shard, |it| it.shard);
            let known = known.map(|at| jobs.shards[at].clone()).unwrap_or_default();
            if !known.list.is_empty() {
                continue;
            }
            let Some(snapshot) = cut.snapshot else {
                bail!(
                    "a disk was full, so compaction has replaced segments of shard {shard} that the backup needed"
                );
            };
            let list = snapshot.list();
            let bytes: u64 = list.segments().iter().map(|it| it.file_bytes).sum();
            let progress = ShardProgress {
                shard,
                total_bytes: bytes + self.expected_media_bytes(cut.shard, &snapshot).await?,
                ..known
            };
            if reported.elapsed() >= REPORT_INTERVAL {
                backup_jobs::report(self.caller, self.number, vec![progress.clone()]).await?;
                reported = Instant::now();
            }
            open.push((cut.shard, snapshot, progress));
        }
        if open.is_empty() {
            return Ok(());
        }
        let sizes = open.iter().map(|(_, _, it)| it.clone()).collect();
        backup_jobs::report(self.caller, self.number, sizes).await?;
        // One shard uploads at a time, which bounds the memory.
        let turn = &Mutex::new(());
        let upload = |(shard, snapshot, progress)| async move {
            if !self.caller.shards.leads(shard).await {
                return Ok(());
            }
            let asked = Instant::now();
            let turn = turn.lock().await;
            if asked.elapsed() < STALE_LEADER || self.caller.shards.leads(shard).await {
                let progress = self.shard(shard, &snapshot, progress).await?;
                drop(turn);
                backup_jobs::report(self.caller, self.number, vec![progress]).await?;
            }
            Ok(())
        };
        let open = stream::iter(open).map(Ok);
        open.try_for_each_concurrent(SHARDS_AT_ONCE, upload).await
    }

    /// Finding a shard's files reads all of its users, so the base's total stands in until the shard has its turn.
    async fn expected_media_bytes(&self, shard: ShardId, snapshot: &Snapshot) -> Result<u64> {
        Ok(match (&self.media, &self.plan.base) {
            (None, _) => 0,
            (_, Some(base)) => base.shard_media.get(&shard.0).map_or(0, |it| it.bytes),
            (_, None) => media_files(shard, snapshot)
                .await?
                .iter()
                .map(File::stored_bytes)
                .sum(),
        })
    }

    /// Uploads a shard, and returns its final progress.
    async fn shard(
        &self,
        shard: ShardId,
        snapshot: &Snapshot,
        mut progress: ShardProgress,
    ) -> Result<ShardProgress> {
        let present = self
            .plan
            .present(self.repository, Kind::Segments, shard.0)
            .await?;
        let list = snapshot.list();
        let mut verified = None;
        let mut reported = Instant::now();
        progress.done_bytes = 0;
        for piece in self.plan.layout.segment_pieces(shard.0, list.segments()) {
            if !present.has(self.repository, &piece).await? {
                self.pace.lock().await.admit(piece.bytes).await;
                let verifies = verified.replace(piece.at.segment) != Some(piece.at.segment);
                let source = snapshot.clone();
                let wanted = piece.clone();
                let read = spawn_blocking(move || read(&source, &wanted, verifies)).await?;
                let object = read.with_context(|| format!("shard {shard} cannot be read"))?;
                self.repository
                    .put_piece(&piece, object, &present.sizes)
                    .await?;
                progress.uploaded_bytes += piece.bytes;
                self.uploaded.inc_by(piece.bytes);
            }
            progress.done_bytes += piece.bytes;
            if reported.elapsed() >= REPORT_INTERVAL {
                backup_jobs::report(self.caller, self.number, vec![progress.clone()]).await?;
                reported = Instant::now();
            }
        }
        if let Some(storage) = &self.media {
            progress.total_bytes = progress.done_bytes;
            let files = media_files(shard, snapshot).await?;
            if !files.is_empty() {
                let media = MediaUpload::begin(self, storage, shard.0).await?;
                progress.media_list = media.run(files, &mut progress).await?;
            }
        }
        let name = self.put_list(Kind::Segments, shard.0, list.encode(), &present);
        progress.list = name.await?.into();
        Ok(progress)
    }

    /// Writes a list unless the base has the same one, and returns its name.
    pub(super) async fn put_list(
        &self,
        kind: Kind,
        shard: u16,
        encoded: Vec<u8>,
        present: &Present,
    ) -> Result<String> {
        let layout = &self.plan.layout;
        let list = List::new(layout, kind, shard, layout.list_name(&encoded));
        if !present.has_list(&list) {
            self.repository.put_list(&list, encoded).await?;
        }
        Ok(list.name)
    }
}

async fn media_files(shard: ShardId, snapshot: &Snapshot) -> Result<Vec<File>> {
    let source = snapshot.clone();
    let rows = spawn_blocking(move || OpenCut::media_files(&source)).await?;
    let rows = rows.with_context(|| format!("shard {shard} cannot be read"))?;
    Ok(rows
        .into_iter()
        .map(|(it, bytes)| File::new(it.to_string(), bytes))
        .collect())
}

/// Reads a piece from the disk and encodes it.
fn read(snapshot: &Snapshot, piece: &Piece, verifies: bool) -> Result<Bytes, ReadError> {
    if verifies {
        snapshot.verify(piece.at.segment)?;
    }
    let most = usize::try_from(piece.bytes).expect("a piece has 4 MiB at most");
    Ok(piece.encode(snapshot.read(piece.at, most)?))
}
