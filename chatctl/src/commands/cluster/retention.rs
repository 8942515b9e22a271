//! `chatctl cluster retention`: shows or changes the retention limits, and resumes retention after a
//! restore.

use std::io::{IsTerminal as _, stdin};

use chat_admin::{Retention, RetentionOutcome, RetentionRequest};
use chat_client::admin::{Admin, AdminError};
use clap::Args;

use crate::{
    commands::status::admin,
    failure::{FAILED, Failure},
    options::{Format, Global},
    output,
};

const WARNING: &str = "The messages are deleted with their files, and cannot be recovered.";
const PAUSED: &str = "retention is paused since a restore, and deletes nothing until you run `chatctl \
                      cluster retention --resume`";

#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("limit").args(["age", "size", "resume"]).multiple(true))]
pub(crate) struct RetentionOptions {
    /// Delete messages older than this, such as 30d or 12h (at least 1min), or `off`.
    #[arg(long, value_name = "DURATION", allow_hyphen_values = true)]
    age: Option<String>,
    /// Delete the oldest messages when one replica of all shards exceeds this, such as 100Gi (at
    /// least 256Ki for each shard), or `off`.
    #[arg(long, value_name = "SIZE", allow_hyphen_values = true)]
    size: Option<String>,
    /// End the pause that follows a restore, so that the limits delete messages again.
    #[arg(long, conflicts_with_all = ["age", "size"])]
    resume: bool,
    /// Say how much the change would delete, and change nothing.
    #[arg(long, requires = "limit")]
    dry_run: bool,
    /// Set or lower a limit, or resume, without asking.
    #[arg(long, short, requires = "limit")]
    yes: bool,
}

pub(super) async fn run(global: &Global, options: RetentionOptions) -> Result<(), Failure> {
    let admin = admin(global).await?;
    if options.resume {
        return resume(global, &admin, &options).await;
    }
    if options.age.is_none() && options.size.is_none() {
        return show(global, &admin).await;
    }
    let mut request = RetentionRequest {
        age: options.age,
        size: options.size,
        dry_run: true,
        confirm: false,
    };
    let mut outcome = admin.change_retention(&request).await.map_err(failure)?;
    if !options.dry_run {
        if outcome
            .change
            .retention
            .is_stricter_than(outcome.change.previous)
        {
            output::remark(&describe(&outcome));
            if request.age.as_deref().is_some_and(|it| it.ends_with('m')) {
                output::remark("the unit m means minutes, not months");
            }
            confirm(options.yes, "setting or lowering a limit", WARNING)?;
            request.confirm = true;
        }
        request.dry_run = false;
        outcome = admin.change_retention(&request).await.map_err(failure)?;
    }
    match global.output {
        Format::Json => output::json(&output::value(&outcome)?),
        Format::Table => output::say(&describe(&outcome)),
    }
    if options.dry_run && outcome.change.deleted_bytes > 0 {
        output::remark("the files of the deleted messages would be deleted too");
    }
    if admin.retention_pause().await.is_ok_and(|it| it.paused) {
        output::remark(PAUSED);
    }
    Ok(())
}

async fn resume(global: &Global, admin: &Admin, options: &RetentionOptions) -> Result<(), Failure> {
    let mut pause = admin.retention_pause().await.map_err(failure)?;
    let (limits, bytes) = (pause.retention, output::bytes(pause.deleted_bytes));
    let mut text = format!("resuming retention ({limits}) would delete about {bytes} at once");
    if pause.may_delete_more {
        text += ", or much more, because a shard does not answer or a split is trimming";
    }
    if !pause.paused {
        text = format!("retention ({limits}) is not paused");
    } else if !options.dry_run {
        if limits != Retention::default() {
            output::remark(&text);
            confirm(options.yes, "resuming retention", WARNING)?;
        }
        pause = admin.resume_retention().await.map_err(failure)?;
        text = format!("retention ({}) is resumed", pause.retention);
    }
    match global.output {
        Format::Json => output::json(&output::value(&pause)?),
        Format::Table => output::say(&text),
    }
    Ok(())
}

async fn show(global: &Global, admin: &Admin) -> Result<(), Failure> {
    let status = admin.retention().await.map_err(failure)?;
    let is_paused = admin.retention_pause().await.map_err(failure)?.paused;
    if global.output == Format::Json {
        let mut value = output::value(&status)?;
        value["paused"] = is_paused.into();
        output::json(&value);
        return Ok(());
    }
    output::say(&format!("retention: {}", status.retention));
    output::say(&format!("stored: {}", output::bytes(status.stored_bytes)));
    if is_paused {
        output::say(PAUSED);
    }
    if !status.finalized {
        output::remark("retention can be set after `chatctl cluster finalize`");
    }
    Ok(())
}

fn describe(outcome: &RetentionOutcome) -> String {
    let change = outcome.change;
    let (from, to) = (change.previous, change.retention);
    if from == to {
        format!("retention is already {to}")
    } else if change.applied {
        format!("retention changed from {from} to {to}")
    } else {
        let share = change.deleted_share();
        let warning = outcome
            .warning
            .as_ref()
            .map(|it| format!(", but {}", output::clean(it)))
            .unwrap_or_default();
        format!("changing retention from {from} to {to} would delete {share} at once{warning}")
    }
}

pub(super) fn confirm(yes: bool, action: &str, warning: &str) -> Result<(), Failure> {
    if yes {
        return Ok(());
    }
    if !stdin().is_terminal() {
        let text = format!("nothing was changed, because {action} needs confirmation");
        return Err(Failure::usage(text).hint("repeat the command with --yes"));
    }
    output::remark(&format!("{warning} Continue? [y/N]"));
    let mut answer = String::new();
    match stdin().read_line(&mut answer) {
        Ok(_) if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") => Ok(()),
        _ => Err(Failure::new(FAILED, "nothing was changed")),
    }
}

fn failure(error: AdminError) -> Failure {
    match error {
        AdminError::Refused { status: 400, .. } => Failure::usage(error.to_string()),
        error => super::maintenance::failure(error),
    }
}
