//! Tracks a shard's flushes through four stages: wanted, proposed, frozen and written.
//!
//! A flush is a log entry. The first two stages ([`NextFlush`]) therefore belong to the leader and end
//! with its leadership, and the other two ([`Flushes`]) happen on every replica.

use crate::replication::store::MAX_FROZEN;

/// The flushes that are applied and not written.
#[derive(Debug, Default)]
pub(crate) struct Flushes {
    running: usize,
    blocked: bool,
}

impl Flushes {
    /// Records that a memtable was frozen.
    pub(crate) fn began(&mut self) {
        assert!(!self.blocked, "applying went on behind a flush that waits");
        self.running += 1;
    }

    /// Records that a committed flush must wait, because the store cannot hold another frozen memtable.
    pub(crate) const fn block(&mut self) {
        self.blocked = true;
    }

    /// Records that the oldest frozen memtable is now in segments.
    pub(crate) const fn finished(&mut self) {
        self.running = self.running.saturating_sub(1);
        self.blocked = false;
    }

    /// Whether applying waits for a running flush to finish.
    pub(crate) const fn is_blocked(&self) -> bool {
        self.blocked
    }

    pub(crate) const fn is_idle(&self) -> bool {
        self.running == 0
    }
}

/// What a flush would free now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gain {
    /// Everything that is applied is already in segments.
    Nothing,
    /// Too little to be worth a segment, unless a flush is requested.
    Little,
    /// WAL space that the shard needs to accept deliveries again.
    Log,
    /// A memtable of full size.
    Memory,
}

/// The leader's state of a flush that is not yet applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum NextFlush {
    #[default]
    Unasked,
    Wanted,
    Proposed,
}

impl NextFlush {
    /// Requests a flush, unless one is in progress. A caller that needs another one asks again.
    pub(crate) fn want(&mut self, flushes: &Flushes) {
        if *self == Self::Unasked && flushes.is_idle() {
            *self = Self::Wanted;
        }
    }

    /// Whether to propose a flush now. A flush that would block applying is never proposed.
    pub(crate) fn is_due(self, flushes: &Flushes, gain: Gain) -> bool {
        let is_worth_it = match gain {
            Gain::Nothing => false,
            Gain::Little => self == Self::Wanted,
            Gain::Log => self == Self::Wanted || flushes.is_idle(),
            Gain::Memory => true,
        };
        is_worth_it && self != Self::Proposed && flushes.running < MAX_FROZEN
    }

    /// Records that Raft has accepted the proposal of a flush.
    pub(crate) fn proposed(&mut self) {
        assert_ne!(*self, Self::Proposed, "two flushes are proposed");
        *self = Self::Proposed;
    }

    pub(crate) const fn applied(&mut self) {
        *self = Self::Unasked;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due_for(next: NextFlush, flushes: &Flushes) -> Vec<Gain> {
        let all = [Gain::Nothing, Gain::Little, Gain::Log, Gain::Memory].into_iter();
        all.filter(|gain| next.is_due(flushes, *gain)).collect()
    }

    #[test]
    fn a_wish_lasts_until_it_is_proposed_and_one_flush_answers_all_on_its_way() {
        let (mut next, mut flushes) = (NextFlush::default(), Flushes::default());
        next.want(&flushes);
        assert_eq!(
            due_for(next, &flushes),
            [Gain::Little, Gain::Log, Gain::Memory]
        );
        next.proposed();
        next.want(&flushes);
        assert_eq!(due_for(next, &flushes), []);
        flushes.began();
        next.applied();
        next.want(&flushes);
        flushes.finished();
        assert_eq!(due_for(next, &flushes), [Gain::Log, Gain::Memory]);
    }

    #[test]
    fn only_memory_is_worth_a_second_flush_and_nothing_a_third() {
        let (next, mut flushes) = (NextFlush::default(), Flushes::default());
        flushes.began();
        assert_eq!(due_for(next, &flushes), [Gain::Memory]);
        flushes.began();
        assert_eq!(due_for(next, &flushes), []);
        // A leader with a faster disk had proposed another flush.
        flushes.block();
        assert!(flushes.is_blocked());
        flushes.finished();
        assert!(!flushes.is_blocked() && !flushes.is_idle());
    }
}
