//! Tests that a restore repeats the revocations, bans and deletions that followed its backup.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};
use chat_client::{Client, Config, Token};
use chat_tests::{
    members::{Members, advises},
    node::Node,
    programs::copy_directory,
    scratch,
    wait::{TIMEOUT, until},
};
use serde_json::{Value, json};

use super::{
    KEY, REPLACEMENT, SHORT_LEASE, erase, files_below, integrity::corrupt, manual::Manual,
    media::upload, refuses_to_start, with_api,
};
use crate::apps::backend::{Api, admin, message, one_node, text};
use crate::apps::json_client::User;

fn names(api: &Api, path: &str, field: &str) -> Vec<String> {
    let mut names: Vec<_> = api
        .all(path)
        .iter()
        .map(|it| it[field].to_string())
        .collect();
    names.sort();
    names
}

fn lists(destination: &Path) -> Vec<PathBuf> {
    let mut all = files_below(destination).unwrap_or_default();
    all.retain(|it| {
        it.to_str()
            .is_some_and(|it| it.contains("/removals/") && !it.contains('#'))
    });
    all
}

fn is_stored(destination: &Path, words: &str) -> bool {
    let has_words = |it: &PathBuf| fs::read_to_string(it).is_ok_and(|it| it.contains(words));
    lists(destination).iter().any(has_words)
}

/// Creates a group of ann, and returns its path.
fn create(api: &Api, id: &str, permissions: &Value) -> String {
    let group = json!({
        "name": id, "external_id": id, "owner": "ann", "members": ["bob", "cat", "dan"], "permissions": permissions,
    });
    format!("/groups/{}", text(&api.post("/groups", group)["id"]))
}

/// Starts a stopped node as a disk snapshot.
fn start_as_snapshot(node: &mut Node, api: &Api) -> Result<()> {
    let data = node.data().to_string_lossy().into_owned();
    api.chatctl(node, &["inspect", &data, "--restored"]);
    node.restart()
}

#[test]
fn a_node_without_the_key_stores_a_ban_without_its_texts() -> Result<()> {
    let folder = scratch::folder()?;
    let [destination, keys] = ["backups", "keys"].map(|it| folder.path().join(it));
    fs::write(&keys, KEY)?;
    let url = format!("backup.url={}", destination.display());
    let (mut node, api) = one_node(folder.path(), &[&url]);
    node.kill();
    node.launch_with(&[&format!("backup.encryption_keys_file={}", keys.display())])?;
    node.wait_ready(TIMEOUT)?;
    let group = create(&api, "club", &json!({}));
    api.chatctl(&node, &["backup", "create"]);

    node.kill();
    node.launch_with(&[])?;
    node.wait_ready(TIMEOUT)?;
    api.put(
        &format!("{group}/members/cat/sanctions/ban"),
        json!({"reason": "a private reason"}),
    );
    until("the ban is stored", || is_stored(&destination, "sanction"));
    ensure!(!is_stored(&destination, "a private reason"));
    Ok(())
}

#[test]
fn a_repeated_removal_spares_what_is_newer_although_its_creation_is_not_recorded() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let (mut node, api) = with_api(manual.backing_up(&members))?;
    let [deleted, kept] = ["deleted", "kept"].map(|it| create(&api, it, &json!({})));
    let webhook = json!({"url": "http://127.0.0.1:1/", "events": ["message.created"]});
    api.put("/webhooks/hook", webhook.clone());
    manual.run(&node, "chatctl backup create")?;
    api.put(&format!("{deleted}/members/cat/sanctions/ban"), json!({}));
    for path in [
        format!("{deleted}/members/bob"),
        deleted.clone(),
        format!("{kept}/members/bob"),
        "/webhooks/hook".to_owned(),
    ] {
        api.ok("DELETE", &path, Value::Null);
    }
    node.terminate()?;
    let removals = lists(manual.folder());
    ensure!(!removals.is_empty());

    node.restart()?;
    create(&api, "deleted", &json!({}));
    api.post(&format!("{kept}/members"), json!({"members": ["bob"]}));
    api.put("/webhooks/hook", webhook);
    node.terminate()?;
    let mut creations = lists(manual.folder());
    creations.retain(|it| !removals.contains(it));
    creations.iter().try_for_each(fs::remove_file)?;

    start_as_snapshot(&mut node, &api)?;
    for group in [deleted, kept] {
        assert_eq!(api.all(&format!("{group}/members")).len(), 4);
    }
    assert_eq!(api.all("/webhooks").len(), 1);
    ensure!(!node.data().join("UNREPEATED_REMOVALS").exists());
    Ok(())
}

#[test]
fn a_restore_removes_a_former_owner_invents_no_new_one_and_lets_an_ended_ban_end() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let (mut old, api) = with_api(manual.backing_up(&members))?;
    let open = create(&api, "open", &json!({"open": true}));
    let managed = create(&api, "managed", &json!({"manage": "backend"}));
    let [passed, orphaned, muting] =
        ["passed", "orphaned", "muting"].map(|it| create(&api, it, &json!({})));
    manual.run(&old, "chatctl backup create")?;
    api.post(&format!("{orphaned}/members"), json!({"members": ["eve"]}));
    for (group, owner) in [
        (&open, "bob"),
        (&managed, "cat"),
        (&passed, "dan"),
        (&orphaned, "eve"),
    ] {
        api.put(
            &format!("{group}/members/{owner}"),
            json!({"role": "owner"}),
        );
        api.put(&format!("{group}/members/ann/sanctions/ban"), json!({}));
    }
    let mute =
        |lift| json!({"opId": "", "group": muting[8..], "user": {"name": "bob"}, "lift": lift});
    User::connect(&old, "ann", 1).must("groupSanction", mute(false));
    let ban = |user| format!("{open}/members/{user}/sanctions/ban");
    api.put(&ban("cat"), json!({}));
    api.ok("DELETE", &ban("cat"), Value::Null);
    api.put(&ban("dan"), json!({"duration_seconds": 1}));
    let sanctions = format!("{open}/sanctions");
    until("the short ban ends", || api.all(&sanctions).len() == 1);
    old.terminate()?;

    let (new, api) = with_api(manual.restoring(&members))?;
    assert_eq!(
        names(&api, &format!("{open}/members"), "name"),
        [r#""bob""#]
    );
    assert_eq!(api.all(&sanctions).len(), 1);
    for user in ["cat", "dan"] {
        User::connect(&new, user, 1).must("groupJoin", json!({"opId": "", "externalId": "open"}));
    }
    let owners = [managed, passed, orphaned].map(|group| {
        let mut members = api.all(&format!("{group}/members"));
        assert_eq!(members.len(), 3);
        members.retain(|it| it["role"] == "owner");
        Vec::from_iter(members.into_iter().map(|mut it| it["name"].take()))
    });
    assert_eq!(json!(owners), json!([["cat"], ["dan"], []]));
    User::connect(&new, "ann", 1).must("groupSanction", mute(true));
    ensure!(!new.data().join("UNREPEATED_REMOVALS").exists());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_refuses_the_tokens_and_the_members_that_came_and_went_after_its_backup()
-> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let key = members.folder().join("signing-key.pem");
    fs::write(
        &key,
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519)?.serialize_pem(),
    )?;
    let key = format!("api.signing_key_file={}", key.display());
    let (mut old, api) = with_api(manual.backing_up(&members).set(&[&key]))?;
    let open = create(&api, "open", &json!({"open": true}));
    manual.run(&old, "chatctl backup create")?;
    let sign_in = async |node: &Node, token: &Value, device| {
        let token = Token::Fixed(text(&token["token"]).into());
        let config = Config::new(node.websocket().parse()?, token, device);
        anyhow::Ok(Client::connect(config).await.map(drop)?)
    };
    // The backup has bob, and lacks eve.
    let [of_bob, of_eve, unused] = [("bob", 600), ("eve", 600), ("eve", 700)].map(|(user, ttl)| {
        api.post(
            &format!("/users/{user}/tokens"),
            json!({"ttl_seconds": ttl}),
        )
    });
    for token in [&of_bob, &of_eve] {
        sign_in(&old, token, 7).await?;
    }
    api.ok("DELETE", "/users/bob/devices/7", Value::Null);
    let mut eve = User::connect(&old, "eve", 1);
    eve.must("deviceRevoke", json!({"device": "7"}));
    let join = json!({"opId": "", "externalId": "open"});
    eve.must("groupJoin", join.clone());
    api.ok("DELETE", &format!("{open}/members/eve"), Value::Null);
    drop(eve);
    old.terminate()?;

    let (new, api) = with_api(manual.restoring(&members).set(&[&key]))?;
    let mut eve = User::connect(&new, "eve", 1);
    assert_contains!(eve.ask("groupJoin", join).to_string(), "you were removed");
    api.post(&format!("{open}/members"), json!({"members": ["eve"]}));
    for token in [&of_bob, &of_eve] {
        assert_contains!(
            sign_in(&new, token, 8).await.unwrap_err().to_string(),
            "revoked"
        );
    }
    ensure!(!new.data().join("UNREPEATED_REMOVALS").exists());
    sign_in(&new, &unused, 8).await
}

#[test]
fn a_promotion_repeats_only_the_bans_that_the_copy_has_not_repeated() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let (mut source, api) = with_api(manual.backing_up(&members).set(&[SHORT_LEASE]))?;
    manual.run(&source, "chatctl backup create")?;
    let users = ["lifted", "banned-again"];
    let ban = |user| format!("/users/{user}/sanctions/ban");
    for user in users {
        api.put(&ban(user), json!({}));
    }
    until("the bans are stored", || {
        is_stored(manual.folder(), users[1])
    });
    let (copy, at_copy) = with_api(manual.restoring(&members))?;
    let is_banned = |user| !at_copy.all(&format!("/users/{user}/sanctions")).is_empty();
    assert_eq!(users.map(is_banned), [true, true]);
    for user in users {
        at_copy.ok("DELETE", &ban(user), Value::Null);
    }
    api.put(&ban(users[1]), json!({}));
    source.terminate()?;
    manual.run(&copy, "chatctl cluster promote --yes")?;
    assert_eq!(users.map(is_banned), [false, true]);
    Ok(())
}

#[test]
fn a_copy_stores_its_removals_after_a_restart_and_they_end_with_the_backups() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let options = manual.backing_up(&members).set(&[SHORT_LEASE]);
    let (mut source, api) = with_api(options.clone())?;
    api.put("/users/bob", json!({}));
    erase(&api, "forgotten");
    until("the name is free", || {
        api.all("/erasures")[0]["stage"] == "removed"
    });
    manual.run(&source, "chatctl backup create")?;
    for user in ["forgotten", "newcomer"] {
        api.ok("DELETE", &format!("/users/{user}/tokens"), Value::Null);
    }
    source.terminate()?;
    ensure!(is_stored(manual.folder(), "newcomer") && !is_stored(manual.folder(), "forgotten"));

    let restore = format!("restore.url={}", manual.folder().display());
    let (mut copy, api) = with_api(options.set(&[&restore]))?;
    api.ok("DELETE", "/users/bob/devices/7", Value::Null);
    until("the removal waits", || {
        copy.metric("chatd_backup_removals_waiting")
            .is_ok_and(|it| it > 0.0)
    });
    copy.kill();
    copy.restart()?;
    manual.run(&copy, "chatctl cluster promote --yes")?;
    until("the removal is stored", || {
        is_stored(manual.folder(), r#""device":7"#)
    });
    drop(copy);

    // The restored cluster has made no backup, so its source deletes its lists once its lease is gone.
    fs::remove_dir_all(manual.folder().join("owners"))?;
    source.restart()?;
    let backup = admin(&source, "GET", "/v1/backups", &Value::Null).1;
    let delete = format!(
        "chatctl backup delete {}",
        text(&backup["backups"][0]["id"])
    );
    manual.run(&source, &delete)?;
    let left = lists(manual.folder());
    ensure!(left.is_empty(), "{left:?}: {}", source.log());
    Ok(())
}

#[test]
fn a_snapshot_reports_that_it_precedes_the_lists_and_keeps_the_later_backup() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let (mut node, api) = with_api(manual.backing_up(&members).set(&[SHORT_LEASE, REPLACEMENT]))?;
    let snapshot = members.folder().join("snapshot");
    node.kill();
    copy_directory(node.data(), &snapshot)?;
    node.restart()?;
    manual.run(&node, "chatctl backup create")?;
    node.kill();
    fs::remove_dir_all(node.data())?;
    copy_directory(&snapshot, node.data())?;
    start_as_snapshot(&mut node, &api)?;
    advises(&node, &["UNREPEATED_REMOVALS"])?;

    node.wait_for_log("retention is paused")?;
    let backups_after = |command: &str| {
        manual.run(
            &node,
            &format!("{command} chatctl backup create --keep-last 1"),
        )?;
        let list = admin(&node, "GET", "/v1/backups", &Value::Null).1;
        anyhow::Ok(list["backups"].as_array().map(Vec::len))
    };
    assert_eq!(backups_after("")?, Some(2));
    assert_eq!(
        backups_after("chatctl cluster retention --resume --yes;")?,
        Some(1)
    );
    Ok(())
}

#[test]
fn a_restore_repeats_the_removals_that_were_not_undone_unless_it_is_told_not_to() {
    let folder = scratch::folder().unwrap();
    let (folder, keys) = (folder.path(), folder.path().join("keys"));
    fs::write(&keys, KEY).unwrap();
    let keys = format!("backup.encryption_keys_file={}", keys.display());
    let destination = folder.join("destination");
    let [backup, restore] =
        ["backup", "restore"].map(|it| format!("{it}.url={}", destination.display()));
    let (mut old, api) = one_node(folder, &[SHORT_LEASE, &backup, &keys]);
    let request = json!({"app": "default", "name": "leaked", "scopes": ["all"]});
    let key = admin(&old, "POST", "/v1/api-keys", &request).1;
    let new_group = |name| {
        let group = json!({"name": name, "owner": "ann", "members": ["bob", "cat", "dan", "eve"]});
        text(&api.post("/groups", group)["id"]).to_owned()
    };
    let [kept, deleted] = ["kept", "deleted"].map(new_group);
    let webhook = json!({"url": "http://127.0.0.1:1/", "events": ["message.created"]});
    api.put("/webhooks/old", webhook.clone());
    let sent = api.post("/messages", message("ann", "bob", "regretted"));
    let mut ann = User::connect(&old, "ann", 1);
    drop(User::connect(&old, "bob", 7));
    api.chatctl(&old, &["backup", "create"]);

    let members = format!("/groups/{kept}/members");
    let history = "/users/ann/conversations/user:bob/messages";
    let delete = |path: &str| api.ok("DELETE", path, Value::Null);
    let revoke = format!("/v1/api-keys/{}", text(&key["id"]));
    assert_eq!(admin(&old, "DELETE", &revoke, &Value::Null).0, 200);
    delete("/webhooks/old");
    // A new webhook of that name does not bring the deleted one back.
    api.put("/webhooks/old", webhook);
    delete(&format!("/groups/{deleted}"));
    delete("/users/bob/devices/7");
    delete(&format!("{history}/{}", text(&sent["id"])));
    // A client removes a member, and another one returns.
    let cat = api.put("/users/cat", json!({}))["id"].take();
    ann.must(
        "groupRemove",
        json!({"opId": "", "group": kept, "members": [cat]}),
    );
    delete(&format!("{members}/dan"));
    api.post(&members, json!({"members": ["dan"]}));
    api.put(&format!("{members}/eve/sanctions/ban"), json!({}));
    api.put("/users/newcomer/sanctions/ban", json!({"reason": "spam"}));
    api.put("/users/dan/sanctions/ban", json!({}));
    delete("/users/dan/sanctions/ban");
    api.chatctl(&old, &["app", "suspend", "shop"]);
    drop(ann);
    old.terminate().unwrap();
    let is_readable = |it: &_| fs::read_to_string(it).is_ok_and(|it| it.contains("newcomer"));
    assert!(!files_below(&destination).unwrap().iter().any(is_readable));

    let (new, api) = one_node(folder, &[&restore, &keys]);
    let leaked = Api {
        key: text(&key["key"]).into(),
        ..api.clone()
    };
    assert_eq!(leaked.call("GET", "/groups", &Value::Null).0, 401);
    assert!(api.all("/webhooks").is_empty());
    assert_eq!(names(&api, "/groups", "name"), [r#""kept""#]);
    assert_eq!(api.all(&members).len(), 3);
    assert!(api.get(&members).to_string().contains("dan"));
    assert_eq!(api.all(&format!("/groups/{kept}/sanctions")).len(), 1);
    assert_eq!(
        names(&api, "/users/newcomer/sanctions", "reason"),
        [r#""spam""#]
    );
    assert!(api.all("/users/dan/sanctions").is_empty());
    assert!(api.all("/users/bob/devices").is_empty());
    assert!(!new.data().join("UNREPEATED_REMOVALS").exists());
    until("the message is deleted", || {
        !api.get(history).to_string().contains("regretted")
    });
    let shop = Api {
        app: "shop".into(),
        ..api.clone()
    };
    assert_eq!(
        shop.call("POST", "/messages", &message("ann", "bob", "hi"))
            .0,
        403
    );
    drop(new);

    let (_undone, api) = one_node(folder, &[&restore, &keys, "restore.repeat_removals=false"]);
    assert_eq!((api.all("/groups").len(), api.all(&members).len()), (2, 5));
    assert_eq!(api.all("/users/bob/devices").len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_file_stays_deleted_and_the_lists_of_removals_end_with_the_backups() -> Result<()>
{
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let (node, _) = with_api(manual.backing_up(&members))?;
    upload(&manual, &node, "ann", "note.txt", b"note")?;
    manual.run(&node, "chatctl backup create")?;
    let (ann, _events) = node.connect("ann").await?;
    ann.media_delete(ann.media_list(0).await?.files[0].id)
        .await?;
    let lists = || lists(manual.folder());
    until("the removal is stored", || !lists().is_empty());
    let (restored, _) = with_api(manual.restoring(&members))?;
    let (ann, _events) = restored.connect("ann").await?;
    ensure!(ann.media_list(0).await?.files.is_empty());

    // An unreadable list counts only if it is clearly newer than the backup.
    let list = lists().remove(0);
    let name = list.file_name().unwrap_or_default().to_string_lossy();
    let (unix_ms, hash) = name.split_once('-').unwrap_or_default();
    let later = list.with_file_name(format!("{}-{hash}", unix_ms.parse::<u64>()? + 1_000));
    fs::copy(&list, &later)?;
    corrupt(&later)?;
    manual.fails(&node, "chatctl backup verify", 5, "the list of removals")?;
    refuses_to_start(manual.restoring(&members), "the list of removals")?;

    let backup = super::last_success(&node).await?.backup;
    manual.run(&node, &format!("chatctl backup delete {backup}"))?;
    ensure!(lists().is_empty());
    Ok(())
}

#[test]
fn a_replaced_url_stays_unused_although_the_node_crashes_while_its_share_is_not_mounted()
-> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let (mut old, api) = with_api(manual.backing_up(&members))?;
    let set = |name: &str, port: u16| {
        let webhook =
            json!({"url": format!("http://127.0.0.1:{port}/"), "events": ["message.created"]});
        api.put(&format!("/webhooks/{name}"), webhook);
    };
    set("returned", 1);
    set("moved", 1);
    manual.run(&old, "chatctl backup create")?;
    let unmounted = members.folder().join("unmounted");
    fs::rename(manual.folder(), &unmounted)?;
    for (name, port) in [("returned", 2), ("returned", 1), ("moved", 2)] {
        set(name, port);
    }
    api.put("/users/eve/sanctions/ban", json!({}));
    let waiting = old.data().join("REMOVALS_WAITING");
    old.kill();
    ensure_contains!(fs::read_to_string(&waiting)?, "is_ban");
    drop(fs::remove_dir_all(manual.folder()));
    fs::rename(unmounted, manual.folder())?;
    old.restart()?;
    until("the removals are stored", || !waiting.exists());

    let (new, api) = with_api(manual.restoring(&members))?;
    let url = |name: &str| api.get(&format!("/webhooks/{name}"))["url"].take();
    assert_eq!(
        [url("returned"), url("moved")],
        ["http://127.0.0.1:1/", "replaced://"]
    );
    assert_eq!(api.all("/users/eve/sanctions").len(), 1);
    let failures = fs::read_to_string(new.data().join("UNREPEATED_REMOVALS"))?;
    ensure_contains!(failures, "moved", "set it again");
    ensure!(!new.log().contains("the restore is complete"));
    advises(&new, &["UNREPEATED_REMOVALS"])
}
