//! Opens three nodes of a release that has doubled their shards twice, and restores their encrypted backup.
//!
//! | File in `tests/fixtures/<release>` | Content |
//! | --- | --- |
//! | `doubled-N.tar.gz` | A killed member with 8 shards. It has trimmed after the first doubling, but not after the second. |
//! | `encrypted.tar.gz` | The backup from between the doublings, with the media files. |
//! | `doubled.json.gz` | The release's answers. |
//!
//! `cargo xtask fixtures doubled COMMIT` writes the files of another release.

use std::fs;

use anyhow::{Result, ensure};
use chat_tests::{members::Members, node::Options};
use serde::{Deserialize, Serialize};

use super::{Answers, Build, Run, assert_accepts_writes, assert_file_is_served, write};
use crate::{
    TIMEOUT, read_json, unpack,
    write::{keep, pack},
};

pub(super) const RELEASES: [&str; 2] = ["c17f8750", "3b3db29e"];
const APP: &str = "doubled";
const KEY: &str = "an-encryption-key-for-the-tests-only";
/// A split is refused at a pace of 0.
const SLOWEST_MERGES: &str = "compaction.bytes_per_second=1";

/// What a release answered when it opened its own fixtures.
#[derive(Deserialize, Serialize)]
struct Recording {
    cluster: Answers,
    restored: Answers,
}

/// A setting that names a path in the folder that the members share.
fn shared(members: &Members, setting: &str, name: &str) -> String {
    format!("{setting}={}", members.folder().join(name).display())
}

fn prepare(build: &Build, members: &Members) -> Result<Vec<Run>> {
    let prepare = |index| Run::prepare(build, members.member(index));
    (0..members.ports.len()).map(prepare).collect()
}

fn launch(runs: &mut [Run], members: &Members, settings: &[&str]) -> Result<()> {
    let media = shared(members, "media.url", "media");
    for run in runs {
        let url = format!("media.public_url=http://{}", run.node.address());
        run.launch(&[settings, &[&media, &url]].concat())?;
    }
    Ok(())
}

fn wait_ready(runs: &mut [Run]) -> Result<()> {
    (runs.iter_mut()).try_for_each(|run| run.node.wait_ready(TIMEOUT))
}

fn open(build: &Build, release: &str, members: &Members, settings: &[&str]) -> Result<Vec<Run>> {
    let mut runs = prepare(build, members)?;
    for (index, run) in runs.iter().enumerate() {
        unpack(release, &format!("doubled-{index}"), run.node.data());
    }
    launch(
        &mut runs,
        members,
        &[settings, &[Run::NO_WEBHOOKS]].concat(),
    )?;
    wait_ready(&mut runs)?;
    Ok(runs)
}

fn restore(build: &Build, release: &str) -> Result<Run> {
    let run = Run::prepare(build, Options::default())?;
    unpack(release, "encrypted", &run.path("backup"));
    fs::write(run.path("keys"), KEY)?;
    let url = format!("restore.url={}", run.path("backup").display());
    run.open(&[
        &url,
        "restore.backup=latest",
        "restore.encryption_keys_file=keys",
    ])
}

#[test]
fn a_doubled_cluster_finishes_trimming_and_answers_as_the_release_did() -> Result<()> {
    for release in RELEASES {
        let recording: Recording = read_json(release, "doubled");
        let members = Members::new(2, 3)?;
        let mut runs = open(&Build::current()?, release, &members, &[])?;
        runs[0].chatctl("--timeout 60 cluster split --shards 8 --yes")?;
        recording.cluster.assert_repeated_by(&runs[0])?;
        runs[0].chatctl("audit --replicas")?;
        assert_accepts_writes(&mut runs[0], APP)?;
    }
    Ok(())
}

#[test]
fn a_doubled_cluster_answers_as_the_release_did_from_untrimmed_segments() -> Result<()> {
    for release in RELEASES {
        let recording: Recording = read_json(release, "doubled");
        let members = Members::new(2, 3)?;
        let runs = open(&Build::current()?, release, &members, &[SLOWEST_MERGES])?;
        recording.cluster.assert_repeated_by(&runs[0])?;
    }
    Ok(())
}

#[test]
fn an_encrypted_backup_answers_as_the_release_did_and_serves_its_files() -> Result<()> {
    for release in RELEASES {
        let recording: Recording = read_json(release, "doubled");
        let mut run = restore(&Build::current()?, release)?;
        recording.restored.assert_repeated_by(&run)?;
        assert_file_is_served(&run, APP)?;
        assert_accepts_writes(&mut run, APP)?;
    }
    Ok(())
}

#[test]
#[ignore = "not a test: cargo xtask fixtures doubled"]
fn write_fixtures() -> Result<()> {
    let (release, build) = &write::begin("doubled")?;
    let folder = crate::fixtures(release);
    let members = Members::new(2, 3)?;
    fs::write(members.folder().join("keys"), KEY)?;
    let url = shared(&members, "backup.url", "backup");
    let keys = shared(&members, "backup.encryption_keys_file", "keys");
    let mut runs = prepare(build, &members)?;
    launch(&mut runs, &members, &[&url, &keys, "backup.media=true"])?;
    let addresses = [0, 1, 2].map(|index| members.address(index)).join(" ");
    runs[0].wait_until_accepted(&format!("cluster bootstrap {addresses}"))?;
    wait_ready(&mut runs)?;
    write::begin_erasure(&runs[0], APP)?;
    write::use_features(&runs[0], APP)?;
    runs[0].wait_until_accepted("cluster split --shards 4 --yes")?;
    runs[0].chatctl("--as alice@doubled send group:hikers between the doublings")?;
    write::wait_for_delayed_writes(&runs)?;
    runs[0].chatctl("backup create")?;
    pack(
        &members.folder().join("backup"),
        &folder.join("encrypted.tar.gz"),
    )?;

    runs.iter_mut().for_each(|run| run.node.kill());
    launch(&mut runs, &members, &[SLOWEST_MERGES])?;
    wait_ready(&mut runs)?;
    let split = "cluster split --shards 8 --yes --no-wait";
    runs[0].wait_until_accepted(split)?;
    let is_trimming = |output: &[serde_json::Value]| output[0]["status"]["stage"] == "trimming";
    runs[0].wait_for(split, is_trimming)?;
    runs[0].chatctl("--as alice@doubled send group:hikers after the doublings")?;
    write::wait_for_delayed_writes(&runs)?;
    ensure!(is_trimming(&runs[0].chatctl(split)?));
    runs.iter_mut().for_each(|run| run.node.kill());
    for (index, run) in runs.iter().enumerate() {
        pack(
            run.node.data(),
            &folder.join(format!("doubled-{index}.tar.gz")),
        )?;
    }
    let recording = Recording {
        cluster: write::record(&open(build, release, &members, &[])?[0], &[APP], "")?,
        restored: write::record(&restore(build, release)?, &[APP], "")?,
    };
    keep(&folder, "doubled", &recording)
}
