//! `chatctl cluster promote`: lets a restored cluster replace its source, and waits until it has.

use std::time::Duration;

use chat_admin::ClusterRole;
use clap::Args;
use tokio::time::{Instant, sleep};

use super::retention::confirm;
use crate::{
    commands::status::admin,
    failure::{Failure, UNKNOWN},
    options::{Format, Global},
    output,
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

pub(super) async fn run(global: &Global, Options { yes }: Options) -> Result<(), Failure> {
    let admin = admin(global).await?;
    let warning = "This cluster will delete its source's media files and call its receivers, so the source must never run again.";
    confirm(yes, "a promotion", warning)?;
    let deadline = Instant::now() + Duration::from_secs(global.timeout);
    let mut report = admin.promote().await?;
    while report.role != ClusterRole::Owner {
        if Instant::now() >= deadline {
            return Err(Failure::new(UNKNOWN, "the cluster has not replaced its source yet").hint(
                "it does so by itself once the source has stopped and its lease has expired: see `chatctl backup status`",
            ));
        }
        sleep(POLL_INTERVAL).await;
        report = admin.backup_report().await?;
    }
    match global.output {
        Format::Json => output::json(&output::value(&report)?),
        Format::Table => output::say("this cluster owns its backups, media files and receivers"),
    }
    Ok(())
}
