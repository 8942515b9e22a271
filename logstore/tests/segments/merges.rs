//! Merges: what they write, what they leave behind when they fail, and how they race with snapshots.

use crate::fixture::{KEY, Put, Rig, files, run_merge};
use logstore::{
    engine::{self, Append, Log, Options},
    inspect,
    key::{Key, Row},
    merge::{MergeError, MergeStep},
    run::{MergePlan, RunId},
    segment::{Compression, Kind, SegmentOptions},
    snapshot::Arrived,
    storage::{Storage, simulated::SimulatedDisk},
};
use std::{collections::BTreeSet, sync::Arc};

const EVENT: u8 = 32;
const INCOMING: u8 = 40;

fn parts_of(target_bytes: u64) -> SegmentOptions {
    SegmentOptions {
        target_bytes,
        ..SegmentOptions::default()
    }
}

fn state(inbox: u64, name: u8) -> Put {
    (Key::new(inbox, 3, &[name]), vec![name], None)
}

/// Flushes `runs` runs, each with one shared message for ten inboxes and their state rows.
fn add_runs(rig: &mut Rig, runs: u8) {
    for run in 0..runs {
        let number = rig.position + 1;
        let body = Some(vec![u8::try_from(number % 251).unwrap(); 600]);
        let rows = (1..=10).flat_map(|inbox| {
            let place = number.to_be_bytes().to_vec();
            [
                (Key::append(inbox, EVENT, number), vec![1; 20], body.clone()),
                (Key::posting(inbox, INCOMING, 7, number), place, None),
                state(inbox, run),
            ]
        });
        rig.put(rows.collect(), &[]);
        rig.freeze_and_flush();
    }
}

fn with_runs(runs: u8, options: SegmentOptions) -> Rig {
    let mut rig = Rig::new(options);
    add_runs(&mut rig, runs);
    rig
}

/// The rows of the newest run, with tombstones.
fn newest_rows(rig: &Rig) -> Vec<(Key, Option<Row>)> {
    let storage: Arc<dyn Storage> = Arc::new(rig.disk.clone());
    let newest = rig.shard.runs().last().unwrap().id.position;
    let mut rows = Vec::new();
    for meta in rig.shard.segments().filter(|it| it.name.position == newest) {
        let path = meta.path(KEY.replica);
        inspect::rows(&storage, &path, |key, row| rows.push((key, row))).unwrap();
    }
    rows
}

fn digests(rig: &Rig) -> Vec<[u8; 16]> {
    rig.shard.segments().map(|meta| meta.digest).collect()
}

#[test]
fn a_plan_needs_present_and_adjacent_inputs_and_one_job_at_a_time() {
    let rig = with_runs(3, parts_of(1000));
    let ids: Vec<_> = rig.shard.runs().iter().map(|run| run.id).collect();
    let job = |inputs: &[RunId]| {
        rig.shard.merge_job(&MergePlan {
            inputs: inputs.to_vec(),
            expire_ids_before_ms: None,
        })
    };
    let merged = RunId { level: 1, ..ids[1] };
    for inputs in [
        &[][..],
        &[ids[0], ids[2]],
        &[ids[1], ids[0]],
        &[ids[0], merged],
    ] {
        assert!(job(inputs).is_none(), "{inputs:?}");
    }
    let first = job(&ids).unwrap();
    assert_eq!(first.input_bytes(), rig.disk.used());
    assert!(job(&ids).is_none());
    drop(first);
    assert!(job(&ids).is_some());
}

#[test]
fn tombstones_are_kept_only_over_live_rows_whether_or_not_older_runs_are_merged() {
    for inbox in [0, 5] {
        let key = |name| state(inbox, name).0;
        let replica = |compression| {
            let mut rig = Rig::new(SegmentOptions {
                compression,
                ..parts_of(20)
            });
            let runs: [(&[u8], &[u8]); 4] = [
                (&[1, 2, 6, 9], &[]),
                (&[3], &[2]),
                (&[4], &[9]),
                (&[], &[1, 2, 3, 4, 5, 8]),
            ];
            for (written, deleted) in runs {
                let deleted: Vec<_> = deleted.iter().copied().map(key).collect();
                rig.put(
                    written.iter().map(|it| state(inbox, *it)).collect(),
                    &deleted,
                );
                rig.freeze_and_flush();
            }
            rig
        };
        let (mut one, mut other) = (replica(Compression::Lz4), replica(Compression::None));
        let (older, newer) = (one.plan(0..2, None), one.plan(2..4, None));
        one.merge(&older);
        one.merge(&newer);
        other.merge(&newer);
        other.merge(&older);
        assert_eq!(newest_rows(&one), [1, 3, 9].map(|name| (key(name), None)));
        assert_eq!(digests(&one), digests(&other));
    }
}

#[test]
fn a_shared_body_is_stored_once_in_a_part() {
    let mut rig = with_runs(8, SegmentOptions::default());
    rig.merge(&rig.plan(0..8, None));
    let [path] = &rig.disk.files()[..] else {
        panic!("the inputs are unlinked");
    };
    let blocks = inspect::describe(&rig.disk, path).unwrap().blocks;
    let bodies = blocks.iter().filter(|it| it.kind == Some(Kind::Bodies));
    let sizes: Vec<_> = bodies.map(|block| block.content_bytes).collect();
    assert_eq!(sizes, [8 * (600 + 20) + 4]);
    let all: usize = blocks.iter().map(|block| block.content_bytes).sum();
    assert!(all < 2 * sizes[0] + 2000, "{all} bytes");
}

#[test]
fn a_merge_that_keeps_nothing_yields_an_empty_run_that_can_be_merged_again() {
    let mut rig = Rig::new(SegmentOptions::default());
    rig.put(
        vec![(Key::append(1, 112, 1), vec![1], None)],
        &[state(1, 1).0],
    );
    rig.freeze_and_flush();
    rig.merge(&rig.plan(0..1, Some(0)));
    rig.restart();
    assert_eq!((rig.shard.runs().len(), newest_rows(&rig)), (1, vec![]));
    add_runs(&mut rig, 1);
    rig.merge(&rig.plan(0..2, None));
    assert_eq!(newest_rows(&rig).len(), 30);
}

#[test]
fn steps_are_bounded_and_a_dropped_job_leaves_no_file() {
    let rig = with_runs(8, parts_of(2000));
    let (plan, before) = (rig.plan(0..8, None), rig.disk.files());
    'all: for steps in 1.. {
        let mut job = rig.shard.merge_job(&plan).unwrap();
        for _ in 0..steps {
            let MergeStep::More { job: next, bytes } = job.step().unwrap() else {
                assert!(steps > 15, "{steps} steps");
                break 'all;
            };
            assert!(bytes < 6000, "{bytes} bytes");
            job = *next;
        }
        drop(job);
        assert_eq!(rig.disk.files(), before);
    }
    assert_eq!(rig.disk.files(), before);
}

#[test]
fn a_merge_on_a_full_disk_leaves_nothing_and_can_be_repeated() {
    let mut rig = with_runs(8, parts_of(2000));
    let (plan, before) = (rig.plan(0..8, None), rig.disk.files());
    for free in [0, 100, 2000] {
        rig.disk.set_capacity(Some(rig.disk.used() + free));
        let error = run_merge(rig.shard.merge_job(&plan).unwrap()).unwrap_err();
        assert!(matches!(error, MergeError::DiskFull { .. }), "{error}");
        assert_eq!(rig.disk.files(), before);
    }
    rig.disk.set_capacity(None);
    rig.merge(&plan);
}

#[test]
fn a_corrupt_input_is_named_and_never_copied() {
    let rig = with_runs(2, SegmentOptions::default());
    let (plan, before) = (rig.plan(0..2, None), rig.disk.files());
    let intact = run_merge(rig.shard.merge_job(&plan).unwrap()).unwrap();
    let digest = intact.segments().next().unwrap().digest;
    drop(intact);
    let mut refused = 0;
    for offset in (0..rig.disk.bytes(&before[0]).unwrap().len()).step_by(7) {
        rig.disk.flip(&before[0], offset, 4).unwrap();
        match run_merge(rig.shard.merge_job(&plan).unwrap()) {
            // A merge does not read the indexes, group lists and filters of its inputs.
            Ok(merged) => assert_eq!(merged.segments().next().unwrap().digest, digest),
            Err(MergeError::Input(error)) if error.to_string().contains(&before[0]) => refused += 1,
            Err(error) => panic!("byte {offset}: {error}"),
        }
        assert_eq!(rig.disk.files(), before);
        rig.disk.flip(&before[0], offset, 4).unwrap();
    }
    assert!(refused > 100, "{refused} refusals");
}

#[test]
fn a_merge_uses_neither_the_block_cache_nor_maps_and_readers_keep_the_inputs() {
    let mut rig = with_runs(80, SegmentOptions::default());
    rig.files = files(&rig.disk, 1 << 20, 1);
    rig.restart();
    let (reader, mapped) = (rig.shard.reader(), rig.files.mapped());
    rig.merge(&rig.plan(0..80, None));
    assert_eq!((rig.files.cache().bytes(), rig.files.mapped()), (0, mapped));
    assert!(reader.rows().get(&state(1, 0).0).unwrap().is_some());
    assert_eq!(rig.disk.files().len(), 81);
    drop(reader);
    assert_eq!(rig.disk.files().len(), 1);
}

#[test]
fn a_lookup_opens_one_part_of_a_run() {
    let mut rig = with_runs(8, parts_of(500));
    rig.merge(&rig.plan(0..8, None));
    assert!(rig.shard.runs()[0].segments > 8);
    rig.files = files(&rig.disk, 1 << 20, 64);
    rig.restart();
    rig.disk.evict();
    let before = rig.disk.cold_reads().len();
    assert!(rig.shard.get(&state(4, 2).0).unwrap().is_some());
    let reads = rig.disk.cold_reads().split_off(before);
    let files: BTreeSet<_> = reads.iter().map(|read| read.file).collect();
    assert_eq!(files.len(), 1);
}

#[test]
fn the_newest_groups_and_their_unread_counts_do_not_read_older_runs() {
    let mut rig = with_runs(8, SegmentOptions::default());
    rig.merge(&rig.plan(0..4, None));
    let (mark, files) = (rig.position - 1, rig.disk.files());
    for path in &files[..files.len() - 1] {
        rig.disk.remove(path).unwrap();
    }
    let rows = rig.shard.rows();
    assert_eq!(rows.groups(3, &[INCOMING], None, 1).unwrap()[0].order, mark);
    let unread = |from| {
        [from, u64::MAX]
            .map(|it| Key::posting(3, INCOMING, 7, it))
            .into()
    };
    assert_eq!(rows.count_many(&[unread(mark)]).unwrap(), [1]);
    assert!(rows.count_many(&[unread(1)]).is_err());
}

#[test]
fn the_blocks_of_merged_runs_leave_the_cache() {
    let mut rig = with_runs(4, SegmentOptions::default());
    assert!(rig.shard.get(&state(1, 0).0).unwrap().is_some());
    assert!(rig.files.cache().bytes() > 0);
    rig.merge(&rig.plan(0..4, None));
    assert_eq!(rig.files.cache().bytes(), 0);
}

/// A WAL on a disk of its own that names the segments of `rig`.
fn wal_of(rig: &Rig) -> (SimulatedDisk, Log) {
    let disk = SimulatedDisk::new();
    let mut log = engine::open(Arc::new(disk.clone()), wal_options())
        .unwrap()
        .log;
    let flushed = Append::Segments {
        key: KEY,
        position: rig.shard.flushed(),
        term: 1,
        added: rig.segments.clone(),
        removed: Vec::new(),
    };
    log.commit(&[Append::CreateReplica { key: KEY }, flushed])
        .unwrap();
    (disk, log)
}

fn wal_options() -> Options {
    Options {
        file_bytes: 64 << 10,
        budget_bytes: 1 << 20,
        stop_free_bytes: 0,
        ..Options::default()
    }
}

fn ship(sender: &Rig, receiver: &mut Rig) -> Arrived {
    let snapshot = sender.shard.snapshot().unwrap();
    let mut arrival = receiver.shard.receive(snapshot.list()).unwrap();
    while let Some(wanted) = arrival.wanted() {
        let chunk = snapshot.read(wanted, 4096).unwrap();
        arrival.write(wanted, &chunk).unwrap();
    }
    arrival.finish().unwrap()
}

/// The paths that a restart would look for.
fn named_paths(wal: &SimulatedDisk) -> Vec<String> {
    let opened = engine::open(Arc::new(wal.duplicate()), wal_options()).unwrap();
    let segments = opened.replicas[&KEY.shard].segments.iter();
    let metas = segments.map(|it| logstore::segment::SegmentMeta::decode(&it.meta).unwrap());
    metas.map(|meta| meta.path(KEY.replica)).collect()
}

/// Races a merge (commit, install) with a snapshot (admit, commit, replace). `merge_at` has the
/// places of the merge's two events among the five.
fn race(merge_at: [usize; 2], sender: &Rig) {
    let mut rig = with_runs(3, parts_of(2000));
    let (wal, mut log) = wal_of(&rig);
    let plan = rig.plan(0..3, None);
    let mut merged = Some(run_merge(rig.shard.merge_job(&plan).unwrap()).unwrap());
    let mut arrived = Some(ship(sender, &mut rig));
    let (mut installed, mut is_committed) = (None, false);
    for event in 0..5 {
        if event == merge_at[0] {
            log.commit(&[merged.as_ref().unwrap().record()]).unwrap();
        } else if event == merge_at[1] {
            drop(rig.shard.install_merge(merged.take().unwrap()));
        } else if let Some(record) = installed.take() {
            log.commit(&[record]).unwrap();
            is_committed = true;
        } else if is_committed {
            drop(rig.shard.replace(arrived.take().unwrap()));
        } else {
            installed = Some(rig.shard.admit(arrived.as_ref().unwrap()).unwrap());
        }
        let files = rig.disk.files();
        let is_there = |path: &String| files.contains(path);
        assert!(
            named_paths(&wal).iter().all(is_there),
            "{merge_at:?} {event}"
        );
    }
    assert_eq!(digests(&rig), digests(sender), "{merge_at:?}");
    if let Some(job) = rig.shard.merge_job(&plan) {
        let merged = run_merge(job).unwrap();
        log.commit(&[merged.record()]).unwrap();
        drop(rig.shard.install_merge(merged));
    }
    let held = rig.shard.segments().map(|meta| meta.path(KEY.replica));
    assert_eq!(rig.shard.runs()[0].id, plan.output().unwrap());
    assert_eq!(held.collect::<Vec<_>>(), named_paths(&wal), "{merge_at:?}");
    assert_eq!(rig.disk.files(), named_paths(&wal), "{merge_at:?}");
}

#[test]
fn the_wal_and_the_shard_agree_in_every_interleaving_of_a_merge_and_a_snapshot() {
    let mut sender = with_runs(4, parts_of(2000));
    for has_merged in [false, true] {
        if has_merged {
            sender.merge(&sender.plan(0..3, None));
        }
        for commit in 0..5 {
            (commit + 1..5).for_each(|install| race([commit, install], &sender));
        }
    }
}

#[test]
fn a_retired_output_does_not_unlink_the_output_of_the_repeated_merge() {
    let mut rig = with_runs(3, SegmentOptions::default());
    let plan = rig.plan(0..3, None);
    rig.merge(&plan);
    let arrived = ship(&with_runs(4, SegmentOptions::default()), &mut rig);
    drop(rig.shard.admit(&arrived).unwrap());
    let retired = rig.shard.replace(arrived);
    rig.merge(&plan);
    drop(retired);
    let held = rig.shard.segments().map(|meta| meta.path(KEY.replica));
    assert_eq!(held.collect::<Vec<_>>(), rig.disk.files());
}

#[test]
fn the_wal_takes_a_merge_on_a_full_disk_and_ignores_one_whose_inputs_are_gone() {
    let rig = with_runs(3, SegmentOptions::default());
    let (wal, mut log) = wal_of(&rig);
    wal.set_capacity(Some(wal.used()));
    let merge = |runs| run_merge(rig.shard.merge_job(&rig.plan(runs, None)).unwrap()).unwrap();
    let (first, overlapping) = (merge(0..2), merge(1..3));
    log.commit_counted(&[first.record(), overlapping.record()])
        .unwrap();
    let kept = first.segments().chain(rig.shard.segments().skip(2));
    let kept: Vec<_> = kept.map(|meta| meta.path(KEY.replica)).collect();
    wal.set_capacity(None);
    assert_eq!(named_paths(&wal), kept);
    assert_eq!(log.replica(KEY).unwrap().flushed, (rig.shard.flushed(), 1));
}

#[test]
fn large_parts_begin_after_the_eighth_and_hold_the_same_rows() {
    let [small, large] = [false, true].map(|has_large_parts| {
        let mut rig = Rig::new(parts_of(1_000));
        for run in 0..2 {
            rig.put((1..=600).map(|inbox| state(inbox, run)).collect(), &[]);
            rig.freeze_and_flush();
        }
        let inputs = rig.shard.runs().iter().map(|run| run.id).collect();
        let job = rig.shard.merge_job(&MergePlan {
            inputs,
            expire_ids_before_ms: None,
        });
        let merged = run_merge(job.unwrap().with_large_parts(has_large_parts)).unwrap();
        drop(merged.record());
        drop(rig.shard.install_merge(merged));
        rig
    });
    assert_eq!(newest_rows(&small), newest_rows(&large));
    let (small, large) = (digests(&small), digests(&large));
    assert_eq!(small.iter().zip(&large).position(|(a, b)| a != b), Some(8));
    assert!((large.len() - 8).abs_diff((small.len() - 8) / 4) <= 2);
}
