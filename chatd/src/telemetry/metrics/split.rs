//! The metrics of the shard count and of a split. They are set at each scrape.

use chat_admin::{SplitStage, SplitStatus};
use prometheus_client::metrics::gauge::Gauge;

use super::catalog::metrics;

metrics! {
    /// The shards and their split, by this node's topology.
    #[derive(Debug)]
    pub(crate) struct SplitMetrics {
        pub shards: Gauge => "cluster_shards", "Shards of the cluster, without shard 0";
        target: Gauge => "split_target_shards",
            "Shards that a split is to reach, if it runs or gave up, otherwise 0";
        stage: Gauge => "split_stage",
            "1 while a doubling is preparing, 2 while it is splitting, 3 while it is trimming, otherwise 0";
        pending: Gauge => "split_pending",
            "Shards and replicas for which the stage of a doubling waits";
        gave_up: Gauge => "split_gave_up", "1 if the last split ended before its target, otherwise 0";
    }
}

impl SplitMetrics {
    pub(crate) fn show(&self, status: &SplitStatus) {
        self.target.set(if status.stage == SplitStage::Idle {
            0
        } else {
            status.target.into()
        });
        self.stage.set(match status.stage {
            SplitStage::Preparing => 1,
            SplitStage::Splitting => 2,
            SplitStage::Trimming => 3,
            _ => 0,
        });
        self.pending
            .set(status.total.saturating_sub(status.done).into());
        self.gave_up
            .set((status.stage == SplitStage::GaveUp).into());
    }
}
