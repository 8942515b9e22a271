//! The lists of removals beside a cluster's backups, which a restore repeats.
//!
//! Every node adds objects to `<cluster>/removals/<day>/`, each named by its time and its hash. An object is deleted
//! once it is older than every backup.

use anyhow::Result;
use chatd_core::schema::command::backup::{Backups, RepeatedRemovals};
use chatd_core::schema::rows::keys;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use serde::{Deserialize, Serialize};

use crate::base::clock;
use crate::object_storage::backup_format::encryption::Envelope;
use crate::object_storage::backup_format::layout;
use crate::object_storage::backup_format::manifest::time_of_id;
use crate::object_storage::repository::{REQUESTS, Repository, Unusable};
use crate::settings::Loss;
use crate::shards::removals::Removal;

/// The file in the data directory that lists the removals which a restore could not repeat.
pub(crate) const UNREPEATED: &str = "UNREPEATED_REMOVALS";
/// The difference between the nodes' clocks that is tolerated. A removal this long before a backup is repeated too.
const SKEW_MS: u64 = 5_000;
/// The most recent lists that a restore records as repeated. Its promotion repeats the others again.
const MAX_RECENT_LISTS: usize = 32;
const DAY_MS: u64 = 86_400_000;

/// One object. Its ancestors stay readable, so that a restore needs no key of an unrelated cluster.
#[derive(Deserialize, Serialize)]
struct Object {
    ancestors: Vec<u64>,
    #[serde(flatten)]
    content: Content,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum Content {
    Removals(Vec<Removal>),
    Encrypted(Envelope),
}

fn folder(cluster: u64) -> Path {
    layout::folder(cluster, "removals")
}

/// The time and the hash in an object's name.
fn parse_name(name: &str) -> Option<(u64, &str)> {
    let (unix_ms, hash) = name.split_once('-').filter(|it| layout::is_hash(it.1))?;
    Some((unix_ms.parse().ok()?, hash))
}

fn digest_of(path: &Path) -> u64 {
    keys::word(blake3::hash(path.as_ref().as_bytes()).as_bytes(), 0)
}

impl Repository {
    /// Stores removals of a cluster.
    pub(crate) async fn add_removals(&self, of: &Backups, removals: Vec<Removal>) -> Result<()> {
        let content = match self.keys.0.first() {
            Some(key) => {
                Content::Encrypted(key.seal(&folder(of.cluster), serde_json::to_vec(&removals)?))
            }
            None => Content::Removals(removals),
        };
        let ancestors = of.ancestors.clone();
        let bytes = serde_json::to_vec(&Object { ancestors, content })?;
        let now_ms = clock::now().unix_ms;
        let day = folder(of.cluster).join((now_ms / DAY_MS).to_string());
        let path = day.join(format!("{now_ms}-{}", blake3::hash(&bytes)));
        self.put(&path, bytes.into()).await
    }

    /// A cluster's objects from `from_ms` on and before `to_ms`, each with its time.
    async fn removal_objects(
        &self,
        cluster: u64,
        from_ms: u64,
        to_ms: u64,
    ) -> Result<Vec<(u64, Path)>> {
        let (store, folder) = (self.objects.store(), folder(cluster));
        let listed = store.list_with_delimiter(Some(&folder)).await;
        let days = listed
            .map_err(|it| self.objects.explain(&it))?
            .common_prefixes;
        let mut found = Vec::new();
        for day in days {
            let number = day.filename().and_then(|it| it.parse().ok());
            if number.is_some_and(|it| (from_ms / DAY_MS..=to_ms / DAY_MS).contains(&it)) {
                let all = self
                    .objects
                    .sizes(&day, |it| parse_name(it).is_some())
                    .await?;
                let dated = |path: Path| Some((parse_name(path.filename()?)?.0, path));
                found.extend(all.into_keys().filter_map(dated));
            }
        }
        found.retain(|it| (from_ms..to_ms).contains(&it.0));
        Ok(found)
    }

    /// The removals in an object. Those of a cluster that does not descend from `origin` are left out.
    fn decode_removals(
        &self,
        cluster: u64,
        origin: u64,
        path: &Path,
        bytes: &[u8],
    ) -> Result<Vec<Removal>> {
        let corrupt =
            || anyhow::Error::new(Unusable(format!("the list of removals {path} is corrupt")));
        let hash = path.filename().and_then(parse_name).map(|it| it.1);
        let object: Object = serde_json::from_slice(bytes)
            .ok()
            .filter(|_| hash == Some(blake3::hash(bytes).to_hex().as_str()))
            .ok_or_else(corrupt)?;
        match object.content {
            _ if cluster != origin && !object.ancestors.contains(&origin) => Ok(Vec::new()),
            Content::Removals(removals) => Ok(removals),
            Content::Encrypted(envelope) => {
                let plain = self
                    .keys
                    .find(envelope.key)?
                    .open(&folder(cluster), &envelope);
                plain
                    .and_then(|it| serde_json::from_slice(&it).ok())
                    .ok_or_else(corrupt)
            }
        }
    }

    /// The removals since `backup_ms` of `origin`, and of the clusters that have replaced it, and how far they were
    /// read. What an `earlier` call has read is skipped.
    pub(crate) async fn removals(
        &self,
        origin: u64,
        backup_ms: u64,
        earlier: Option<&RepeatedRemovals>,
    ) -> Result<(Vec<Removal>, RepeatedRemovals)> {
        let earlier = earlier.cloned().unwrap_or_default();
        let from_ms = backup_ms.max(earlier.read_ms).saturating_sub(SKEW_MS);
        let mut read = RepeatedRemovals {
            read_ms: clock::now().unix_ms,
            recent_lists: Vec::new(),
        };
        let ids = self.ids(&[origin]).await?;
        let newest_ms = ids.iter().filter_map(|it| time_of_id(&it.1)).max();
        let mut all = Vec::new();
        for cluster in self.clusters().await? {
            // A descendant has not replaced a source that has made a backup since.
            let outlived_ms = newest_ms.filter(|_| cluster != origin).unwrap_or(0);
            let mut objects = self
                .removal_objects(cluster, from_ms.max(outlived_ms), u64::MAX)
                .await?;
            objects.retain(|it| !earlier.recent_lists.contains(&digest_of(&it.1)));
            let recent = objects.iter().filter(|it| it.0 + SKEW_MS >= read.read_ms);
            read.recent_lists.extend(recent.map(|it| digest_of(&it.1)));
            let mut reads = stream::iter(objects)
                .map(|(unix_ms, path)| async move {
                    anyhow::Ok((unix_ms, self.get(&path).await?, path))
                })
                .buffered(REQUESTS);
            while let Some((unix_ms, bytes, path)) = reads.try_next().await? {
                let Some(bytes) = bytes else { continue };
                match self.decode_removals(cluster, origin, &path, &bytes) {
                    Ok(removals) => all.extend(removals),
                    // The backup's ID has whole seconds. An object from before the backup may have a retired key.
                    Err(_) if unix_ms < backup_ms + 1_000 => {}
                    Err(error) if self.accepts(Loss::Erasures) => tracing::warn!(
                        error = format!("{error:#}"),
                        "the restore accepts the loss of removals: repeat the revocations and deletions since the backup"
                    ),
                    Err(error) => {
                        return Err(error.context(
                            "revoked keys and removed users could return (to go on, add `erasures` to `restore.accept_loss`)",
                        ));
                    }
                }
            }
        }
        all.retain(|it| it.unix_ms + SKEW_MS >= backup_ms);
        read.recent_lists.truncate(MAX_RECENT_LISTS);
        Ok((all, read))
    }

    /// Whether the lists reach back to a disk with this state. They begin with the oldest backup.
    pub(crate) async fn has_removals_since(&self, disk: &Backups) -> Result<bool> {
        let last = disk.last_success.as_ref();
        let last_ms = last.and_then(|it| time_of_id(&it.backup)).unwrap_or(0);
        let lineage = [&disk.ancestors[..], &[disk.cluster]].concat();
        let oldest_ms = self.oldest_id_ms(&lineage).await?;
        Ok(oldest_ms.is_some_and(|it| it <= last_ms.max(disk.oldest_backup_ms)))
    }

    async fn oldest_id_ms(&self, clusters: &[u64]) -> Result<Option<u64>> {
        let ids = self.ids(clusters).await?;
        Ok(ids.iter().filter_map(|it| time_of_id(&it.1)).min())
    }

    /// Deletes the objects that no backup needs, of a lineage and of the clusters that were restored from it. Those may
    /// have stopped without ever running a job.
    pub(super) async fn prune_removals(
        &self,
        lineage: &[u64],
        oldest_backup_ms: u64,
    ) -> Result<()> {
        for cluster in lineage {
            self.prune_folder(*cluster, oldest_backup_ms).await?;
        }
        let mut others = self.clusters().await?;
        others.retain(|it| !lineage.contains(it));
        for cluster in others {
            let mut relatives = self.ancestors_in_removals(cluster).await?;
            if relatives.iter().any(|it| lineage.contains(it)) {
                relatives.push(cluster);
                let oldest_ms = self.oldest_id_ms(&relatives).await?;
                self.prune_folder(cluster, oldest_ms.unwrap_or(0)).await?;
            }
        }
        Ok(())
    }

    /// The ancestors that a cluster's first readable object names.
    async fn ancestors_in_removals(&self, cluster: u64) -> Result<Vec<u64>> {
        for (_, path) in self.removal_objects(cluster, 0, u64::MAX).await? {
            let bytes = self.get(&path).await?.unwrap_or_default();
            if let Ok(object) = serde_json::from_slice::<Object>(&bytes) {
                return Ok(object.ancestors);
            }
        }
        Ok(Vec::new())
    }

    /// Deletes a cluster's objects that precede a backup. `oldest_backup_ms` is 0 without a backup.
    async fn prune_folder(&self, cluster: u64, oldest_backup_ms: u64) -> Result<()> {
        let to_ms = oldest_backup_ms.checked_sub(SKEW_MS).unwrap_or(u64::MAX);
        let objects = stream::iter(self.removal_objects(cluster, 0, to_ms).await?);
        let deletes = objects.map(|(_, path)| async move { self.delete(&path).await });
        deletes.buffer_unordered(REQUESTS).try_collect().await
    }
}
