//! Stores a node's bootstrap reservation in the file PROMISE, and asks its coordinator whether it is still
//! in force. `chat_node::bootstrap::reservation` has the rules.

use std::sync::{Mutex, MutexGuard, PoisonError};

use chat_node::bootstrap::reservation::{Kept, Report, may_replace};
use serde::{Deserialize, Serialize};

use super::discovery::Discovery;
use crate::base::private_dir::PrivateDir;

const FILE: &str = "PROMISE";
const FILE_BYTES: u64 = 4 * 1024;
const VERSION: u32 = 1;

/// A node's reservation for one bootstrap attempt.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(in crate::peer) struct Reservation {
    version: u32,
    /// The ID that the cluster will have. Each attempt chooses a new one.
    cluster: String,
    /// The coordinator's node ID. The next field is its peer address.
    founder: String,
    address: String,
}

impl Reservation {
    pub(in crate::peer) const fn new(cluster: String, founder: String, address: String) -> Self {
        Self {
            version: VERSION,
            cluster,
            founder,
            address,
        }
    }
}

/// Grants this node's reservations, and tracks the bootstrap that it coordinates.
#[derive(Default)]
pub(in crate::peer) struct Reservations {
    gives: tokio::sync::Mutex<()>,
    founds: tokio::sync::Mutex<()>,
    under_way: Mutex<Option<String>>,
}

/// A bootstrap that this node coordinates. Dropping the value ends the attempt.
pub(in crate::peer) struct Attempt<'a> {
    reservations: &'a Reservations,
    _one: tokio::sync::MutexGuard<'a, ()>,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        *self.reservations.under_way() = None;
    }
}

impl Reservations {
    /// The ID of the cluster that this node is bootstrapping.
    pub(super) fn under_way(&self) -> MutexGuard<'_, Option<String>> {
        self.under_way
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a bootstrap attempt after the previous one has ended.
    pub(in crate::peer) async fn attempt(&self, cluster: String) -> Attempt<'_> {
        let one = self.founds.lock().await;
        *self.under_way() = Some(cluster);
        Attempt {
            reservations: self,
            _one: one,
        }
    }

    /// Reserves this node, unless another reservation is still in force.
    pub(in crate::peer) async fn give(
        &self,
        folder: &PrivateDir,
        discovery: &Discovery,
        new: &Reservation,
    ) -> Result<(), String> {
        let _one = self.gives.lock().await;
        let path = folder.path().join(FILE);
        let remove = format!(
            "remove {} if no node belongs to that cluster",
            path.display()
        );
        let read = folder.read(FILE, FILE_BYTES);
        if let Some(bytes) = read.map_err(|error| error.to_string())? {
            let old = serde_json::from_slice::<Reservation>(&bytes).ok();
            let old = old.filter(|old| old.version == VERSION);
            let old =
                old.ok_or_else(|| format!("its bootstrap reservation cannot be read: {remove}"))?;
            let Reservation {
                cluster,
                founder,
                address,
                ..
            } = &old;
            let there = discovery.at(address).await;
            let mut there = there.iter().map(|(_, node_info)| node_info);
            let coordinator = there.find(|node_info| node_info.node == *founder);
            let report = coordinator.map(|it| Report {
                cluster: it.cluster.as_ref(),
                coordinates: it.founds.as_ref(),
            });
            may_replace(cluster, &new.cluster, report).map_err(|kept| match kept {
                Kept::CoordinatorSilent => format!(
                    "it is reserved for cluster {cluster}, whose bootstrap coordinator \
                     {founder} does not answer at {address}: \
                     start that node, or {remove}"
                ),
                Kept::InForce => format!(
                    "it is reserved for cluster {cluster}, which {} bootstraps: run `chatctl cluster \
                     nodes` against that node",
                    coordinator.map_or(founder, |it| &it.name)
                ),
            })?;
        }
        let bytes = serde_json::to_vec(new).expect("names and numbers");
        folder
            .replace(FILE, &bytes)
            .map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    /// Otherwise the nodes reserved for the first attempt would consider themselves free.
    #[test]
    fn an_attempt_that_waits_does_not_hide_the_one_under_way() {
        let reservations = Reservations::default();
        let attempt = |cluster: &str| reservations.attempt(cluster.into()).now_or_never();
        let first = attempt("a").unwrap();
        assert!(attempt("b").is_none());
        assert_eq!(reservations.under_way().as_deref(), Some("a"));
        drop(first);
        assert_eq!(*reservations.under_way(), None);
    }
}
