//! `GET /v1/diagnosis`: what is wrong with the cluster, and how to repair it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The faults and risks of the cluster, as the node that was asked sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Diagnosis {
    /// The findings. The list is empty for a healthy cluster.
    pub findings: Vec<Finding>,
}

/// One fault or risk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Finding {
    /// The kind of the finding.
    pub cause: Cause,
    /// The ID of the member that it concerns, if it concerns one.
    pub node: Option<String>,
    /// What was found, for people.
    pub found: String,
    /// How to repair it, for people.
    pub advice: String,
}

impl Finding {
    /// Creates a finding.
    #[must_use]
    pub const fn new(cause: Cause, node: Option<String>, found: String, advice: String) -> Self {
        Self {
            cause,
            node,
            found,
            advice,
        }
    }
}

/// The kind of a finding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Cause {
    /// A shard has no quorum of running replicas.
    LostQuorum,
    /// Nothing answers at a member's address.
    NodeDown,
    /// A running member has no link to another one.
    NoLink,
    /// The node cannot look up the name of a member.
    LookupFailed,
    /// A member's data directory was rejected as stale.
    Fenced,
    /// A node with an empty data directory runs at a member's address.
    LostData,
    /// A member advertises an address that the cluster has not stored.
    AddressChanged,
    /// A node's disk is full.
    DiskFull,
    /// A node has a corrupt segment.
    CorruptSegment,
    /// A replica does not run, because of corruption or a panic.
    ReplicaDown,
    /// A member's clock differs from those of its peers.
    ClockSkew,
    /// One zone holds a quorum of a shard.
    QuorumInOneZone,
    /// One host holds a quorum of a shard.
    QuorumOnOneHost,
    /// A push service or the `push.needed` webhook refuses notifications, or cannot be reached.
    PushFails,
    /// A split waits for something.
    SplitWaits = 15,
    /// A split has ended before its target.
    SplitGaveUp = 16,
    /// The cluster has more nodes than shards.
    TooFewShards = 17,
    /// A volume can fill up before the cluster reaches its retention size.
    RetentionExceedsVolume = 18,
    /// A group, a sender or a backend offers more than the cluster delivers.
    Throttled = 19,
    /// A node needs more memory to apply its log.
    MemoryShort = 20,
    /// The node reported a value that this version does not know.
    #[default]
    #[serde(other)]
    Unknown = 14,
}
