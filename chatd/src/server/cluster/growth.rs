//! Refuses to turn a standalone node into a cluster if that is unsafe.

use anyhow::{Result, bail};
use chatd_core::base::level::Feature;

use crate::peer::membership::cluster_config;
use crate::server::data::Data;

/// Checks that a directory with a WAL and without a cluster configuration may become a cluster.
pub(super) fn check(data: &Data) -> Result<()> {
    let path = data.path().display();
    if cluster_config::has_voted(data.folder())? {
        bail!(
            "{path} holds the data of a cluster's member, but not its file CLUSTER: put that back"
        );
    }
    if !data.level.load()?.get().has(Feature::Membership) {
        bail!(
            "{path} holds the data of a standalone node that is not finalized, and `cluster.join` is \
             set: start the node without that setting, and run `chatctl cluster finalize` first"
        );
    }
    Ok(())
}
