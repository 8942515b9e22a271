//! Nodes on small ext4 volumes, with the log sizes that they derive from them.

use std::time::Duration;

use anyhow::{Context as _, Result};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use chat_client::{Client, Config, Content, Start, Target, Token};
use chat_tests::{
    disk::Disk,
    node::{Node, Options},
    wait::TIMEOUT,
};

use crate::deployment::with_settings;

pub(crate) const MIB: u64 = 1 << 20;
const MESSAGE_BYTES: u64 = 60_000;
/// The sizes that a node uses on a large volume.
const LARGE_VOLUME_SIZES: [&str; 5] = [
    "log.file_bytes=67108864",
    "log.budget_bytes=1073741824",
    "log.stop_free_bytes=268435456",
    "log.resume_free_bytes=536870912",
    "log.ballast_bytes=134217728",
];

pub(crate) fn mount(test: &str, mib: u64) -> Option<Disk> {
    chat_tests::skip::or_skip(test, Disk::mount(mib * MIB))
}

fn options(disk: &Disk, sizes: &[&str]) -> Options {
    let unlimited = [
        "limits.sends_per_second=1000000",
        "limits.sends_burst=1000000",
    ];
    Options {
        data: Some(disk.at().join("data")),
        small_storage: false,
        ..with_settings(&[&unlimited, sizes].concat())
    }
}

pub(crate) fn used_mib(disk: &Disk) -> Result<u64> {
    let stat = rustix::fs::statvfs(disk.at())?;
    Ok((stat.f_blocks - stat.f_bfree) * stat.f_frsize / MIB)
}

fn is_full(node: &Node) -> Result<bool> {
    Ok(node.get("/v1/cluster")?.1.contains(r#""disk_full":true"#))
}

/// Sends incompressible messages to bob until the disk is full or `most` are acknowledged, and
/// returns their number.
async fn send(node: &Node, most: u64) -> Result<u64> {
    let (client, mut events) = node.connect("alice").await?;
    tokio::spawn(async move { while events.recv().await.is_some() {} });
    let mut noise = vec![0; usize::try_from(MESSAGE_BYTES)? / 4 * 3];
    let mut sent = 0;
    'messages: while sent < most {
        rand::fill(&mut noise[..]);
        let content = Content::text(STANDARD.encode(&noise));
        let mut pending = client.send(Target::name("bob"), content).await?;
        let mut answer = None;
        for _ in 0..TIMEOUT.as_secs() {
            answer = tokio::time::timeout(Duration::from_secs(1), &mut pending)
                .await
                .ok();
            if answer.is_some() {
                break;
            }
            if is_full(node)? {
                break 'messages;
            }
        }
        answer.with_context(|| node.log())??;
        sent += 1;
    }
    client.close().await;
    Ok(sent)
}

/// Reads this many of bob's events, from the first one on.
async fn receive(node: &Node, count: u64) -> Result<()> {
    let mut config = Config::new(node.websocket().parse()?, Token::dev("bob"), 1);
    config.start = Start::From(0);
    let (_client, mut events) = Client::connect(config).await?;
    let mut received = 0;
    while received < count {
        let next = tokio::time::timeout(TIMEOUT, events.recv()).await?;
        let next = next.context("the client has ended")?;
        received += u64::from(matches!(next, chat_client::Incoming::Event(_)));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_smallest_volume_holds_messages_and_recovers_from_a_stray_file() -> Result<()> {
    let name = "the_smallest_volume_holds_messages_and_recovers_from_a_stray_file";
    let Some(disk) = mount(name, 256) else {
        return Ok(());
    };
    let node = Node::start_with(options(&disk, &[]))?;
    assert_eq!(send(&node, 600).await?, 600);
    disk.fill()?;
    node.wait_until(TIMEOUT, is_full)?;
    disk.free_space()?;
    node.wait_until(TIMEOUT, |node| Ok(!is_full(node)?))?;
    assert_eq!(send(&node, 10).await?, 10);
    receive(&node, 610).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_that_large_log_files_filled_opens_and_takes_more_messages() -> Result<()> {
    let name = "a_volume_that_large_log_files_filled_opens_and_takes_more_messages";
    let Some(disk) = mount(name, 640) else {
        return Ok(());
    };
    let mut node = Node::start_with(options(&disk, &LARGE_VOLUME_SIZES))?;
    let before = send(&node, u64::MAX).await?;
    node.kill();
    *node.options_mut() = options(&disk, &[]);
    node.restart()?;
    // This is more than the log holds, so every large file is given up on the way.
    assert_eq!(send(&node, 1_800).await?, 1_800);
    for file in std::fs::read_dir(node.data().join("wal"))? {
        let bytes = file?.metadata().map_or(0, |file| file.len());
        assert!(bytes <= 4 * MIB, "a log file of {bytes} bytes is left");
    }
    receive(&node, before + 1_800).await
}

#[test]
fn a_volume_below_the_minimum_is_refused_unless_the_sizes_are_set() -> Result<()> {
    let name = "a_volume_below_the_minimum_is_refused_unless_the_sizes_are_set";
    let Some(disk) = mount(name, 128) else {
        return Ok(());
    };
    let mut node = Node::spawn(options(&disk, &[]))?;
    assert_eq!(node.wait_exit(TIMEOUT)?.code(), Some(1));
    assert!(node.log().contains("needs a volume of at least 256 MiB"));
    *node.options_mut() = options(&disk, &["log.file_bytes=4194304", "log.stop_free_bytes=0"]);
    node.restart()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement that fills a volume of 1 GiB twice"]
async fn capacity_of_a_volume_of_one_gib() -> Result<()> {
    let mut megabytes = Vec::new();
    for (name, sizes) in [("large", &LARGE_VOLUME_SIZES[..]), ("derived", &[])] {
        let disk = Disk::mount(1_024 * MIB)?;
        let node = Node::start_with(options(&disk, sizes))?;
        // The pool and the ballast are allocated in the background.
        let mut empty = 0;
        while empty != used_mib(&disk)? {
            empty = used_mib(&disk)?;
            tokio::time::sleep(Duration::from_secs(4)).await;
        }
        let sent = send(&node, u64::MAX).await? * MESSAGE_BYTES / 1_000_000;
        println!("{name} sizes: {empty} MiB when empty, full after {sent} MB of messages");
        megabytes.push(sent);
    }
    assert!(megabytes[1] > megabytes[0]);
    Ok(())
}
