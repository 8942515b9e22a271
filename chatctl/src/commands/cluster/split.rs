//! `chatctl cluster split`: doubles the shards, and follows or cancels a split.

use std::time::Duration;

use chat_admin::{SplitChange, SplitRequest, SplitSpace, SplitStage, SplitStatus};
use chat_client::admin::{Admin, AdminError};
use clap::Args;
use tokio::time::{Instant, sleep};

use super::{
    moves::{POLL_INTERVAL, await_leaders, failure, is_healthy},
    retention::confirm,
};
use crate::{
    commands::status::admin,
    failure::{FAILED, Failure, UNKNOWN},
    options::{Format, Global},
    output,
};

const WARNING: &str =
    "Writes wait briefly during each doubling, and the number of shards can never be lowered.";

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// The number of shards to reach: the current one times a power of two, up to 1024. With it the
    /// command is safe to repeat. The default is the target of an unfinished split, or else twice the
    /// current number.
    #[arg(long, value_name = "N")]
    shards: Option<u32>,
    /// Show the doublings and the disk space that each node needs, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Cancel the doublings that have not happened yet, or clear the report of a split that gave up.
    #[arg(long, conflicts_with_all = ["shards", "dry_run"])]
    cancel: bool,
    /// Start the split and return. Otherwise the command waits until it ends, and --timeout does not
    /// limit the trimming of a healthy cluster.
    #[arg(long)]
    no_wait: bool,
    /// Start the split without asking.
    #[arg(long, short)]
    yes: bool,
}

pub(super) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let admin = admin(global).await?;
    let before = admin.split_status().await.map_err(failure)?;
    if options.cancel {
        // The shards can double between the two requests of an attempt.
        let change = match cancel(&admin).await {
            Err(AdminError::Refused { status: 400, .. }) => cancel(&admin).await,
            change => change,
        };
        let change = change.map_err(failure)?;
        if before.is_running() && change.status.shards < before.target {
            output::remark(&format!("cancelled the split to {} shards", before.target));
        } else {
            output::remark("no doubling was left to cancel");
        }
        return show(global, &change);
    }
    let target = options.shards.unwrap_or(match before.stage {
        SplitStage::Idle => before.shards.saturating_mul(2),
        _ => before.target,
    });
    if before.is_running() && (before.shards..before.target).contains(&target) {
        let text = format!("a split to {} shards is running", before.target);
        let hint = format!("follow it with --shards {}, or use --cancel", before.target);
        return Err(Failure::new(FAILED, text).hint(hint));
    }
    let plan = admin
        .split(&SplitRequest::new(target, true))
        .await
        .map_err(failure)?;
    if options.dry_run {
        return show(global, &plan);
    }
    if !plan.nodes.is_empty() {
        output::remark(&describe(&plan, if options.yes { "will" } else { "would" }));
        confirm(options.yes, "a split", WARNING)?;
    }
    let mut change = admin
        .split(&SplitRequest::new(target, false))
        .await
        .map_err(failure)?;
    if !change.status.is_running() {
        return show(global, &change);
    }
    output::remark(&format!(
        "the split continues without this command; `chatctl cluster split --shards {target}` follows it"
    ));
    if !options.no_wait {
        change.status = wait(global, &admin, change.status).await?;
        if change.status.shards < target {
            let text = match change.status.stage {
                SplitStage::GaveUp => output::clean(&change.status.to_string()),
                _ => format!("the split was cancelled at {} shards", change.status.shards),
            };
            let hint =
                format!("writes go on; `chatctl cluster split --shards {target}` tries again");
            return Err(Failure::new(FAILED, text).hint(hint));
        }
        await_leaders(&admin).await;
        output::remark("`chatctl cluster rebalance` spreads the new shards over the nodes");
    }
    show(global, &change)
}

async fn cancel(admin: &Admin) -> Result<SplitChange, AdminError> {
    let shards = admin.split_status().await?.shards;
    admin.split(&SplitRequest::new(shards, false)).await
}

fn describe(plan: &SplitChange, verb: &str) -> String {
    let SplitStatus { shards, target, .. } = plan.status;
    let times = match plan.doublings {
        0 => return format!("the cluster already has {shards} shards"),
        1 => "once".to_owned(),
        times => format!("{times} times"),
    };
    let text = format!("the number of shards is {shards}, and {verb} double {times}, to {target}");
    match plan.max_stored_bytes {
        0 => text,
        bytes => format!(
            "{text}. They {verb} store at most {}, and a doubling waits if it could exceed a retention size",
            output::bytes(bytes)
        ),
    }
}

fn show(global: &Global, change: &SplitChange) -> Result<(), Failure> {
    match global.output {
        Format::Json => output::json(&output::value(change)?),
        Format::Table if change.applied => output::say(&output::clean(&change.status.to_string())),
        Format::Table => {
            let row = |it: &SplitSpace| {
                let [needed, free] = [it.needed_bytes, it.free_bytes].map(output::bytes);
                vec![
                    output::clean(&it.node),
                    output::clean(&it.address),
                    needed,
                    free,
                    match it.needed_memory_bytes {
                        0 => "-".to_owned(),
                        bytes => output::bytes(bytes),
                    },
                ]
            };
            if !change.nodes.is_empty() {
                let titles = [
                    "NODE",
                    "ADDRESS",
                    "DISK NEEDED",
                    "DISK FREE",
                    "MEMORY NEEDED",
                ];
                output::table(&titles, change.nodes.iter().map(row).collect());
            }
            output::say(&describe(change, "would"));
        }
    }
    Ok(())
}

/// Returns the state in which the split has ended. The node may restart meanwhile.
async fn wait(
    global: &Global,
    admin: &Admin,
    mut status: SplitStatus,
) -> Result<SplitStatus, Failure> {
    let bar = output::bar(global.output, 1, "starting the split");
    // The reason for a wait is too long to share a line with the bar.
    if let Ok(style) = indicatif::ProgressStyle::with_template("{msg}\n{wide_bar} {pos}/{len}") {
        bar.set_style(style);
    }
    let mut advanced = Instant::now();
    while status.is_running() {
        bar.set_length(status.total.max(1).into());
        bar.set_position(status.done.into());
        bar.set_message(output::clean(&status.to_string()));
        sleep(POLL_INTERVAL).await;
        match admin.split_status().await {
            // A node that has not stored the request yet still reports the state before it.
            Ok(new) if new.topology_revision > status.topology_revision => {
                (status, advanced) = (new, Instant::now())
            }
            _ if advanced.elapsed() < Duration::from_secs(global.timeout) => {}
            // A large replica trims for a long time, and reports only the end.
            Ok(_)
                if status.stage == SplitStage::Trimming
                    && admin.overview().await.is_ok_and(|it| is_healthy(&it)) =>
            {
                advanced = Instant::now()
            }
            answer => {
                bar.finish_and_clear();
                answer.map_err(failure)?;
                let text = format!("no progress for {} s while {status}", global.timeout);
                let hint =
                    "the cluster keeps trying; `chatctl cluster status` shows what it waits for";
                return Err(Failure::new(UNKNOWN, output::clean(&text)).hint(hint));
            }
        }
    }
    bar.finish_and_clear();
    Ok(status)
}
