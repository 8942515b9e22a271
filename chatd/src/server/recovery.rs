//! `chatd --force-new-cluster`: makes a stopped member the only one of its cluster.
//!
//! The command exits instead of serving, so a flag that is left in a service definition cannot remove
//! the members again at a later restart without being noticed.

use std::{io::Write, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use chat_node::recovery::Survivor;
use chatd_core::base::level::Feature;
use chatd_core::runtime::recovery::{Recovery, is_recovered};
use tokio::time::sleep;

use super::cluster;
use super::data::Data;
use super::snapshot::{self, ERASURES_DUE};
use crate::base::clock;
use crate::peer::{self, Certificates, ClusterConfig};
use crate::settings::Settings;
use crate::shards::caller::Caller;
use crate::shards::erasures;
use crate::workers::erasure;

/// The pause after a shard has not answered.
const RETRY: Duration = Duration::from_millis(500);

/// Writes to `out` what a recovery would lose, and carries it out if it is confirmed.
///
/// # Errors
/// If the directory cannot be recovered, or the recovery is not confirmed.
pub fn run(settings: &Settings, is_confirmed: bool, out: &mut impl Write) -> Result<()> {
    let path = settings.data.display();
    let no_member = || format!("{path} is not the data directory of a cluster's member");
    // Opening would create the directory and a node ID.
    ensure!(settings.data.join("NODE").exists(), no_member());
    let data = Data::open(&settings.data, rand::random)?;
    let record = ClusterConfig::read(data.folder())?;
    let record = record.filter(|_| cluster::has_log(&data));
    let record = record.with_context(no_member)?;
    let topology = record.topology();
    let own = topology.member(data.node.0).with_context(|| {
        format!("{path} belongs to a node that was removed from its cluster: use a member's disk")
    })?;
    ensure!(
        data.level.load()?.get().has(Feature::Membership),
        "the cluster was never finalized, so its members cannot change: restore all nodes from \
         disk snapshots"
    );
    let config = cluster::node_config(settings, &data, Some(&record), Vec::new())?;
    let failed = || format!("{path} cannot be recovered");
    let survivor = Survivor::open(&config).with_context(failed)?;
    let now = clock::now();
    let Some(recovery) = Recovery::plan(&topology, own, &survivor.ends, now) else {
        let done = "This node is already the only member of its cluster. Start it without --force-new-cluster.";
        return Ok(writeln!(out, "{done}")?);
    };

    let (node, cluster) = (own.id(), record.number());
    writeln!(
        out,
        "Node {node:016x} becomes the only member of cluster {cluster}."
    )?;
    for other in topology.members.iter().filter(|it| it.id() != node) {
        let (other, address) = (other.id(), &other.node.peer_address);
        writeln!(
            out,
            "Node {other:016x} at {address} is removed, and can never return."
        )?;
    }
    if let Some(newest_ms) = survivor.ends.iter().filter_map(|it| it.newest_ms).max() {
        let age_s = now.unix_ms.saturating_sub(newest_ms) / 1_000;
        writeln!(
            out,
            "The newest log entry on this disk was written {age_s} s ago."
        )?;
    }
    writeln!(
        out,
        "Every write that this disk has not received is lost, even if it was acknowledged. That \
         includes messages, erasures, blocks and revoked devices or API keys. A recent deletion or block \
         may be lost for some users only, and before feature level 4 so may a change of a group's members."
    )?;
    if !is_confirmed {
        bail!(
            "nothing was changed: copy the data directory, make sure that the other members are \
             stopped, and repeat the command with --yes"
        );
    }

    let alone = record.with_topology(Arc::new(recovery.topology.clone()));
    check_others_stopped(settings, &data, &record)?;
    snapshot::note_repair(&data)?;
    alone.write(data.folder())?;
    survivor.commit(&recovery).with_context(failed)?;
    let done = "Done. Start the node without --force-new-cluster, and then add nodes with `chatctl cluster add --replication 3`.";
    Ok(writeln!(out, "{done}")?)
}

/// Refuses while another member answers, because the recovered node would remove it from a cluster that may be healthy.
fn check_others_stopped(settings: &Settings, data: &Data, record: &ClusterConfig) -> Result<()> {
    let certificates = match record.credentials(data.folder(), data.node)? {
        Some(fixed) => Certificates::fixed(fixed)?,
        None => Certificates::load(cluster::files(settings)?)?,
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    for other in record
        .topology()
        .members
        .iter()
        .filter(|it| it.id() != data.node.0)
    {
        let (node, address) = (other.id(), &other.node.peer_address);
        ensure!(
            !runtime.block_on(peer::is_running(&certificates, address, node)),
            "nothing was changed, because the member {node:016x} still runs at {address}: stop it, unless its \
             cluster needs no recovery"
        );
    }
    Ok(())
}

/// Applies the unfinished erasures again at the first start after a recovery, before any client is served.
/// Shard 0 may record steps that the survivor's replicas of other shards had not received.
pub(super) async fn repeat_erasures(data: &Data, record: Option<&ClusterConfig>, caller: &Caller) {
    let topology = record.map(ClusterConfig::topology);
    let is_survivor = topology.is_some_and(|it| is_recovered(&it) && it.members.len() == 1);
    if !is_survivor || !data.path().join(ERASURES_DUE).exists() {
        return;
    }
    let repeat = async || erasure::reapply(caller, erasures::list(caller, 0).await?).await;
    while let Err(refusal) = repeat().await {
        tracing::info!(%refusal, "the recovered node waits to apply its erasures again");
        sleep(RETRY).await;
    }
}
