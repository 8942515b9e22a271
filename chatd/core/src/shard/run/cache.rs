//! The rows that nearly every command reads.

use chat_wire::ids::mix64;
use smallvec::SmallVec;

use crate::{shard::keys, store::Key};

/// Heads and the other values that change with each message stand in their slots.
type Cached = SmallVec<[u8; 23]>;

/// Small rows of one shard that were read or written lately: heads, profiles,
/// settings, groups. Its slots double when two rows need the same one; at their bound the newer row takes it.
/// It must be made anew whenever the store changes by anything but applying
/// [`super::Run::finish`]'s writes.
#[derive(Clone, Debug)]
pub(crate) struct Cache {
    slots: Vec<Option<(Key, Option<Cached>)>>,
    most_slots: usize,
}

impl Cache {
    /// A cache that grows to this many slots, rounded up to a power of two.
    #[must_use]
    pub(crate) fn new(slots: usize) -> Self {
        Self {
            slots: vec![None],
            most_slots: slots,
        }
    }

    /// `Some(None)`: it is known to be absent.
    pub(super) fn get(&self, key: &Key) -> Option<Option<&[u8]>> {
        if !is_cached(key.family) {
            return None;
        }
        let (cached, value) = self.slots[self.slot(key)].as_ref()?;
        (cached == key).then_some(value.as_deref())
    }

    /// What the store has, or is about to have.
    pub(super) fn put(&mut self, key: &Key, value: Option<&[u8]>) {
        if is_cached(key.family) {
            let mut slot = self.slot(key);
            let is_taken = self.slots[slot]
                .as_ref()
                .is_some_and(|(other, _)| other != key);
            if is_taken && self.slots.len() < self.most_slots {
                self.grow();
                slot = self.slot(key);
            }
            self.slots[slot] = Some((*key, value.map(Cached::from_slice)));
        }
    }

    fn grow(&mut self) {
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

/// Rows without bodies that are read again and again; not those that are new with
/// every message.
const fn is_cached(family: u8) -> bool {
    matches!(
        family,
        keys::PROFILE
            | keys::DEVICE
            | keys::HEAD
            | keys::MARK
            | keys::CONVERSATION
            | keys::GROUP
            | keys::MEMBER
            | keys::MEMBER_MARK
            | keys::GROUP_HEAD
            | keys::OUTBOX_STATE
            | keys::SOURCE
            | keys::SETTINGS
            | keys::LAST
            | keys::INCARNATION
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use chat_wire::ids::InboxKey;

    #[test]
    fn few_rows_take_few_slots_and_stay_when_it_grows() {
        let mut cache = Cache::new(4096);
        let heads = [0, 0, 1, 1, 2, 3].map(|n| keys::head(InboxKey(n)));
        for head in &heads {
            cache.put(head, None);
        }
        assert_eq!(cache.slots.len(), 4);
        assert!(heads.iter().all(|head| cache.get(head).is_some()));
    }
}
