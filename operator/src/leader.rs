//! Leader election through a Lease, so that one operator instance acts at a time.

use std::time::Duration;

use kube::Client;
use kube_lease_manager::{LeaseManager, LeaseManagerBuilder, LeaseManagerError};

use crate::{object::OPERATOR, reconcile::Options};

const LEASE_SECONDS: u64 = 15;
/// The leader renews the Lease this long before it expires.
const RENEWAL_MARGIN_SECONDS: u64 = 10;
const RETRY_AFTER: Duration = Duration::from_secs(2);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs `work` whenever this instance holds the Lease, until `shutdown` completes. The work is
/// dropped as soon as the Lease is lost or cannot be renewed, and the instance competes again.
pub async fn run<F: Future<Output = ()>>(
    client: &Client,
    options: &Options,
    work: impl Fn() -> F,
    shutdown: impl Future<Output = ()>,
) {
    let mut lease = None;
    let compete = async {
        loop {
            if let Err(error) = term(client, options, &mut lease, &work).await {
                tracing::warn!(%error, "the Lease cannot be read or renewed; this instance does not act until it can");
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    };
    tokio::select! {
        () = shutdown => {}
        () = compete => {}
    }
    // A released Lease lets another instance take over at once.
    if let Some(lease) = lease
        && !matches!(
            tokio::time::timeout(RELEASE_TIMEOUT, lease.release()).await,
            Ok(Ok(()))
        )
    {
        tracing::warn!("the Lease could not be released and will expire");
    }
}

/// Waits for the Lease, and works until it is lost.
async fn term<F: Future<Output = ()>>(
    client: &Client,
    options: &Options,
    lease: &mut Option<LeaseManager>,
    work: &impl Fn() -> F,
) -> Result<(), LeaseManagerError> {
    let manager = LeaseManagerBuilder::new(client.clone(), OPERATOR)
        .with_namespace(&options.namespace)
        .with_identity(&options.identity)
        .with_duration(LEASE_SECONDS)
        .with_grace(RENEWAL_MARGIN_SECONDS);
    let lease = lease.insert(manager.build().await?);
    while !lease.changed().await? {}
    tracing::info!("this instance is the leader");
    tokio::select! {
        () = work() => {}
        changed = lease.changed() => drop(changed?),
    }
    tracing::warn!("this instance is no longer the leader");
    Ok(())
}
