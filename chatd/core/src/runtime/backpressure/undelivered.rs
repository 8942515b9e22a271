//! Keeps the charges of one outbox stream until its destination has applied their entries.
//!
//! A destination without a leader must not fill the pools of every app, so its charges become overdue. While it works
//! off its backlog, one light charge becomes overdue for every two entries that it applies. Light writes then go on at
//! half of its speed, and the backlog shrinks.

use std::collections::VecDeque;

use super::charge::{Charge, Pool};

/// The light charges of a destination that has applied nothing for this long become overdue.
const SLOW_MS: u64 = 250;
/// Heavy charges become overdue after this long. If that were sooner, an overloaded destination would get ever more.
const STALLED_MS: u64 = 1_500;
/// An overdue charge ends after this time, so a conversation's allowance of overdue rows is a rate.
const OVERDUE_MS: u64 = 10_000;

#[derive(Debug)]
struct Entry {
    number: u64,
    since_ms: u64,
    /// Whether the destination may delay the entry on purpose, so that its time says nothing about the load.
    lingers: bool,
    charge: Charge,
}

/// The entries of a stream that were charged to one pool, in their order.
#[derive(Debug, Default)]
struct Lane {
    overdue: VecDeque<Entry>,
    current: VecDeque<Entry>,
}

impl Lane {
    /// Makes up to `most` of the oldest charges overdue.
    fn make_overdue(&mut self, most: usize) {
        let count = most.min(self.current.len());
        for mut entry in self.current.drain(..count) {
            entry.charge.set_overdue();
            self.overdue.push_back(entry);
        }
    }
}

/// The charged entries of a stream.
#[derive(Debug, Default)]
pub(crate) struct Undelivered {
    /// The entries that were charged to the light pool, and those charged to the heavy pool.
    lanes: [Lane; 2],
    /// When the destination last applied an entry, or was sent one while none was unconfirmed.
    progress_ms: u64,
    /// The applied entries of the backlog that have not made a charge overdue yet.
    credit: u64,
}

impl Undelivered {
    /// Starts the clock of a stream that had no unconfirmed entry.
    pub(crate) const fn begin(&mut self, now_ms: u64) {
        self.progress_ms = now_ms;
    }

    pub(crate) fn add(&mut self, now_ms: u64, number: u64, lingers: bool, charge: Charge) {
        self.lanes[usize::from(charge.pool() == Pool::Heavy)]
            .current
            .push_back(Entry {
                number,
                since_ms: now_ms,
                lingers,
                charge,
            });
        self.expire(now_ms);
    }

    /// Records that the destination has applied `count` more entries, up to `number`.
    pub(crate) fn confirm(&mut self, now_ms: u64, number: u64, count: u64) {
        self.progress_ms = now_ms;
        let is_applied = |it: &mut Entry| it.number <= number;
        self.credit += count;
        for lane in &mut self.lanes {
            while lane.overdue.pop_front_if(is_applied).is_some() {}
            while let Some(entry) = lane.current.pop_front_if(is_applied) {
                if !entry.lingers {
                    entry.charge.deliver(now_ms.saturating_sub(entry.since_ms));
                }
                self.credit = self.credit.saturating_sub(1);
            }
        }
        // Heavy writes wait until the backlog is gone.
        self.lanes[0].make_overdue(usize::try_from(self.credit / 2).unwrap_or(usize::MAX));
        self.credit %= 2;
    }

    pub(crate) fn expire(&mut self, now_ms: u64) {
        let is_old = |it: &mut Entry| now_ms >= it.since_ms + OVERDUE_MS;
        for (lane, patience_ms) in self.lanes.iter_mut().zip([SLOW_MS, STALLED_MS]) {
            if now_ms >= self.progress_ms + patience_ms {
                lane.make_overdue(usize::MAX);
            }
            while lane.overdue.pop_front_if(is_old).is_some() {}
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        let slots = self
            .lanes
            .iter()
            .map(|it| it.overdue.capacity() + it.current.capacity());
        slots.sum::<usize>() * size_of::<Entry>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::backpressure::charge::Balance;

    #[test]
    fn a_stalled_destination_frees_the_pool_and_then_admits_at_half_of_its_speed() {
        let (app, conversation) = (Balance::default(), Balance::default());
        let mut stream = Undelivered::default();
        let add = |stream: &mut Undelivered, now_ms, numbers: std::ops::Range<u64>| {
            for number in numbers {
                let charge = Charge::new(1, Pool::Light, [&app, &conversation]);
                stream.add(now_ms, number, false, charge);
            }
        };
        let rows = || [Pool::Light, Pool::Overdue].map(|pool| app.of(pool));
        add(&mut stream, 0, 1..11);
        stream.confirm(100, 2, 2);
        stream.expire(99 + SLOW_MS);
        assert_eq!(rows(), [8, 0]);
        add(&mut stream, 100 + SLOW_MS, 11..21);
        assert_eq!(rows(), [0, 18]);

        stream.confirm(1_000, 3, 1);
        add(&mut stream, 1_000, 21..31);
        assert_eq!(rows(), [10, 17]);
        stream.confirm(1_010, 10, 7);
        assert_eq!(rows(), [6, 14]);

        stream.expire(1_000 + OVERDUE_MS);
        assert!(!app.has_charges() && !conversation.has_charges());
    }

    #[test]
    fn a_copy_that_lingers_is_not_late() {
        let (app, conversation) = (Balance::default(), Balance::default());
        let mut stream = Undelivered::default();
        for (number, lingers, lag_ms) in [(1, true, 0), (2, false, 60)] {
            let charge = Charge::new(1, Pool::Heavy, [&app, &conversation]);
            stream.add(0, number, lingers, charge);
            stream.confirm(60, number, 1);
            assert_eq!(app.take_lag_ms(), lag_ms);
        }
    }
}
