//! Reads the segment files of the fixtures, to show which rows they hold and which rows their WAL yields.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

use anyhow::Result;
use chat_wire::ids::UserId;
use logstore::{
    inspect,
    key::{Key, Row},
    storage::{Storage, disk::Disk},
};

use super::{Build, RELEASES, Run, doubled, recording};
use crate::unpack;

/// The kinds of rows that users and apps write, as [`kind`] names them. `docs/internals/rows.md`
/// describes each. The segments and the WAL must both hold all of them.
const FEATURE_ROWS: &str = "0 1 2 3 4 5 6 7 8 10/00 10/01 11 12 13 14 15 16 18 19 20 32 40 41 42 43 48 49 \
    50 64 96 97 98 99 100 101 102 112 120 133 134 139";
/// The kinds of rows that background work writes or changes, so that a replay does not determine them.
const BACKGROUND_ROWS: &str = "121 122 123 124 125 125/01 125/02 125/03 125/04 125/05 125/06 125/07 125/08 \
    125/09 125/10 125/11 125/12 125/20 125/21 125/28 126 127 128 129 130 131 132 135 137 138 140 141/00 \
    141/01 141/02 141/03";
/// The further kinds of rows that users and apps write at feature level 4.
const LEVEL_4_ROWS: &str = "21 44 51 52 53 54 55 56 103 104 105";
/// The same at feature level 5.
const LEVEL_5_ROWS: &str = "57 58 106";
/// The further kinds of rows at feature level 4 that a replay does not determine.
const LEVEL_4_BACKGROUND_ROWS: &str = "125/29 150 152 153 154 155 156 157";
/// The kinds of rows that each of [`RELEASES`] has besides.
const ADDED_ROWS: [&[&str]; RELEASES.len()] = [
    &[],
    &[LEVEL_4_ROWS, LEVEL_4_BACKGROUND_ROWS],
    &[LEVEL_4_ROWS, LEVEL_4_BACKGROUND_ROWS, LEVEL_5_ROWS, "151"],
    &[
        LEVEL_4_ROWS,
        LEVEL_4_BACKGROUND_ROWS,
        LEVEL_5_ROWS,
        "125/22 151",
    ],
];
/// The kinds of rows that no fixture holds, each with the reason.
const ABSENT_ROWS: [(&str, &str); 2] = [
    (
        "125/09",
        "only the bootstrap of dozens of nodes writes it, when their list exceeds one row of 4 KiB",
    ),
    (
        "157",
        "only an upgrade writes it, until the lists are complete",
    ),
];

/// A hash of each row's value and body, by kind and key.
pub(super) type Digests = BTreeMap<String, String>;

/// The family of a row, and the first byte of its key in the families where that selects a type.
fn kind(key: &Key) -> String {
    match (key.family, key.sub().first()) {
        (family @ (10 | 125 | 141), Some(first)) => format!("{family}/{first:02x}"),
        (family, _) => family.to_string(),
    }
}

/// The rows of each segment file by its name. `None` is a tombstone.
type Segments = BTreeMap<String, Vec<(Key, Option<Row>)>>;

fn segments(data: &Path) -> Result<Segments> {
    let storage: Arc<dyn Storage> = Arc::new(Disk::new(data)?);
    let mut files = Segments::new();
    for name in inspect::segments(&*storage)? {
        let mut rows = Vec::new();
        inspect::rows(&storage, &name, |key, row| rows.push((key, row)))?;
        files.insert(name, rows);
    }
    Ok(files)
}

fn stored(release: &str, name: &str) -> Result<Segments> {
    let folder = tempfile::tempdir()?;
    unpack(release, name, folder.path());
    segments(folder.path())
}

/// Lets a build replay the WAL of the standalone node and flush it, and returns the new feature rows.
pub(super) fn replay(build: &Build, release: &str) -> Result<Digests> {
    let backups = tempfile::tempdir()?;
    let url = format!("backup.url={}", backups.path().display());
    let mut run = Run::standalone(build, release, &[&url, "compaction.bytes_per_second=0"])?;
    run.chatctl("backup create")?;
    run.node.kill();

    let old = stored(release, "standalone")?;
    let mut new = segments(run.node.data())?;
    new.retain(|name, _| !old.contains_key(name));
    // The node removes this user's unfinished upload once it is overdue.
    let uploader = UserId::of("flushed", "uploader").key().0;
    let mut digests = Digests::new();
    for (key, row) in new.into_values().flatten() {
        let kind = kind(&key);
        let mut kinds = [FEATURE_ROWS, LEVEL_4_ROWS, LEVEL_5_ROWS]
            .into_iter()
            .flat_map(str::split_whitespace);
        if key.inbox != uploader && kinds.any(|it| it == kind) {
            let name = format!("{kind} {:016x} {}", key.inbox, hex(key.sub()));
            digests.insert(name, row.map_or_else(|| "deleted".into(), digest));
        }
    }
    Ok(digests)
}

fn digest(row: Row) -> String {
    let bytes = [row.header, row.body.unwrap_or_default()].concat();
    hex(&aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &bytes).as_ref()[..8])
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn the_segments_hold_every_kind_of_row() -> Result<()> {
    for (release, added) in RELEASES.into_iter().zip(ADDED_ROWS) {
        let kinds = [FEATURE_ROWS, BACKGROUND_ROWS]
            .into_iter()
            .chain(added.iter().copied())
            .flat_map(str::split_whitespace);
        let present = kinds.filter(|kind| ABSENT_ROWS.iter().all(|(absent, _)| absent != kind));
        let expected: BTreeSet<String> = present.map(String::from).collect();
        let files = [stored(release, "standalone")?, stored(release, "member")?];
        let rows = files.iter().flat_map(Segments::values).flatten();
        let live = rows.filter(|(_, row)| row.is_some());
        let found: BTreeSet<String> = live.map(|(key, _)| kind(key)).collect();
        let difference: Vec<_> = found.symmetric_difference(&expected).collect();
        assert!(difference.is_empty(), "{release}: {difference:?}");
    }
    Ok(())
}

#[test]
fn the_segments_of_a_doubled_cluster_hold_the_trimming_row() -> Result<()> {
    for release in doubled::RELEASES {
        let mut rows = stored(release, "doubled-0")?.into_values().flatten();
        assert!(
            rows.any(|(key, row)| kind(&key) == "125/13" && row.is_some()),
            "{release}"
        );
    }
    Ok(())
}

#[test]
fn replaying_the_wal_writes_the_same_rows_as_the_release() -> Result<()> {
    for release in RELEASES {
        let (then, now) = (
            recording(release).replayed,
            replay(&Build::current()?, release)?,
        );
        for key in then.keys().chain(now.keys()) {
            assert_eq!(now.get(key), then.get(key), "the row {key} of {release}");
        }
        for kind in FEATURE_ROWS.split(' ') {
            let is_of_kind = |key: &String| key.split(' ').next() == Some(kind);
            assert!(now.keys().any(is_of_kind), "the WAL has no row {kind}");
        }
    }
    Ok(())
}
