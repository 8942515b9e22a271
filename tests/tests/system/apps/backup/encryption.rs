//! Tests encrypted backups: switching encryption on, rotating the key, and wrong keys.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use chat_tests::{
    members::{Members, admin, advises},
    node::Node,
    wait::until,
};

use super::{
    KEY as NEW_KEY, erase, files_below,
    integrity::corrupt,
    last_success,
    manual::{Manual, with_settings},
    media::{files, upload},
    refuses_to_start, with_api,
};
use crate::apps::backend::message;

#[tokio::test(flavor = "multi_thread")]
async fn encryption_covers_everything_and_its_key_can_be_replaced() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let (mut node, api) = with_api(manual.backing_up(&members).set(&["backup.media=true"]))?;
    api.post("/messages", message("ann", "bob", "secret"));
    upload(&manual, &node, "ann", "note.txt", b"secret")?;
    erase(&api, "cat");
    manual.run(&node, "chatctl backup create")?;
    let mut plain = files_below(manual.folder())?;
    // The count is an empty object.
    plain.retain(|it| !it.ends_with("erasure-count/1"));
    // From here on, each key must take over the only copy.
    let lost = files_below(&node.data().join("media/files"))?.remove(0);
    fs::remove_file(&lost)?;
    let address = lost.file_name().context("no name")?.to_string_lossy();

    manual.run(&node, &manual.commands("Encrypt backups"))?;
    let settings = manual.settings("Encrypt backups");
    node.kill();
    let setting = format!(
        "--set=backup.encryption_keys_file={}",
        manual.keys_file().display()
    );
    node.options_mut().arguments.push(setting.clone().into());
    node.restart()?;
    manual.run(&node, "chatctl backup create --keep-last 1 --label secret")?;
    let encrypted = files_below(manual.folder())?;
    for path in &encrypted {
        let text = format!(
            "{} {}",
            path.display(),
            String::from_utf8_lossy(&fs::read(path)?)
        );
        let leaks = ["secret", "default", &address]
            .iter()
            .any(|it| text.contains(it));
        ensure!(!leaks && !plain.contains(path), "{}", path.display());
    }

    let old_key = fs::read_to_string(manual.keys_file())?;
    let restoring = with_settings(manual.restoring(&members), &settings);
    let offline = format!(
        "chatd --set restore.url={} {setting} --verify-backup",
        manual.folder().display()
    );
    fs::write(manual.keys_file(), NEW_KEY)?;
    node.kill();
    node.restart()?;
    until("the node has looked at the stored erasures", || {
        node.log().contains("cannot be stored")
    });
    for command in ["chatctl backup verify", &offline] {
        manual.fails(&node, command, 1, "is encrypted with key")?;
    }
    refuses_to_start(restoring.clone(), "the keys file has only")?;
    refuses_to_start(manual.restoring(&members), "no key is set")?;
    ensure!(files_below(manual.folder())? == encrypted);

    fs::write(
        manual.keys_file(),
        format!("\u{feff}{NEW_KEY}\r\n# old\r\n{old_key}\r\n"),
    )?;
    // The file is back, but corrupt, and must not replace the good copy.
    fs::write(&lost, "rotten")?;
    let list = offline.replace("--verify-backup", "--list-backups");
    ensure_contains!(manual.run(&node, &list)?, "erasures need key");
    let old = last_success(&node).await?.backup;
    let script =
        format!("chatctl backup create; chatctl backup verify {old}; chatctl backup delete {old}");
    manual.run(&node, &script)?;
    fs::write(manual.keys_file(), NEW_KEY)?;
    let restored = Node::start_with(restoring)?;
    ensure!(files(&restored)? == [b"secret"]);

    corrupt(files_below(manual.folder())?.last().context("no piece")?)?;
    manual.fails(&node, &offline, 5, "is corrupt")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_not_given_up_while_its_last_copy_needs_a_missing_key() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let keys = manual.keys_file();
    let setting = format!("backup.encryption_keys_file={}", keys.display());
    fs::write(&keys, format!("{NEW_KEY}-old"))?;
    let node = Node::start_with(
        manual
            .backing_up(&members)
            .set(&["backup.media=true", &setting]),
    )?;
    upload(&manual, &node, "ann", "note.txt", b"note")?;
    manual.run(&node, "chatctl backup create")?;
    fs::remove_file(&files_below(&node.data().join("media/files"))?[0])?;
    fs::write(&keys, NEW_KEY)?;
    manual.fails(&node, "chatctl backup create", 1, "KEY_NEEDED")?;
    fs::write(&keys, format!("{NEW_KEY}\n{NEW_KEY}-old"))?;
    manual.run(
        &node,
        "chatctl backup create --keep-last 1; chatctl backup verify",
    )?;

    // If the key is lost too, backups go on once the one that needs it is deleted.
    fs::write(&keys, format!("{NEW_KEY}-newest"))?;
    manual.fails(&node, "chatctl backup create", 1, "chatctl backup delete")?;
    let last = last_success(&node).await?.backup;
    manual.run(&node, &format!("chatctl backup delete {last}"))?;
    manual.fails(&node, "chatctl backup create", 5, "1 media file")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_backup_restores_no_plain_copy_of_a_file() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let mut node = Node::start_with(manual.backing_up(&members).set(&["backup.media=true"]))?;
    upload(&manual, &node, "ann", "note.txt", b"note")?;
    manual.run(&node, "chatctl backup create")?;
    let plain = files_below(manual.folder())?;
    fs::write(manual.keys_file(), NEW_KEY)?;
    let setting = format!(
        "backup.encryption_keys_file={}",
        manual.keys_file().display()
    );
    node.kill();
    node.options_mut()
        .arguments
        .push(format!("--set={setting}").into());
    node.restart()?;
    manual.run(&node, "chatctl backup create")?;
    let mut copies = files_below(manual.folder())?;
    copies.retain(|it| !plain.contains(it) && it.to_string_lossy().contains("/media/"));
    fs::remove_file(&copies[0])?;

    let restored = Node::start_with(manual.restoring(&members).set(&[&setting]))?;
    ensure!(files(&restored).unwrap_or_default().is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn encrypted_erasures_outlast_a_missing_key_corruption_and_a_plain_list() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let setting = format!(
        "backup.encryption_keys_file={}",
        manual.keys_file().display()
    );
    let offline = format!(
        "chatd --set restore.url={} --set {setting}",
        manual.folder().display()
    );
    let set_keys = |keys: &str| {
        let new = manual.keys_file().with_extension("new");
        fs::write(&new, keys).and_then(|()| fs::rename(&new, manual.keys_file()))
    };
    let lists = || {
        let mut files = files_below(manual.folder()).unwrap_or_default();
        files.retain(|it| {
            it.parent().unwrap().ends_with("erasures") && !it.to_string_lossy().contains('#')
        });
        files
    };
    set_keys(NEW_KEY)?;
    let (mut node, api) = with_api(manual.backing_up(&members).set(&[&setting]))?;
    manual.run(&node, "chatctl backup create")?;
    let first = last_success(&node).await?.backup;

    // A rotation is undone before any backup has its key.
    set_keys(&format!("{NEW_KEY}-2\n{NEW_KEY}"))?;
    erase(&api, "ann");
    until("the erasure is stored", || !lists().is_empty());
    let list = lists().remove(0);
    set_keys(NEW_KEY)?;
    ensure_contains!(
        manual.run(&node, &format!("{offline} --list-backups"))?,
        "erasures need key"
    );
    for command in [
        "chatctl backup verify",
        &format!("{offline} --verify-backup"),
    ] {
        manual.fails(&node, command, 1, "is encrypted with key")?;
    }
    advises(&node, &["was not verified", "add the key"])?;
    manual.fails(
        &node,
        "chatctl backup create --keep-last 1",
        1,
        "its data is stored",
    )?;
    ensure!(list.exists() && admin(&node).backups().await?.backups.len() == 2);

    lists().iter().try_for_each(|it| corrupt(it))?;
    manual.run(&node, "chatctl backup create")?;
    node.kill();

    let lists = lists();
    let names: Vec<_> = lists
        .iter()
        .filter_map(|it| it.file_name()?.to_str())
        .collect();
    let plain = serde_json::json!({"ancestors": [], "erasures": [], "replaces": names}).to_string();
    fs::write(
        list.with_file_name(blake3::hash(plain.as_bytes()).to_string()),
        plain,
    )?;
    let restoring = manual
        .restoring(&members)
        .set(&[&setting, &format!("restore.backup={first}")]);
    let (_restored, api) = with_api(restoring)?;
    ensure!(api.all("/erasures").len() == 1);
    Ok(())
}
