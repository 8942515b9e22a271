//! A cache of the rows that nearly every command reads.

use std::cell::RefCell;

use bytes::Bytes;
use chat_proto::ids::{GroupId, mix64};
use prost::Message;
use smallvec::SmallVec;

use crate::replication::store::{Key, ReadRows, Unreadable};
use crate::schema::rows::family;
use crate::schema::rows::keys::{self, Values};
use crate::schema::view::Members;

const FIRST_SLOTS: usize = 64;
/// The evictions per slot after which the cache grows. Rows that are used once, like those of an idle
/// session, are not worth a slot each.
const EVICTIONS_TO_GROW: usize = 4;

/// A cached value. Heads and the other values that change with each message are stored inline.
type Cached = SmallVec<u8, 23>;

/// A direct-mapped cache of a shard's small, recently used rows: heads, profiles, settings and groups. On a
/// collision the newer row wins, and frequent collisions double the slots. It also keeps one roster. The cache must be replaced
/// whenever the store changes other than by the writes of [`super::Run::finish`].
#[derive(Clone, Debug)]
pub(crate) struct Cache {
    slots: Vec<Option<(Key, Option<Cached>)>>,
    most_slots: usize,
    /// The evictions since the cache last grew.
    evictions: usize,
    /// The roster that was read last. Each message of a burst needs it.
    roster: Option<(GroupId, Members)>,
}

impl Cache {
    /// A cache that grows to this many slots, rounded up to a power of two.
    #[must_use]
    pub(crate) fn new(slots: usize) -> Self {
        Self {
            slots: vec![None; slots.next_power_of_two().min(FIRST_SLOTS)],
            most_slots: slots,
            evictions: 0,
            roster: None,
        }
    }

    /// Sets the number of slots to which it may grow.
    pub(crate) const fn limit_slots(&mut self, slots: usize) {
        self.most_slots = slots;
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.most_slots);
    }

    pub(crate) fn bytes(&self) -> usize {
        let roster = self.roster.as_ref();
        size_of_val(&self.slots[..]) + roster.map_or(0, |(_, members)| size_of_val(&members[..]))
    }

    /// The applied rows of a store, read through this cache.
    pub(crate) fn over<'a, S: ReadRows>(&'a mut self, store: &'a S) -> impl Values {
        let cache = RefCell::new(self);
        CachedRows { cache, store }
    }

    /// Looks up a row. `Some(None)` means that it is known to be absent.
    pub(super) fn get(&self, key: &Key) -> Option<Option<&[u8]>> {
        if !is_cached(key.family) {
            return None;
        }
        let (cached, value) = self.slots[self.slot(key)].as_ref()?;
        (cached == key).then_some(value.as_deref())
    }

    pub(super) fn roster(&self, group: GroupId) -> Option<Members> {
        let (cached, members) = self.roster.as_ref()?;
        (*cached == group).then(|| members.clone())
    }

    /// Caches the roster that the store has.
    pub(super) fn put_roster(&mut self, group: GroupId, members: Members) {
        self.roster = Some((group, members));
    }

    /// Caches the value that the store has, or is about to have. A row of any roster drops the cached roster.
    pub(super) fn put(&mut self, key: &Key, value: Option<&[u8]>) {
        if is_cached(key.family) {
            let mut slot = self.slot(key);
            let is_taken = self.slots[slot]
                .as_ref()
                .is_some_and(|(other, _)| other != key);
            self.evictions += usize::from(is_taken && self.slots.len() < self.most_slots);
            if self.evictions > EVICTIONS_TO_GROW * self.slots.len() {
                self.grow();
                slot = self.slot(key);
            }
            self.slots[slot] = Some((*key, value.map(Cached::from)));
        } else if key.family == family::ROSTER {
            self.roster = None;
        }
    }

    fn grow(&mut self) {
        self.evictions = 0;
        let doubled = vec![None; self.slots.len() * 2];
        for row in std::mem::replace(&mut self.slots, doubled)
            .into_iter()
            .flatten()
        {
            let slot = self.slot(&row.0);
            self.slots[slot] = Some(row);
        }
    }

    fn slot(&self, key: &Key) -> usize {
        let mut hash = key.inbox ^ u64::from(key.family).rotate_left(32);
        for at in (0..key.sub().len()).step_by(8) {
            hash = mix64(hash ^ key.number(at));
        }
        // Inbox keys are mixed, and the shard's own rows are few.
        let hash = hash ^ hash >> 32;
        usize::try_from(hash & 0xffff_ffff).expect("32 bits") & (self.slots.len() - 1)
    }
}

struct CachedRows<'a, S> {
    cache: RefCell<&'a mut Cache>,
    store: &'a S,
}

impl<S: ReadRows> CachedRows<'_, S> {
    fn read<T>(&self, key: &Key, look: impl FnOnce(&[u8]) -> T) -> Result<Option<T>, Unreadable> {
        let mut cache = self.cache.borrow_mut();
        if let Some(cached) = cache.get(key) {
            return Ok(cached.map(look));
        }
        let stored = self.store.get(key)?;
        let value = stored.as_ref().map(|row| &row.header[..]);
        cache.put(key, value);
        Ok(value.map(look))
    }
}

impl<S: ReadRows> Values for CachedRows<'_, S> {
    fn load<M: Message + Default>(&self, key: &Key) -> Result<Option<M>, Unreadable> {
        let decoded = self.read(key, |value| M::decode(value))?.transpose();
        decoded.map_err(|error| keys::no_value(key, &error))
    }

    fn has(&self, key: &Key) -> Result<bool, Unreadable> {
        Ok(self.read(key, |_| ())?.is_some())
    }

    fn header(&self, key: &Key) -> Result<Option<Bytes>, Unreadable> {
        self.read(key, Bytes::copy_from_slice)
    }
}

/// Whether a family is cached: its rows have no bodies and are read repeatedly, unlike those that each message adds.
const fn is_cached(family: u8) -> bool {
    matches!(
        family,
        family::PROFILE
            | family::DEVICE
            | family::HEAD
            | family::MARK
            | family::CONVERSATION
            | family::GROUP
            | family::MEMBER
            | family::MEMBER_MARK
            | family::GROUP_HEAD
            | family::OUTBOX_STATE
            | family::SOURCE
            | family::SETTINGS
            | family::LAST
            | family::INCARNATION
    )
}

#[cfg(test)]
mod tests {
    use chat_proto::ids::InboxKey;

    use super::*;

    /// If every collision doubled the slots, they would grow with the square of the rows.
    #[test]
    fn the_row_cache_of_an_idle_session_is_small() {
        let mut cache = Cache::new(4096);
        for number in 0..200 {
            cache.put(&keys::head(InboxKey(mix64(number))), None);
        }
        assert_eq!(cache.slots.len(), FIRST_SLOTS);
    }

    #[test]
    fn rows_that_keep_evicting_each_other_make_it_grow_up_to_its_bound() {
        let heads = [0, 128].map(|number| keys::head(InboxKey(number)));
        for (most, slots, kept) in [(4096, 256, 2), (128, 128, 1)] {
            let mut cache = Cache::new(most);
            for head in heads.iter().cycle().take(10_000) {
                cache.put(head, None);
            }
            let cached = heads.iter().filter(|head| cache.get(head).is_some());
            assert_eq!((cache.slots.len(), cached.count()), (slots, kept));
        }
    }
}
