//! Writes the fixtures of a release with that release's `chatd` and `chatctl`, and records its answers.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    path::Path,
    process::Stdio,
};

use anyhow::{Context as _, Result, ensure};
use chat_tests::{
    features::{ERASURE, FEATURES, IMPORT, QUERIES, lines},
    members::Members,
    node::Options,
    socket::Socket,
};
use chat_wire::{
    codec::Encoding,
    frame::{Body, Hello, MediaCreate},
    ids::{MsgId, ShardId},
};

use super::{Answers, Build, FILE, Recording, Run, UNSENT, rows};
use crate::{
    TIMEOUT,
    write::{keep, pack, words},
};

/// The recorded commands that do not depend on an app.
const CLUSTER_QUERIES: &str = "
    api-key list
    ranking status
    cluster settings";

/// The recorded commands for what [`expire_and_purge`] and [`TENANTS`] leave.
const EXPIRY_QUERIES: &str = "
    user erasures --app expired
    --as bob@expired history alice
    --as bob@expired conversations
    app list";

/// The commands that leave a limited, a suspended and a deleted app.
const TENANTS: &str = "
    app limit flushed --sends-per-second 50000
    --as alice@suspended send bob kept
    app suspend suspended
    --as alice@deleted send bob gone
    app delete deleted --yes";

const MEMBERS: [&str; 6] = ["ann", "ben", "cat", "dan", "eve", "fay"];

fn restart(run: &mut Run, settings: &[&str]) -> Result<()> {
    if run.node.runs() {
        run.node.terminate()?;
    }
    run.launch(settings)?;
    run.node.wait_ready(TIMEOUT)
}

fn wait_for_outboxes(run: &Run) -> Result<()> {
    run.wait_for("status", |status| {
        let shards = status[0]["shards"].as_array().expect("the node has shards");
        shards.iter().all(|shard| shard["outbox_entries"] == 0)
    })
}

/// Leaves the rows of merges, retention, a finished purge round and a restore from a disk snapshot.
fn expire_and_purge(run: &mut Run) -> Result<()> {
    restart(run, &["shards.flush_bytes=65536", "erase.deadline_s=4"])?;
    run.chatctl("--as alice@expired send bob expires")?;
    for seed in 0..24 {
        run.chatctl(&format!(
            "--as filler@expired send bob {}",
            words(seed * 10, 9_000)
        ))?;
    }
    run.chatctl("cluster retention --size 512Ki --yes")?;
    run.wait_for("--as bob@expired conversations", |it| it.len() < 2)?;
    run.chatctl("cluster retention --size off --yes")?;
    run.chatctl("--as alice@expired send bob stays")?;
    for command in lines(TENANTS, "") {
        run.chatctl(&format!("--timeout 120 {command}"))?;
    }
    run.chatctl("--timeout 120 user erase filler --app expired --messages --yes --wait")?;
    run.node.terminate()?;
    run.chatctl("inspect data --restored").map(drop)
}

/// Marks and push notifications are written after a delay, and must not be pending in a fixture.
pub(super) fn wait_for_delayed_writes(runs: &[Run]) -> Result<()> {
    std::thread::sleep(std::time::Duration::from_secs(7));
    runs.iter().try_for_each(wait_for_outboxes)
}

pub(super) fn begin_erasure(run: &Run, app: &str) -> Result<()> {
    for command in lines(ERASURE, app) {
        wait_for_outboxes(run)?;
        run.chatctl(&command)?;
    }
    Ok(())
}

pub(super) fn use_features(run: &Run, app: &str) -> Result<()> {
    // Every webhook fails, because this endpoint closes each connection.
    let endpoint = TcpListener::bind("127.0.0.1:0")?;
    let hook = format!("http://{}/", endpoint.local_addr()?);
    std::thread::spawn(move || endpoint.incoming().for_each(drop));

    fs::write(run.path("route.txt"), FILE)?;
    fs::write(run.path("history.jsonl"), IMPORT)?;
    run.wait_for(&format!("user erasures --app {app}"), |it| {
        it[0]["stage"] == "removed"
    })?;
    let mut id = String::new();
    for command in lines(FEATURES, app) {
        let output = run.execute(&command.replace("ID", &id).replace("HOOK", &hook))?;
        if command.contains(" send ") {
            id = output[0]["msgId"].as_str().context("an id")?.into();
        }
        wait_for_outboxes(run)?;
    }
    run.wait_for(&format!("webhook dead-letters dead --app {app}"), |it| {
        it.len() == 2
    })
}

fn begin_upload(run: &Run) -> Result<()> {
    let hello = Hello {
        device: 1,
        capabilities: vec!["media".into()],
        ..Hello::default()
    };
    let (mut socket, _) = Socket::attach(&run.node, Encoding::Proto, "uploader@flushed", hello);
    let create = MediaCreate {
        id: 1,
        size_bytes: 100,
        mime_type: "text/plain".into(),
        name: "unfinished.txt".into(),
    };
    let answer = socket.ask(2, Body::MediaCreate(create));
    ensure!(matches!(answer, Body::MediaUpload(_)), "{answer:?}");
    Ok(())
}

/// Leaves frank with an unread message, and kills the node before grace's chat can send a line.
fn interrupt_clients(run: &mut Run) -> Result<()> {
    run.chatctl("--as grace@logged send frank before the cursor")?;
    run.chatctl("--as frank@logged listen --all --until-now")?;
    run.chatctl("--as grace@logged send frank after the cursor")?;
    let mut chat = run.command("--as grace@logged --timeout 10 chat frank");
    let mut chat = chat.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let mut remarks = BufReader::new(chat.stderr.take().context("a pipe")?).lines();
    ensure!(remarks.any(|line| line.is_ok_and(|it| it.contains("you are"))));
    wait_for_delayed_writes(std::slice::from_ref(run))?;
    run.node.kill();
    writeln!(chat.stdin.take().context("a pipe")?, "{UNSENT}")?;
    ensure!(chat.wait()?.code() == Some(6), "the message is not pending");
    Ok(())
}

fn standalone(build: &Build, folder: &Path) -> Result<()> {
    let mut run = Run::prepare(build, Options::default())?;
    expire_and_purge(&mut run)?;
    let backups = format!("backup.url={}", run.path("backup").display());
    restart(&mut run, &[&backups, "backup.keep_last=1"])?;
    begin_erasure(&run, "flushed")?;
    // A backup flushes every shard. This one flushes the open erasure, and the next the rows of this one.
    run.chatctl("backup create")?;
    use_features(&run, "flushed")?;
    begin_upload(&run)?;
    run.chatctl("backup create")?;
    pack(&run.path("backup"), &folder.join("backup.tar.gz"))?;
    begin_erasure(&run, "logged")?;
    use_features(&run, "logged")?;
    interrupt_clients(&mut run)?;
    pack(run.node.data(), &folder.join("standalone.tar.gz"))?;
    pack(&run.state(), &folder.join("chatctl.tar.gz"))
}

/// Creates the group `all` in shard 2, which the first node holds. A group's id, and so its shard, is random.
fn create_group_on_first_node(run: &Run) -> Result<()> {
    let members = MEMBERS[1..].join(" ");
    for number in 0..32 {
        let output = run.chatctl(&format!("--as ann group create g{number} {members}"))?;
        let id = output[0]["msgId"].as_str().context("an id")?.parse()?;
        if MsgId(id).shard() == ShardId(2) {
            return run
                .chatctl(&format!("--as ann group rename g{number} all"))
                .map(drop);
        }
    }
    anyhow::bail!("no group has its home in shard 2")
}

/// Bootstraps two nodes with one replica of each shard, and removes one of them.
fn member(build: &Build, folder: &Path) -> Result<()> {
    let members = Members::new(2, 2)?;
    let backups = format!("backup.url={}", members.folder().join("backup").display());
    let settings = ["cluster.replicas=1", "shards.flush_bytes=65536", &backups];
    let mut runs = Vec::new();
    for index in 0..2 {
        let mut run = Run::prepare(build, members.member(index))?;
        // The lowest ID comes first in the placement, so the first node holds shard 0.
        fs::create_dir_all(run.node.data())?;
        fs::write(
            run.node.data().join("NODE"),
            format!("{:016x}\n", index + 1),
        )?;
        run.launch(&settings)?;
        runs.push(run);
    }
    let [mut stays, mut leaves] = <[Run; 2]>::try_from(runs).ok().context("two nodes")?;
    let bootstrap = format!(
        "cluster bootstrap {} {}",
        members.address(0),
        members.address(1)
    );
    stays.wait_until_accepted(&bootstrap)?;
    stays.node.wait_ready(TIMEOUT)?;
    for (from, to) in MEMBERS.iter().zip(MEMBERS.iter().cycle().skip(1)) {
        stays.chatctl(&format!("--as {from} send {to} hello"))?;
    }
    create_group_on_first_node(&stays)?;

    // Marks and outbox entries for the stopped node are still rows when the long messages cause a flush.
    // The commands of users whose shard is on that node fail.
    leaves.node.terminate()?;
    for user in MEMBERS {
        let long = format!("send {user} {}", "x".repeat(40_000));
        let commands = [
            "listen --all --until-now --mark-seen",
            "send group:all queued",
            &long,
            &long,
        ];
        let attempt = |it| {
            stays
                .chatctl(&format!("--timeout 3 --as {user} {it}"))
                .map(drop)
        };
        drop(commands.into_iter().try_for_each(attempt));
    }
    leaves.node.restart()?;
    stays.chatctl("cluster settings moves_per_node=3")?;
    // The restarted node can be ready before the other one has a link to it.
    let decommission = format!("cluster decommission {}", members.address(1));
    let dry_run = format!("{decommission} --dry-run");
    stays.wait_until_accepted(&dry_run)?;
    stays.chatctl(&decommission)?;
    stays.node.wait_ready(TIMEOUT)?;
    wait_for_outboxes(&stays)?;
    stays.chatctl("backup create")?;
    stays.node.terminate()?;
    pack(stays.node.data(), &folder.join("member.tar.gz"))
}

pub(super) fn record(run: &Run, apps: &[&str], more_queries: &str) -> Result<Answers> {
    let mut commands: Vec<_> = apps.iter().flat_map(|app| lines(QUERIES, app)).collect();
    commands.extend(lines(CLUSTER_QUERIES, ""));
    commands.extend(lines(more_queries, ""));
    let of_app = |app| ["alice", "bob", "carol", "dave"].map(|user| format!("{user}@{app}"));
    let users: Vec<String> = apps.iter().flat_map(of_app).collect();
    let users: Vec<&str> = users.iter().map(String::as_str).collect();
    Answers::read(run, &commands, &users)
}

/// Creates the folder of a recording that does not exist yet, and returns the release with its programs.
pub(super) fn begin(recording: &str) -> Result<(String, Build)> {
    let (release, programs) = crate::release_to_write()?;
    let folder = crate::fixtures(&release);
    let exists = folder.join(format!("{recording}.json.gz")).exists();
    ensure!(!exists, "the fixtures of {release} exist, and never change");
    fs::create_dir_all(&folder)?;
    let build = Build {
        chatd: programs.join("chatd"),
        chatctl: programs.join("chatctl"),
    };
    Ok((release, build))
}

#[test]
#[ignore = "not a test: cargo xtask fixtures features"]
fn write_fixtures() -> Result<()> {
    let (release, build) = &begin("features")?;
    let folder = crate::fixtures(release);
    standalone(build, &folder)?;
    member(build, &folder)?;
    let settings = ["cluster settings".to_owned()];
    let recording = Recording {
        standalone: record(
            &Run::standalone(build, release, &[])?,
            &["flushed", "logged"],
            EXPIRY_QUERIES,
        )?,
        restored: record(
            &Run::restored(build, release)?,
            &["flushed"],
            EXPIRY_QUERIES,
        )?,
        member: Answers::read(&Run::member(build, release)?, &settings, &MEMBERS)?,
        replayed: rows::replay(build, release)?,
    };
    keep(&folder, "features", &recording)
}
