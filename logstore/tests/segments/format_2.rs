//! Tests what the bounds of format 2 let reads and rewrites skip. The model covers its rows.

use crate::fixture::{Rig, V2, files};
use logstore::{
    key::{Direction, Key},
    segment::{Format, SegmentOptions},
};

const RUNS: u64 = 6;
/// Enough conversations that the list of groups is too long to learn the highest order from it.
const GROUPS: u64 = 8_000;

fn overlay(order: u64) -> Key {
    Key::posting(1, 48, 9, order)
}

/// Run `n` has the event, the overlay and the postings of the number `10 n`. The caches are empty.
fn restarted(format: Format) -> Rig {
    let mut rig = Rig::new(SegmentOptions::default());
    rig.format = format;
    for number in (1..=RUNS).map(|run| 10 * run) {
        let posting = |group| Key::posting(1, 40, group, number);
        let keys = [Key::append(1, 32, number), overlay(number)];
        let keys = keys.into_iter().chain((0..GROUPS).map(posting));
        rig.put(keys.map(|key| (key, vec![0; 8], None)).collect(), &[]);
        rig.freeze_and_flush();
    }
    rig.files = files(&rig.disk, 0, 64);
    rig.restart();
    rig
}

fn decoded_by(rig: &Rig, read: impl FnOnce()) -> u64 {
    let before = rig.files.decoded_blocks();
    read();
    rig.files.decoded_blocks() - before
}

#[test]
#[expect(
    clippy::single_range_in_vec_init,
    reason = "the subjects are lists of ranges"
)]
fn only_the_runs_with_a_subject_are_about_it_also_after_a_merge() {
    let mut rig = restarted(V2);
    let about = |rig: &Rig, subjects: &[_]| {
        let (found, runs) = (rig.shard.runs_about(subjects), rig.shard.runs());
        Vec::from_iter((0..runs.len()).filter(|at| found.contains(&runs[*at].id)))
    };
    assert_eq!(about(&rig, &[20..=20, 41..=50]), [1, 4]);
    assert_eq!(about(&rig, &[0..=9, 21..=29, 61..=u64::MAX]), []);
    rig.merge(&rig.plan(1..3, None));
    assert_eq!(about(&rig, &[25..=25]), [1]);
    assert_eq!(about(&rig, &[11..=19, 31..=39]), []);

    let mut old = restarted(Format::V1);
    assert_eq!(about(&old, &[25..=25]), [0, 1, 2, 3, 4, 5]);
    old.format = V2;
    old.merge(&old.plan(0..4, None));
    assert_eq!(about(&old, &[41..=41]), [1, 2]);
}

#[test]
fn an_overlay_is_sought_only_in_the_runs_whose_bounds_include_it() {
    let blocks = [Format::V1, V2].map(|format| {
        let rig = restarted(format);
        assert!(rig.shard.get(&overlay(10)).unwrap().is_some());
        decoded_by(&rig, || {
            assert_eq!(rig.shard.get(&overlay(15)).unwrap(), None)
        })
    });
    // Format 1 can rule out only the run whose keys all lie below.
    assert_eq!(blocks, [RUNS - 1, 0]);
}

#[test]
fn after_a_restart_the_newest_posting_is_read_from_the_newest_run_alone() {
    let [v1, v2] = [Format::V1, V2].map(|format| {
        let rig = restarted(format);
        let (from, to) = (Key::posting(1, 40, 7, 0), Key::posting(1, 40, 7, u64::MAX));
        decoded_by(&rig, || {
            let newest = rig.shard.range(&from, &to, Direction::Falling, 1).unwrap();
            assert_eq!(newest[0].0.number(8), 10 * RUNS);
        })
    });
    // A run costs a page of the filter, a block of the index and one of postings.
    assert_eq!(v2, 3);
    assert!(v1 >= 3 * RUNS, "{v1}");
}

#[test]
fn an_event_is_found_without_the_inbox_index_if_that_is_long() {
    let blocks = [100, 20_000].map(|inboxes| {
        let mut rig = Rig::new(SegmentOptions::default());
        rig.format = V2;
        let event = |inbox, sequence| Key::append(inbox, 32, sequence);
        for sequence in [1, 2] {
            let row = |inbox| (event(inbox, sequence), vec![0; 8], None);
            rig.put((1..=inboxes).map(row).collect(), &[]);
            rig.freeze_and_flush();
        }
        rig.files = files(&rig.disk, 0, 64);
        rig.restart();
        let keys = [1, 2, 3].map(|sequence| event(50, sequence));
        let found = rig.shard.rows().get_many(&keys, usize::MAX).unwrap();
        assert_eq!(
            Vec::from_iter(found.iter().map(Option::is_some)),
            [true, true, false]
        );
        assert_eq!(found, keys.map(|key| rig.shard.get(&key).unwrap()));
        decoded_by(&rig, || assert!(rig.shard.get(&keys[1]).unwrap().is_some()))
    });
    // The inbox index costs a block of its own index too.
    assert_eq!(blocks[0], blocks[1] + 2);
}
