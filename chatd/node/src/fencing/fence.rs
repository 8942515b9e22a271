//! Decides when a starting process may link with its peers.
//!
//! A peer that was down does not know how far the others have advanced, and could form a quorum with
//! a stale copy of one of them. A starting process therefore sends nothing until every peer has
//! answered its handshake or proved unreachable. If any peer rejects it as stale, it links with no
//! node until that peer accepts it.
//!
//! A rejection is kept across restarts, with the start count and WAL position that were rejected.
//! Later processes report the same values. Each start raises both, so a stale copy would otherwise
//! overtake what the peers have recorded.

use std::collections::BTreeSet;

use chat_proto::ids::NodeId;

use super::Process;

/// The peers' verdicts on this process.
#[derive(Debug)]
pub struct Fence {
    process: Process,
    /// The peers whose verdict is still awaited.
    awaited: BTreeSet<NodeId>,
    rejected_by: BTreeSet<NodeId>,
}

/// The state that a [`Fence`] keeps across restarts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rejected {
    /// The peers that have rejected the directory as stale. If it is empty, the other fields are
    /// ignored.
    pub by: BTreeSet<NodeId>,
    /// The start count that they rejected.
    pub start: u64,
    /// The WAL position that they rejected.
    pub log_end: u64,
}

/// The result of a handshake with one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The peer accepts this process.
    Accepted,
    /// The peer has recorded a later state of this data directory.
    Stale,
    /// The peer is unreachable, or refuses the link for another reason.
    Unknown,
}

impl Fence {
    /// Starts to await the verdicts of `others`.
    #[must_use]
    pub fn new(mut process: Process, saved: Rejected, others: BTreeSet<NodeId>) -> Self {
        if !saved.by.is_empty() {
            (process.start, process.log_end) = (saved.start, saved.log_end);
        }
        Self {
            process,
            awaited: others,
            rejected_by: saved.by,
        }
    }

    /// The identity that this process reports in its handshakes.
    #[must_use]
    pub const fn process(&self) -> Process {
        self.process
    }

    /// Records a peer's verdict. Returns true if the [state](Self::to_save) must be saved.
    pub fn record(&mut self, node: NodeId, verdict: Verdict) -> bool {
        self.awaited.remove(&node);
        match verdict {
            Verdict::Accepted => self.rejected_by.remove(&node),
            Verdict::Stale => self.rejected_by.insert(node),
            Verdict::Unknown => false,
        }
    }

    /// The state for the next start.
    #[must_use]
    pub fn to_save(&self) -> Rejected {
        Rejected {
            by: self.rejected_by.clone(),
            start: self.process.start,
            log_end: self.process.log_end,
        }
    }

    /// Whether every peer has given a verdict.
    #[must_use]
    pub fn is_judged(&self) -> bool {
        self.awaited.is_empty()
    }

    /// Whether this process must not link with a node, because other peers have rejected it as stale.
    /// Those peers are still dialled, since they may have been restored too.
    #[must_use]
    pub fn stays_away_from(&self, node: NodeId) -> bool {
        !self.rejected_by.is_empty() && !self.rejected_by.contains(&node)
    }
}
