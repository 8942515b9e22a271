//! Tests format compatibility: existing data directories stay readable, and data from a newer version stops
//! the start with an error that names the required format.

use std::{fs, path::PathBuf, sync::Arc};

use logstore::{
    engine::{Append, OpenError, open},
    log_index::HardState,
    recovery::dump,
    replicas::SegmentRef,
    storage::{Storage, simulated::SimulatedDisk},
    wal::frame::{self, FrameHeader, Record, RecordHeader, SKIPPABLE},
};

use crate::workload::{contents, create, entries, entry, fresh, hard_state, open_small, small};

/// The files of a sample.
const FILES: [&str; 3] = ["manifest-0", "manifest-1", "wal/00000000.wal"];
/// Samples are kept without their trailing zeros.
const BYTES: usize = 64 << 10;
/// What this build writes.
const VERSION: u32 = 2;

fn sample(version: u32, path: &str) -> PathBuf {
    let name = path.trim_start_matches("wal/00000000.");
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("tests/samples")
        .join(format!("log-v{version}.{name}"))
}

/// Two shards, entries, a hard state, a flush, a replica retired, another named.
fn written() -> SimulatedDisk {
    let (disk, mut opened) = fresh();
    let one = create(&mut opened.log, 1);
    let two = create(&mut opened.log, 2);
    let gone = create(&mut opened.log, 9);
    let state = hard_state(4, 11, 3);
    let name = Append::NameReplica {
        key: one,
        name: "one".into(),
    };
    opened
        .log
        .commit(&[
            entries(one, 1..=4, 2),
            Append::HardState { key: one, state },
            name,
        ])
        .unwrap();
    let added = vec![SegmentRef {
        id: 5,
        meta: "a segment".into(),
    }];
    let flush = Append::Segments {
        key: one,
        position: 3,
        term: 2,
        added,
        removed: Vec::new(),
    };
    let compact = Append::CompactedTo {
        key: one,
        position: 2,
        term: 2,
    };
    opened.log.commit(&[flush, compact]).unwrap();
    opened
        .log
        .commit(&[entries(two, 1..=2, 1), Append::RetireReplica { key: gone }])
        .unwrap();
    opened.log.prove().unwrap();
    disk.kill();
    disk
}

fn trimmed(mut bytes: Vec<u8>) -> Vec<u8> {
    let end = bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |last| last + 1);
    bytes.truncate(end);
    bytes
}

#[test]
#[ignore = "not a test: cargo xtask fixtures log"]
fn write_the_samples() {
    let disk = written();
    for path in FILES {
        let file = sample(VERSION, path);
        assert!(!file.exists(), "{file:?} exists, and never changes");
        fs::write(file, trimmed(disk.bytes(path).unwrap())).unwrap();
    }
}

#[test]
fn a_directory_of_version_1_is_opened_for_ever() {
    is_opened(1, "");
}

#[test]
fn a_directory_of_version_2_is_opened_for_ever() {
    is_opened(2, "one");
}

fn is_opened(version: u32, name: &'static str) {
    let disk = SimulatedDisk::new();
    disk.create_dir("wal").unwrap();
    for path in FILES {
        let mut bytes = fs::read(sample(version, path)).unwrap();
        bytes.resize(BYTES, 0);
        disk.create(path).unwrap().write_at(&bytes, 0).unwrap();
    }
    let dumped = dump(&disk, &small()).unwrap().unwrap();
    assert_eq!(dumped.frames.len(), 7);
    assert!(dumped.frames.iter().all(|frame| frame.counts));
    let opened = open_small(&disk);
    assert!(opened.damaged.is_empty());
    let one = &opened.replicas[&1];
    assert_eq!(one.name, name);
    assert_eq!(contents(&one.log), [entry(1, 3, 2), entry(1, 4, 2)]);
    assert_eq!(
        one.log.hard_state(),
        HardState {
            term: 4,
            vote: 11,
            commit: 3
        }
    );
    assert_eq!(
        (one.flushed, &one.segments[0].meta[..]),
        ((3, 2), &b"a segment"[..])
    );
    assert_eq!(opened.replicas[&2].log.last_position(), 2);
    assert_eq!((opened.replicas.len(), opened.log.next_replica()), (2, 3));
}

#[test]
fn this_version_still_writes_the_bytes_of_its_samples() {
    let disk = written();
    for path in FILES {
        assert_eq!(
            trimmed(disk.bytes(path).unwrap()),
            fs::read(sample(VERSION, path)).unwrap(),
            "{path}"
        );
    }
}

/// Puts a frame of one's own behind the sample's last.
fn with_record(flags: u8) -> SimulatedDisk {
    let disk = written();
    let last = dump(&disk, &small())
        .unwrap()
        .unwrap()
        .frames
        .pop()
        .unwrap();
    let block = last.header.block + 1;
    let header = FrameHeader {
        epoch: last.header.epoch,
        lsn: last.header.lsn + 1,
        previous_lsn: last.header.lsn,
        synced_lsn: last.header.lsn,
        block,
        log_id: last.header.log_id,
        ..FrameHeader::default()
    };
    let record = RecordHeader {
        shard: 1,
        kind: 99,
        flags,
        needs: 7,
        ..RecordHeader::default()
    };
    let mut bytes = Vec::new();
    frame::encode(
        &mut bytes,
        header,
        &[Record {
            header: record,
            body: b"?",
        }],
    );
    disk.overwrite("wal/00000000.wal", block as usize * frame::BLOCK, &bytes)
        .unwrap();
    disk
}

#[test]
fn a_record_of_an_unknown_kind_stops_with_the_format_it_needs() {
    let error = open(Arc::new(with_record(0)), small()).err().unwrap();
    assert!(
        matches!(
            error,
            OpenError::NewerKind {
                kind: 99,
                needs: 7,
                ..
            }
        ),
        "{error}"
    );
    assert!(error.to_string().contains("format 7"));
}

#[test]
fn a_record_that_may_be_skipped_is_skipped() {
    let opened = open(Arc::new(with_record(SKIPPABLE)), small()).unwrap();
    assert!(opened.damaged.is_empty());
    assert_eq!(opened.replicas.len(), 2);
}

/// Its log was lost, and it was taken for a new one: whoever swept what no replica needs removed all
/// its segments.
#[test]
fn a_directory_that_has_only_segments_is_not_a_new_one() {
    let disk = SimulatedDisk::new();
    disk.create_dir("segments").unwrap();
    drop(open_small(&disk));
    let disk = SimulatedDisk::new();
    disk.create_dir("segments").unwrap();
    disk.create("segments/0001-00000001-00000000000000000009-0.seg")
        .unwrap();
    let refused = open(Arc::new(disk.clone()), small());
    assert!(matches!(refused, Err(OpenError::Manifest { .. })));
}
