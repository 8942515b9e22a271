//! The objects by which a cluster shows that it uses a location. `docs/internals/format.md` lists them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use chat_objects::{ErrorKind, Objects, StoreError};
use object_store::{ObjectStoreExt as _, PutPayload, path::Path};
use serde::{Deserialize, Serialize};

use crate::base::clock;

const LEASES: &str = "owners";
const RENEWALS: &str = "renewals";
/// Renewals have one folder for each such period, so that a reader lists only the recent ones.
const PERIOD_MS: u64 = 600_000;
/// The difference between two clusters' clocks that is tolerated.
const SKEW_MS: u64 = 300_000;
/// The highest value of `backup.lease_s`.
const MAX_DURATION_S: u64 = 3_600;
/// Before feature level 4 no call reads the generation, so all instances of a cluster have this one.
pub(super) const UNKNOWN_GENERATION: u32 = 1;

/// One running instance of a cluster. A restore from disk snapshots keeps the ID, and changes the generation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Holder {
    pub cluster: u64,
    pub generation: u32,
    pub ancestors: Vec<u64>,
}

impl Holder {
    pub(crate) fn lineage(&self) -> impl Iterator<Item = u64> {
        self.ancestors.iter().copied().chain([self.cluster])
    }

    pub(super) fn is(&self, other: &Self) -> bool {
        (self.cluster, self.generation) == (other.cluster, other.generation)
    }

    /// Whether both have a common history, and so may list the same files and receivers.
    pub(super) fn is_related(&self, other: &Self) -> bool {
        self.lineage()
            .any(|own| other.lineage().any(|it| it == own))
    }
}

/// What a lease says about its holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    /// When the lease has expired, nobody uses the holder's files.
    Owner,
    /// The holder is a copy, and the location is not its source's.
    Copy,
    /// The holder, or its source, may go on with a version that has no leases.
    #[serde(other)]
    Unconfirmed,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Lease {
    pub holder: Holder,
    pub kind: Kind,
    pub duration_s: u64,
    pub renewed_ms: u64,
    pub has_backups: bool,
    /// Orders the related owners of a location. A new owner takes a higher number than those whose leases it finds.
    #[serde(default)]
    pub term: u32,
    /// The times of the renewals that a reader has found. The holder's clock may have gone back between them.
    #[serde(skip)]
    pub renewals: BTreeSet<u64>,
}

/// Whether any holder has made backups. A share that is not mounted gets leases, but lacks those backups.
pub(crate) async fn any_has_backups(objects: &Objects) -> Result<bool, StoreError> {
    match Lease::read_all(objects, &Holder::default()).await {
        Err(error) if error.kind == ErrorKind::Credentials => Ok(false),
        all => Ok(all?.values().any(|it| it.has_backups)),
    }
}

fn is_number(name: &str) -> bool {
    name.parse::<u64>().is_ok()
}

impl Lease {
    /// The name of the lease's object. It includes the kind, because a locked bucket keeps a name's first content.
    fn name(&self) -> String {
        let Holder {
            cluster,
            generation,
            ..
        } = self.holder;
        let kind = match self.kind {
            Kind::Owner => "owner",
            Kind::Unconfirmed => "unconfirmed",
            Kind::Copy => "copy",
        };
        format!("{cluster:016x}-{generation:08x}-{kind}")
    }

    fn renewal_folder(&self) -> Path {
        Path::from(RENEWALS).join(self.name())
    }

    pub(super) fn duration(&self) -> Duration {
        Duration::from_secs(self.duration_s.min(MAX_DURATION_S))
    }

    /// A renewal from before this time has expired by any plausible clock.
    fn horizon_ms(&self) -> u64 {
        clock::now()
            .unix_ms
            .saturating_sub(self.duration().as_secs() * 1_000 + SKEW_MS)
    }

    pub(super) fn is_long_expired(&self) -> bool {
        self.renewed_ms < self.horizon_ms()
    }

    fn has_content_of(&self, other: &Self) -> bool {
        self.holder == other.holder
            && (self.duration_s, self.has_backups, self.term)
                == (other.duration_s, other.has_backups, other.term)
    }

    /// Writes the lease. A bucket may keep every version of an object, or refuse to overwrite it, so there a renewal
    /// is an empty object that is named by its time.
    pub(super) async fn write(&self, objects: &Objects) -> Result<(), StoreError> {
        let store = objects.store();
        let path = Path::from(LEASES).join(self.name());
        let is_stored = !objects.is_folder()
            && async { store.get(&path).await?.bytes().await }
                .await
                .ok()
                .and_then(|it| serde_json::from_slice(&it).ok())
                .is_some_and(|it| self.has_content_of(&it));
        if !is_stored {
            let json = serde_json::to_vec(self).expect("texts and numbers");
            let Err(error) = store.put(&path, json.into()).await else {
                return Ok(());
            };
            let error = objects.explain(&error);
            if error.kind == ErrorKind::Unreachable || store.head(&path).await.is_err() {
                return Err(error);
            }
        }
        let period = (self.renewed_ms / PERIOD_MS).to_string();
        let renewal = self.renewal_folder().join(period);
        let renewal = renewal.join(self.renewed_ms.to_string());
        match store.put(&renewal, PutPayload::new()).await {
            // A policy may allow the leases and deny the renewals.
            Err(error) if objects.explain(&error).kind == ErrorKind::Credentials => {
                let json = serde_json::to_vec(self).expect("texts and numbers");
                store.put(&path, json.into()).await
            }
            written => written,
        }
        .map(drop)
        .map_err(|error| objects.explain(&error))
    }

    /// The periods that have renewals.
    async fn periods(&self, objects: &Objects) -> Result<BTreeSet<u64>, StoreError> {
        let (store, folder) = (objects.store(), self.renewal_folder());
        let listed = store.list_with_delimiter(Some(&folder)).await;
        let folders = listed.map_err(|it| objects.explain(&it))?.common_prefixes;
        let periods = folders.iter().filter_map(|it| it.filename()?.parse().ok());
        Ok(periods.collect())
    }

    /// Reads the recent renewals. The newest period counts even if the reader's clock is far ahead of it.
    async fn read_renewals(&mut self, objects: &Objects) -> Result<(), StoreError> {
        let periods = self.periods(objects).await?;
        let first = (self.horizon_ms() / PERIOD_MS).min(periods.last().copied().unwrap_or(0));
        for period in periods.range(first..) {
            let folder = self.renewal_folder().join(period.to_string());
            let all = objects.sizes(&folder, is_number).await?;
            let times = all
                .keys()
                .filter_map(|it| it.filename()?.parse::<u64>().ok());
            self.renewals.extend(times);
        }
        self.renewals.insert(self.renewed_ms);
        self.renewed_ms = self.renewals.last().copied().unwrap_or_default();
        Ok(())
    }

    /// Deletes the renewals that no reader looks at, up to the first one that is still locked.
    pub(super) async fn prune(&self, objects: &Objects) -> anyhow::Result<()> {
        let needed = (self.horizon_ms() / PERIOD_MS).saturating_sub(1);
        for period in self.periods(objects).await?.range(..needed) {
            let folder = self.renewal_folder().join(period.to_string());
            for renewal in objects.sizes(&folder, is_number).await?.keys() {
                objects.store().delete(renewal).await?;
            }
        }
        Ok(())
    }

    /// The leases in a location, by name. Only those of `reader`'s relatives have their newest time.
    pub(super) async fn read_all(
        objects: &Objects,
        reader: &Holder,
    ) -> Result<BTreeMap<String, Self>, StoreError> {
        let is_name = |name: &str| {
            name.bytes()
                .all(|it| it.is_ascii_alphanumeric() || it == b'-')
        };
        let store = objects.store();
        let mut all = BTreeMap::new();
        for (path, _) in objects
            .sizes(&LEASES.into(), is_name)
            .await?
            .iter()
            .filter(|it| *it.1 <= 4_096)
        {
            let json = async { store.get(path).await?.bytes().await }.await;
            let Ok(mut lease) =
                serde_json::from_slice::<Self>(&json.map_err(|it| objects.explain(&it))?)
            else {
                continue;
            };
            if reader.is_related(&lease.holder) && !reader.is(&lease.holder) {
                lease.read_renewals(objects).await?;
            }
            all.insert(lease.name(), lease);
        }
        Ok(all)
    }
}
