//! Tests that a real `chatd` sends SENT only after a sync. `strace` delays or fails every `fdatasync`, and
//! the clients must notice. A SIGKILL could not show this, because the page cache survives it.

use std::{
    io::{BufRead as _, BufReader},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use chat_client::{Client, Content, Target};
use chat_tests::{
    node::{Node, Options},
    skip,
    wait::SHORT_TIMEOUT,
};
use logstore::log_index::LogEntry;
use rustix::process::{Pid, Signal, kill_process};

use crate::{
    edge::stopped::{entries, shard_of},
    messages::send_text,
};

const DELAY: Duration = Duration::from_millis(200);
const SENDS: u32 = 5;
const NEVER: Duration = Duration::from_secs(3);

/// `strace` attached to a process; detached when dropped.
struct Injection(Child);

impl Injection {
    /// Does `what` to every sync of the process from now on. `None` where processes
    /// may not be traced.
    fn into(process: u32, what: &str) -> anyhow::Result<Option<Self>> {
        let mut child = match Command::new("strace")
            .args(["-f", "-e", "trace=fdatasync", "-e"])
            .arg(format!("inject=fdatasync:{what}"))
            .args(["-p", &process.to_string()])
            .stdin(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
        {
            Ok(child) => child,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let mut lines = BufReader::new(child.stderr.take().context("its messages")?);
        let mut line = String::new();
        lines.read_line(&mut line)?;
        if !line.contains("attached") {
            child.wait()?;
            return Ok(None);
        }
        // Read on, or strace would stop at a full pipe.
        std::thread::spawn(move || std::io::copy(&mut lines, &mut std::io::sink()));
        Ok(Some(Self(child)))
    }
}

impl Drop for Injection {
    fn drop(&mut self) {
        let process = i32::try_from(self.0.id()).ok().and_then(Pid::from_raw);
        // SIGTERM, so that it lets go of the process.
        if process.is_none_or(|process| kill_process(process, Signal::TERM).is_err()) {
            return;
        }
        drop(self.0.wait());
    }
}

async fn alice(node: &Node) -> anyhow::Result<Client> {
    let (client, mut events) = node.connect("alice").await?;
    tokio::spawn(async move { while events.recv().await.is_some() {} });
    send_text(&client, "bob", "first").await?;
    Ok(client)
}

const NO_TRACE: &str = "strace is missing, or processes may not be traced here";

#[tokio::test(flavor = "multi_thread")]
async fn a_sync_that_takes_200_ms_delays_every_sent_by_as_much() -> anyhow::Result<()> {
    let node = Node::start_with(Options::production())?;
    let client = alice(&node).await?;
    let process = node.process().context("the node runs")?;
    let Some(_injection) = Injection::into(process, "delay_exit=200000")? else {
        skip::skipped(
            "a_sync_that_takes_200_ms_delays_every_sent_by_as_much",
            NO_TRACE,
        );
        return Ok(());
    };
    for number in 0..SENDS {
        let started = Instant::now();
        send_text(&client, "bob", &format!("{number}")).await?;
        let took = started.elapsed();
        ensure!(
            took >= DELAY,
            "SENT {number} came after {took:?}, before its sync was over"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sync_that_fails_lets_no_sent_out_and_ends_the_node() -> anyhow::Result<()> {
    let mut node = Node::start_with(Options::production())?;
    let client = alice(&node).await?;
    let process = node.process().context("the node runs")?;
    let Some(injection) = Injection::into(process, "error=EIO")? else {
        skip::skipped(
            "a_sync_that_fails_lets_no_sent_out_and_ends_the_node",
            NO_TRACE,
        );
        return Ok(());
    };
    let lost = client
        .send(Target::name("bob"), Content::text("never durable"))
        .await?;
    let answer = tokio::time::timeout(NEVER, lost).await;
    ensure!(
        !matches!(answer, Ok(Ok(_))),
        "SENT for a message whose sync failed"
    );
    let status = node.wait_exit(SHORT_TIMEOUT)?;
    ensure!(!status.success(), "the node ended as if all were well");
    ensure!(
        node.log().contains("never retried"),
        "the log does not say why: {}",
        node.log()
    );
    drop(injection);

    // What was acknowledged before is there, and the client's message goes through now.
    node.restart()?;
    send_text(&client, "bob", "after").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_node_flushes_when_it_stops() -> anyhow::Result<()> {
    let options = Options::default().set(&["cluster.shards=4", "shards.memory_bytes=1048576"]);
    let mut node = Node::start_with(options)?;
    let client = alice(&node).await?;
    send_text(&client, "bob", &"x".repeat(50_000)).await?;
    drop(client);
    let has_text = |entry: &LogEntry| entry.payload.len() > 50_000;
    let is_in_wal = |node: &Node| entries(node.data(), shard_of("bob")).iter().any(has_text);
    node.kill();
    ensure!(is_in_wal(&node));
    node.restart()?;
    ensure!(node.terminate()?.success() && !is_in_wal(&node));
    Ok(())
}
