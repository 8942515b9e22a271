//! The rows of docs/internals/benchmarks.md, one file each.

pub(crate) mod backup;
pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod compacting;
pub(crate) mod connections;
pub(crate) mod corpus;
pub(crate) mod delivery;
pub(crate) mod directory;
pub(crate) mod failover;
pub(crate) mod groups;
pub(crate) mod idle;
pub(crate) mod import;
pub(crate) mod media;
pub(crate) mod membership;
pub(crate) mod memory;
pub(crate) mod mixed;
pub(crate) mod moderation;
#[cfg(feature = "compare")]
pub(crate) mod nats;
pub(crate) mod networks;
pub(crate) mod offline;
pub(crate) mod pages;
pub(crate) mod planner;
pub(crate) mod preview;
pub(crate) mod ranking;
pub(crate) mod resends;
pub(crate) mod restart;
pub(crate) mod revocation;
pub(crate) mod search;
pub(crate) mod sends;
pub(crate) mod split;
pub(crate) mod voice;
pub(crate) mod webhooks;

use anyhow::{Result, bail};

use crate::{
    link::{Link, Seen, Target, Transport},
    node::{self, Node},
    service::ACK_EVERY,
    stored,
};
use chat_wire::frame::{Ack, Body};

/// The options that all rows share.
#[derive(Clone, Copy)]
pub(crate) struct Plan {
    /// Rounds of each figure; the median counts.
    pub(crate) rounds: usize,
    /// Seconds of a round of load.
    pub(crate) seconds: u64,
    /// Shrinks what takes minutes.
    pub(crate) quick: bool,
    /// Sends a second of the delivery row, if it is not to find the highest.
    pub(crate) rate: Option<u32>,
}

/// The rows of `one-node` that run on a node which already holds messages.
pub(crate) const ON_STORED_NODE: &[&str] = &["sends-16", "sends-1", "pages", "start"];

/// Runs one of [`ON_STORED_NODE`].
///
/// # Errors
/// If the row fails.
pub(crate) async fn on_stored_node(row: &str, plan: Plan, node: &mut Node) -> Result<()> {
    let settings = match row {
        "sends-16" | "sends-1" => sends::SETTINGS,
        "start" => restart::START_SETTINGS,
        _ => &[],
    };
    node::restart_all_with(std::slice::from_mut(node), settings).await?;
    stored::wait_for_compaction(node).await?;
    match row {
        "sends-16" => sends::run(plan, node, 16).await,
        "sends-1" => sends::run(plan, node, 1).await,
        "pages" => pages::run(plan, node).await,
        "start" => restart::start(plan, node).await,
        _ => bail!("a row without a benchmark"),
    }
}

/// A target for a running node.
///
/// # Errors
/// If its certificate cannot be read.
pub(crate) fn target(node: &Node) -> Result<Target> {
    Target::new(node.address(), &node.certificate())
}

/// The name of a transport in bars.
#[must_use]
pub(crate) const fn label(transport: Transport) -> &'static str {
    match transport {
        Transport::WebSocket => "websocket",
        Transport::Tls => "tls websocket",
        Transport::Quic => "quic",
    }
}

/// Takes events until `last` was seen, acknowledging like a client does.
///
/// # Errors
/// If the connection is gone.
pub(crate) async fn take_until(link: &mut Link, last: u64) -> Result<()> {
    let mut acked = 0;
    loop {
        if let Seen::Events(_, seq, _) = link.seen().await? {
            if seq >= last || seq >= acked + ACK_EVERY {
                link.queue(&Body::Ack(Ack { inbox_seq: seq }).into());
                acked = seq;
            }
            link.flush().await?;
            if seq >= last {
                return Ok(());
            }
        }
    }
}
