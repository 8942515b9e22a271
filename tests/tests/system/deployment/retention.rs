//! Retention on real processes: the admin API, `chatctl`, clients below the floor, and full disks.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use chat_admin::{RetentionRequest, RetentionStatus};
use chat_client::admin::{Admin, AdminError};
use chat_tests::{
    cluster,
    disk::Disk,
    frames,
    members::TOKEN,
    node::{Node, Options},
    programs::{exits, output},
    socket::Socket,
    wait::TIMEOUT,
};
use chat_wire::{
    codec::Encoding,
    error::Code,
    frame::{self, Body, Frame, Hello, Resume},
};

use crate::deployment::{
    volume::{MIB, mount, used_mib},
    with_settings,
};

const MESSAGE_BYTES: u64 = 16_000;
/// Base64 turns this many bytes into one message.
const NOISE_BYTES: usize = 12_000;
const IN_FLIGHT: u64 = 8;
const RECEIVERS: u32 = 32;

/// A node with the admin token and without rate limits.
fn options(settings: &[&str]) -> Options {
    let unlimited = [
        "limits.sends_per_second=1000000",
        "limits.sends_burst=1000000",
    ];
    with_settings(&unlimited).set(settings).with_admin_token()
}

fn on_disk(disk: &Disk) -> Result<Node> {
    Node::start_with(Options {
        data: Some(disk.at().join("data")),
        small_storage: false,
        ..options(&[])
    })
}

/// Runs `chatctl cluster retention`, and returns its exit code and all that it printed.
fn retention(node: &Node, arguments: &str) -> Result<(i32, String)> {
    let mut chatctl = node.chatctl()?;
    output(
        chatctl
            .args(["cluster", "retention"])
            .args(arguments.split_whitespace()),
    )
}

fn expect(node: &Node, arguments: &str, (code, message): (i32, &str)) -> Result<()> {
    exits(retention(node, arguments)?, code, &[message]).context(arguments.to_owned())
}

fn attach(node: &Node, name: &str, device: u64, resume: Option<Resume>) -> Socket {
    let hello = Hello {
        device,
        resume,
        ..Hello::default()
    };
    Socket::attach(node, Encoding::Proto, name, hello).0
}

/// A session that sees every refusal, which the client library would retry.
struct Writer {
    socket: Socket,
    req: u32,
    receivers: u32,
}

impl Writer {
    fn new(node: &Node) -> Self {
        Self::spreading(node, RECEIVERS).expect("a session")
    }

    /// The writer is `r0`, so with one receiver it writes notes, which need no outbox.
    fn spreading(node: &Node, receivers: u32) -> Result<Self, frame::Error> {
        let hello = Hello {
            device: 2,
            ..Hello::default()
        };
        let (socket, _) = Socket::try_attach(node, Encoding::Proto, "r0", hello)?;
        Ok(Self {
            socket,
            req: 1,
            receivers,
        })
    }

    /// Sends about this many incompressible bytes to `r0`, `r1` and so on, or stops at a refusal.
    fn write(&mut self, bytes: u64) -> Result<(), frame::Error> {
        let mut noise = [0; NOISE_BYTES];
        for _ in 0..bytes.div_ceil(MESSAGE_BYTES * IN_FLIGHT) {
            for _ in 0..IN_FLIGHT {
                rand::fill(&mut noise[..]);
                self.req += 1;
                let to = format!("r{}", self.req % self.receivers);
                let send = frames::text(self.req, &to, &STANDARD.encode(noise));
                self.socket.queue(&send);
            }
            let n = u32::try_from(IN_FLIGHT).expect("a small number");
            let credit = Body::Credit(frame::Credit { lane: 0, n });
            self.socket.queue(&Frame::new(0, credit));
            self.socket.flush();
            let mut waiting = IN_FLIGHT;
            while waiting > 0 {
                match self.socket.next().body {
                    Some(Body::Sent(_)) => waiting -= 1,
                    Some(Body::Error(error)) => return Err(error),
                    _ => {}
                }
            }
        }
        Ok(())
    }
}

/// Writes in a new session. A node whose disk is full may refuse the session itself.
fn write(node: &Node, receivers: u32, bytes: u64) -> Result<(), frame::Error> {
    Writer::spreading(node, receivers)?.write(bytes)
}

/// Writes 1 MiB and returns how often it had to wait. The writer is as fast as the node lets it be,
/// so OVERLOADED is ordinary backpressure unless it lasts. Any other refusal is an error.
fn write_with_retries(node: &Node, writer: &mut Writer) -> Result<u64> {
    let (began, mut waits) = (Instant::now(), 0);
    while let Err(error) = writer.write(MIB) {
        let is_backpressure = error.code == u32::from(Code::Overloaded.number());
        ensure!(is_backpressure && began.elapsed() < TIMEOUT, "{error:?}");
        std::thread::sleep(Duration::from_millis(error.retry_after_ms.max(20).into()));
        // A new session gives up the refused messages.
        (*writer, waits) = (Writer::new(node), waits + 1);
    }
    Ok(waits)
}

fn folder_bytes(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    // A merge may remove a file between the listing and this question.
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => folder_bytes(&entry.path()),
        Ok(metadata) if entry.path().extension().is_some_and(|it| it == "seg") => metadata.len(),
        _ => 0,
    });
    bytes.sum()
}

#[test]
fn a_size_limit_deletes_old_messages_and_clients_below_it_continue() -> Result<()> {
    let settings = ["cluster.shards=2", "shards.flush_bytes=262144"];
    let mut node = Node::start_with(options(&settings))?;
    let Some(Body::Send(mut old)) = frames::text(1, "r0", "old").body else {
        unreachable!("it is a SEND");
    };
    // This dates the id 4.7 hours back, because young ids are never too old.
    let id = u128::from_be_bytes(old.client_msg_id[..].try_into()?) - (1 << 104);
    old.client_msg_id = id.to_be_bytes().to_vec().into();
    let send_old = |node: &Node| attach(node, "ann", 1, None).ask(2, Body::Send(old.clone()));
    assert!(matches!(send_old(&node), Body::Sent(_)));
    assert_eq!(write(&node, 1, 6 * MIB), Ok(()));
    let stored = |node: &Node| folder_bytes(node.data());
    node.wait_until(TIMEOUT, |node| Ok(stored(node) > 4 * MIB))?;

    for (arguments, answer) in [
        ("", (0, "retention: off")),
        ("--age 30", (2, "write a number with the unit")),
        ("--size 100Ki --yes", (2, "minimum of 512.0 KiB")),
        ("--size 1Mi --dry-run", (0, "would delete about")),
        ("--size 1Mi", (2, "--yes")),
        ("", (0, "retention: off")),
        ("--size 1Mi --yes", (0, "changed from off to size 1.0 MiB")),
    ] {
        expect(&node, arguments, answer)?;
    }
    assert!(node.log().contains("retention changed"));
    node.wait_until(TIMEOUT, |node| Ok(stored(node) < 3 * MIB / 2))?;

    node.kill();
    node.restart()?;
    expect(&node, "", (0, "retention: size 1.0 MiB"))?;
    let too_old = send_old(&node);
    let code = u32::from(Code::TooOld.number());
    assert!(
        matches!(&too_old, Body::Error(it) if it.code == code),
        "{too_old:?}"
    );
    let mut reader = attach(&node, "r0", 1, Some(Resume::default()));
    let Some(Body::Gap(gap)) = reader.next().body else {
        bail!("the device got no GAP");
    };
    assert!(gap.oldest > 1);
    assert_eq!(write(&node, 1, 1), Ok(()));
    let Some(Body::Event(batch)) = reader.next().body else {
        bail!("the device got no event");
    };
    assert_eq!(batch.events[0].inbox_seq, gap.head + 1);
    expect(&node, "--size off", (0, "to off"))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_of_a_cluster_changes_the_same_limits_and_demands_confirmation() -> Result<()> {
    let nodes = cluster::three(&options(&[]))?;
    let admin = |at: usize| Admin::new(&nodes[at % 3].admin().to_string(), Some(TOKEN.into()));
    for (at, days) in [(0, 30), (1, 20), (2, 10)] {
        let mut request = RetentionRequest {
            age: Some(format!("{days}d")),
            ..RetentionRequest::default()
        };
        match admin(at).set_retention(&request).await {
            Err(AdminError::Refused {
                status: 409, text, ..
            }) => {
                assert_contains!(text, "would delete");
            }
            other => bail!("an unconfirmed change got {other:?}"),
        }
        request.confirm = true;
        assert!(admin(at).set_retention(&request).await?.applied);
        let RetentionStatus { retention, .. } = admin(at + 1).retention().await?;
        assert_eq!(retention.age_ms, days * 86_400_000);
    }
    Ok(())
}

#[test]
fn a_disk_that_messages_filled_recovers_once_retention_is_set() -> Result<()> {
    let name = "a_disk_that_messages_filled_recovers_once_retention_is_set";
    let Some(disk) = mount(name, 256) else {
        return Ok(());
    };
    // Another file takes a part of the volume, which keeps the test short.
    fs::write(disk.at().join("other"), vec![1; 80 << 20])?;
    let node = on_disk(&disk)?;
    let full = u32::from(Code::DiskFull.number());
    let began = Instant::now();
    while write(&node, RECEIVERS, 256 * MIB).map_err(|it| it.code) != Err(full) {
        std::thread::sleep(Duration::from_millis(100));
        ensure!(began.elapsed() < 4 * TIMEOUT, "{}", node.log());
    }
    let used = used_mib(&disk)?;
    expect(&node, "--size 16Mi --yes", (0, "changed"))?;
    node.wait_until(TIMEOUT, |_| Ok(used_mib(&disk)? + 30 < used))?;
    node.wait_until(TIMEOUT, |node| Ok(write(node, RECEIVERS, 1).is_ok()))?;
    let mut writer = Writer::new(&node);
    (0..8).try_for_each(|_| write_with_retries(&node, &mut writer).map(drop))
}

#[test]
#[ignore = "writes gigabytes: cargo xtask soak"]
fn soak() -> Result<()> {
    let number = |name, default| std::env::var(name).map_or(Ok(default), |it| it.parse::<u64>());
    let volume_mib = number("CHAT_SOAK_VOLUME_MIB", 256)?;
    let times = number("CHAT_SOAK_TIMES", 10)?;
    let disk = Disk::mount(volume_mib * MIB)?;
    let node = on_disk(&disk)?;
    let limit = format!("--size {}Mi --yes", volume_mib / 4);
    expect(&node, &limit, (0, "changed"))?;
    let (mut writer, began) = (Writer::new(&node), Instant::now());
    let (mut peak_mib, mut waits) = (0, 0);
    for written_mib in 1..=times * volume_mib {
        waits += write_with_retries(&node, &mut writer)
            .with_context(|| format!("a send was refused in MiB {written_mib}\n{}", node.log()))?;
        peak_mib = used_mib(&disk)?.max(peak_mib);
        if written_mib % volume_mib == 0 {
            println!(
                "{written_mib} MiB in {} s, at most {peak_mib} MiB used, {waits} waits for OVERLOADED",
                began.elapsed().as_secs()
            );
        }
    }
    // The disk may also have been full between two sends.
    ensure!(!node.log().contains("full=true"), "the disk was full");
    Ok(())
}
