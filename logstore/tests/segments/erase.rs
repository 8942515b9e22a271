//! Tests inbox floors and rewrites: reads must not depend on which merges have run.

use crate::fixture::{Rig, run_merge};
use logstore::{
    erase::RowSource,
    key::{Direction, Key, Row},
    segment::SegmentOptions,
    storage::simulated::Fault,
};

const ERASED: u64 = 5;
const OTHER: u64 = 6;

fn write(rig: &mut Rig, number: u64) {
    for inbox in [ERASED, OTHER] {
        let rows = vec![
            (Key::append(inbox, 1, number), b"state".to_vec(), None),
            (Key::append(inbox, 32, number), vec![1], Some(vec![7; 900])),
            (Key::posting(inbox, 40, number, number), vec![0; 8], None),
        ];
        rig.put(rows, &[]);
    }
}

/// The rows of an inbox, which every kind of read must agree on.
fn rows_of(rig: &Rig, inbox: u64) -> Vec<(Key, Row)> {
    let (rows, first, last) = (rig.shard.rows(), Key::first(inbox, 0), Key::last(inbox, 99));
    let all = rows.range(&first, &last, Direction::Rising, 99).unwrap();
    let keys: Vec<_> = (1..=4).map(|it| Key::append(inbox, 1, it)).collect();
    let single: Vec<_> = keys.iter().map(|key| rows.get(key).unwrap()).collect();
    assert_eq!(rows.get_many(&keys, usize::MAX).unwrap(), single);
    let postings = (Key::first(inbox, 40), Key::last(inbox, 40));
    let counts = [
        single.iter().flatten().count() as u64,
        rows.count(&postings.0, &postings.1).unwrap(),
        rows.count_many(&[postings]).unwrap()[0],
        rows.groups(inbox, &[40], None, 99).unwrap().len() as u64,
    ];
    assert_eq!(counts, [all.len() as u64 / 3; 4]);
    all
}

#[test]
fn a_floor_deletes_an_inbox_for_all_reads_whether_or_not_it_is_flushed_or_merged() {
    let mut rig = Rig::new(SegmentOptions::default());
    write(&mut rig, 1);
    rig.freeze_and_flush();
    write(&mut rig, 2);
    assert_eq!(rows_of(&rig, ERASED).len(), 6);
    assert!(rig.freeze());
    let floors = [(ERASED, rig.position - 1)].into_iter().collect();
    rig.shard.hide_inboxes(floors);
    write(&mut rig, 3);
    let both = |rig: &Rig| (rows_of(rig, ERASED), rows_of(rig, OTHER));
    let expected = both(&rig);
    assert_eq!((expected.0.len(), expected.1.len()), (3, 9));
    rig.flush();
    assert_eq!(both(&rig), expected);
    rig.freeze_and_flush();
    rig.merge(&rig.plan(1..3, None));
    assert_eq!(both(&rig), expected);
    rig.merge(&rig.plan(0..2, None));
    // The rows are gone from the files, so they stay deleted without the floor.
    rig.restart();
    assert_eq!(both(&rig), expected);
}

/// Removes the body of the first event if a newer run has the fourth.
fn redact(key: &Key, header: &[u8], rows: &dyn RowSource) -> Option<Row> {
    rows.get(&Key::append(key.inbox, 32, 4))?;
    (key.number(0) == 1 && rows.body().is_some()).then(|| Row {
        header: header.to_vec().into(),
        body: None,
    })
}

#[test]
fn a_run_can_be_rewritten_many_times_and_loses_replaced_and_redacted_rows() {
    let mut rig = Rig::new(SegmentOptions::default());
    write(&mut rig, 1);
    rig.freeze_and_flush();
    write(&mut rig, 4);
    rig.put(Vec::new(), &[Key::append(ERASED, 1, 1)]);
    rig.freeze_and_flush();
    let stored = |rig: &Rig| rig.shard.segments().next().unwrap().rows;
    let before = stored(&rig);
    for _ in 0..20 {
        let (plan, through) = (rig.plan(0..1, None), rig.shard.flushed());
        let merged = run_merge(rig.shard.rewrite_job(&plan, through, redact).unwrap()).unwrap();
        let logstore::engine::Append::Segments { added, removed, .. } = merged.record() else {
            panic!("a merge commits a record of segments");
        };
        rig.segments.retain(|it| !removed.contains(&it.id));
        rig.segments.extend(added);
        drop(rig.shard.install_merge(merged));
    }
    rig.restart();
    assert_eq!(
        (rig.shard.runs()[0].id.level, stored(&rig)),
        (20, before - 1)
    );
    let body = |number| rig.shard.get(&Key::append(OTHER, 32, number)).unwrap();
    assert!(body(1).unwrap().body.is_none() && body(4).unwrap().body.is_some());
}

#[test]
fn the_removal_of_a_replaced_run_is_repeated_until_it_succeeds() {
    let mut rig = Rig::new(SegmentOptions::default());
    for number in [1, 2] {
        write(&mut rig, number);
        rig.freeze_and_flush();
    }
    let job = rig.shard.merge_job(&rig.plan(0..2, None)).unwrap();
    let merged = run_merge(job.in_format(rig.format)).unwrap();
    let retired = rig.shard.install_merge(merged);
    let (disk, inputs) = (&rig.disk, 2);
    let kept = disk.files().len() - inputs;
    disk.plan(disk.effects() + 1, Fault::Io);
    drop(retired);
    disk.plan(disk.effects() + 1, Fault::Io);
    let error = rig.files.retry_removals().unwrap_err();
    assert!(error.to_string().starts_with("segments/"), "{error}");
    assert_eq!(disk.files().len(), kept + 1);
    rig.files.retry_removals().unwrap();
    assert_eq!(disk.files().len(), kept);
    assert_eq!(rows_of(&rig, OTHER).len(), 6);
}
