//! The procedures that change the members, the shards, the retention and the keys.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use chat_admin::Retention;
use chat_tests::{
    disk::files_below,
    members::{DOMAIN, write_credentials},
    programs::copy_directory,
    wait::{TIMEOUT, poll},
};
use jiff::Timestamp;
use rand::{
    RngExt as _,
    distr::{Alphanumeric, SampleString as _},
};

use super::{Life, content::create_api_key, site::REHEARSAL_SLOT};
use crate::apps::backend::text;

/// The shards after the split, which takes one or two doublings.
const MAX_SHARDS: u16 = 4;

impl Life {
    pub(super) fn grow(&mut self) -> Result<()> {
        let mut node = self.site.nodes.remove(&0).context("the standalone node")?;
        node.terminate()?;
        *node.options_mut() = self.site.member(0);
        let own = node.data().join("media/files");
        if !self.site.has_media_url {
            ensure!(node.restart().is_err(), "the node starts without its files");
            ensure_contains!(node.log(), "set `media.url`");
            copy_directory(&own, &self.site.path("media/files"))?;
            self.site.has_media_url = true;
            *node.options_mut() = self.site.member(0);
        }
        node.restart()?;
        self.site.nodes.insert(0, node);
        self.add_nodes(2)
    }

    pub(super) fn add_nodes(&mut self, count: usize) -> Result<()> {
        let mut command = "cluster add --replication 3".to_owned();
        for _ in 0..count {
            let free = (0..REHEARSAL_SLOT).find(|it| !self.site.nodes.contains_key(it));
            command = format!(
                "{command} {}",
                self.site.start_empty(free.context("a slot")?)?
            );
        }
        self.site.run_after_dry_run(&command)
    }

    pub(super) fn decommission(&mut self) -> Result<()> {
        let (_, leaving) = self.site.take_any(&mut self.random);
        self.site
            .run_after_dry_run(&format!("cluster decommission {}", leaving.number()?))
    }

    pub(super) fn replace_node(&mut self) -> Result<()> {
        let (slot, lost) = self.site.take_any(&mut self.random);
        let id = lost.number()?;
        drop(lost);
        self.site.start_empty(slot)?;
        self.site
            .run_after_dry_run(&format!("cluster replace {id}"))
    }

    pub(super) fn split(&mut self) -> Result<()> {
        self.site.shards = MAX_SHARDS;
        let command = format!("cluster split --shards {MAX_SHARDS}");
        // A limit just above the dry run's bound must keep every message.
        self.site.run("cluster retention --size off --yes")?;
        let plan = poll(TIMEOUT, || self.site.run(&format!("{command} --dry-run")))?;
        let bound = plan[0]["max_stored_bytes"].as_u64().context("a bound")?;
        self.set_retention(
            (bound * 5 / 4).max(u64::from(MAX_SHARDS) * Retention::MIN_SHARD_BYTES),
        )?;
        self.site.run_after_dry_run(&format!("{command} --yes"))?;
        self.set_ample_retention()?;
        self.site.run_after_dry_run("cluster rebalance")
    }

    fn stored_bytes(&self) -> Result<u64> {
        self.site.run("cluster retention")?[0]["stored_bytes"]
            .as_u64()
            .context("a size")
    }

    /// Sets a size limit and an ample age limit, and returns the bytes that the dry run has announced to delete.
    fn set_retention(&self, size_bytes: u64) -> Result<u64> {
        let command = format!("cluster retention --age 1d --size {size_bytes}");
        let announced =
            self.site.run(&format!("{command} --dry-run"))?[0]["deleted_bytes"].as_u64();
        self.site.run(&format!("{command} --yes"))?;
        announced.context("a size")
    }

    /// Sets a limit that is far above the total, although the busy shard exceeds an even share after a split.
    pub(super) fn set_ample_retention(&self) -> Result<()> {
        let minimum = u64::from(MAX_SHARDS) * Retention::MIN_SHARD_BYTES;
        let announced = self.set_retention(minimum.max(self.stored_bytes()? * 3))?;
        ensure!(announced == 0, "an ample limit deletes {announced} bytes");
        Ok(())
    }

    /// Lowers the limit below the stored size, and raises it again once messages have expired.
    pub(super) fn change_retention(&mut self) -> Result<()> {
        let percent = self.random.random_range(50..80);
        let minimum = u64::from(self.site.shards) * Retention::MIN_SHARD_BYTES;
        self.site.run("cluster retention --size off --yes")?;
        while self.stored_bytes()? < minimum * 5 / 4 {
            self.content.post(&self.site, 50)?;
        }
        // A backup flushes every shard, so the dry run sees all messages.
        self.site.run("backup create")?;
        self.site.settle()?;
        let limit = minimum.max(self.stored_bytes()? * percent / 100);
        let announced = self.set_retention(limit)?;
        poll(TIMEOUT, || {
            let stored = self.stored_bytes()?;
            ensure!(
                stored <= limit,
                "{stored} bytes exceed the limit of {limit}"
            );
            Ok(())
        })?;
        self.set_ample_retention()?;
        self.site.settle()?;
        self.content
            .accept_expiry_by_size(&self.site.access(), announced)?;
        self.content.use_every_feature(&self.site, "features1")
    }

    /// Sets the lowest age limit, and raises it again once the messages beyond it have expired.
    pub(super) fn lower_retention_age(&mut self) -> Result<()> {
        let age = Duration::from_millis(Retention::MIN_AGE_MS);
        let command = format!("cluster retention --age {}s", age.as_secs());
        self.site.run(&format!("{command} --yes"))?;
        poll(TIMEOUT, || {
            let plan = self.site.run(&format!("{command} --dry-run"))?.remove(0);
            ensure!(plan["deleted_bytes"] == 0, "old messages remain: {plan}");
            Ok(())
        })?;
        self.set_ample_retention()?;
        self.site.settle()?;
        self.content
            .accept_expiry_before(&self.site.access(), Timestamp::now() - age)
    }

    pub(super) fn rotate_keys(&mut self) -> Result<()> {
        let old = std::mem::replace(&mut self.content.api_key, create_api_key(&self.site)?);
        self.site
            .run(&format!("api-key revoke {}", text(&old["id"])))?;

        let file = self.site.path("backup-keys");
        let old = fs::read_to_string(&file)?;
        let new = Alphanumeric.sample_string(&mut self.random, 44);
        self.replace_file(&file, &format!("{new}\n{old}"))?;
        self.site.run("backup create --keep-last 1")?;
        // The erasures of a cluster that no longer runs keep their key.
        if !self.site.is_restored {
            self.replace_file(&file, &new)?;
        }
        self.site.run("backup verify")?;
        self.replace_peer_ca()?;

        self.site.write_signing_key()?;
        for node in self.site.nodes.values_mut() {
            node.terminate()?;
            node.restart()?;
        }
        self.site.settle()?;
        self.content.secrets.rotate(&self.site)
    }

    fn replace_peer_ca(&mut self) -> Result<()> {
        let certificates = self.site.path("peer-certs");
        let next = self.site.path("next");
        fs::create_dir(&next)?;
        write_credentials(&next, &[&format!("*.{DOMAIN}")])?;
        let ca = certificates.join("peer-ca.pem");
        let new_ca = fs::read_to_string(next.join("peer-certs/peer-ca.pem"))?;
        self.replace_file(&ca, &(fs::read_to_string(&ca)? + &new_ca))?;
        for path in files_below(&next.join("peer-certs"))? {
            if !path.ends_with("peer-ca.pem") {
                fs::rename(
                    &path,
                    certificates.join(path.file_name().context("a name")?),
                )?;
            }
        }
        self.replace_file(&ca, &new_ca)
    }

    /// Changes a file at once, because the nodes may be reading it.
    fn replace_file(&self, path: &Path, content: &str) -> Result<()> {
        let temporary = self.site.path("temporary");
        fs::write(&temporary, content)?;
        Ok(fs::rename(temporary, path)?)
    }
}
