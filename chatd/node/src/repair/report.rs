//! What the scrub and the repairs pass on: messages to peers, and reports for logs, metrics and readiness.

use std::fmt;

use chat_proto::ids::{NodeId, ShardId};
use chatd_core::rpc::peer::{RepairMessage, Segments};

/// What to do about a corrupt segment of a shard that has one replica.
pub const STANDALONE_ADVICE: &str = "No other replica exists to repair it from: restore a backup \
    or accept the loss (see \"Corrupt segment\" in docs/operations/troubleshooting.md)";

/// A corrupt segment of a local replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Corrupt {
    /// The shard that holds it.
    pub shard: ShardId,
    /// The file, relative to the data directory.
    pub path: String,
    /// What was found.
    pub finding: String,
    /// How its repair is going.
    pub outlook: Outlook,
}

/// How the repair of a segment is going.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outlook {
    /// Some peer has not been tried yet.
    Repairing,
    /// Every peer has been tried, with these results. The attempts continue.
    Failing(String),
    /// The shard has no other replica.
    NoPeers,
}

impl fmt::Display for Corrupt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (shard, path, finding) = (self.shard, &self.path, &self.finding);
        write!(
            f,
            "shard {shard} has a corrupt segment, {path} ({finding}). "
        )?;
        match &self.outlook {
            Outlook::Repairing => f.write_str("It is being fetched from another replica"),
            Outlook::Failing(results) => write!(
                f,
                "No other replica has supplied an intact copy ({results}). The node keeps trying \
                 (see \"Corrupt segment\" in docs/operations/troubleshooting.md)"
            ),
            Outlook::NoPeers => f.write_str(STANDALONE_ADVICE),
        }
    }
}

/// An event for the log and the metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A segment was found corrupt.
    Found(Corrupt),
    /// Every peer has failed once to supply it.
    Failing(Corrupt),
    /// Files from a peer have replaced a corrupt segment.
    Repaired {
        /// The shard that held it.
        shard: ShardId,
        /// The corrupt file.
        path: String,
        /// The peer.
        from: NodeId,
        /// The size of the new files.
        bytes: u64,
    },
    /// A file is no longer corrupt without a repair of its own. A snapshot or another repair has
    /// replaced it, or it has passed the scrub.
    Cleared(ShardId, String),
    /// A replica that had stopped runs again.
    Resumed(ShardId),
}

/// A shard and the id of one of its segments.
pub type ScrubPosition = (ShardId, u64);

/// How far a worker's scrub has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubProgress {
    /// Bytes read since the last report.
    pub bytes: u64,
    /// Passes over all of the worker's segments that have ended since the last report.
    pub passes: u64,
    /// Bytes that the current pass has yet to read.
    pub remaining_bytes: u64,
    /// The segment that the pass has reached.
    pub position: ScrubPosition,
}

/// The messages and reports that the worker has to pass on.
#[derive(Default)]
pub(crate) struct Outbox {
    pub(crate) messages: Vec<(NodeId, ShardId, Segments)>,
    pub(crate) notices: Vec<Notice>,
}

impl Outbox {
    pub(crate) fn send(&mut self, to: NodeId, shard: ShardId, message: RepairMessage) {
        self.messages.push((to, shard, Segments::Repair(message)));
    }
}
