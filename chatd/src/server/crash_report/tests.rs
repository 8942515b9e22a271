use std::{fs, io};

use chat_proto::ids::ShardId;
use chatd_core::runtime::ShardPosition;

use super::*;
use crate::base::watchdog::Role;

fn panic_at(shard: u16, position: u64, served: bool) -> Ended {
    Ended {
        role: Role::Shards(0),
        at: Some("chatd/src/shards/thread.rs:1".into()),
        text: Some("planted"),
        place: Some(ShardPosition {
            shard: ShardId(shard),
            position,
            served,
        }),
    }
}

fn down(note: &CrashReport) -> Vec<(u16, u64)> {
    let down = note.down().into_iter();
    down.map(|panicked| (panicked.shard, panicked.position))
        .collect()
}

#[test]
fn a_shard_that_panics_twice_at_a_position_stays_down_and_one_that_got_on_does_not() {
    let mut note = CrashReport::default();
    note.panicked(&panic_at(3, 10, true), 1);
    assert_eq!(down(&note), []);
    note.settle();
    note.panicked(&panic_at(3, 11, true), 2);
    assert_eq!(down(&note), []);
    // A flush of what was applied: the node has served meanwhile.
    note.settle();
    note.panicked(&panic_at(3, 11, true), 3);
    assert_eq!(down(&note), [(3, 11)]);
}

#[test]
fn a_shard_that_panics_at_every_start_stays_down_though_its_position_moves_on() {
    let mut note = CrashReport::default();
    // What a leader begins with is an entry: the next start finds one more.
    note.panicked(&panic_at(3, 10, false), 1);
    note.panicked(&panic_at(3, 11, false), 2);
    assert_eq!(down(&note), [(3, 11)]);
    // But not for a start long ago.
    let mut note = CrashReport::default();
    note.panicked(&panic_at(3, 10, false), 1);
    note.settle();
    note.panicked(&panic_at(3, 11, false), 2);
    assert_eq!(down(&note), []);
}

#[test]
fn a_leader_that_still_replays_its_log_has_not_started() {
    let mut shard = ShardReport {
        led_by: Some("leader".into()),
        ..ShardReport::default()
    };
    assert!(!has_started(&shard, "leader"));
    assert!(has_started(&shard, "follower"));
    shard.serves = true;
    assert!(has_started(&shard, "leader"));
}

#[test]
fn two_shards_that_panic_in_turns_both_stay_down() {
    let mut note = CrashReport::default();
    for (shard, position) in [(3, 10), (5, 90), (3, 10), (5, 90)] {
        note.panicked(&panic_at(shard, position, false), 1);
    }
    assert_eq!(down(&note), [(3, 10), (5, 90)]);
}

#[test]
fn another_version_tries_again() {
    let mut note = CrashReport::default().for_version("1");
    for _ in 0..2 {
        note.panicked(&panic_at(3, 10, false), 1);
    }
    assert_eq!(down(&note.clone().for_version("1")), [(3, 10)]);
    let other = note.for_version("2");
    assert_eq!(down(&other), []);
    assert!(!other.reason.is_empty(), "the reason is still shown");
}

#[test]
fn the_note_has_one_size_whatever_it_says_and_however_often() {
    let mut note = CrashReport::default();
    for shard in 0..4_096 {
        let mut ended = panic_at(shard, u64::MAX - 1, false);
        ended.at = Some("\u{1}".repeat(5_000));
        note.panicked(&ended, u64::MAX);
        note.panicked(&ended, u64::MAX);
        let bytes = note.bytes();
        assert_eq!(bytes.len(), NOTE_BYTES);
        assert_eq!(CrashReport::read(&bytes), Some(note.clone()));
    }
    assert_eq!(down(&note).len(), SHARDS);
    assert_eq!(note.down().last().unwrap().shard, 4_095);
}

#[test]
fn a_torn_or_foreign_note_is_as_none() {
    let mut note = CrashReport::default();
    note.panicked(&panic_at(3, 10, false), 1);
    let whole = note.bytes();
    for cut in [0, 1, 16, 17, 4_096, whole.len() - 1] {
        assert_eq!(CrashReport::read(&whole[..cut]), None);
    }
    let mut torn = whole.clone();
    torn[40] ^= 1;
    assert_eq!(CrashReport::read(&torn), None);
    assert_eq!(
        CrashReport::read(b"what somebody wrote here, longer than a checksum"),
        None
    );
    assert_eq!(CrashReport::read(&whole), Some(note));
}

#[test]
fn a_note_is_kept_over_starts_and_begun_anew_when_it_is_lost() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join(FILE);
    let open = || {
        File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
    };
    let words = CrashReporter::new(open(), "1");
    assert_eq!(words.last(), None);
    let empty = fs::read(&path).unwrap();
    assert_eq!(
        empty.len(),
        NOTE_BYTES,
        "its room is taken before it is needed"
    );
    words.remember(&panic_at(3, 10, false));
    words.remember(&panic_at(3, 10, false));
    let words = CrashReporter::new(open(), "1");
    assert_eq!(
        words.down(),
        [Panicked {
            shard: 3,
            position: 10
        }]
    );
    assert!(words.last().unwrap().0.contains("shard 3, position 10"));
    assert_eq!(fs::read(&path).unwrap().len(), NOTE_BYTES);
    fs::write(&path, "lost").unwrap();
    assert_eq!(CrashReporter::new(open(), "1").down(), []);
    // Nor does a node need it.
    let missing = CrashReporter::new(Err(io::ErrorKind::StorageFull), "1");
    missing.remember(&panic_at(3, 10, false));
    assert!(missing.last().is_some());
}
