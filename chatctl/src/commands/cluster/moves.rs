//! `chatctl cluster moves`, and the progress display of every command that starts moves.

use std::time::Duration;

use chat_admin::{Health, Move, MoveStep, Moves, Overview, PlacementChange};
use chat_client::admin::{Admin, AdminError};
use clap::Args;
use tokio::time::{Instant, sleep};

use crate::{
    commands::status::admin,
    failure::{Failure, UNKNOWN},
    options::{Format, Global},
    output,
};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a command waits after its moves until the cluster is healthy.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether a command changes anything, and whether it waits.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Pace {
    /// Show what would happen, and change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Start the moves and return. Otherwise the command waits until they end, or until they have
    /// made no progress for --timeout.
    #[arg(long)]
    pub(super) no_wait: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Show a progress bar until the moves end, or until they have made no progress for --timeout.
    #[arg(long)]
    wait: bool,
    /// Cancel all moves and decommissions. Moves that restore a lost replica continue.
    #[arg(long)]
    cancel: bool,
}

pub(super) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let admin = admin(global).await?;
    if options.cancel {
        admin.cancel_moves().await.map_err(failure)?;
        output::remark("the moves are cancelled");
    }
    if options.wait {
        wait(global, &admin).await?;
    }
    let moves = admin.moves().await.map_err(failure)?;
    match global.output {
        Format::Json => output::json(&output::value(&moves)?),
        Format::Table if moves.moves.is_empty() => output::say("no replica is moving"),
        Format::Table => {
            table(&moves.moves);
            output::say(&remainder(&moves));
        }
    }
    Ok(())
}

/// Shows a change, and waits for its moves unless `pace` says otherwise.
pub(super) async fn follow(
    global: &Global,
    admin: &Admin,
    change: PlacementChange,
    pace: Pace,
) -> Result<(), Failure> {
    let moves = &change.placement.moves;
    let waits = !pace.dry_run && !pace.no_wait && !moves.is_empty();
    if waits {
        output::remark(
            "the moves continue after Ctrl-C; `chatctl cluster moves --cancel` stops them",
        );
        wait(global, admin).await?;
        await_leaders(admin).await;
    }
    let count = moves.len();
    match global.output {
        Format::Json => output::json(&output::value(&change)?),
        Format::Table if moves.is_empty() => output::say("no replica has to move"),
        Format::Table if pace.dry_run => {
            let row = |planned: &Move| ends(planned).to_vec();
            output::table(&["SHARD", "FROM", "TO"], moves.iter().map(row).collect());
            let bytes = output::bytes(change.bytes_left);
            output::say(&format!("{count} replicas would move, copying {bytes}"));
        }
        Format::Table if waits => output::say(&format!("{count} moves have ended")),
        Format::Table => output::say(&format!(
            "{count} replicas are moving; `chatctl cluster moves --wait` shows the progress"
        )),
    }
    Ok(())
}

async fn wait(global: &Global, admin: &Admin) -> Result<(), Failure> {
    let bar = output::byte_bar(global.output);
    let patience = Duration::from_secs(global.timeout);
    let (mut advanced, mut last, mut most) = (Instant::now(), None, 0);
    loop {
        let answer = admin.moves().await;
        if let Ok(moves) = &answer {
            if moves.moves.is_empty() {
                bar.finish_and_clear();
                return Ok(());
            }
            most = moves.bytes_left.max(most);
            bar.set_length(most);
            bar.set_position(most - moves.bytes_left);
            bar.set_message(remainder(moves));
            // The totals grow with every message, so they do not count as progress.
            let state = |it: &Move| (it.shard, it.step, it.bytes_done);
            let state = Some(moves.moves.iter().map(state).collect::<Vec<_>>());
            if state != last {
                (advanced, last) = (Instant::now(), state);
            }
        }
        if advanced.elapsed() >= patience {
            bar.finish_and_clear();
            let moves = answer.map_err(failure)?;
            let problem = moves.moves.iter().find_map(|it| it.problem.as_deref());
            let cause = problem.map_or_else(String::new, |it| format!(": {}", output::clean(it)));
            let text = format!(
                "the moves have made no progress for {} s{cause}",
                global.timeout
            );
            return Err(Failure::new(UNKNOWN, text)
                .hint("the cluster keeps trying; `chatctl cluster moves` shows each move"));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The last step of a move can change a leader, and the next command should not see that as a fault.
pub(super) async fn await_leaders(admin: &Admin) {
    let deadline = Instant::now() + LEADERS_TIMEOUT;
    while let Ok(cluster) = admin.overview().await {
        if is_healthy(&cluster) || Instant::now() >= deadline {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

pub(super) fn is_healthy(cluster: &Overview) -> bool {
    let mut problems = cluster
        .nodes
        .iter()
        .flat_map(|it| it.problems.iter().flatten());
    cluster.health == Some(Health::Healthy) && problems.next().is_none()
}

fn remainder(moves: &Moves) -> String {
    format!(
        "{} moves and {} left, at least {}",
        moves.moves.len(),
        output::bytes(moves.bytes_left),
        output::duration(moves.seconds_left.max(1).saturating_mul(1000))
    )
}

fn ends(planned: &Move) -> [String; 3] {
    let node = |node: &Option<String>| output::clean(node.as_deref().unwrap_or("-"));
    [
        planned.shard.to_string(),
        node(&planned.from),
        node(&planned.to),
    ]
}

fn table(moves: &[Move]) {
    let row = |planned: &Move| {
        let step = match planned.step {
            MoveStep::Waiting => "waiting",
            MoveStep::Copying => "copying",
            MoveStep::Removing => "removing",
            MoveStep::Unknown => "unknown",
        };
        let [done, total] = [planned.bytes_done, planned.bytes_total].map(output::bytes);
        let problem = output::clean(planned.problem.as_deref().unwrap_or_default());
        [
            ends(planned),
            [step.to_owned(), format!("{done} of {total}"), problem],
        ]
        .concat()
    };
    let titles = ["SHARD", "FROM", "TO", "STEP", "COPIED", "PROBLEM"];
    output::table(&titles, moves.iter().map(row).collect());
}

/// A 404 with a text names an unknown node. Without one, the node's version lacks the route.
pub(super) fn failure(error: AdminError) -> Failure {
    match &error {
        AdminError::Refused { status: 400, .. } => Failure::usage(error.to_string()),
        AdminError::Refused {
            status: 404, text, ..
        } if !text.is_empty() => error.into(),
        _ => super::maintenance::failure(error),
    }
}
