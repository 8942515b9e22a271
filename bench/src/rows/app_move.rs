//! Measures `chatctl export` and the import of its file, from one node to another.

use std::{
    io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use chat_tests::{port::own_port, programs::Running};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::{
    backend::call,
    bystanders,
    node::{self, Node},
    report::{Threshold, at_most, print_median},
    stored, usage,
};

/// The bystanders are in the default app.
const APP: &str = "moving";
const MESSAGES_PER_USER: u64 = 100;
const BATCH: u64 = 1_000;
const REQUESTS_AT_ONCE: usize = 8;
const POLL: Duration = Duration::from_millis(20);

/// The command line of `bench move`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// The messages of the app. It has a user for each 100 of them.
    #[arg(long, value_name = "SIZE", value_parser = stored::parse_size, default_value = "1M")]
    messages: u64,
    /// The members of each group. Two of three messages go to groups, and the others are direct.
    #[arg(long, default_value_t = 5)]
    members: u64,
    /// Where the export's file goes. In production it is on another disk than the node's, whose WAL its syncs would delay.
    #[arg(long, value_name = "PATH", default_value = "/dev/shm")]
    folder: PathBuf,
    /// Also moves an app of ten times the size.
    #[arg(long)]
    tenfold: bool,
    /// Also times the export of this other `chatctl`.
    #[arg(long, value_name = "PATH")]
    before: Option<PathBuf>,
    /// Also times `pg_dump` of a table with one row for each message. It needs Debian's `pg_virtualenv`.
    #[arg(long)]
    pg_dump: bool,
}

/// What one command has taken.
struct Cost {
    seconds: f64,
    chatctl_bytes: f64,
    node_bytes: f64,
    /// The p99 of another app's sends, against that of the idle node.
    bystanders: f64,
}

/// Moves an app, and prints the figures.
///
/// # Errors
/// If a command fails, or its counts are wrong.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    ensure!(plan.messages >= 10_000, "--messages must be at least 10k");
    let costs = move_app(plan, plan.messages).await?;
    if plan.pg_dump {
        print_median(
            "pg_dump",
            "messages/s",
            &[plan.messages as f64 / time_pg_dump(plan)?],
        );
    }
    if plan.tenfold {
        let larger = move_app(plan, 10 * plan.messages).await?;
        for ((name, one), ten) in ["export", "import"].iter().zip(costs).zip(larger) {
            let limit = |what, bar, ratio| {
                at_most(
                    &format!("{name} at ten times the size: {what}"),
                    "×",
                    bar,
                    ratio,
                )
            };
            limit("time", 12.0, ten.seconds / one.seconds);
            limit(
                "peak of chatctl",
                1.5,
                ten.chatctl_bytes / one.chatctl_bytes,
            );
            limit("peak of the node", 1.5, ten.node_bytes / one.node_bytes);
        }
    }
    Ok(())
}

/// Returns the costs of the export and of the import.
async fn move_app(plan: &Plan, messages: u64) -> Result<[Cost; 2]> {
    let (folder, (source, api)) = (tempfile::tempdir_in(&plan.folder)?, start().await?);
    let file = &folder.path().join("app.jsonl");
    let live_rate = messages as f64 / fill(&api, messages, plan.members).await?;
    print_median(
        &format!("live sends of {messages} messages"),
        "messages/s",
        &[live_rate],
    );
    let export = measure(
        &source,
        chatctl(source.chatctl()?, "export", &api, file),
        messages,
    )
    .await?;
    print_median(
        "the file",
        "bytes/message",
        &[file.metadata()?.len() as f64 / messages as f64],
    );
    if let Some(before) = plan.before.as_ref().filter(|_| messages == plan.messages) {
        let command = chatctl(
            Command::new(before),
            "export",
            &api,
            &folder.path().join("before.jsonl"),
        );
        let faster = measure(&source, command, messages).await?.seconds / export.seconds;
        Threshold::at_least("export against the other chatctl", "×", (10.0, 10.0)).print(&[faster]);
    }
    drop(source);
    let (target, api) = start().await?;
    let mut command = chatctl(target.chatctl()?, "import", &api, file);
    command.arg("--trust-file");
    let import = measure(&target, command, messages).await?;
    let against_live = messages as f64 / import.seconds / live_rate;
    Threshold::at_least("import against live sends", "×", (1.0, 2.0)).print(&[against_live]);
    for (name, cost) in [("export", &export), ("import", &import)] {
        let name = format!("{name} of {messages} messages");
        print_median(&name, "messages/s", &[messages as f64 / cost.seconds]);
        print_median(
            &format!("{name}, peak of chatctl"),
            "MB",
            &[cost.chatctl_bytes / 1e6],
        );
        print_median(
            &format!("{name}, peak of the node"),
            "MB",
            &[cost.node_bytes / 1e6],
        );
        Threshold::at_most(
            format!("{name}: a bystander's p99 against idle"),
            "×",
            (3.0, 1.5),
        )
        .print(&[cost.bystanders]);
    }
    Ok([export, import])
}

async fn start() -> Result<(Node, String)> {
    let api = format!("127.0.0.1:{}", own_port()?);
    let settings = [
        &format!("api.listen={api}"),
        "api.requests_per_second=1000000",
    ];
    Ok((node::start(None, &settings).await?, api))
}

fn text(number: u64) -> String {
    let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    format!("This is message {number} about order {mixed:x}, as long as a line of chat.")
}

/// Creates the groups, sends the messages through the server API, and returns the seconds that the messages took.
async fn fill(api: &str, messages: u64, members: u64) -> Result<f64> {
    let users = messages / MESSAGES_PER_USER;
    let (groups, user) = (2 * users / members, |number: u64| {
        format!("user-{}", number % users)
    });
    let post = async |path: &str, body: Value| {
        let answer = call(api, "POST", &format!("{APP}/{path}"), &body).await?;
        let mut results = answer["results"].as_array().into_iter().flatten();
        results.try_for_each(|it| {
            it["error"]
                .is_null()
                .then_some(())
                .with_context(|| it.to_string())
        })
    };
    let first_member = |group: u64| group * members / 2;
    let creations = stream::iter(0..groups).map(|group| {
        let all = Vec::from_iter((0..members).map(|it| user(first_member(group) + it)));
        post("groups", json!({"external_id": group.to_string(), "name": "Team", "owner": all[0], "members": all[1..]}))
    });
    creations
        .buffer_unordered(REQUESTS_AT_ONCE)
        .try_collect::<()>()
        .await?;
    let message = |number: u64| {
        let (turn, text) = (number / 3, json!({"text": text(number)}));
        if number.is_multiple_of(3) {
            return json!({"from": user(turn), "to": {"user": user(turn + 1 + turn / users % 8)}, "content": text});
        }
        let group = number % groups;
        let id = chat_proto::ids::GroupId::of_external(APP, &group.to_string());
        json!({"from": user(first_member(group) + turn % members), "to": {"group": id.0.to_string()}, "content": text})
    };
    let started = Instant::now();
    let batches = stream::iter(0..messages.div_ceil(BATCH)).map(|batch| {
        let some = (batch * BATCH..messages.min((batch + 1) * BATCH)).map(message);
        post("messages/batch", json!({"messages": Vec::from_iter(some)}))
    });
    batches
        .buffer_unordered(REQUESTS_AT_ONCE)
        .try_collect::<()>()
        .await?;
    Ok(started.elapsed().as_secs_f64())
}

fn chatctl(mut command: Command, verb: &str, api: &str, file: &Path) -> Command {
    command
        .args(["-o", "json", verb, "--api", api, "--app", APP])
        .arg(file);
    command
}

/// Runs a command beside the bystanders, and checks that it has counted all messages.
async fn measure(node: &Node, mut command: Command, messages: u64) -> Result<Cost> {
    let work = async {
        let (started, mut peaks) = (Instant::now(), (0.0, 0.0_f64));
        let mut running = Running(command.stdout(Stdio::piped()).spawn()?);
        while running.0.try_wait()?.is_none() {
            peaks.0 = usage::bytes(running.0.id(), "status", "VmHWM:").unwrap_or(peaks.0);
            peaks.1 = peaks.1.max(node::anonymous_bytes(node)?);
            sleep(POLL).await;
        }
        let seconds = started.elapsed().as_secs_f64();
        let printed = io::read_to_string(running.0.stdout.take().context("no output")?)?;
        ensure!(running.0.wait()?.success(), "the command failed: {printed}");
        ensure!(
            serde_json::from_str::<Value>(&printed)?["messages"] == messages,
            "of {messages} messages: {printed}"
        );
        Ok((seconds, peaks))
    };
    let ((seconds, (chatctl_bytes, node_bytes)), bystanders) =
        bystanders::beside(node, work).await?;
    Ok(Cost {
        seconds,
        chatctl_bytes,
        node_bytes,
        bystanders,
    })
}

/// The seconds of a plain dump to a file, from a temporary server.
fn time_pg_dump(plan: &Plan) -> Result<f64> {
    let (messages, folder) = (plan.messages, tempfile::tempdir_in(&plan.folder)?);
    let table = format!(
        "CREATE TABLE messages AS SELECT n AS id, 'user-' || n % 10000 AS sender, n % 4000 AS conversation, now() AS time, \
         'This is message ' || n || ' about order ' || left(md5(n::text), 16) || ', as long as a line of chat.' AS text \
         FROM generate_series(1::bigint, {messages}) AS n"
    );
    let script = r#"psql -qc "$1" -c 'VACUUM FREEZE' && began=$(date +%s%N) && pg_dump -f "$2" && echo "took $(($(date +%s%N) - began))""#;
    let mut command = Command::new("pg_virtualenv");
    command
        .args(["sh", "-ec", script, "sh", &table])
        .arg(folder.path().join("dump.sql"));
    let printed = String::from_utf8(command.output().context("pg_virtualenv")?.stdout)?;
    let nanoseconds = printed
        .lines()
        .find_map(|it| it.strip_prefix("took ")?.parse::<f64>().ok());
    Ok(nanoseconds.with_context(|| format!("pg_dump failed: {printed}"))? / 1e9)
}
