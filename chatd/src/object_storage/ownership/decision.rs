//! Decides when a restored cluster may replace its source, by watching whether that still renews its leases.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use chatd_core::schema::command::backup::Role;
use futures_util::future::join_all;
use tokio::time::sleep;

use super::lease::{Holder, Kind};
use super::location::{Location, Seen, is_denied};
use super::{Ownership, Standing};
use crate::settings::RestoreMode;

const POLL: Duration = Duration::from_millis(250);
const UNREADABLE: &str =
    "the lease of the source cannot be read (if its location is gone, remove the setting)";

/// Returns the leases as soon as one that matters is renewed, or all of those have expired.
async fn watch(
    location: &Location,
    restored: &Holder,
    matters: fn(&Seen, &Holder) -> bool,
) -> Result<Vec<Seen>> {
    let mut is_logged = false;
    loop {
        let all = location.leases(restored).await?;
        let open = all
            .iter()
            .filter(|it| matters(it, restored))
            .max_by_key(|it| it.was_renewed);
        let Some(open) = open.filter(|it| !it.was_renewed) else {
            return Ok(all);
        };
        if !std::mem::replace(&mut is_logged, true) {
            let setting = location.setting;
            let lease_s = open.lease.duration_s;
            tracing::info!(
                setting,
                lease_s,
                "the restore waits to see whether a related cluster still renews its lease"
            );
        }
        sleep(POLL.max(open.lease.duration() / 20)).await;
    }
}

impl Ownership {
    /// The location that holds the source's lease. Any other one may be lost with the source.
    fn location_of_source(&self, restored: &Holder, source: u64) -> Option<&Location> {
        if source == restored.cluster {
            self.own_locations().next()
        } else {
            self.source.as_ref()
        }
    }

    fn all_locations(&self) -> impl Iterator<Item = &Location> {
        self.source.iter().chain(self.own_locations())
    }

    /// The role of a cluster that comes from `source`. A replacement is the owner at once if no lease excludes that.
    pub(crate) async fn decide(
        &self,
        mode: RestoreMode,
        restored: &Holder,
        source: u64,
    ) -> Result<Role> {
        if mode == RestoreMode::Copy {
            return Ok(Role::Copy);
        }
        let needed = self.location_of_source(restored, source);
        let watches: Vec<_> = self
            .all_locations()
            .map(|it| watch(it, restored, Seen::excludes))
            .collect();
        let mut role = Role::Owner;
        let watched = join_all(watches).await;
        for (location, leases) in self.all_locations().zip(watched) {
            let is_needed = needed.is_some_and(|it| it.setting == location.setting);
            match leases {
                Ok(leases) if leases.iter().any(|it| it.excludes(restored)) => {
                    role = Role::Successor;
                }
                Err(error) if is_needed && !is_denied(&error) => {
                    return Err(error.context(UNREADABLE));
                }
                _ => {}
            }
        }
        Ok(role)
    }

    /// Whether the location that must hold the lease of a snapshot's source shows nothing of it, like an empty mount point.
    pub(crate) async fn hides_source(&self, restored: &Holder) -> Result<bool> {
        let Some(location) = self.location_of_source(restored, restored.cluster) else {
            return Ok(false);
        };
        match location.leases(restored).await {
            Err(error) if is_denied(&error) => Ok(false),
            read => {
                let leases = read.context(UNREADABLE)?;
                Ok(!location.shows_source(restored, &leases).await?)
            }
        }
    }

    /// A successor adds the missing files even to its source's storage, because that may be what was lost.
    pub(crate) async fn may_restore_media(
        &self,
        restored: &Standing,
        has_files: bool,
    ) -> Result<bool> {
        let Some(media) = &self.media else {
            return Ok(true);
        };
        // An earlier rehearsal may just have left the location.
        let is_of_copy = |it: &Seen, own: &Holder| {
            it.is_of_relative(own)
                && it.lease.kind == Kind::Copy
                && it.is_visible
                && it.may_be_live()
        };
        match watch(media, &restored.holder, is_of_copy).await {
            Err(error) if is_denied(&error) => return Ok(restored.provenance.role() != Role::Copy),
            watched => drop(watched?),
        }
        if media.access(restored).await?.is_read_only {
            return Ok(restored.provenance.role() != Role::Copy);
        }
        // Without the lease, the other nodes would take the restored files for those of a source that may still run.
        if has_files {
            drop(media.renew(restored).await);
        }
        Ok(true)
    }

    /// Whether a successor may take over. If another node has seen the lease expire, only a renewal counts.
    pub(crate) async fn has_source_stopped(&self, of: &Standing) -> Result<bool> {
        let successor = &of.holder;
        let was_expired = of.provenance.has_source_stopped;
        let mut has_stopped = true;
        // Below feature level 6, disk snapshots may have left nothing in a location.
        let needed = self
            .location_of_source(successor, of.provenance.source)
            .filter(|_| {
                of.provenance.source_has_leases || of.provenance.source != successor.cluster
            });
        for location in Vec::from_iter(self.all_locations()) {
            let leases = match location.leases(successor).await {
                // Such a cluster already acts as the owner without having read them.
                Err(error) if is_denied(&error) && !of.provenance.role().acts_as_copy() => continue,
                read => read.context(UNREADABLE)?,
            };
            if needed.is_some_and(|it| it.setting == location.setting) {
                ensure!(
                    location.shows_source(successor, &leases).await?,
                    "`{}` holds nothing of the source, which may still run: check that the storage is mounted. If it \
                     is gone, remove the setting",
                    location.setting
                );
            }
            has_stopped &= !leases
                .iter()
                .any(|it| it.excludes(successor) && (it.was_renewed || !was_expired));
        }
        Ok(has_stopped)
    }
}
