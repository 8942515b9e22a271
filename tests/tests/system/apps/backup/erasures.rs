//! Tests that a restore applies the erasures that followed its backup or its disk snapshot.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use chat_tests::{
    node::binary,
    programs::{copy_directory, exits, output},
    scratch,
    wait::until,
};
use serde_json::{Value, json};

use super::{REPLACEMENT, SHORT_LEASE, UNRELATED, files_below, integrity::corrupt};
use crate::apps::backend::{Api, message, one_node, text};

/// The messages that bob has with a user, as one text.
fn conversation(api: &Api, with: &Value) -> String {
    let path = format!("/users/bob/conversations/{}/messages", text(with));
    api.get(&path).to_string()
}

/// The stored list of erasures that names a user.
fn list_with(destination: &Path, user: &Value) -> Option<PathBuf> {
    let files = files_below(destination).unwrap_or_default().into_iter();
    let lists = files.filter(|it| it.parent().unwrap().ends_with("erasures"));
    let mut complete = lists.filter(|it| !it.to_string_lossy().contains('#'));
    complete.find(|it| fs::read_to_string(it).is_ok_and(|it| it.contains(text(user))))
}

/// Checks that a verification without a node finds a corrupt list.
fn finds_corrupt_list(setting: &str) {
    let mut verify = Command::new(binary("chatd").unwrap());
    let verified = output(verify.args(["--verify-backup", "--set", setting]));
    exits(verified.unwrap(), 5, &["corrupt list of erasures"]).unwrap();
}

#[test]
fn a_disk_snapshot_revives_nobody_and_a_corrupt_list_is_reported_and_written_again() {
    let folder = scratch::folder().unwrap();
    let (folder, destination) = (folder.path(), folder.path().join("destination"));
    let backup = format!("backup.url={}", destination.display());
    let (mut node, api) = one_node(folder, &[SHORT_LEASE, &backup]);
    api.post("/messages", message("ann", "bob", "from-ann"));
    let id = api.put("/users/ann", json!({}))["id"].clone();
    until("bob has the message", || {
        conversation(&api, &id).contains("from-ann")
    });
    api.chatctl(&node, &["backup", "create"]);
    node.kill();
    let snapshot = folder.join("snapshot");
    copy_directory(node.data(), &snapshot).unwrap();
    node.restart().unwrap();
    api.chatctl(&node, &["user", "erase", "ann", "--messages", "--yes"]);
    until("the erasure is stored", || {
        list_with(&destination, &id).is_some()
    });
    let list = list_with(&destination, &id).unwrap();
    let intact = fs::read(&list).unwrap();
    corrupt(&list).unwrap();
    api.chatctl(&node, &["backup", "create"]);
    assert_eq!(fs::read(&list).unwrap(), intact);

    for is_marked in [true, false] {
        node.kill();
        fs::remove_dir_all(node.data()).unwrap();
        copy_directory(&snapshot, node.data()).unwrap();
        if is_marked {
            node.mark_restored().unwrap();
            let unmounted = folder.join("unmounted");
            fs::rename(&destination, &unmounted).unwrap();
            assert!(node.restart().is_err());
            assert!(node.log().contains("holds nothing of this cluster"));
            fs::rename(&unmounted, &destination).unwrap();

            corrupt(&list).unwrap();
            finds_corrupt_list(&backup);
            assert!(node.restart().is_err());
            assert!(node.log().contains("corrupt list of erasures"));
            fs::write(&list, &intact).unwrap();
        }
        node.restart().unwrap();
        let is_hidden = || !conversation(&api, &id).contains("from-ann");
        assert!(!is_marked || is_hidden());
        until("the erasure is applied", is_hidden);
        assert_eq!(fs::read(&list).unwrap(), intact);
    }

    // An erasure that is written below a share that is not mounted does not count as stored.
    fs::rename(&destination, folder.join("unmounted")).unwrap();
    api.chatctl(&node, &["user", "erase", "bob", "--yes"]);
    until("the node misses its backups", || {
        node.log().contains("have vanished")
    });
}

#[test]
fn a_restore_erases_again_whom_the_cluster_or_its_successor_erased_after_the_backup() {
    let folder = scratch::folder().unwrap();
    let (folder, destination) = (folder.path(), folder.path().join("destination"));
    let [backup, restore] =
        ["backup", "restore"].map(|it| format!("{it}.url={}", destination.display()));
    let (mut node, mut api) = one_node(folder, &[SHORT_LEASE, &backup]);
    let people = ["ann", "cat", "dan"];
    let ids = people.map(|name| {
        api.post("/messages", message(name, "bob", &format!("from-{name}")));
        api.put(&format!("/users/{name}"), json!({}))["id"].clone()
    });
    api.chatctl(&node, &["backup", "create"]);

    let (unrelated, its_api) = one_node(folder, &[SHORT_LEASE, &backup, UNRELATED]);
    its_api.put("/users/dan", json!({}));
    its_api.chatctl(&unrelated, &["user", "erase", "dan", "--messages", "--yes"]);
    until("the erasure of an unrelated cluster is stored", || {
        list_with(&destination, &ids[2]).is_some()
    });
    drop(unrelated);

    let mut list = None;
    for (erased, name) in (1..).zip(&people[..2]) {
        api.chatctl(&node, &["user", "erase", name, "--messages", "--yes"]);
        until("the erasure is stored with the backups", || {
            list = list_with(&destination, &ids[erased - 1]);
            list.is_some()
        });
        node.kill();
        (node, api) = one_node(folder, &[SHORT_LEASE, &backup, &restore, REPLACEMENT]);
        for (at, (name, id)) in people.iter().zip(&ids).enumerate() {
            let is_there = conversation(&api, id).contains(&format!("from-{name}"));
            assert_eq!(is_there, at >= erased, "{name} after {erased} erasures");
        }
        assert_eq!(api.all("/erasures").len(), erased);
    }
    node.kill();

    // Without an intact list, nothing shows that the second cluster descends from the first.
    for path in files_below(list.unwrap().parent().unwrap()).unwrap() {
        fs::write(path, "corrupt").unwrap();
    }
    finds_corrupt_list(&restore);

    // The node was stopped before it applied the erasures, and starts while the share is not mounted.
    let progress = node.data().join("RESTORE");
    let text = fs::read_to_string(&progress).unwrap();
    fs::write(&progress, text.replace("done", "erasing")).unwrap();
    fs::remove_dir_all(&destination).unwrap();
    fs::create_dir(&destination).unwrap();
    assert!(node.restart().is_err());
    assert!(node.log().contains("must apply later erasures"));
}

#[test]
fn a_receipt_waits_for_the_objects_that_an_ancestor_has_not_removed() {
    let folder = scratch::folder().unwrap();
    let (folder, destination) = (folder.path(), folder.path().join("destination"));
    let [backup, restore] =
        ["backup", "restore"].map(|it| format!("{it}.url={}", destination.display()));
    let (mut old, api) = one_node(folder, &[SHORT_LEASE, &backup, "erase.deadline_s=4"]);
    api.put("/users/ann", json!({}));
    api.chatctl(&old, &["backup", "create"]);
    let erasure = api.post("/users/ann/erasures", json!({}));
    let stage =
        |api: &Api| api.get(&format!("/erasures/{}", text(&erasure["id"])))["stage"].clone();
    until("the disks are purged", || stage(&api) == "purged");
    api.chatctl(&old, &["backup", "create", "--keep-last", "1"]);
    old.kill();
    let mut pieces = files_below(&destination).unwrap().into_iter();
    let piece = pieces.find(|it| it.to_string_lossy().contains("/segments/"));
    let left = piece.unwrap().with_extension("99");
    fs::write(&left, "a piece of the expired backup").unwrap();

    let (new, api) = one_node(folder, &[SHORT_LEASE, &backup, &restore, REPLACEMENT]);
    api.chatctl(&new, &["backup", "create"]);
    assert_eq!(stage(&api), "purged");
    fs::remove_file(left).unwrap();
    api.chatctl(&new, &["backup", "create"]);
    assert_eq!(stage(&api), "complete");
}
