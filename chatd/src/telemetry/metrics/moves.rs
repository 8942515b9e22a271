//! The metrics of replica moves.

use prometheus_client::metrics::{counter::Counter, gauge::Gauge};

use super::catalog::metrics;

metrics! {
    /// Membership changes, and the replicas that they create and retire on this node.
    #[derive(Debug)]
    pub(crate) struct MoveMetrics {
        pub membership_changes: Counter => "membership_changes",
            "Additions, promotions and removals of replicas that this node has proposed as a leader";
        pub created: Counter => "replicas_created",
            "Replicas that were created on this node for a move or a rebuild";
        pub retired: Counter => "replicas_retired",
            "Replicas that were deleted from this node after their shard had removed them";
        pub learners: Gauge => "learners",
            "Replicas on this node that are catching up and do not vote yet";
    }
}
