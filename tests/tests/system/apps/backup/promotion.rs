//! Tests what a promotion may delete, and what a source does when it comes back after one.

use anyhow::{Result, ensure};
use chat_tests::{
    members::{Members, advises},
    node::Options,
    wait::until,
};
use serde_json::{Value, json};

use super::{
    REPLACEMENT, SHORT_LEASE, erase, files_below, manual::Manual, media::upload, with_api,
};
use crate::apps::backend::{Endpoint, message, text};
use crate::apps::json_client::User;

/// The settings of a source, and of a copy that shares its locations.
fn settings(members: &Members, manual: &Manual, lease: &str) -> [Options; 2] {
    let media = format!("media.url={}", members.folder().join("media").display());
    let source = manual.backing_up(members).set(&[&media, lease]);
    let restore = format!("restore.url={}", manual.folder().display());
    [source.clone(), source.set(&[&restore])]
}

fn files(members: &Members) -> usize {
    files_below(&members.folder().join("media/files")).map_or(0, |it| it.len())
}

#[test]
fn a_copy_that_has_deleted_messages_with_files_is_not_promoted_by_default() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let [source, copy] = settings(&members, &manual, SHORT_LEASE);
    let (mut source, api) = with_api(source)?;
    let mut ann = User::connect(&source, "ann", 1);
    let [first, second] = [1, 2].map(|id| {
        let group = api.post("/groups", json!({"name": "g", "owner": "ann"}))["id"].take();
        let url = ann.upload(&source, id, json!({}));
        let sent = ann.send(&group, json!({"content": {"media": {"url": url}}}));
        (group, sent)
    });
    manual.run(&source, "chatctl backup create")?;
    source.kill();

    let (mut copy, api) = with_api(copy)?;
    let promote = manual.commands("Promote a copy");
    let conversation = format!("/users/ann/conversations/{}", text(&first.0));
    let sent = format!("{conversation}/messages/{}", text(&first.1));
    api.ok("DELETE", &sent, Value::Null);
    manual.fails(&copy, &promote, 1, "has deleted 1 or more")?;
    copy.kill();
    copy.restart()?;
    manual.fails(&copy, &promote, 1, "has deleted 1 or more")?;
    api.ok(
        "DELETE",
        &format!("/groups/{}", text(&second.0)),
        Value::Null,
    );
    manual.fails(&copy, &promote, 1, "has deleted 2 or more")?;
    ensure!(files(&members) == 2);
    Ok(())
}

#[test]
fn a_copy_that_has_replaced_a_picture_is_not_promoted_by_default() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let [source, copy] = settings(&members, &manual, SHORT_LEASE);
    let (mut source, _) = with_api(source)?;
    let url = User::connect(&source, "ann", 1).upload(&source, 1, json!({}));
    let set = |url: &str| format!("chatctl --as ann profile set --avatar-url {url}");
    manual.run(&source, &set(&format!("https://chat.example{url}")))?;
    manual.run(&source, "chatctl backup create")?;
    source.kill();
    let (copy, _) = with_api(copy)?;
    manual.run(&copy, &set("https://chat.example/other.png"))?;
    let promote = manual.commands("Promote a copy");
    manual.fails(&copy, &promote, 1, "has deleted 1 or more")
}

#[test]
fn the_deletions_of_a_source_that_has_left_their_bytes_do_not_delay_a_recovery() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let [source, copy] = settings(&members, &manual, SHORT_LEASE);
    let (mut source, api) = with_api(source)?;
    let mut ann = User::connect(&source, "ann", 1);
    let url = ann.upload(&source, 1, json!({}));
    upload(&manual, &source, "bob", "note.txt", b"bob")?;
    manual.run(&source, "chatctl backup create")?;
    let stored = files_below(&members.folder().join("media/files"))?;
    let address = url.rsplit('/').next().unwrap_or_default();
    api.ok("DELETE", &format!("/files/{address}"), Value::Null);
    erase(&api, "bob");
    until("the files are removed", || files(&members) == 0);
    manual.run(&source, "chatctl backup verify")?;
    drop(ann);
    source.terminate()?;
    stored
        .iter()
        .try_for_each(|it| std::fs::write(it, "left"))?;

    let (copy, api) = with_api(copy)?;
    until("the erasure is repeated", || {
        api.all("/erasures")[0]["stage"] == "removed"
    });
    manual
        .run(&copy, &manual.commands("Promote a copy"))
        .map(drop)
}

#[test]
fn a_replaced_source_holds_its_webhooks_while_its_successor_runs_and_its_files_until_promoted()
-> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    // The successor on a busy machine renews this lease in time.
    let [source, copy] = settings(&members, &manual, "backup.lease_s=4");
    let (mut source, api) = with_api(source)?;
    let receiver = Endpoint::start(200);
    api.put(
        "/webhooks/all",
        json!({"url": receiver.url, "events": ["message.created"]}),
    );
    upload(&manual, &source, "ann", "note.txt", b"ann")?;
    manual.run(&source, "chatctl backup create")?;
    source.kill();
    let (mut successor, at_successor) = with_api(copy)?;
    let promote = manual.commands("Promote a copy");
    manual.run(&successor, &promote)?;
    until("the successor has its leases", || {
        let leases = [
            manual.folder().join("owners"),
            members.folder().join("media/owners"),
        ];
        leases.iter().all(|it| {
            files_below(it).is_ok_and(|it| {
                it.iter()
                    .filter(|it| !it.to_string_lossy().contains('#'))
                    .count()
                    == 2
            })
        })
    });

    source.restart()?;
    api.post("/messages", message("bob", "cat", "stale"));
    erase(&api, "ann");
    advises(&source, &["has replaced this one"])?;
    manual.fails(&source, &promote, 1, "may still run")?;
    source.wait_for_log("another cluster may use them")?;
    at_successor.post("/messages", message("bob", "cat", "current"));
    let has_text = |body: Value, text| body.to_string().contains(text);
    receiver.wait_for("the successor's event", |it| has_text(it.json(), "current"));
    ensure!(receiver.received().len() == 1);

    successor.kill();
    receiver.wait_for("the source's event", |it| has_text(it.json(), "stale"));
    advises(&source, &["has replaced this one"])?;
    ensure!(files(&members) == 1);
    until("the source is promoted", || {
        manual.run(&source, &promote).is_ok()
    });
    until("the file is removed", || files(&members) == 0);
    Ok(())
}

#[test]
fn a_copy_that_is_older_than_all_backups_does_not_take_over() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let [source, restoring] = settings(&members, &manual, "backup.lease_s=4");
    let (mut source, _) = with_api(source)?;
    manual.run(&source, "chatctl backup create")?;
    let (copy, _) = with_api(restoring.clone())?;
    let (replacement, _) = with_api(restoring.set(&[REPLACEMENT]))?;
    // The ID of a backup has whole seconds.
    manual.run(&source, "sleep 1; chatctl backup create --keep-last 1")?;
    source.kill();
    let promote = manual.commands("Promote a copy");
    manual.fails(&copy, &promote, 1, "restore again")?;
    manual.fails(&replacement, &promote, 1, "restore again")?;
    replacement.wait_for_log("it does not take over")?;
    advises(&replacement, &["UNREPEATED_REMOVALS"])?;
    // The first is logged at once, and the second after the lease has expired.
    until("the replacement has looked again", || {
        replacement
            .log()
            .matches("the takeover from the source")
            .count()
            > 1
    });
    ensure!(!replacement.log().contains("has replaced its source"));
    Ok(())
}
