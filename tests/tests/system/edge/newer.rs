//! Tests that a node neither misreads nor destroys data that a newer version wrote.
//!
//! The tests change versions and checksums according to docs/internals/format.md, without the engine's code.

use std::{
    fs,
    path::{Path, PathBuf},
};

use chat_tests::{
    frames::{hello, text},
    node::Node,
    websocket::Client,
};
use chat_wire::frame::Body;

use crate::edge::{
    dev, options, stderr_of,
    stopped::{self, UNKNOWN_KIND, shard_of},
};

/// What this version writes.
const FORMAT: u8 = 2;

/// CRC-32 of IEEE 802.3.
fn crc32(bytes: impl IntoIterator<Item = u8>) -> u32 {
    let mut crc = u32::MAX;
    for byte in bytes {
        crc ^= u32::from(byte);
        for _ in 0..8 {
            crc = crc >> 1 ^ if crc & 1 == 1 { 0xEDB8_8320 } else { 0 };
        }
    }
    !crc
}

fn word(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap())
}

fn long(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap())
}

/// The slot of the manifest that counts, with its format one higher.
fn newer_manifest(data: &Path) -> (PathBuf, Vec<u8>) {
    let slots = ["manifest-0", "manifest-1"].map(|name| {
        let path = data.join(name);
        let bytes = fs::read(&path).unwrap();
        (path, bytes)
    });
    let (path, mut bytes) = slots
        .into_iter()
        .max_by_key(|(_, bytes)| long(bytes, 8))
        .unwrap();
    assert_eq!((&bytes[..4], bytes[4]), (&b"CMAN"[..], FORMAT));
    assert_eq!(word(&bytes, 28), crc32(bytes[..28].iter().copied()));
    bytes[4] = FORMAT + 1;
    let crc = crc32(bytes[..28].iter().copied());
    bytes[28..32].copy_from_slice(&crc.to_le_bytes());
    (path, bytes)
}

/// The log file with the newest frame, with that frame's format one higher.
fn newer_frame(data: &Path) -> (PathBuf, Vec<u8>) {
    let files = fs::read_dir(data.join("wal")).unwrap();
    let (lsn, at, path, mut bytes) = files
        .map(|entry| entry.unwrap().path())
        .filter_map(|path| {
            let bytes = fs::read(&path).unwrap();
            let frames = (0..bytes.len()).step_by(4096);
            let (lsn, at) = frames
                .filter(|at| bytes[*at..].starts_with(b"CLOG"))
                .map(|at| (long(&bytes, at + 16), at))
                .max()?;
            Some((lsn, at, path, bytes))
        })
        .max()
        .unwrap();
    assert!(lsn > 1, "the log has frames");
    let checked = |bytes: &[u8]| {
        let records = word(bytes, at + 48) as usize * 48;
        let headers = &bytes[at + 80..at + 80 + records];
        crc32(bytes[at..at + 76].iter().chain(headers).copied())
    };
    assert_eq!(
        (bytes[at + 4], word(&bytes, at + 76)),
        (FORMAT, checked(&bytes))
    );
    bytes[at + 4] = FORMAT + 1;
    let crc = checked(&bytes);
    bytes[at + 76..at + 80].copy_from_slice(&crc.to_le_bytes());
    (path, bytes)
}

#[tokio::test]
async fn data_of_a_newer_format_is_refused_with_both_versions_and_left_as_it_is() {
    let mut node = dev(&[]);
    let mut alice = Client::hello(&node, "alice").await;
    alice.send_text(2, "bob", "of this version").await;
    alice.close().await;
    assert!(node.terminate().unwrap().success());
    let data = node.data().to_owned();
    for (path, newer) in [newer_manifest(&data), newer_frame(&data)] {
        let old = fs::read(&path).unwrap();
        fs::write(&path, newer).unwrap();
        let before = chat_tests::disk::contents(&data).unwrap();
        // Twice: the first try must not have made the second one different.
        for _ in 0..2 {
            let (code, output) = stderr_of(options(&["dev=true"]).with_data(&data));
            assert_eq!(code, 1, "{}: {output}", path.display());
            let all = [
                &*data.display().to_string(),
                "format 3",
                "up to 2",
                "start the version that wrote it, or a newer one",
            ];
            for part in all {
                assert!(output.contains(part), "{part} is not in: {output}");
            }
            assert!(
                chat_tests::disk::contents(&data).unwrap() == before,
                "{}: the directory was changed",
                path.display()
            );
        }
        fs::write(&path, old).unwrap();
    }
    // To the version that wrote it everything is there.
    node.restart().unwrap();
    let mut bob = Client::resume(&node, "bob").await;
    assert_eq!(bob.texts(1).await, ["of this version"]);
}

#[tokio::test]
async fn a_segment_of_a_newer_version_keeps_its_shard_down_and_stays_as_it_is() {
    let mut node = dev(&["shards.flush_bytes=65536"]);
    let [bob, alice, carol] = names();
    let mut from = Client::hello(&node, &alice).await;
    let long = "x".repeat(60_000);
    for req in 2..5 {
        from.send_text(req, &bob, &long).await;
    }
    let segment = || {
        let prefix = format!("{:04}-", shard_of(&bob));
        let segments = fs::read_dir(node.data().join("segments")).ok()?;
        let mut paths = segments.map(|entry| entry.unwrap().path());
        paths.find(|path| {
            let name = path.file_name().unwrap().to_str().unwrap();
            name.starts_with(&prefix) && name.ends_with(".seg")
        })
    };
    // Entered in the log, and not only written.
    let shard = usize::from(shard_of(&bob));
    node.until(|| cluster(&node)["shards"][shard]["flushed"].as_u64() > Some(0));
    let path = segment().unwrap();
    from.close().await;
    assert!(node.terminate().unwrap().success());

    let old = fs::read(&path).unwrap();
    let mut newer = old.clone();
    let footer = newer.len() - 96;
    assert!(newer[footer..].starts_with(b"LGSTFOOT") && newer[footer + 8] == 2);
    newer[footer + 8] = 3;
    let crc = crc32(newer[footer..footer + 92].iter().copied());
    newer[footer + 92..].copy_from_slice(&crc.to_le_bytes());
    fs::write(&path, &newer).unwrap();
    *node.options_mut() = options(&["dev=true"]);
    node.launch().unwrap();
    node.wait_listening();
    node.until(|| node.get("/readyz").unwrap().1.contains(" is down: "));
    let (status, output) = node.get("/readyz").unwrap();
    let name = path.file_name().unwrap().to_str().unwrap();
    assert_eq!(status, 503);
    for part in [&format!("shard {shard} "), name, "a newer version wrote it"] {
        assert!(output.contains(part), "{part} is not in: {output}");
    }
    others_are_served(&node, &bob, &alice, &carol).await;
    node.kill();
    assert!(fs::read(&path).unwrap() == newer, "the file was changed");
    fs::write(&path, old).unwrap();
    node.restart().unwrap();
    let mut to = Client::resume(&node, &bob).await;
    assert_eq!(to.texts(3).await, [&*long, &*long, &*long]);
}

#[tokio::test]
async fn a_log_entry_of_an_unknown_kind_stops_its_shard_is_told_and_nothing_is_lost() {
    let mut node = dev(&[]);
    let [bob, alice, carol] = names();
    let mut from = Client::hello(&node, &alice).await;
    for (req, output) in (2..).zip(["one", "two"]) {
        from.send_text(req, &bob, output).await;
    }
    from.close().await;
    assert!(node.terminate().unwrap().success());
    let data = node.data().to_owned();
    let shard = shard_of(&bob);
    let position = stopped::add_unknown(&data, shard);
    let before = stopped::entries(&data, shard);

    node.launch().unwrap();
    node.wait_listening();
    let why = format!(
        "position {position}: the log has a command of kind {UNKNOWN_KIND} that this chatd does \
         not know: start the newer version that wrote it"
    );
    node.until(|| node.log().contains(&why));
    let line = node.log();
    let line = line.lines().find(|line| line.contains(&why)).unwrap();
    assert_contains!(line, "ERROR", &format!("shard={shard}"));
    node.until(|| {
        let cluster = cluster(&node);
        let shards = cluster["shards"].as_array().unwrap();
        shards
            .iter()
            .filter(|shard| shard["serves"] == true)
            .count()
            == 4
    });
    let (status, output) = node.get("/readyz").unwrap();
    assert_eq!(status, 503);
    assert_contains!(output, &format!("shard {shard} "), &why);
    let reported = cluster(&node);
    assert_eq!(reported["ready"], false);
    assert_eq!(reported["down"][0]["shard"], shard);
    assert_eq!(reported["down"][0]["reason"], *why);
    assert_eq!(reported["shards"][usize::from(shard)]["stopped"], *why);
    others_are_served(&node, &bob, &alice, &carol).await;

    // What this version could not apply is as it was, with all before it.
    assert!(node.terminate().unwrap().success());
    let after = stopped::entries(&data, shard);
    assert_eq!(after[..before.len()], before);
    // For a version that knows the kind the shard goes on: here the entry becomes one that
    // says nothing.
    stopped::put(&data, shard, position, bytes::Bytes::new());
    node.restart().unwrap();
    let mut to = Client::resume(&node, &bob).await;
    assert_eq!(to.texts(2).await, ["one", "two"]);
    let mut from = Client::hello(&node, &alice).await;
    from.send_text(9, &bob, "three").await;
    assert_eq!(to.texts(1).await, ["three"]);
}

/// One whose shard is to stop, and two of other shards.
fn names() -> [String; 3] {
    const STOPS: &str = "bob";
    let mut others = (0..)
        .map(|number| format!("person-{number}"))
        .filter(|name| shard_of(name) != shard_of(STOPS));
    [STOPS.into(), others.next().unwrap(), others.next().unwrap()]
}

fn cluster(node: &Node) -> serde_json::Value {
    serde_json::from_str(&node.get("/v1/cluster").unwrap().1).unwrap_or_default()
}

/// A shard is down: its people are told so, those of the others chat.
async fn others_are_served(node: &Node, down: &str, alice: &str, carol: &str) {
    let mut from = Client::hello(node, alice).await;
    let mut to = Client::hello(node, carol).await;
    from.send_text(2, carol, "you are served").await;
    assert_eq!(to.texts(1).await, ["you are served"]);
    from.send(&text(3, down, "you are not")).await;
    match from.answer(3).await {
        Body::Error(error) => assert_eq!((error.code, error.retryable), (608, true), "{error:?}"),
        other => panic!("{other:?}"),
    }
    let mut refused = Client::connect(node, chat_wire::codec::Encoding::Proto, false).await;
    refused.send(&hello(&format!("dev:{down}"))).await;
    assert_eq!(refused.closed().await.code, 4608);
    from.close().await;
    to.close().await;
    assert_eq!(
        node.get("/healthz").unwrap().0,
        200,
        "a restart repairs no corruption"
    );
}
