//! Tests of how much data the reads of a shard's state load.

use std::cell::Cell;

use bytes::Bytes;
use chat_proto::ids::{InboxKey, ShardId};

use super::conversation::{history, receipts};
use super::outbox;
use crate::replication::store::memory::MemoryStore;
use crate::replication::store::{GroupHead, Key, Range, ReadRows, Row, Unreadable};
use crate::runtime::fixtures::world::{World, person};

/// A store that counts the bytes of bodies that are read from it.
struct Read<'a>(&'a MemoryStore, Cell<usize>);

impl Read<'_> {
    fn counts(&self, row: &Row) {
        let bytes = row.body.as_ref().map_or(0, Bytes::len);
        self.1.set(self.1.get() + bytes);
    }
}

impl ReadRows for Read<'_> {
    fn get(&self, key: &Key) -> Result<Option<Row>, Unreadable> {
        let row = self.0.get(key)?;
        row.iter().for_each(|row| self.counts(row));
        Ok(row)
    }

    fn range(&self, range: &Range) -> Result<Vec<(Key, Row)>, Unreadable> {
        let rows = self.0.range(range)?;
        rows.iter().for_each(|(_, row)| self.counts(row));
        Ok(rows)
    }

    fn count(&self, from: &Key, to: &Key) -> Result<u64, Unreadable> {
        self.0.count(from, to)
    }

    fn groups(
        &self,
        inbox: InboxKey,
        families: &[u8],
        before: Option<(u64, u64)>,
        limit: usize,
    ) -> Result<Vec<GroupHead>, Unreadable> {
        self.0.groups(inbox, families, before, limit)
    }
}

/// One ACK of long messages read all of them, hundreds of megabytes, and everybody waited; who
/// caught up had 32 read for two that were sent.
#[test]
fn entries_that_are_not_sent_are_not_read() {
    const LONG: usize = 60_000;
    let mut world = World::new(1);
    let (alice, bob) = (person("alice"), person("bob"));
    for _ in 0..12 {
        world.send(&alice, &bob, &"x".repeat(LONG));
    }
    let read = |what: &dyn Fn(&Read<'_>)| {
        let store = Read(&world.stores[&ShardId(1)], Cell::new(0));
        what(&store);
        store.1.get()
    };
    let acknowledged = read(&|store| {
        let (marks, reached) = receipts::marks_between(store, bob.user(), 0, 12, 4_096).unwrap();
        assert_eq!((marks.len(), reached), (1, 12));
    });
    assert_eq!(acknowledged, 0);
    let caught_up = read(&|store| {
        let events = history::read_events(store, bob.user(), 0, 256, 2 * LONG + 9_000).unwrap();
        assert_eq!(events.len(), 2);
    });
    assert!(caught_up < 4 * LONG, "{caught_up}");
    let owed = read(&|store| {
        let (shard, most) = (ShardId(1), 2 * LONG + 9_000);
        let items = outbox::entries(store, shard, shard, 0, 256, most).unwrap();
        assert_eq!(items.len(), 2);
    });
    assert!(owed < 4 * LONG, "{owed}");
}
