//! Tracks the WAL space of entries that were proposed here but are not yet handed to the WAL. The space
//! is used when the entry is written, and returned if another leader's entry replaces it.

use std::collections::VecDeque;

use super::wal_space::WalSpace;
use crate::replication::store::LogEntry;

#[derive(Clone, Copy, Debug)]
struct Counted {
    position: u64,
    term: u64,
    /// The worst-case size of the entry, which is the space that was taken for it.
    bytes: u64,
}

/// The WAL space reservations of one shard, in log order.
#[derive(Debug, Default)]
pub(crate) struct Unsent(VecDeque<Counted>);

impl Unsent {
    /// Records the WAL space that a proposed entry has reserved.
    pub(crate) fn proposed(&mut self, position: u64, term: u64, bytes: u64) {
        self.0.push_back(Counted {
            position,
            term,
            bytes,
        });
    }

    /// Accounts for entries that go to the WAL, in log order. Entries of another leader have no
    /// reservation, and take their space now.
    pub(crate) fn sent(&mut self, entries: &[LogEntry], wal_space: &mut WalSpace) {
        for entry in entries {
            let own =
                |first: &Counted| (first.position, first.term) == (entry.position, entry.term);
            if self.0.front().is_some_and(own) {
                self.0.pop_front();
                continue;
            }
            // This entry truncates the local proposals at and after its index.
            let is_cut = |last: &mut Counted| last.position >= entry.position;
            while let Some(cut) = self.0.pop_back_if(is_cut) {
                wal_space.put_back(cut.bytes);
            }
            wal_space.take_or_use_reserve(entry.payload.len());
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Drops all reservations of a stopped shard, and returns their total.
    pub(crate) fn take_all(&mut self) -> u64 {
        self.0.drain(..).map(|counted| counted.bytes).sum()
    }

    #[cfg(test)]
    pub(crate) fn bytes(&self) -> u64 {
        self.0.iter().map(|counted| counted.bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::storage::wal_space::{EntryCost, Returned, WalAllowance};

    fn entry(position: u64, term: u64) -> LogEntry {
        LogEntry {
            position,
            term,
            kind: 0,
            payload: vec![0; 100].into(),
        }
    }

    fn proposed() -> Unsent {
        let mut unsent = Unsent::default();
        (5..=8).for_each(|position| unsent.proposed(position, 2, 1 << position));
        unsent
    }

    fn wal_space() -> WalSpace {
        let mut wal_space = WalSpace::new(EntryCost {
            overhead: 0,
            block: 1,
        });
        wal_space.lend(WalAllowance {
            lent: 0,
            ..WalAllowance::UNBOUNDED
        });
        wal_space
    }

    #[test]
    fn what_was_taken_is_used_when_the_entry_goes_to_the_disk() {
        let (mut unsent, mut wal_space) = (proposed(), wal_space());
        unsent.sent(&[entry(5, 2), entry(6, 2)], &mut wal_space);
        assert_eq!(wal_space.give_back(), Returned::default());
        assert_eq!(unsent.bytes(), (1 << 7) + (1 << 8));
        assert_eq!(unsent.take_all(), (1 << 7) + (1 << 8));
        assert_eq!(unsent.bytes(), 0);
    }

    /// Another leader's entry has no reservation here.
    #[test]
    fn an_entry_of_another_leader_gives_back_what_it_cuts_and_takes_its_own() {
        let (mut unsent, mut wal_space) = (proposed(), wal_space());
        unsent.sent(&[entry(5, 2), entry(6, 3), entry(7, 3)], &mut wal_space);
        let returned = Returned {
            left: (1 << 6) + (1 << 7) + (1 << 8) - 2 * 101,
            reserve: 0,
        };
        assert_eq!(wal_space.give_back(), returned);
        assert_eq!(unsent.bytes(), 0);
        // The replica leads again.
        unsent.proposed(8, 4, 7);
        unsent.sent(&[entry(8, 4)], &mut wal_space);
        assert_eq!(wal_space.give_back(), Returned::default());
    }

    #[test]
    fn an_entry_before_all_that_was_proposed_cuts_all_of_it() {
        let mut wal_space = wal_space();
        proposed().sent(&[entry(3, 3)], &mut wal_space);
        let left = (1 << 5) + (1 << 6) + (1 << 7) + (1 << 8) - 101;
        assert_eq!(wal_space.give_back(), Returned { left, reserve: 0 });
    }
}
