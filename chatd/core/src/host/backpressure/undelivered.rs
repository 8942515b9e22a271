//! Keeps the charges of one outbox stream until its destination has applied their entries.
//!
//! A destination without a leader must not fill the pools of every app, so its charges become overdue. While it works
//! off its backlog, one charge becomes overdue for every two entries that it applies. Writes then go on at half of its
//! speed, and the backlog shrinks.

use std::collections::VecDeque;

use super::charge::Charge;

/// A destination that has applied nothing for this long has stalled.
const STALLED_MS: u64 = 250;
/// An overdue charge ends after this time, so a conversation's allowance of overdue rows is a rate.
const OVERDUE_MS: u64 = 10_000;

#[derive(Debug)]
struct Entry {
    number: u64,
    since_ms: u64,
    charge: Charge,
}

/// The charged entries of a stream, in their order.
#[derive(Debug, Default)]
pub(in crate::host) struct Undelivered {
    overdue: VecDeque<Entry>,
    current: VecDeque<Entry>,
    /// When the destination last applied an entry, or was given one while it owed none.
    progress_ms: u64,
    /// The applied entries of the backlog that have not made a charge overdue yet.
    credit: u64,
}

impl Undelivered {
    /// Starts the clock of a stream that had no unconfirmed entry.
    pub(in crate::host) const fn begin(&mut self, now_ms: u64) {
        self.progress_ms = now_ms;
    }

    pub(in crate::host) fn add(&mut self, now_ms: u64, number: u64, charge: Charge) {
        self.current.push_back(Entry {
            number,
            since_ms: now_ms,
            charge,
        });
        self.expire(now_ms);
    }

    /// Records that the destination has applied `count` more entries, up to `number`.
    pub(in crate::host) fn confirm(&mut self, now_ms: u64, number: u64, count: u64) {
        self.progress_ms = now_ms;
        let is_applied = |it: &mut Entry| it.number <= number;
        while self.overdue.pop_front_if(is_applied).is_some() {}
        self.credit += count;
        while self.current.pop_front_if(is_applied).is_some() {
            self.credit = self.credit.saturating_sub(1);
        }
        let more = usize::try_from(self.credit / 2).unwrap_or(usize::MAX);
        self.credit %= 2;
        self.make_overdue(more);
    }

    pub(in crate::host) fn expire(&mut self, now_ms: u64) {
        if now_ms >= self.progress_ms + STALLED_MS {
            self.make_overdue(usize::MAX);
        }
        let is_old = |it: &mut Entry| now_ms >= it.since_ms + OVERDUE_MS;
        while self.overdue.pop_front_if(is_old).is_some() {}
    }

    fn make_overdue(&mut self, most: usize) {
        for mut entry in self.current.drain(..most.min(self.current.len())) {
            entry.charge.set_overdue();
            self.overdue.push_back(entry);
        }
    }

    pub(in crate::host) fn bytes(&self) -> usize {
        (self.overdue.capacity() + self.current.capacity()) * size_of::<Entry>()
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::charge::{Balance, Pool},
        *,
    };

    #[test]
    fn a_stalled_destination_frees_the_pool_and_then_admits_at_half_of_its_speed() {
        let (app, conversation) = (Balance::default(), Balance::default());
        let mut stream = Undelivered::default();
        let add = |stream: &mut Undelivered, now_ms, numbers: std::ops::Range<u64>| {
            for number in numbers {
                let charge = Charge::new(1, Pool::Heavy, [&app, &conversation]);
                stream.add(now_ms, number, charge);
            }
        };
        let rows = || [Pool::Heavy, Pool::Overdue].map(|pool| app.of(pool));
        add(&mut stream, 0, 1..11);
        stream.confirm(100, 2, 2);
        stream.expire(99 + STALLED_MS);
        assert_eq!(rows(), [8, 0]);
        add(&mut stream, 100 + STALLED_MS, 11..21);
        assert_eq!(rows(), [0, 18]);

        stream.confirm(1_000, 3, 1);
        add(&mut stream, 1_000, 21..31);
        assert_eq!(rows(), [10, 17]);
        stream.confirm(1_010, 10, 7);
        assert_eq!(rows(), [6, 14]);

        stream.expire(1_000 + OVERDUE_MS);
        assert!(!app.has_charges() && !conversation.has_charges());
    }
}
