//! The heartbeats that nodes exchange four times a second. They carry the sender's time, its durable
//! WAL position and the nodes that it reaches. From them a node decides whether to decline
//! leadership.

use std::sync::Arc;

use chat_node::peers::Peers;
use chat_proto::ids::NodeId;
use chatd_core::rpc::peer::ToNode;

use super::clock_skew::{self, Clocks};
use super::failure_detector::HEARTBEAT_INTERVAL;
use super::partial_partition::PartitionDetector;
use crate::base::clock;
use crate::peer::fencing::rollback_detector::RollbackDetector;
use crate::shards::Shards;

/// Work that is not urgent runs once in this many heartbeats.
const SLOW_WORK_HEARTBEATS: u32 = 4;

/// Sends heartbeats, and feeds received ones to the detectors of clock skew, partitions and
/// rollbacks.
pub(in crate::peer) struct Heartbeats {
    clocks: Clocks,
    partition_detector: PartitionDetector,
    rollback_detector: Arc<RollbackDetector>,
}

impl Heartbeats {
    pub(in crate::peer) fn new(rollback_detector: Arc<RollbackDetector>) -> Self {
        Self {
            clocks: Clocks::default(),
            partition_detector: PartitionDetector::default(),
            rollback_detector,
        }
    }

    /// Consumes a heartbeat message, and returns any other message to the caller.
    pub(in crate::peer) fn hear(&self, node: NodeId, message: ToNode) -> Option<ToNode> {
        let mono_ms = clock::mono_ms();
        match message {
            ToNode::Heartbeat(unix_ms, log_end) => {
                self.clocks.record(mono_ms, node, unix_ms);
                self.rollback_detector.heard(node, log_end);
            }
            ToNode::Reaches(nodes) => self.partition_detector.heard(mono_ms, node, nodes),
            message => return Some(message),
        }
        None
    }

    /// Records the result of dialling a peer.
    pub(in crate::peer) fn tried(&self, node: NodeId, has_ended: bool) {
        self.partition_detector.tried(node, has_ended);
    }

    /// Drops what is known about a removed node.
    pub(in crate::peer) fn forget(&self, node: NodeId) {
        self.clocks.forget(node);
        self.partition_detector.forget(node);
        self.rollback_detector.forget(node);
    }

    /// Sends heartbeats forever. The node declines leadership while its clock is wrong or it is
    /// partially partitioned.
    pub(in crate::peer) async fn tell(self: Arc<Self>, peers: Arc<Peers>, shards: Shards) {
        let (mut is_wrong, mut was_partitioned) = (false, false);
        for beat in (1..=SLOW_WORK_HEARTBEATS).cycle() {
            tokio::time::sleep(HEARTBEAT_INTERVAL).await;
            let (now, linked) = (clock::system(), peers.linked());
            peers.at_once(|| {
                for node in peers.others() {
                    peers.send_to_node(node, &ToNode::Heartbeat(now.unix_ms, shards.log_end()));
                    peers.send_to_node(node, &ToNode::Reaches(linked.clone()));
                }
            });
            if beat == SLOW_WORK_HEARTBEATS {
                is_wrong = self.is_clock_wrong(is_wrong, &shards);
            }
            let nodes = 1 + peers.others().count();
            let is_partitioned =
                self.partition_detector
                    .is_partitioned(now.mono_ms, &linked, nodes);
            if is_partitioned && !was_partitioned {
                tracing::warn!(
                    "partial partition: this node cannot reach a peer that other nodes reach. Run \
                     `chatctl cluster nodes` against this node, and check the network between the \
                     two"
                );
            } else if was_partitioned && !is_partitioned {
                tracing::info!("partial partition healed");
            }
            if beat == SLOW_WORK_HEARTBEATS || is_partitioned != was_partitioned {
                shards.set_unfit(is_wrong || is_partitioned);
            }
            peers.note_partitioned(self.partition_detector.others_may_lead(&linked, nodes));
            was_partitioned = is_partitioned;
        }
    }

    /// Measures the clock skew, and switches to the cluster's time while the local clock is wrong.
    fn is_clock_wrong(&self, was_wrong: bool, shards: &Shards) -> bool {
        let now = clock::system();
        let ahead_ms = self.clocks.ahead_ms(now);
        // The hysteresis keeps a clock near the limit from flapping.
        let limit_ms = clock_skew::WRONG_MS / (1 + u64::from(was_wrong));
        let is_wrong = ahead_ms.unsigned_abs() > limit_ms;
        if is_wrong != was_wrong {
            tracing::warn!(
                ahead_ms,
                is_wrong,
                "this node's clock skew against its peers crossed the limit: check NTP if is_wrong is true"
            );
        }
        clock::correct(is_wrong.then_some((now, ahead_ms)));
        shards.note_clock_ahead(ahead_ms);
        is_wrong
    }

    /// Saves the peers' WAL positions forever. It is a separate task, so that a slow disk cannot
    /// delay heartbeats.
    pub(in crate::peer) async fn write_peer_lsns(self: Arc<Self>) {
        loop {
            tokio::time::sleep(HEARTBEAT_INTERVAL * SLOW_WORK_HEARTBEATS).await;
            let rollback_detector = Arc::clone(&self.rollback_detector);
            let written =
                tokio::task::spawn_blocking(move || rollback_detector.write(clock::mono_ms()))
                    .await;
            if let Ok(Err(error)) = written {
                tracing::warn!(%error, "the peers' WAL positions cannot be saved in the file ENDS: \
                    check the disk");
            }
        }
    }
}
