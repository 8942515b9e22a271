//! Tests what a split needs: key filters in reads and merges, and children that link their parent's files.

use crate::fixture::{KEY, Put, Rig, files, run_merge};
use logstore::{
    filter::KeyFilter,
    flush::{self, FlushError},
    key::{Direction, Key, Row},
    log_index::LogIndex,
    merge::MergeStep,
    reads::Rows,
    replicas::ReplicaKey,
    run::MergePlan,
    segment::{SegmentMeta, SegmentOptions},
    shard::{Retired, Shard},
    snapshot::{Arrived, SegmentList},
    storage::{Storage as _, simulated::Fault},
};

const CHILD: ReplicaKey = ReplicaKey {
    shard: 15,
    replica: 4,
};
const FIRST: Key = Key::first(0, 0);
const LAST: Key = Key::last(u64::MAX, u8::MAX);

fn filter() -> KeyFilter {
    KeyFilter::new(3..=4, |key, inboxes| inboxes.contains(&key.number(0)))
}

fn rows_of(inbox: u64, round: u64) -> [Put; 4] {
    let body = Some((inbox / 2).to_be_bytes().repeat(100));
    [
        (
            Key::posting(0, 130, inbox, round),
            vec![1],
            Some(vec![2; 9]),
        ),
        (Key::append(inbox, 1, round), vec![3], None),
        (Key::append(inbox, 32, round), vec![4], body),
        (Key::posting(inbox, 40, round, round), vec![0; 8], None),
    ]
}

/// A shard with three runs and a memtable, each of which has rows of these inboxes.
fn filled(inboxes: &[u64], options: SegmentOptions) -> Rig {
    let mut rig = Rig::new(options);
    for round in 1..=4 {
        let rows = inboxes.iter().flat_map(|inbox| rows_of(*inbox, round));
        rig.put(rows.collect(), &[]);
        if round < 4 {
            rig.freeze_and_flush();
        }
    }
    rig
}

fn parent() -> Rig {
    filled(&[1, 2, 3, 4, 5, 6], SegmentOptions::default())
}

fn empty_child(rig: &Rig) -> Shard {
    Shard::open(CHILD, LogIndex::new(), 0, &[], &rig.files, rig.options).unwrap()
}

fn link(rig: &Rig, child: &Shard) -> Result<Arrived, FlushError> {
    child.link_job(&rig.shard.snapshot().unwrap()).run()
}

fn install(mut child: Shard, arrived: Arrived) -> Shard {
    child.admit(&arrived).unwrap();
    drop(child.replace(arrived));
    child
}

fn child_of(rig: &Rig) -> Shard {
    let child = empty_child(rig);
    let arrived = link(rig, &child).unwrap();
    install(child, arrived)
}

fn receive(from: &Shard, to: &mut Shard) -> Arrived {
    let snapshot = from.snapshot().unwrap();
    let list = SegmentList::decode(&snapshot.list().encode()).unwrap();
    let mut arrival = to.receive(list).unwrap();
    while let Some(at) = arrival.wanted() {
        arrival
            .write(at, &snapshot.read(at, 4096).unwrap())
            .unwrap();
    }
    arrival.finish().unwrap()
}

fn merge_all(shard: &mut Shard, keeps: Option<KeyFilter>) -> Retired {
    let plan = MergePlan {
        inputs: shard.runs().iter().map(|run| run.id).collect(),
        expire_ids_before_ms: None,
    };
    let merged = run_merge(shard.merge_job(&plan).unwrap().keeping(keeps)).unwrap();
    drop(merged.record());
    shard.install_merge(merged)
}

fn all(rows: Rows<'_>) -> Vec<(Key, Row)> {
    rows.range(&FIRST, &LAST, Direction::Rising, 999).unwrap()
}

fn paths(shard: &Shard) -> Vec<String> {
    shard.segments().map(|it| it.path_in(shard.key())).collect()
}

fn assert_same(a: Rows<'_>, b: Rows<'_>) {
    let same = |read: &dyn Fn(Rows<'_>) -> String| assert_eq!(read(a), read(b));
    for inbox in 0..=6 {
        let rows = (1..=4).flat_map(|round| rows_of(inbox, round));
        let keys: Vec<_> = rows.map(|(key, ..)| key).collect();
        for key in &keys {
            assert_eq!(a.get(key).unwrap(), b.get(key).unwrap());
        }
        let (from, to) = (Key::first(inbox, 40), Key::last(inbox, 40));
        same(&|it| format!("{:?}", it.get_many(&keys, usize::MAX).unwrap()));
        same(&|it| format!("{:?}", it.count(&from, &to).unwrap()));
        same(&|it| format!("{:?}", it.count_many(&[(from, to)]).unwrap()));
        same(&|it| format!("{:?}", it.groups(inbox, &[40], None, 9).unwrap()));
        same(&|it| format!("{:?}", it.inboxes(inbox, 9, 32, 1).unwrap()));
        for direction in [Direction::Rising, Direction::Falling] {
            for (limit, bytes) in [(1, 0), (10, 0), (99, 10), (99, 850), (99, 9_999)] {
                let page = |it: Rows<'_>| it.range_within(&from, &LAST, direction, limit, bytes);
                assert_eq!(page(a).unwrap(), page(b).unwrap());
            }
        }
    }
}

#[test]
fn a_filtered_shard_reads_like_one_that_never_had_the_other_rows() {
    let mut shard = parent().shard;
    let expected = filled(&[3, 4], SegmentOptions::default()).shard;
    let flushed = all(shard.reader().rows());
    shard.show_only(filter());
    assert_same(shard.rows(), expected.rows());
    assert_same(shard.unfrozen(), expected.unfrozen());
    assert_same(shard.reader().rows(), expected.reader().rows());
    assert_same(shard.snapshot().unwrap().rows(), expected.reader().rows());
    assert_eq!(shard.at_hand().get(&Key::append(1, 1, 4)).unwrap(), None);
    drop(shard.rewind());
    assert_eq!(all(shard.rows()), flushed);
}

#[test]
fn a_filtered_merge_leaves_no_trace_of_the_other_rows_and_skips_their_parts() {
    let options = SegmentOptions {
        target_bytes: 1,
        ..SegmentOptions::default()
    };
    let mut rig = filled(&[1, 3, 4, 6], options);
    let mut expected = filled(&[3, 4], options).shard;
    let is_foreign = |it: &&SegmentMeta| !filter().overlaps(it.min.inbox, it.max.inbox);
    let foreign = rig.shard.segments().find(is_foreign).unwrap();
    rig.disk.remove(&foreign.path_in(KEY)).unwrap();
    drop(merge_all(&mut rig.shard, Some(filter())));
    drop(merge_all(&mut expected, None));
    assert!(rig.shard.segments().eq(expected.segments()));

    let mut whole = parent().shard;
    drop(merge_all(&mut whole, Some(filter())));
    assert_same(whole.reader().rows(), expected.reader().rows());
    assert_eq!(whole.segments().next().unwrap().max.inbox, 4);
}

#[test]
fn a_filtered_merge_reads_no_blocks_of_the_inboxes_below_its_own() {
    let kept = KeyFilter::new(3_900..=4_000, |key, it| it.contains(&key.number(0)));
    let merged = |inboxes: std::ops::RangeInclusive<u64>, keeps| {
        let mut rig = Rig::new(SegmentOptions::default());
        // Inbox 0 and the first kept inbox each span several blocks.
        inboxes.for_each(|inbox| rig.put(rows_of(inbox, 1).into(), &[]));
        (2..100).for_each(|round| rig.put(rows_of(3_900, round).into(), &[]));
        rig.freeze_and_flush();
        let mut job = rig
            .shard
            .merge_job(&rig.plan(0..1, None))
            .unwrap()
            .keeping(keeps);
        let mut steps = 0;
        let merged = loop {
            match job.step().unwrap() {
                MergeStep::More { job: next, .. } => (job, steps) = (*next, steps + 1),
                MergeStep::Done(merged) => break merged,
            }
        };
        drop(rig.shard.install_merge(merged));
        (all(rig.shard.rows()), steps)
    };
    let (rows, steps) = merged(1..=4_000, Some(kept));
    assert_eq!(rows, merged(3_900..=4_000, None).0);
    assert_eq!((steps, merged(1..=4_000, None).1 > 2), (0, true));
}

#[test]
fn a_parent_and_its_child_write_the_same_bytes_for_one_plan() {
    let mut rig = parent();
    let mut child = child_of(&rig);
    child.show_only(filter());
    let [a, b] = [&mut rig.shard, &mut child].map(|shard| {
        drop(merge_all(shard, None));
        rig.disk.bytes(&paths(shard)[0]).unwrap()
    });
    assert!(a == b);
    assert_eq!(rig.disk.files().len(), 2);
}

#[test]
fn links_and_copies_survive_a_crash_and_the_removal_of_the_parent() {
    for copies in [1, 2] {
        let rig = parent();
        if copies == 2 {
            rig.disk.refuse_links();
        }
        let (used, rows) = (rig.disk.used(), all(rig.shard.reader().rows()));
        let named: Vec<_> = child_of(&rig)
            .segments()
            .map(SegmentMeta::reference)
            .collect();
        assert_eq!(rig.disk.used(), copies * used);
        rig.disk.crash(1);
        let swept = flush::sweep(&rig.disk, [(CHILD, &named[..])], &[]).unwrap();
        assert_eq!(swept, paths(&rig.shard));
        let (files, flushed) = (files(&rig.disk, 0, 2), rig.shard.flushed());
        let child = Shard::open(CHILD, LogIndex::new(), flushed, &named, &files, rig.options);
        assert_eq!(all(child.unwrap().rows()), rows);
    }
}

#[test]
fn a_job_that_finds_the_disk_full_or_is_dropped_leaves_no_file() {
    for (has_links, effects) in [(true, 4), (false, 13)] {
        let rig = parent();
        if !has_links {
            rig.disk.refuse_links();
        }
        let child = empty_child(&rig);
        for effect in 1..=effects {
            rig.disk.plan(rig.disk.effects() + effect, Fault::NoSpace);
            assert!(matches!(
                link(&rig, &child),
                Err(FlushError::DiskFull { .. })
            ));
        }
        drop(link(&rig, &child).unwrap());
        assert_eq!(rig.disk.files(), paths(&rig.shard));
    }
}

#[test]
fn an_abandoned_snapshot_of_the_same_position_removes_neither_links_nor_merged_runs() {
    for is_merged in [false, true] {
        let (rig, mut leader) = (parent(), child_of(&parent()));
        drop(is_merged.then(|| merge_all(&mut leader, None)));
        let mut child = empty_child(&rig);
        let abandoned = receive(&leader, &mut child);
        let arrived = link(&rig, &child).unwrap();
        let mut child = install(child, arrived);
        drop(is_merged.then(|| merge_all(&mut child, None)));
        drop(abandoned);
        assert_eq!(all(child.rows()), all(leader.rows()));
    }
}

#[test]
fn a_child_repairs_what_was_missing_fenced_or_corrupt_in_its_parent() {
    let (mut rig, peer) = (parent(), child_of(&parent()));
    let (disk, originals) = (&rig.disk, paths(&rig.shard));
    let faults = disk.create("faults").unwrap();
    faults.write_at(originals[0].as_bytes(), 0).unwrap();
    disk.flip(&originals[1], 0, 1).unwrap();
    rig.files = files(disk, 0, 2);
    let (log, flushed) = (std::mem::take(rig.shard.log_mut()), rig.shard.flushed());
    rig.shard =
        Shard::open_for_repair(KEY, log, flushed, &rig.segments, &rig.files, rig.options).unwrap();
    disk.remove(&originals[2]).unwrap();

    let mut child = child_of(&rig);
    assert_eq!(child.corrupt_segments().len(), 3);
    for corrupt in child.corrupt_segments() {
        let source = peer.repair_source(corrupt.id, corrupt.digest).unwrap();
        let mut repair = child
            .plan_repair(corrupt.id, &source.list(), false)
            .unwrap();
        while let Some(at) = repair.wanted() {
            repair.write(at, &source.read(at, 4096).unwrap()).unwrap();
        }
        let repaired = repair.finish().unwrap();
        child.repair_record(&repaired).unwrap();
        drop(child.install_repair(repaired));
    }
    assert!(!child.has_corrupt_segment());
    assert_eq!(all(child.rows()), all(peer.rows()));
}

#[test]
fn retired_runs_can_be_unlinked_file_by_file() {
    let mut rig = parent();
    let mut retired = merge_all(&mut rig.shard, None);
    for files in [3, 2, 1] {
        let before = rig.disk.used();
        assert_eq!(retired.free_some(1), before - rig.disk.used());
        assert_eq!(rig.disk.files().len(), files);
    }
    assert_eq!(retired.file_bytes(), 0);
}

#[test]
fn shared_bodies_and_the_rows_of_inbox_0_are_indivisible_and_other_rows_are_not() {
    let indivisible_percent = |inboxes: &[u64]| {
        let compression = logstore::segment::Compression::None;
        let mut rig = Rig::new(SegmentOptions {
            compression,
            ..SegmentOptions::default()
        });
        for round in 1..=100_u64 {
            let row = |inbox: &u64| {
                (
                    Key::append(*inbox, 32, round),
                    vec![1],
                    Some(round.to_be_bytes().repeat(500)),
                )
            };
            rig.put(inboxes.iter().map(row).collect(), &[]);
        }
        rig.freeze_and_flush();
        let [unread, read, cached] =
            [0, 1, 0].map(|mut reads| rig.shard.indivisible_bytes(&mut reads).unwrap());
        assert_eq!((unread, cached), (None, read));
        100 * read.unwrap() / rig.shard.runs()[0].bytes
    };
    assert!(indivisible_percent(&[7]) < 5);
    assert!(indivisible_percent(&[7, 8]) > 95);
    assert_eq!(indivisible_percent(&[0]), 100);
}
