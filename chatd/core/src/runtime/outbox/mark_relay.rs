//! Sends marks to other shards. Marks are state that is merged by maximum, so they bypass the outbox. A
//! mark is sent when it changes and resent until the destination confirms it, which deletes its pending
//! row.
//!
//! A scan of the pending rows reads a block of every segment. A leader therefore remembers which they are, and
//! scans only when it is new or has a whole page of them.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use chat_proto::ids::ShardId;

use crate::replication::store::{ReadRows, Unreadable};
use crate::runtime::interface::HostSettings;
use crate::schema::command::marks::RemoteMark;
use crate::shard::conversation::receipts;

/// The most marks in one message or command.
const MARKS_PER_MESSAGE: usize = 256;
/// With this many confirmations, they are proposed without waiting for more.
const FULL_CONFIRMS: usize = 2 * 1024;
/// The most pending rows that are resent in one go.
const MAX_RESENT_ROWS: usize = 1024;
/// Delay before pending rows are sent again after a leader change. Many leaders change within a
/// short time, and one scan then serves them all.
const LEADER_CHANGE_DELAY_MS: u64 = 100;

/// The newest mark for each (target, user).
type Coalesced = BTreeMap<(u64, u64), RemoteMark>;

/// The newest mark for each (target, user), with its destination.
type Unconfirmed = BTreeMap<(u64, u64), (ShardId, RemoteMark)>;

/// The marks and confirmations that a leader has yet to send or propose.
#[derive(Debug, Default)]
pub(crate) struct MarkRelay {
    /// The marks that are sent at the end of the pass, by destination.
    out: BTreeMap<ShardId, Coalesced>,
    confirms: Coalesced,
    confirm_due_ms: Option<u64>,
    /// When the pending rows are next scanned, or `None` if there are none.
    repeat_due_ms: Option<u64>,
    /// Where the next scan starts.
    repeat_from: Option<(ShardId, RemoteMark)>,
    /// All marks whose confirmation is not proposed yet, or `None` if only a scan can tell.
    unconfirmed: Option<Unconfirmed>,
}

impl MarkRelay {
    /// Makes a new leader resend the pending marks in its store.
    pub(crate) fn begin(&mut self, now_ms: u64) {
        self.repeat_due_ms = Some(now_ms);
    }

    /// Queues changed marks for sending. Unconfirmed ones are resent at `repeat_ms`, unless a resend is scheduled.
    pub(super) fn add(&mut self, repeat_ms: u64, pending: Vec<(ShardId, RemoteMark)>) {
        if let Some(unconfirmed) = &mut self.unconfirmed {
            unconfirmed.extend(pending.iter().map(keyed));
        }
        self.unconfirmed.take_if(|it| it.len() >= MAX_RESENT_ROWS);
        for (destination, mark) in pending {
            let marks = self.out.entry(destination).or_default();
            marks.insert((mark.target, mark.user), mark);
        }
        self.repeat_due_ms.get_or_insert(repeat_ms);
    }

    /// Resends sooner, because the new leaders of `shards` may have missed marks. Returns whether any may be for them.
    pub(super) fn leaders_changed(&mut self, now_ms: u64, shards: &BTreeSet<ShardId>) -> bool {
        let is_affected = |all: &Unconfirmed| all.values().any(|it| shards.contains(&it.0));
        if !self.unconfirmed.as_ref().is_none_or(is_affected) {
            return false;
        }
        let soon_ms = now_ms + LEADER_CHANGE_DELAY_MS;
        self.repeat_due_ms = self.repeat_due_ms.map(|due_ms| due_ms.min(soon_ms));
        self.repeat_due_ms.is_some()
    }

    /// Takes the marks to send now, split into messages.
    pub(crate) fn take_out(&mut self) -> impl Iterator<Item = (ShardId, Vec<RemoteMark>)> {
        let out = std::mem::take(&mut self.out).into_iter();
        out.flat_map(|(destination, marks)| {
            let messages = in_messages(marks.into_values());
            messages.map(move |marks| (destination, marks))
        })
    }

    /// Records that a destination has applied these marks. The confirmation is proposed at `due_ms` at the latest.
    pub(crate) fn confirmed(&mut self, due_ms: u64, marks: Vec<RemoteMark>) {
        let marks = marks.into_iter();
        self.confirms
            .extend(marks.map(|it| ((it.target, it.user), it)));
        let due_ms = self.confirm_due_ms.get_or_insert(due_ms);
        if self.confirms.len() >= FULL_CONFIRMS {
            *due_ms = 0;
        }
    }

    /// Proposes the confirmations that are due. The marks of a refused one stay pending and are resent.
    pub(crate) fn confirm(
        &mut self,
        now_ms: u64,
        mut propose: impl FnMut(Vec<RemoteMark>) -> bool,
    ) {
        if self.confirm_due_ms.take_if(|due| *due <= now_ms).is_none() {
            return;
        }
        for marks in in_messages(std::mem::take(&mut self.confirms).into_values()) {
            if propose(marks.clone())
                && let Some(unconfirmed) = &mut self.unconfirmed
            {
                for mark in marks {
                    // A mark that was raised meanwhile keeps its row.
                    if let Entry::Occupied(known) = unconfirmed.entry((mark.target, mark.user))
                        && known.get().1 == mark
                    {
                        known.remove();
                    }
                }
            }
        }
    }

    /// Resends one page of pending rows when the timer has expired.
    pub(crate) fn repeat(
        &mut self,
        now_ms: u64,
        settings: &HostSettings,
        store: &impl ReadRows,
    ) -> Result<(), Unreadable> {
        if self.repeat_due_ms.is_none_or(|due| due > now_ms) {
            return Ok(());
        }
        let after = self.repeat_from.take();
        let from_the_start = after.is_none();
        let rows = match &self.unconfirmed {
            Some(known) => receipts::load_pending(store, known.values())?,
            None => receipts::read_pending(store, after, MAX_RESENT_ROWS)?,
        };
        if rows.len() == MAX_RESENT_ROWS {
            self.repeat_from = rows.last().cloned();
        } else if from_the_start {
            self.unconfirmed = Some(rows.iter().map(keyed).collect());
        }
        let nothing = rows.is_empty() && from_the_start;
        for (destination, mark) in rows {
            let out = self.out.entry(destination).or_default();
            out.entry((mark.target, mark.user)).or_insert(mark);
        }
        let retry_ms = now_ms + settings.outbox_resend_ms;
        self.repeat_due_ms = (!nothing).then_some(retry_ms);
        Ok(())
    }

    /// Whether the confirmations of all marks are known to be proposed.
    pub(super) fn is_drained(&self) -> bool {
        self.unconfirmed.as_ref().is_some_and(BTreeMap::is_empty)
    }

    /// Scans the pending rows at once, if only that can tell whether any are left.
    pub(super) fn scan_if_unknown(&mut self, now_ms: u64) {
        if self.unconfirmed.is_none() {
            self.repeat_due_ms = Some(now_ms);
        }
    }

    /// Estimates the memory in use, assuming that B-tree nodes are about half full.
    pub(crate) fn bytes(&self) -> usize {
        2 * self.unconfirmed.as_ref().map_or(0, BTreeMap::len)
            * size_of::<((u64, u64), (ShardId, RemoteMark))>()
    }

    pub(crate) fn due_ms(&self) -> Option<u64> {
        self.confirm_due_ms
            .into_iter()
            .chain(self.repeat_due_ms)
            .min()
    }
}

fn keyed(pending: &(ShardId, RemoteMark)) -> ((u64, u64), (ShardId, RemoteMark)) {
    ((pending.1.target, pending.1.user), pending.clone())
}

/// Splits marks into messages or commands.
pub(crate) fn in_messages(
    marks: impl Iterator<Item = RemoteMark>,
) -> impl Iterator<Item = Vec<RemoteMark>> {
    let mut marks = marks.peekable();
    std::iter::from_fn(move || {
        marks.peek()?;
        Some(marks.by_ref().take(MARKS_PER_MESSAGE).collect())
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chat_proto::ids::{NodeId, ReplicaId, UserId};
    use std::sync::Arc;

    use super::*;
    use crate::replication::placement::map::ShardMap;
    use crate::replication::store::Row;
    use crate::replication::store::memory::MemoryStore;
    use crate::schema::rows::marks::pending_mark_key;

    /// A steady flow of confirmations must not postpone the deletion of pending rows.
    #[test]
    fn confirmations_that_keep_coming_do_not_put_off_their_command() {
        let mut relay = MarkRelay::default();
        for now_ms in 0..3 {
            relay.confirmed(now_ms + 2, vec![RemoteMark::default()]);
        }
        let mut proposed = Vec::new();
        relay.confirm(2, |marks| {
            proposed.push(marks);
            true
        });
        assert_eq!(proposed.len(), 1);
    }

    /// A store with a pending mark for shard 2 from each of `users`.
    fn store_with(users: std::ops::Range<u64>) -> MemoryStore {
        let mut store = MemoryStore::new(ReplicaId(1));
        let row = Row {
            header: Bytes::new(),
            body: None,
        };
        store.overwrite(users.map(|it| (pending_mark_key(ShardId(2), 7, UserId(it)), row.clone())));
        store
    }

    /// The number of marks that leave when the timer expires.
    fn resent(relay: &mut MarkRelay, store: &MemoryStore) -> usize {
        let settings = HostSettings::new(NodeId(1), 1, Arc::new(ShardMap::even(1)));
        let now_ms = relay.due_ms().expect("marks are pending");
        relay.repeat(now_ms, &settings, store).unwrap();
        relay.take_out().map(|(_, marks)| marks.len()).sum()
    }

    /// The empty page after the last full one does not mean that nothing is pending.
    #[test]
    fn pending_rows_that_fill_a_page_are_sent_until_they_are_confirmed() {
        let (mut relay, store) = (MarkRelay::default(), store_with(0..MAX_RESENT_ROWS as u64));
        relay.begin(0);
        let pages = [(); 4].map(|()| resent(&mut relay, &store));
        assert_eq!(pages, [MAX_RESENT_ROWS, 0, MAX_RESENT_ROWS, 0]);
    }

    #[test]
    fn a_mark_is_resent_until_the_confirmation_of_its_newest_value_is_proposed() {
        let (mut relay, store) = (MarkRelay::default(), store_with(0..1));
        relay.begin(0);
        assert_eq!(resent(&mut relay, &store), 1);
        for (seen, is_proposed, pending) in [(9, true, 1), (0, false, 1), (0, true, 0)] {
            let mark = RemoteMark {
                target: 7,
                seen,
                ..RemoteMark::default()
            };
            relay.confirmed(0, vec![mark]);
            relay.confirm(0, |_| is_proposed);
            assert_eq!(resent(&mut relay, &store), pending);
        }
    }

    /// A scan would also find the rows that the relay was never told of.
    #[test]
    fn a_leader_scans_once_and_then_reads_only_the_rows_that_it_knows() {
        let mut relay = MarkRelay::default();
        relay.begin(0);
        assert_eq!(resent(&mut relay, &store_with(0..3)), 3);
        let added = RemoteMark {
            target: 7,
            user: 5,
            ..RemoteMark::default()
        };
        relay.add(0, vec![(ShardId(2), added)]);
        assert_eq!(relay.take_out().count(), 1);
        assert_eq!(resent(&mut relay, &store_with(1..9)), 3);
        assert!(!relay.leaders_changed(0, &[ShardId(3)].into()));
        assert!(relay.leaders_changed(0, &[ShardId(2)].into()));
        assert_eq!(resent(&mut relay, &store_with(0..0)), 0);
        assert_eq!(relay.due_ms(), None);
    }
}
