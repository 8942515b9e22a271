//! Reports a destination without a usable backup, a job that has failed, lost media files, data that erasures cannot
//! reach, a restored cluster's role, and paused retention.

use chat_admin::{BackupJob, BackupJobKind, BackupJobState, BackupReport, Overview};
use chat_client::admin::Admin;

use super::{Report, Verdict};
use crate::{
    commands::backup::{
        LIST_MISSING, destination, missing_media, needs_key, ownership_notes, verification,
    },
    output,
};

const CHECK: &str = "backups";
/// A job can fail for many reasons, and each has its own remedy.
const REMOVE_CAUSE: &str =
    "remove the cause (see \"When a job fails\" in docs/operations/backup.md)";

pub(super) async fn look(admin: &Admin, cluster: &Overview, report: &mut Report) {
    // Shard 0 stores the jobs, and the request would wait for its leader.
    if cluster.groups.first().is_none_or(|it| it.leader.is_none()) {
        return;
    }
    if admin.retention_pause().await.is_ok_and(|it| it.paused) {
        report.add(
            "retention",
            Verdict::Odd,
            "retention is paused since a restore, so nothing expires",
            "check the limits with `chatctl cluster retention`, then run it with --resume",
        );
    }
    let Ok(mut backups) = admin.backup_report().await else {
        return;
    };
    let problem = destination::problem(admin, &mut backups).await;
    if let Some(problem) = &problem {
        let verdict = if problem.may_be_intended {
            Verdict::Odd
        } else {
            Verdict::Bad
        };
        report.add(CHECK, verdict, &problem.text, problem.remedy);
    }
    for text in &backups.data_left_behind {
        if backups.media_problem.as_ref() == Some(text) {
            report.bad("media", text, "");
        } else {
            report.add("erasures", Verdict::Odd, text, "");
        }
    }
    jobs(backups, problem.is_none(), report);
}

/// Adds nothing good unless the last backup `is_stored` in the destination.
fn jobs(backups: BackupReport, is_stored: bool, report: &mut Report) {
    let has_backup = is_stored && backups.status.last_success.is_some();
    if let Some(text) = missing_media(&backups) {
        let remedy = format!(
            "check media.url and its mount; if they are right, {LIST_MISSING}, then put the files back or delete them"
        );
        report.bad(CHECK, text, &remedy);
    }
    for (text, remedy) in ownership_notes(&backups) {
        report.add("ownership", Verdict::Odd, text, remedy);
    }
    let repair =
        format!("{REMOVE_CAUSE}, then run `chatctl backup create` and `chatctl backup verify`");
    let damaged = backups
        .verification
        .as_ref()
        .filter(|it| it.error.is_some());
    if damaged.is_some() {
        report.bad(CHECK, verification(&backups), &repair);
    } else if has_backup && backups.verification.is_none() && backups.verify_interval_s == 0 {
        report.add(CHECK, Verdict::Odd, "the backups are not verified on a schedule", "finalize the cluster and set backup.verify_interval_s, or run `chatctl backup verify` regularly");
    } else if has_backup {
        report.good(CHECK, verification(&backups));
    }
    let status = backups.status;
    let has_failed = |job: &BackupJob| job.state == BackupJobState::Failed;
    let newest = status.last_success.map_or_else(
        || "no backup has succeeded yet".to_owned(),
        |job| format!("the newest backup is from {}", output::time(job.started_ms)),
    );
    match status.last_attempt {
        Some(job) if has_failed(&job) => report.bad(
            CHECK,
            format!(
                "the last backup failed: {}; {newest}",
                job.error.unwrap_or_default()
            ),
            &format!("{REMOVE_CAUSE}, then run `chatctl backup create`"),
        ),
        Some(_) if is_stored => report.good(CHECK, newest),
        _ => {}
    }
    let Some(job) = status.job.filter(has_failed) else {
        return;
    };
    let needs_key = needs_key(&job);
    let (backup, error) = (job.backup, job.error.unwrap_or_default());
    match job.kind {
        BackupJobKind::Verify if needs_key => report.bad(
            CHECK,
            format!("backup {backup} was not verified: {error}"),
            "add the key on every node, then run `chatctl backup verify`",
        ),
        BackupJobKind::Verify if damaged.is_none_or(|it| it.backup != backup) => report.bad(
            CHECK,
            format!("backup {backup} failed its verification: {error}"),
            &repair,
        ),
        BackupJobKind::Delete => report.add(
            CHECK,
            Verdict::Odd,
            format!("backup {backup} was not deleted: {error}"),
            &format!("{REMOVE_CAUSE}, then run `chatctl backup delete {backup}`"),
        ),
        _ => {}
    }
}
