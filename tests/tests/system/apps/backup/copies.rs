//! Tests that a restored cluster cannot harm its source, and that it replaces a source that has stopped.

use std::{collections::BTreeMap, fs, path::PathBuf};

use anyhow::{Context as _, Result, ensure};
use chat_admin::ClusterRole;
use chat_tests::{
    members::{Members, admin, advises},
    node::{Node, Options},
    programs::copy_directory,
    wait::until,
};
use serde_json::json;

use super::{
    SHORT_LEASE,
    bucket::Bucket,
    erase, files_below, last_success,
    manual::{Manual, with_settings},
    media::upload,
    with_api,
};
use crate::apps::backend::{Api, Endpoint, message};

/// A source on a busy machine renews this lease in time.
const LEASE: &str = "backup.lease_s=8";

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
        let options = manual
            .backing_up(&members)
            .set(&[&media, "backup.media=true", lease]);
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
        "was not deleted",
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

    // A promotion is refused while the source runs. By its timeout the notification is due.
    manual.fails(
        &copy,
        "chatctl cluster promote --yes --timeout 7",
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
    manual.run(&copy, &manual.commands("Promote a copy"))?;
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
async fn a_disaster_recovery_takes_over_by_itself_and_deletes_nothing_while_its_source_is_back()
-> Result<()> {
    let mut source = Source::start(LEASE)?;
    let backup = last_success(&source.node).await?.backup;
    upload(&source.manual, &source.node, "ann", "later.txt", b"later")?;
    source.node.kill();
    let (mut new, api) = with_api(source.restoring("Restore").set(&[SHORT_LEASE]))?;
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

    // A clone of these volumes is no copy either.
    new.kill();
    let mut clone = source.restoring("Rehearse a restore");
    clone.data = Some(new.data().into());
    super::refuses_to_start(clone, "was not restored as one")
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
    manual.run(&copy, &manual.commands("Promote a copy"))?;
    copy.wait_for_log("the search for the files of erased users is complete")?;
    copy.wait_for_log("the media files are restored")?;
    ensure!(source.files() == 2);
    advises(&copy, &["an erasure kept media files"])?;

    // An unrelated cluster shares the storage, and has a user of the same name.
    let other = Node::start_with(source.options.clone())?;
    upload(manual, &other, "bob", "other.txt", b"other")?;
    until("all have leases", || {
        source.leases().is_ok_and(|it| it.len() == 6)
    });
    copy.kill();
    copy.restart()?;
    erase(&api, "bob");
    until_removed(&api);
    ensure!(source.files() == 2);
    copy.wait_for_log("an erasure keeps an unknown file")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_later_files_of_a_source_without_leases_stay_through_two_restores_until_a_promotion()
-> Result<()> {
    let mut source = Source::start(SHORT_LEASE)?;
    let [files, aside] = ["media/files", "aside"].map(|it| source.members.folder().join(it));
    let backed_up = files_below(&files)?;
    upload(&source.manual, &source.node, "ann", "later.txt", b"later")?;
    let later = files_below(&files)?
        .into_iter()
        .find(|it| !backed_up.contains(it))
        .context("the upload has left no file")?;
    source.node.kill();
    // The restore finds neither a lease nor a file, and the source's upload arrives afterwards.
    source.leases()?.iter().try_for_each(fs::remove_file)?;
    fs::rename(&later, &aside)?;
    fs::remove_dir_all(&files)?;
    let (manual, (first, api)) = (&source.manual, with_api(source.restoring("Restore"))?);
    first.wait_for_log("the search for the files of erased users is complete")?;
    fs::rename(&aside, &later)?;
    erase(&api, "ann");
    until_removed(&api);
    ensure!(role(&first).await? == ClusterRole::Owner && later.exists());
    manual.run(&first, "chatctl backup create")?;
    advises(&first, &["an erasure kept media files"])?;
    until("both leases show the doubt", || {
        let is_unconfirmed = |it: &&PathBuf| it.to_string_lossy().ends_with("-unconfirmed");
        source
            .leases()
            .is_ok_and(|it| it.iter().filter(is_unconfirmed).count() == 2)
    });
    drop(first);

    let second = Node::start_with(source.restoring("Restore"))?;
    ensure!(role(&second).await? == ClusterRole::Unconfirmed && later.exists());
    manual.run(&second, &manual.commands("Promote a copy"))?;
    until("the promotion removes the file", || !later.exists());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_may_not_read_leases_needs_a_mode_and_erases_later_files_from_a_bucket()
-> Result<()> {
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
    super::refuses_to_start(restoring.clone(), "allow the folder `owners`")?;
    let (mut new, api) = with_api(restoring.set(&["restore.mode=replacement"]))?;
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
async fn after_a_source_without_leases_only_the_deletion_of_files_waits_for_a_promotion()
-> Result<()> {
    let mut source = Source::start(LEASE)?;
    source.node.kill();
    source.leases()?.iter().try_for_each(fs::remove_file)?;
    let (manual, before) = (&source.manual, source.objects()?);
    let (copy, api) = with_api(source.restoring("Rehearse a restore"))?;
    erase(&api, "ann");
    until_removed(&api);
    manual.fails(&copy, "chatctl backup create", 1, "is a copy")?;
    ensure!(source.objects()? == before);

    let (mut new, api) = with_api(source.restoring("Restore"))?;
    manual.run(&new, "chatctl backup create")?;
    upload(manual, &new, "cat", "new.txt", b"new")?;
    // A clone of these volumes would call the receivers, so it cannot be declared a copy.
    until("the role is noted", || new.data().join("OWNER").exists());
    new.kill();
    let mut clone = source.restoring("Rehearse a restore");
    clone.data = Some(new.data().into());
    super::refuses_to_start(clone, "was not restored as one")?;
    new.restart()?;
    erase(&api, "ann");
    new.wait_for_log("another cluster may use them")?;
    advises(
        &new,
        &["may still use its media files", "chatctl cluster promote"],
    )?;
    // The source turns out to run, and writes leases now.
    let of_source = || {
        let leases = source.leases().unwrap_or_default().into_iter();
        Vec::from_iter(leases.filter(|it| it.to_string_lossy().ends_with("-owner")))
    };
    let mut returned = source.options.clone();
    returned.data = Some(source.node.data().into());
    let mut returned = Node::start_with(returned)?;
    until("the source renews its leases", || of_source().len() == 2);
    manual.fails(&new, "chatctl cluster promote --yes", 1, "has not expired")?;
    ensure!(source.files() == 3);
    returned.kill();
    of_source().iter().try_for_each(fs::remove_file)?;
    manual.run(&new, &manual.commands("Promote a copy"))?;
    until_removed(&api);
    ensure!(source.files() == 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_three_nodes_uses_locations_of_its_own_and_its_backups_restore_as_copies()
-> Result<()> {
    let mut source = Source::start(SHORT_LEASE)?;
    let [backups, media] = ["own-backups", "own-media"].map(|it| source.members.folder().join(it));
    let own = [
        format!("backup.url={}", backups.display()),
        format!("media.url={}", media.display()),
    ];
    let (manual, alone) = (&source.manual, source.members.standalone());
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
    drop(nodes);
    let second = Node::start_with(alone.set(&[&format!("restore.url={}", backups.display())]))?;
    ensure!(role(&second).await? == ClusterRole::Copy);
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
    super::refuses_to_start(
        options.clone().set(&["restore.mode=copy"]),
        "was not restored",
    )?;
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
async fn a_lease_is_renewed_in_a_bucket_that_refuses_overwrites() -> Result<()> {
    let (members, bucket) = (Members::new(1, 1)?, Bucket::default());
    let settings = bucket.serve(&members.token_file())?;
    let options = members
        .standalone()
        .set(&settings.each_ref().map(String::as_str))
        .set(&[LEASE]);
    bucket.state().is_locked = true;
    let mut source = Node::start_with(options.clone())?;
    Manual::new(&members).run(&source, "chatctl backup create")?;
    until("the lease is written", || bucket.keys("owners/").len() == 1);
    let copy = Node::start_with(options.set(&["restore.url=s3://bucket"]))?;
    ensure!(role(&copy).await? == ClusterRole::Copy);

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
    for setting in [
        "restore.mode=copy",
        "restore.backup=20200101T000000Z-00000000",
    ] {
        super::refuses_to_start(options.clone().set(&[setting]), "holds no backup")?;
    }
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
async fn a_replacement_waits_for_its_source() -> Result<()> {
    let mut source = Source::start(LEASE)?;
    let new = Node::start_with(
        source
            .restoring("Restore")
            .set(&["restore.mode=replacement"]),
    )?;
    ensure!(role(&new).await? == ClusterRole::Successor);
    source.node.kill();
    new.wait_for_log("has replaced its source")?;
    source.manual.run(&new, "chatctl backup create").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_erasures_of_a_rehearsal_during_an_outage_do_not_reach_a_later_restore() -> Result<()> {
    let mut source = Source::start(SHORT_LEASE)?;
    source.node.kill();
    let (rehearsal, api) = with_api(source.restoring("Restore"))?;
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
