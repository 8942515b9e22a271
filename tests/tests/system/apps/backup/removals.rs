//! Tests that a restore repeats the revocations, bans and deletions that followed its backup.

use std::fs;

use anyhow::{Result, ensure};
use chat_tests::{members::Members, scratch, wait::until};
use serde_json::{Value, json};

use super::{
    KEY, SHORT_LEASE, files_below, integrity::corrupt, manual::Manual, media::upload,
    refuses_to_start, with_api,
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
    api.put("/webhooks/old", webhook);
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
    let lists = || {
        let mut all = files_below(manual.folder()).unwrap_or_default();
        all.retain(|it| {
            it.to_str()
                .is_some_and(|it| it.contains("/removals/") && !it.contains('#'))
        });
        all
    };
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
    refuses_to_start(manual.restoring(&members), "the list of removals")?;

    let backup = super::last_success(&node).await?.backup;
    manual.run(&node, &format!("chatctl backup delete {backup}"))?;
    ensure!(lists().is_empty());
    Ok(())
}
