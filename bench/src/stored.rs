//! Nodes that hold many messages: filling them, and the state of their segments and compaction.

use std::{
    fs,
    path::Path,
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};

use anyhow::Result;
use futures_util::future::try_join_all;
use tokio::time::sleep;

use crate::{
    loads::{
        fill::{Fill, INBOXES},
        text::Text,
    },
    meter,
    node::{self, Node},
    service::Chat,
};

pub(crate) const BACKLOG: &str = "chatd_compaction_backlog_bytes";
pub(crate) const MERGED: &str = "chatd_compaction_written_bytes_total";
pub(crate) const PROGRESS_EVERY: Duration = Duration::from_secs(10);
/// Compaction counts as paused if it writes nothing for this long.
const STALLED_AFTER: Duration = Duration::from_secs(15);
/// A finished merge can lead to the next plan, so the backlog must stay empty for this long.
const QUIET: Duration = Duration::from_secs(1);

/// Writes `messages` to the nodes, and reports the progress on standard error.
///
/// # Errors
/// If the load fails.
pub(crate) async fn fill(nodes: &[Node], messages: u64) -> Result<()> {
    fill_with(nodes, messages, Text::Words).await
}

/// Like [`fill`], with any kind of text.
pub(crate) async fn fill_with(nodes: &[Node], messages: u64, text: Text) -> Result<()> {
    let (chat, fill) = (Chat::at(nodes)?, Fill::new(text, INBOXES, &[])?);
    let report = async {
        loop {
            sleep(PROGRESS_EVERY).await;
            eprintln!(
                "stored {} of {messages}",
                fill.counts.acknowledged.load(Relaxed)
            );
        }
    };
    tokio::select! {
        filled = fill.run(&chat, 0..messages) => filled,
        never = report => never,
    }
}

/// The value of a metric; 0 for a binary that lacks it.
///
/// # Errors
/// If the node does not answer.
pub(crate) async fn metric(node: &Node, name: &str) -> Result<f64> {
    Ok(meter::sum(&node::get(node, "/metrics").await?, name).max(0.0))
}

/// Waits until the compaction backlog is empty or stalled, and returns how long it took to get there.
///
/// # Errors
/// If the node does not answer.
pub(crate) async fn wait_for_compaction(node: &Node) -> Result<Duration> {
    let started = Instant::now();
    let (mut previous, mut changed) = ((0.0, metric(node, MERGED).await?), started);
    loop {
        let state = (metric(node, BACKLOG).await?, metric(node, MERGED).await?);
        if state != previous {
            (previous, changed) = (state, Instant::now());
        }
        if changed.elapsed() >= if state.0 > 0.0 { STALLED_AFTER } else { QUIET } {
            return Ok(changed - started);
        }
        sleep(Duration::from_millis(250)).await;
    }
}

/// Runs [`wait_for_compaction`] for each node.
///
/// # Errors
/// If a node does not answer.
pub(crate) async fn wait_for_all(nodes: &[Node]) -> Result<()> {
    try_join_all(nodes.iter().map(wait_for_compaction))
        .await
        .map(drop)
}

/// Restarts the nodes so that they flush their memtables, and returns the bytes of the first one's segments.
///
/// # Errors
/// If a node does not start.
pub(crate) async fn flushed_bytes(nodes: &mut [Node]) -> Result<f64> {
    // The smallest memtables make the shards flush what they still hold.
    node::restart_all_with(nodes, &["shards.flush_bytes=65536"]).await?;
    sleep(QUIET).await;
    wait_for_all(nodes).await?;
    Ok(segment_files(&nodes[0])?.1)
}

/// Drops the files of a stopped node from the page cache.
///
/// # Errors
/// If a file cannot be opened.
pub(crate) fn evict(folder: &Path) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            evict(&path)?;
        } else if path.is_file() {
            let file = fs::File::open(&path)?;
            // The kernel keeps dirty pages.
            file.sync_data()?;
            rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
        }
    }
    Ok(())
}

/// Copies the data directory of a stopped node durably. Segments never change, so they are hard-linked.
///
/// # Errors
/// If `to` exists, or a file cannot be copied.
pub(crate) fn copy_data(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (path, copy) = (entry.path(), to.join(entry.file_name()));
        if path.is_dir() {
            copy_data(&path, &copy)?;
        } else if path.extension().is_some_and(|it| it == "seg") {
            fs::hard_link(&path, &copy)?;
        } else {
            fs::copy(&path, &copy)?;
            fs::File::open(&copy)?.sync_all()?;
        }
    }
    Ok(())
}

/// The number of a node's segment files, and their bytes.
///
/// # Errors
/// If the directory cannot be read.
pub(crate) fn segment_files(node: &Node) -> Result<(f64, f64)> {
    let (mut files, mut bytes) = (0.0, 0.0);
    for entry in fs::read_dir(node.data().join("segments"))? {
        let path = entry?.path();
        // A merge may have deleted the file since it was listed.
        if let Ok(metadata) = path.metadata()
            && path.extension().is_some_and(|extension| extension == "seg")
        {
            files += 1.0;
            bytes += metadata.len() as f64;
        }
    }
    Ok((files, bytes))
}

/// Parses a number of messages with an optional suffix `k` or `M`.
///
/// # Errors
/// If the text is no such number.
pub(crate) fn parse_size(text: &str) -> Result<u64, String> {
    let suffixes = [("k", 1_000), ("M", 1_000_000), ("", 1)];
    let size = suffixes.iter().find_map(|(suffix, factor)| {
        let number: u64 = text.strip_suffix(suffix)?.parse().ok()?;
        number.checked_mul(*factor)
    });
    size.ok_or_else(|| "expected a whole number of messages, such as 250000, 500k or 10M".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_a_whole_number_with_an_optional_suffix() {
        let sizes = ["250000", "500k", "10M"].map(parse_size);
        assert_eq!(sizes, [Ok(250_000), Ok(500_000), Ok(10_000_000)]);
        for text in ["", "M", "1.5M", "10m", "-1", "99999999999999999M"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }
}
