//! The shard map, which assigns ranges of inbox keys to shards. The ranges are equal in size. When N
//! shards double, shard s keeps the lower half of its range, and shard s+N takes the upper half.

use std::ops::RangeInclusive;

use chat_proto::ids::{InboxKey, MAX_SHARD, ShardId};

/// The system shard, which holds the cluster's settings.
pub const SYSTEM: ShardId = ShardId(0);

/// The ranges of inbox keys, and the shard that owns each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardMap {
    /// The map's epoch. It is 1 at bootstrap, and grows by one with every doubling.
    pub epoch: u32,
    shards: u16,
}

impl ShardMap {
    /// The map of a new cluster: `shards` ranges of equal size, numbered from 1.
    ///
    /// # Panics
    /// If `shards` is 0 or more than [`MAX_SHARD`].
    #[must_use]
    pub fn even(shards: u16) -> Self {
        Self::new(shards, 0)
    }

    /// The map that has reached `shards` ranges by so many doublings.
    ///
    /// # Panics
    /// If `shards` is 0 or more than [`MAX_SHARD`].
    #[must_use]
    pub fn new(shards: u16, doublings: u32) -> Self {
        assert!((1..=MAX_SHARD).contains(&shards), "{shards} shards");
        Self {
            epoch: doublings + 1,
            shards,
        }
    }

    /// The map after one more doubling.
    #[must_use]
    pub fn doubled(&self) -> Self {
        Self::new(2 * self.shards, self.epoch)
    }

    /// How often the shards have doubled since bootstrap.
    #[must_use]
    pub fn doublings(&self) -> u32 {
        self.epoch
            .saturating_sub(1)
            .min(self.shards.trailing_zeros())
    }

    /// The number of shards at bootstrap.
    #[must_use]
    pub fn initial_count(&self) -> u16 {
        self.shards >> self.doublings()
    }

    /// The shard that owns a key.
    #[must_use]
    pub fn shard_of(&self, key: InboxKey) -> ShardId {
        let count = self.initial_count();
        let key = u128::from(key.0);
        let mut width = (1 << 64) / u128::from(count);
        let mut index = u16::try_from(key / width)
            .unwrap_or(u16::MAX)
            .min(count - 1);
        let mut first = width * u128::from(index);
        for doubling in 0..self.doublings() {
            width /= 2;
            if key >= first + width {
                (first, index) = (first + width, index + (count << doubling));
            }
        }
        ShardId(index + 1)
    }

    /// The keys of a shard other than the system shard.
    #[must_use]
    pub fn keys_of(&self, shard: ShardId) -> RangeInclusive<u64> {
        let count = self.initial_count();
        let upper_halves = (shard.0 - 1) / count;
        let index = (shard.0 - 1) % count;
        let mut width = (1 << 64) / u128::from(count);
        let mut first = width * u128::from(index);
        let mut end = if index + 1 == count {
            1 << 64
        } else {
            first + width
        };
        for doubling in 0..self.doublings() {
            width /= 2;
            if (upper_halves >> doubling) & 1 == 1 {
                first += width;
            } else {
                end = first + width;
            }
        }
        let key = |key: u128| u64::try_from(key).expect("it is below 2^64");
        key(first)..=key(end - 1)
    }

    /// The shard itself, its parent, and so on back to bootstrap. All of them have once owned its keys.
    pub fn lineage(&self, shard: ShardId) -> impl Iterator<Item = ShardId> + use<> {
        let count = self.initial_count();
        std::iter::successors(Some(shard), move |shard| {
            let doubling = (shard.0.checked_sub(1)? / count).checked_ilog2()?;
            Some(ShardId(shard.0 - (count << doubling)))
        })
    }

    /// All shards but the system shard, by number. After a doubling, that is not the order of their keys.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (1..=self.shards).map(ShardId)
    }

    /// How many ranges there are, which is also the highest number of a shard.
    #[must_use]
    pub const fn count(&self) -> u16 {
        self.shards
    }

    /// How many ranges there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.shards.into()
    }

    /// How many shards there are, the system shard among them.
    #[must_use]
    pub fn len_with_system(&self) -> usize {
        self.len() + 1
    }

    /// Always false, because a map has at least one range.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.shards == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_has_one_shard_and_the_ranges_are_even() {
        for (shards, doublings) in [(1, 0), (3, 0), (64, 0), (4095, 0), (1024, 10), (24, 3)] {
            let map = ShardMap::new(shards, doublings);
            let mut ranges: Vec<_> = map
                .shards()
                .map(|it| (map.keys_of(it).into_inner(), it))
                .collect();
            ranges.sort_unstable();
            let mut next = Some(0);
            for ((first, last), shard) in ranges {
                assert_eq!(
                    std::mem::replace(&mut next, last.checked_add(1)),
                    Some(first)
                );
                assert_eq!(
                    [first, last].map(|key| map.shard_of(InboxKey(key))),
                    [shard; 2]
                );
                assert!((last - first).abs_diff(u64::MAX / u64::from(shards)) <= shards.into());
            }
            assert_eq!(next, None);
        }
    }

    #[test]
    fn a_child_takes_the_upper_half_of_its_parent() {
        let old = ShardMap::new(6, 1);
        let new = old.doubled();
        for parent in old.shards() {
            let child = ShardId(parent.0 + 6);
            assert_eq!(
                *new.keys_of(parent).start()..=*new.keys_of(child).end(),
                old.keys_of(parent)
            );
            assert!(new.lineage(child).skip(1).eq(old.lineage(parent)));
        }
        assert!(new.lineage(ShardId(11)).eq([11, 5, 2].map(ShardId)));
    }
}
