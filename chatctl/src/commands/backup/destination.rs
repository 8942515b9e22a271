//! Judges whether a restore would find the cluster's last backup, for `backup status` and `doctor`.

use chat_admin::BackupReport;
use chat_client::admin::{Admin, AdminError};

use crate::output;

/// Why a restore would not get the last backup.
pub(in crate::commands) struct Problem {
    pub(in crate::commands) text: String,
    pub(in crate::commands) remedy: &'static str,
    /// Whether somebody may have turned the backups off, or deleted the last one.
    pub(in crate::commands) may_be_intended: bool,
}

fn unreadable(error: &str) -> Problem {
    Problem {
        text: format!("no backup can be read: {}", output::clean(error)),
        remedy: "correct backup.url, its credentials or backup.encryption_keys_file",
        may_be_intended: false,
    }
}

/// Returns the problem, if there is one. It replaces a report that does not describe the destination yet.
pub(in crate::commands) async fn problem(
    admin: &Admin,
    report: &mut BackupReport,
) -> Option<Problem> {
    if report.destination.is_none() {
        // Unlike the report, this request waits for a slow destination.
        match admin.backups().await {
            Ok(_) => *report = admin.backup_report().await.ok()?,
            Err(AdminError::Refused { status: 409, .. }) => {
                return report.status.last_success.is_some().then(|| Problem {
                    text: "this cluster had backups, but the node has no backup.url".into(),
                    remedy: "set backup.url on every node",
                    may_be_intended: true,
                });
            }
            Err(error) => return Some(unreadable(&error.to_string())),
        }
    }
    let found = report.destination.as_ref()?;
    if let Some(error) = &found.error {
        return Some(unreadable(error));
    }
    let last = &report.status.last_success.as_ref()?.backup;
    // IDs sort by time.
    let text = match &found.newest {
        Some(newest) if newest >= last => return None,
        Some(newest) => {
            format!("backup.url lacks the last backup {last}, and its newest is {newest}")
        }
        None => format!("backup.url holds no backup of this cluster, whose last one was {last}"),
    };
    Some(Problem {
        text: output::clean(&text),
        remedy: "check backup.url and its mount, then run `chatctl backup create`",
        may_be_intended: found.newest.is_some(),
    })
}
