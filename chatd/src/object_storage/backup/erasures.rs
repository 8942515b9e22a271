//! The lists of erasures beside a cluster's backups, which a restore applies again.
//!
//! Each object in `<cluster>/erasures/` holds some of them, and is named by its hash. One is deleted
//! only after another has stored all of its erasures, so neither a deposed leader nor a cluster that
//! went back in time can shorten the list. A corrupt one is replaced from the cluster's own records. An
//! object also names the ancestors of its cluster, because their backups hold the same users.
//!
//! An empty object in `<cluster>/erasure-count/` is named by their number, so a restore notices those that are lost or
//! were never stored.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use chatd_core::base::level::{Feature, Level};
use chatd_core::schema::command::backup::Backups;
use futures_util::future::{join_all, try_join_all};
use object_store::path::Path;
use serde::{Deserialize, Serialize};

use crate::object_storage::backup_format::encryption::{BackupKeyError, Envelope, Key};
use crate::object_storage::backup_format::layout;
use crate::object_storage::backup_format::manifest::time_of_id;
use crate::object_storage::repository::{REQUESTS, Repository, Unusable};
use crate::settings::Loss;
use crate::shards::caller::Caller;
use crate::shards::erasures::Listed;

/// An object with this many erasures is not combined with others.
const FULL_BATCH: usize = 2_048;
/// Smaller objects are combined when there are more than this.
const MAX_SMALL_BATCHES: usize = 8;

#[derive(Default, Deserialize, Serialize)]
struct Batch {
    ancestors: Vec<u64>,
    erasures: Vec<Listed>,
    /// The names of objects whose erasures it holds. They need not be read if a lock has kept them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    replaces: Vec<String>,
    /// The salt keeps the object from getting the name of one that is corrupt or replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    salt: Option<u64>,
}

/// An encrypted batch. Its ancestors stay readable, so that a restore needs no key of an unrelated cluster.
#[derive(Deserialize, Serialize)]
struct Encrypted {
    ancestors: Vec<u64>,
    batch: Envelope,
}

enum Object {
    /// A readable batch, with the ID of its key if it is encrypted.
    Intact(Batch, Option<u64>),
    NeedsKey(BackupKeyError, u64),
    Corrupt,
}

impl Object {
    const fn key(&self) -> Option<u64> {
        match self {
            Self::Intact(_, key) => *key,
            Self::NeedsKey(_, key) => Some(*key),
            Self::Corrupt => None,
        }
    }
}

/// The erasures in the folder of one cluster.
#[derive(Default)]
pub(crate) struct Stored {
    folder: Path,
    /// The objects by name, without the replaced ones.
    objects: BTreeMap<String, Object>,
    /// The objects that are replaced and still exist.
    replaced: BTreeSet<String>,
    /// The ancestors that any object names, or `None` if no object is intact.
    ancestors: Option<BTreeSet<u64>>,
}

impl Stored {
    /// The erasures of all intact objects. They may repeat.
    pub(crate) fn erasures(&self) -> impl Iterator<Item = &Listed> {
        self.objects.values().flat_map(|it| match it {
            Object::Intact(batch, _) => &batch.erasures[..],
            _ => &[],
        })
    }

    /// The names of the corrupt objects. It fails if a key is missing, because an object with that key
    /// may replace them.
    fn corrupt(&self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for (name, object) in &self.objects {
            match object {
                Object::Intact(..) => {}
                Object::Corrupt => names.push(name.clone()),
                Object::NeedsKey(error, _) => {
                    return Err(error.clone()).with_context(|| {
                        format!("the list of erasures {} cannot be read", self.path(name))
                    });
                }
            }
        }
        Ok(names)
    }

    fn path(&self, name: &str) -> Path {
        self.folder.clone().join(name)
    }
}

fn folder(cluster: u64) -> Path {
    layout::folder(cluster, "erasures")
}

fn count_folder(cluster: u64) -> Path {
    layout::folder(cluster, "erasure-count")
}

impl Batch {
    fn new(of: &Backups, erasures: &[Listed]) -> Self {
        Self {
            ancestors: of.ancestors.clone(),
            erasures: erasures.to_vec(),
            ..Self::default()
        }
    }

    fn salted(of: &Backups, erasures: &[Listed]) -> Self {
        Self {
            salt: Some(rand::random()),
            ..Self::new(of, erasures)
        }
    }

    /// The name and the bytes of its object.
    fn encode(&self, cluster: u64, key: Option<&Key>) -> (String, Vec<u8>) {
        let mut bytes = serde_json::to_vec(self).expect("texts and numbers");
        if let Some(key) = key {
            let encrypted = Encrypted {
                ancestors: self.ancestors.clone(),
                batch: key.seal(&folder(cluster), bytes),
            };
            bytes = serde_json::to_vec(&encrypted).expect("texts and numbers");
        }
        (blake3::hash(&bytes).to_string(), bytes)
    }
}

impl Repository {
    /// The key for new erasures. Before feature level 5, older nodes must be able to read them.
    fn erasure_key(&self, caller: &Caller) -> Option<&Key> {
        caller.check_feature(Feature::BackupFormat2).ok()?;
        self.keys.0.first().map(|key| &**key)
    }

    async fn put_batch(&self, cluster: u64, batch: &Batch, key: Option<&Key>) -> Result<()> {
        let (name, bytes) = batch.encode(cluster, key);
        let path = folder(cluster).join(name.as_str());
        self.put_or_keep(&path, bytes.clone().into(), |old| old == bytes)
            .await
    }

    /// Stores erasures of a cluster.
    pub(crate) async fn add_erasures(
        &self,
        caller: &Caller,
        of: &Backups,
        erasures: &[Listed],
    ) -> Result<()> {
        let key = self.erasure_key(caller);
        for some in erasures.chunks(FULL_BATCH) {
            self.put_batch(of.cluster, &Batch::new(of, some), key)
                .await?;
        }
        Ok(())
    }

    /// Records how many erasures a cluster has, and removes the record of an earlier number.
    pub(crate) async fn count_erasures(
        &self,
        cluster: u64,
        count: usize,
        earlier: usize,
    ) -> Result<()> {
        let path = |count: usize| count_folder(cluster).join(count.to_string());
        self.put_or_keep(&path(count), Vec::new().into(), |_| true)
            .await?;
        if earlier > 0 {
            // Only the highest number counts, so a locked one may stay.
            drop(self.delete(&path(earlier)).await);
        }
        Ok(())
    }

    async fn erasure_count(&self, cluster: u64) -> Result<usize> {
        let all = self
            .objects
            .sizes(&count_folder(cluster), |it| it.parse::<usize>().is_ok())
            .await?;
        Ok(all
            .keys()
            .filter_map(|it| it.filename()?.parse().ok())
            .max()
            .unwrap_or(0))
    }

    /// Stores those of a cluster's erasures that its folder lacks, replaces corrupt objects, and returns
    /// what the folder held. It only counts them while a key is missing, because the present one may
    /// be a mistake, and every restore would then need it.
    pub(crate) async fn complete_erasures(
        &self,
        caller: &Caller,
        of: &Backups,
        all: &[Listed],
    ) -> Result<Stored> {
        let stored = self.add_missing_erasures(caller, of, all).await?;
        self.correct_erasure_count(of, all.len()).await?;
        Ok(stored)
    }

    /// Raises the stored count. It falls only after a restore from snapshots has accepted the loss of erasures.
    pub(crate) async fn correct_erasure_count(&self, of: &Backups, count: usize) -> Result<()> {
        let stored = self.erasure_count(of.cluster).await?;
        let may_fall = of
            .provenance
            .as_ref()
            .is_some_and(|it| it.accepts_erasures && it.source == of.cluster);
        if stored < count || stored > count && may_fall {
            self.count_erasures(of.cluster, count, stored).await?;
        }
        Ok(())
    }

    async fn add_missing_erasures(
        &self,
        caller: &Caller,
        of: &Backups,
        all: &[Listed],
    ) -> Result<Stored> {
        let mut stored = self.stored_erasures(of.cluster).await?;
        let ids: BTreeSet<_> = stored.erasures().map(|it| it.id).collect();
        let mut missing = Vec::new();
        for erasure in all {
            let alone = Batch::new(of, std::slice::from_ref(erasure));
            let (name, _) = alone.encode(of.cluster, None);
            // A plain object with one erasure is known by its name. A lock may refuse the write.
            if let Some(object @ Object::Corrupt) = stored.objects.get_mut(&name)
                && self.put_batch(of.cluster, &alone, None).await.is_ok()
            {
                *object = Object::Intact(alone, None);
                tracing::warn!(name, "a corrupt list of erasures was written again");
            } else if !ids.contains(&erasure.id) {
                missing.push(erasure.clone());
            }
        }
        let Ok(corrupt) = stored.corrupt() else {
            return Ok(stored);
        };
        if corrupt.is_empty() {
            self.add_erasures(caller, of, &missing).await?;
            return Ok(stored);
        }
        let key = self.erasure_key(caller);
        let mut chunks = missing.chunks(FULL_BATCH);
        // This batch is written last, so that a restore fails until every erasure is stored again.
        let last = Batch {
            replaces: corrupt,
            ..Batch::salted(of, chunks.next().unwrap_or_default())
        };
        for some in chunks {
            self.put_batch(of.cluster, &Batch::salted(of, some), key)
                .await?;
        }
        self.put_batch(of.cluster, &last, key).await?;
        for name in &last.replaces {
            tracing::warn!(
                name,
                "a corrupt list of erasures was replaced from the cluster's records"
            );
            // Older versions would still read the corrupt object. If it is locked, a full check tries again.
            drop(self.delete(&stored.path(name)).await);
        }
        self.stored_erasures(of.cluster).await
    }

    /// Combines small objects, and rewrites those that do not have this key, so that old keys can go.
    pub(super) async fn combine_erasures(
        &self,
        of: &Backups,
        stored: Stored,
        key: Option<&Key>,
    ) -> Result<()> {
        let mut inputs = Vec::new();
        let mut has_other_key = false;
        for (name, object) in &stored.objects {
            if let Object::Intact(batch, its_key) = object {
                let differs = *its_key != key.map(|it| it.id);
                has_other_key |= differs;
                inputs.extend(
                    (differs || batch.erasures.len() < FULL_BATCH).then_some((name, batch)),
                );
            }
        }
        if !has_other_key && inputs.len() <= MAX_SMALL_BATCHES {
            inputs.clear();
        }
        let mut combined = Batch::salted(of, &[]);
        let mut replaced = stored.replaced.clone();
        while let Some((name, batch)) = inputs.pop() {
            combined.erasures.extend_from_slice(&batch.erasures);
            let inherited = batch
                .replaces
                .iter()
                .filter(|it| stored.replaced.contains(*it));
            combined.replaces.extend(inherited.chain([name]).cloned());
            if combined.erasures.len() >= FULL_BATCH || inputs.is_empty() {
                self.put_batch(of.cluster, &combined, key).await?;
                replaced.extend(std::mem::replace(&mut combined, Batch::salted(of, &[])).replaces);
            }
        }
        let replaced: Vec<_> = replaced.iter().map(|it| stored.path(it)).collect();
        for paths in replaced.chunks(REQUESTS) {
            let deletes: Vec<_> = paths.iter().map(|it| self.delete(it)).collect();
            // The bucket is locked, and the next full check tries again.
            if join_all(deletes).await.iter().all(Result::is_err) {
                break;
            }
        }
        Ok(())
    }

    /// Fails if one of the objects is corrupt, or its key is missing.
    pub(crate) fn check_erasures(&self, stored: &Stored) -> Result<()> {
        stored.corrupt()?.first().map_or(Ok(()), |name| {
            Err(self.unusable(&stored.path(name), "a corrupt list of erasures"))
        })
    }

    /// Returns the object and its cluster's ancestors, or `None` if it is corrupt.
    fn decode_batch(&self, folder: &Path, name: &str, bytes: &[u8]) -> Option<(Object, Vec<u64>)> {
        if blake3::hash(bytes).to_hex().as_str() != name {
            return None;
        }
        let Ok(Encrypted { ancestors, batch }) = serde_json::from_slice(bytes) else {
            let batch: Batch = serde_json::from_slice(bytes).ok()?;
            let ancestors = batch.ancestors.clone();
            return Some((Object::Intact(batch, None), ancestors));
        };
        let object = match self.keys.find(batch.key) {
            Ok(key) => Object::Intact(
                serde_json::from_slice(&key.open(folder, &batch)?).ok()?,
                Some(key.id),
            ),
            Err(error) => Object::NeedsKey(error, batch.key),
        };
        Some((object, ancestors))
    }

    async fn stored_erasures(&self, cluster: u64) -> Result<Stored> {
        let mut stored = Stored {
            folder: folder(cluster),
            ..Stored::default()
        };
        let mut seen = BTreeSet::new();
        let mut replaced = BTreeSet::new();
        // Anybody who may write can add a plain object, so it must not hide an encrypted one.
        let mut replaced_if_plain = BTreeSet::new();
        // Objects may be combined meanwhile, so this goes on until a listing shows no new one.
        loop {
            let mut unread = Vec::new();
            for (path, size) in self.hashed(&stored.folder).await? {
                let name = path.filename().unwrap_or_default().to_owned();
                unread.extend(seen.insert(name.clone()).then_some((size, name)));
            }
            if unread.is_empty() {
                let is_plain =
                    |name: &String| stored.objects.get(name).and_then(Object::key).is_none();
                replaced.extend(replaced_if_plain.into_iter().filter(is_plain));
                stored.objects.retain(|name, _| !replaced.contains(name));
                stored.replaced = &replaced & &seen;
                return Ok(stored);
            }
            // The largest go first, because they replace others.
            unread.sort();
            for some in unread.rchunks(REQUESTS) {
                let names: Vec<_> = some
                    .iter()
                    .map(|it| &it.1)
                    .filter(|it| !replaced.contains(*it))
                    .collect();
                let paths: Vec<_> = names.iter().map(|it| stored.path(it)).collect();
                let reads: Vec<_> = paths.iter().map(|it| self.get(it)).collect();
                for (bytes, name) in try_join_all(reads).await?.into_iter().zip(names) {
                    let Some(bytes) = bytes else { continue };
                    let (object, ancestors) =
                        self.decode_batch(&stored.folder, name, &bytes).unzip();
                    if let Some(Object::Intact(batch, key)) = &object {
                        if key.is_some() || self.keys.0.is_empty() {
                            replaced.extend(batch.replaces.iter().cloned());
                        } else {
                            replaced_if_plain.extend(batch.replaces.iter().cloned());
                        }
                    }
                    if let Some(ancestors) = ancestors {
                        stored.ancestors.get_or_insert_default().extend(ancestors);
                    }
                    stored
                        .objects
                        .insert(name.clone(), object.unwrap_or(Object::Corrupt));
                }
            }
        }
    }

    /// The IDs of the keys that the stored erasures of any cluster need.
    pub(super) async fn erasure_keys(&self) -> Result<BTreeSet<u64>> {
        let mut keys = BTreeSet::new();
        for cluster in self.clusters().await? {
            let stored = self.stored_erasures(cluster).await?;
            keys.extend(stored.objects.values().filter_map(Object::key));
        }
        Ok(keys)
    }

    /// Fails if fewer erasures are readable than their cluster has counted.
    fn check_count(&self, stored: &Stored, count: usize) -> Result<()> {
        self.check_erasures(stored)?;
        let found = stored
            .erasures()
            .map(|it| it.id)
            .collect::<BTreeSet<_>>()
            .len();
        let folder = &stored.folder;
        let location = self.location();
        ensure!(
            found >= count,
            Unusable(format!(
                "the folder {folder} in {location} has only {found} of {count} erasures"
            ))
        );
        Ok(())
    }

    /// Without an intact list of erasures, only a backup can show that a cluster is no descendant.
    async fn may_descend(&self, cluster: u64, stored: &Stored, origin: u64) -> Result<bool> {
        if let Some(ancestors) = &stored.ancestors {
            return Ok(ancestors.contains(&origin));
        }
        let manifest = self
            .read_if_any(self.ids(&[cluster]).await?.pop())
            .await?
            .and_then(|it| it.manifest.ok());
        Ok(manifest.is_none_or(|it| {
            !Level(it.level).has(Feature::Privacy) || it.ancestors.contains(&origin)
        }))
    }

    /// Whether `origin` has made a backup after the last backup and erasure of a descendant. That was then a
    /// rehearsal beside a source that was down or had no lease.
    async fn was_abandoned(&self, cluster: u64, stored: &Stored, origin: u64) -> Result<bool> {
        let newest = self
            .ids(&[origin, cluster])
            .await?
            .into_iter()
            .max_by_key(|it| time_of_id(&it.1));
        let since_ms = newest
            .filter(|it| it.0 == origin)
            .and_then(|it| time_of_id(&it.1));
        Ok(stored.ancestors.is_some()
            && since_ms.is_some_and(|ms| stored.erasures().all(|it| it.user_since(ms).is_none())))
    }

    /// The erasures of `origin`, and of the clusters that were restored from it. They may repeat. Those of abandoned
    /// clusters come second.
    pub(crate) async fn erasures(&self, origin: u64) -> Result<(Vec<Listed>, Vec<Listed>)> {
        let mut all = Vec::new();
        let mut abandoned = Vec::new();
        for cluster in self.clusters().await? {
            // The count is written after its erasures, so it is read before them.
            let count = self.erasure_count(cluster).await?;
            let stored = self.stored_erasures(cluster).await?;
            if cluster != origin && !self.may_descend(cluster, &stored, origin).await? {
                continue;
            }
            match self.check_count(&stored, count) {
                Err(error) if self.accepts(Loss::Erasures) => tracing::warn!(
                    error = format!("{error:#}"),
                    "the restore accepts the loss of erasures, so erased users may return: repeat the erasures since the backup"
                ),
                Err(error) if self.accepted_loss.is_some() => return Err(error.context(
                    "erased users could return (to go on, add `erasures` to `restore.accept_loss`, and repeat those erasures)",
                )),
                checked => checked?,
            }
            if cluster != origin && self.was_abandoned(cluster, &stored, origin).await? {
                abandoned.extend(stored.erasures().cloned());
            } else {
                all.extend(stored.erasures().cloned());
            }
        }
        Ok((all, abandoned))
    }
}
