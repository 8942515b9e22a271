//! `GET` and `POST /v1/cluster/split`: doubling the shards of a running cluster.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The route that answers GET with a [`SplitStatus`], and the POST of a [`SplitRequest`] with a [`SplitChange`].
pub const SPLIT_PATH: &str = "/v1/cluster/split";

/// The most shards after a split.
pub const MAX_SPLIT_SHARDS: u32 = 1024;

/// The body of `POST /v1/cluster/split`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SplitRequest {
    /// The number of shards to reach, which is the current one times a power of two. The current number cancels the
    /// remaining doublings, and clears the report of a split that gave up.
    pub shards: u32,
    /// If true, the node only reports what the split would do.
    #[serde(default)]
    pub dry_run: bool,
}

impl SplitRequest {
    /// Creates a request.
    #[must_use]
    pub const fn new(shards: u32, dry_run: bool) -> Self {
        Self { shards, dry_run }
    }
}

/// The number of shards, and the running or the last split.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct SplitStatus {
    /// The number of shards now, without shard 0.
    pub shards: u32,
    /// The number that the split is to reach. It equals `shards` in the stage `idle`.
    pub target: u32,
    /// The stage of the current doubling.
    pub stage: SplitStage,
    /// How many shards or replicas have finished the stage.
    pub done: u32,
    /// How many have to finish it. It is 0 in the first seconds of a stage.
    pub total: u32,
    /// What the stage waits for, or why the split gave up.
    pub reason: Option<String>,
    /// The revision of the node's topology. Of two answers, the one with the higher revision is newer.
    pub topology_revision: u64,
}

impl SplitStatus {
    /// Whether a split is in progress.
    #[must_use]
    pub const fn is_running(&self) -> bool {
        !matches!(self.stage, SplitStage::Idle | SplitStage::GaveUp)
    }
}

/// Writes one line for people.
impl std::fmt::Display for SplitStatus {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { shards, target, .. } = self;
        let noun = if *shards == 1 { "shard" } else { "shards" };
        let state = match self.stage {
            SplitStage::Idle => return write!(formatter, "the cluster has {shards} {noun}"),
            SplitStage::Preparing => "is preparing to double",
            SplitStage::Splitting => "is starting the new half of",
            SplitStage::Trimming => "is trimming",
            SplitStage::GaveUp => "gave up at",
            SplitStage::Unknown => "has reached",
        };
        write!(
            formatter,
            "the split to {target} shards {state} {shards} {noun}"
        )?;
        self.reason
            .as_ref()
            .map_or(Ok(()), |reason| write!(formatter, ": {reason}"))
    }
}

/// How far a split is. Each doubling goes through `preparing`, `splitting` and `trimming`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SplitStage {
    /// There has been no split, or the last one has finished or was cancelled.
    Idle,
    /// The shards have not doubled yet, so the doubling can still be cancelled.
    Preparing,
    /// The shards have doubled, and some of the new ones do not serve yet.
    Splitting,
    /// All shards serve, and the replicas drop the rows that they no longer own.
    Trimming,
    /// The split ended before its target. The cluster serves, and a new request tries again.
    GaveUp,
    /// The node reported a value that this version does not know.
    #[default]
    #[serde(other)]
    Unknown,
}

/// The answer to `POST /v1/cluster/split`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct SplitChange {
    /// Whether the request is in force. It is false for a dry run.
    pub applied: bool,
    /// The number of doublings that are left until the target.
    pub doublings: u32,
    /// The disk space of each member. The list is empty if the request adds no doubling.
    pub nodes: Vec<SplitSpace>,
    /// The most that one replica of all shards stores after the split, or 0 if the request adds no doubling.
    pub max_stored_bytes: u64,
    /// The state after the request.
    pub status: SplitStatus,
}

/// The disk space and the memory that a split takes on one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct SplitSpace {
    /// The ID of the node.
    pub node: String,
    /// The peer address, as `host:port`.
    pub address: String,
    /// The free space that it needs at most for its present data, with a reserve.
    pub needed_bytes: u64,
    /// The free space that it has.
    pub free_bytes: u64,
    /// The lowest memory limit with which it can run the new number of shards, or 0 below feature level 6.
    pub needed_memory_bytes: u64,
}

/// The number of shards to split to, if a cluster has too few for each of its nodes to lead one.
///
/// It is `None` if there are enough, or if no doubling is left. `nodes` omits those that are being decommissioned.
#[must_use]
pub fn advised_shards(shards: u32, nodes: usize) -> Option<u32> {
    let mut advised = shards;
    while (advised as usize) < nodes && (1..=MAX_SPLIT_SHARDS / 2).contains(&advised) {
        advised *= 2;
    }
    (advised > shards).then_some(advised)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_is_advised_when_a_node_has_no_shard_to_lead() {
        assert_eq!(
            [3, 4, 5, 9].map(|nodes| advised_shards(4, nodes)),
            [None, None, Some(8), Some(16)]
        );
        assert_eq!(
            [0, 3, 768].map(|shards| advised_shards(shards, 1_000)),
            [None, Some(768), None]
        );
    }
}
