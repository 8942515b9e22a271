//! Tracks the parents and children of a worker during a doubling.

use std::{collections::BTreeMap, sync::Arc};

use chat_proto::ids::ShardId;
use logstore::storage::Storage;

use crate::message::Fork;

/// How long an empty child waits for its local parent before it lets its leader send a snapshot.
const EXPECT_MS: u64 = 3_000;

/// The disk that a doubling must not fill.
pub(crate) struct Volume {
    pub(crate) storage: Arc<dyn Storage>,
    /// The free space that merges do not use.
    pub(crate) reserve_bytes: u64,
}

impl Volume {
    pub(super) fn usable_bytes(&self) -> u64 {
        self.storage
            .free_bytes()
            .unwrap_or(0)
            .saturating_sub(self.reserve_bytes)
    }
}

/// A child to which its parent has offered its segments.
pub(super) struct Child {
    pub(super) fork: Fork,
    /// When the segments may be linked. It is `None` while the flusher does that.
    pub(super) link_ms: Option<u64>,
}

/// A worker's part of a doubling.
#[derive(Default)]
pub(super) struct Splits {
    /// The parents that have reached their Split and have yet to offer their segments, with their children.
    pub(super) parents: BTreeMap<ShardId, ShardId>,
    pub(super) children: BTreeMap<ShardId, Child>,
    /// The empty children that ignore their peers, and until when.
    pub(super) expected: BTreeMap<ShardId, u64>,
    /// The children that campaign at every check, and until when. Their peers may not be listening yet.
    pub(super) candidates: BTreeMap<ShardId, u64>,
    pub(super) next_report_ms: u64,
    pub(super) due_ms: Option<u64>,
}

impl Splits {
    pub(super) fn expect(&mut self, now_ms: u64, child: ShardId) {
        self.expected.insert(child, now_ms + EXPECT_MS);
    }
}
