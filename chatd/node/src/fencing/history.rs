//! Decides whether a peer's process is accepted.
//!
//! A peer that returns with a lower start count or WAL position has a stale data directory, or a disk
//! that lost writes. It is rejected, because its vote could discard writes that it had acknowledged. A
//! second process of a node is rejected while the first is connected, because the node would otherwise
//! vote twice.

use std::{collections::BTreeMap, sync::Arc};

use chat_proto::ids::NodeId;

use super::Process;

/// The minimum interval between saves, unless a new process has connected.
const SAVE_INTERVAL_MS: u64 = 10_000;

/// The last known start count and WAL position of each peer.
#[derive(Debug, Default)]
pub struct PeerHistory {
    nodes: BTreeMap<NodeId, Last>,
    is_changed: bool,
    save_at_ms: u64,
}

/// The most recently accepted process of a peer, with its latest durable WAL position.
#[derive(Debug, Default)]
struct Last {
    process: Process,
    token: ConnectionToken,
}

/// Held by a connection for as long as it lasts. A process counts as alive while a clone exists.
#[derive(Clone, Debug, Default)]
pub struct ConnectionToken(Arc<()>);

/// Why a peer's process is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// Its start count or WAL position is lower than the recorded one.
    Stale,
    /// Another process of the same node is connected.
    Duplicate,
}

impl Last {
    fn is_another_live_process(&self, nonce: u64) -> bool {
        self.process.nonce != nonce && Arc::strong_count(&self.token.0) > 1
    }
}

impl PeerHistory {
    /// Continues from the entries that were saved.
    pub fn new(saved: impl IntoIterator<Item = (NodeId, Process)>) -> Self {
        let last = |(node, process)| {
            let token = ConnectionToken::default();
            (node, Last { process, token })
        };
        Self {
            nodes: saved.into_iter().map(last).collect(),
            ..Self::default()
        }
    }

    /// Records the durable WAL position that a peer has reported.
    pub fn heard(&mut self, node: NodeId, log_end: u64) {
        let last = &mut self.nodes.entry(node).or_default().process;
        if last.log_end < log_end {
            last.log_end = log_end;
            self.is_changed = true;
        }
    }

    /// Checks the process in a peer's handshake, and makes it the accepted process of that node.
    pub fn admit(&mut self, node: NodeId, process: Process) -> Result<ConnectionToken, Rejection> {
        let last = self.nodes.entry(node).or_default();
        if last.is_another_live_process(process.nonce) {
            return Err(Rejection::Duplicate);
        }
        let before = &mut last.process;
        if before.nonce != process.nonce {
            if process.start < before.start || process.log_end < before.log_end {
                return Err(Rejection::Stale);
            }
            // The WAL position advances only when the peer reports it as synced.
            (before.nonce, before.start) = (process.nonce, process.start);
            (self.is_changed, self.save_at_ms) = (true, 0);
        }
        Ok(last.token.clone())
    }

    /// Whether a process of the node is connected whose boot nonce differs from this one.
    #[must_use]
    pub fn hears_another(&self, node: NodeId, nonce: u64) -> bool {
        let last = self.nodes.get(&node);
        last.is_some_and(|last| last.is_another_live_process(nonce))
    }

    /// Drops the entry of a removed node, whose ID is never accepted again.
    pub fn forget(&mut self, node: NodeId) {
        self.is_changed |= self.nodes.remove(&node).is_some();
    }

    /// The entries, if they have changed and a save is due. Call [`Self::not_saved`] if it fails.
    pub fn take_unsaved(&mut self, now_ms: u64) -> Option<Vec<(NodeId, Process)>> {
        if !self.is_changed || now_ms < self.save_at_ms {
            return None;
        }
        (self.is_changed, self.save_at_ms) = (false, now_ms + SAVE_INTERVAL_MS);
        let entries = self.nodes.iter().map(|(node, last)| (*node, last.process));
        Some(entries.collect())
    }

    /// Reports that the last save has failed.
    pub const fn not_saved(&mut self) {
        self.is_changed = true;
    }
}
