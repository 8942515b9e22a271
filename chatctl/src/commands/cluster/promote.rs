//! `chatctl cluster promote`: lets a restored cluster replace its source, and waits until it has.

use std::time::Duration;

use chat_admin::ClusterRole;
use clap::Args;
use tokio::time::{Instant, sleep};

use super::retention::confirm;
use crate::{
    commands::status::admin,
    failure::{FAILED, Failure, UNKNOWN},
    options::{Format, Global},
    output,
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Also if that removes the files that were deleted in this copy from its source's media storage.
    #[arg(long)]
    delete_files: bool,
}

pub(super) async fn run(
    global: &Global,
    Options { yes, delete_files }: Options,
) -> Result<(), Failure> {
    let admin = admin(global).await?;
    let warning = "This cluster will delete its source's media files and call its receivers, so the source must never run again. It lacks what the source accepted after the backup.";
    confirm(yes, "a promotion, which cannot be undone,", warning)?;
    let deadline = Instant::now() + Duration::from_secs(global.timeout);
    let report = loop {
        let report = if delete_files {
            admin.promote_and_delete_files().await?
        } else {
            admin.promote_if_stopped().await?
        };
        match report.role {
            ClusterRole::Owner => break report,
            _ if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            ClusterRole::Copy => {
                let live = "nothing was changed, because the source's lease has not expired";
                return Err(Failure::new(FAILED, live).hint("stop the source, and repeat the command with a --timeout above its backup.lease_s"));
            }
            _ => {
                return Err(
                    Failure::new(UNKNOWN, "the cluster has not replaced its source yet")
                        .hint("it goes on by itself: see `chatctl backup status`"),
                );
            }
        }
    };
    match global.output {
        Format::Json => output::json(&output::value(&report)?),
        Format::Table => output::say("this cluster owns its backups, media files and receivers"),
    }
    Ok(())
}
