use super::*;
use crate::wal::{
    frame::FrameHeader,
    scan::{FoundFrame, ScanError},
};

const A: ReplicaKey = ReplicaKey {
    shard: 1,
    replica: 1,
};

/// A WAL file that a test builds frame by frame.
#[derive(Default)]
struct History {
    file: ScannedFile,
    lsn: u64,
}

impl History {
    /// Begins with the frame that creates [`A`].
    fn new() -> Self {
        Self::default().frame([control(kind::REPLICA_CREATED, 0)])
    }

    fn frame(mut self, records: impl IntoIterator<Item = FoundRecord>) -> Self {
        self.lsn += 1;
        let first = self.file.records.len();
        self.file.records.extend(records);
        self.file.frames.push(FoundFrame {
            header: FrameHeader {
                lsn: self.lsn,
                previous_lsn: self.lsn - 1,
                synced_lsn: self.lsn - 1,
                ..FrameHeader::default()
            },
            offset: 0,
            bytes: 0,
            records: first..self.file.records.len(),
        });
        self
    }

    fn entries(self, positions: impl IntoIterator<Item = u64>) -> Self {
        self.frame(positions.into_iter().map(entry))
    }

    /// Replays this file alone.
    fn replayed(self) -> Replayed {
        self.replayed_from(&Checkpoint {
            first_lsn: 1,
            ..Checkpoint::default()
        })
    }

    /// A final empty frame shows that the earlier frames were durable.
    fn replayed_from(self, checkpoint: &Checkpoint) -> Replayed {
        let files = [self.frame([]).file];
        let chain = Chain::new(&files, checkpoint, Planted::default());
        replay(&files, &mut Kept, &chain, checkpoint, Planted::default()).unwrap()
    }
}

struct Kept;

impl Records for Kept {
    fn of<'a>(
        &'a mut self,
        file: &'a ScannedFile,
        frame: &FoundFrame,
    ) -> Result<&'a [FoundRecord], ScanError> {
        Ok(&file.records[frame.records.clone()])
    }
}

fn control(kind: u8, position: u64) -> FoundRecord {
    FoundRecord {
        header: RecordHeader {
            shard: A.shard,
            replica: A.replica,
            kind,
            position,
            term: 1,
            ..RecordHeader::default()
        },
        body: Some(Bytes::new()),
    }
}

fn entry(position: u64) -> FoundRecord {
    control(kind::ENTRY, position)
}

fn corrupted(record: FoundRecord) -> FoundRecord {
    FoundRecord {
        body: None,
        ..record
    }
}

/// A record whose checksums are valid, but whose body does not match its kind.
fn invalid_record(kind: u8) -> FoundRecord {
    FoundRecord {
        body: Some(Bytes::from_static(&[1])),
        ..control(kind, 0)
    }
}

fn committed(position: u64) -> FoundRecord {
    FoundRecord {
        body: Some(Bytes::from_static(&[0; 8])),
        ..control(kind::HARD_STATE, position)
    }
}

/// Segments hold the state up to a position, and entries up to there are compacted.
fn flushed(position: u64) -> [FoundRecord; 2] {
    let segments = FoundRecord {
        body: Some(Bytes::from_static(&[0; 8])),
        ..control(kind::SEGMENTS, position)
    };
    [segments, control(kind::COMPACTED_TO, position)]
}

/// The `lsn`, `kept_to`, `seen_to` and `reason` of the corruption of [`A`].
fn damage(replayed: &Replayed) -> Option<(u64, u64, u64, &str)> {
    let damage = replayed.replicas.all[&A].damage.as_ref();
    assert_eq!(damage.is_some(), replayed.new_damage.contains(&A));
    damage.map(|it| (it.lsn, it.kept_to, it.seen_to, it.reason.as_str()))
}

#[test]
fn the_only_entry_of_a_replica_is_missed_when_it_rots() {
    let replayed = History::new().frame([corrupted(entry(1))]).replayed();
    let what = "record at position 1 in frame 2: wrong checksum";
    assert_eq!(damage(&replayed), Some((2, 0, 1, what)));
}

#[test]
fn entries_that_were_compacted_or_given_up_may_rot() {
    let log = History::new().frame([entry(1), corrupted(entry(2)), entry(3)]);
    let compacted = log.frame(flushed(3)).replayed();
    assert_eq!(damage(&compacted), None);
    assert_eq!(compacted.logs[&A].compacted(), (3, 1));
    let log = History::new().frame([entry(1), corrupted(entry(2))]);
    let last = log.frame(flushed(2)).replayed();
    assert_eq!(damage(&last), None);

    let log = || History::new().frame([entry(1), entry(2), corrupted(entry(3))]);
    let given_up = log().frame([control(kind::LOSS_ACCEPTED, 2)]).replayed();
    assert_eq!(damage(&given_up), None);
    // Corruption of an entry that the accepted loss kept is reported with its frame.
    let kept = log().frame([control(kind::LOSS_ACCEPTED, 3)]).replayed();
    let what = "record at position 3 in frame 2: wrong checksum";
    assert_eq!(damage(&kept), Some((2, 2, 3, what)));
}

#[test]
fn a_log_ends_where_its_loss_was_accepted() {
    let log = || History::new().entries(1..=5);
    let replayed = log().frame([control(kind::LOSS_ACCEPTED, 3)]).replayed();
    assert_eq!(replayed.logs[&A].last_position(), 3);
    assert_eq!(damage(&replayed), None);
    let went_on = log().frame([control(kind::LOSS_ACCEPTED, 3), entry(4)]);
    assert_eq!(went_on.replayed().logs[&A].last_position(), 4);
}

#[test]
fn what_was_kept_when_a_loss_was_accepted_and_is_gone_is_damage() {
    let log = |kept| {
        let log = History::new().entries(1..=2);
        log.frame([control(kind::LOSS_ACCEPTED, kept)])
    };
    assert_eq!(damage(&log(2).replayed()), None);
    let what = "positions 3 to 3, kept when a loss was accepted, are not there";
    assert_eq!(damage(&log(3).replayed()), Some((3, 2, 2, what)));
    let again = log(3).frame([control(kind::LOSS_ACCEPTED, 2)]);
    assert_eq!(damage(&again.replayed()), None, "it was given up later");
}

#[test]
fn positions_that_are_missing_are_damage_unless_they_are_cut_or_given_up() {
    let log = || History::new().entries([1]).entries([4]).entries([5]);
    let replayed = log().replayed();
    let what = "positions 2 to 3 are not there";
    assert_eq!(damage(&replayed), Some((3, 1, 5, what)));
    assert_eq!(replayed.logs[&A].last_position(), 1);

    assert_eq!(damage(&log().entries([2]).replayed()), None, "cut");
    assert_eq!(damage(&log().frame(flushed(5)).replayed()), None);
    let mut installed = control(kind::INSTALLED, 5);
    installed.body = Some(Bytes::from_static(&[0; 8]));
    assert_eq!(damage(&log().frame([installed]).replayed()), None);
    let given_up = log().frame([control(kind::LOSS_ACCEPTED, 1)]);
    assert_eq!(damage(&given_up.replayed()), None);
    // An accepted loss does not cover later corruption.
    let before = History::new().frame([control(kind::LOSS_ACCEPTED, 0)]);
    let replayed = before.entries([1]).entries([4]).replayed();
    assert_eq!(damage(&replayed), Some((4, 1, 4, what)));
}

#[test]
fn control_records_up_to_the_checkpoint_are_in_it_already() {
    let mut checkpoint = Checkpoint {
        first_lsn: 1,
        lsn: 2,
        synced_lsn: 2,
        ..Checkpoint::default()
    };
    let mut state = ReplicaState::default();
    state.hard_state.commit = 9;
    checkpoint.replicas.all.insert(A, state);
    let commit = |replayed: &Replayed| replayed.replicas.all[&A].hard_state.commit;

    let log = History::new().frame([committed(7)]);
    assert_eq!(commit(&log.replayed_from(&checkpoint)), 9);
    let log = History::new().frame([]).frame([committed(10)]);
    assert_eq!(commit(&log.replayed_from(&checkpoint)), 10);

    let log = History::new().frame([corrupted(committed(7))]);
    let replayed = log.replayed_from(&checkpoint);
    assert_eq!((damage(&replayed), &replayed.holes[..]), (None, &[][..]));
    let log = History::new().frame([]).frame([corrupted(committed(10))]);
    let replayed = log.replayed_from(&checkpoint);
    let what = "record at position 10 in frame 3: wrong checksum";
    assert_eq!(damage(&replayed), Some((3, 0, 10, what)));
    assert_eq!(replayed.holes, [Hole { after: 2, lsn: 3 }]);
}

#[test]
fn a_copy_takes_the_place_of_its_original_and_not_that_of_its_frame() {
    let mut copy = entry(2);
    copy.header.flags = MOVED;
    copy.header.origin = Origin { lsn: 2, index: 1 };
    let log = |second: FoundRecord| History::new().frame([entry(1), second, entry(3)]);
    for copies in [
        vec![copy.clone()],
        vec![corrupted(copy.clone()), copy.clone()],
        vec![copy.clone(), corrupted(copy.clone())],
    ] {
        let replayed = log(corrupted(entry(2))).frame(copies).replayed();
        assert_eq!(damage(&replayed), None);
        assert_eq!(replayed.logs[&A].last_position(), 3);
    }
    let replayed = log(entry(2)).frame([corrupted(copy.clone())]).replayed();
    assert_eq!(damage(&replayed), None, "the original is there");
    let replayed = log(corrupted(entry(2))).frame([corrupted(copy)]).replayed();
    assert!(damage(&replayed).is_some());
}

#[test]
fn control_records_that_make_no_sense_are_damage_unless_the_loss_was_accepted() {
    let log = || History::new().frame([invalid_record(kind::SEGMENTS)]);
    let what = "a record of kind 6 in frame 2 cannot be read";
    assert_eq!(damage(&log().replayed()), Some((2, 0, 0, what)));
    let accepted = log().frame([control(kind::LOSS_ACCEPTED, 0)]).replayed();
    assert_eq!(damage(&accepted), None);
}

#[test]
fn a_replica_that_nothing_created_is_damaged_unless_the_loss_was_accepted() {
    let log = || History::default().frame([committed(7)]);
    let replayed = log().replayed();
    let what = "the record that created the replica is not there";
    assert_eq!(damage(&replayed), Some((1, 0, 0, what)));
    assert_eq!(replayed.replicas.all[&A].hard_state.commit, 7);
    assert!(
        replayed.replicas.next_replica > A.replica,
        "its number could be given out again"
    );
    let retired = log().frame([control(kind::REPLICA_RETIRED, 0)]).replayed();
    assert!(retired.replicas.next_replica > A.replica);
    let accepted = log().frame([control(kind::LOSS_ACCEPTED, 0)]).replayed();
    assert_eq!(damage(&accepted), None);
}

#[test]
fn nothing_is_left_of_a_replica_that_has_retired() {
    let log = History::new().entries([1, 3]);
    let replayed = log.frame([control(kind::REPLICA_RETIRED, 0)]).replayed();
    assert!(replayed.replicas.all.is_empty());
    assert!(replayed.logs.is_empty());
    assert!(replayed.new_damage.is_empty());

    // The checkpoint no longer has the replica, and the record that retired it is unreadable.
    let checkpoint = Checkpoint {
        first_lsn: 1,
        lsn: 3,
        synced_lsn: 3,
        ..Checkpoint::default()
    };
    let log = History::new().frame([control(kind::COMPACTED_TO, 4), entry(5)]);
    let log = log.frame([corrupted(control(kind::REPLICA_RETIRED, 0))]);
    assert!(log.replayed_from(&checkpoint).logs.is_empty());
}

/// Dropping entries that no segment holds would start the replica with a log that does not reach back to
/// its state.
#[test]
fn entries_whose_segments_are_lost_are_kept_although_they_were_given_free() {
    let [segments, compacted] = flushed(3);
    let log = History::new().entries(1..=5).frame([corrupted(segments)]);
    let log = log
        .frame([compacted])
        .frame([control(kind::LOSS_ACCEPTED, 5)]);
    let replayed = log.replayed();
    assert_eq!(damage(&replayed), None, "it was accepted");
    let (log, state) = (&replayed.logs[&A], &replayed.replicas.all[&A]);
    assert_eq!((log.first_position(), log.last_position()), (1, 5));
    assert_eq!((state.flushed, state.compacted), ((0, 0), (0, 0)));
}

#[test]
fn an_entry_that_rots_has_cut_what_stood_behind_it() {
    let log = History::new().entries(1..=5);
    let log = log
        .frame([corrupted(entry(2))])
        .frame(flushed(2))
        .replayed();
    assert_eq!((damage(&log), log.logs[&A].last_position()), (None, 2));
}

#[test]
fn a_start_loads_no_entry_that_is_flushed_and_given_free_unless_nothing_proves_it() {
    for (flushed, compacted) in [(2, 3), (3, 2)] {
        let ends = [
            control(kind::SEGMENTS, flushed),
            control(kind::COMPACTED_TO, compacted),
        ];
        let files = [History::new().entries(1..=4).frame(ends).file];
        let checkpoint = Checkpoint {
            first_lsn: 1,
            ..Checkpoint::default()
        };
        let chain = Chain::new(&files, &checkpoint, Planted::default());
        let is_needed = needed_entries(&files, &chain, &checkpoint);
        let needed = |lsn| [1, 2, 3, 4].map(|position| is_needed(lsn, &entry(position).header));
        assert_eq!(needed(2), [false, false, true, true]);
        assert_eq!(needed(3), [true; 4]);
    }
}
