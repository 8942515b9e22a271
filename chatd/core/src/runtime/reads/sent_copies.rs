//! Gives senders read-your-writes by holding their reads until their sent copies are applied.
//!
//! A sent copy [lingers](crate::runtime::proposals::batching) before it is proposed, but a client that reads right after
//! SENT expects to find it. Such a read waits for the copies that arrived before it. The wait is
//! bounded, so a full or hung disk does not block reads.

use std::collections::VecDeque;

use chat_proto::ids::UserId;

use crate::rpc::parts::PartRead;
use crate::rpc::request::Request;

/// The most reads that a shard holds. Further reads are served without waiting.
const MAX_HELD: usize = 256;
/// The longest time that a read is held. A test node adds its grace time.
pub(crate) const HELD_MS: u64 = 200;

#[derive(Debug)]
struct Held {
    /// The value of `applied` at which the read is released.
    behind: u64,
    until_ms: u64,
    read: Request,
}

/// The sent copies that are queued but not applied, and the reads that wait for them.
#[derive(Debug, Default)]
pub(crate) struct SentCopies {
    /// The sender of each queued copy, in log order. The leader's queue and its entries in flight bound it.
    senders: VecDeque<UserId>,
    applied: u64,
    held: VecDeque<Held>,
}

impl SentCopies {
    /// Records that a sent copy was queued.
    pub(super) fn arrived(&mut self, sender: UserId) {
        self.senders.push_back(sender);
    }

    /// Records that the oldest queued sent copy was applied, whatever its result.
    pub(crate) fn applied(&mut self) {
        self.senders.pop_front();
        self.applied += 1;
    }

    /// Holds a read that has to wait, and returns any other read.
    pub(crate) fn hold(&mut self, until_ms: u64, read: Request) -> Option<Request> {
        if let Request::Read { user, .. }
        | Request::ReadPart {
            user,
            read: PartRead::Search(_),
            ..
        } = read
            && self.held.len() < MAX_HELD
            && let Some(last) = self.senders.iter().rposition(|sender| *sender == user)
        {
            self.held.push_back(Held {
                behind: self.applied + last as u64 + 1,
                until_ms,
                read,
            });
            return None;
        }
        Some(read)
    }

    /// Takes the oldest held read, if its wait is over.
    pub(crate) fn release(&mut self, now_ms: u64) -> Option<Request> {
        let is_free = |held: &mut Held| held.behind <= self.applied || held.until_ms <= now_ms;
        Some(self.held.pop_front_if(is_free)?.read)
    }

    pub(super) fn due_ms(&self) -> Option<u64> {
        Some(self.held.front()?.until_ms)
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = &Request> {
        self.held.iter().map(|held| &held.read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::fixtures::simulated::nth;
    use crate::runtime::fixtures::simulated::requests::short_read;

    fn is_held(copies: &mut SentCopies, user: u64) -> bool {
        let read = short_read(nth(user), 1, UserId(user));
        copies.hold(HELD_MS, read).is_none()
    }

    #[test]
    fn a_read_waits_for_the_last_copy_of_its_user_and_for_no_later_one() {
        let mut copies = SentCopies::default();
        for sender in [3, 1, 2, 1, 2] {
            copies.arrived(UserId(sender));
        }
        copies.applied();
        assert!(!is_held(&mut copies, 3) && is_held(&mut copies, 1));
        for _ in 0..3 {
            assert!(copies.release(0).is_none());
            copies.applied();
        }
        assert!(copies.release(0).is_some());
    }

    #[test]
    fn only_so_many_reads_wait_for_copies() {
        let mut copies = SentCopies::default();
        copies.arrived(UserId(1));
        assert!((0..MAX_HELD).all(|_| is_held(&mut copies, 1)));
        assert!(!is_held(&mut copies, 1));
    }
}
