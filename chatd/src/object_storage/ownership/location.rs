//! Watches the leases in one location, and derives what this cluster may do there.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, ensure};
use arc_swap::ArcSwapOption;
use chat_objects::{ErrorKind, Objects, StoreError};
use tokio::{sync::Mutex, time::Instant};

use super::Standing;
use super::lease::{Holder, Kind, Lease, UNKNOWN_GENERATION};
use crate::base::clock;

/// What a cluster may do in a location.
#[derive(Clone, Debug, Default)]
pub(crate) struct Access {
    /// The cluster is a copy, and the location is its source's, or may be.
    pub is_read_only: bool,
    /// The related clusters that use the location too. Nothing that they may need is deleted.
    pub shared_with: Vec<u64>,
    /// Those of them that have replaced this cluster. They count even if their leases have expired.
    pub successors: Vec<u64>,
    /// Whether one of those may still run.
    pub has_live_successor: bool,
    /// Whether a cluster with another history has a lease there, even an expired one, or the leases are denied.
    pub may_have_unrelated: bool,
}

/// A lease as this node has seen it over time.
#[derive(Clone)]
pub(super) struct Seen {
    pub lease: Lease,
    /// When this node first read its present time.
    since: Instant,
    /// Whether its time has changed while this node watched.
    pub was_renewed: bool,
    /// Whether this node has read it, unchanged, for its whole duration.
    pub is_expired: bool,
    /// Whether the last read has found it.
    pub is_visible: bool,
}

/// What the last look at a location has found.
struct Looked {
    at: Instant,
    kind: Kind,
    access: Result<Access, String>,
}

/// A bucket or folder that a cluster may share with its source or its copies.
pub(crate) struct Location {
    /// The setting that names it.
    pub(super) setting: &'static str,
    open: Box<dyn Fn() -> Result<Objects> + Send + Sync>,
    /// The open store. It is opened again after a failure, which reads the key files anew.
    objects: ArcSwapOption<Objects>,
    lease_s: u64,
    seen: Mutex<BTreeMap<String, Seen>>,
    looked: Mutex<Option<Looked>>,
}

/// Whether the store denied a request. A policy may allow only the folders of the data, and nobody holds a lease then.
pub(super) fn is_denied(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<StoreError>()
        .is_some_and(|it| it.kind == ErrorKind::Credentials)
}

/// The term of a holder's leases as an owner, if it has any.
fn own_term<'a>(leases: impl Iterator<Item = &'a Lease>, own: &Holder) -> Option<u32> {
    let owned = leases.filter(|it| it.kind != Kind::Copy && own.is(&it.holder));
    owned.map(|it| it.term).max()
}

/// An owner keeps its term, and a newly restored one takes the highest. A source that merely lacks its lease does not.
fn choose_term(leases: &BTreeMap<String, Lease>, of: &Standing, takes_over: bool) -> u32 {
    let own = &of.holder;
    if let Some(term) = own_term(leases.values(), own).filter(|_| !takes_over) {
        return term;
    }
    let owners = leases
        .values()
        .filter(|it| it.kind != Kind::Copy && own.is_related(&it.holder));
    let has_descendant = owners
        .clone()
        .any(|it| it.holder.ancestors.contains(&own.cluster));
    let source = of.provenance.source;
    let term = if takes_over || source == own.cluster || source != 0 && !has_descendant {
        owners.map(|it| it.term.saturating_add(1)).max()
    } else {
        let earlier = owners.filter(|it| it.holder.cluster == own.cluster);
        earlier.map(|it| it.term).max()
    };
    term.unwrap_or(0)
}

impl Location {
    pub(super) fn new(
        setting: &'static str,
        lease_s: u64,
        open: impl Fn() -> Result<Objects> + Send + Sync + 'static,
    ) -> Self {
        Self {
            setting,
            open: Box::new(open),
            objects: ArcSwapOption::empty(),
            lease_s,
            seen: Mutex::default(),
            looked: Mutex::default(),
        }
    }

    /// The time between two renewals, and for which a look stays valid.
    pub(super) fn interval(&self) -> Duration {
        Duration::from_secs(self.lease_s) / 4
    }

    fn objects(&self) -> Result<Arc<Objects>> {
        let objects = self
            .objects
            .load_full()
            .map_or_else(|| (self.open)().map(Arc::new), Ok)?;
        self.objects.store(Some(Arc::clone(&objects)));
        Ok(objects)
    }

    fn checked<T>(&self, result: Result<T, StoreError>) -> Result<T> {
        result
            .inspect_err(|_| self.objects.store(None))
            .context(self.setting)
    }

    fn lease(&self, of: &Standing) -> Lease {
        Lease {
            holder: of.holder.clone(),
            kind: of.kind(),
            duration_s: self.lease_s,
            has_backups: of.has_backups,
            term: 0,
            renewed_ms: clock::now().unix_ms,
            renewals: BTreeSet::new(),
        }
    }

    pub(crate) async fn renew(&self, of: &Standing) -> Result<()> {
        self.write_lease(of, false).await
    }

    /// Gives the lease the highest term.
    pub(super) async fn take_over(&self, of: &Standing) -> Result<()> {
        self.write_lease(of, true).await?;
        *self.looked.lock().await = None;
        ensure!(
            self.access(of).await?.successors.is_empty(),
            "`{}` has kept this cluster's old lease: allow overwrites in its folder `owners`, and repeat this",
            self.setting
        );
        Ok(())
    }

    async fn write_lease(&self, of: &Standing, takes_over: bool) -> Result<()> {
        let (objects, mut lease) = (self.objects()?, self.lease(of));
        if lease.kind != Kind::Copy {
            let all = match Lease::read_all(&objects, &Holder::default()).await {
                Err(error) if error.kind == ErrorKind::Credentials => BTreeMap::new(),
                read => self.checked(read)?,
            };
            lease.term = choose_term(&all, of, takes_over);
        }
        self.checked(lease.write(&objects).await)
    }

    pub(super) async fn prune(&self, of: &Standing) -> Result<()> {
        self.lease(of).prune(&*self.objects()?).await
    }

    /// Reads the leases. One has expired if it has not changed for its duration, which needs no common clock.
    /// One that vanishes before that has not expired, because its share may only be unmounted.
    pub(super) async fn leases(&self, reader: &Holder) -> Result<Vec<Seen>> {
        let mut seen = self.seen.lock().await;
        let asked = Instant::now();
        let leases = self.checked(Lease::read_all(&*self.objects()?, reader).await)?;
        let mut earlier = std::mem::take(&mut *seen);
        for (name, lease) in leases {
            let (since, was_renewed) = match earlier.remove(&name) {
                Some(old) if lease.renewals.is_subset(&old.lease.renewals) => {
                    let since = if old.is_visible {
                        old.since
                    } else {
                        Instant::now()
                    };
                    (since, old.was_renewed)
                }
                old => (Instant::now(), old.is_some()),
            };
            let is_expired = asked >= since + lease.duration();
            seen.insert(
                name,
                Seen {
                    lease,
                    since,
                    was_renewed,
                    is_expired,
                    is_visible: true,
                },
            );
        }
        for (name, mut vanished) in earlier {
            if vanished.is_of_relative(reader) && vanished.may_be_live() {
                vanished.is_visible = false;
                seen.insert(name, vanished);
            }
        }
        Ok(seen.values().cloned().collect())
    }

    /// Whether the location has media files, or backups of this lineage. A node writes its lease before its first
    /// file, so the leases must be read after this.
    pub(super) async fn has_data(&self, of: &Holder) -> Result<bool> {
        let is_name = |it: &str| it == "files" || it.len() == 16;
        let names = self.checked(self.objects()?.folders(is_name).await)?;
        let is_data =
            |name: &String| name == "files" || of.lineage().any(|it| *name == format!("{it:016x}"));
        Ok(names.iter().any(is_data))
    }

    /// Whether the location has a lease of a relative, or backups of this lineage. An empty mount point has neither.
    pub(super) async fn shows_source(&self, of: &Holder, leases: &[Seen]) -> Result<bool> {
        if leases
            .iter()
            .any(|it| it.is_visible && it.is_of_relative(of))
        {
            return Ok(true);
        }
        let names = self.checked(self.objects()?.folders(|it| it.len() == 16).await)?;
        Ok(of.lineage().any(|it| names.contains(&format!("{it:016x}"))))
    }

    /// Returns what the cluster may do here. Concurrent callers share one look, even if it fails.
    pub(crate) async fn access(&self, of: &Standing) -> Result<Access> {
        let asked = Instant::now();
        let mut looked = self.looked.lock().await;
        let is_valid = |it: &Looked| {
            it.kind == of.kind()
                && (it.at >= asked || it.access.is_ok() && it.at.elapsed() < self.interval())
        };
        let valid = match looked.take().filter(is_valid) {
            Some(valid) => valid,
            None => Looked {
                access: self.look(of).await.map_err(|error| format!("{error:#}")),
                at: Instant::now(),
                kind: of.kind(),
            },
        };
        looked
            .insert(valid)
            .access
            .clone()
            .map_err(|error| anyhow!(error))
    }

    /// Derives the access from the leases. A copy takes a location for itself if that cannot be its source's.
    async fn look(&self, of: &Standing) -> Result<Access> {
        let own = &of.holder;
        let is_copy = of.kind() == Kind::Copy;
        let has_data = is_copy && self.has_data(own).await?;
        let read = self.leases(own).await;
        let is_unknown = read.is_err();
        let all = match read {
            Err(error) if !is_copy && is_denied(&error) && self.seen.lock().await.is_empty() => {
                Vec::new()
            }
            all => all?,
        };
        // Without a generation, a snapshot cannot tell its source's lease from its own.
        let may_be_source = |it: &Seen| {
            it.is_of_relative(own)
                || own.generation == UNKNOWN_GENERATION && own.is(&it.lease.holder)
        };
        let term = own_term(all.iter().map(|it| &it.lease), own);
        let is_successor =
            |it: &&Seen| it.is_of_relative(own) && term.is_some_and(|own| it.lease.term > own);
        let successors = all.iter().filter(is_successor);
        let shared_with: Vec<_> = all
            .iter()
            .filter(|it| it.is_of_relative(own) && it.may_be_live() || is_successor(it))
            .map(|it| it.lease.holder.cluster)
            .collect();
        let mut is_read_only = is_copy
            && all
                .iter()
                .any(|it| it.lease.kind != Kind::Copy && may_be_source(it));
        if is_copy && !is_read_only && !all.iter().any(|it| own.is(&it.lease.holder)) {
            let source_would_show = of.provenance.source_has_leases && !all.is_empty();
            is_read_only = !shared_with.is_empty() || has_data && !source_would_show;
            if !is_read_only {
                self.renew(of).await?;
            }
        }
        Ok(Access {
            is_read_only,
            shared_with,
            has_live_successor: successors.clone().any(Seen::may_be_live),
            successors: successors.map(|it| it.lease.holder.cluster).collect(),
            may_have_unrelated: is_unknown
                || all.iter().any(|it| !own.is_related(&it.lease.holder)),
        })
    }
}

impl Seen {
    pub(super) fn is_of_relative(&self, of: &Holder) -> bool {
        of.is_related(&self.lease.holder) && !of.is(&self.lease.holder)
    }

    /// Whether the holder may still run. An old lease counts as expired at once, so that the lease of a source that is
    /// long gone delays no deletion after each start.
    pub(super) fn may_be_live(&self) -> bool {
        !self.is_expired && (self.was_renewed || !self.lease.is_long_expired())
    }

    /// Whether this lease keeps a restored cluster from becoming the owner.
    pub(super) fn excludes(&self, restored: &Holder) -> bool {
        self.is_of_relative(restored) && self.lease.kind != Kind::Copy && !self.is_expired
    }
}
