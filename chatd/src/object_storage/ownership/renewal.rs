//! Renews the cluster's leases, and reports the other clusters in its locations.

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use chatd_core::replication::placement::map::SYSTEM;
use futures_util::future::{join_all, join3};
use tokio::time::{Instant, sleep, sleep_until};

use super::location::Location;
use super::{Neighbours, Ownership, Standing};
use crate::object_storage::backup_jobs;
use crate::object_storage::destination::Destination;
use crate::shards::caller::Caller;
use crate::telemetry::metrics::Metrics;

/// How often a node checks whether it has become the leader of shard 0.
const POLL: Duration = Duration::from_millis(250);
/// A node looks for other clusters once in so many renewal intervals, and more often while it shares a location.
const SURVEY_INTERVALS: u32 = 60;

impl Ownership {
    /// Runs as long as the node does.
    pub(crate) async fn run(
        self: Arc<Self>,
        caller: Caller,
        destination: Option<Destination>,
        metrics: Arc<Metrics>,
    ) {
        let renewals: Vec<_> = self
            .own_locations()
            .map(|it| self.keep_renewing(it, &caller))
            .collect();
        let surveys = async {
            let Some(interval) = self.own_locations().next().map(Location::interval) else {
                return std::future::pending::<()>().await;
            };
            loop {
                let Ok(standing) = self.refresh(&caller).await else {
                    sleep(POLL).await;
                    continue;
                };
                let found = self.survey(&standing, destination.as_ref(), &caller).await;
                let is_shared = !found.shared_with.is_empty();
                metrics.backups.shares_location.set(is_shared.into());
                self.neighbours.store(Arc::new(found));
                self.surveyed.set(()).ok();
                sleep(interval * if is_shared { 2 } else { SURVEY_INTERVALS }).await;
            }
        };
        join3(join_all(renewals), surveys, self.watch_successors(&caller)).await;
    }

    /// Waits until this node has looked for the backups of other clusters once.
    pub(crate) async fn surveyed(&self) {
        if self.backups.is_some() {
            self.surveyed.wait().await;
        }
    }

    /// Each renewal follows a linearizable read, so a cluster without a quorum loses its lease.
    async fn keep_renewing(&self, location: &Location, caller: &Caller) {
        let mut is_failing = false;
        loop {
            if !caller.shards.leads(SYSTEM).await {
                sleep(POLL).await;
                continue;
            }
            let next = Instant::now() + location.interval();
            let renewed = async {
                let standing = self.refresh(caller).await?;
                if !self.is_read_only(Some(location), caller).await? {
                    location.renew(&standing).await?;
                }
                anyhow::Ok(())
            };
            match renewed.await {
                Ok(()) => is_failing = false,
                Err(error) if backup_jobs::is_refusal(&error) || is_failing => {}
                Err(error) => {
                    is_failing = true;
                    let error = format!("{error:#}");
                    tracing::warn!(
                        error,
                        "the lease cannot be renewed, so a restore may take this cluster for lost"
                    );
                }
            }
            sleep_until(next).await;
        }
    }

    async fn survey(
        &self,
        standing: &Standing,
        destination: Option<&Destination>,
        caller: &Caller,
    ) -> Neighbours {
        let known = self.neighbours.load_full();
        let mut found = Neighbours::default();
        for location in self.own_locations() {
            if let Some(access) = location
                .access(standing)
                .await
                .ok()
                .filter(|it| !it.is_read_only)
            {
                found.shared_with.extend(access.shared_with);
                found.successors.extend(access.successors);
                if caller.shards.leads(SYSTEM).await {
                    // A locked bucket refuses this until its lock ends.
                    drop(location.prune(standing).await);
                }
            }
        }
        // A promotion need not wait for a lease that this node has been watching.
        if let Some(source) = &self.source
            && standing.provenance.role().acts_as_copy()
        {
            drop(source.leases(&standing.holder).await);
        }
        if let Some(destination) = destination {
            found.with_backups = with_backups(destination, standing)
                .await
                .unwrap_or_else(|_| known.with_backups.clone());
        }
        for cluster in found
            .with_backups
            .iter()
            .filter(|it| !known.with_backups.contains(it))
        {
            tracing::warn!(
                cluster = format!("{cluster:016x}"),
                "`backup.url` holds the backups of another cluster, whose data this cluster does not have"
            );
        }
        found
    }
}

async fn with_backups(destination: &Destination, standing: &Standing) -> Result<Vec<u64>> {
    let repository = destination.open()?;
    let mut others = repository.clusters().await?;
    others.retain(|other| standing.holder.lineage().all(|it| it != *other));
    let mut others: Vec<_> = repository
        .ids(&others)
        .await?
        .into_iter()
        .map(|it| it.0)
        .collect();
    others.dedup();
    Ok(others)
}
