//! A leader's state of its reads. ReadIndex makes them linearizable, and those that would block on the disk wait
//! for a reader thread.

pub(crate) mod cold_reads;
mod read_index;
pub(super) mod sent_copies;

use chat_proto::ids::UserId;

use self::read_index::ReadIndex;
use self::sent_copies::SentCopies;
use crate::rpc::request::Request;

/// The reads that wait at a leader, for ReadIndex or for a sent copy.
#[derive(Debug, Default)]
pub(super) struct ReadState {
    pub(super) read_index: ReadIndex,
    pub(super) sent_copies: SentCopies,
}

impl ReadState {
    /// Records that a quorum confirmed the leadership in `round`, at the log index `position`.
    pub(super) fn confirm(&mut self, round: u64, position: u64) {
        self.read_index.confirm(round, position);
    }

    /// Records that a sent copy was queued. Reads of `sender` wait until it is applied.
    pub(super) fn sent_copy_arrived(&mut self, sender: UserId) {
        self.sent_copies.arrived(sender);
    }

    /// Records that the oldest queued sent copy was applied.
    pub(super) fn sent_copy_applied(&mut self) {
        self.sent_copies.applied();
    }

    /// All waiting reads.
    pub(super) fn requests(&self) -> impl Iterator<Item = &Request> {
        self.read_index
            .requests()
            .chain(self.sent_copies.requests())
    }

    /// When the next timer expires.
    pub(super) fn due_ms(&self) -> Option<u64> {
        [self.read_index.due_ms(), self.sent_copies.due_ms()]
            .into_iter()
            .flatten()
            .min()
    }

    #[cfg(test)]
    pub(super) const fn read_index(&mut self) -> &mut ReadIndex {
        &mut self.read_index
    }

    #[cfg(test)]
    pub(super) const fn sent_copies(&mut self) -> &mut SentCopies {
        &mut self.sent_copies
    }
}
