//! Replays the real conversations through the Service while the cluster is disrupted.

use std::{
    fs::File,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{ChildStdout, Stdio},
    sync::mpsc::{SyncSender, TryRecvError, sync_channel},
    thread,
};

use anyhow::{Context as _, Result, anyhow, ensure};
use chat_tests::{dataset, node::workspace};
use serde_json::{Value, json};

use crate::{
    chat::Chat,
    clients::{Clients, edge_settings_for_one_address},
    harness::Harness,
    skip::Skip,
};

/// The recorded times are compressed to this span, so that even a few conversations last long
/// enough to meet a killed pod and a rolling restart.
const REPLAY_SECONDS: u32 = 90;

pub(super) fn run(harness: &mut Harness) -> Result<()> {
    during(harness, REPLAY_SECONDS, |_, chat, is_playing| {
        disrupt(chat, is_playing)
    })
}

/// Calls `disrupt` once the replay plays on a new cluster. Its last argument says whether the
/// replay still does.
pub(super) fn during(
    harness: &mut Harness,
    seconds: u32,
    disrupt: impl FnOnce(&Harness, &Chat, &dyn Fn() -> bool) -> Result<()>,
) -> Result<()> {
    let dataset = dataset_file()?;
    let chat = harness.cluster(&spec())?;
    let clients = harness.clients(&chat)?;
    play(harness, &clients, &dataset, seconds, |is_playing| {
        disrupt(harness, &chat, is_playing)
    })?;
    clients.finish().map(drop)
}

/// Downloads the dataset unless it is cached, or skips the scenario.
pub(super) fn dataset_file() -> Result<PathBuf> {
    let dataset = dataset::download(&workspace().join(".cache"));
    dataset.map_err(|why| anyhow!(Skip(format!("there is no dataset: {why}"))))
}

/// The replay compresses months into minutes, so people exceed the usual rate limits.
pub(super) fn spec() -> Value {
    json!({
        "replicas": 3,
        "storage": {"size": "10Gi"},
        "settings": {
            "limits": {
                "sends_per_second": 1_000_000,
                "sends_burst": 1_000_000,
                "new_inboxes_per_hour": 1_000_000_000,
            },
            "edge": edge_settings_for_one_address(),
        },
    })
}

/// Runs the replay in the pod of the `clients`, and calls `disrupt` once it plays.
pub(super) fn play(
    harness: &Harness,
    clients: &Clients,
    dataset: &Path,
    seconds: u32,
    disrupt: impl FnOnce(&dyn Fn() -> bool) -> Result<()>,
) -> Result<()> {
    let dataset = File::open(dataset)?;
    let mut arguments = format!(
        "replay --seconds={seconds} --dataset-bytes={}",
        dataset.metadata()?.len()
    );
    if let Some(count) = harness.conversations {
        arguments = format!("{arguments} --conversations={count}");
    }
    let mut replay = clients.exec("--stdin", &arguments);
    let mut replay = replay.stdin(dataset).stdout(Stdio::piped()).spawn()?;
    let stdout = replay.stdout.take().context("kubectl has no output")?;
    let (playing, is_playing) = sync_channel(1);
    let printer = thread::spawn(move || follow(stdout, playing));
    let disrupted = match is_playing.recv() {
        Ok(()) => disrupt(&|| is_playing.try_recv() == Err(TryRecvError::Empty)),
        Err(_) => Err(anyhow!("the replay ended before it reported progress")),
    };
    if disrupted.is_err() {
        replay.kill()?;
    }
    let status = replay.wait()?;
    drop(printer.join());
    disrupted?;
    ensure!(status.success(), "the replay has failed");
    Ok(())
}

/// Prints the output of the replay. Sends on `playing` when the replay first reports progress,
/// and drops it when the replay begins to compare.
fn follow(stdout: ChildStdout, playing: SyncSender<()>) {
    let (mut playing, mut reports) = (Some(playing), 0_u32);
    for line in BufReader::new(stdout).lines().map_while(Result::ok) {
        if line.contains("messages settled") {
            if let (0, Some(playing)) = (reports, &playing) {
                playing.send(()).unwrap_or_default();
            }
            reports += 1;
            if !reports.is_multiple_of(6) {
                continue;
            }
        } else if line.starts_with("comparing") {
            playing = None;
        }
        println!("  {line}");
    }
}

/// Alternates between killing a pod and rolling all of them for as long as the replay plays.
fn disrupt(chat: &Chat, is_playing: &dyn Fn() -> bool) -> Result<()> {
    let (mut kills, mut rolls) = (0, 0);
    while is_playing() {
        let pods = chat.pods()?;
        if kills == rolls {
            chat.kill_and_recover(&pods[kills % pods.len()])?;
            kills += 1;
        } else {
            chat.rollout_restart()?;
            chat.wait_rolled(&pods)?;
            rolls += 1;
        }
    }
    println!("  {kills} kills and {rolls} rolling restarts began during the replay");
    ensure!(
        rolls > 0,
        "the replay ended before the first rolling restart"
    );
    Ok(())
}
