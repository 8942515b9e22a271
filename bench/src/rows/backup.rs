//! Measures backups of three filled nodes to a folder: the delivery latency during one, the size of an
//! incremental one, and the time of a restore against a plain copy of the same bytes.

use std::{
    fs::{self, File},
    io,
    path::Path,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context as _, Result, ensure};
use chat_admin::{BackupJob, BackupJobState, BackupRequest, BootstrapRequest};
use chat_tests::members::admin;
use tokio::time::sleep;

use crate::{
    loads::checked::{self, percentile_ms},
    node::{self, Node},
    report::{at_most, print_median},
    stored,
};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A node that sheds load may refuse requests for this long.
const MAX_SILENCE: Duration = Duration::from_secs(30);
/// The load runs this long before anything is measured.
const SETTLE: Duration = Duration::from_secs(3);

/// The flags of `bench backup`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Messages that are stored before the first backup.
    #[arg(long, value_name = "SIZE", value_parser = stored::parse_size, default_value = "5M")]
    stored: u64,
    /// Sends per second during the first backup.
    #[arg(long, default_value_t = 3_000, value_parser = clap::value_parser!(u32).range(2..))]
    rate: u32,
    /// Seconds of load before the backup, with which the latency is compared.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    idle_seconds: u64,
}

/// Prints each target.
///
/// # Errors
/// If a backup or the restore fails, or a send is never answered.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let folder = tempfile::tempdir().context("a folder for the backups")?;
    let backups = folder.path().join("backups");
    let members = node::members(&[&format!("backup.url={}", backups.display())])?;
    let mut nodes = members.bootstrap(3).await?;
    node::settle(&mut nodes).await?;
    stored::fill(&nodes, plan.stored).await?;
    for node in &nodes {
        stored::wait_for_compaction(node).await?;
    }
    print_median("messages stored", "", &[plan.stored as f64]);
    latency(plan, &nodes).await?;
    fs::remove_dir_all(&backups)?;
    incremental(plan, &mut nodes).await?;
    drop((nodes, members));
    restore(&backups).await
}

pub(super) async fn back_up(node: &Node) -> Result<BackupJob> {
    let admin = admin(node);
    // The label keeps a repeated request from starting a second backup.
    let request = BackupRequest {
        label: format!("{:?}", SystemTime::now()),
        ..BackupRequest::default()
    };
    let mut answered = Instant::now();
    let mut job = loop {
        match admin.create_backup(&request).await {
            Ok(job) => break job,
            Err(error) => ensure!(answered.elapsed() < MAX_SILENCE, error),
        }
        sleep(POLL_INTERVAL).await;
    };
    answered = Instant::now();
    while job.state == BackupJobState::Running {
        sleep(POLL_INTERVAL).await;
        match admin.backup_status().await {
            Ok(status) => (job, answered) = (status.job.context("the job")?, Instant::now()),
            Err(error) => ensure!(answered.elapsed() < MAX_SILENCE, error),
        }
    }
    ensure!(job.error.is_none(), "the backup has failed: {job:?}");
    Ok(job)
}

/// A full backup at the default pace, under load.
async fn latency(plan: &Plan, nodes: &[Node]) -> Result<()> {
    let load = checked::begin(nodes, plan.rate).await?;
    sleep(SETTLE).await;
    let idle = Instant::now();
    sleep(Duration::from_secs(plan.idle_seconds)).await;
    let began = Instant::now();
    let job = back_up(&nodes[0]).await?;
    let ended = Instant::now();
    let (report, timings) = load.check().await?;
    ensure!(report.unknown == 0, "{report}");
    let p99 = |during| percentile_ms(&timings.deliveries, during, 99);
    let (idle, busy) = (p99(idle..began), p99(began..ended));
    print_median("size of the backup", "MB", &[job.total_bytes as f64 / 1e6]);
    print_median("time of the backup", "s", &[(ended - began).as_secs_f64()]);
    print_median("idle: delivery p99", "ms", &[idle]);
    print_median("during the backup: delivery p99", "ms", &[busy]);
    at_most(
        "delivery p99 during a backup against idle",
        "×",
        1.5,
        busy / idle,
    );
    at_most(
        "violations of the checker's rules",
        "",
        0.0,
        report.total() as f64,
    );
    Ok(())
}

/// Two backups into an empty folder, with 1 % more messages and no merge between them.
async fn incremental(plan: &Plan, nodes: &mut [Node]) -> Result<()> {
    let settings = ["compaction.bytes_per_second=0", "backup.bytes_per_second=0"];
    node::restart_all_with(nodes, &settings).await?;
    let first = back_up(&nodes[0]).await?.uploaded_bytes as f64;
    stored::fill(nodes, plan.stored / 100).await?;
    let second = back_up(&nodes[0]).await?.uploaded_bytes as f64;
    print_median("uploaded by the first backup", "MB", &[first / 1e6]);
    print_median("uploaded by the second backup", "MB", &[second / 1e6]);
    at_most(
        "second backup against the first",
        "%",
        5.0,
        100.0 * second / first,
    );
    Ok(())
}

/// Each of three nodes holds every shard, so the plain copy is made three times at once, and synced.
async fn restore(backups: &Path) -> Result<()> {
    let sync = || anyhow::Ok(rustix::fs::syncfs(File::open(backups)?)?);
    let copies = tempfile::tempdir().context("a folder for the copies")?;
    sync()?;
    let began = Instant::now();
    let copy_to = |name| {
        let (from, to) = (backups.to_owned(), copies.path().join(name));
        tokio::task::spawn_blocking(move || copy(&from, &to))
    };
    for copied in ["1", "2", "3"].map(copy_to) {
        copied.await??;
    }
    sync()?;
    let copying = began.elapsed().as_secs_f64();
    drop(copies);

    let members = node::members(&[&format!("restore.url={}", backups.display())])?;
    let mut nodes = Vec::new();
    for index in 0..3 {
        nodes.push(members.waiting(index).await?);
    }
    sync()?;
    let request = BootstrapRequest {
        nodes: [0, 1, 2].map(|it| members.address(it)).into(),
        ..BootstrapRequest::default()
    };
    let began = Instant::now();
    admin(&nodes[0]).bootstrap(&request).await?;
    for node in &mut nodes {
        node::wait_ready(node).await?;
    }
    let restoring = began.elapsed().as_secs_f64();
    print_median("copy of the same bytes", "s", &[copying]);
    print_median("restore until ready", "s", &[restoring]);
    at_most("restore against the copy", "×", 2.0, restoring / copying);
    Ok(())
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &to.join(entry.file_name()))?;
        } else {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}
