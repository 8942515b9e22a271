//! WAL backpressure: how much a host may append now, and which work waits first when space is short.
//!
//! All shards of a node share one bounded WAL. An entry that would exceed the bound is not proposed,
//! because a proposed entry must be written, and the flush that frees space would be queued behind it.
//! The WAL's owner therefore lends the free space to each [`Host::poll`]. Every entry is counted at its
//! worst-case size before it is proposed, and the unused space is returned.
//!
//! **Why this cannot deadlock.** Entries wait for space, and space waits for flushes, but a flush never
//! waits for space. Its entry uses the reserve, as do the settings and a leader's first entry, and all
//! earlier entries of its shard got their space when they were proposed. Outbox deliveries, their
//! confirmations and marks wait in their source's rows and are resent. A source that gets no
//! confirmation refuses new SENDs at its outbox's bound, which delays no flush.
//!
//! That argument holds for one node. A follower without space accepts no entry, and so no flush behind
//! one. If its shard needs it for a quorum, it makes space with a WAL rewrite
//! (`chatd/node/src/stalls.rs`).
//!
//! **Which work waits first.** A request is refused while its shard holds more of the WAL than is free
//! on the node, and a delivery is refused from half of that. One busy shard thus leaves space for the
//! others, and deliveries of earlier messages leave space for new requests. A shard that refuses
//! anything flushes itself if it holds over a quarter of its share. If it holds less, under a quarter
//! of the WAL is free, and the WAL thread asks every shard that pins a file to flush.
//!
//! [`Host::poll`]: crate::runtime::Host::poll

use chat_proto::limits::{FRAME_FIELDS, Limits, NAME_BYTES};

use crate::schema::command::{BATCH_HEADER_BYTES, COMMAND_HEADER_BYTES};

/// The retry interval for a proposal that found no WAL space.
pub(crate) const WAL_SPACE_RETRY_MS: u64 = 10;
/// How long a request waits for WAL space before it is refused.
pub(crate) const MAX_WAIT_MS: u64 = 1_000;

/// The lent space that is kept for requests. It is capped at a sixteenth of the capacity, and at half
/// of what is lent, because a WAL with small files may never have more ready.
const KEPT_BYTES: u64 = 1024 * 1024;
const KEPT_PART: u64 = 16;

/// The worst-case WAL overhead of an entry. A test in `chat-node` checks it against the engine.
pub const ENTRY_COST: EntryCost = EntryCost {
    overhead: 184,
    block: 4096,
};

/// The parameters from which an entry's worst-case size in the WAL is computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryCost {
    /// The bytes of an entry besides its payload.
    pub overhead: u64,
    /// An entry is padded to a multiple of this, and one more block records that it is durable.
    pub block: u64,
}

impl EntryCost {
    /// The worst-case size of an entry. A leader's first entry has no payload and is not counted, because it uses the
    /// reserve.
    #[must_use]
    pub const fn of(&self, payload_bytes: usize) -> u64 {
        if payload_bytes == 0 {
            return 0;
        }
        (payload_bytes as u64 + self.overhead).next_multiple_of(self.block) + self.block
    }
}

/// The WAL space that a host may use in one poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalAllowance {
    /// The bytes that entries may take until the allowance is given back.
    pub lent: u64,
    /// The free bytes on the whole node, which decide which work waits first.
    pub free: u64,
    /// The bytes that all entries together may take in an empty WAL.
    pub capacity: u64,
}

impl WalAllowance {
    /// An allowance without a bound.
    pub(crate) const UNBOUNDED: Self = Self {
        lent: u64::MAX,
        free: u64::MAX,
        capacity: u64::MAX,
    };
}

/// A host's use of its WAL allowance, reported after a poll.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Returned {
    /// The lent bytes that were not used.
    pub left: u64,
    /// The bytes that were taken from the reserve.
    pub reserve: u64,
}

/// Accounts for the WAL space that a host uses during a poll.
#[derive(Debug)]
pub(crate) struct WalSpace {
    cost: EntryCost,
    lent: WalAllowance,
    reserve: u64,
}

impl WalSpace {
    pub(crate) const fn new(cost: EntryCost) -> Self {
        Self {
            cost,
            lent: WalAllowance::UNBOUNDED,
            reserve: 0,
        }
    }

    pub(crate) const fn lend(&mut self, wal_space: WalAllowance) {
        self.lent = wal_space;
    }

    pub(crate) const fn give_back(&mut self) -> Returned {
        let left = std::mem::replace(&mut self.lent.lent, 0);
        let reserve = std::mem::replace(&mut self.reserve, 0);
        Returned { left, reserve }
    }

    /// Whether an entry with this payload fits.
    pub(crate) const fn fits(&self, payload_bytes: usize) -> bool {
        self.cost.of(payload_bytes) <= self.lent.lent
    }

    /// Whether a background entry fits and still leaves space for the next requests.
    pub(crate) fn fits_beside_requests(&self, payload_bytes: usize) -> bool {
        let WalAllowance { lent, capacity, .. } = self.lent;
        let kept = (capacity / KEPT_PART).min(KEPT_BYTES).min(lent / 2);
        self.cost.of(payload_bytes) <= lent - kept
    }

    /// Takes space for an entry that [fits](Self::fits), and returns its worst-case size.
    pub(crate) fn take(&mut self, payload_bytes: usize) -> u64 {
        let cost = self.cost.of(payload_bytes);
        let left = self.lent.lent.checked_sub(cost);
        self.lent.lent = left.expect("an entry is proposed only if there is room for it");
        cost
    }

    /// Takes space for an entry from the reserve, and returns its worst-case size.
    pub(crate) const fn take_reserve(&mut self, payload_bytes: usize) -> u64 {
        let cost = self.cost.of(payload_bytes);
        self.reserve = self.reserve.saturating_add(cost);
        cost
    }

    /// Takes space for another leader's entry that was [found to fit](Self::fitting), from the reserve
    /// if necessary. Returns its worst-case size.
    pub(super) fn take_or_use_reserve(&mut self, payload_bytes: usize) -> u64 {
        if self.fits(payload_bytes) {
            self.take(payload_bytes)
        } else {
            self.take_reserve(payload_bytes)
        }
    }

    /// Returns how many leading payloads fit in addition to `taken`, and the new total.
    pub(crate) fn fitting(
        &self,
        mut taken: u64,
        payloads: impl Iterator<Item = usize>,
    ) -> (usize, u64) {
        let mut count = 0;
        for bytes in payloads {
            let cost = self.cost.of(bytes);
            if cost > 0 && taken.saturating_add(cost) > self.lent.lent {
                break;
            }
            taken += cost;
            count += 1;
        }
        (count, taken)
    }

    /// Returns space that was taken for entries which will not be written.
    pub(crate) const fn put_back(&mut self, bytes: u64) {
        self.lent.lent = self.lent.lent.saturating_add(bytes);
    }

    /// Whether a shard that holds `log_bytes` of the WAL accepts requests.
    pub(crate) const fn takes_requests(&self, log_bytes: u64) -> bool {
        log_bytes <= self.lent.free
    }

    /// Whether a shard that holds `log_bytes` of the WAL accepts deliveries and marks from other shards.
    pub(crate) const fn takes_deliveries(&self, log_bytes: u64) -> bool {
        log_bytes <= self.lent.free / 2
    }

    /// Whether a shard that holds `log_bytes` is within its share of the WAL.
    pub(crate) fn is_light(&self, log_bytes: u64, shards: usize) -> bool {
        log_bytes <= self.lent.capacity / shards.max(1) as u64
    }

    /// Whether a shard refuses deliveries and can help itself by flushing. Below a quarter of its share
    /// it cannot, and repeated flushes would only fill a WAL that other shards pin.
    pub(crate) fn wants_flush(&self, log_bytes: u64, shards: usize) -> bool {
        !self.takes_deliveries(log_bytes) && !self.is_light(log_bytes.saturating_mul(4), shards)
    }
}

/// The bytes of the largest entry that one request can cause. A change of a group has the names of its members in both
/// the command and the body, including members that the request gives by id.
#[must_use]
pub const fn largest_entry_bytes(limits: &Limits) -> usize {
    const OTHER_FIELDS: usize = 4096;
    let members = limits.group_members as usize;
    let named = if members < FRAME_FIELDS {
        members
    } else {
        FRAME_FIELDS
    };
    let names = named * (NAME_BYTES + 16);
    BATCH_HEADER_BYTES
        + COMMAND_HEADER_BYTES
        + OTHER_FIELDS
        + 2 * (limits.frame_bytes as usize)
        + names
}

#[cfg(test)]
mod tests {
    use super::*;

    const COST: EntryCost = EntryCost {
        overhead: 200,
        block: 4096,
    };

    fn wal_space(lent: u64, free: u64) -> WalSpace {
        let mut wal_space = WalSpace::new(COST);
        wal_space.lend(WalAllowance {
            lent,
            free,
            capacity: 1 << 20,
        });
        wal_space
    }

    #[test]
    fn an_entry_is_counted_with_its_headers_and_the_block_it_fills() {
        assert_eq!(COST.of(0), 0);
        assert_eq!(COST.of(1), 8192);
        assert_eq!(COST.of(3896), 8192);
        assert_eq!(COST.of(3897), 12288);
    }

    #[test]
    fn what_is_lent_is_used_or_given_back_and_the_reserve_is_counted_beside_it() {
        let mut wal_space = wal_space(14_000, 0);
        assert!(wal_space.fits(7_000) && !wal_space.fits(8_000));
        let taken = wal_space.take(7_000);
        assert!(!wal_space.fits(1));
        wal_space.take_reserve(20);
        wal_space.put_back(taken);
        let back = Returned {
            left: 14_000,
            reserve: 8192,
        };
        assert_eq!(wal_space.give_back(), back);
        assert_eq!(wal_space.give_back(), Returned::default());
        assert!(!wal_space.fits(1));
    }

    /// A follower with little space must accept part of a full message, or it would never catch up.
    #[test]
    fn entries_that_do_not_fit_at_once_are_taken_in_parts() {
        let wal_space = wal_space(5 * 8192, 0);
        let entries = || [100; 7].into_iter();
        assert_eq!(wal_space.fitting(0, entries()), (5, 5 * 8192));
        assert_eq!(wal_space.fitting(3 * 8192, entries()), (2, 5 * 8192));
        assert_eq!(wal_space.fitting(5 * 8192, entries()), (0, 5 * 8192));
        // A leader's first entry has no payload, and is not counted.
        assert_eq!(wal_space.fitting(5 * 8192, [0, 0].into_iter()).0, 2);
    }

    /// With WAL files of 512 KiB, the allowance never exceeds the fixed amount that is kept for
    /// requests.
    #[test]
    fn copies_for_other_shards_are_proposed_in_a_wal_of_small_files() {
        let mut wal_space = wal_space(512 << 10, 0);
        wal_space.lent.capacity = 30 << 20;
        assert!(wal_space.fits_beside_requests(64 << 10));
        assert!(!wal_space.fits_beside_requests(300 << 10));
    }

    #[test]
    #[should_panic(expected = "only if there is room")]
    fn an_entry_that_has_no_room_is_never_proposed() {
        wal_space(8192, 0).take(4096);
    }

    #[test]
    fn the_shard_with_most_of_the_log_waits_first_and_its_deliveries_before_its_requests() {
        let wal_space = wal_space(0, 1000);
        assert!(wal_space.takes_requests(1000) && !wal_space.takes_requests(1001));
        assert!(wal_space.takes_deliveries(500) && !wal_space.takes_deliveries(501));
        // A shard's share of the capacity is 2^20 / 256 bytes here, and a quarter of that is 1024.
        assert!(wal_space.wants_flush(1025, 256) && !wal_space.wants_flush(1024, 256));
        assert!(
            !wal_space.wants_flush(500, 1 << 20),
            "it is refused nothing"
        );
    }
}
