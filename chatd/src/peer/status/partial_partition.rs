//! Detects partial partitions, in which this node cannot reach a peer that other nodes reach.
//!
//! The clients of one such node cannot write to shards that the other leads, so both transfer their
//! leaderships to a node that reaches both. A client that finds no leader here meanwhile is
//! redirected to a node that may have one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
};

use chat_proto::ids::NodeId;

/// A peer's report is ignored when it is older than this.
const MAX_REPORT_AGE_MS: u64 = 5_000;
/// The grace period after a link breaks. By then it is restored, or other peers report the node
/// missing too.
const BROKEN_MS: u64 = 1_000;
/// The grace period for a returning node, which not all peers reach at once. Both periods leave time
/// for a leadership transfer before sessions without a leader are redirected after five seconds.
const GONE_MS: u64 = 3_000;

/// Compares this node's links with those that its peers report. Its size is bounded by the number of
/// nodes.
#[derive(Debug, Default)]
pub(super) struct PartitionDetector(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    /// For each peer, the time of its last report and the nodes that it reaches.
    reports: BTreeMap<NodeId, (u64, Vec<NodeId>)>,
    /// The nodes that this node reached at the last check.
    linked: Vec<NodeId>,
    /// The nodes that only peers reach, each with the end of its grace period.
    missing: BTreeMap<NodeId, u64>,
    /// The nodes that refuse connections, and therefore serve no clients.
    ended: BTreeSet<NodeId>,
}

impl PartitionDetector {
    /// Records which nodes a peer reaches.
    pub(super) fn heard(&self, now_ms: u64, node: NodeId, reaches: Vec<NodeId>) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.reports.insert(node, (now_ms, reaches));
    }

    /// Records the result of dialling a peer.
    pub(super) fn tried(&self, node: NodeId, has_ended: bool) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if has_ended {
            known.ended.insert(node);
        } else {
            known.ended.remove(&node);
        }
    }

    /// Drops what is known about a removed node.
    pub(super) fn forget(&self, node: NodeId) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.reports.remove(&node);
        known.ended.remove(&node);
    }

    /// Whether a shard without a leader here may have one elsewhere: peers reach a node that this one
    /// does not, or this node has no quorum and the others may form one. Call [`Self::is_partitioned`]
    /// first, with the same arguments.
    pub(super) fn others_may_lead(&self, linked: &[NodeId], nodes: usize) -> bool {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let ended = known.ended.iter().filter(|node| !linked.contains(node));
        // A node that was just removed may still be listed.
        let others = (nodes - 1).saturating_sub(ended.count());
        !known.missing.is_empty() || (2 * linked.len() <= nodes && 2 * others > nodes)
    }

    /// Whether a node that a majority reaches has been unreachable from here beyond its grace period.
    /// `linked` are the nodes that this one reaches, including itself, and `nodes` is the size of the
    /// cluster.
    pub(super) fn is_partitioned(&self, now_ms: u64, linked: &[NodeId], nodes: usize) -> bool {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let before = std::mem::replace(&mut known.linked, linked.to_vec());
        let Known {
            reports, missing, ..
        } = &mut *known;
        let fresh = reports
            .iter()
            .filter(|(node, (at, _))| linked.contains(node) && now_ms <= at + MAX_REPORT_AGE_MS);
        let mut reached = BTreeMap::<NodeId, usize>::new();
        for node in fresh.flat_map(|(_, (_, reaches))| reaches) {
            *reached.entry(*node).or_default() += 1;
        }
        // A node that only a minority reaches is the partitioned one, unless this node is in a
        // minority too.
        let reaches_few = 2 * linked.len() <= nodes;
        let reached_by_most = |by: usize| 2 * (by + 1) > nodes;
        reached.retain(|node, by| !linked.contains(node) && (reaches_few || reached_by_most(*by)));
        missing.retain(|node, _| reached.contains_key(node));
        for node in reached.into_keys() {
            let patience_ms = if before.contains(&node) {
                BROKEN_MS
            } else {
                GONE_MS
            };
            missing.entry(node).or_insert(now_ms + patience_ms);
        }
        missing.values().any(|due_ms| now_ms >= *due_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    #[test]
    fn whoever_does_not_reach_a_node_that_others_reach_is_cut_off_from_it() {
        let partition_detector = PartitionDetector::default();
        for now_ms in [0, GONE_MS - 1, GONE_MS] {
            partition_detector.heard(now_ms, C, vec![A, B, C]);
            let is_partitioned = partition_detector.is_partitioned(now_ms, &[A, C], 3);
            assert_eq!(is_partitioned, now_ms >= GONE_MS, "{now_ms}");
        }
        // The link to B was up for a moment, which restarts the grace period.
        assert!(!partition_detector.is_partitioned(GONE_MS, &[A, B, C], 3));
        assert!(!partition_detector.is_partitioned(GONE_MS, &[A, C], 3));
    }

    #[test]
    fn leaders_leave_a_broken_link_before_its_sessions_end() {
        let partition_detector = PartitionDetector::default();
        partition_detector.heard(0, C, vec![A, B, C]);
        assert!(!partition_detector.is_partitioned(0, &[A, B, C], 3));
        assert!(!partition_detector.is_partitioned(250, &[A, C], 3));
        assert!(partition_detector.is_partitioned(1_250, &[A, C], 3));
    }

    #[test]
    fn a_node_that_nobody_reaches_is_gone() {
        let partition_detector = PartitionDetector::default();
        for now_ms in [0, GONE_MS, 2 * GONE_MS] {
            partition_detector.heard(now_ms, C, vec![A, C]);
            assert!(!partition_detector.is_partitioned(now_ms, &[A, C], 3));
        }
        // The report of a disconnected node does not count.
        partition_detector.heard(0, C, vec![A, B, C]);
        assert!(!partition_detector.is_partitioned(0, &[A], 3));
        assert!(!partition_detector.is_partitioned(GONE_MS, &[A], 3));
    }

    /// A node that only one peer reaches must not make two healthy nodes give up their leaderships.
    #[test]
    fn a_node_that_few_reach_is_cut_off_itself() {
        let (partition_detector, d) = (PartitionDetector::default(), NodeId(4));
        for now_ms in [0, GONE_MS] {
            partition_detector.heard(now_ms, A, vec![A, B, C, d]);
            partition_detector.heard(now_ms, C, vec![A, B, C]);
            assert!(!partition_detector.is_partitioned(now_ms, &[A, B, C], 4));
        }
        let partition_detector = PartitionDetector::default();
        for now_ms in [0, GONE_MS] {
            partition_detector.heard(now_ms, A, vec![A, B, C, d]);
            assert_eq!(
                partition_detector.is_partitioned(now_ms, &[A, d], 4),
                now_ms > 0
            );
        }
    }

    /// Otherwise clients would reconnect again and again to nodes that cannot serve them.
    #[test]
    fn who_has_lost_a_majority_sends_nobody_away_unless_it_may_be_elsewhere() {
        let partition_detector = PartitionDetector::default();
        assert!(!partition_detector.others_may_lead(&[A, B], 3));
        // Both peers are unresponsive, so this node may be the partitioned one.
        assert!(partition_detector.others_may_lead(&[A], 3));
        partition_detector.tried(C, true);
        assert!(!partition_detector.others_may_lead(&[A], 3), "one is none");
        partition_detector.tried(B, true);
        assert!(!partition_detector.others_may_lead(&[A], 3));
        partition_detector.tried(B, false);
        partition_detector.tried(C, false);
        assert!(partition_detector.others_may_lead(&[A], 3));
        // This node reaches a quorum, but not the leader.
        partition_detector.heard(0, C, vec![A, B, C]);
        assert!(!partition_detector.is_partitioned(0, &[A, C], 3));
        assert!(partition_detector.others_may_lead(&[A, C], 3));
    }
}
