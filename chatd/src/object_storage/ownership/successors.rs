//! Keeps a cluster that was replaced, and has come back, from acting beside its successor.
//!
//! It sends no webhooks or pushes while the successor may run. It deletes no files until an operator promotes it,
//! because the successor may only be down.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use anyhow::Result;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::lease::Kind;
use super::location::{Access, Location};
use super::{Ownership, Standing};
use crate::shards::caller::Caller;

/// How long the deliveries of a starting node wait for a location.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after shard 0 has not answered.
const RETRY: Duration = Duration::from_millis(250);

/// Whether any location shows a running successor. One that does not answer changes nothing.
fn is_replaced(mut looked: impl Iterator<Item = Option<Access>>, was_replaced: bool) -> bool {
    looked.any(|it| it.map_or(was_replaced, |it| it.has_live_successor))
}

impl Ownership {
    /// Whether this node may send webhooks and pushes, as far as a successor is concerned.
    pub(crate) fn may_deliver(&self) -> bool {
        self.may_deliver.load(Relaxed)
    }

    /// Looks for a running successor once in each duration of a lease.
    pub(super) async fn watch_successors(&self, caller: &Caller) {
        let Some(interval) = self.own_locations().next().map(Location::interval) else {
            self.may_deliver.store(true, Relaxed);
            return;
        };
        let mut was_replaced = false;
        loop {
            let Ok(standing) = self.standing(caller).await else {
                sleep(RETRY).await;
                continue;
            };
            let locations = self
                .own_locations()
                .filter(|_| standing.kind() != Kind::Copy);
            let looks = Vec::from_iter(locations.map(|it| timeout(TIMEOUT, it.access(&standing))));
            let looked = join_all(looks).await.into_iter();
            let is_replaced = is_replaced(looked.map(|it| it.ok()?.ok()), was_replaced);
            if is_replaced && !was_replaced {
                tracing::warn!(
                    "a restored cluster has replaced this one, which therefore sends no webhooks or pushes: stop the one \
                     that your users do not use"
                );
            }
            was_replaced = is_replaced;
            self.may_deliver.store(!is_replaced, Relaxed);
            sleep(interval * 4).await;
        }
    }

    /// Makes this cluster the newest owner of its locations. Returns false, and changes nothing, while a successor may run.
    pub(crate) async fn reclaim(&self, of: &Standing) -> Result<bool> {
        let mut lost = Vec::new();
        for location in Vec::from_iter(self.own_locations()) {
            let access = location.access(of).await?;
            if access.has_live_successor {
                return Ok(false);
            }
            lost.extend((!access.successors.is_empty()).then_some(location));
        }
        for location in lost {
            location.take_over(of).await?;
        }
        Ok(true)
    }
}

#[test]
fn a_location_that_does_not_answer_neither_pauses_nor_resumes_the_deliveries() {
    for was_replaced in [false, true] {
        let looked = [Some(Access::default()), None];
        assert_eq!(is_replaced(looked.into_iter(), was_replaced), was_replaced);
    }
}
