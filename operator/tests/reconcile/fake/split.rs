//! A model of chatd's split, which takes one tick for each stage.

use chat_admin::{Placement, SplitRequest, SplitStage, SplitStatus};
use chat_operator::nodes::Refusal;

use super::{World, chatd::Process, membership::derive};

fn count(placement: &Placement) -> u32 {
    u32::try_from(placement.shards.len() - 1).expect("there are few shards")
}

impl World {
    pub(crate) fn split_status(&self, process: &Process) -> SplitStatus {
        let mut status = self.split.clone().unwrap_or_default();
        status.shards = self.node_placement(process).map_or(0, count);
        if self.split.is_none() {
            (status.stage, status.target) = (SplitStage::Idle, status.shards);
        }
        status
    }

    /// What `chatctl cluster split` does.
    pub(crate) fn start_split(&mut self, target: u32) {
        let split = self.split.insert(SplitStatus::default());
        (split.stage, split.target) = (SplitStage::Preparing, target);
    }

    pub(super) fn request_split(
        &mut self,
        placement: &Placement,
        request: &SplitRequest,
    ) -> Result<(), Refusal> {
        assert!(request.shards > count(placement), "{request:?}");
        let refuse = |lacks_space, text: &str| {
            Err(Refusal {
                lacks_space,
                text: text.into(),
            })
        };
        if placement.revision == 0 {
            return refuse(false, "a split needs a finalized cluster");
        }
        if self.used_percent > 50 {
            return refuse(true, "chat-0 has no room for a second copy");
        }
        if !request.dry_run {
            if !placement.moves.is_empty() || !self.processes.values().all(Process::has_caught_up) {
                self.violations
                    .push("a split began in an unsettled cluster".into());
            }
            self.start_split(request.shards);
        }
        Ok(())
    }

    pub(super) fn advance_split(&mut self) {
        let (Some(split), Some(placement)) = (&mut self.split, self.clusters.values_mut().next())
        else {
            return;
        };
        if !split.is_running() || self.stalled.contains("split") {
            return;
        }
        placement.topology_revision += 1;
        split.stage = match split.stage {
            SplitStage::Preparing => {
                placement.shards.extend_from_within(1..);
                for (number, shard) in (0..).zip(&mut placement.shards) {
                    shard.shard = number;
                }
                derive(placement);
                SplitStage::Splitting
            }
            SplitStage::Splitting => SplitStage::Trimming,
            _ if count(placement) < split.target => SplitStage::Preparing,
            _ => SplitStage::Idle,
        };
    }
}
