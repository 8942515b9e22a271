//! The procedures that take and restore backups, and the erasure that waits for them.

use std::{collections::BTreeMap, fs, path::PathBuf};

use anyhow::{Result, ensure};
use chat_tests::{
    disk::files_below,
    node::Node,
    wait::{TIMEOUT, poll},
};
use rand::RngExt as _;

use super::{Life, site::REHEARSAL_SLOT};
use crate::apps::{backend::text, disk_search::search};

impl Life {
    pub(super) fn back_up(&self) -> Result<()> {
        self.site.run("backup create")?;
        self.site.run("backup verify").map(drop)
    }

    /// Checks that a backup from before a procedure restores after it, as a copy.
    pub(super) fn across_a_backup(&mut self, procedure: fn(&mut Self) -> Result<()>) -> Result<()> {
        self.site.run("backup create")?;
        procedure(self)?;
        let source = self.site.setting("restore.url", "backups");
        let node = Node::start_with(self.site.standalone(REHEARSAL_SLOT).set(&[&source]))?;
        self.content
            .check(&self.site.access_to(&node, REHEARSAL_SLOT))
            .map(drop)
    }

    /// The hash of every backup object and media file. The owner keeps renewing its leases, and storing its removals.
    fn locations(&self) -> Result<BTreeMap<PathBuf, blake3::Hash>> {
        let mut hashes = BTreeMap::new();
        for folder in ["backups", "media"].map(|it| self.site.path(it)) {
            for path in files_below(&folder)? {
                let cluster = path.ancestors().nth(3).unwrap_or(&folder);
                let is_owners_removal =
                    path.starts_with(cluster.join("removals")) && cluster.join("backups").exists();
                if !is_owners_removal && !path.starts_with(folder.join("owners")) {
                    hashes.insert(path.clone(), blake3::hash(&fs::read(path)?));
                }
            }
        }
        Ok(hashes)
    }

    /// Restores with production's own settings while production runs, and then tries the copy out.
    pub(super) fn rehearse(&self) -> Result<()> {
        self.back_up()?;
        let before = self.locations()?;
        let options = self.site.standalone(REHEARSAL_SLOT);
        let node = Node::start_with(options.set(&[&self.site.setting("restore.url", "backups")]))?;
        let copy = self.site.access_to(&node, REHEARSAL_SLOT);
        self.content.check(&copy)?;
        copy.run("--as alice@live send bob rehearsed")?;
        copy.run("user erase alice --app features0 --messages --yes --wait")?;
        // The upload succeeds if the copy has its own media folder. The comparison below judges both commands.
        drop(copy.run("--as bob@live media upload file.txt"));
        drop(copy.run("backup create --keep-last 1"));
        drop(node);
        let after = self.locations()?;
        let mut paths = before.keys().chain(after.keys());
        let changed = paths.find(|it| before.get(*it) != after.get(*it));
        ensure!(changed.is_none(), "the rehearsal has changed {changed:?}");
        ensure!(
            self.content.webhook_with("rehearsed").is_none(),
            "the rehearsal has sent a webhook"
        );
        Ok(())
    }

    /// Loses every disk after a backup and a later erasure, and restores the latest backup.
    pub(super) fn restore(&mut self) -> Result<()> {
        let site = &mut self.site;
        site.run("backup create")?;
        self.content.erase_guest(site)?;
        // A verification first stores the erasures that the destination lacks.
        site.run("backup verify")?;
        let is_cluster = site.is_cluster();
        let slots: Vec<_> = std::mem::take(&mut site.nodes).into_keys().collect();
        if site.backs_up_media && self.random.random() {
            println!("the media folder is lost too");
            fs::remove_dir_all(site.path("media"))?;
            fs::create_dir(site.path("media"))?;
        }
        site.is_restored = true;
        if is_cluster {
            let addresses = slots.into_iter().map(|slot| site.start_empty(slot));
            let addresses = addresses.collect::<Result<Vec<_>>>()?.join(" ");
            poll(TIMEOUT, || {
                site.run(&format!("cluster bootstrap {addresses}"))
            })?;
        } else {
            site.nodes.insert(0, Node::spawn(site.standalone(0))?);
        }
        site.settle()?;
        self.content.check(&site.access())?;
        site.run("cluster promote --yes --delete-files")?;
        site.run("cluster retention --resume --yes").map(drop)
    }

    /// Erases a user, replaces the backups that the receipt waits for, and searches the disks.
    pub(super) fn complete_an_erasure(&mut self) -> Result<()> {
        let site = &self.site;
        let secret = self.content.guests.last().map_or("", |it| &it.secret);
        ensure!(
            site.nodes
                .values()
                .any(|it| !search(it.data(), [secret])[0].is_empty()),
            "the search misses a user who is not erased"
        );
        let receipt = format!(
            "user receipt {} --app guests --wait",
            self.content.erase_guest(site)?
        );
        if site.run(&receipt)?[0]["stage"] == "purged" {
            let job = site.run("backup create --keep-last 1")?.remove(0);
            // That leaves the automatic backups, and those of a replaced cluster until a verification.
            for backup in site.run("backup list")? {
                if backup["id"] != *text(&job["backup"]) {
                    site.run(&format!("backup delete {}", text(&backup["id"])))?;
                }
            }
        }
        for receipt in site.run("user erasures --app guests")? {
            ensure!(receipt["stage"] == "complete", "{receipt}");
        }
        // A restore has erased the guest before the last.
        let erased = &self.content.erased;
        let secrets = [1, 2].map(|back| &*erased[erased.len().saturating_sub(back)].secret);
        let media = site.path("media");
        for folder in site.nodes.values().map(Node::data).chain([&*media]) {
            let found = search(folder, secrets);
            ensure!(
                found.iter().all(|it| it.is_empty()),
                "{} holds erased data: {found:?}",
                folder.display()
            );
        }
        Ok(())
    }
}
