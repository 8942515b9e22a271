//! Decides the role of a cluster that is being restored, by watching whether its source still renews its leases.

use std::time::Duration;

use anyhow::{Context as _, Result};
use chatd_core::schema::command::backup::Role;
use futures_util::future::{OptionFuture, join3};
use tokio::time::sleep;

use super::lease::{Holder, Kind};
use super::location::{Location, Seen, is_denied};
use super::{Ownership, Standing};
use crate::settings::RestoreMode;

const POLL: Duration = Duration::from_millis(250);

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

/// Whether a lease is an owner's. The download of a restore writes one, which its cluster can later withdraw with an
/// unconfirmed lease. The other nodes of that restore still rely on it.
fn is_of_owner(seen: &Seen, beside: &[Seen], restored: &Holder) -> bool {
    let withdraws = |it: &Seen| {
        it.lease.kind == Kind::Unconfirmed
            && it.lease.holder.is(&seen.lease.holder)
            && it.lease.renewed_ms > seen.lease.renewed_ms
    };
    seen.lease.kind == Kind::Owner
        && (restored.is(&seen.lease.holder) || !beside.iter().any(withdraws))
}

impl Ownership {
    /// The role of a cluster that comes from `source`, whose own role was `inherited`. It fails if the location of
    /// the backup cannot be read. Any other location may be lost with the source.
    pub(crate) async fn decide(
        &self,
        restored: &Holder,
        source: u64,
        source_has_leases: bool,
        inherited: Role,
    ) -> Result<Role> {
        match self.mode {
            RestoreMode::Copy => return Ok(Role::Copy),
            RestoreMode::Auto if inherited.acts_as_copy() => {
                return Ok(inherited);
            }
            _ => {}
        }
        let (needed, other) = if source == restored.cluster {
            (self.backups.as_ref(), None)
        } else {
            (self.source.as_ref(), self.backups.as_ref())
        };
        let may_share_files = match &self.media {
            Some(media) => media.has_data(restored).await.unwrap_or(true),
            None => false,
        };
        let [needed, other, media] = [needed, other, self.media.as_ref()]
            .map(|it| OptionFuture::from(it.map(|it| watch(it, restored, Seen::excludes))));
        let (needed, other, media) = Box::pin(join3(needed, other, media)).await;
        let needs_lease = source_has_leases && self.mode == RestoreMode::Auto;
        let unreadable = "the lease of the source cannot be read (allow the folder `owners`, or set `restore.mode`)";
        let needed = match needed.transpose() {
            Err(error) if is_denied(&error) && !needs_lease => None,
            read => read.context(unreadable)?,
        };
        let [other, media] = [other, media].map(|it| it.and_then(Result::ok).unwrap_or_default());
        let all = [needed.unwrap_or_default(), other, media.clone()].concat();
        let is_owner = |it: &&Seen| is_of_owner(it, &all, restored);
        let has_known_owner = all
            .iter()
            .filter(is_owner)
            .any(|it| it.lease.holder.cluster == source)
            || media
                .iter()
                .filter(is_owner)
                .any(|it| restored.is_related(&it.lease.holder));
        Ok(
            match (self.mode, all.iter().any(|it| it.excludes(restored))) {
                (RestoreMode::Replacement, true) => Role::Successor,
                (_, true) => Role::Copy,
                (RestoreMode::Auto, false) if may_share_files && !has_known_owner => {
                    Role::Unconfirmed
                }
                (_, false) => Role::Owner,
            },
        )
    }

    /// Whether `source` may still run and upload files to this cluster's storage, although no lease is renewed.
    pub(crate) async fn may_source_run(&self, restored: &Holder, source: u64) -> bool {
        if self.mode != RestoreMode::Auto || self.media.is_none() {
            return false;
        }
        let is_of_source =
            |it: &&Seen| it.lease.holder.cluster == source && it.is_of_relative(restored);
        for location in self.source.iter().chain(self.own_locations()) {
            let all = location.leases(restored).await.unwrap_or_default();
            if all
                .iter()
                .filter(is_of_source)
                .any(|it| is_of_owner(it, &all, restored))
            {
                return false;
            }
        }
        true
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
            it.is_of_relative(own) && it.lease.kind == Kind::Copy && !it.is_expired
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
        let unreadable =
            "the lease of the source cannot be read (if its location is gone, remove the setting)";
        for location in self.source.iter().chain(self.own_locations()) {
            let leases = match location.leases(successor).await {
                // Such a cluster already acts as the owner without having read them.
                Err(error) if is_denied(&error) && !of.provenance.role().acts_as_copy() => continue,
                read => read.context(unreadable)?,
            };
            has_stopped &= !leases
                .iter()
                .any(|it| it.excludes(successor) && (it.was_renewed || !was_expired));
        }
        Ok(has_stopped)
    }
}
