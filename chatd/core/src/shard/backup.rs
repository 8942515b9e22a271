//! The replicated state of backups: each shard's newest cut, and the jobs in shard 0.
//!
//! A job that creates a backup raises `backup_begun` in the settings, and its end raises
//! `backup_ended`. A cut is *open* while its number is above `backup_ended`. Progress is accepted only
//! while the job runs, so a backup whose shards are all complete was cut before any shard released it.

use std::collections::BTreeSet;

use chat_proto::{error::Code, ids::MAX_SHARD};
use prost::Message;

use super::changes::Changes;
use super::effects::Notice;
use super::{compaction, places, settings};
use crate::replication::store::{Key, Range, ReadRows, Row, Unreadable};
use crate::replication::topology::split::Stage;
use crate::rpc::service::Reply;
use crate::schema::command::backup::{
    BackupJob, BackupProgress, BackupStep, BackupUpdate, Backups, Cut, EndBackupJob, JobKind,
    Provenance, Role, ShardProgress, Verified,
};
use crate::schema::command::compaction::Merge;
use crate::schema::rows::family::{self, BACKUP_PROGRESS};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::{self};
use crate::schema::settings::Settings;
use crate::schema::view::{Stepped, View, refuse};
use crate::schema::{command::queues::Endpoint, rows::queue};

/// The longest label or backup ID.
pub const MAX_LABEL_BYTES: usize = 128;
/// A longer error is shortened, so that three jobs fit into one row.
const MAX_ERROR_BYTES: usize = 900;

// The first bytes of sub-keys in the settings family.
const CUT: u8 = 0x20;
const JOBS: u8 = 0x21;
const PROVENANCE: u8 = 0x22;
const VERIFIED: u8 = 0x23;

/// A shard's newest cut.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct CutRow {
    /// The number of the job.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The backup holds the runs up to this log index.
    #[prost(uint64, tag = "2")]
    pub position: u64,
    /// A later merge has taken one of those runs, so they no longer hold the state at the cut.
    #[prost(bool, tag = "3")]
    pub is_overwritten: bool,
}

/// A row of the family `BACKUP_PROGRESS`. It stays until a later job overwrites it.
#[derive(Clone, PartialEq, Message)]
struct ProgressRow {
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(message, required, tag = "2")]
    progress: ShardProgress,
}

pub(super) fn cut_key() -> Key {
    Key::new(keys::SHARD.0, family::SETTINGS, &[CUT])
}

pub(super) fn jobs_key() -> Key {
    Key::new(keys::SHARD.0, family::SETTINGS, &[JOBS])
}

fn provenance_key() -> Key {
    Key::new(keys::SHARD.0, family::SETTINGS, &[PROVENANCE])
}

/// Stores the URLs for which [`Provenance::receivers`] has no room. Those of earlier restores stay, because their
/// receivers are not this cluster's either.
fn record_source_urls(shard: &View<'_>, changes: &mut Changes) -> Stepped<()> {
    let rows = shard.range(&queue::all_credentials(family::ENDPOINT))?;
    let endpoints: Vec<Endpoint> = queue::decode_rows(&rows)?;
    let urls = endpoints.iter().filter(|it| it.is_in_policy());
    for key in BTreeSet::from_iter(urls.map(|it| queue::source_url_key(&it.url))) {
        changes.put(key, &true);
    }
    Ok(())
}

pub(super) fn verified_key() -> Key {
    Key::new(keys::SHARD.0, family::SETTINGS, &[VERIFIED])
}

pub(super) fn all_progress() -> Range {
    keys::all(
        keys::SHARD,
        BACKUP_PROGRESS,
        &[],
        usize::from(MAX_SHARD) + 1,
    )
}

/// Records a cut. The caller has frozen the memtable before its entry.
pub(crate) fn cut(shard: &View<'_>, cut: &Cut, changes: &mut Changes) -> Stepped<()> {
    compaction::flush(shard, changes);
    let last: CutRow = shard.load(&cut_key())?.unwrap_or_default();
    if cut.number > last.number {
        let row = CutRow {
            number: cut.number,
            position: shard.context.position - 1,
            is_overwritten: false,
        };
        changes.put(cut_key(), &row);
    }
    Ok(())
}

/// Records that a merge takes a run of an open cut. A leader plans that only on a full disk.
pub(crate) fn after_merge(shard: &View<'_>, merge: &Merge, changes: &mut Changes) -> Stepped<()> {
    let mut cut: CutRow = shard.load(&cut_key())?.unwrap_or_default();
    let is_open = cut.number > shard.settings().map_or(0, |it| it.backup_ended);
    if is_open && merge.inputs.iter().any(|run| run.position <= cut.position) {
        cut.is_overwritten = true;
        changes.put(cut_key(), &cut);
    }
    Ok(())
}

/// Starts a job. The answer has it as `job`, also if the command repeats an earlier one.
pub(crate) fn begin(shard: &View<'_>, asked: &BackupJob, changes: &mut Changes) -> Stepped<()> {
    if asked.label.len().max(asked.backup.len()) > MAX_LABEL_BYTES {
        let long = format!("a label or a backup's ID has at most {MAX_LABEL_BYTES} bytes");
        return refuse(Code::InvalidArgument, long);
    }
    let mut jobs: Backups = shard.load(&jobs_key())?.unwrap_or_default();
    let is_repeated = |job: &&BackupJob| {
        job.token == asked.token || (!asked.label.is_empty() && job.label == asked.label)
    };
    if let Some(job) = jobs.job.iter().chain(&jobs.last_attempt).find(is_repeated) {
        jobs.job = Some(job.clone());
        answer(jobs, changes);
        return Ok(());
    }
    if let Some(running) = jobs.running() {
        let doing = match running.kind() {
            JobKind::Create => "created",
            JobKind::Verify => "verified",
            JobKind::Delete => "deleted",
        };
        let busy = format!(
            "backup {} is being {doing}, and only one job runs at a time: wait until it has ended",
            running.backup
        );
        return refuse(Code::Conflict, busy);
    }
    if super::topology::split_stage(shard)? == Stage::Splitting {
        return refuse(
            Code::Unavailable,
            "the shards are splitting: try again in a few seconds",
        );
    }
    let (settings, now_ms) = (current(shard), shard.context.ts_ms);
    let last = jobs.job.as_ref().map_or(0, |job| job.number);
    // The clock keeps a job newer than one that shard 0 has lost and other shards remember.
    let number = (last.max(settings.backup_begun) + 1).max(now_ms);
    if asked.destination != 0 && shard.context.rules.has_privacy() {
        // A cluster that was restored from an older release does not know where it came from.
        let has_moved = match std::mem::replace(&mut jobs.destination, asked.destination) {
            0 => !jobs.ancestors.is_empty(),
            old => old != asked.destination,
        };
        if has_moved && shard.context.rules.verifies_each_destination() {
            changes.delete(verified_key());
        }
        if has_moved && jobs.elsewhere_ms == 0 {
            jobs.elsewhere_ms = jobs.oldest_backup_ms;
        }
    }
    if asked.kind() == JobKind::Create {
        if jobs.oldest_backup_ms == 0 {
            jobs.oldest_backup_ms = now_ms;
        }
        let begun = Settings {
            backup_begun: number,
            ..settings
        };
        put_settings(begun, changes);
    }
    jobs.set_job(BackupJob {
        number,
        started_ms: now_ms,
        ended_ms: None,
        error: None,
        ..asked.clone()
    });
    changes.put(jobs_key(), &jobs);
    answer(jobs, changes);
    Ok(())
}

/// Records the progress of shards.
pub(crate) fn advance(
    shard: &View<'_>,
    report: &BackupProgress,
    changes: &mut Changes,
) -> Stepped<()> {
    let (jobs, number) = (shard.load::<Backups>(&jobs_key())?, report.number);
    if jobs.unwrap_or_default().running().map(|job| job.number) != Some(number) {
        return refuse(Code::Conflict, "the job has ended");
    }
    for progress in report.shards.iter().cloned() {
        let of = super::outbox::shard_id(progress.shard)?;
        let key = Key::new(keys::SHARD.0, BACKUP_PROGRESS, &of.0.to_be_bytes());
        let old: ProgressRow = shard.load(&key)?.unwrap_or_default();
        if old.number != number || old.progress.list.is_empty() {
            changes.put(key, &ProgressRow { number, progress });
        }
    }
    changes.reply(Reply::Done);
    Ok(())
}

/// Ends a job, unless it has ended before.
pub(crate) fn end(shard: &View<'_>, end: &EndBackupJob, changes: &mut Changes) -> Stepped<()> {
    let mut jobs: Backups = shard.load(&jobs_key())?.unwrap_or_default();
    if let Some(only) = end
        .only_destination
        .filter(|_| shard.context.rules.has_privacy())
    {
        if let Some(seen) = &end.seen
            && !([seen.destination, only].contains(&jobs.destination)
                && places::are_seen(shard, seen)?)
        {
            let changed =
                "another place with data has been recorded meanwhile: see `chatctl backup status`";
            return refuse(Code::Conflict, changed);
        }
        // No job may have run since the destination changed.
        if only == 0 || ![0, only].contains(&jobs.destination) {
            jobs.oldest_backup_ms = 0;
            if shard.context.rules.verifies_each_destination() {
                changes.delete(verified_key());
            }
        }
        (jobs.destination, jobs.elsewhere_ms) = (only, 0);
        changes.put(jobs_key(), &jobs);
        places::forget(shard, changes)?;
    }
    if let Some(mut job) = jobs.running().filter(|it| it.number == end.number).cloned() {
        let shards = sum_progress(&mut job, &shard.range(&all_progress())?)?;
        job.ended_ms = Some(shard.context.ts_ms);
        job.error = end.error.as_deref().map(shortened);
        // A shard reports its size before it uploads anything.
        if shards.is_empty() && jobs.oldest_backup_ms == job.started_ms {
            jobs.oldest_backup_ms = 0;
        }
        jobs.oldest_backup_ms = end.oldest_backup_ms.unwrap_or(jobs.oldest_backup_ms);
        if job.kind() == JobKind::Create {
            let ended = Settings {
                backup_ended: job.number,
                ..current(shard)
            };
            put_settings(ended, changes);
        }
        jobs.set_job(job);
        changes.put(jobs_key(), &jobs);
    }
    answer(jobs, changes);
    Ok(())
}

fn shortened(error: &str) -> String {
    error[..error.floor_char_boundary(MAX_ERROR_BYTES)].to_owned()
}

/// Records a restore, a change of the role, a verification or a place with data. Each step may be repeated.
pub(crate) fn update(
    shard: &View<'_>,
    update: &BackupUpdate,
    changes: &mut Changes,
) -> Stepped<()> {
    let mut old: Provenance = shard.load(&provenance_key())?.unwrap_or_default();
    let mut verified: Verified = shard.load(&verified_key())?.unwrap_or_default();
    let promoted = |role: Role| Provenance {
        role: role.into(),
        source_may_run: false,
        kept_files_ms: 0,
        has_erased_files: true,
        ..old.clone()
    };
    match (&update.step, old.role()) {
        (Some(BackupStep::Restored(new)), _) if new.generation != old.generation => {
            // The source of the restored cluster's own source may still run too.
            let mut new = new.clone();
            new.source_may_run |= old.source_may_run;
            changes.put(provenance_key(), &new);
            record_source_urls(shard, changes)?;
        }
        (Some(BackupStep::Promote(_)), Role::Owner) if old.may_keep_files() => {
            changes.put(provenance_key(), &promoted(Role::Owner));
        }
        (Some(BackupStep::Promote(has_source_stopped)), Role::Copy) => {
            let mut successor = promoted(Role::Successor);
            successor.has_source_stopped = *has_source_stopped;
            changes.put(provenance_key(), &successor);
        }
        (Some(BackupStep::Promote(_)), Role::Unconfirmed) => {
            changes.put(provenance_key(), &promoted(Role::Owner));
        }
        (Some(BackupStep::TakeOver(())), Role::Successor) => {
            old.set_role(Role::Owner);
            changes.put(provenance_key(), &old);
        }
        (Some(BackupStep::MediaRestored(())), _) => {
            old.lacks_media = false;
            changes.put(provenance_key(), &old);
        }
        (Some(BackupStep::FilesErased(may_run)), _) if *may_run == old.source_may_run => {
            old.has_erased_files = false;
            changes.put(provenance_key(), &old);
        }
        (Some(BackupStep::FilesKept(())), _) => {
            old.kept_files_ms = shard.context.ts_ms;
            changes.put(provenance_key(), &old);
        }
        (Some(BackupStep::VerifiedBelow(next_shard)), _) => {
            verified.next_shard = *next_shard;
            changes.put(verified_key(), &verified);
        }
        (Some(BackupStep::Verified(new)), _) => {
            let ended_ms = shard.context.ts_ms;
            let row = Verified {
                backup: new.backup.clone(),
                error: new.error.as_deref().map(shortened),
                ended_ms,
                damaged_ms: new.error.as_ref().map_or(verified.damaged_ms, |_| ended_ms),
                next_shard: 0,
            };
            changes.put(verified_key(), &row);
        }
        (Some(BackupStep::RemovedDisks(disks)), _) => {
            places::set_disks(shard, &disks.names, changes)?;
        }
        (Some(BackupStep::MediaFound(found)), _) => places::set_media(shard, found, changes)?,
        (Some(BackupStep::SameMedia(same)), _) => places::add_name(shard, *same, changes)?,
        (Some(BackupStep::MediaSearched(it)), _) => places::end_search(shard, *it, changes)?,
        (Some(BackupStep::FirstUpload(())), _) => places::note_upload(shard, changes)?,
        _ => {}
    }
    changes.reply(Reply::Done);
    Ok(())
}

fn current(shard: &View<'_>) -> Settings {
    shard.settings().cloned().unwrap_or_default()
}

pub(super) fn put_settings(settings: Settings, changes: &mut Changes) {
    changes.put(keys::settings(), &settings);
    changes.notice(Notice::Settings(settings));
}

fn answer(jobs: Backups, changes: &mut Changes) {
    changes.reply(Reply::Backups(Box::new(jobs)));
}

/// Sets a job's totals from the rows of its shards, and returns those.
fn sum_progress(
    job: &mut BackupJob,
    rows: &[(Key, Row)],
) -> Result<Vec<ShardProgress>, Unreadable> {
    let mut shards = Vec::new();
    for (key, row) in rows {
        let row: ProgressRow = keys::decode(key, row)?;
        shards.extend((row.number == job.number).then_some(row.progress));
    }
    job.total_bytes = shards.iter().map(|it| it.total_bytes).sum();
    job.done_bytes = shards.iter().map(|it| it.done_bytes).sum();
    job.uploaded_bytes = shards.iter().map(|it| it.uploaded_bytes).sum();
    job.missing_files = shards.iter().map(|it| it.missing_files).sum();
    Ok(shards)
}

/// The jobs that shard 0 has stored.
pub fn state(store: &impl ReadRows) -> Result<Backups, Unreadable> {
    let id = settings::cluster(store)?.unwrap_or_default().cluster_id;
    let (places, removed_disks) = places::state(store)?;
    Ok(Backups {
        places,
        removed_disks,
        cluster: keys::word(&id, 8),
        provenance: store.load(&provenance_key())?,
        verified: store.load(&verified_key())?,
        ..store.load(&jobs_key())?.unwrap_or_default()
    })
}

/// Answers a query for the jobs.
pub(crate) fn query(store: &impl ReadRows, with_progress: bool) -> Result<Reply, Unreadable> {
    let mut jobs = state(store)?;
    if with_progress && let Some(mut job) = jobs.running().cloned() {
        jobs.shards = sum_progress(&mut job, &store.range(&all_progress())?)?;
        jobs.set_job(job);
    }
    Ok(Reply::Backups(Box::new(jobs)))
}

/// A shard's newest cut. Its number is 0 if it has none.
pub(crate) fn last_cut(store: &impl ReadRows) -> Result<CutRow, Unreadable> {
    Ok(store.load(&cut_key())?.unwrap_or_default())
}

/// A shard's cut, if its backup has not ended.
pub fn open_cut(store: &impl ReadRows) -> Result<Option<CutRow>, Unreadable> {
    let ended = rows::settings::current(store)?.map_or(0, |it| it.backup_ended);
    Ok(Some(last_cut(store)?).filter(|cut| cut.number > ended))
}

#[cfg(test)]
mod tests;
