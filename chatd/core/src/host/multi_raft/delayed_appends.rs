//! Holds a leader's appends for the followers that its quorum does not need.
//!
//! The appends of all shards leave at the same times, so a follower takes many with one wake-up and one sync. To
//! Raft this is a slow network.

use crate::replica::PeerMessage;

/// The most appends that wait. A follower drops those that do not fit into its queue.
const MAX_DELAYED: usize = 32;

/// The waiting appends of one shard, in the order in which Raft made them.
#[derive(Debug, Default)]
pub(super) struct DelayedAppends {
    messages: Vec<PeerMessage>,
    due_ms: u64,
}

impl DelayedAppends {
    /// Holds an append until the next multiple of `delay_ms`.
    pub(super) fn hold(&mut self, now_ms: u64, delay_ms: u64, message: PeerMessage) {
        if self.messages.is_empty() {
            self.due_ms = (now_ms + 1).next_multiple_of(delay_ms);
        }
        self.messages.push(message);
        if self.messages.len() >= MAX_DELAYED {
            self.due_ms = now_ms;
        }
    }

    /// Whether the waiting appends must leave before a message, which its receiver would reject otherwise.
    pub(super) fn must_go_before(&self, message: &PeerMessage) -> bool {
        message.is_append() && self.messages.iter().any(|it| it.to() == message.to())
    }

    pub(super) fn due_ms(&self) -> Option<u64> {
        (!self.messages.is_empty()).then_some(self.due_ms)
    }

    pub(super) fn take(&mut self) -> Vec<PeerMessage> {
        std::mem::take(&mut self.messages)
    }
}
