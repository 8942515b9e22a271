//! Tests backups and restores around the import of an app.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use chat_tests::{members::Members, scratch};
use serde_json::{Value, json};

use super::{erase, manual::Manual, with_api};
use crate::apps::backend::{Api, message, one_node};

#[test]
fn a_backup_from_the_middle_of_an_import_restores_the_other_apps() -> Result<()> {
    let folder = scratch::folder()?;
    let (source, api) = one_node(folder.path(), &[]);
    api.post("/messages", message("ann", "bob", "hello"));
    let file = &folder.path().join("app.jsonl").display().to_string();
    api.chatctl(&source, &["export", file]);
    let lines = fs::read_to_string(file)?;
    let header: Value = serde_json::from_str(lines.lines().next().context("no header")?)?;

    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let (mut old, api) = with_api(manual.backing_up(&members))?;
    api.post(
        "/move/import",
        json!({"step": "lock", "cut": header["cut"]}),
    );
    manual.run(&old, "chatctl backup create")?;
    api.chatctl(&old, &["import", file]);
    api.put("/users/ann/sanctions/ban", json!({}));
    erase(&api, "bob");
    old.terminate()?;

    let (new, api) = with_api(manual.restoring(&members))?;
    let unrepeated = fs::read_to_string(new.data().join("UNREPEATED_REMOVALS"))?;
    ensure!(
        unrepeated.contains("during the app's import"),
        "{unrepeated}"
    );
    let rights = &header["rights"];
    let finish = json!({"step": "finish", "cut": header["cut"], "rights": rights});
    let (_, refusal) = api.call("POST", "/move/import", &finish);
    ensure!(refusal.to_string().contains("begin again"), "{refusal}");
    let (status, users) = api.call("GET", "/users", &Value::Null);
    ensure!(status == 503, "{users}");
    let other = Api {
        app: "other".into(),
        ..api
    };
    other.post("/messages", message("cat", "dan", "served"));
    Ok(())
}
