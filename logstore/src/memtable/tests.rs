//! Tests how a memtable stores an entry's writes and summarizes an inbox.

use super::*;
use crate::key::Value;

fn at(position: u64, offset: u32, len: u32) -> BodyRef {
    BodyRef {
        position,
        offset,
        len,
        group: 1,
        order: position,
    }
}

fn put(key: Key, header: &'static [u8], body: Option<BodyRef>) -> Write {
    Write {
        key,
        value: Some(Value {
            header: Bytes::from_static(header),
            body,
        }),
    }
}

fn log(position: u64) -> Option<Bytes> {
    Some(Bytes::from(format!("payload of {position:04}")))
}

#[test]
fn a_body_is_read_from_the_payload_of_its_entry() {
    let mut table = Memtable::default();
    let (a, b) = (Key::append(1, 32, 1), Key::append(2, 32, 1));
    table.apply(
        vec![
            put(a, b"a", Some(at(7, 11, 4))),
            put(b, b"b", Some(at(7, 0, 7))),
        ],
        log,
    );
    let row = table.get(&a).unwrap().row().unwrap();
    assert_eq!(
        (&row.header[..], row.body.as_deref()),
        (&b"a"[..], Some(&b"0007"[..]))
    );
    assert_eq!(
        table.get(&b).unwrap().body().as_deref(),
        Some(&b"payload"[..])
    );
}

#[test]
fn the_rows_of_a_fan_out_share_one_body() {
    let mut table = Memtable::default();
    let writes = (1..=100).map(|inbox| put(Key::append(inbox, 32, 1), b"", Some(at(1, 0, 7))));
    table.apply(writes.collect(), log);
    assert_eq!((table.bodies.len(), table.payloads.len()), (1, 1));
}

#[test]
fn a_deleted_row_is_known_to_be_deleted() {
    let mut table = Memtable::default();
    let key = Key::new(1, 0, b"name");
    table.apply(vec![put(key, b"value", None)], log);
    table.apply(vec![Write { key, value: None }], log);
    assert!(table.get(&key).unwrap().header().is_none());
    assert!(table.get(&Key::new(1, 0, b"other")).is_none());
    assert_eq!(table.bytes(), table.rows.bytes() + 5);
    table.apply(vec![put(key, b"", None)], log);
    assert_eq!(table.get(&key).unwrap().header(), Some(&b""[..]));
}

#[test]
fn an_overwritten_row_takes_no_more_memory() {
    let mut table = Memtable::default();
    let key = Key::new(1, 0, b"head");
    table.apply(vec![put(key, b"twelve bytes", None)], log);
    let bytes = table.bytes();
    for _ in 1..=1000 {
        table.apply(vec![put(key, b"twelve bytes", None)], log);
    }
    assert_eq!(table.bytes(), bytes);
    table.apply(vec![put(key, b"longer than before", None)], log);
    assert_eq!(table.bytes(), bytes + 18);
    assert_eq!(
        table.get(&key).unwrap().header(),
        Some(&b"longer than before"[..])
    );
}

#[test]
fn groups_are_found_with_their_highest_order() {
    let mut table = Memtable::default();
    let posting = |inbox, group, order| put(Key::posting(inbox, 40, group, order), &[0; 8], None);
    let mut writes = vec![posting(4, 9, 1), posting(6, 9, 1)];
    writes.extend((1..=50).map(|order| posting(5, order % 3, order)));
    writes.push(posting(5, u64::MAX, 7));
    table.apply(writes, log);
    assert_eq!(
        table.groups(5, 40),
        [(0, 48), (1, 49), (2, 50), (u64::MAX, 7)]
    );
    assert_eq!(table.groups(5, 41), []);
}

#[test]
fn spans_name_the_inboxes_with_events_only() {
    let mut table = Memtable::default();
    let mut writes = vec![
        put(Key::new(2, 0, b""), b"", None),
        put(Key::new(3, 60, b""), b"", None),
    ];
    writes.extend([3, 4, 5].map(|seq| put(Key::append(4, 32, seq), b"", None)));
    writes.push(put(Key::append(u64::MAX, 32, 9), b"", None));
    table.apply(writes, log);
    let spans = [
        Span {
            inbox: 4,
            first: 3,
            last: 5,
        },
        Span {
            inbox: u64::MAX,
            first: 9,
            last: 9,
        },
    ];
    assert_eq!(table.spans(0, u64::MAX, 32, 10), spans);
    assert_eq!(table.spans(0, u64::MAX, 32, 1), spans[..1]);
    assert_eq!(table.spans(5, 9, 32, 10), []);
}

#[test]
#[should_panic(expected = "postings are not deleted one by one")]
fn a_posting_cannot_be_deleted() {
    Memtable::default().apply(
        vec![Write {
            key: Key::posting(1, 40, 1, 1),
            value: None,
        }],
        log,
    );
}

/// A follower applies several entries as one, and a row that is written again keeps its place among the writes.
#[test]
fn bodies_of_several_entries_come_in_any_order() {
    let mut table = Memtable::default();
    let key = |inbox| Key::append(inbox, 32, 1);
    let positions = [9, 7, 8, 7];
    let writes = (1..)
        .zip(positions)
        .map(|(inbox, position)| put(key(inbox), b"", Some(at(position, 0, 15))));
    table.apply(writes.collect(), log);
    for (inbox, position) in (1..).zip(positions) {
        assert_eq!(table.get(&key(inbox)).unwrap().body(), log(position));
    }
    assert_eq!(table.payloads.len(), 3);
}
