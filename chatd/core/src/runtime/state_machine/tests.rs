use chat_proto::ids::{InboxKey, ReplicaId};
use proptest::{collection::vec, prelude::*};

use super::*;
use crate::base::rules::Rules;
use crate::replication::store::LogEntry;
use crate::replication::store::memory::MemoryStore;
use crate::schema::command::compaction::Flush;

fn key(n: u8) -> Key {
    Key::new(u64::from(n / 12), family::INCOMING + n % 12 / 4, &[n])
}

fn write(n: u8, value: Option<u8>) -> Write {
    Write {
        key: key(n),
        value: value.map(|value| Value {
            header: Bytes::copy_from_slice(&[value]),
            body: None,
        }),
    }
}

fn store(rows: Vec<Write>) -> MemoryStore {
    let mut store = MemoryStore::new(ReplicaId(1));
    store.append(&[LogEntry {
        position: 1,
        term: 1,
        kind: 0,
        payload: Bytes::new(),
    }]);
    store.apply(1, rows);
    store
}

fn read(over: &mut OverlaidStore<'_, MemoryStore>, n: u8) -> Option<Bytes> {
    let mut found = None;
    let mut keep = |value: &[u8]| found = Some(Bytes::copy_from_slice(value));
    over.value(&key(n), &mut keep).unwrap();
    found
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]
    #[test]
    fn what_an_entry_wrote_is_read_over_the_store_as_if_it_stood_there(
        below in vec((0..20_u8, any::<u8>()), 0..20),
        above in vec((0..20_u8, any::<Option<u8>>()), 0..20),
        (from, to, limit) in (0..22_u8, 0..22_u8, 0..10_usize),
        falling in any::<bool>(),
    ) {
        let store_below = store(below.iter().map(|(n, v)| write(*n, Some(*v))).collect());
        let mut all: Vec<_> = below.iter().map(|(n, v)| write(*n, Some(*v))).collect();
        all.extend(above.iter().map(|(n, v)| write(*n, *v)));
        let flat = store(all);
        let mut cache = Cache::new(1);
        let mut over = OverlaidStore {
            uncached: None,
            members: None,
            store: &store_below,
            cache: &mut cache,
            payloads: Vec::new(),
            written: Written::default(),
        };
        for (n, value) in &above {
            over.written.push(write(*n, *value));
            if value.is_some_and(|value| value < 32) {
                prop_assert!(read(&mut over, *n).is_some());
            }
        }
        let range = Range {
            from: key(from),
            to: key(to),
            direction: if falling { Direction::Falling } else { Direction::Rising },
            limit,
            body_bytes: usize::MAX,
        };
        prop_assert_eq!(over.rows(&range), flat.range(&range));
        prop_assert_eq!(read(&mut over, from), flat.get(&key(from)).unwrap().map(|row| row.header));
        let below = below.iter().map(|(n, v)| write(*n, Some(*v)));
        let after = store(below.chain(over.written.into_writes()).collect());
        for n in 0..20 {
            prop_assert_eq!(after.get(&key(n)), flat.get(&key(n)));
        }
    }
}

fn first_entry(body: &Bytes) -> Context<'_> {
    Context {
        shard: ShardId(1),
        rules: Rules::NEWEST,
        ts_ms: 1,
        epoch: 1,
        position: 1,
        body_offset: 0,
        body,
    }
}

#[test]
fn an_entry_that_is_dropped_leaves_no_trace_in_the_cache() {
    let store = store(vec![]);
    let mut cache = Cache::new(64);
    let settings = Settings {
        version: 1,
        shards: 1,
        epoch: 1,
        ..Default::default()
    };
    let body = Bytes::new();
    let context = first_entry(&body);
    for _ in 0..2 {
        let mut entry = Run::new(&store, &mut cache);
        let effects = entry.step(&context, &settings.clone().into()).unwrap();
        assert!(matches!(
            effects.notices[..],
            [crate::shard::effects::Notice::Settings(_)]
        ));
    }
    let mut entry = Run::new(&store, &mut cache);
    entry.step(&context, &settings.into()).unwrap();
    assert_eq!(entry.finish().len(), 1);
    assert!(cache.get(&keys::settings()).flatten().is_some());
}

#[test]
fn the_cache_holds_no_more_rows_than_it_has_slots_and_no_row_with_a_body() {
    let mut cache = Cache::new(5);
    let heads = (0..1000).map(|n| keys::head(InboxKey(n)));
    for head in heads.clone() {
        cache.put(&head, Some(b"x"));
        assert!(cache.get(&head).is_some());
    }
    assert_eq!(heads.filter(|head| cache.get(head).is_some()).count(), 8);
    let event = keys::event(InboxKey(1), 1);
    cache.put(&event, Some(b"x"));
    assert_eq!(cache.get(&event), None);
}

#[test]
fn a_command_sees_the_settings_that_the_one_before_it_wrote() {
    let mut world = crate::runtime::fixtures::world::World::new(1);
    let newer = Settings {
        version: 100,
        shards: 1,
        ..Default::default()
    };
    let effects = world.apply_all(ShardId(1), vec![(newer.into(), Bytes::new()); 2]);
    assert_eq!(
        effects[1].notices,
        [crate::shard::effects::Notice::Duplicate { id: None }]
    );
}

#[test]
fn an_unreadable_row_is_an_error_and_not_absent() {
    let mut store = store(vec![]);
    store.damage(Some(keys::settings()));
    let mut cache = Cache::new(8);
    let mut entry = Run::new(&store, &mut cache);
    let body = Bytes::new();
    let context = first_entry(&body);
    let flush = Flush {}.into();
    assert!(entry.step(&context, &flush).is_err());
}

#[test]
fn a_row_that_a_run_deletes_is_absent_in_the_cache() {
    let (store, key) = (store(vec![]), keys::head(InboxKey(1)));
    let mut cache = Cache::new(8);
    cache.put(&key, Some(b"x"));
    let mut run = Run::new(&store, &mut cache);
    run.over.get_mut().written.push(Write { key, value: None });
    assert_eq!(run.finish().len(), 1);
    assert_eq!(cache.get(&key), Some(None));
}

#[test]
fn a_roster_is_read_again_only_after_a_write_to_one() {
    let (store, mut cache) = (store(vec![]), Cache::new(8));
    let reads = std::cell::Cell::new(0);
    // The result says which read it comes from.
    let roster = |run: &Run<'_, MemoryStore>, group| {
        let read = || {
            reads.set(reads.get() + 1);
            Ok(Members::from([chat_proto::ids::UserId(reads.get())]))
        };
        run.over.roster(GroupId(group), &read).unwrap()[0].0
    };
    let key = crate::schema::rows::group::roster_key(GroupId(2), InboxKey(1));
    let mut dropped = Run::new(&store, &mut cache);
    assert_eq!([1, 1, 2, 2].map(|it| roster(&dropped, it)), [1, 1, 2, 2]);
    dropped
        .over
        .get_mut()
        .written
        .push(Write { key, value: None });
    assert_eq!([2, 2].map(|it| roster(&dropped, it)), [3, 4]);
    drop(dropped);

    let mut finished = Run::new(&store, &mut cache);
    assert_eq!(roster(&finished, 2), 2);
    finished
        .over
        .get_mut()
        .written
        .push(Write { key, value: None });
    assert_eq!(finished.finish().len(), 1);

    let mut rehearsal = Run::new(&store, &mut cache);
    assert_eq!(roster(&rehearsal, 2), 5);
    rehearsal.over.get_mut().members = Some(Vec::new());
    assert_eq!(roster(&rehearsal, 2), 6);
}
