//! A compaction thread: it steps one of the node's [`Merger`]s at the configured pace.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use chat_node::{
    merger::Merger,
    message::{Merge, ToLog},
};
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};

use super::shared::Shared;
use super::{flusher, priority};
use crate::base::{clock, watchdog};

/// The state of a compaction thread.
pub(super) struct MergeThread {
    pub(super) queue: Receiver<Merge>,
    pub(super) merger: Merger,
    pub(super) log: Sender<ToLog>,
    pub(super) shared: Arc<Shared>,
}

impl MergeThread {
    /// Runs until the shard threads have ended or a write fails. An unfinished merge is dropped,
    /// and starts again after the next start.
    pub(super) fn run(mut self) {
        priority::lower(priority::COMPACTION);
        let mut sent = Vec::new();
        loop {
            let asked = match self.merger.deadline_ms() {
                None => watchdog::receive(&self.queue).map_err(|_| RecvTimeoutError::Disconnected),
                Some(due_ms) => {
                    let wait_ms = due_ms.saturating_sub(clock::mono_ms());
                    watchdog::receive_within(&self.queue, Duration::from_millis(wait_ms))
                }
            };
            match asked {
                Ok(merge) => self.merger.take(merge),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if self.shared.stopping.load(Ordering::Acquire) {
                return;
            }
            self.merger.step(clock::mono_ms(), &mut sent);
            if !flusher::carry(&mut sent, &self.shared, &self.log) {
                return;
            }
        }
    }
}
