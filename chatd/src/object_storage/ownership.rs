//! Keeps a restored cluster from harming its source. `docs/decisions/0072` has the design.
//!
//! Shard 0 records the cluster's role, and leases in `backup.url` and `media.url` show who uses those. Whatever writes
//! there, deletes there or calls a receiver asks [`Ownership`] first.

mod decision;
pub(crate) mod lease;
mod location;
mod renewal;
mod successors;

use std::{
    collections::BTreeSet,
    fs,
    sync::{Arc, atomic::AtomicBool},
};

use anyhow::{Context as _, Result};
use arc_swap::{ArcSwap, ArcSwapOption};
use chat_proto::error::Refusal;
use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::backup::{BackupStep, Provenance, Role};
use chatd_core::schema::command::queues::Endpoint;
use chatd_core::schema::rows::keys;
use prost::Message as _;
use tokio::sync::SetOnce;

use self::lease::{Holder, Kind};
use self::location::{Access, Location};
use super::backup_format::manifest::time_of_id;
use super::backup_jobs;
use super::destination::{Destination, Source};
use super::media_place::Place;
use crate::base::private_dir::PrivateDir;
use crate::settings::{Loss, Settings};
use crate::shards::caller::{Caller, unexpected};
use crate::shards::erasures;

/// The file with this node's decision, until shard 0 has one. That needs feature level 6.
const FILE: &str = "PROVENANCE";
const FILE_BYTES: u64 = 4_096;

/// The reason why a restored copy runs no backup job.
pub(crate) const READ_ONLY: &str = "this cluster is a copy, and `backup.url` belongs to another cluster: if it \
    replaces its source, run `chatctl cluster promote`, and otherwise give it an empty location of its own";

/// The reason why a copy for which [`Ownership::lacks_removals`] holds does not replace its source.
pub(crate) const OUTDATED: &str = "all backups of the source are newer than this copy, so the revocations and bans in \
    between are no longer listed, and it does not take over: restore again from the newest backup. To go on without them, \
    add `erasures` to `restore.accept_loss`";

/// A cluster's identity and role.
pub(crate) struct Standing {
    pub holder: Holder,
    pub provenance: Provenance,
    /// Whether the cluster can no longer run a version without leases.
    pub is_finalized: bool,
    pub has_backups: bool,
}

impl Standing {
    fn kind(&self) -> Kind {
        match self.provenance.role() {
            Role::Copy | Role::Successor => Kind::Copy,
            Role::Owner if self.is_finalized && !self.provenance.source_may_run => Kind::Owner,
            Role::Owner | Role::Unconfirmed => Kind::Unconfirmed,
        }
    }

    /// Whether the cluster may call a webhook.
    pub(crate) fn may_call(&self, endpoint: &Endpoint) -> bool {
        let source = &self.provenance;
        !(source.role().acts_as_copy()
            && (endpoint.has_source_url
                || (1..=source.url_revision).contains(&endpoint.url_revision)
                || source.receivers.contains(&receiver_digest(&endpoint.url))))
    }
}

pub(crate) fn receiver_digest(url: &str) -> u64 {
    keys::word(blake3::hash(url.as_bytes()).as_bytes(), 0)
}

/// The other clusters in this one's locations.
#[derive(Default)]
pub(crate) struct Neighbours {
    /// The clusters that have backups in `backup.url` and are not ancestors of this one.
    pub with_backups: Vec<u64>,
    /// The union of [`Access::shared_with`] over the locations that this cluster writes to.
    pub shared_with: BTreeSet<u64>,
    /// The same for [`Access::successors`].
    pub successors: BTreeSet<u64>,
}

/// What one node knows of its cluster's role and locations.
pub(crate) struct Ownership {
    pub backups: Option<Location>,
    /// The media location, or `None` for the folder in a standalone node's data directory, which nobody shares.
    pub media: Option<Location>,
    pub neighbours: ArcSwap<Neighbours>,
    /// Set once `neighbours` has its first value.
    surveyed: SetOnce<()>,
    /// Whether this node has looked for a running successor of its cluster, and has found none.
    may_deliver: AtomicBool,
    source: Option<Location>,
    /// `restore.url`, unless it is `backup.url` too.
    earlier: Option<Source>,
    /// The locations that may hold the source's removals. A cluster that goes without those has none.
    lists: (Option<Source>, Option<Destination>),
    folder: PrivateDir,
    /// The content of [`FILE`].
    uncommitted: ArcSwapOption<Provenance>,
    standing: ArcSwapOption<Standing>,
}

impl Ownership {
    /// Builds the state from the settings and the data directory, without sending any request.
    pub(crate) fn open(settings: &Settings) -> Result<Self> {
        let folder = PrivateDir::open(&settings.data)?;
        let lease_s = settings.backup.lease_s;
        let uncommitted = folder
            .read(FILE, FILE_BYTES)?
            .map(|it| Provenance::decode(&*it))
            .transpose();
        let uncommitted = uncommitted
            .with_context(|| format!("{} is corrupt", folder.path().join(FILE).display()))?;
        let own = Destination::of(settings)?.map(|it| it.location);
        let restore = &settings.restore;
        let needs_lists = restore.repeat_removals && !restore.accept_loss.contains(&Loss::Erasures);
        let lists = (Source::of(settings)?, Destination::of(settings)?);
        Ok(Self {
            lists: if needs_lists { lists } else { (None, None) },
            earlier: Source::of(settings)?.filter(|it| Some(&it.location) != own.as_ref()),
            backups: Destination::of(settings)?
                .map(|it| Location::new("backup.url", lease_s, move || it.objects())),
            media: Place::configured(settings, true)?
                .map(|it| Location::new("media.url", lease_s, move || it.open())),
            neighbours: ArcSwap::default(),
            surveyed: SetOnce::new(),
            may_deliver: AtomicBool::new(false),
            source: Source::of(settings)?
                .map(|it| Location::new("restore.url", lease_s, move || it.objects())),
            folder,
            uncommitted: ArcSwapOption::from_pointee(uncommitted),
            standing: ArcSwapOption::empty(),
        })
    }

    pub(crate) fn own_locations(&self) -> impl Iterator<Item = &Location> {
        self.backups.iter().chain(&self.media)
    }

    /// Whether `restore.url` is an earlier destination that visibly holds backups of these clusters.
    pub(crate) async fn has_earlier_backups(&self, clusters: &[u64]) -> bool {
        let Some(Ok(repository)) = self.earlier.as_ref().map(Source::open) else {
            return false;
        };
        let ids = repository.ids(clusters).await;
        ids.is_ok_and(|it| !it.is_empty())
    }

    /// Whether the source may have deleted removals that this copy has yet to repeat.
    pub(crate) async fn lacks_removals(&self, copy: &Standing) -> Result<bool> {
        let of = &copy.provenance;
        let backup = of
            .backup
            .as_deref()
            .filter(|_| of.source != copy.holder.cluster);
        let read_ms = of.repeated.as_ref().map(|it| it.read_ms);
        let Some(needed_ms) = read_ms.or(backup.and_then(time_of_id)) else {
            return Ok(false);
        };
        let repository = match &self.lists {
            (Some(source), _) if backup.is_some() => source.open()?,
            // In a location of its own, a cluster from disk snapshots would take its own backups for the source's.
            (_, Some(destination)) if self.shares_backups(copy).await? => destination.open()?,
            _ => return Ok(false),
        };
        let sources = BTreeSet::from_iter(copy.holder.ancestors.iter().copied().chain([of.source]));
        let ids = repository.ids(&Vec::from_iter(sources)).await?;
        // A cluster deletes the lists that precede its oldest backup.
        let oldest_ms = ids.iter().filter_map(|it| time_of_id(&it.1)).min();
        Ok(oldest_ms.is_some_and(|it| it > needed_ms))
    }

    async fn shares_backups(&self, copy: &Standing) -> Result<bool> {
        match &self.backups {
            Some(location) => Ok(location.access(copy).await?.is_read_only),
            None => Ok(false),
        }
    }

    /// Whether anybody has asked this copy to delete something that can have a file. It records the first such request.
    pub(crate) async fn note_deletions(copy: &Standing, caller: &Caller) -> Result<bool, Refusal> {
        let mut users = caller.sessions.removals.deletions.users();
        if copy.provenance.kept_files_ms != 0 || users.is_empty() {
            return Ok(copy.provenance.kept_files_ms != 0);
        }
        for erasure in erasures::list(caller, 0).await? {
            users.remove(&erasure.user);
        }
        if !users.is_empty() {
            backup_jobs::update(caller, BackupStep::FilesKept(())).await?;
        }
        Ok(!users.is_empty())
    }

    /// This node's decision, while shard 0 lacks it.
    pub(crate) fn uncommitted(&self) -> Option<Provenance> {
        self.uncommitted.load().as_deref().cloned()
    }

    /// Stores this node's decision. The next refresh proposes it to shard 0.
    pub(crate) fn store(&self, provenance: Provenance) -> Result<()> {
        self.folder.replace(FILE, &provenance.encode_to_vec())?;
        self.uncommitted.store(Some(Arc::new(provenance)));
        Ok(())
    }

    /// Reads the identity and the role from shard 0.
    pub(crate) async fn refresh(&self, caller: &Caller) -> Result<Arc<Standing>, Refusal> {
        let is_finalized = caller.check_feature(Feature::Ownership).is_ok();
        if let Some(decision) = self.uncommitted().filter(|_| is_finalized)
            && backup_jobs::update(caller, BackupStep::Restored(decision))
                .await
                .is_ok()
        {
            self.uncommitted.store(None);
            // If the file stays, the next start proposes it again, without effect.
            drop(fs::remove_file(self.folder.path().join(FILE)));
        }
        let uncommitted = self.uncommitted();
        let jobs = backup_jobs::read(caller).await?;
        let has_backups = jobs.oldest_backup_ms != 0
            && (jobs.last_success.is_some() || !jobs.ancestors.is_empty());
        let standing = Arc::new(Standing {
            holder: Holder {
                cluster: jobs.cluster,
                generation: generation(caller).await?,
                ancestors: jobs.ancestors,
            },
            provenance: uncommitted.or(jobs.provenance).unwrap_or_default(),
            is_finalized,
            has_backups,
        });
        self.standing.store(Some(Arc::clone(&standing)));
        Ok(standing)
    }

    /// The last known identity and role. While a node runs, the role only gains rights, so an old one is safe.
    pub(crate) async fn standing(&self, caller: &Caller) -> Result<Arc<Standing>, Refusal> {
        match self.standing.load_full() {
            Some(standing) => Ok(standing),
            None => self.refresh(caller).await,
        }
    }

    /// What the cluster may do in [`Self::backups`] or [`Self::media`].
    pub(crate) async fn access(
        &self,
        location: Option<&Location>,
        caller: &Caller,
    ) -> Result<Access> {
        match location {
            Some(location) => location.access(&*self.standing(caller).await?).await,
            None => Ok(Access::default()),
        }
    }

    /// Like [`Self::access`], but sends a request only if the cluster is a restored copy.
    pub(crate) async fn is_read_only(
        &self,
        location: Option<&Location>,
        caller: &Caller,
    ) -> Result<bool> {
        let is_copy = location.is_some() && self.standing(caller).await?.kind() == Kind::Copy;
        Ok(is_copy && self.access(location, caller).await?.is_read_only)
    }
}

async fn generation(caller: &Caller) -> Result<u32, Refusal> {
    if caller.check_feature(Feature::Import).is_err() {
        return Ok(lease::UNKNOWN_GENERATION);
    }
    match caller.call(SYSTEM, Call::Read(Query::Settings)).await? {
        Reply::Settings(settings) => Ok(settings.generation),
        _ => Err(unexpected()),
    }
}
