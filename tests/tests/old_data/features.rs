//! Opens what a release stored with every feature in use, and compares it with that release's answers.
//!
//! | File in `tests/fixtures/<release>` | Content |
//! | --- | --- |
//! | `standalone.tar.gz` | A killed node. Its segments hold the app `flushed`, and only its WAL holds the app `logged`. |
//! | `backup.tar.gz` | That node's backup from before the app `logged`. |
//! | `member.tar.gz` | The last member of a cluster that had two, for the rows of the topology. |
//! | `chatctl.tar.gz` | The state of `chatctl`: cursors, an unsent message, and the MLS keys of test users. |
//! | `features.json.gz` | The release's answers. |
//!
//! This command writes the files of another release. Add that release to [`RELEASES`] afterwards.
//!
//! ```sh
//! cargo xtask fixtures features COMMIT
//! ```
//!
//! The tests must pass on any date. The fixtures therefore have no age limit, the answers omit what a
//! purge round or a webhook's deadline changes, and no test uses a stored key package.

mod doubled;
mod rows;
mod run;
mod write;

use std::{fs, process::Stdio};

use anyhow::{Context as _, Result, ensure};
use chat_proto::{ids::UserId, media::Address};
use chat_tests::{node::Options, wait::until};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::run::{Build, Run};
use crate::{
    read::{self, Everything},
    unpack,
};

/// The commits that have written these fixtures, at the feature levels 3 to 6.
const RELEASES: [&str; 4] = ["9f094fe6", "89dee699", "c17f8750", "3b3db29e"];
/// The content of the file that alice sends to bob.
const FILE: &str = "the route of the hike\n";
/// The message that waits in the send queue of `chatctl`.
const UNSENT: &str = "typed while the node was down";

/// What a release answered when it opened its own fixtures.
#[derive(Deserialize, Serialize)]
struct Recording {
    standalone: Answers,
    restored: Answers,
    member: Answers,
    /// The rows that the WAL of the standalone node yields.
    replayed: rows::Digests,
}

/// The answers of one node.
#[derive(Deserialize, Serialize)]
struct Answers {
    /// Each command of [`Run::execute`] with its output.
    commands: Vec<(String, Vec<Value>)>,
    /// What a client without capabilities reads.
    frames: Vec<Everything>,
}

impl Answers {
    fn read(run: &Run, commands: &[String], users: &[&str]) -> Result<Self> {
        let answer = |command: &String| {
            let mut output = run.execute(command)?;
            output.iter_mut().for_each(remove_changing_parts);
            Ok((command.clone(), output))
        };
        Ok(Self {
            commands: commands.iter().map(answer).collect::<Result<_>>()?,
            frames: read::everything(&run.node, users),
        })
    }

    /// Repeats the recorded questions, and fails on another answer.
    fn assert_repeated_by(&self, run: &Run) -> Result<()> {
        let commands: Vec<_> = self.commands.iter().map(|(it, _)| it.clone()).collect();
        let users: Vec<_> = self.frames.iter().map(|it| &*it.name).collect();
        let now = Self::read(run, &commands, &users)?;
        let [then, now] = [self, &now].map(serde_json::to_value);
        assert_contains(&now?, &then?, "");
        Ok(())
    }
}

/// Removes what depends on the date, on background work or on the node's port.
fn remove_changing_parts(value: &mut Value) {
    const ERASURE: [&str; 6] = [
        "stage",
        "waiting_for",
        "overdue",
        "hidden_ms",
        "removed_ms",
        "purged_ms",
    ];
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !ERASURE.contains(&name.as_str()));
            // A pending webhook becomes a dead letter after a week.
            if let Some(pending) = fields.remove("pending").and_then(|it| it.as_u64()) {
                let dead = fields.remove("dead_letters").and_then(|it| it.as_u64());
                fields.insert("queued".into(), dead.map(|dead| dead + pending).into());
            }
            fields.values_mut().for_each(remove_changing_parts);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_changing_parts),
        Value::String(text) => drop(text.drain(..text.find("/v1/media/").unwrap_or(0))),
        _ => {}
    }
}

/// Compares two JSON values, of which the newer one may have further fields.
fn assert_contains(now: &Value, then: &Value, path: &str) {
    match (now, then) {
        (Value::Object(_), Value::Object(fields)) => {
            for (name, field) in fields {
                assert_contains(&now[name], field, &format!("{path}/{name}"));
            }
        }
        (Value::Array(now), Value::Array(then)) if now.len() == then.len() => {
            let label = then.first().and_then(Value::as_str).unwrap_or_default();
            for (at, (now, then)) in now.iter().zip(then).enumerate() {
                assert_contains(now, then, &format!("{path}/{label}[{at}]"));
            }
        }
        // The releases parsed JSON numbers inexactly, so the last bit of a recorded fraction can be wrong.
        (Value::Number(new), Value::Number(old)) if new.is_f64() && old.is_f64() => {
            let [new, old] = [new, old].map(|it| it.as_f64().map_or(0, f64::to_bits));
            assert!(new.abs_diff(old) <= 1, "{now} is not {then} at {path}");
        }
        _ => assert_eq!(now, then, "at {path}"),
    }
}

fn recording(release: &str) -> Recording {
    crate::read_json(release, "features")
}

/// The texts of the messages in the output of `history`, `e2ee history` or `listen`.
fn texts(output: &[Value]) -> Vec<&str> {
    let events = output.iter().map(|line| line.get("event").unwrap_or(line));
    let texts = events.filter_map(|event| event["message"]["content"]["text"].as_str());
    texts.collect()
}

fn assert_file_is_served(run: &Run, app: &str) -> Result<()> {
    let files = run.chatctl(&format!("--as alice@{app} media list"))?;
    let url = files[0]["url"].as_str().context("a file has a URL")?;
    run.chatctl(&format!("--as bob@{app} media download {url} {app}.txt"))?;
    let copy = fs::read_to_string(run.node.folder().join(format!("{app}.txt")))?;
    assert_eq!(copy, FILE);
    Ok(())
}

/// Finalizes the node, and changes a stored message and a stored group across a crash.
fn assert_accepts_writes(run: &mut Run, app: &str) -> Result<()> {
    run.chatctl("cluster finalize")?;
    let history = format!("--as bob@{app} history group:hikers");
    let before = run.chatctl(&history)?;
    let own = |it: &&Value| it["senderName"] == "alice" && it["message"].is_object();
    let first = before.iter().find(own).context("alice has written")?;
    let id = first["msgId"].as_str().context("an event has an id")?;
    // After a reaction at feature level 3, only the members' inboxes know this message's text.
    run.chatctl(&format!(
        "--as alice@{app} send group:hikers added --thread {id}"
    ))?;
    let thread = run.chatctl(&format!("--as bob@{app} thread show group:hikers {id}"))?;
    assert_eq!(texts(&thread), ["welcome", "added"]);
    run.chatctl(&format!("--as alice@{app} pin group:hikers {id}"))?;
    let pins = run.chatctl(&format!("--as bob@{app} pins group:hikers"))?;
    assert_eq!(texts(&pins).last(), Some(&"welcome"));
    run.chatctl(&format!("--as alice@{app} edit group:hikers {id} changed"))?;
    run.node.kill();
    run.node.restart()?;
    run.wait_for(&history, |now| {
        let now = texts(now);
        now.contains(&"changed") && now.contains(&"added") && now.len() == texts(&before).len() + 1
    })
}

#[test]
fn a_standalone_node_answers_as_the_release_did_and_accepts_writes() -> Result<()> {
    for release in RELEASES {
        let mut run = Run::standalone(&Build::current()?, release, &[])?;
        recording(release).standalone.assert_repeated_by(&run)?;
        for app in ["flushed", "logged"] {
            assert_file_is_served(&run, app)?;
            assert_accepts_writes(&mut run, app)?;
        }
    }
    Ok(())
}

#[test]
fn a_file_of_level_six_ends_with_its_message_after_the_finalization() -> Result<()> {
    let quick = ["media.upload_timeout_s=1"];
    let run = Run::standalone(&Build::current()?, "3b3db29e", &quick)?;
    run.chatctl("cluster finalize")?;
    for app in ["flushed", "logged"] {
        let history = run.chatctl(&format!("--as alice@{app} history bob"))?;
        let has_file = |it: &&Value| it["message"]["content"]["media"].is_object();
        let sent = history.iter().find(has_file).context("a file was sent")?;
        let id = sent["msgId"].as_str().context("an event has an id")?;
        assert_file_is_served(&run, app)?;
        run.chatctl(&format!("--as alice@{app} delete bob {id} --everyone"))?;
        run.wait_for(&format!("--as alice@{app} media list"), <[_]>::is_empty)?;
    }
    Ok(())
}

#[test]
fn a_restored_backup_answers_as_the_release_did_and_accepts_writes() -> Result<()> {
    for release in RELEASES {
        let mut run = Run::restored(&Build::current()?, release)?;
        recording(release).restored.assert_repeated_by(&run)?;
        assert_file_is_served(&run, "flushed")?;
        assert_accepts_writes(&mut run, "flushed")?;
    }
    Ok(())
}

#[test]
fn an_erasure_keeps_the_later_files_of_a_release_that_may_still_run() -> Result<()> {
    let run = Run::prepare(&Build::current()?, Options::default())?;
    unpack("c17f8750", "backup", &run.path("backup"));
    let (backup, media) = (run.path("backup"), run.path("media"));
    let run = run.open(&[
        &format!("restore.url={}", backup.display()),
        &format!("media.url={}", media.display()),
    ])?;
    run.chatctl("cluster finalize")?;
    // The source has no lease, so nothing shows that it still runs.
    let later = Address {
        user: UserId::of("flushed", "bob").0,
        id: 1,
        secret: 1,
    };
    let later = media.join(format!("files/{later}"));
    fs::create_dir_all(media.join("files"))?;
    fs::write(&later, "uploaded at the source")?;
    run.chatctl("user erase bob --app flushed --messages --yes")?;
    run.node.wait_for_log("an erased user's data is removed")?;
    ensure!(later.exists());
    run.chatctl("cluster promote --yes")?;
    until("the promotion removes the file", || !later.exists());
    Ok(())
}

#[test]
fn a_member_answers_as_the_release_did_and_changes_its_topology() -> Result<()> {
    for release in RELEASES {
        let run = Run::member(&Build::current()?, release)?;
        recording(release).member.assert_repeated_by(&run)?;
        run.chatctl("cluster finalize")?;
        let settings = run.chatctl("cluster settings moves_per_node=5")?;
        assert_eq!(settings[0]["moves_per_node"], 5);
    }
    Ok(())
}

#[test]
fn chatctl_resumes_at_its_cursor_and_sends_its_queue() -> Result<()> {
    for release in RELEASES {
        let run = Run::standalone(&Build::current()?, release, &[])?;
        let resumed = run.chatctl("--as frank@logged listen --until-now")?;
        assert_eq!(texts(&resumed), ["after the cursor"]);

        let history = "--as frank@logged history grace";
        ensure!(!texts(&run.chatctl(history)?).contains(&UNSENT));
        let mut chat = run.command("--as grace@logged chat frank");
        let mut chat = chat.stdin(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let arrived = run.wait_for(history, |now| texts(now).contains(&UNSENT));
        drop(chat.stdin.take());
        ensure!(chat.wait()?.success());
        arrived?;
    }
    Ok(())
}

#[test]
fn chatctl_decrypts_with_its_stored_keys() -> Result<()> {
    for release in RELEASES {
        let run = Run::standalone(&Build::current()?, release, &[])?;
        for app in ["flushed", "logged"] {
            let mut expected = vec!["already read", "not yet read", "in the next epoch"];
            let history =
                |user, with| run.chatctl(&format!("--as {user}@{app} e2ee history {with}"));
            assert_eq!(texts(&history("bob", "alice")?), expected);
            run.chatctl(&format!("--as bob@{app} e2ee update-keys alice"))?;
            run.chatctl(&format!("--as bob@{app} e2ee send alice answer"))?;
            expected.push("answer");
            let of_alice = format!("--as alice@{app} e2ee history bob");
            run.wait_for(&of_alice, |now| texts(now) == expected)?;
        }
    }
    Ok(())
}
