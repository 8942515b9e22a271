//! Tests that a restored cluster cannot harm its source, and that it replaces a source that has stopped.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use chat_admin::ClusterRole;
use chat_tests::{
    bucket::Bucket,
    members::{Members, admin, advises},
    node::{Node, Options},
    programs::copy_directory,
    wait::until,
};
use serde_json::json;

use super::{
    REPLACEMENT, SHORT_LEASE, UNRELATED, erase, files_below, last_success,
    manual::{Manual, with_settings},
    media::upload,
    with_api,
};
use crate::apps::backend::{Api, Endpoint, message};

/// A source on a busy machine renews this lease in time.
const LEASE: &str = "backup.lease_s=8";

const PROMOTE: &str = "chatctl cluster promote --yes --delete-files";

/// A node with one file each of ann and bob, and a backup.
struct Source {
    members: Members,
    manual: Manual,
    options: Options,
    node: Node,
    api: Api,
}

impl Source {
    fn start(lease: &str) -> Result<Self> {
        let members = Members::new(1, 3)?;
        let manual = Manual::new(&members);
        let media = format!("media.url={}", members.folder().join("media").display());
        let options = manual.backing_up(&members).set(&[&media, lease]);
        let (node, api) = with_api(options.clone())?;
        for user in ["ann", "bob"] {
            upload(&manual, &node, user, "note.txt", user.as_bytes())?;
        }
        manual.run(&node, "chatctl backup create")?;
        let source = Self {
            members,
            manual,
            options,
            node,
            api,
        };
        until("the leases are written", || {
            source.leases().is_ok_and(|it| it.len() == 2)
        });
        Ok(source)
    }

    /// The source's own settings, with those of a restore.
    fn restoring(&self, heading: &str) -> Options {
        with_settings(self.options.clone(), &self.manual.settings(heading))
    }

    fn replacing(&self) -> Options {
        self.restoring("Restore").set(&[REPLACEMENT])
    }

    fn locations(&self) -> [PathBuf; 2] {
        [
            self.manual.folder().into(),
            self.members.folder().join("media"),
        ]
    }

    fn leases(&self) -> Result<Vec<PathBuf>> {
        let [backups, media] = self.locations().map(|it| files_below(&it.join("owners")));
        let mut leases = [backups?, media?].concat();
        leases.retain(|it| !it.to_string_lossy().contains('#'));
        Ok(leases)
    }

    /// Everything in its locations. Of the leases, only the names count.
    fn objects(&self) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
        let mut all: BTreeMap<_, _> = self
            .leases()?
            .into_iter()
            .map(|it| (it, Vec::new()))
            .collect();
        for location in self.locations() {
            for path in files_below(&location)? {
                all.insert(path.clone(), fs::read(path)?);
            }
        }
        Ok(all)
    }

    fn files(&self) -> usize {
        files_below(&self.members.folder().join("media/files"))
            .unwrap()
            .len()
    }
}

async fn role(node: &Node) -> Result<ClusterRole> {
    Ok(admin(node).backup_report().await?.role)
}

fn until_removed(api: &Api) {
    until("the erasures are carried out", || {
        api.all("/erasures")
            .iter()
            .all(|it| it["stage"] == "removed")
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rehearsal_with_the_settings_of_its_source_changes_nothing_until_it_replaces_it()
-> Result<()> {
    let mut source = Source::start(LEASE)?;
    let (manual, receiver, own) = (&source.manual, Endpoint::start(200), Endpoint::start(200));
    let events = ["message.created", "message.before_send", "push.needed"];
    source.api.put(
        "/webhooks/all",
        json!({"url": receiver.url, "events": events}),
    );
    upload(manual, &source.node, "cat", "note.txt", b"cat")?;
    upload(manual, &source.node, "dan", "note.txt", b"dan")?;
    manual.run(
        &source.node,
        "chatctl --as cat push subscribe fcm a1b2; chatctl backup create",
    )?;
    let backup = last_success(&source.node).await?.backup;
    let (bob, _events) = source.node.connect("bob").await?;
    let file = bob.media_list(0).await?.files.pop().context("no file")?;
    manual.run(
        &source.node,
        &format!("chatctl --as bob media delete {}", file.id),
    )?;
    let is_removal = |it: &PathBuf| {
        it.to_str()
            .is_some_and(|it| it.contains("/removals/") && !it.contains('#'))
            && fs::read_to_string(it).is_ok_and(|it| it.contains(r#"{"file":"#))
    };
    until("the deletion is stored", || {
        files_below(manual.folder()).is_ok_and(|it| it.iter().any(is_removal))
    });
    let before = source.objects()?;

    let (mut copy, api) = with_api(source.restoring("Restore"))?;
    copy.kill();
    copy.restart()?;
    ensure_contains!(
        manual.run(&copy, "chatctl backup status")?,
        "is a copy",
        &backup
    );
    let download = format!(
        "chatctl --as bob media download http://{}{} lost.txt",
        copy.address(),
        &file.url[file.url.find("/v1/").context("a path")?..]
    );
    manual.fails(
        &copy,
        &format!("cd {}; {download}", copy.folder().display()),
        1,
        "it was deleted",
    )?;
    for job in ["create".to_owned(), format!("delete {backup}")] {
        manual.fails(&copy, &format!("chatctl backup {job}"), 1, "is a copy")?;
    }
    let refused = upload(manual, &copy, "bob", "new.txt", b"new").unwrap_err();
    ensure_contains!(refused.to_string(), "is a copy");
    let (dan, _events) = copy.connect("dan").await?;
    let id = dan.media_list(0).await?.files[0].id;
    manual.run(&copy, &format!("chatctl --as dan media delete {id}"))?;
    erase(&api, "ann");
    until_removed(&api);
    api.put(
        "/webhooks/own",
        json!({"url": own.url, "events": ["message.created", "push.needed"]}),
    );
    manual.run(&copy, "chatctl --as dan send cat hello")?;
    own.wait_for("the copy's own webhook", |_| true);

    // The source itself has removed the file of bob.
    manual.fails(
        &copy,
        &manual.commands("Promote a copy"),
        1,
        "has deleted 2 or more",
    )?;
    // A promotion is refused while the source runs. By its timeout the notification is due.
    manual.fails(
        &copy,
        "chatctl cluster promote --yes --delete-files --timeout 7",
        1,
        "nothing was changed",
    )?;
    ensure!(role(&copy).await? == ClusterRole::Copy);
    ensure!(source.objects()? == before);
    ensure!((receiver.received().len(), own.received().len()) == (0, 1));

    erase(&source.api, "bob");
    manual.run(&source.node, "chatctl backup verify")?;
    source.node.kill();
    fs::remove_dir_all(source.members.folder().join("media/files"))?;
    manual.run(&copy, PROMOTE)?;
    copy.wait_for_log("the media files are restored")?;
    ensure!(source.files() == 1, "only the file of cat is restored");
    ensure!(
        api.all("/erasures").len() == 2,
        "the source's later erasure applies"
    );
    manual.run(&copy, "chatctl backup create")?;
    upload(manual, &copy, "cat", "new.txt", b"new")?;
    receiver.wait_for("the notification", |it| it.json()["type"] == "push.needed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_takes_over_by_itself_and_deletes_nothing_while_its_source_is_back()
-> Result<()> {
    let mut source = Source::start(LEASE)?;
    let backup = last_success(&source.node).await?.backup;
    upload(&source.manual, &source.node, "ann", "later.txt", b"later")?;
    source.node.kill();
    let (new, api) = with_api(source.replacing().set(&[SHORT_LEASE]))?;
    source.manual.run(&new, "chatctl backup create")?;
    erase(&api, "ann");
    until_removed(&api);
    ensure!(source.files() == 1);

    source.node.restart()?;
    advises(&new, &["also writes to"])?;
    let delete = format!("chatctl backup delete {backup}");
    source
        .manual
        .fails(&new, &delete, 1, "still renews its lease")?;
    erase(&api, "bob");
    new.wait_for_log("another cluster may use them")?;
    ensure!(source.files() == 1);
    source.node.kill();
    until_removed(&api);
    ensure!(source.files() == 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_removes_the_files_of_erased_users_but_not_those_of_a_namesake() -> Result<()> {
    let mut source = Source::start(SHORT_LEASE)?;
    let (mut copy, api) = with_api(source.restoring("Rehearse a restore"))?;
    let manual = &source.manual;
    let backed_up = files_below(&source.members.folder().join("media/files"))?;
    upload(manual, &source.node, "ann", "unknown.txt", b"unknown")?;
    erase(&api, "ann");
    until_removed(&api);
    // An interrupted restore leaves files that are newer than the erasure.
    for path in backed_up {
        fs::write(&path, fs::read(&path)?)?;
    }
    upload(manual, &source.node, "ann", "later.txt", b"later")?;
    source.node.kill();
    manual.run(&copy, PROMOTE)?;
    copy.wait_for_log("the search for the files of erased users is complete")?;
    copy.wait_for_log("the media files are restored")?;
    ensure!(source.files() == 2);
    advises(&copy, &["an erasure kept media files"])?;
    let waits = || {
        api.all("/erasures")[0]
            .to_string()
            .contains("another cluster may need")
    };
    ensure!(waits());

    // An unrelated cluster shares the storage, and has a user of the same name.
    let other = Node::start_with(source.options.clone().set(&[UNRELATED]))?;
    upload(manual, &other, "bob", "other.txt", b"other")?;
    until("all have leases", || {
        source.leases().is_ok_and(|it| it.len() == 6)
    });
    copy.kill();
    copy.restart()?;
    erase(&api, "bob");
    until_removed(&api);
    ensure!(source.files() == 2);
    copy.wait_for_log("an erasure keeps an unknown file")?;
    let kept = files_below(&source.members.folder().join("media/files"))?;
    kept.iter().try_for_each(fs::remove_file)?;
    ensure!(!waits());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_that_may_not_read_leases_erases_later_files_from_a_bucket() -> Result<()> {
    let (members, bucket) = (Members::new(1, 1)?, Bucket::default());
    let (manual, backup) = (Manual::new(&members), bucket.serve(&members.token_file())?);
    let source = members
        .standalone()
        .set(&backup.each_ref().map(String::as_str));
    bucket.state().denied = Some("owners");
    let node = Node::start_with(source.clone())?;
    manual.run(&node, "chatctl backup create")?;
    for user in ["ann", "bob"] {
        upload(&manual, &node, user, "note.txt", user.as_bytes())?;
    }
    for path in files_below(&node.data().join("media/files"))? {
        let key = path.strip_prefix(node.data())?.display().to_string();
        bucket.state().objects.insert(key, fs::read(path)?);
    }
    drop(node);
    let media = backup.map(|it| {
        it.replacen("backup.", "media.", 1)
            .replace("//bucket", "//bucket/media")
    });
    let restoring = source
        .set(&media.each_ref().map(String::as_str))
        .set(&["restore.url=s3://bucket"]);
    let (mut new, api) = with_api(restoring.set(&[REPLACEMENT]))?;
    erase(&api, "bob");
    until_removed(&api);
    new.wait_for_log("the search for the files of erased users is complete")?;
    new.kill();
    bucket.state().denied = None;
    new.restart()?;
    erase(&api, "ann");
    until_removed(&api);
    let left = bucket.keys("media/files/");
    ensure!(left.len() == 1 && bucket.state().objects[&left[0]] == b"bob");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_beside_a_stopped_source_changes_nothing_until_it_is_promoted() -> Result<()> {
    for has_leases in [true, false] {
        let mut source = Source::start(SHORT_LEASE)?;
        source.node.kill();
        if !has_leases {
            source.leases()?.iter().try_for_each(fs::remove_file)?;
        }
        let (manual, before) = (&source.manual, source.objects()?);
        let (copy, api) = with_api(source.restoring("Restore"))?;
        erase(&api, "ann");
        until_removed(&api);
        manual.fails(&copy, "chatctl backup create", 1, "chatctl cluster promote")?;
        manual.fails(&copy, "chatctl backup forget-earlier", 1, "is a copy")?;
        advises(&copy, &["until it is promoted", "chatctl cluster promote"])?;
        ensure!(copy.metric("chatd_restore_awaits_promotion")? > 0.0);
        ensure!(source.objects()? == before);

        manual.run(&copy, PROMOTE)?;
        manual.run(&copy, "chatctl backup create")?;
        manual.fails(
            &copy,
            "chatctl backup forget-earlier",
            1,
            "no verified backup",
        )?;
        manual.run(
            &copy,
            "chatctl backup verify; chatctl backup forget-earlier",
        )?;
        until("the erased user's file is removed", || source.files() == 1);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_three_nodes_uses_locations_of_its_own() -> Result<()> {
    let mut source = Source::start(SHORT_LEASE)?;
    let [backups, media] = ["own-backups", "own-media"].map(|it| source.members.folder().join(it));
    let own = [
        format!("backup.url={}", backups.display()),
        format!("media.url={}", media.display()),
    ];
    let manual = &source.manual;
    source.members.options = with_settings(
        source.members.options.clone(),
        &manual.settings("Rehearse a restore"),
    )
    .set(&[&own[0], &own[1]]);
    let nodes = source.members.bootstrap(3).await?;
    for node in &nodes {
        ensure!(role(node).await? == ClusterRole::Copy);
        upload(manual, node, "cat", "new.txt", node.number()?.as_bytes())?;
    }
    ensure!(files_below(&media.join("files"))?.len() == 5);
    manual.run(&nodes[1], "chatctl backup create")?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_snapshot_that_starts_beside_its_source_is_a_copy() -> Result<()> {
    let mut source = Source::start(LEASE)?;
    let snapshot = source.members.folder().join("snapshot");
    source.node.kill();
    copy_directory(source.node.data(), &snapshot)?;
    source.node.restart()?;
    let options = Options {
        data: Some(snapshot.clone()),
        ..source.options.clone()
    };
    let (mark, before) = (source.manual.commands("Disk snapshots"), source.objects()?);
    source.manual.run(
        &source.node,
        &mark.replace("/var/lib/chatd", &snapshot.to_string_lossy()),
    )?;
    let (copy, api) = with_api(options)?;
    erase(&api, "ann");
    until_removed(&api);
    source
        .manual
        .fails(&copy, "chatctl backup create", 1, "is a copy")?;
    ensure!(source.objects()? == before && source.api.all("/erasures").is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_in_a_bucket_is_renewed_without_overwriting_it() -> Result<()> {
    let (members, bucket) = (Members::new(1, 1)?, Bucket::default());
    let settings = bucket.serve(&members.token_file())?;
    let options = members
        .standalone()
        .set(&settings.each_ref().map(String::as_str))
        .set(&[LEASE]);
    let mut source = Node::start_with(options.clone())?;
    until("the lease is renewed", || {
        !bucket.keys("renewals/").is_empty()
    });
    let is_write = |it: &&String| it.starts_with("PUT owners/");
    ensure!(bucket.state().requests.iter().filter(is_write).count() == 1);
    bucket.state().is_locked = true;
    Manual::new(&members).run(&source, "chatctl backup create")?;
    let new = Node::start_with(options.set(&["restore.url=s3://bucket", REPLACEMENT]))?;
    ensure!(role(&new).await? == ClusterRole::Successor);
    drop(new);

    let old = bucket.keys("owners/")[0].replace("owners/", "renewals/") + "/7/4200000";
    bucket.state().objects.insert(old.clone(), Vec::new());
    bucket.state().is_locked = false;
    source.kill();
    source.restart()?;
    until("the old renewal is deleted", || {
        bucket.keys(&old).is_empty()
    });
    ensure!(!bucket.keys("renewals/").is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_settings_file_serves_the_first_start_a_restart_and_a_lost_disk() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let options = with_settings(
        members.standalone(),
        &manual.settings("Restore if a backup exists"),
    );
    super::refuses_to_start(options.clone(), "that it is mounted")?;
    fs::create_dir(manual.folder())?;
    let named = "restore.backup=20200101T000000Z-00000000";
    super::refuses_to_start(options.clone().set(&[named]), "holds no backup")?;
    let (mut node, api) = with_api(options.clone())?;
    api.post("/messages", message("ann", "bob", "backed up"));
    manual.run(&node, "chatctl backup create")?;
    api.post("/messages", message("ann", "cat", "later"));
    for (is_lost, conversations) in [(false, 2), (true, 1)] {
        node.kill();
        if is_lost {
            fs::remove_dir_all(node.data())?;
        }
        node.restart()?;
        until("ann has her conversations", || {
            api.all("/users/ann/conversations").len() == conversations
        });
    }
    ensure!(role(&node).await? == ClusterRole::Owner);

    // The lease reappears below a share that is no longer mounted.
    fs::rename(manual.folder(), members.folder().join("unmounted"))?;
    until("the lease is renewed", || {
        let leases = files_below(&manual.folder().join("owners")).unwrap_or_default();
        leases
            .iter()
            .any(|it| fs::read_to_string(it).is_ok_and(|it| it.contains("true")))
    });
    super::refuses_to_start(options, "a cluster has backed up there")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_waits_for_its_source_also_while_its_own_share_is_not_mounted() -> Result<()>
{
    let mut source = Source::start("backup.lease_s=4")?;
    let [mount, empty] = ["mount", "empty"].map(|it| source.members.folder().join(it));
    let point_at = |target: &Path| {
        symlink(target, mount.with_extension("new"))?;
        fs::rename(mount.with_extension("new"), &mount)
    };
    fs::create_dir(&empty)?;
    point_at(source.members.folder())?;
    let urls = [
        ("backup", "destination"),
        ("restore", "destination"),
        ("media", "media"),
    ]
    .map(|(section, name)| format!("{section}.url={}", mount.join(name).display()));
    let mut new = Node::start_with(source.replacing().set(&urls.each_ref().map(String::as_str)))?;
    ensure!(role(&new).await? == ClusterRole::Successor);
    // After a restart the node does not even remember the lease.
    new.kill();
    fs::create_dir(empty.join("destination"))?;
    point_at(&empty)?;
    new.restart()?;
    new.wait_for_log("holds nothing of the source")?;
    ensure!(role(&new).await? == ClusterRole::Successor);
    point_at(source.members.folder())?;
    source.node.kill();
    new.wait_for_log("has replaced its source")?;
    source.manual.run(&new, "chatctl backup create").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_erasures_of_an_abandoned_replacement_do_not_reach_a_later_restore() -> Result<()> {
    let mut source = Source::start(SHORT_LEASE)?;
    source.node.kill();
    let (rehearsal, api) = with_api(source.replacing())?;
    erase(&api, "cat");
    source.manual.run(&rehearsal, "chatctl backup create")?;
    drop(rehearsal);
    source.node.restart()?;
    // The ID of a backup has whole seconds.
    source
        .manual
        .run(&source.node, "sleep 1; chatctl backup create")?;
    let backup = format!(
        "restore.backup={}",
        last_success(&source.node).await?.backup
    );
    source.node.kill();
    let (new, api) = with_api(source.restoring("Restore").set(&[&backup]))?;
    ensure!(api.all("/erasures").is_empty());
    advises(&new, &["has left out 1 erasures"])
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_backups_are_not_forgotten_while_the_restored_location_holds_them() -> Result<()> {
    let mut source = Source::start(SHORT_LEASE)?;
    source.node.kill();
    let own = source.members.folder().join("own-backups");
    let own = format!("backup.url={}", own.display());
    let new = Node::start_with(source.replacing().set(&[&own]))?;
    let (manual, forget) = (&source.manual, "chatctl backup forget-earlier");
    manual.run(&new, "chatctl backup create; chatctl backup verify")?;
    manual.fails(&new, forget, 1, "still holds backups")?;
    fs::remove_dir_all(manual.folder())?;
    manual.run(&new, forget).map(drop)
}
