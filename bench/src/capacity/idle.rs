//! Measures the server's memory per idle, attached session.

use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::thread::disable_transparent_huge_pages;

use crate::{
    link::{Link, Transport},
    node,
    rows::target,
};

/// Sessions that are opened at once.
const AT_ONCE: usize = 64;
/// Until buffers of handshakes are given back.
const SETTLE: Duration = Duration::from_secs(3);

/// The memory of one of `count` sessions on a new node, in KiB.
///
/// # Errors
/// If a session cannot be opened.
pub(crate) async fn round(transport: Transport, count: usize) -> Result<f64> {
    // The node inherits this. Half-used huge pages of its start would hold the first thousands for nothing.
    disable_transparent_huge_pages(true)?;
    let node = node::start(None, &["edge.handshakes_at_once=20000"]).await;
    disable_transparent_huge_pages(false)?;
    let node = node?;
    let target = target(&node)?;
    // What the first sessions make grow once is not theirs.
    let mut links = open(&target, transport, 0..AT_ONCE).await?;
    tokio::time::sleep(SETTLE).await;
    let before = node::anonymous_bytes(&node)?;
    links.extend(open(&target, transport, AT_ONCE..AT_ONCE + count).await?);
    tokio::time::sleep(SETTLE).await;
    let after = node::anonymous_bytes(&node)?;
    // On a slow machine the first may have timed out before the last have come.
    let status: serde_json::Value = serde_json::from_str(&node::get(&node, "/v1/cluster").await?)?;
    let (open, opened) = (&status["connections"], links.len());
    ensure!(*open == opened, "{open} of {opened} sessions are left");
    #[expect(clippy::cast_precision_loss, reason = "a count")]
    Ok((after - before) / 1024.0 / count as f64)
}

async fn open(
    target: &crate::link::Target,
    transport: Transport,
    numbers: std::ops::Range<usize>,
) -> Result<Vec<Link>> {
    let mut links = Vec::with_capacity(numbers.len());
    let numbers: Vec<_> = numbers.collect();
    for chunk in numbers.chunks(AT_ONCE) {
        let tasks: Vec<_> = chunk
            .iter()
            .map(|number| {
                let (target, name) = (target.clone(), format!("idle-{number}"));
                tokio::spawn(async move { Link::open(&target, transport, &name, 1, None).await })
            })
            .collect();
        for task in tasks {
            links.push(task.await??.0);
        }
    }
    Ok(links)
}
