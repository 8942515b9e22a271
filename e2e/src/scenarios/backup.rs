//! Takes backups during and after the replay, deletes the namespace, and restores each of them.
//!
//! The commands and the specs are those of the documentation, with the endpoint and keys of the test.

use std::{collections::BTreeSet, fs, time::Instant};

use anyhow::{Context as _, Result, ensure};
use chat_tests::{
    checker::body_hash,
    dataset,
    node::workspace,
    replay::plan::{Options, Plan},
    s3::{ACCESS_KEY, SECRET_KEY},
};
use serde_json::{Value, json};

use super::{needs_local, replay};
use crate::{
    bucket::Bucket,
    chat::Chat,
    clients::Clients,
    harness::Harness,
    kube::{Kube, TIMEOUT, eventually, output, text},
    load::histories::Histories,
};

pub(super) const RESTORE_PAGE: &str = "docs/kubernetes/restore.md";
pub(super) const BACKUP_PAGE: &str = "docs/kubernetes/backup.md";
pub(super) const MEDIA_PAGE: &str = "docs/kubernetes/media.md";
const BACKUP_KEY: &str = "a-key-that-encrypts-only-the-backups-of-this-test";
const REPLAY_SECONDS: u32 = 90;
/// The people whose histories are read before the first backup. Reading all of them would outlast the replay.
const PEOPLE_BEFORE_BACKUP: usize = 64;

/// The lines of the plan that each person's histories contain.
type Held = Vec<BTreeSet<u32>>;

pub(super) fn run(harness: &mut Harness) -> Result<()> {
    needs_local(harness, "runs an S3 server beside it")?;
    let dataset = replay::dataset_file()?;
    let options = Options {
        conversations: harness.conversations,
        ..Options::default()
    };
    let plan = Plan::new(&dataset::obtain(&workspace().join(".cache"))?.0, &options);
    let mut bucket = Bucket::start(&harness.kube)?;
    harness.ensure_operator()?;

    let mut spec = replay::spec();
    spec["backup"] = example(BACKUP_PAGE, "backup", &bucket)?;
    let keys = json!({"name": "backup-keys", "key": "keys"});
    spec["backup"]["encryptionKeysSecretRef"] = keys.clone();
    spec["media"] = example(MEDIA_PAGE, "media", &bucket)?;
    let chat = create(harness, &spec)?;
    chat.wait_healthy()?;
    run_commands(&chat.kube, "condition=BackupHealthy")?;
    let clients = harness.clients(&chat)?;
    let mut cut = None;
    replay::play(harness, &clients, &dataset, REPLAY_SECONDS, |_| {
        let before = eventually("the first messages", || {
            let held = read(&clients, &plan, PEOPLE_BEFORE_BACKUP)?;
            ensure!(count(&held) > 0, "there are none");
            Ok(held)
        })?;
        cut = Some((before, back_up(&chat)?));
        Ok(())
    })?;
    let (before, middle) = cut.context("no backup was taken")?;
    let whole = read(&clients, &plan, plan.people.len())?;
    ensure_whole_corpus(&plan, &whole)?;
    clients.finish()?;

    bucket.server.stop();
    let request = json!({"backup": {"requestedAt": "while the bucket is down"}});
    chat.release(&request, "--reuse-values")?;
    chat.wait_for("BackupHealthy", false, "unreachable")?;
    bucket.server.restart()?;
    back_up(&chat)?;
    delete_namespace(&chat)?;

    let mut spec = replay::spec();
    spec["bootstrap"] = example(RESTORE_PAGE, "bootstrap", &bucket)?;
    spec["bootstrap"]["encryptionKeysSecretRef"] = keys;
    let mut single = spec.clone();
    single["replicas"] = 1.into();
    restore(harness, &single, &plan, |held| {
        ensure!(*held == whole, "{} of {}", count(held), count(&whole));
        Ok(())
    })?;
    spec["bootstrap"]["backup"] = middle.into();
    restore(harness, &spec, &plan, |held| {
        ensure_consistent_cut(&plan, [&before, held, &whole])
    })
}

/// The first code block of a page that contains `words`, without its opening line.
pub(super) fn block(page: &str, words: &str) -> Result<String> {
    let text = fs::read_to_string(workspace().join(page))?;
    let mut blocks = text.split("```").skip(1).step_by(2);
    let block = blocks.find(|it| it.contains(words));
    let code = block.and_then(|it| Some(it.split_once('\n')?.1.to_owned()));
    code.with_context(|| format!("{page} has no code block with {words}"))
}

/// The value that a page shows for a field of the spec.
pub(super) fn example(page: &str, field: &str, bucket: &Bucket) -> Result<Value> {
    let yaml = block(page, &format!("yaml\n{field}:"))?;
    let yaml = yaml.replace("https://s3.example.com", &bucket.endpoint);
    Ok(serde_yaml::from_str::<Value>(&yaml)?[field].take())
}

/// Runs the commands of the backup page that contain `words`, in the namespace of `kube`.
pub(super) fn run_commands(kube: &Kube, words: &str) -> Result<()> {
    let commands = block(BACKUP_PAGE, words)?;
    let commands = commands.replace("--timeout=1h", &format!("--timeout={}s", TIMEOUT.as_secs()));
    let mut shell = kube.shell(&commands);
    shell.envs([("ACCESS_KEY", ACCESS_KEY), ("SECRET_KEY", SECRET_KEY)]);
    let printed = output(&mut shell, "");
    for line in printed.context(commands)?.lines() {
        println!("  {line}");
    }
    Ok(())
}

pub(super) fn create(harness: &mut Harness, spec: &Value) -> Result<Chat> {
    let chat = Chat::new(&harness.namespace()?, "chat");
    run_commands(&chat.kube, "create secret")?;
    let keys = format!("create secret generic backup-keys --from-literal=keys={BACKUP_KEY}");
    chat.kube.kubectl(&keys)?;
    chat.release(spec, "")?;
    Ok(chat)
}

/// Requests a backup, and returns its ID.
pub(super) fn back_up(chat: &Chat) -> Result<String> {
    (chat.kube).kubectl("delete chatbackup before-upgrade --ignore-not-found")?;
    run_commands(&chat.kube, "kind: ChatBackup")?;
    Ok(text(&chat.kube.get("chatbackup/before-upgrade")?["status"]["id"]).to_owned())
}

pub(super) fn delete_namespace(chat: &Chat) -> Result<()> {
    let (name, timeout) = (&chat.kube.namespace, TIMEOUT.as_secs());
    chat.kube.delete_protected(
        &format!("namespace {name}"),
        &format!("--timeout={timeout}s"),
    )
}

/// Restores a cluster, and checks its histories and that it accepts new messages.
fn restore(
    harness: &mut Harness,
    spec: &Value,
    plan: &Plan,
    check: impl Fn(&Held) -> Result<()>,
) -> Result<()> {
    let start = Instant::now();
    let chat = create(harness, spec)?;
    let pods = chat.wait_healthy()?.len();
    let seconds = start.elapsed().as_secs_f32();
    let clients = harness.clients(&chat)?;
    // Messages that were on their way between shards at the cut are delivered after the restore.
    let held = eventually("the restored histories", || {
        let held = read(&clients, plan, plan.people.len())?;
        check(&held).map(|()| held)
    })?;
    println!(
        "  {} was restored on {pods} pods in {seconds:.0} s, with {} messages in the histories of {} people",
        text(&spec["bootstrap"]["backup"]),
        count(&held),
        held.len()
    );
    clients.finish()?;
    delete_namespace(&chat)
}

fn count(held: &Held) -> usize {
    held.iter().map(BTreeSet::len).sum()
}

/// Reads the histories of the first people, and compares the sender, the text and the order of each message with
/// the corpus.
fn read(clients: &Clients, plan: &Plan, max_people: usize) -> Result<Held> {
    let names = &plan.people[..max_people.min(plan.people.len())];
    let input = serde_json::to_string(names)?;
    let printed = output(&mut clients.exec("--stdin", "histories"), &input)?;
    let people: Vec<Histories> = serde_json::from_str(&printed)?;
    ensure!(people.len() == names.len(), "people are missing");
    let mut held = Held::new();
    for (person, histories) in people.iter().enumerate() {
        let mut lines = BTreeSet::new();
        let mut positions = vec![None; plan.threads.len()];
        for history in histories {
            for message in history {
                let line = plan.lines.get(message.line as usize);
                let line = line.with_context(|| format!("{message:?} is not in the corpus"))?;
                let previous = positions[line.thread as usize].replace(line.position);
                ensure!(
                    message.body == body_hash(line.text.as_bytes())
                        && message.sender == plan.users[line.sender as usize].0
                        && plan.place_of(message.line) == plan.place_of(history[0].line),
                    "person {person} has {message:?}, which differs from the corpus"
                );
                ensure!(
                    lines.insert(message.line) && previous < Some(line.position),
                    "person {person} has {message:?} twice or out of order"
                );
            }
        }
        held.push(lines);
    }
    Ok(held)
}

/// The server refuses empty texts.
fn ensure_whole_corpus(plan: &Plan, held: &Held) -> Result<()> {
    for (number, line) in (0..).zip(&plan.lines) {
        let is_held = held[line.sender as usize].contains(&number);
        ensure!(is_held != line.text.is_empty(), "line {number} is missing");
    }
    Ok(())
}

/// The `restored` histories have everything from `before` the backup. Each message in them, and each
/// earlier one of its conversation, has reached the same people as in the `whole` replay.
fn ensure_consistent_cut(plan: &Plan, [before, restored, whole]: [&Held; 3]) -> Result<()> {
    let mut newest = vec![None; plan.threads.len()];
    for number in restored.iter().flatten() {
        let line = &plan.lines[*number as usize];
        let newest = &mut newest[line.thread as usize];
        *newest = Some(line.position).max(*newest);
    }
    let is_in_backup = |number: &&u32| {
        let line = &plan.lines[**number as usize];
        Some(line.position) <= newest[line.thread as usize]
    };
    for (person, (before, held)) in before.iter().zip(restored).enumerate() {
        let lost = before.difference(held).next();
        ensure!(lost.is_none(), "person {person} has lost line {lost:?}");
    }
    for (person, held) in restored.iter().enumerate() {
        let expected: BTreeSet<_> = whole[person].iter().filter(is_in_backup).copied().collect();
        let odd = expected.symmetric_difference(held).next();
        ensure!(odd.is_none(), "person {person} differs in line {odd:?}");
    }
    ensure!(
        count(restored) < count(whole),
        "the backup did not cut the replay"
    );
    Ok(())
}
