//! `chatctl inspect`: lists, dumps and verifies the write-ahead log (WAL) and the segments in the
//! data directory of a stopped node.
//!
//! The command only reads, with three exceptions. `--verify` lifts the fence of a segment that had a
//! disk error but is intact, so that the next start opens it. `--restored` records that the directory
//! was restored from a backup. `--accept-loss` needs a shard number and `--yes`, and repairs that
//! shard.
//!
//! Such a repair truncates a corrupt log at its first gap, which loses the acknowledged entries after
//! it. It rebuilds a segment with a corrupt header or footer from its blocks, which loses nothing. A
//! shard with a corrupt block can only restart empty. The first attempt then prints the number of
//! lost rows, which the operator must repeat with `--begin-empty`.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use chat_client::ids::UserId;
use clap::Args;
use logstore::{
    engine, inspect,
    loss::{self, Accepted, LossError, WholeLoss},
    segment::Kind,
    storage::{Storage, disk::Disk},
};
use serde_json::json;

use crate::{
    failure::{CHECK_FAILED, FAILED, Failure},
    options::{Format, Global},
    output,
};

mod log;
mod rows;

/// The system shard, which holds the cluster's settings and its generation.
const SYSTEM: u16 = 0;
/// Without this file, a node would take its repaired directory for a disk snapshot, and start as a copy.
const REPAIRED: &str = "REPAIRED";

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// The data directory.
    #[arg(default_value = "./chatd-data")]
    data: PathBuf,
    /// Read everything and check every checksum.
    #[arg(long)]
    verify: bool,
    /// Print a line for each record of the write-ahead log.
    #[arg(long)]
    records: bool,
    /// Dump the blocks, inboxes and rows of one segment file, named as in the summary.
    #[arg(long, value_name = "FILE")]
    segment: Option<String>,
    /// Show only the rows and records of this user.
    #[arg(long, value_name = "NAME")]
    of: Option<String>,
    /// The app of the user in --of.
    #[arg(long, value_name = "APP", default_value = "default", requires = "of")]
    app: String,
    /// Record that the directory was restored from a backup. After the next start, devices are told
    /// that newer data may be lost.
    #[arg(long, conflicts_with = "accept_loss")]
    restored: bool,
    /// Discard the corrupt data of this shard, so that the shard can serve again.
    #[arg(long, value_name = "SHARD", requires = "yes")]
    accept_loss: Option<u16>,
    /// Confirm that corrupt data is discarded even if it was acknowledged.
    #[arg(long)]
    yes: bool,
    /// With --accept-loss, restart the shard empty if nothing can be recovered. ROWS is the number of
    /// lost rows that the previous attempt printed.
    #[arg(long, value_name = "ROWS", requires = "accept_loss")]
    begin_empty: Option<u64>,
}

impl Options {
    /// The inbox that `--of` selects.
    fn inbox(&self) -> Option<u64> {
        self.of
            .as_ref()
            .map(|name| UserId::of(&self.app, name).key().0)
    }
}

pub(crate) fn run(global: &Global, options: &Options) -> Result<(), Failure> {
    if !options.data.is_dir() {
        return Err(
            Failure::usage(format!("{} is not a directory", options.data.display()))
                .hint("pass the directory that the node was started with as --data"),
        );
    }
    // A wrong path, such as the parent directory, must not be reported as healthy or have its mode
    // changed.
    let log = std::fs::read_dir(options.data.join("wal"));
    if log.map_or(0, Iterator::count) == 0 {
        let other = format!(
            "{} is not the data directory of a node",
            options.data.display()
        );
        return Err(Failure::usage(other).hint("a data directory has a subdirectory `wal`"));
    }
    let _stopped = lock(&options.data)?;
    let storage: Arc<dyn Storage> =
        Arc::new(Disk::new(&options.data).map_err(|error| {
            Failure::new(FAILED, format!("{}: {error}", options.data.display()))
        })?);
    if options.accept_loss.is_some() && is_cluster_member(&options.data) {
        let copies = "this node is one of a cluster: other replicas rely on the entries that it has \
         acknowledged, so it must not discard them";
        return Err(Failure::usage(copies).hint(
            "leave it stopped, or start it as it is: its corrupt replicas stay down, and the \
             other nodes serve those shards",
        ));
    }
    if options.restored {
        // The snapshot may have been taken between a repair and the next start.
        let repaired = options.data.join(REPAIRED);
        if repaired.try_exists()? {
            std::fs::remove_file(repaired)?;
        }
        return restored(global, &*storage);
    }
    if let Some(shard) = options.accept_loss {
        let is_snapshot =
            loss::pending(&*storage)?.contains(&SYSTEM) || options.data.join("ROLE_DUE").exists();
        accept_loss(global, storage, shard, options.begin_empty)?;
        if shard == SYSTEM && !is_snapshot {
            std::fs::File::create(options.data.join(REPAIRED))?;
        }
        return Ok(());
    }
    if let Some(file) = &options.segment {
        return segment(global, options, &storage, file);
    }
    let mut findings = log::print(global, options)?;
    findings += segments(global, options, &storage)?;
    if findings > 0 {
        let hint = if is_cluster_member(&options.data) {
            "start the node as it is: other replicas serve the shards that are corrupt here"
        } else {
            "back up the directory first; a shard that the node reports as corrupt serves again \
             only after --accept-loss"
        };
        return Err(Failure::new(CHECK_FAILED, format!("{findings} findings")).hint(hint));
    }
    Ok(())
}

/// A finalized standalone node has the file `CLUSTER` too, with an empty list of members.
fn is_cluster_member(data: &Path) -> bool {
    let path = data.join("CLUSTER");
    let bytes = std::fs::read(&path).unwrap_or_default();
    let record: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
    path.exists() && !record["nodes"].as_array().is_some_and(Vec::is_empty)
}

/// Takes the node's lock, so that files are never read while a node writes them.
fn lock(data: &Path) -> Result<Option<std::fs::File>, Failure> {
    let path = data.join("LOCK");
    let Ok(file) = std::fs::File::open(&path) else {
        return Ok(None);
    };
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(std::fs::TryLockError::WouldBlock) => Err(Failure::new(
            FAILED,
            format!("a node uses {}", data.display()),
        )
        .hint("stop it first: kill -TERM, or Ctrl-C in its terminal")),
        Err(std::fs::TryLockError::Error(error)) => {
            Err(Failure::new(FAILED, format!("{}: {error}", path.display())))
        }
    }
}

fn segments(
    global: &Global,
    options: &Options,
    storage: &Arc<dyn Storage>,
) -> Result<usize, Failure> {
    let paths = inspect::segments(&**storage)?;
    let fences = inspect::fences(&**storage)?;
    let mut rows = Vec::new();
    let mut findings = 0;
    let bar = output::bar(global.output, paths.len() as u64, "segments");
    for path in &paths {
        let mut found = Vec::new();
        match inspect::describe(&**storage, path) {
            Ok(description) => {
                let meta = &description.meta;
                rows.push((
                    path.clone(),
                    meta.name.to_string(),
                    meta.file_bytes,
                    meta.rows,
                    meta.postings,
                ));
            }
            Err(error) => found.push(error.to_string()),
        }
        if options.verify && found.is_empty() {
            // The segment was fenced after a disk error. If it verifies, the next start opens it.
            let verified = if fences.contains(path) {
                inspect::lift_fence(&**storage, path)
            } else {
                inspect::verify(&**storage, path)
            };
            match verified {
                Ok(list) => found.extend(
                    list.iter()
                        .map(|finding| format!("{:?}: {}", finding.part, finding.reason)),
                ),
                Err(error) => found.push(error.to_string()),
            }
        }
        for text in &found {
            finding(global, path, text);
        }
        findings += found.len();
        bar.inc(1);
    }
    bar.finish_and_clear();
    match global.output {
        Format::Json => {
            for (path, name, bytes, rows, postings) in rows {
                output::json(&json!({"segment": {
                    "path": path, "name": name, "bytes": bytes, "rows": rows, "postings": postings,
                }}));
            }
        }
        Format::Table if paths.is_empty() => output::say("no segments: everything is in the log"),
        Format::Table => output::table(
            &["segment", "holds", "size", "rows", "postings"],
            rows.into_iter()
                .map(|(path, name, bytes, rows, postings)| {
                    vec![
                        path,
                        name,
                        output::bytes(bytes),
                        rows.to_string(),
                        postings.to_string(),
                    ]
                })
                .collect(),
        ),
    }
    if options.verify && global.output == Format::Table {
        output::say(&format!(
            "{} segments verified, {findings} findings",
            paths.len()
        ));
    }
    Ok(findings)
}

/// Prints one corruption finding.
fn finding(global: &Global, place: &str, text: &str) {
    match global.output {
        Format::Json => output::json(&json!({"finding": {"in": place, "what": text}})),
        Format::Table => output::say(&format!("FOUND {place}: {text}")),
    }
}

const fn block_kind(kind: Option<Kind>) -> &'static str {
    match kind {
        Some(Kind::Rows) => "rows",
        Some(Kind::Bodies) => "bodies",
        Some(Kind::Inboxes) => "inboxes",
        Some(Kind::Postings) => "postings",
        Some(Kind::Summary) => "summary",
        Some(_) => "other",
        None => "unreadable",
    }
}

fn segment(
    global: &Global,
    options: &Options,
    storage: &Arc<dyn Storage>,
    file: &str,
) -> Result<(), Failure> {
    let paths = inspect::segments(&**storage)?;
    let path = paths
        .iter()
        .find(|path| *path == file || path.ends_with(&format!("/{file}")))
        .ok_or_else(|| {
            Failure::usage(format!("there is no segment {file}"))
                .hint("`chatctl inspect` without --segment lists them")
        })?;
    let damaged = |error: logstore::reads::ReadError| Failure::new(CHECK_FAILED, error.to_string());
    let description = inspect::describe(&**storage, path).map_err(damaged)?;
    if global.output == Format::Table {
        output::table(
            &["block", "holds", "at", "stored", "content"],
            description
                .blocks
                .iter()
                .map(|block| {
                    vec![
                        block.number.to_string(),
                        block_kind(block.kind).to_owned(),
                        block.offset.to_string(),
                        block.stored_bytes.to_string(),
                        block.content_bytes.to_string(),
                    ]
                })
                .collect(),
        );
    }
    let wanted = options.inbox();
    inspect::rows(storage, path, |key, row| {
        if wanted.is_none_or(|inbox| inbox == key.inbox) {
            rows::print(global.output, &key, row.as_ref());
        }
    })
    .map_err(damaged)
}

/// Requests a new generation. Without one, devices that saw data newer than the backup would ask for
/// events that do not exist yet, and later mistake new events for ones they already have.
fn restored(global: &Global, storage: &dyn Storage) -> Result<(), Failure> {
    loss::note(storage, SYSTEM)?;
    match global.output {
        Format::Json => output::json(&json!({"restored": true})),
        Format::Table => output::say(
            "recorded. Start the node: it begins a new generation, which tells every device that \
             data newer than the backup is lost. In a cluster, restore all nodes together and run \
             this command on each",
        ),
    }
    Ok(())
}

fn accept_loss(
    global: &Global,
    storage: Arc<dyn Storage>,
    shard: u16,
    begin_empty: Option<u64>,
) -> Result<(), Failure> {
    let failed = |error: LossError| Failure::new(FAILED, error.to_string());
    let log = engine::Options::of_directory(&*storage)?;
    match loss::accept_loss(Arc::clone(&storage), log.clone(), shard) {
        Ok(Accepted::Cut(lost)) => match global.output {
            Format::Json => output::json(&json!({"accepted": {
                "shard": shard,
                "keptTo": lost.kept_to.to_string(),
                "seenTo": lost.seen_to.to_string(),
                "reason": lost.reason,
            }})),
            Format::Table => output::say(&format!(
                "shard {shard} now ends at log index {}; entries up to {} are lost ({}). \
                 Start the node: it serves the shard again, under a new generation",
                lost.kept_to, lost.seen_to, lost.reason
            )),
        },
        Ok(Accepted::Rebuilt(paths)) => match global.output {
            Format::Json => output::json(&json!({"rebuilt": {"shard": shard, "segments": paths}})),
            Format::Table => output::say(&format!(
                "nothing is lost: every block of shard {shard} is intact, and the header and \
                 footer of {} were rewritten. Start the node: it serves the shard again",
                paths.join(", ")
            )),
        },
        Err(LossError::Whole(lost)) if begin_empty == Some(lost.rows()) => {
            let new = loss::begin_empty(storage, log, &lost).map_err(failed)?;
            match global.output {
                Format::Json => output::json(&json!({"beganEmpty": {
                    "shard": shard, "replica": new.replica, "rows": lost.rows(),
                }})),
                Format::Table => output::say(&format!(
                    "shard {shard} begins empty. Start the node: it serves the shard again, under \
                     a new generation"
                )),
            }
        }
        Err(LossError::Whole(lost)) => {
            print_losses(global, shard, &lost);
            return Err(Failure::new(
                CHECK_FAILED,
                format!("shard {shard} can only begin empty: nothing was done"),
            )
            .hint(format!(
                "back up the directory to keep what is still readable; to discard the whole \
                 shard, repeat the command with --begin-empty {}",
                lost.rows()
            )));
        }
        Err(error) => return Err(failed(error)),
    }
    Ok(())
}

/// Prints what restarting a shard empty loses, segment by segment.
fn print_losses(global: &Global, shard: u16, lost: &WholeLoss) {
    for segment in &lost.segments {
        match global.output {
            Format::Json => output::json(&json!({"lost": {
                "shard": shard, "segment": segment.path, "rows": segment.rows,
                "postings": segment.postings, "damage": segment.damage,
            }})),
            Format::Table => output::say(&format!(
                "LOST {}: {} rows, {} postings ({})",
                segment.path,
                segment.rows,
                segment.postings,
                segment
                    .damage
                    .as_deref()
                    .unwrap_or("intact, but discarded with the others"),
            )),
        }
    }
    if global.output == Format::Table {
        output::say(&format!(
            "shard {shard}: {} rows in {} segments, everything up to log index {}: the inboxes of \
             its users, its groups, and its deduplication records",
            lost.rows(),
            lost.segments.len(),
            lost.last_position
        ));
    }
}
