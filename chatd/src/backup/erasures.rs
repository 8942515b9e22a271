//! The lists of erasures beside a cluster's backups, which a restore applies again.
//!
//! Each object in `<cluster>/erasures/` holds some of them, and is named by its hash. None is ever
//! overwritten, so a deposed leader cannot shorten the list. An object also names the ancestors of its
//! cluster, because their backups hold the same users.

use anyhow::Result;
use object_store::path::Path;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::repository::{self, Repository};

const FOLDER: &str = "erasures";

#[derive(Deserialize, Serialize)]
struct Batch<T> {
    ancestors: Vec<u64>,
    erasures: T,
}

impl Repository {
    /// Stores erasures of a cluster, and then deletes the objects that they replace.
    pub(crate) async fn add_erasures<T: Serialize>(
        &self,
        (cluster, ancestors): (u64, &[u64]),
        erasures: &[T],
        replaced: &[Path],
    ) -> Result<()> {
        let ancestors = ancestors.to_vec();
        let bytes = serde_json::to_vec(&Batch {
            ancestors,
            erasures,
        })?;
        let path = repository::folder(cluster, &format!("{FOLDER}/{}", blake3::hash(&bytes)));
        self.put(&path, bytes.into()).await?;
        for old in replaced {
            if *old != path {
                self.delete(old).await?;
            }
        }
        Ok(())
    }

    /// The objects that hold a cluster's erasures.
    pub(crate) async fn erasure_objects(&self, cluster: u64) -> Result<Vec<Path>> {
        let objects = self.sizes(&repository::folder(cluster, FOLDER)).await?;
        Ok(objects.into_keys().collect())
    }

    /// The erasures of `origin`, and of the clusters that were restored from it. They may repeat.
    pub(crate) async fn erasures<T: DeserializeOwned>(&self, origin: u64) -> Result<Vec<T>> {
        let mut all = Vec::new();
        for cluster in self.clusters().await? {
            let mut unread = self.erasure_objects(cluster).await?;
            while let Some(path) = unread.pop() {
                let Some(bytes) = self.get(&path).await? else {
                    // The cluster still runs, and has replaced the object with a longer list.
                    unread = self.erasure_objects(cluster).await?;
                    continue;
                };
                let is_intact = path.filename() == Some(blake3::hash(&bytes).to_hex().as_str());
                let batch = serde_json::from_slice::<Batch<Vec<T>>>(&bytes).ok();
                let batch = batch.filter(|_| is_intact);
                let batch = batch.ok_or_else(|| self.unusable(&path, "corrupt"))?;
                if cluster == origin || batch.ancestors.contains(&origin) {
                    all.extend(batch.erasures);
                }
            }
        }
        Ok(all)
    }
}
