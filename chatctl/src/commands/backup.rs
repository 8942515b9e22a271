//! `chatctl backup`: creates, lists, verifies and deletes the backups in the nodes' `backup.url`.

pub(super) mod destination;

use std::time::Duration;

use chat_admin::{
    Backup, BackupJob, BackupJobKind, BackupJobState, BackupReport, BackupRequest, ClusterRole,
};
use chat_client::admin::{Admin, AdminError};
use clap::{Args, Subcommand};
use tokio::time::{Instant, sleep};

use super::status::admin;
use crate::{
    failure::{CHECK_FAILED, FAILED, Failure, UNKNOWN},
    options::{Format, Global},
    output,
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
pub(super) const LIST_MISSING: &str = "run `chatd --verify-backup` for the addresses";

#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Wait {
    /// Start the job and return. `chatctl backup status` shows its progress.
    #[arg(long)]
    no_wait: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Options {
    /// Back up the running cluster, and then delete the backups that have expired.
    Create {
        /// A label. If the newest backup job has the same one, no new backup starts.
        #[arg(long, default_value = "")]
        label: String,
        /// How many requested backups to keep, instead of the nodes' backup.keep_last. 0 keeps all, or those of the last hour if old backups thin out.
        #[arg(long, value_name = "COUNT")]
        keep_last: Option<u32>,
        /// The age at which all backups expire, such as 30d, instead of backup.max_age_s. 0 is no limit.
        #[arg(long, value_name = "AGE", value_parser = seconds)]
        max_age: Option<u64>,
        #[command(flatten)]
        wait: Wait,
    },
    /// List the backups, oldest first.
    List {
        /// Show only the backup that a restore to this time would choose, such as 2027-01-08T14:05:00Z.
        #[arg(long, value_name = "TIME")]
        at: Option<String>,
    },
    /// Show the newest job, the last good backup and its verification, and whether the cluster is a copy.
    Status,
    /// Read a whole backup and check every checksum.
    Verify {
        /// The backup's ID as `list` shows it, or a time as for `list --at`. `latest` is the newest backup of this cluster.
        #[arg(default_value = "latest")]
        id: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Delete a backup. If it is being created or verified, cancel that job instead.
    Delete {
        /// The backup's ID, as `list` or `status` shows it.
        id: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// State that you have deleted the data in earlier backup destinations, in earlier media storage and on removed disks, so that erasures can be complete.
    ForgetEarlier,
}

fn seconds(text: &str) -> Result<u64, &'static str> {
    if chat_input::quantity::may_mean_months(text) {
        return Err("write minutes like 6min, and months in days, like 180d");
    }
    chat_input::quantity::duration(text, Duration::from_secs(1)).ok_or("write it like 30d or 12h")
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let admin = admin(global).await?;
    let (job, wait) = match options {
        Options::List { at } => return list(global, &admin, at.as_deref()).await,
        Options::Status => return status(global, &admin).await,
        Options::ForgetEarlier => {
            let status = admin.forget_earlier_backups().await?;
            match global.output {
                Format::Json => output::json(&output::value(&status)?),
                Format::Table => output::say(
                    "earlier backup destinations, earlier media storage and removed disks no longer delay the receipts of erasures",
                ),
            }
            return Ok(());
        }
        Options::Create {
            label,
            keep_last,
            max_age,
            wait,
        } => {
            let request = BackupRequest {
                label,
                keep_last,
                max_age_s: max_age,
            };
            let create = async || admin.create_backup(&request).await;
            (start(global, &admin, create).await?, wait)
        }
        Options::Verify { id, wait } => {
            let verify = async || admin.verify_backup(&id).await;
            (start(global, &admin, verify).await?, wait)
        }
        Options::Delete { id, wait } => {
            let job = start(global, &admin, async || admin.delete_backup(&id).await).await?;
            if job.kind != BackupJobKind::Delete {
                return show(global, &job);
            }
            (job, wait)
        }
    };
    if wait.no_wait {
        return show(global, &job);
    }
    let job = follow(global, &admin, job).await?;
    let mut missing = None;
    if (job.state, job.kind) == (BackupJobState::Succeeded, BackupJobKind::Create) {
        missing = missing_media(&admin.backup_report().await.unwrap_or_default());
    }
    let is_done = job.state != BackupJobState::Failed && missing.is_none();
    if is_done || matches!(global.output, Format::Json) {
        show(global, &job)?;
    }
    match (job.state, job.kind) {
        (BackupJobState::Failed, BackupJobKind::Verify) if !needs_key(&job) => {
            Err(Failure::new(CHECK_FAILED, describe(&job)))
        }
        (BackupJobState::Failed, _) => Err(Failure::new(FAILED, describe(&job))),
        _ => missing.map_or(Ok(()), |text| {
            let text = format!(
                "backup {} is stored, but {text}",
                output::clean(&job.backup)
            );
            Err(Failure::new(CHECK_FAILED, text).hint(LIST_MISSING))
        }),
    }
}

/// Starts a job, after the automatic backups that are in its way.
async fn start(
    global: &Global,
    admin: &Admin,
    request: impl AsyncFn() -> Result<BackupJob, AdminError>,
) -> Result<BackupJob, Failure> {
    let mut awaited = None;
    loop {
        let refusal = match request().await {
            Err(error @ AdminError::Refused { status: 409, .. }) => error,
            answer => return Ok(answer?),
        };
        // The automatic backup may have ended since the refusal. A second refusal has another cause.
        let newest = admin.backup_status().await.unwrap_or_default().job;
        let Some(job) = newest.filter(|it| it.is_automatic() && awaited != Some(it.number)) else {
            return Err(refusal.into());
        };
        awaited = Some(job.number);
        if job.state == BackupJobState::Running {
            output::remark("waiting for the automatic backup that is running");
        }
        // Its outcome does not matter, and the next request notices a node that is gone.
        drop(follow(global, admin, job).await);
    }
}

/// Whether the job's error has the code for a missing encryption key, which says nothing about the backup.
pub(super) fn needs_key(job: &BackupJob) -> bool {
    job.error
        .as_ref()
        .is_some_and(|it| it.starts_with(chat_admin::KEY_NEEDED))
}

/// A sentence about the media files that the newest backup lacks, if there are any.
pub(super) fn missing_media(report: &BackupReport) -> Option<String> {
    let files = match report.missing_media_files {
        0 => return None,
        1 => "1 media file is".to_owned(),
        count => format!("{count} media files are"),
    };
    Some(format!(
        "{files} missing from the media storage and from the newest backup"
    ))
}

/// What the cluster's role and the other clusters in its locations mean, each with what to do about it.
pub(super) fn ownership_notes(report: &BackupReport) -> Vec<(String, &'static str)> {
    let mut notes = Vec::new();
    let role = match report.role {
        ClusterRole::Copy => Some((
            "this cluster is a copy until it is promoted: it writes no backups or files to its source's locations, and sends no webhooks or pushes to its receivers",
            "unless this is a rehearsal, run `chatctl cluster promote`",
        )),
        ClusterRole::Successor => Some((
            "this cluster acts as a copy until its source's lease has expired",
            "if the source has stopped, read the log of the leader of shard 0",
        )),
        ClusterRole::Unconfirmed => Some((
            "the source of this cluster may still use its media files, so deleted files stay and their erasures wait; backups and webhooks are not held back",
            "if the source is gone or has another media storage, run `chatctl cluster promote`",
        )),
        _ => None,
    };
    notes.extend(role.map(|(text, remedy)| (text.to_owned(), remedy)));
    if let skipped @ 1.. = report.skipped_erasures {
        notes.push((
            format!("the restore has left out {skipped} erasures of another restored cluster, which its source has outlived"),
            "unless that cluster was a rehearsal, repeat the erasures that the log of the restore names",
        ));
    }
    if let Some(kept_ms) = report.kept_files_ms {
        notes.push((
            format!("at {} an erasure kept media files that this cluster does not list, because they may be somebody else's", output::time(kept_ms)),
            "the nodes' logs name them under \"an erasure keeps an unknown file\"; once the source is gone, `chatctl cluster promote` searches again; remove the remaining files only if no other cluster and no later user of that name needs them",
        ));
    }
    if report.lacks_removals {
        notes.push((
            "the restore could not repeat all later revocations, bans and deletions".to_owned(),
            "repeat those that the file UNREPEATED_REMOVALS in this node's data directory lists, and delete that file",
        ));
    }
    if report.lacks_restored_files {
        notes.push((
            "the restore lacks media files that are missing or corrupt in its backup".to_owned(),
            "put back or delete those that the file MISSING_MEDIA in this node's data directory lists, and delete that file",
        ));
    }
    if report.restores_media {
        notes.push((
            "the cluster still restores the media files that its storage lacks".to_owned(),
            "keep restore.url and the source's backups; the leader of shard 0 logs the progress",
        ));
    }
    let ids = |clusters: &[String]| output::clean(&clusters.join(", "));
    if !report.replaced_by.is_empty() {
        notes.push((
            format!("a restored cluster ({}) has replaced this one, which deletes no media files, and sends no webhooks or pushes while the other runs", ids(&report.replaced_by)),
            "stop this cluster, or else stop the other for good and run `chatctl cluster promote` here",
        ));
    } else if !report.shared_with.is_empty() {
        notes.push((
            format!("a related cluster ({}) also writes to backup.url or media.url, so nothing that it may need is deleted", ids(&report.shared_with)),
            "stop the one that your users do not use, or give it locations of its own",
        ));
    }
    if !report.other_clusters.is_empty() {
        notes.push((
            format!("backup.url holds the backups of another cluster ({}), whose data this one does not have", ids(&report.other_clusters)),
            "if you need that data, restore it by an ID from `chatctl backup list`; otherwise give each cluster its own backup.url, because a new cluster backs up automatically beside another only after `chatctl backup create`",
        ));
    }
    notes
}

/// A sentence about the last verification of the newest backup.
pub(super) fn verification(report: &BackupReport) -> String {
    let Some(last) = &report.verification else {
        return "the backups have not been verified yet".to_owned();
    };
    let (id, time) = (output::clean(&last.backup), output::time(last.ended_ms));
    match &last.error {
        Some(error) => format!(
            "backup {id} failed its verification at {time}: {}",
            output::clean(error)
        ),
        None => {
            let damage = last
                .last_damage_ms
                .map(|it| format!("; backups from before {} may be damaged", output::time(it)));
            format!(
                "backup {id} was verified at {time}{}",
                damage.unwrap_or_default()
            )
        }
    }
}

/// Shows a progress bar until the job ends. The node may be silent for as long as `--timeout`.
async fn follow(global: &Global, admin: &Admin, mut job: BackupJob) -> Result<BackupJob, Failure> {
    let unknown = |why: String| {
        Failure::new(UNKNOWN, format!("the outcome of the job is unknown: {why}"))
            .hint("the job does not need this command: run `chatctl backup status` at any node")
    };
    let (bar, mut answered) = (output::byte_bar(global.output), Instant::now());
    bar.set_message(output::clean(&job.backup));
    let result = loop {
        if job.state != BackupJobState::Running {
            break Ok(job);
        }
        sleep(POLL_INTERVAL).await;
        match admin.backup_status().await {
            Ok(status) => {
                let jobs = [status.job, status.last_attempt, status.last_success];
                match jobs
                    .into_iter()
                    .flatten()
                    .find(|it| it.number == job.number)
                {
                    Some(now) => (job, answered) = (now, Instant::now()),
                    None => break Err(unknown("a later job has started".into())),
                }
                bar.set_length(job.total_bytes);
                bar.set_position(job.done_bytes);
            }
            Err(error @ AdminError::Refused { status: 401, .. }) => break Err(error.into()),
            Err(error) if answered.elapsed().as_secs() >= global.timeout => {
                break Err(unknown(error.to_string()));
            }
            Err(_) => {}
        }
    };
    bar.finish_and_clear();
    result
}

fn show(global: &Global, job: &BackupJob) -> Result<(), Failure> {
    match global.output {
        Format::Json => output::json(&output::value(job)?),
        Format::Table => output::say(&describe(job)),
    }
    Ok(())
}

fn describe(job: &BackupJob) -> String {
    let id = output::clean(&job.backup);
    let [total, done, uploaded] =
        [job.total_bytes, job.done_bytes, job.uploaded_bytes].map(output::bytes);
    let verb = match job.kind {
        BackupJobKind::Create => "created",
        BackupJobKind::Verify => "verified",
        BackupJobKind::Delete => "deleted",
        _ => "processed",
    };
    match (job.state, job.kind) {
        (BackupJobState::Running, _) => format!("backup {id} is being {verb}: {done} of {total}"),
        (BackupJobState::Succeeded, BackupJobKind::Create) => {
            format!("backup {id} is complete: {total}, of which {uploaded} were uploaded")
        }
        (BackupJobState::Succeeded, BackupJobKind::Verify) => {
            format!("backup {id} is intact: {total} were read")
        }
        (BackupJobState::Succeeded, _) => format!("backup {id} was {verb}"),
        _ => {
            let error = output::clean(job.error.as_deref().unwrap_or_default());
            format!("backup {id} was not {verb}: {error}")
        }
    }
}

async fn status(global: &Global, admin: &Admin) -> Result<(), Failure> {
    let mut report = admin.backup_report().await?;
    if matches!(global.output, Format::Json) {
        output::json(&output::value(&report)?);
        return Ok(());
    }
    let problem = destination::problem(admin, &mut report).await;
    for text in &report.data_left_behind {
        output::say(&output::clean(text));
    }
    if let Some(text) = missing_media(&report) {
        output::say(&format!("{text}; {LIST_MISSING}"));
    }
    if let Some(id) = &report.restored_backup {
        output::say(&format!(
            "this cluster was restored from backup {}",
            output::clean(id)
        ));
    }
    if !report.accepted_loss.is_empty() {
        let parts = output::clean(&report.accepted_loss.join(","));
        output::say(&format!(
            "the restore may have lost what restore.accept_loss named: {parts}"
        ));
    }
    for (text, remedy) in ownership_notes(&report) {
        output::say(&format!("{text}: {remedy}"));
    }
    if report.interval_s > 0 && report.read_only.is_none() {
        let interval = output::duration(report.interval_s * 1_000);
        output::say(&format!("the interval of automatic backups is {interval}"));
    }
    if report.status.last_success.is_some() && problem.is_none() {
        output::say(&verification(&report));
    }
    let status = report.status;
    let attempt = status
        .last_attempt
        .filter(|it| Some(it) != status.job.as_ref());
    for job in status.job.iter().chain(&attempt) {
        output::say(&describe(job));
    }
    if let Some(problem) = problem {
        output::say(&format!("{}: {}", problem.text, problem.remedy));
        return Ok(());
    }
    output::say(&status.last_success.map_or_else(
        || "this cluster has made no backup".to_owned(),
        |job| {
            format!(
                "the last good backup started at {}",
                output::time(job.started_ms)
            )
        },
    ));
    Ok(())
}

async fn list(global: &Global, admin: &Admin, at: Option<&str>) -> Result<(), Failure> {
    let mut listing = admin.backup_listing().await?;
    if let Some(time) = at {
        listing.list.backups = vec![admin.backup(time).await?];
    }
    let (backups, missing) = (listing.list.backups, listing.missing_media_files);
    if matches!(global.output, Format::Json) {
        for backup in &backups {
            let mut line = output::value(backup)?;
            if let Some(count) = missing.get(&backup.id) {
                line["missing_media_files"] = (*count).into();
            }
            output::json(&line);
        }
        return Ok(());
    }
    let row = |backup: Backup| {
        let (created, size, note) = match backup.error {
            Some(error) => ("-".to_owned(), "-".to_owned(), error),
            None => (
                output::time(backup.created_ms),
                output::bytes(backup.bytes),
                match missing.get(&backup.id) {
                    Some(count) => format!("(lacks {count} media files) {}", backup.label),
                    None => backup.label,
                },
            ),
        };
        vec![
            output::clean(&backup.id),
            created,
            size,
            backup.cluster,
            output::clean(&note),
        ]
    };
    let titles = ["ID", "CREATED", "SIZE", "CLUSTER", "LABEL"];
    output::table(&titles, backups.into_iter().map(row).collect());
    Ok(())
}
