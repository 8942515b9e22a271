//! Doubles the shards three times during a replay, and kills the leader of shard 0 in each doubling.
//!
//! A split waits while outboxes lag, as they do at full speed. A fifth of the lines is therefore sent at full speed
//! before each doubling, and the lines during it are paced.

use std::sync::atomic::Ordering::Relaxed;

use anyhow::Result;
use chat_admin::{SplitRequest, SplitStage};
use chat_client::admin::AdminError;
use tokio::task::block_in_place;

use super::stage::Stage;
use crate::{cluster, members::admin, node::Node};

/// The shards after each doubling, and the stage of its kill. If no poll sees that stage, the kill follows it.
const DOUBLINGS: &[(u32, SplitStage)] = &[
    (16, SplitStage::Preparing),
    (32, SplitStage::Splitting),
    (64, SplitStage::Trimming),
];

/// The doublings that a replay has yet to finish.
#[derive(Default)]
pub(super) struct Doublings {
    left: &'static [(u32, SplitStage)],
    has_killed: bool,
    /// The last refusal or state that was printed.
    told: String,
}

impl Doublings {
    pub(super) fn begin(stage: &Stage) -> Self {
        Self::with(DOUBLINGS, stage)
    }

    fn with(left: &'static [(u32, SplitStage)], stage: &Stage) -> Self {
        let unpaced = if left.is_empty() {
            u64::MAX
        } else {
            stage.lines() / 5
        };
        stage.unpaced.store(unpaced, Relaxed);
        Self {
            left,
            ..Self::default()
        }
    }

    pub(super) const fn are_done(&self) -> bool {
        self.left.is_empty()
    }

    /// Takes the next step, if one is due. A split that is refused for the cluster's health, or gives up, is repeated.
    pub(super) async fn advance(&mut self, nodes: &mut [Node], stage: &Stage) -> Result<()> {
        let (Some(&(target, kill_at)), 0) = (self.left.first(), stage.unpaced.load(Relaxed)) else {
            return Ok(());
        };
        let admin = admin(&nodes[0]);
        let status = admin.split_status().await?;
        let has_doubled = status.shards == target;
        if !has_doubled && !status.is_running() {
            match admin.split(&SplitRequest::new(target, false)).await {
                Ok(_) => self.tell(status.to_string()),
                Err(AdminError::Refused {
                    status: 409 | 502 | 503,
                    text,
                    ..
                }) => self.tell(text),
                Err(error) => return Err(error.into()),
            }
            return Ok(());
        }
        self.tell(status.to_string());
        let is_due =
            status.stage == kill_at || (has_doubled && status.stage != SplitStage::Splitting);
        if self.has_killed && !status.is_running() {
            *self = Self::with(&self.left[1..], stage);
        } else if !self.has_killed && is_due {
            let leader = block_in_place(|| cluster::leads(nodes, 0))?;
            println!("SIGKILL for the leader of shard 0");
            nodes[leader].kill();
            block_in_place(|| nodes[leader].restart())?;
            self.has_killed = true;
        }
        Ok(())
    }

    fn tell(&mut self, text: String) {
        if text != self.told {
            println!("{text}");
            self.told = text;
        }
    }
}
