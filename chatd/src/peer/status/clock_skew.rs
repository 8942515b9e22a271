//! Measures the skew between this node's clock and its peers' clocks. Message timestamps, the order
//! of conversations and token expiry depend on the clock of a shard's leader.
//!
//! Each clock is expressed as the time at which this process started according to that clock. The
//! value is constant while the clock runs correctly, and it changes at once when the clock is set.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Mutex, PoisonError},
};

use chat_proto::ids::NodeId;
use chatd_core::base::time::Now;

/// A clock with more skew than this is considered wrong.
pub(super) const WRONG_MS: u64 = 500;
/// Samples older than this are ignored.
const MAX_REPORT_AGE_MS: u64 = 10_000;

/// Recent samples of the peers' clocks, from which this node's skew is computed.
#[derive(Debug, Default)]
pub(super) struct Clocks(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    /// For each peer: when each sample arrived, and the process start time that it implies.
    samples: BTreeMap<NodeId, VecDeque<(u64, i64)>>,
    /// The process start time according to the median clock.
    agreed: Option<i64>,
}

/// The time at which this process started, in Unix milliseconds.
const fn began(mono_ms: u64, unix_ms: u64) -> i64 {
    unix_ms.cast_signed() - mono_ms.cast_signed()
}

impl Clocks {
    /// Records a peer's wall-clock time, in Unix milliseconds.
    pub(super) fn record(&self, mono_ms: u64, node: NodeId, unix_ms: u64) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let of_node = known.samples.entry(node).or_default();
        of_node.push_back((mono_ms, began(mono_ms, unix_ms)));
        while of_node
            .pop_front_if(|(at, _)| *at + MAX_REPORT_AGE_MS < mono_ms)
            .is_some()
        {}
    }

    /// Drops the samples of a removed node.
    pub(super) fn forget(&self, node: NodeId) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.samples.remove(&node);
    }

    /// How far this node is ahead of the median of all clocks, including its own, or 0 if no median
    /// was ever known. If two clocks disagree, neither can be trusted, so the last agreed value is
    /// kept.
    pub(super) fn ahead_ms(&self, now: Now) -> i64 {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let of_node = |samples: &VecDeque<(u64, i64)>| {
            let fresh = samples
                .iter()
                .filter(|(at, _)| *at + MAX_REPORT_AGE_MS >= now.mono_ms);
            // Network delay makes a clock seem behind, so the highest sample is the most accurate.
            fresh.map(|(_, began)| *began).max()
        };
        let own = began(now.mono_ms, now.unix_ms);
        let mut all: Vec<_> = known.samples.values().filter_map(of_node).collect();
        let has_no_peers = all.is_empty();
        all.push(own);
        all.sort_unstable();
        let middle = [all[(all.len() - 1) / 2], all[all.len() / 2]];
        let apart = |began: &i64| (own - began).unsigned_abs();
        let is_wrong = middle.map(|began| apart(&began) > WRONG_MS);
        if !has_no_peers && is_wrong[0] == is_wrong[1] {
            known.agreed = middle.into_iter().min_by_key(apart);
        }
        known.agreed.map_or(0, |agreed| own - agreed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    const fn at(mono_ms: u64, began_ms: u64) -> Now {
        Now {
            mono_ms,
            unix_ms: began_ms + mono_ms,
        }
    }

    fn ahead_of(others: &[i64]) -> i64 {
        let (clocks, now) = (Clocks::default(), at(50_000, 10 * HOUR_MS));
        for (node, ahead) in (1..).zip(others) {
            let late = now.unix_ms.saturating_add_signed(*ahead - 300);
            clocks.record(now.mono_ms, NodeId(node), late);
            clocks.record(now.mono_ms, NodeId(node), late + 300);
        }
        clocks.ahead_ms(now)
    }

    #[test]
    fn a_clock_that_goes_with_nobody_elses_is_wrong_and_the_others_are_right() {
        assert_eq!(ahead_of(&[-900, -1_000]), 900);
        assert_eq!(ahead_of(&[3_600_000, 5]), -5);
        assert_eq!(ahead_of(&[3_600_000]), 0);
        assert_eq!(ahead_of(&[]), 0);
        assert_eq!(ahead_of(&[700, 700, 700, -3]), -700);
    }

    /// A wrong clock must not be trusted again when one of the two other nodes exits. A corrected clock must count as
    /// right at once, even while earlier samples are still fresh.
    #[test]
    fn what_all_agreed_on_holds_while_nobody_can_say() {
        let clocks = Clocks::default();
        let hear = |nodes: std::ops::RangeInclusive<u64>, mono_ms| {
            let right = at(mono_ms, HOUR_MS).unix_ms;
            nodes.for_each(|node| clocks.record(mono_ms, NodeId(node), right));
        };
        hear(1..=2, 0);
        let hour = HOUR_MS.cast_signed();
        assert_eq!(clocks.ahead_ms(at(0, 2 * HOUR_MS)), hour);
        for mono_ms in [20_000, 40_000] {
            hear(1..=1, mono_ms);
            assert_eq!(clocks.ahead_ms(at(mono_ms, 2 * HOUR_MS)), hour);
        }
        assert_eq!(clocks.ahead_ms(at(80_000, 2 * HOUR_MS)), hour);
        // The local clock is corrected.
        assert_eq!(clocks.ahead_ms(at(80_001, HOUR_MS)), 0);
    }
}
